"""Inodes: their rows, their extended attributes, and those without a name.

Rows are kept in memory and written back by `flush`, so that a hot directory costs one row per batch.
"""

import sqlite3
import stat
from collections import ChainMap, Counter
from collections.abc import Iterator, Mapping, Sequence
from heapq import merge
from itertools import groupby, islice
from operator import itemgetter

from wormfs.core.limits import NAMES_END, NUMBER_MAX
from wormfs.core.model.records import Inode, Snapshot
from wormfs.core.model.snapshot_inodes import (
    BY_TIME,
    BY_TIME_NAME,
    MADE_UP,
    Shown,
    parts_of,
    slot_of,
)
from wormfs.core.model.snapshot_sets import CLUSTER
from wormfs.core.namespace.snapshots import HIDDEN
from wormfs.metadata.state.head import StateHead
from wormfs.metadata.state.schema import INLINE_XATTRS_VERSION
from wormfs.metadata.state.undo_records import ENTRIES, XATTRS, SqliteUndoRecords

CACHED_ROWS = 16_384  # about 10 MiB
CHANGED_ROWS = 1_000
"""So many changed rows are written at once. All requests wait for that: 16,000 rows took half a second."""
_COLUMNS = ", ".join(Inode._fields)


def shown_row(kept: SqliteUndoRecords, number: int) -> Inode | None:
    """The row of a made-up number. The top of a snapshot has the snapshot's time as its birth time."""
    shown = parts_of(number)
    if not shown.slot:
        return _row_of_slot_0(kept, shown) if kept.snapshots.last_number else None
    snapshot = kept.snapshot_of(shown)
    row = None if snapshot is None else kept.row_in(snapshot, shown.inode)
    if snapshot is None or row is None or (shown.depth and not row.is_dir):
        return None
    if not row.is_dir:
        return row._replace(inode=number)
    if shown.depth == BY_TIME and _is_top(row, kept.row_in(snapshot, row.parent)):
        return row._replace(inode=number, parent=shown._replace(slot=0).number, birth_ns=snapshot.taken_ns)
    birth_ns = row.birth_ns if shown.depth else snapshot.taken_ns
    return row._replace(inode=number, parent=shown.parent(row.parent).number, birth_ns=birth_ns)


def _is_top(row: Inode, above: Inode | None) -> bool:
    """A snapshot of a share has nothing above the share."""
    return above is None or _is_share_root(row, above)


def _is_share_root(row: Inode, above: Inode | None) -> bool:
    return row.is_dir and row.share != 0 and above is not None and above.share != row.share


def _row_of_slot_0(kept: SqliteUndoRecords, shown: Shown) -> Inode | None:
    row = kept.last_row(shown.inode)
    if shown.depth and not (
        shown.depth == BY_TIME and row and _is_share_root(row, kept.last_row(row.parent))
    ):
        return None
    if row is None or not row.is_dir:
        # The mover needs the policy and the stripe size of a file's kept stripes. No share may read them.
        return row._replace(inode=shown.number, share=0) if row is not None and row.is_file else None
    # Nothing here follows the directory, so no change of it must recall this row. Link count 1: unknown.
    times = (max(row.birth_ns, kept.snapshots.changed_ns(row.share)),) * 3
    mode = stat.S_IFDIR | 0o555
    parent = Shown(row.inode).number if shown.depth else row.inode
    return Inode(
        shown.number, parent, mode, 1, 0, 0, 0, 0, 0, *times, 0, 1, b"", row.birth_ns, 0, 0, row.share
    )


def top_of(kept: SqliteUndoRecords, directory: int, snapshot: Snapshot | None) -> int | None:
    """The made-up number of a real directory's `.snapshots/NAME`; None if `.snapshots` does not list it.

    It leaves out snapshots from before the directory was in its share: the share's users may not see them.
    """
    if snapshot is None or snapshot.period in HIDDEN:
        return None
    then, now = kept.row_in(kept.shown_for(snapshot, directory), directory), kept.last_row(directory)
    if then is None or now is None or not then.is_dir or then.share != now.share:
        return None
    return Shown(directory, slot_of(snapshot.number)).number


def _tops_by_time(
    kept: SqliteUndoRecords, directory: int, first: bytes, last: bytes
) -> Iterator[tuple[bytes, int]]:
    """The entries of `.by-time` in a range, in order. Of the snapshots of one second it has the last."""
    shares = {CLUSTER, kept.share_of(directory)}
    found = merge(*[kept.snapshots.of(each).with_time_names(first, last) for each in shares])
    for name, named in groupby(found, key=itemgetter(0)):
        if numbers := [snapshot.number for _, snapshot in named if top_of(kept, directory, snapshot)]:
            yield name, Shown(directory, slot_of(numbers[-1]), BY_TIME).number


