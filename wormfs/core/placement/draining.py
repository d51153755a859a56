"""Checks whether disks may leave: the others must have space for every policy, and for all chunks."""

from collections.abc import Collection, Iterable, Sequence

from wormfs.core.errors import InvalidError, NoSpaceError
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView
from wormfs.core.types import Policy
from wormfs.core.wording import counted, human_bytes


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
