"""The cluster's total and free space, and how many bytes of files can still be written.

To find out, trial stripes are placed on the free space by the real placement rule until none fits. A cluster
has space for millions of stripes, so the trial stripes are larger, and a few hundred fill the cluster. The
space that the last ones leave unused makes the answer too small, never too large.

Disks may leave only if the others have space for every policy, and for all chunks.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from random import Random
from typing import Protocol

from wormfs.core.errors import InvalidError, NoSpaceError, WormError
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView, place_stripes
from wormfs.core.types import Policy
from wormfs.core.wording import counted, human_bytes

_STEPS = 128
_MARGIN = 16
"""1/16 of the space, and at least one stripe, is held back: real placement is random and may fit less."""
_ROUNDED_BITS = 8
"""The trial runs on free space that is rounded down by 1/128 at most, so that its result can be cached."""


class Space(Protocol):
    """A disk's space. Disks with the same `file_system` share their space, unless the name is empty."""

    @property
    def file_system(self) -> str:
        """The name of the file system that the disk is on."""

    @property
    def total_bytes(self) -> int:
        """Size of that file system."""

    @property
    def free_bytes(self) -> int:
        """Free bytes of that file system."""


def space_of(disks: Iterable[Space]) -> tuple[int, int]:
    """Total and free bytes of disks, each file system counted once."""
    shared: dict[str | int, Space] = {}
    for number, disk in enumerate(disks):
        key = disk.file_system or number
        if key not in shared or disk.free_bytes < shared[key].free_bytes:  # reports differ in age
            shared[key] = disk
    return sum(each.total_bytes for each in shared.values()), sum(each.free_bytes for each in shared.values())


def available_bytes(disks: Sequence[DiskView], policy: Policy) -> int:
    """Bytes of files that are sure to fit on the disks that are online."""
    rounded = tuple([replace(disk, free_bytes=_rounded(disk.free_bytes)) for disk in disks])
    # If every disk has that much more space, that much more fits.
    factors = [
        disk.free_bytes / less.free_bytes
        for disk, less in zip(disks, rounded, strict=True)
        if disk.online and less.free_bytes > FREE_RESERVE_BYTES
    ]
    return int(_trial_bytes(rounded, policy) * min(factors, default=1.0))


def _rounded(free_bytes: int) -> int:
    spare = max(0, free_bytes - FREE_RESERVE_BYTES)
    return free_bytes - spare % (1 << max(0, spare.bit_length() - _ROUNDED_BITS))


@lru_cache(maxsize=16)
def _trial_bytes(disks: tuple[DiskView, ...], policy: Policy) -> int:
    places = {disk.number: disk.file_system or disk.number for disk in disks}
    free = {places[disk.number]: disk.free_bytes for disk in disks if disk.online}
    spare = sum(max(0, each - FREE_RESERVE_BYTES) for each in free.values())
    scale = max(1, spare // (policy.k + policy.m) // policy.chunk_size_bytes // _STEPS)
    trial = replace(policy, chunk_size_bytes=scale * policy.chunk_size_bytes)
    random = Random(0)
    space = 0
    views, changed = list(disks), set(places.values())
    while True:
        views = [
            replace(each, free_bytes=free.get(place, 0))
            if (place := places[each.number]) in changed
            else each
            for each in views
        ]
        try:
            (placement,) = place_stripes(views, trial, 1, random)
        except WormError:  # no space, or too few disks
            return max(0, space - max(space // _MARGIN, policy.stripe_size_bytes))
        for disk in placement.disks:
            free[places[disk]] -= trial.chunk_size_bytes
        changed = {places[disk] for disk in placement.disks}
        space += placement.k * trial.chunk_size_bytes


def check_drain(
    disks: Sequence[DiskView], leaving: Collection[int], policies: Iterable[Policy], held_bytes: int
) -> None:
    """Raise InvalidError or NoSpaceError with the reason why `leaving` cannot be emptied.

    `held_bytes`: bytes of chunks on the disks that leave.
    """
    staying = [disk for disk in disks if disk.online and disk.number not in leaving]
    for policy in policies:
        width = policy.k + policy.m
        if len(staying) < width:
            raise InvalidError(
                f"policy {policy} needs {width} disks, and {counted(len(staying), 'disk')} would be left: "
                "add disks first, or set a narrower policy"
            )
    if held_bytes > spare_bytes(staying):
        raise NoSpaceError(
            f"{human_bytes(held_bytes)} have to move, and the other disks have space for "
            f"{human_bytes(spare_bytes(staying))}: add disks first, or delete files"
        )


def spare_bytes(disks: Iterable[DiskView]) -> int:
    """Bytes of chunks that these disks can still take. Each file system counts once."""
    free = {disk.file_system or disk.number: max(0, disk.free_bytes - FREE_RESERVE_BYTES) for disk in disks}
    return sum(free.values())
