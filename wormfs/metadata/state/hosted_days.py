"""The history of hosted disks, and how far the proofs have come."""

import sqlite3
from collections.abc import Iterable

from wormfs.core.model.records import HOSTED_DAYS_KEPT, HostedDay, ProofProgress

_MARKS = ", ".join("?" * len(HostedDay._fields))


class SqliteHostedDays:
    """Implements wormfs.core.state.HostedDays."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute

    def all(self) -> list[HostedDay]:
        """By disk and day."""
        return [HostedDay._make(row) for row in self._execute("SELECT * FROM hosted_days ORDER BY disk, day")]

    def progress(self) -> ProofProgress:
        """As it was saved last."""
        row = self._execute("SELECT hours, inode, stripe_index FROM proof_progress").fetchone()
        return ProofProgress._make(row) if row else ProofProgress()

    def put(self, days: Iterable[HostedDay], progress: ProofProgress) -> None:
        """Make or replace these days, and forget old ones."""
        for day in days:
            self._execute(f"INSERT OR REPLACE INTO hosted_days VALUES ({_MARKS})", day)
        self._execute("DELETE FROM hosted_days WHERE day <= ?", (progress.day - HOSTED_DAYS_KEPT,))
        self._execute("INSERT OR REPLACE INTO proof_progress VALUES (1, ?, ?, ?)", progress)

    def forget(self, disk: int) -> None:
        """Remove all days of a disk."""
        self._execute("DELETE FROM hosted_days WHERE disk = ?", (disk,))
