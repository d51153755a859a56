"""The snapshots of one share, or those of the whole cluster, which count as those of share 0.

An inode can be in the cluster's snapshots and in those of its share. All snapshots are numbered in one order,
so the undo records of an inode serve both kinds.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from types import MappingProxyType
from typing import NamedTuple

from wormfs.core.model.records import Snapshot
from wormfs.core.model.snapshot_inodes import slot_of, time_name

CLUSTER = 0
"""In place of a share's number."""


class SnapshotSet(NamedTuple):
    """Never changes, so it can be held across task switches."""

    by_name: Mapping[str, Snapshot] = MappingProxyType({})  # the oldest first
    by_slot: Mapping[int, Snapshot] = MappingProxyType({})
    in_order: tuple[Snapshot, ...] = ()
    deleted: tuple[Snapshot, ...] = ()  # their undo records are not purged yet
    last_number: int = 0  # of the last one that was taken
    schedule: str = ""  # as core/namespace/snapshots.py reads it
    limit: int = 0  # of a share; 0: the default
    by_time: tuple[Snapshot, ...] = ()  # differs from `in_order` if the clock was set back

    def holding(self, snapshots: list[Snapshot]) -> SnapshotSet:
        """A copy with these snapshots, the oldest first."""
        return self._replace(
            by_name={each.name: each for each in snapshots},
            by_slot={slot_of(each.number): each for each in snapshots},
            in_order=tuple(snapshots),
            by_time=tuple(sorted(snapshots, key=lambda each: each.taken_ns // 10**9)),
        )

    def with_time_names(self, first: bytes, last: bytes) -> Iterator[tuple[bytes, Snapshot]]:
        """The snapshots whose names in `.by-time` are in a range, with these names, in order."""
        start, end = bisect_left(self.by_time, first, key=_name), bisect_right(self.by_time, last, key=_name)
        return ((_name(self.by_time[at]), self.by_time[at]) for at in range(start, end))


def _name(snapshot: Snapshot) -> bytes:
    return time_name(snapshot.taken_ns)
