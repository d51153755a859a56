"""Quotas, all in memory."""

import sqlite3
from collections.abc import Mapping

from wormfs.core.model.records import Amount


class QuotaRows:
    """Implements wormfs.core.state.QuotaTable. Can be read when the database is closed."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute
        self.all: Mapping[int, Amount] = {}

    def load(self) -> None:
        """Read the table."""
        self.all = {subject: Amount(*limits) for subject, *limits in self._execute("SELECT * FROM quotas")}

    def put(self, subject: int, limits: Amount) -> None:
        """Replace a quota; remove it if it has no limit."""
        if any(limits):
            self._execute("INSERT OR REPLACE INTO quotas VALUES (?, ?, ?)", (subject, *limits))
            self.all = {**self.all, subject: limits}
        elif subject in self.all:
            self._execute("DELETE FROM quotas WHERE subject = ?", (subject,))
            self.all = {each: kept for each, kept in self.all.items() if each != subject}
