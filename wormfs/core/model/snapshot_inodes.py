"""The numbers of the inodes that snapshots show.

Such a number is made up from the real inode's number, so no table lists them. The state answers for it as for
a real one, so mounts, leases, shares and copies need no rule for snapshots.

    bit 62: set | 4 bits: depth | 14 bits: slot | 44 bits: the real inode

- The *slot* names a snapshot of the whole cluster, or else one of the inode's share. So all shares use the
  same slots, and an inode keeps its share for as long as that share has a snapshot of it. With slot 0, a
  directory's number names its `.snapshots`, and a file's number names the owner of the stripes that only
  snapshots need (core/layout/owners.py).
- The *depth* counts a directory's levels below `.snapshots/NAME`. `a/.snapshots/NAME/b` and
  `a/b/.snapshots/NAME` show the same directory, and a kernel allows only one path to a directory. Other
  inodes have depth 0, so that hard links have one number.
- The depth BY_TIME marks a share's `.snapshots/.by-time` (slot 0), and all directories below it. Shares do
  not lie in each other, so one value is enough there.
"""

from datetime import UTC, datetime
from typing import NamedTuple

from wormfs.core.errors import InvalidError, ReadOnlyError

LIST_NAME = b".snapshots"
BY_TIME_NAME = b".by-time"
MADE_UP = 1 << 62
"""Made-up numbers begin here."""
REAL_END = 1 << 44
SLOTS = (1 << 14) - 1
CLUSTER_SLOTS = range(1, 1 << 13)
"""For new snapshots of the whole cluster. Those that release 0.5.0 took may have any slot."""
SHARE_SLOTS = range(CLUSTER_SLOTS.stop, SLOTS)
MIRROR_SLOT = SLOTS
"""Names whichever snapshot the target of a mirror shows now. Its directories have the depth BY_TIME."""
BY_TIME = 15
TIME_FORMAT = "@GMT-%Y.%m.%d-%H.%M.%S"
"""The names in `.by-time`: SMB names a previous version so (MS-SMB 2.2.1.1.1)."""
_DEPTHS = 14


class Shown(NamedTuple):
    """The parts of a made-up number."""

    inode: int
    slot: int = 0
    depth: int = 0

    @property
    def number(self) -> int:
        """The made-up number."""
        return MADE_UP | self.depth << 58 | self.slot << 44 | self.inode

    def child(self, inode: int, *, is_directory: bool) -> Shown:
        """An entry of this directory. Depths repeat after 14 levels, but never as 0."""
        depth = BY_TIME if self.depth == BY_TIME else self.depth % _DEPTHS + 1
        return Shown(inode, self.slot, depth if is_directory else 0)

    def parent(self, inode: int) -> Shown:
        """The directory above this one. `inode`: the real one, which the top of a snapshot does not show."""
        if self.depth == BY_TIME:
            return self._replace(inode=inode)
        return Shown(inode, self.slot, self.depth - 1) if self.depth else Shown(self.inode)


def parts_of(number: int) -> Shown:
    """The parts of a made-up number. A number past 63 bits gets inode 0, which never exists."""
    return Shown(number % REAL_END if number >> 63 == 0 else 0, number >> 44 & SLOTS, number >> 58 & 0xF)


def real_inode(number: int) -> int:
    """The real inode behind any number."""
    return number if number < MADE_UP else number % REAL_END


def slot_of(snapshot: int) -> int:
    """The slot of a snapshot's number."""
    return (snapshot - 1) % SLOTS + 1


def number_with(slot: int, after: int) -> int:
    """The first snapshot number behind `after` that has a slot."""
    return after + (slot - after - 1) % SLOTS + 1


def number_in(snapshot: int, inode: int) -> int:
    """The made-up number of a real inode in the snapshot with this number, at depth 0."""
    return Shown(inode, slot_of(snapshot)).number


def in_mirror(directory: int) -> int:
    """The made-up number of a real directory in what its share shows as the target of a mirror."""
    return Shown(directory, MIRROR_SLOT, BY_TIME).number


def time_name(taken_ns: int) -> bytes:
    """The name of a snapshot in `.by-time`."""
    return datetime.fromtimestamp(taken_ns // 10**9, UTC).strftime(TIME_FORMAT).encode()


def check_not_reserved(name: bytes) -> None:
    """Check that a directory may get a new entry with this name. Raises InvalidError.

    A real `.snapshots` would hide the snapshots, and could pass for them. Older releases allowed one.
    """
    if name == LIST_NAME:
        raise InvalidError("the name .snapshots is reserved for the snapshots: choose another name")


def is_snapshot_list(inode: int) -> bool:
    """Whether what a lookup of `.snapshots` found is the list of snapshots, and not a real entry."""
    return inode >= MADE_UP and not parts_of(inode).slot


def check_real(inode: int) -> None:
    """Check that an inode may be changed. Raises ReadOnlyError."""
    if inode >= MADE_UP:
        raise ReadOnlyError.about(inode, "is in a snapshot, which never changes")
