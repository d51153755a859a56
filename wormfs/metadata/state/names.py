"""Names: which inode stands behind which name of which directory.

Directories that programs fill are also in memory, whole, so that looking for a name needs no query.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Iterator

from wormfs.core.model.mirrors import SET_ASIDE_PATH
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import MADE_UP
from wormfs.metadata.state.inodes import SqliteInodes, shown_entry, shown_page
from wormfs.metadata.state.undo_records import ENTRIES, SqliteUndoRecords

CACHED_NAMES = 32_768  # about 4 MiB
LOADED_NAMES = 32
"""A directory with fewer names is read whole when a name is missed in it."""
_LISTED_COLUMNS = ", ".join(f"i.{field}" for field in Inode._fields)

NameChange = tuple[int, bytes, int]
"""A directory, a name in it, and 1 if an inode got this name, or -1 if it lost it."""


class SqliteNames:
    """Implements wormfs.core.state.NameTable."""

    def __init__(self, connection: sqlite3.Connection, inodes: SqliteInodes, kept: SqliteUndoRecords) -> None:
        self._kept = kept
        self._snapshots = kept.snapshots
        self._execute = connection.execute
        self._inodes = inodes
        self._whole: dict[int, dict[bytes, int] | None] = {}  # by directory; None: it has too many names
        self._is_listing_stored = False  # the last listing was not in memory; in a walk the next is neither
        self._cached = 0  # no fewer than the directories and names in `_whole`
        self.changes: defaultdict[int, list[NameChange]] = defaultdict(list)
        """By inode, since totals.py took its notes last."""

    def load(self) -> None:
        """Forget all names in memory."""
        self._whole.clear()
        self._cached = 0

    def _count_cached(self, count: int) -> None:
        self._cached += count
        if self._cached > CACHED_NAMES:
            self.load()

    def get(self, parent: int, name: bytes) -> int | None:
        """The inode behind a name."""
        names = self._whole.get(parent)
        if names is not None:
            return names.get(name)
        if parent >= MADE_UP:
            return shown_entry(self._kept, parent, name)
        key = (parent, name)
        row = self._execute("SELECT inode FROM entries WHERE parent = ? AND name = ?", key).fetchone()
        if row is None and parent not in self._whole:
            query = "SELECT name, inode FROM entries WHERE parent = ? LIMIT ?"  # also SET_ASIDE_NAME
            page = self._execute(query, (parent, LOADED_NAMES)).fetchall()
            self._whole[parent] = dict(page) if len(page) < LOADED_NAMES else None
            self._count_cached(len(page) + 1)
        return None if row is None else row[0]

    def has_any(self, parent: int) -> bool:
        """Whether a directory has any entry."""
        names = self._whole.get(parent)
        if names is not None:
            return bool(names)
        found = self._execute("SELECT 1 FROM entries WHERE parent = ? LIMIT 1", (parent,)).fetchone()
        return found is not None

    def of_inode(self, parent: int, inode: int) -> bytes:
        """A name of an inode that the directory holds. Looks through all of the directory's names."""
        query = "SELECT name FROM entries WHERE parent = ? AND inode = ?"
        row = self._kept.select(ENTRIES, query, parent, more=(inode,))
        return bytes(row.fetchone()[0]) or SET_ASIDE_PATH

    def put(self, parent: int, name: bytes, inode: int) -> None:
        """Make or replace."""
        if self._snapshots.by_number:
            self._kept.keep(ENTRIES, parent, [name])
        row = (parent, name, inode)
        if not self._execute("INSERT OR IGNORE INTO entries VALUES (?, ?, ?)", row).rowcount:
            self.changes[self.get(parent, name) or 0].append((parent, name, -1))
            self._execute("INSERT OR REPLACE INTO entries VALUES (?, ?, ?)", row)
        self.changes[inode].append((parent, name, 1))
        names = self._whole.get(parent)
        if names is not None:
            names[name] = inode
            self._count_cached(1)

    def delete(self, parent: int, name: bytes, inode: int) -> None:
        """Remove a name of this inode."""
        if self._snapshots.by_number:
            self._kept.keep(ENTRIES, parent, [name])
        self.changes[inode].append((parent, name, -1))
        self._execute("DELETE FROM entries WHERE parent = ? AND name = ?", (parent, name))
        names = self._whole.get(parent)
        if names is not None:
            names.pop(name, None)

    def page(self, parent: int, after: bytes, limit: int) -> list[tuple[bytes, int]]:
        """Names behind `after` in byte order, with their inodes."""
        if parent >= MADE_UP:
            return shown_page(self._kept, parent, after, limit)
        return self._execute(
            "SELECT name, inode FROM entries WHERE parent = ? AND name > ? ORDER BY name LIMIT ?",
            (parent, after, limit),
        ).fetchall()

    def before(self, parent: int, name: bytes, skipped: int = 0) -> bytes:
        """The name that precedes `name`, with `skipped` others between them. Empty if there is none."""
        row = self._execute(
            "SELECT name FROM entries WHERE parent = ? AND name < ? ORDER BY name DESC LIMIT 1 OFFSET ?",
            (parent, name, skipped),
        ).fetchone()
        return b"" if row is None else bytes(row[0])

    def listing(self, parent: int, after: bytes, limit: int) -> list[tuple[bytes, Inode]]:
        """Names behind `after` in byte order, with their inodes' rows."""
        if parent < MADE_UP and self._is_listing_stored:
            return self._stored_listing(parent, after, limit)
        cached = self._inodes.cached if parent < MADE_UP else self._inodes.get
        page = []
        for name, inode in self.page(parent, after, limit):
            row = cached(inode)
            if row is None:
                return self._stored_listing(parent, after, limit)
            page.append((name, row))
        return page

    def briefs(
        self, parent: int, first: bytes, xattr: bytes
    ) -> Iterator[tuple[bytes, int, int, int, int, int, bytes | None]]:
        """As `Briefs` of core/objects/listing.py. Rows are read only as far as the caller iterates."""
        self._inodes.flush()
        return self._execute(
            "SELECT e.name, e.inode, mode, size_bytes, mtime_ns, change, value "
            "FROM entries e CROSS JOIN inodes i ON i.inode = e.inode "
            "LEFT JOIN xattrs x ON x.inode = e.inode AND x.name = ? "
            "WHERE e.parent = ? AND e.name >= ? ORDER BY e.name",
            (xattr, parent, first or b"\0"),  # not SET_ASIDE_NAME
        )

    def _stored_listing(self, parent: int, after: bytes, limit: int) -> list[tuple[bytes, Inode]]:
        self._inodes.flush()
        rows = self._execute(
            f"SELECT e.name, {_LISTED_COLUMNS} FROM entries e JOIN inodes i ON i.inode = e.inode "
            "WHERE e.parent = ? AND e.name > ? ORDER BY e.name LIMIT ?",
            (parent, after, limit),
        )
        page = [(row[0], tuple.__new__(Inode, row[1:])) for row in rows]
        self._is_listing_stored = bool(page) and self._inodes.cached(page[-1][1].inode) is None
        return page