def _by_name(kept: SqliteUndoRecords, directory: int) -> Mapping[str, Snapshot]:
    """In a share, its own snapshot hides one of the cluster with the same name."""
    own = kept.snapshots.of(kept.share_of(directory)).by_name
    return ChainMap(own, kept.snapshots.by_name)  # type: ignore[arg-type]  # it is only read


def shown_page(kept: SqliteUndoRecords, parent: int, after: bytes, limit: int) -> list[tuple[bytes, int]]:
    """As Names.page, for a made-up number."""
    shown = parts_of(parent)
    if shown.slot:
        return [(name, _child(kept, shown, inode)) for name, inode in kept.names_page(parent, after, limit)]
    if shown.depth:
        return list(islice(_tops_by_time(kept, shown.inode, after + b"\0", NAMES_END), limit))
    named = sorted((name.encode(), snapshot) for name, snapshot in _by_name(kept, shown.inode).items())
    tops = ((name, top_of(kept, shown.inode, snapshot)) for name, snapshot in named if name > after)
    return list(islice(((name, top) for name, top in tops if top is not None), limit))


def shown_entry(kept: SqliteUndoRecords, parent: int, name: bytes) -> int | None:
    """As Names.get, for a made-up number."""
    shown = parts_of(parent)
    if not shown.slot:
        if shown.depth:
            return dict(_tops_by_time(kept, shown.inode, name, name)).get(name)
        if name == BY_TIME_NAME:
            by_time = shown._replace(depth=BY_TIME)
            return by_time.number if _row_of_slot_0(kept, by_time) else None
        return top_of(kept, shown.inode, _by_name(kept, shown.inode).get(name.decode(errors="replace")))
    query = "SELECT inode FROM entries WHERE parent = ? AND name = ?"
    row = kept.select(ENTRIES, query, parent, name).fetchone()
    return None if row is None else _child(kept, shown, row[0])


def _child(kept: SqliteUndoRecords, directory: Shown, inode: int) -> int:
    row = kept.last_row(inode)  # the type of an inode never changes
    return directory.child(inode, is_directory=row is not None and row.is_dir).number


