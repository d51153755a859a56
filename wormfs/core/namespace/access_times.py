"""Access times as with mount's `relatime`: the first read after a change sets them, and one read a day."""

from collections.abc import Sequence

from wormfs.core.events import AccessTimesSet
from wormfs.core.model.inode_flags import NO_ATIME
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import MADE_UP
from wormfs.core.state import At, Decision, StateView
from wormfs.core.times import CLOCKS_APART_NS

_DAY_NS = 24 * 3600 * 1_000_000_000


def counts_as_read(atime_ns: int, mtime_ns: int, ctime_ns: int, now_ns: int) -> bool:
    """Whether a read changes the access time of an inode with these times."""
    return atime_ns <= mtime_ns or atime_ns <= ctime_ns or now_ns - atime_ns >= _DAY_NS


def takes_access_time(row: Inode, atime_ns: int) -> bool:
    """Whether a reported read at this time becomes the inode's access time."""
    if row.flags & NO_ATIME or row.inode >= MADE_UP or atime_ns <= max(row.atime_ns, row.ctime_ns):
        return False
    return counts_as_read(row.atime_ns, row.mtime_ns, row.ctime_ns, atime_ns)


def decide_access_times(
    view: StateView, at: At, *, inodes: Sequence[int], atimes_ns: Sequence[int]
) -> Decision:
    """Set access times of inodes that were read. Skips inodes that were removed or changed since the read.

    A time in the future becomes the current time: clients that may only read a share report times, too.
    """
    read: dict[int, int] = {}
    for inode, told_ns in zip(inodes, atimes_ns, strict=False):
        atime_ns = min(told_ns, at.time_ns + CLOCKS_APART_NS)
        row = view.inodes.get(inode)
        if row is not None and takes_access_time(row, atime_ns):
            read[inode] = max(atime_ns, read.get(inode, atime_ns))
    if not read:
        return Decision(())
    return Decision((AccessTimesSet(tuple(read), tuple(read.values())),))
