"""How many disks or servers may fail, in the worst case, while files stay readable and writable.

The cluster survives as many failures as its weakest part: the stripes that exist, the stripes of later
writes, the copies of the metadata, and the members of etcd.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView
from wormfs.core.types import Policy

ANY = 1 << 30
"""The count for a part that no number of failures harms."""


@dataclass(frozen=True, slots=True)
class Part:
    """A part survives the loss of any `disks` disks or `servers` servers. `next_loss`: why not one more."""

    disks: int
    servers: int
    next_loss: str
    writing_only: bool = False  # with more failures files can still be read


@dataclass(frozen=True, slots=True)
class Survival:
    """How many disks or servers may fail while all files stay readable, and while they stay writable.

    The reasons say why one more failure would make files unreadable.
    """

    disks: int
    servers: int
    writable_disks: int
    writable_servers: int
    disks_reason: str
    servers_reason: str


def survival(parts: Sequence[Part]) -> Survival:
    """The survival of the weakest parts. At least one part must not be `writing_only`."""
    reading = [part for part in parts if not part.writing_only]
    disks = min(reading, key=lambda part: part.disks)
    servers = min(reading, key=lambda part: part.servers)
    return Survival(
        disks=disks.disks,
        servers=servers.servers,
        writable_disks=min(part.disks for part in parts),
        writable_servers=min(part.servers for part in parts),
        disks_reason=disks.next_loss,
        servers_reason=servers.next_loss,
    )


def servers_outlived(chunks_on_each: Iterable[int], spare: int) -> int:
    """How many servers a stripe may lose; `spare`: how many of its chunks it may lose."""
    for outlived, count in enumerate(sorted(chunks_on_each, reverse=True)):
        spare -= count
        if spare < 0:
            return outlived
    return ANY


def _has_ample_space(disks: Iterable[DiskView], policy: Policy) -> list[DiskView]:
    needed = FREE_RESERVE_BYTES + policy.chunk_size_bytes
    return [disk for disk in disks if disk.online and disk.free_bytes >= needed]


def new_stripes(disks: Iterable[DiskView], policy: Policy) -> list[Part]:
    """What new stripes survive, and what later writes survive; empty when no stripe can be written now."""
    on_each = Counter(disk.node for disk in _has_ample_space(disks, policy))
    usable = on_each.total()
    least = policy.m + 1
    if usable < least:
        return []
    width = min(policy.k + policy.m, usable)
    chunks = Counter[int]()
    while chunks.total() < width:  # like place_stripes: one more chunk for each server with a disk left
        takers = [node for node, count in on_each.items() if chunks[node] < count]
        chunks.update(takers[: width - chunks.total()])
    return [
        Part(policy.m, servers_outlived(chunks.values(), policy.m), "files would miss too many chunks"),
        Part(
            usable - least,
            servers_outlived(on_each.values(), usable - least),
            f"writing needs {least} disks",
            writing_only=True,
        ),
    ]