class SqliteInodes:
    """Implements wormfs.core.state.Inodes."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead, kept: SqliteUndoRecords) -> None:
        self._kept = kept
        self._snapshots = kept.snapshots
        self._connection = connection
        self._execute = connection.execute
        self._head = head
        self._rows: dict[int, Inode | None] = {}  # None: there is no such inode
        self._dirty: set[int] = set()
        self.replaced: dict[int, Inode | None] = {}
        """Changed rows as they were when totals.py took its notes last; None: the inode is new."""
        self.xattrs_changed: Counter[int] = Counter()
        """Those of them whose extended attributes have changed, with the bytes by which these grew."""

    def flush(self) -> None:
        """Write changed rows to the database."""
        if self._dirty:
            rows = []
            gone = []
            for number in self._dirty:
                row = self._rows[number]
                if row is None:
                    gone.append((number,))
                else:
                    rows.append(row)
            marks = ",".join("?" * len(Inode._fields))
            self._connection.executemany(f"INSERT OR REPLACE INTO inodes VALUES ({marks})", rows)
            if gone:
                self._connection.executemany("DELETE FROM inodes WHERE inode = ?", gone)
            self._dirty.clear()
        if len(self._rows) > CACHED_ROWS:
            self._rows.clear()

    def load(self) -> None:
        """Forget all rows in memory; changes that were not flushed are lost."""
        self._rows.clear()
        self._dirty.clear()

    @property
    def next_number(self) -> int:
        """The next inode's number."""
        return self._head.numbers["last_inode"] + 1

    def use_number(self, inode: int) -> None:
        """Never give out this number or a lower one again."""
        self._head.raise_to("last_inode", inode)

    def get(self, inode: int) -> Inode | None:
        """The inode's row."""
        try:
            return self._rows[inode]
        except KeyError:
            if MADE_UP <= inode <= NUMBER_MAX:
                return shown_row(self._kept, inode)
        found = self._execute(f"SELECT {_COLUMNS} FROM inodes WHERE inode = ?", (inode,)).fetchone()
        row = None if found is None else Inode._make(found)
        if len(self._rows) >= CACHED_ROWS:
            self._rows = {number: self._rows[number] for number in self._dirty}
        self._rows[inode] = row
        return row

    def cached(self, inode: int) -> Inode | None:
        """The inode's row, if it is in memory."""
        return self._rows.get(inode)

    def put(self, inode: Inode) -> None:
        """Make or replace."""
        number = inode.inode
        if self._snapshots.by_number:
            self._kept.keep_inode(number, inode)
        # A number above the last one used is new for certain: no need to ask the table.
        old = self._rows.get(number)
        if old is None and (number > self._head.numbers["last_inode"] or (old := self.get(number)) is None):
            self._head.count("inodes", 1)
        self.replaced.setdefault(number, old)
        self._rows[number] = inode
        self._dirty.add(number)
        if len(self._dirty) >= CHANGED_ROWS:
            self.flush()

    def delete(self, inode: int) -> None:
        """Remove the row."""
        if self._snapshots.by_number:
            self._kept.keep_inode(inode)
        self.replaced.setdefault(inode, self.get(inode))
        self._rows[inode] = None
        self._dirty.add(inode)
        self._head.count("inodes", -1)

    # --- extended attributes ------------------------------------------------------------------

    @property
    def inline_xattrs_used(self) -> bool:
        """Whether an inode ever had an ACL or file capabilities."""
        return bool(self._head.numbers["inline_xattrs_used"])

    def use_inline_xattrs(self) -> None:
        """From now on release 0.4.0 refuses the state."""
        self._execute("INSERT OR IGNORE INTO migrations VALUES (?)", (INLINE_XATTRS_VERSION,))
        self._head.set_number("inline_xattrs_used", 1)

    def xattr(self, inode: int, name: bytes) -> bytes | None:
        """An extended attribute's value."""
        query = "SELECT value FROM xattrs WHERE inode = ? AND name = ?"
        row = self._kept.select(XATTRS, query, inode, name).fetchone()
        return None if row is None else row[0]

    def xattr_names(self, inode: int, after: bytes = b"", limit: int = -1) -> list[bytes]:
        """Names behind `after`, in byte order. `limit` -1: all."""
        query = "SELECT name FROM xattrs WHERE inode = ? AND name BETWEEN ? AND ? ORDER BY name LIMIT ?"
        return [row[0] for row in self._kept.select(XATTRS, query, inode, after + b"\0", NAMES_END, limit)]

    def without_xattrs(self, inodes: Sequence[int]) -> set[int]:
        """Those of these real inodes that have no extended attributes outside their rows."""
        query = (
            "SELECT each.value FROM json_each(?) AS each "
            "WHERE EXISTS (SELECT 1 FROM xattrs WHERE inode = each.value)"
        )
        return set(inodes).difference([row[0] for row in self._execute(query, (str(list(inodes)),))])

    def xattr_sizes(self, inode: int) -> dict[bytes, int]:
        """The length of each value, by name."""
        query = "SELECT name, length(value) FROM xattrs WHERE inode = ?"
        return dict(self._kept.select(XATTRS, query, inode))

    def _xattr_bytes(self, inode: int, name: bytes) -> int:
        query = "SELECT length(name) + length(value) FROM xattrs WHERE inode = ? AND name = ?"
        row = self._execute(query, (inode, name)).fetchone()
        return 0 if row is None else row[0]

    def put_xattr(self, inode: int, name: bytes, value: bytes) -> None:
        """Make or replace."""
        self._kept.keep(XATTRS, inode, [name])
        self.xattrs_changed[inode] += len(name) + len(value) - self._xattr_bytes(inode, name)
        self._execute("INSERT OR REPLACE INTO xattrs VALUES (?, ?, ?)", (inode, name, value))

    def delete_xattr(self, inode: int, name: bytes) -> None:
        """Remove one."""
        self._kept.keep(XATTRS, inode, [name])
        self.xattrs_changed[inode] -= self._xattr_bytes(inode, name)
        self._execute("DELETE FROM xattrs WHERE inode = ? AND name = ?", (inode, name))

    def delete_xattrs(self, inode: int) -> None:
        """Remove all of an inode."""
        if self._snapshots.by_number:
            self._kept.keep(XATTRS, inode, self.xattr_names(inode))
        self._execute("DELETE FROM xattrs WHERE inode = ?", (inode,))

    # --- inodes without a name ----------------------------------------------------------------

    def add_orphan(self, inode: int) -> None:
        """Add an inode that has no name, unless the trash has it."""
        query = "INSERT INTO orphans SELECT ?1 WHERE NOT EXISTS (SELECT 1 FROM trash WHERE inode = ?1)"
        self._head.count("orphans", self._execute(query, (inode,)).rowcount)

    def delete_orphan(self, inode: int) -> None:
        """Forget one."""
        gone = self._execute("DELETE FROM orphans WHERE inode = ?", (inode,)).rowcount
        self._head.count("orphans", -gone)

    def directories_with_policy(self) -> list[int]:
        """Directories with a policy of their own, but the root."""
        self.flush()
        rows = self._execute(
            "SELECT inode FROM inodes WHERE policy != 0 AND mode & 61440 = 16384 AND nlink > 0"
        )
        return [row[0] for row in rows]

    def orphans(self, after: int, limit: int) -> list[int]:
        """Orphans with numbers above `after`, in order."""
        rows = self._execute(
            "SELECT inode FROM orphans WHERE inode > ? ORDER BY inode LIMIT ?", (after, limit)
        )
        return [row[0] for row in rows]
