"""The entries of the trash. The times and sums of shares are in memory, and written back by `flush`."""

import sqlite3
from collections.abc import Mapping

from wormfs.core.model.trash import Restore, ShareTrash, TrashRow
from wormfs.metadata.state.head import StateHead

_ADD = f"INSERT INTO trash VALUES ({', '.join('?' * len(TrashRow._fields))})"


class TrashRows:
    """Implements wormfs.core.model.trash.TrashTable. `shares` can be read when the database is closed."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._head = head
        self._shares: dict[int, ShareTrash] = {}
        self._dirty: set[int] = set()
        self.shares: Mapping[int, ShareTrash] = self._shares

    def load(self) -> None:
        """Read the rows of shares; changes that were not flushed are lost."""
        rows = self._execute("SELECT * FROM trash_shares").fetchall()
        self._dirty.clear()
        self._shares.clear()
        self._shares.update({share: ShareTrash(*values) for share, *values in rows})

    def flush(self) -> None:
        """Write the changed rows of shares."""
        for share in self._dirty:
            if (values := self._shares.get(share)) is None:
                self._execute("DELETE FROM trash_shares WHERE share = ?", (share,))
            else:
                self._execute("INSERT OR REPLACE INTO trash_shares VALUES (?, ?, ?, ?, ?)", (share, *values))
        self._dirty.clear()

    def _select(self, rest: str, *parameters: int | bytes) -> list[TrashRow]:
        return list(map(TrashRow._make, self._execute(f"SELECT * FROM trash WHERE {rest}", parameters)))

    def get(self, number: int) -> TrashRow | None:
        """An entry."""
        return next(iter(self._select("number = ?", number)), None)

    def of_inode(self, inode: int) -> TrashRow | None:
        """The newest entry of an inode."""
        found = self._select("inode = ? ORDER BY number DESC LIMIT 1", inode) if self._shares else ()
        return next(iter(found), None)

    def oldest(self, share: int, limit: int) -> list[TrashRow]:
        """The entries of a share that were deleted first."""
        return self._select("share = ? ORDER BY deleted_ns, number LIMIT ?", share, limit)

    def deleted_after(self, share: int, after: tuple[int, int], limit: int) -> list[TrashRow]:
        """As `oldest`, from behind this time and number on."""
        found = self._select(
            "share = ? AND deleted_ns = ? AND number > ? ORDER BY number LIMIT ?", share, *after, limit
        )
        later = "share = ? AND deleted_ns > ? ORDER BY deleted_ns, number LIMIT ?"
        return found + self._select(later, share, after[0], limit - len(found))

    def numbers_of(self, inode: int, limit: int) -> list[int]:
        """The entries of an inode, the oldest first."""
        return [each.number for each in self._select("inode = ? ORDER BY number LIMIT ?", inode, limit)]

    def named(self, parent: int, name: bytes, limit: int) -> list[TrashRow]:
        """The entries of one name, the newest first."""
        return self._select("parent = ? AND name = ? ORDER BY number DESC LIMIT ?", parent, name, limit)

    def newest_before(self, parent: int, name: bytes) -> TrashRow | None:
        """The newest entry of the name that precedes this one in a directory."""
        order = "ORDER BY name DESC, number DESC LIMIT 1"
        return next(iter(self._select(f"parent = ? AND name < ? {order}", parent, name)), None)

    def page(self, parent: int, before: int, limit: int) -> list[TrashRow]:
        """A directory's entries with numbers below `before`, the newest first."""
        return self._select("parent = ? AND number < ? ORDER BY number DESC LIMIT ?", parent, before, limit)

    def newest_parents(self, before: int, limit: int) -> dict[int, int]:
        """By number, the directories of the newest entries with numbers below `before`."""
        query = "SELECT number, parent FROM trash WHERE number < ? ORDER BY number DESC LIMIT ?"
        return dict(self._execute(query, (before, limit)))

    def has_any(self, parent: int) -> bool:
        """Whether a directory has entries."""
        return self._execute("SELECT 1 FROM trash WHERE parent = ? LIMIT 1", (parent,)).fetchone() is not None

    def parent_before(self, before: int) -> int | None:
        """The directory with the next lower inode number that has entries."""
        query = "SELECT max(parent) FROM trash WHERE parent < ?"
        found: int | None = self._execute(query, (before,)).fetchone()[0]
        return found

    def restore(self, number: int) -> Restore | None:
        """The unfinished restore of a directory's entry."""
        row = self._execute("SELECT * FROM trash_restores WHERE number = ?", (number,)).fetchone()
        return None if row is None else Restore(*row[1:])

    @property
    def next_number(self) -> int:
        """The number that the next entry gets."""
        return self._head.numbers["last_trash_entry"] + 1

    def put_share(self, share: int, values: ShareTrash | None) -> None:
        """Make, replace or remove."""
        if values is None:
            self._shares.pop(share, None)
        else:
            self._shares[share] = values
        self._dirty.add(share)

    def _count(self, entry: TrashRow, sign: int) -> None:
        keep_s, entries, size_bytes, dropped_ns = self._shares.get(entry.share) or ShareTrash()
        size_bytes += sign * entry.size_bytes
        self.put_share(entry.share, ShareTrash(keep_s, entries + sign, size_bytes, dropped_ns))

    def add(self, entry: TrashRow) -> None:
        """Add an entry, and count it for its share."""
        self._execute(_ADD, entry)
        self._head.raise_to("last_trash_entry", entry.number)
        self._count(entry, 1)

    def move(self, number: int, parent: int, *, is_passed_over: bool) -> None:
        """Change these two fields of an entry."""
        query = "UPDATE trash SET parent = ?, is_passed_over = ? WHERE number = ?"
        self._execute(query, (parent, is_passed_over, number))

    def resize(self, entry: TrashRow, size_bytes: int) -> None:
        """Change an entry's size, and its share's sum."""
        self._execute("UPDATE trash SET size_bytes = ? WHERE number = ?", (size_bytes, entry.number))
        self._count(entry, -1)
        self._count(entry._replace(size_bytes=size_bytes), 1)

    def delete(self, entry: TrashRow) -> None:
        """Remove an entry with its restore, and take it off its share's sums."""
        self._execute("DELETE FROM trash WHERE number = ?", (entry.number,))
        self._execute("DELETE FROM trash_restores WHERE number = ?", (entry.number,))
        self._count(entry, -1)

    def put_restore(self, number: int, restore: Restore) -> None:
        """Make or replace."""
        self._execute("INSERT OR REPLACE INTO trash_restores VALUES (?, ?, ?, ?)", (number, *restore))
