"""On which disks writers lack space, so that the trash must give way there. Pure.

A low disk does not count while the others take stripes that are as safe, in each class that a policy names.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.new_stripes import DiskView
from wormfs.core.types import Policy

FREE_MIN_BYTES = 128 << 20
"""A disk with less free space is low, however small it is."""
INLINE = 0
"""As a disk's number: the bytes of files that lie in the metadata."""


def _file_system(disk: DiskView) -> str | int:
    return disk.file_system or disk.number


def with_freed(disks: Sequence[DiskView], freed: Mapping[int, int]) -> list[DiskView]:
    """The disks once they have gained these bytes. Inline data would have moved to any of them."""
    if not freed:
        return list(disks)
    gains = Counter[str | int]()
    for disk in disks:
        gains[_file_system(disk)] += freed.get(disk.number, 0) + freed.get(INLINE, 0) // len(disks)
    return [replace(disk, free_bytes=disk.free_bytes + gains[_file_system(disk)]) for disk in disks]


def lacking_bytes(
    disks: Sequence[DiskView],
    total_bytes: Mapping[int, int],
    policies: Iterable[Policy],
    free_percent: int,
    stopping_nodes: Collection[int] = (),
) -> dict[int, int]:
    """By disk, or INLINE, the bytes whose freeing would help writers. Ask again when one has gained them.

    `disks`: those that take new chunks. `stopping_nodes`: their metadata has no space, which stops writers.
    """
    wanted = {disk.number: total_bytes[disk.number] * free_percent // 100 for disk in disks}
    gaps = {disk.number: max(wanted[disk.number], FREE_MIN_BYTES) - disk.free_bytes for disk in disks}
    low = {number: gap for number, gap in gaps.items() if gap > 0}
    if not low:
        return {}
    trusted = [disk for disk in disks if not disk.owner]  # an owner may fill a hosted disk at will
    found = _lacking_together(trusted, wanted, low)
    is_general = bool(found)
    helpful = [disk for disk in trusted if disk.node in stopping_nodes]
    for policy in set(policies):
        for pool in (trusted, disks):
            if _safety(pool, policy) and not _safety(_without(pool, low), policy):
                helpful += pool
                is_general = True
        helpful += _needed_for_safety(trusted, low, policy)
        if policy.disk_class:
            own = [disk for disk in trusted if disk.disk_class == policy.disk_class]
            helpful += _needed_for_safety(own, low, policy)
    found |= {disk.number: low[disk.number] for disk in helpful if disk.number in low}
    sharing = Counter(map(_file_system, disks))
    found = {
        disk.number: -(-found[disk.number] // sharing[_file_system(disk)])
        for disk in disks
        if disk.number in found
    }
    return found | {INLINE: min(found.values()) * len(disks)} if is_general else found


def _lacking_together(
    disks: Sequence[DiskView], wanted: Mapping[int, int], low: Mapping[int, int]
) -> dict[int, int]:
    """The low disks' parts of what all disks lack together: repair needs that space, and an alert is near."""
    gap = sum({_file_system(disk): wanted[disk.number] - disk.free_bytes for disk in disks}.values())
    numbers = [disk.number for disk in disks if disk.number in low] if gap > 0 else []
    return {number: min(low[number], -(-gap // len(numbers))) for number in numbers}


def _needed_for_safety(disks: Sequence[DiskView], low: Collection[int], policy: Policy) -> list[DiskView]:
    """If stripes are less safe without the low ones of these disks: those whose space could mend that."""
    ample = _without(disks, low)
    safety = _safety(ample, policy)
    if safety >= _safety(disks, policy):
        return []
    on_server = Counter([disk.domain for disk in ample])
    return [disk for disk in disks if not safety or on_server[disk.domain] < policy.m]


def _without(disks: Sequence[DiskView], low: Collection[int]) -> list[DiskView]:
    return [disk for disk in disks if disk.number not in low]


def _safety(disks: Sequence[DiskView], policy: Policy) -> int:
    return FailureDomains.of(disks).safety(policy.k, policy.m)
