"""Shares, all in memory, and the directories whose entries are not marked yet."""

import sqlite3
from collections.abc import Mapping
from types import MappingProxyType

from wormfs.core.model.records import Share, Unmarked
from wormfs.metadata.state.head import StateHead


class SqliteShares:
    """Implements wormfs.core.state.Shares. Can be read when the database is closed."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._head = head
        self._rows: dict[int, Share] = {}
        self._unmarked: dict[int, int] = {}
        self.all: Mapping[int, Share] = MappingProxyType(self._rows)
        self.unmarked: Mapping[int, int] = MappingProxyType(self._unmarked)

    def load(self) -> None:
        """Read the tables."""
        self._rows.clear()
        for row in self._execute("SELECT number, name, inode FROM shares ORDER BY number"):
            self._rows[row[0]] = Share._make(row)
        self._unmarked.clear()
        self._unmarked.update(self._execute("SELECT share, count(*) FROM unmarked GROUP BY share").fetchall())

    @property
    def next_number(self) -> int:
        """The next share's number."""
        return self._head.numbers["last_share"] + 1

    def put(self, share: Share) -> None:
        """Make a share."""
        self._execute("INSERT INTO shares (number, name, inode) VALUES (?, ?, ?)", share)
        self._rows[share.number] = share
        self._head.raise_to("last_share", share.number)

    def delete(self, number: int) -> None:
        """Remove a share, with its unmarked directories."""
        self._execute("DELETE FROM shares WHERE number = ?", (number,))
        self._execute("DELETE FROM unmarked WHERE share = ?", (number,))
        self._rows.pop(number, None)
        self._unmarked.pop(number, None)

    def next_unmarked(self) -> Unmarked | None:
        """A directory with entries that are not marked yet."""
        row = self._execute("SELECT directory, share, after FROM unmarked ORDER BY directory DESC LIMIT 1")
        found = row.fetchone()
        return None if found is None else Unmarked._make(found)

    def put_unmarked(self, place: Unmarked) -> None:
        """Make or replace the row of an unmarked directory."""
        self.delete_unmarked(place.directory)
        self._execute("INSERT INTO unmarked (directory, share, after) VALUES (?, ?, ?)", place)
        self._unmarked[place.share] = self._unmarked.get(place.share, 0) + 1

    def delete_unmarked(self, directory: int) -> None:
        """All entries of a directory are marked; unknown ones are ignored."""
        if not self._unmarked:
            return
        found = self._execute("SELECT share FROM unmarked WHERE directory = ?", (directory,)).fetchone()
        if found is not None:
            self._execute("DELETE FROM unmarked WHERE directory = ?", (directory,))
            self._unmarked[found[0]] -= 1
            if not self._unmarked[found[0]]:
                del self._unmarked[found[0]]
