"""Snapshots, all in memory, with their schedules and limits."""

import sqlite3
from bisect import insort
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from heapq import merge

from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.mirrors import COMPANION, companion_name
from wormfs.core.model.records import Snapshot
from wormfs.core.model.snapshot_sets import CLUSTER, SnapshotSet
from wormfs.metadata.state.head import StateHead

_NONE = SnapshotSet()
_ALL = (
    "SELECT number, name, period, taken_ns, sequence, last_inode, coalesce(share, 0), coalesce(note, ''), "
    "number IN incomplete_snapshots, deleted "
    "FROM snapshots LEFT JOIN snapshot_details USING (number) ORDER BY number"
)
_SMB_TICK_NS = 100


class SnapshotRows:
    """Implements wormfs.core.state.Snapshots. Can be read when the database is closed."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._head = head
        self.sets: dict[int, SnapshotSet] = {}
        self.by_number: dict[int, Snapshot] = {}
        self.deleted: list[Snapshot] = []
        self._companions: dict[str, dict[int, Snapshot]] = {}  # by name and share
        self._of_removed_shares: list[Snapshot] = []  # companions, the oldest first
        self.version = 0
        """Changes when a snapshot comes or goes."""
        self.last_inode = 0
        """No snapshot has an inode with a higher number."""
        self._times_ns: dict[int, int] = {}  # by share: when its list last changed
        self._last_ns = 0  # the latest of them
        self._changed_at = NUMBER_MAX  # the last log entry that has changed the tables

    def load(self) -> None:
        """Read the tables. The head must be loaded."""
        if self._head.applied >= self._changed_at:  # 100,000 rows would cost each rollback half a second
            self.version += 1
            return
        self._changed_at = self._head.applied
        numbers, texts = self._head.numbers, self._head.texts
        self.sets = {
            CLUSTER: SnapshotSet(last_number=numbers["last_snapshot"], schedule=texts["snapshot_schedule"])
        }
        for share, last_number, schedule, limit in self._execute("SELECT * FROM share_snapshots"):
            self.sets[share] = SnapshotSet(last_number=last_number, schedule=schedule, limit=limit)
        self._times_ns = dict(self._execute("SELECT * FROM snapshot_times"))
        self._last_ns = max(self._times_ns.values(), default=0)
        self.by_number, self.deleted, self._companions, self._of_removed_shares = {}, [], {}, []
        alive = defaultdict[int, list[Snapshot]](list)
        for *fields, is_incomplete, is_deleted in self._execute(_ALL):
            snapshot = Snapshot._make((*fields, bool(is_incomplete)))
            if is_deleted:
                self._add_deleted(snapshot)
            else:
                self._index(snapshot)
                has_share = snapshot.share in self.sets
                (alive[snapshot.share] if has_share else self._of_removed_shares).append(snapshot)
        for share, snapshots in alive.items():
            self.sets[share] = self.of(share).holding(snapshots)
        self.version += 1

    def _index(self, snapshot: Snapshot) -> None:
        self.by_number[snapshot.number] = snapshot
        self.last_inode = max(self.last_inode, snapshot.last_inode)
        if snapshot.period == COMPANION:
            self._companions.setdefault(snapshot.name, {})[snapshot.share] = snapshot

    def _change(self, statement: str, values: Sequence[object]) -> None:
        self._changed_at = self._head.applied + 1
        self._execute(statement, values)

    def of(self, share: int) -> SnapshotSet:
        """The snapshots that belong to a share."""
        return self.sets.get(share, _NONE)

    def companions(self, number: int) -> Mapping[int, Snapshot]:
        """By share: what a snapshot of the cluster shows in place of the working trees of mirrors."""
        return self._companions.get(companion_name(number), {}) if self._companions else {}

    @property
    def by_name(self) -> Mapping[str, Snapshot]:
        """The snapshots of the whole cluster, the oldest first."""
        return self.sets[CLUSTER].by_name

    @property
    def by_slot(self) -> Mapping[int, Snapshot]:
        """The same by their slots."""
        return self.sets[CLUSTER].by_slot

    @property
    def schedule(self) -> str:
        """Of the whole cluster."""
        return self.sets[CLUSTER].schedule

    @property
    def last_number(self) -> int:
        """Of the last snapshot that was taken; 0: there never was one."""
        numbers = self._head.numbers
        return max(numbers["last_snapshot"], numbers["last_share_snapshot"])

    def newest(self, share: int) -> Snapshot | None:
        """The first of `showing`."""
        whole, own = self.sets[CLUSTER].in_order, self.sets.get(share, _NONE).in_order
        return max(whole[-1:] + own[-1:], default=None)

    def showing(self, share: int) -> Iterator[Snapshot]:
        """The snapshots that may have inodes of a share, the newest first."""
        whole, own = self.sets[CLUSTER].in_order, self.of(share).in_order if share else ()
        if self._of_removed_shares:  # their files may be in any share now
            return merge(reversed(whole), reversed(own), reversed(self._of_removed_shares), reverse=True)
        return (
            merge(reversed(whole), reversed(own), reverse=True) if whole and own else reversed(whole or own)
        )

    def is_purging(self, share: int) -> bool:
        """Whether undo records of a share's inodes may be on their way to older snapshots."""
        return bool(self.sets[CLUSTER].deleted or self.of(share).deleted)

    def changed_ns(self, share: int) -> int:
        """When the snapshots that a share's directories list last changed; 0: not known."""
        return max(self._times_ns.get(CLUSTER, 0), self._times_ns.get(share, 0))

    def list_changed(self, share: int, time_ns: int) -> None:
        """Raise `changed_ns` of a share, or with 0 of all. It rises even if the clock was set back."""
        self._times_ns[share] = self._last_ns = max(time_ns, self._last_ns + _SMB_TICK_NS)
        self._change("INSERT OR REPLACE INTO snapshot_times VALUES (?, ?)", (share, self._last_ns))

    def _store(self, share: int, new: SnapshotSet) -> None:
        self.sets[share] = new
        if share:
            row = share, new.last_number, new.schedule, new.limit
            self._change("INSERT OR REPLACE INTO share_snapshots VALUES (?, ?, ?, ?)", row)
        else:
            self._changed_at = self._head.applied + 1
            self._head.set_text("snapshot_schedule", new.schedule)

    def set_schedule(self, schedule: str, share: int = CLUSTER) -> None:
        """Replace a schedule."""
        self._store(share, self.of(share)._replace(schedule=schedule))

    def set_limit(self, share: int, limit: int) -> None:
        """Replace a share's limit."""
        self._store(share, self.of(share)._replace(limit=limit))

    def remove_share(self, share: int) -> None:
        """Forget the settings of a share that has no snapshots, except for companions."""
        self._change("DELETE FROM share_snapshots WHERE share = ?", (share,))
        own = self.sets.pop(share, _NONE)
        self._of_removed_shares = sorted([*self._of_removed_shares, *own.in_order])
        for snapshot in own.deleted:
            self.deleted.remove(snapshot)
            self._add_deleted(snapshot)

    def put(self, snapshot: Snapshot) -> None:
        """Add a snapshot."""
        number, share, old = snapshot.number, snapshot.share, self.of(snapshot.share)
        self._change("INSERT INTO snapshots VALUES (?, ?, ?, ?, ?, ?, 0)", snapshot[:6])
        if share or snapshot.note:
            self._change("INSERT INTO snapshot_details VALUES (?, ?, ?)", (number, share, snapshot.note))
        if snapshot.is_incomplete:
            self._change("INSERT INTO incomplete_snapshots VALUES (?)", (number,))
        self._head.raise_to("last_share_snapshot" if share else "last_snapshot", number)
        self._store(share, old.holding(sorted([*old.in_order, snapshot]))._replace(last_number=number))
        self._index(snapshot)
        self.version += 1

    def delete(self, number: int) -> None:
        """Hide a snapshot. Its rows must be purged."""
        self._change("UPDATE snapshots SET deleted = 1 WHERE number = ?", (number,))
        gone = self.by_number.pop(number)
        if old := self.sets.get(gone.share):
            self.sets[gone.share] = old.holding([each for each in old.in_order if each != gone])
        else:
            self._of_removed_shares = [each for each in self._of_removed_shares if each != gone]
        if gone.period == COMPANION:
            del self._companions[gone.name][gone.share]
            if not self._companions[gone.name]:
                del self._companions[gone.name]
        self._add_deleted(gone)
        self.version += 1

    def _purged_in(self, snapshot: Snapshot) -> int:
        """The files of a removed share may be in any share now, so its snapshots count as the cluster's."""
        return snapshot.share if snapshot.share in self.sets else CLUSTER

    def _add_deleted(self, snapshot: Snapshot) -> None:
        old = self.sets[share := self._purged_in(snapshot)]
        self.sets[share] = old._replace(deleted=tuple(sorted([*old.deleted, snapshot])))
        insort(self.deleted, snapshot)

    def forget(self, number: int) -> None:
        """Remove a deleted snapshot that has no undo records left."""
        for table in ("snapshots", "snapshot_details", "incomplete_snapshots"):
            self._change(f"DELETE FROM {table} WHERE number = ?", (number,))
        gone = next(each for each in self.deleted if each.number == number)
        self.deleted.remove(gone)
        old = self.sets[share := self._purged_in(gone)]
        self.sets[share] = old._replace(deleted=tuple([each for each in old.deleted if each != gone]))
