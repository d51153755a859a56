"""The snapshots of one share, or those of the whole cluster, which count as those of share 0.

An inode can be in the cluster's snapshots and in those of its share. All snapshots are numbered in one order,
so the undo records of an inode serve both kinds.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from wormfs.core.model.records import Snapshot
from wormfs.core.model.snapshot_inodes import slot_of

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

    def holding(self, snapshots: list[Snapshot]) -> "SnapshotSet":
        """A copy with these snapshots, the oldest first."""
        return self._replace(
            by_name={each.name: each for each in snapshots},
            by_slot={slot_of(each.number): each for each in snapshots},
            in_order=tuple(snapshots),
        )
