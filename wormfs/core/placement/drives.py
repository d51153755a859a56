"""The rule for disks that share a drive: surviving the loss of m drives comes before k. Pure.

A stripe has one chunk on each drive if there are more than m drives, as it would if each were one disk. With
fewer drives it has so many on each that it survives the loss of as many as possible. If it can survive none,
it uses all disks. hardware.py finds out which disks share a drive.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate
from typing import Protocol


class OnDrive(Protocol):
    """Which drive a disk is on (topology.py)."""

    @property
    def domain(self) -> int | str:
        """The number of its server; for a hosted disk, its owner."""

    @property
    def drive(self) -> int:
        """Equal for the disks of one drive; 0 if it shares its drive with no other."""


def drives_outlived(drives: Iterable[int], spare: int) -> int:
    """How many drives a stripe may lose. `drives`: of its chunks; `spare`: how many of them it may lose."""
    counts = Counter(filter(None, drives)).values()
    lost = accumulate([*sorted(counts, reverse=True), *[1] * spare])
    return sum(total <= spare for total in lost)


def stripe_outlives(disks: Iterable[int], spare: int, drive_of: Mapping[int, int]) -> int:
    """`drives_outlived` for a stripe on these disks. `drive_of`: as Topology.disk_drives."""
    return drives_outlived([drive_of.get(disk, 0) for disk in disks], spare) if drive_of else spare


def on_needed_drives(disks: Sequence[int], spare: int, drive_of: Mapping[int, int]) -> list[int]:
    """Those of a stripe's disks that share a drive which has more than `spare` of its chunks."""
    counts = Counter(drive_of[disk] for disk in disks if disk in drive_of)
    return [disk for disk in disks if disk in drive_of and counts[drive_of[disk]] > spare]


def drive_limit(disks: Sequence[OnDrive], m: int) -> int:
    """The most chunks that a stripe with m parity chunks has on one drive of these disks; 0: no limit."""
    if not any(disk.drive for disk in disks):
        return 0
    trusted = [disk for disk in disks if isinstance(disk.domain, int)]
    choices = [
        (drives_outlived([disk.drive for disk in kept], m), limit)
        for limit in range(1, m + 1)
        if len(kept := within_limit(trusted, limit)) > m
    ]
    outlived, limit = max(choices, default=(0, 0))
    return limit if outlived else 0


def within_limit[Disk: OnDrive](disks: Iterable[Disk], limit: int) -> list[Disk]:
    """The first `limit` disks of each drive; all if it is 0.

    A drive that several servers share counts for each, so that their figures do not depend on the order.
    """
    kept, taken = [], Counter[tuple[int | str, int]]()
    for disk in disks:
        if limit and disk.drive:
            taken[disk.domain, disk.drive] += 1
            if taken[disk.domain, disk.drive] > limit:
                continue
        kept.append(disk)
    return kept


def new_stripe_outlives(disks: Sequence[OnDrive], m: int) -> int:
    """How many drives a new stripe on some of these disks may lose, at least."""
    return drives_outlived([disk.drive for disk in within_limit(disks, drive_limit(disks, m))], m)
