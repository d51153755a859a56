"""The index of stripes by disk, and their counts (core/placement/stripe_counts.py).

Both are derived from the table `stripes`: no event and no digest knows of them, and each replica has its own.

- A stripe is indexed under its *key*: (inode, index), or (SHARED, stripe id) if it may have several owners.
  So a pack of 256 files has one entry for each disk.
- Before a row changes, `note` remembers what its keys stand for. `settle` compares that with the table.
- A state that another program has changed is indexed anew, page by page, while changes go on. Only keys up
  to the place of this work are in the index, and only their changes are followed.
"""

import sqlite3
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, TypeAlias

from wormfs.core.auth.identities import owner_of
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.placement.stripe_counts import ALL, CountedStripe, StripeCounts
from wormfs.core.placement.topology import KnownNode, Topology, TopologyDisk
from wormfs.core.types import Policy
from wormfs.metadata.state.columns import pack_disks, unpack_disks
from wormfs.metadata.state.head import StateHead
from wormfs.metadata.warming import misses

Key: TypeAlias = tuple[int, int]
SHARED = NUMBER_MAX
"""The inode in the keys of shared stripes: no file has this number."""
NOTES_MAX = 256
"""So many notes are settled at once. All requests wait some milliseconds for that."""
SQL_DISKS_MAX = 24
"""Indexing in SQL reads each page once for each disk. With more disks, Python is as fast."""
WRONG_INDEX = "wrong index of stripes"
"""Each problem that `problems` finds begins with this."""
_BEGIN, _FIRST_SHARED, _END = (0, -1), (SHARED, 0), (SHARED, NUMBER_MAX)
_BETWEEN = "(inode, stripe_index) > (?, ?) AND (inode, stripe_index) <= (?, ?)"
_OWN_BETWEEN = f"{_BETWEEN} AND file = 0"
_PYTHON_COST = 2
"""SQL indexes so many stripes in the time in which Python indexes one."""
_LAYOUT = "policy, k, m, seal != x'', chunk_length_bytes, disks"
_GROUP = "list, policy, k, m, is_sealed, servers, crowd"
_Row: TypeAlias = Sequence[Any]  # the columns of _LAYOUT
_Change: TypeAlias = tuple[Key, _Row | None, _Row | None]  # before and after; None: there is no such stripe


def read_topology(connection: sqlite3.Connection) -> Topology:
    """The zones and servers of all nodes and disks."""
    nodes = connection.execute(
        "SELECT number, name, coalesce(zone, ''), coalesce(server, ''), coalesce(machine, 0) "
        "FROM nodes LEFT JOIN node_labels USING (number)"
    ).fetchall()
    disks = connection.execute(
        "SELECT number, node, coalesce(disk_class, ''), coalesce(drive, 0) "
        "FROM disks LEFT JOIN disk_labels USING (number) LEFT JOIN disk_drives USING (number)"
    ).fetchall()
    return Topology(
        [KnownNode(number, name, owner_of(name), *labels) for number, name, *labels in nodes],
        map(TopologyDisk._make, disks),
    )


