"""Keeps the rows that changes replace, for as long as a snapshot shows them.

Only the first change of a row after a snapshot keeps anything. Inodes that are newer than all snapshots, or
have no name in any, keep nothing. For an inode only the snapshots of the cluster and of its own share count.

Each table that snapshots show has a twin: `entries` has `kept_entries`.

An undo record has the key of the real row, the number of a snapshot, and the values that this snapshot shows.
NULL values mean that the snapshot has no such row. *A snapshot shows, for each key, the undo record with the
lowest number that is not below its own; without one it shows the real row.*

A kept stripe has no values of its own. It points to a row of `stripes` under a made-up inode
(core/model/snapshot_inodes.py). So repair, jobs, fsck and garbage take it for one more owner of the stripe.
"""

import sqlite3
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from typing import Any, NamedTuple

from wormfs.core.errors import DataLossError
from wormfs.core.limits import NAMES_END
from wormfs.core.model.mirrors import MirrorsView
from wormfs.core.model.records import FileStripe, Inode, Snapshot, Stripe
from wormfs.core.model.snapshot_inodes import MADE_UP, MIRROR_SLOT, SHARE_SLOTS, Shown, parts_of, real_inode
from wormfs.metadata.state.head import StateHead
from wormfs.metadata.state.snapshots import SnapshotRows
from wormfs.metadata.state.stripe_index import StripeIndex

_NAMING_FILE = (
    "stripe_id, codec, k, m, chunk_length_bytes, length_bytes, valid_bytes, disks, holes, policy, "
    "iif(file, file, s.inode) AS file, seal"
)
"""The values of row `s` of `stripes`, for an owner with another inode."""
CACHED_INODES = 16_384


class UndoTable(NamedTuple):
    """A real table, as its twin has it."""

    name: str
    keys: tuple[str, ...]  # the first one is an inode
    values: tuple[str, ...]  # the first one is never NULL in the real table

    @property
    def given_key(self) -> str:
        """The condition that a row has the key in the parameters ?2 and ?3."""
        return " AND ".join(f"{key} = ?{at}" for at, key in enumerate(self.keys, 2))

    @property
    def is_kept(self) -> str:
        """Finds a row that snapshot ?1 shows for the key."""
        return f"SELECT 1 FROM kept_{self.name} WHERE {self.given_key} AND snapshot >= ?1"

    @property
    def keep(self) -> str:
        """Keeps the real row with the key for snapshot ?1, unless a row is kept already."""
        return (
            f"INSERT INTO kept_{self.name} SELECT ?2, ?3, ?1, {', '.join(self.values)} FROM (SELECT 1) "
            f"LEFT JOIN {self.name} ON {self.given_key} WHERE NOT EXISTS ({self.is_kept})"
        )

    @property
    def keep_absent(self) -> str:
        """Notes that snapshot ?1 has no row with the key."""
        columns = "snapshot", *self.keys
        return f"INSERT INTO kept_{self.name} ({', '.join(columns)}) VALUES ({','.join('?' * len(columns))})"

    @property
    def kept_keys(self) -> str:
        """Defines `kept_keys`: those of inode ?2 from ?3 to ?4 with undo records, in order, and then NULL.

        Each takes one seek, however many snapshots have a record of it.
        """
        inode, key = self.keys
        first = f"SELECT min({key}) FROM kept_{self.name} WHERE {inode} = ?2 AND {key} <= ?4 AND {key}"
        return (
            f"WITH RECURSIVE kept_keys(found) AS (SELECT ({first} >= ?3) "
            f"UNION ALL SELECT ({first} > found) FROM kept_keys WHERE found IS NOT NULL)"
        )

    @property
    def shown(self) -> str:
        """Put before a query of the real table, it makes the query read snapshot ?1 instead.

        The query must need no more than the first ?5 rows that the snapshot has in the range of `kept_keys`.
        """
        name, (inode, key), values = self.name, self.keys, ", ".join(self.values)
        later = f"FROM kept_{name} n WHERE n.{inode} = ?2 AND n.snapshot >= ?1 AND n.{key} ="
        record = f"CROSS JOIN kept_{name} o ON o.{inode} = ?2 AND o.{key} = found AND o.snapshot ="
        records = (
            f"(SELECT found, snapshot AS number FROM kept_keys "
            f"{record} (SELECT min(n.snapshot) {later} found) "
            f"WHERE o.{self.values[0]} IS NOT NULL LIMIT ?5) {record} number"
        )
        real, kept = f"{values} FROM main.{name} o", f"{values} FROM {records}"
        if self is STRIPES:
            real = f"{_NAMING_FILE.replace('s.inode', 'o.inode')} FROM main.stripes o"
            kept = (
                f"{_NAMING_FILE} FROM {records} CROSS JOIN main.stripes s "
                f"ON s.inode = o.inode + {MADE_UP} AND s.stripe_index = o.kept_index"
            )
        return (
            f"{self.kept_keys}, {name} AS NOT MATERIALIZED (SELECT o.{inode}, o.{key}, {real} "
            f"WHERE NOT EXISTS (SELECT 1 {later} o.{key}) UNION ALL SELECT o.{inode}, o.{key}, {kept}) "
        )


