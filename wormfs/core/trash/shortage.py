"""When the disks are so full that the trash must give way."""

from collections import defaultdict
from collections.abc import Hashable, Sequence
from typing import NamedTuple

from wormfs.core.limits import TRASH_FREE_PERCENT

FREE_MIN_BYTES = 128 << 20
"""A disk with less free space is low, however small it is."""


class DiskSpace(NamedTuple):
    """A disk that takes new chunks."""

    number: int
    group: Hashable | None  # its server and class; None for a hosted disk, whose owner may fill it at will
    total_bytes: int
    free_bytes: int
    wanted_percent: int = TRASH_FREE_PERCENT  # of free space

    @property
    def lacking_bytes(self) -> int:
        """What it must gain in order not to be low."""
        return max(0, max(self.total_bytes * self.wanted_percent // 100, FREE_MIN_BYTES) - self.free_bytes)


def lowest_disk(disks: Sequence[DiskSpace], parity_max: int) -> DiskSpace | None:
    """The disk for whose sake the trash gives way; None: writers have enough other disks.

    That is so until half of a server's disks of one class are low, or fewer than m+1 disks are not.
    """
    groups: defaultdict[Hashable, list[DiskSpace]] = defaultdict(list)
    for disk in disks:
        if disk.group is not None:
            groups[disk.group].append(disk)
    short = [each for each in groups.values() if 2 * _low_count(each) >= len(each)]
    if len(disks) - _low_count(disks) <= parity_max:
        short = [list(disks)]
    low = [disk for group in short for disk in group if disk.lacking_bytes]
    return max(low, key=lambda disk: disk.lacking_bytes, default=None)


def _low_count(disks: Sequence[DiskSpace]) -> int:
    return sum([disk.lacking_bytes > 0 for disk in disks])
