"""Rules for taking and deleting snapshots (docs/use/snapshots.md).

A snapshot is one row. From then on, the state keeps each row that a change replaces. Deleting a snapshot only
hides it; the master then *purges* the rows that were kept for it, page by page.
"""

import re

from wormfs.core.errors import ExistsError, InvalidError, NoSpaceError, NotFoundError
from wormfs.core.events import NewFormatUsed, SnapshotDeleted, SnapshotLockSet, SnapshotPurged, SnapshotTaken
from wormfs.core.model.records import Snapshot
from wormfs.core.model.retention import NO_LOCK, Lock, StoredLock
from wormfs.core.model.retention_locks import with_date
from wormfs.core.model.snapshot_inodes import REAL_END, slot_of
from wormfs.core.namespace.retained import check_deletable
from wormfs.core.state import Decision, StateView

SNAPSHOTS_MAX = 2_000
TEMPORARY = "temporary"
"""The `period` of a snapshot that the master needs while it clones a tree. `.snapshots` does not list it."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:+@-]{0,127}")


def check_snapshot_name(name: str) -> None:
    """Raises InvalidError."""
    if not _NAME.fullmatch(name):
        raise InvalidError(f"{name!r} cannot name a snapshot: use up to 128 letters, digits and _ . : + @ -")


def snapshot_named(view: StateView, name: str) -> Snapshot:
    """The snapshot with a name. Raises NotFoundError."""
    found = view.snapshots.by_name.get(name)
    if found is None:
        raise NotFoundError(f"there is no snapshot {name!r}: `wormfs snapshot list` shows all")
    return found


def decide_take(
    view: StateView, name: str, period: str = "", lock: Lock = NO_LOCK, now_ns: int = 0
) -> Decision:
    """Take a snapshot of all files. `period`: of the schedule that takes it, and later deletes it.

    `lock`: its lock from `now_ns` on. Raises InvalidError, ExistsError, NoSpaceError.
    """
    check_snapshot_name(name)
    if name in view.snapshots.by_name:
        raise ExistsError(f"there is a snapshot {name} already")
    taken = {slot_of(each.number) for each in (*view.snapshots.by_name.values(), *view.snapshots.deleted)}
    if len(taken) >= SNAPSHOTS_MAX:
        raise NoSpaceError(f"there are {SNAPSHOTS_MAX} snapshots already: delete some")
    if view.inodes.next_number > REAL_END:
        raise NoSpaceError("inode numbers are too high for snapshots: the metadata was restored too often")
    number = view.snapshots.last_number + 1
    while slot_of(number) in taken:
        number += 1
    events = NewFormatUsed(), SnapshotTaken(number, name, period)
    if lock == NO_LOCK:
        return Decision(events)
    release_ns = with_date(StoredLock(), view.retention.tick, now_ns, lock.mode, lock.until_ns).release_ns
    return Decision((*events, SnapshotLockSet(number, *lock, release_ns)))


def decide_delete(view: StateView, name: str) -> Decision:
    """Delete a snapshot. Raises NotFoundError, RetainedError."""
    snapshot = snapshot_named(view, name)
    check_deletable(view, snapshot)
    return Decision((SnapshotDeleted(snapshot.number),))


def decide_purge(view: StateView, row_count: int) -> Decision:
    """Purge some rows of the oldest deleted snapshot. No events: nothing is left to purge."""
    deleted = view.snapshots.deleted
    return Decision((SnapshotPurged(deleted[0].number, row_count),) if deleted else ())