INODES = UndoTable("inodes", ("inode",), Inode._fields[1:])
ENTRIES = UndoTable("entries", ("parent", "name"), ("inode",))
XATTRS = UndoTable("xattrs", ("inode", "name"), ("value",))
STRIPES = UndoTable("stripes", ("inode", "stripe_index"), ("kept_index",))
EXTENTS = UndoTable("extents", ("inode", "offset_bytes"), ("length_bytes", "data", "sealed_start"))
CHECKED_EXTENTS = EXTENTS._replace(values=(*EXTENTS.values, "checksum"))
"""The same table with the feature `inline-checksums`."""
PATCHES = UndoTable("patches", ("inode", "stripe_index"), ("packed",))
TABLES = (STRIPES, EXTENTS, PATCHES, XATTRS, ENTRIES, INODES)
"""In the order of a purge. Inodes are last: they tell which snapshots need the other rows."""
_KEEP = {table: (table.is_kept, table.keep, table.keep_absent) for table in (*TABLES, CHECKED_EXTENTS)}
_SHOWN = {table: table.shown for table in _KEEP if table is not INODES}

COPY_STRIPE = (
    f"INSERT INTO stripes SELECT inode + {MADE_UP}, ?3, {_NAMING_FILE} FROM stripes s "
    "WHERE inode = ?1 AND stripe_index = ?2"
)
"""Makes the kept stripes of file ?1 an owner of its stripe ?2, at their index ?3."""

_ROW = f"SELECT inode, {', '.join(INODES.values)} FROM kept_inodes WHERE inode = ?"

_KEEP_INODE = (
    f"INSERT INTO kept_inodes SELECT ?2, ?1, {', '.join('?' * len(INODES.values))} "
    f"WHERE NOT EXISTS ({INODES.is_kept})"
)

_NAME_BEHIND = (
    f"{ENTRIES.kept_keys} SELECT * FROM (SELECT found FROM kept_keys WHERE found NOT NULL LIMIT 1 OFFSET ?1) "
    "UNION ALL SELECT * FROM "
    "(SELECT name FROM entries WHERE parent = ?2 AND name >= ?3 ORDER BY name LIMIT 1 OFFSET ?1)"
)
"""In each of the two tables, the name that follows ?1 names of directory ?2 from ?3 on."""

_NO_ROW = (None,) * len(INODES.values)
Older = Callable[[int], Sequence[Snapshot]]
"""For a share, the snapshots before a certain one that may have its inodes, the newest first."""


