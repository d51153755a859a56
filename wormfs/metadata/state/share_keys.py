"""Keys of encrypted shares, all in memory."""

import sqlite3
from collections.abc import Mapping
from types import MappingProxyType

from wormfs.core.model.records import WrappedKey


class SqliteShareKeys:
    """Implements wormfs.core.state.ShareKeys."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._execute = connection.execute
        self._rows: dict[int, WrappedKey] = {}
        self._newest: dict[int, int] = {}
        self.all: Mapping[int, WrappedKey] = MappingProxyType(self._rows)
        self.newest: Mapping[int, int] = MappingProxyType(self._newest)

    def load(self) -> None:
        """Read the table."""
        self._rows.clear()
        self._newest.clear()
        for row in self._execute("SELECT number, share, wrapped FROM share_keys"):
            self._note(WrappedKey._make(row))

    def put(self, key: WrappedKey) -> None:
        """Make or replace."""
        self._note(key)
        self._execute("INSERT OR REPLACE INTO share_keys VALUES (?, ?, ?)", key)

    def _note(self, key: WrappedKey) -> None:
        self._rows[key.number] = key
        self._newest[key.share] = max(key.number, self._newest.get(key.share, 0))