class StripeIndex:
    """Lists and counts the stripes of each disk.

    `counts` and `keys_after` are right only while `is_complete`.
    """

    def __init__(
        self, connection: sqlite3.Connection, head: StateHead, policies: Mapping[int, Policy]
    ) -> None:
        self._execute = connection.execute
        self._executemany = connection.executemany
        self._head = head
        self._policies = policies
        self._read_topology = partial(read_topology, connection)
        self.topology = Topology()
        """The counts say how stripes are spread over its drives, servers and zones."""
        self._notes: dict[Key, _Row | None] = {}
        self._place: Key | None = None  # the last key that is indexed; None: the tables are of another state
        self._stored: tuple[int, Key | None] = (0, None)

    def load(self) -> None:
        """Find out how far the tables can be trusted. Drops all notes; writes nothing."""
        self._notes.clear()
        self.topology = self._read_topology()
        applied = self._head.applied
        query = "SELECT inode, stripe_index FROM stripes_indexed WHERE applied = ?"
        self._place = self._execute(query, (applied,)).fetchone()
        if self._place is None and not any(map(self._has_rows, ("stripes", "stripe_lists", "stripe_counts"))):
            self._place = _END
        self._stored = (applied, self._place)

    def _has_rows(self, table: str) -> bool:
        return self._execute(f"SELECT 1 FROM {table} LIMIT 1").fetchone() is not None

    def flush(self) -> None:
        """Settle, and store the entry up to which the tables are right."""
        self.settle()
        now = (self._head.applied, self._place)
        if self._place is not None and now != self._stored:
            row = (self._head.applied, *self._place)
            self._execute("INSERT OR REPLACE INTO stripes_indexed VALUES (1, ?, ?, ?)", row)
            self._stored = now

    # --- reading ------------------------------------------------------------------------------

    @property
    def is_complete(self) -> bool:
        """Whether all stripes are in the index."""
        return self._place == _END

    def counts(self) -> StripeCounts:
        """The counts of all stripes."""
        self.settle()
        counts = StripeCounts()
        counts.sums.update({row[:-2]: [*row[-2:]] for row in self._execute("SELECT * FROM stripe_counts")})
        return counts

    def keys_after(self, lists: Collection[int], after: Key, limit: int) -> tuple[list[Key], Key | None]:
        """The next keys in any of these lists, in order, and the `after` of the next call; None: the end.

        At most `limit` keys, or one for each list.
        """
        self.settle()
        share = max(1, limit // len(lists))
        query = (
            "SELECT inode, stripe_index FROM stripe_lists "
            "WHERE list = ? AND (inode, stripe_index) > (?, ?) ORDER BY inode, stripe_index LIMIT ?"
        )
        pages: list[list[Key]] = [self._execute(query, (each, *after, share)).fetchall() for each in lists]
        last = min((page[-1] for page in pages if len(page) == share), default=None)
        return sorted({key for page in pages for key in page if last is None or key <= last}), last

    def layouts_after(
        self, lists: Collection[int], after: Key, limit: int
    ) -> tuple[Counter[CountedStripe], Key]:
        """Count the next stripes that have one owner and are in any of these lists, by their layouts.

        Returns the last key, too. It is (SHARED, 0) when only shared stripes are left.
        """
        self.settle()
        query = (
            "SELECT inode, stripe_index FROM stripe_lists "
            "WHERE list = ? AND (inode, stripe_index) > (?, ?) ORDER BY inode, stripe_index LIMIT 1 OFFSET ?"
        )
        ends = [self._execute(query, (each, *after, limit // len(lists))).fetchone() for each in lists]
        last = min([_FIRST_SHARED, *filter(None, ends)])
        marks = ",".join("?" * len(lists))
        keys = f"SELECT DISTINCT inode, stripe_index FROM stripe_lists WHERE list IN ({marks}) AND {_BETWEEN}"
        rows = f"({keys}) CROSS JOIN stripes USING (inode, stripe_index)"
        return Counter(self._layouts(rows, (*lists, *after, *last))), last

    def _layouts(self, rows: str, values: Sequence[int]) -> dict[CountedStripe, int]:
        """Count rows of `stripes` by layout, with sorted disks. Each layout has the sum of the lengths."""
        sums: defaultdict[tuple[Any, ...], list[int]] = defaultdict(lambda: [0, 0])
        query = (
            "SELECT disks, policy, k, m, seal != x'', count(*), sum(chunk_length_bytes) "
            f"FROM {rows} GROUP BY 1, 2, 3, 4, 5"
        )
        for disks, policy, k, m, is_encrypted, count, length_bytes in self._execute(query, values):
            each = sums[policy, k, m, is_encrypted, tuple(sorted(unpack_disks(disks)))]
            each[0] += count
            each[1] += length_bytes
        return {CountedStripe._make((*key[:4], total, key[4])): count for key, (count, total) in sums.items()}

    # --- following changes --------------------------------------------------------------------

    def note(self, inode: int, index: int, *, shared_id: int = 0, is_copied: bool = False) -> None:
        """Call right before a row of `stripes` is made, changed or removed.

        `shared_id`: the row is to name this shared stripe. `is_copied`: the row's stripe is to be shared.
        """
        if self._place is None:
            return
        if len(self._notes) >= NOTES_MAX:
            self.settle()
        query = f"SELECT stripe_id, file, {_LAYOUT} FROM stripes WHERE inode = ? AND stripe_index = ?"
        row = self._execute(query, (inode, index)).fetchone()
        self._notes.setdefault((inode, index), None if row is None or row[1] else row[2:])
        for stripe_id in (shared_id, row[0] if row is not None and (row[1] or is_copied) else 0):
            if stripe_id and (SHARED, stripe_id) not in self._notes:
                self._notes[SHARED, stripe_id] = self._row((SHARED, stripe_id))

    def note_topology(self) -> None:
        """Call after nodes, disks or their labels have changed."""
        old, new = self.topology, self._read_topology()
        if old.places != new.places:
            self.settle()
            listed = self._execute("SELECT DISTINCT list FROM stripe_counts WHERE list > 0").fetchall()
            disks = [disk for (disk,) in listed]
            came_or_went = old.places.keys() ^ new.places.keys()  # that decides which losses are accepted
            if not came_or_went.isdisjoint(disks) or not old.counts_like(new, disks):
                self.distrust()
        self.topology = new

    def note_policy(self) -> None:
        """Call before a policy's values change: they decide which stripes are narrow."""
        self.settle()
        if self._execute("SELECT 1 FROM stripe_counts WHERE list = ? LIMIT 1", (ALL,)).fetchone():
            self.distrust()

    def _row(self, key: Key) -> _Row | None:
        if key[0] == SHARED:
            query = f"SELECT {_LAYOUT} FROM stripes WHERE stripe_id = ? AND file != 0 "
            found = self._execute(f"{query} ORDER BY inode, stripe_index LIMIT 1", key[1:])
        else:
            query = f"SELECT {_LAYOUT} FROM stripes WHERE inode = ? AND stripe_index = ? AND file = 0"
            found = self._execute(query, key)
        row: _Row | None = found.fetchone()
        return row

    def settle(self) -> None:
        """Add the noted changes to the tables. Not between a note and its change."""
        notes, place = self._notes, self._place
        if notes and place is not None:
            with misses.uninterrupted():
                self._write([(key, old, self._row(key)) for key, old in notes.items() if key <= place])
        notes.clear()

    def _count(self, counts: StripeCounts, row: _Row | None, sign: int) -> Sequence[int]:
        if row is None:
            return ()
        layout = tuple.__new__(CountedStripe, (*row[:-1], unpack_disks(row[-1])))
        return self._add(counts, layout, sign)

    def _add(self, counts: StripeCounts, layout: CountedStripe, sign: int, count: int = 1) -> list[int]:
        servers, zones, drives = (
            self.topology.disk_servers,
            self.topology.disk_zones,
            self.topology.disk_drives,
        )
        return counts.add(layout, servers, self._policies, sign, count, zone_of=zones, drive_of=drives)

    def _write(self, changes: Sequence[_Change]) -> None:
        deltas = StripeCounts()
        added: list[tuple[int, int, int]] = []
        removed: list[tuple[int, int, int]] = []
        for (inode, index), old, new in changes:
            if old != new:
                was, now = self._count(deltas, old, -1), self._count(deltas, new, 1)
                removed += [(each, inode, index) for each in was if each not in now]
                added += [(each, inode, index) for each in now if each not in was]
        write = self._executemany
        write("DELETE FROM stripe_lists WHERE list = ? AND inode = ? AND stripe_index = ?", removed)
        write("INSERT OR IGNORE INTO stripe_lists VALUES (?, ?, ?)", added)
        self._add_counts(deltas)

    def _add_counts(self, deltas: StripeCounts) -> None:
        write = self._executemany
        write(
            f"INSERT INTO stripe_counts VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT ({_GROUP}) DO UPDATE "
            "SET stripes = stripes + excluded.stripes, chunk_bytes = chunk_bytes + excluded.chunk_bytes",
            [(*group, *sums) for group, sums in deltas.sums.items() if any(sums)],
        )
        write(
            f"DELETE FROM stripe_counts WHERE ({_GROUP}) = (?, ?, ?, ?, ?, ?, ?) AND stripes = 0",
            [group for group, sums in deltas.sums.items() if sums[0] < 0],
        )

    # --- indexing anew ------------------------------------------------------------------------

    def distrust(self) -> None:
        """Have all stripes indexed anew."""
        self._place = None
        self._notes.clear()
        self._execute("DELETE FROM stripes_indexed")
        self._stored = (0, None)

    def build_page(self, page_size: int) -> None:
        """Remove entries of another state, or index the next stripes. The caller has begun a transaction."""
        self.settle()
        if self._place is None:
            some = "SELECT * FROM stripe_lists LIMIT ?"
            query = f"DELETE FROM stripe_lists WHERE (list, inode, stripe_index) IN ({some})"
            if not self._execute(query, (2 * page_size,)).rowcount:
                self._execute("DELETE FROM stripe_counts")
                self._place = _BEGIN
        elif self._place < _FIRST_SHARED and len(self.topology.places) <= SQL_DISKS_MAX:
            self._place = self._index_own(self._place, page_size)
        elif self._place != _END:
            page, place = self._page_after(self._place, max(1, page_size // _PYTHON_COST))
            self._write([(key, None, row) for key, row in page])
            self._place = place

    def _index_own(self, after: Key, limit: int) -> Key:
        """Index the next stripes that have one owner, in SQL. Returns the place that this reaches."""
        query = "SELECT inode, stripe_index FROM stripes WHERE (inode, stripe_index) > (?, ?) ORDER BY 1, 2"
        last: Key = (
            self._execute(f"{query} LIMIT 1 OFFSET ?", (*after, limit - 1)).fetchone() or _FIRST_SHARED
        )
        deltas, span = StripeCounts(), (*after, *last)
        disks: set[int] = set()
        narrow: set[tuple[int, int, int, int]] = set()  # a list, and the policy, k and m of its stripes
        widest = 1
        for layout, count in self._layouts(f"stripes WHERE {_OWN_BETWEEN}", span).items():
            lists = self._add(deltas, layout, 1, count)
            narrow.update((each, *layout[:3]) for each in lists if each < ALL)
            disks.update(layout.disks)
            widest = max(widest, len(layout.disks))
        self._add_counts(deltas)
        insert = "INSERT OR IGNORE INTO stripe_lists SELECT"
        self._executemany(
            f"{insert} ?, inode, stripe_index FROM stripes "
            f"WHERE (policy, k, m) = (?, ?, ?) AND {_OWN_BETWEEN}",
            [(*each, *span) for each in narrow],
        )
        # `instr` is quick, but it may find the bytes across two numbers.
        numbers = ",".join(f"substr(disks, {1 + 4 * at}, 4)" for at in range(widest))
        self._executemany(
            f"{insert} ?, inode, stripe_index FROM stripes WHERE {_OWN_BETWEEN} "
            f"AND instr(disks, ?6) AND (instr(disks, ?6) % 4 = 1 OR ?6 IN ({numbers}))",
            [(disk, *span, pack_disks((disk,))) for disk in disks],
        )
        return last

    def _page_after(self, after: Key, limit: int) -> tuple[list[tuple[Key, _Row]], Key]:
        """The next stripes in the table `stripes`, and the place that this reaches."""
        if after[0] != SHARED:
            rows = self._execute(
                f"SELECT inode, stripe_index, file, {_LAYOUT} FROM stripes "
                "WHERE (inode, stripe_index) > (?, ?) ORDER BY inode, stripe_index LIMIT ?",
                (*after, limit),
            ).fetchall()
            page = [(row[:2], row[3:]) for row in rows if not row[2]]
            return page, rows[-1][:2] if len(rows) == limit else _FIRST_SHARED
        page = []
        query = (
            f"SELECT stripe_id, {_LAYOUT} FROM stripes WHERE stripe_id > ? AND file != 0 "
            "ORDER BY stripe_id, inode, stripe_index LIMIT 1"
        )
        while len(page) < limit:  # one seek for each: a stripe may have thousands of owners
            row = self._execute(query, after[1:]).fetchone()
            if row is None:
                return page, _END
            after = (SHARED, row[0])
            page.append((after, row[1:]))
        return page, after

    # --- checking -----------------------------------------------------------------------------

    def problems(self) -> Iterator[str]:
        """Lists whose entries or counts differ from the table `stripes`, for fsck. Reads all of both."""
        if not self.is_complete:
            return
        stored, counted = self.counts().sums, StripeCounts()
        self.topology = self._read_topology()
        balances: dict[int, int] = {}  # sums of the keys' hashes, so memory does not grow with the stripes
        for number, inode, index in self._execute("SELECT * FROM stripe_lists"):
            balances[number] = balances.get(number, 0) + hash((inode, index))
        place = _BEGIN
        while place != _END:
            page, place = self._page_after(place, 1_000)
            for key, row in page:
                for number in self._count(counted, row, 1):
                    balances[number] = balances.get(number, 0) - hash(key)
        wrong = {number for number, balance in balances.items() if balance}
        wrong |= {
            each[0]
            for each in stored.keys() | counted.sums.keys()
            if stored.get(each) != counted.sums.get(each)
        }
        if wrong:
            disks = ", ".join([str(number) for number in sorted(wrong) if number > ALL])
            yield f"{WRONG_INDEX}{f' on disk {disks}' if disks else ''}; the master builds it anew"