class SqliteUndoRecords:
    """Implements wormfs.core.state.UndoRecords."""

    def __init__(
        self,
        connection: sqlite3.Connection,
        head: StateHead,
        snapshots: SnapshotRows,
        mirrors: MirrorsView,
        index: StripeIndex,
        real_row: Callable[[int], Inode | None],
        take_stripe: Callable[[int, int], Stripe],
        patches_purged: Callable[[int, int], None] = lambda _inode, _index: None,
    ) -> None:
        """`take_stripe`: removes the row of an inode and an index from `stripes`, and returns it.

        `patches_purged`: hears of each range whose old patches no snapshot shows any more.
        """
        self._execute = connection.execute
        self._head = head
        self.snapshots = snapshots
        self._mirrors = mirrors
        self._index = index
        self._real_row = real_row
        self._take_stripe = take_stripe
        self._patches_purged = patches_purged
        self._cached_for = 0  # the version of `snapshots` that the next three are true for
        self._showing: dict[int, int] = {}
        self._kept_inodes: dict[int, int] = {}  # the snapshot that has the inode's row
        self._kept_keys: set[tuple[str, int, int | bytes]] = set()  # of stripes and patches with undo records
        self._keeps = True
        self.changed_at: dict[int, int] = {}
        """By share with a mirror: no later log entry has changed it. Not known before its first change."""

    # --- reading ------------------------------------------------------------------------------

    def select(
        self, table: UndoTable, query: str, inode: int, *bounds: int | bytes, more: Sequence[int] = ()
    ) -> sqlite3.Cursor:
        """Run a query about an inode, which may be in a snapshot. The other arguments are its parameters.

        `bounds` are nothing, one key, or the first key and the last one or end. Those two may be followed by
        the query's LIMIT, if it orders by the key and has no other condition.
        """
        snapshot = None if inode < MADE_UP else self.snapshot_of(parts_of(inode))
        if snapshot is None:
            return self._execute(query, (inode, *bounds, *more))
        first, last = (bounds[0], bounds[:2][-1]) if bounds else (0, NAMES_END)  # numbers sort before names
        limit, inode = bounds[2] if len(bounds) > 2 else -1, real_inode(inode)
        parameters = snapshot.number, inode, first, last, limit, inode, *bounds, *more
        return self._execute(_SHOWN[table] + query, parameters)

    def names_page(self, parent: int, after: bytes, limit: int) -> list[tuple[bytes, int]]:
        """The first names behind `after` of a directory in a snapshot, with their real inodes.

        The query merges two tables, and would step through all names of other times in each to find its next
        one. So it is asked for ranges that hold about a page of rows.
        """
        query = (
            "SELECT name, inode FROM entries WHERE parent = ? AND name >= ? AND name <= ? "
            "ORDER BY name LIMIT ?"
        )
        page: list[tuple[bytes, int]] = []
        count = limit
        while len(page) < limit and after != NAMES_END:
            first = after + b"\0"
            ends = self._execute(_NAME_BEHIND, (count, real_inode(parent), first, NAMES_END)).fetchall()
            last = min([name for (name,) in ends], default=NAMES_END)
            page += self.select(ENTRIES, query, parent, first, last, limit - len(page))
            after, count = last, 2 * count
        return page

    def snapshot_of(self, shown: Shown) -> Snapshot | None:
        """The snapshot that a made-up number names."""
        found = self.snapshots.by_slot.get(shown.slot)
        if found is None and shown.slot in SHARE_SLOTS:
            return self.snapshots.of(self.share_of(shown.inode)).by_slot.get(shown.slot)
        if found is None and shown.slot == MIRROR_SLOT:
            return self.snapshots.by_number.get(self._mirrors.shown(self.share_of(shown.inode)))
        return found and self.shown_for(found, shown.inode)

    def shown_for(self, snapshot: Snapshot, inode: int) -> Snapshot:
        """The snapshot itself, or its companion if a real inode was in an unfinished working tree then."""
        if not (companions := self.snapshots.companions(snapshot.number)):
            return snapshot
        row = self.row_in(snapshot, inode)  # it may be in another share now
        return companions.get(self.share_of(inode) if row is None else row.share, snapshot)

    def share_of(self, inode: int) -> int:
        """The share whose snapshots may have a real inode."""
        row = self.last_row(inode)
        return 0 if row is None else row.share

    def row_in(self, snapshot: Snapshot, inode: int) -> Inode | None:
        """A real inode's row as a snapshot has it; None if the inode has no name there."""
        if inode > snapshot.last_inode:
            return None
        query = f"{_ROW} AND snapshot >= ? ORDER BY snapshot LIMIT 1"
        found = self._execute(query, (inode, snapshot.number)).fetchone()
        row = self._real_row(inode) if found is None else Inode._make(found)
        return row if row is not None and row.nlink and snapshot.share in (0, row.share) else None

    def has_changed(self, snapshot: Snapshot, inode: int) -> bool:
        """Whether a real inode's row or lock has changed since a snapshot that has the inode."""
        return self._execute(INODES.is_kept, (snapshot.number, inode)).fetchone() is not None

    def last_row(self, inode: int) -> Inode | None:
        """An inode's row, or the newest kept one if the inode is gone."""
        row = self._real_row(inode)
        if row is not None:
            return row
        query = f"{_ROW} AND mode IS NOT NULL ORDER BY snapshot DESC LIMIT 1"
        found = self._execute(query, (inode,)).fetchone()
        return None if found is None else Inode._make(found)

    # --- keeping ------------------------------------------------------------------------------

    def _prepare(self, inode: int) -> None:
        if inode >= MADE_UP:
            raise DataLossError(f"the log changes inode {inode}, which is in a snapshot")
        is_full = max(len(self._showing) + len(self._kept_inodes), len(self._kept_keys)) > CACHED_INODES
        if is_full or self._cached_for != self.snapshots.version:
            self._cached_for = self.snapshots.version
            self._showing.clear()
            self._kept_inodes.clear()
            self._kept_keys.clear()

    def _newest_showing(self, inode: int, snapshots: Iterable[Snapshot]) -> int:
        """The number of the first of these snapshots, newest first, that has the inode; 0: none."""
        for snapshot in snapshots:
            if inode > snapshot.last_inode:
                break
            if self.row_in(snapshot, inode) is not None:
                return snapshot.number
        return 0

    def needed_by(self, inode: int) -> int:
        """The number of the newest snapshot that has a real inode; 0: none."""
        if self.snapshots.last_inode < inode < MADE_UP:
            return 0
        self._prepare(inode)
        number = self._showing.get(inode)
        if number is None:
            number = self._newest_showing(inode, self.snapshots.showing(self.share_of(inode)))
            self._showing[inode] = number
        return number

    def keep_inode(self, inode: int, new: Inode | None = None) -> None:
        """Call before an inode's row is made or changed to `new`, or removed, if there is a snapshot."""
        self._prepare(inode)
        row = self._real_row(inode) if inode <= self._head.numbers["last_inode"] else None
        newest = self.snapshots.newest(row.share if row else 0)
        if (either := new or row) and either.share in self._mirrors.all:
            self.changed_at[either.share] = self._head.applied + 1
        if new is not None and (row is None or row.share != new.share):  # it enters a share
            newest = max(filter(None, (newest, self.snapshots.newest(new.share))), default=None)
        if (
            newest is not None
            and inode <= newest.last_inode
            and self._kept_inodes.get(inode, 0) < newest.number
        ):
            self._execute(_KEEP_INODE, (newest.number, inode, *(row[1:] if row else _NO_ROW)))
            self._kept_inodes[inode] = newest.number

    def keep(
        self, table: UndoTable, inode: int, keys: Iterable[int | bytes], *, are_new: bool = False
    ) -> list[int | bytes]:
        """Call before an inode's rows with these keys are made, changed or removed.

        Returns the keys that have got an undo record, except for stripes. `are_new`: no such row exists.
        """
        kept = []
        if self.snapshots.by_number and self._keeps and (number := self.needed_by(inode)):
            is_kept, keep, keep_absent = _KEEP[table]
            for key in keys:
                if (table.name, inode, key) in self._kept_keys:
                    continue
                if table is STRIPES:
                    self._keep_stripe(number, inode, key)
                elif not self._execute(is_kept, (number, inode, key)).fetchone():
                    # An INSERT that selects from its own table needs a temporary one. So ask first.
                    self._execute(keep_absent if are_new else keep, (number, inode, key))
                    kept.append(key)
                if table is STRIPES or table is PATCHES:
                    self._kept_keys.add((table.name, inode, key))
        return kept

    @contextmanager
    def keeping_nothing(self) -> Iterator[None]:
        """For changes of rows that leave a file's bytes the same: snapshots show the new rows."""
        self._keeps = False
        try:
            yield
        finally:
            self._keeps = True

    def next_kept_index(self, inode: int) -> int:
        """A free index among the kept stripes of a real inode."""
        query = "SELECT coalesce(max(stripe_index) + 1, 0) FROM stripes WHERE inode = ?"
        return int(self._execute(query, (inode + MADE_UP,)).fetchone()[0])

    def _keep_stripe(self, number: int, inode: int, index: int | bytes) -> None:
        if self._execute(STRIPES.is_kept, (number, inode, index)).fetchone():
            return
        kept_index = self.next_kept_index(inode)
        self._index.note(inode, int(index), is_copied=True)
        copied = self._execute(COPY_STRIPE, (inode, index, kept_index)).rowcount
        self._head.count("stripes", copied)
        values = (inode, index, number, kept_index if copied else None)
        self._execute("INSERT INTO kept_stripes VALUES (?, ?, ?, ?)", values)

    # --- purging ------------------------------------------------------------------------------

    def purge(self, number: int, row_count: int) -> list[FileStripe]:
        """Give rows of the oldest deleted snapshot to older snapshots that need them; remove the others.

        Returns the stripes that lost an owner. Forgets the snapshot when it has no rows left.
        """
        older = self.older_than(number)
        released: list[FileStripe] = []
        for table in TABLES:
            keys = ", ".join(table.keys)
            query = f"SELECT {keys} FROM kept_{table.name} WHERE snapshot = ? ORDER BY {keys} LIMIT ?"
            page = self._execute(query, (number, row_count)).fetchall()
            for key in page:
                released += self._purge_row(table, key, number, older)
            row_count -= len(page)
            if not row_count:
                return released
        self.snapshots.forget(number)
        return released

    def older_than(self, number: int, gone: Container[int] = ()) -> Older:
        """For `heir`, until the snapshots change. `gone`: as if those with these numbers were deleted."""
        return cache(
            lambda share: [
                each
                for each in self.snapshots.showing(share)
                if each.number < number and each.number not in gone
            ]
        )

    def heir(self, table: UndoTable, key: Sequence[Any], number: int, older: Older) -> int:
        """The older snapshot that also shows the undo record of snapshot `number` with this key; 0: none."""
        inode = key[0]
        candidates = older(self.share_of(inode))
        if table is INODES:
            heir = candidates[0].number if candidates and inode <= candidates[0].last_inode else 0
        else:
            heir = self._newest_showing(inode, candidates)
        has_own = f"{table.is_kept} AND snapshot < ?{len(key) + 2}"
        return 0 if not heir or self._execute(has_own, (heir, *key, number)).fetchone() else heir

    def _purge_row(self, table: UndoTable, key: Sequence[Any], number: int, older: Older) -> list[FileStripe]:
        inode = key[0]
        this_row = f"WHERE {table.given_key} AND snapshot = {number}"
        if heir := self.heir(table, key, number, older):
            self._execute(f"UPDATE kept_{table.name} SET snapshot = ?1 {this_row}", (heir, *key))
            return []
        remove = f"DELETE FROM kept_{table.name} {this_row} RETURNING {table.values[0]}"
        ((value,),) = self._execute(remove, (0, *key)).fetchall()
        if table is PATCHES and value is not None:
            self._patches_purged(*key)
        if table is not STRIPES or value is None:
            return []
        return [FileStripe(inode + MADE_UP, self._take_stripe(inode + MADE_UP, value))]
