"""Where the chunks of new stripes go. A pure function of disks, policy and injected randomness.

Rules, in order: never two chunks of a stripe on one disk; as few chunks of a stripe on one node
as the live disks allow; disks with more free space are drawn more often (weighted sampling
without replacement by exponential keys, Efraimidis and Spirakis 2006). domains.py decides the width.

All hosted disks of one owner count as one node, and get no more chunks than core/placement/hosts.py allows.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from random import Random

from wormfs.core.errors import NoSpaceError, TooFewDisksError
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.hosts import chunks_per_owner
from wormfs.core.types import Policy

FREE_RESERVE_BYTES = 64 << 20
"""A disk with less free space than this gets no new chunks: space for metadata and deletes."""


@dataclass(frozen=True, slots=True)
class DiskView:
    """What placement knows of a disk.

    `suspect`: a write to it just failed, or its node is late with its heartbeats.
    `file_system`: disks with the same name here share their free bytes; a disk with "" shares with none.
    `owner`: of a hosted disk. `weight`: its reputation makes a hosted disk as likely as one with this part of
    its free space.
    """

    number: int
    node: int
    free_bytes: int
    online: bool = True
    suspect: bool = False
    file_system: str = ""
    owner: str = ""
    weight: float = 1.0
    spins: bool = False

    @property
    def domain(self) -> int | str:
        """What fails together with the disk: its node, or all that its owner has."""
        return self.owner or self.node


@dataclass(frozen=True, slots=True)
class Placement:
    """A stripe's width and the disk of each chunk, all different; `len(disks) == k + m`."""

    k: int
    m: int
    disks: tuple[int, ...]


def writable(disks: Iterable[DiskView], policy: Policy) -> list[DiskView]:
    """The disks that can take a chunk of a new stripe now."""
    needed = FREE_RESERVE_BYTES + policy.chunk_size_bytes
    return [disk for disk in disks if disk.online and disk.free_bytes >= needed]


def usable_count(disks: Sequence[DiskView], policy: Policy) -> int:
    """How many disks can take a chunk of a new stripe now; a write needs m+1."""
    return len(writable(disks, policy))


def new_k(disks: Iterable[DiskView], policy: Policy) -> int:
    """The data chunks of a new stripe on these disks; below 1 if none can be written."""
    return FailureDomains.of(writable(disks, policy)).best_k(policy.k, policy.m)


def avoiding_slow(disks: Sequence[DiskView], slow: Collection[int], policy: Policy) -> list[DiskView]:
    """The disks with the slow ones as suspects, unless stripes survive a server only with them."""

    def survives(views: Sequence[DiskView]) -> bool:
        sound = [disk for disk in writable(views, policy) if not disk.suspect and not disk.owner]
        return FailureDomains.of(sound).surviving_k(policy.k, policy.m) > 0

    marked = [replace(disk, suspect=True) if disk.number in slow else disk for disk in disks]
    return list(disks) if not survives(marked) and survives(disks) else marked


def disk_counts(disks: Sequence[DiskView]) -> tuple[int, list[int]]:
    """How many of these disks are trusted, and how many each owner has."""
    domains = FailureDomains.of(disks)
    return sum(domains.servers), list(domains.owners)


def place_stripes(
    disks: Sequence[DiskView],
    policy: Policy,
    count: int,
    random: Random,
    *,
    reserve_bytes: int = FREE_RESERVE_BYTES,
) -> list[Placement]:
    """Placements for `count` new full stripes.

    Suspect disks are used only when the others cannot hold even the narrowest stripe.
    Raises TooFewDisksError with fewer than m+1 disks online, NoSpaceError when fewer than that have space,
    or are there at all.
    """
    online = [disk for disk in disks if disk.online]
    least = policy.m + 1
    if len(disks) < least:
        raise NoSpaceError(
            f"policy {policy} needs {least} disks to write to, and the cluster has {len(disks)}: add disks"
        )
    if len(online) < least:
        raise TooFewDisksError(
            f"policy {policy} needs {least} disks to write to, and {len(online)} of {len(disks)} are online: "
            "start the nodes that are down, or bring disks back"
        )
    needed = reserve_bytes + policy.chunk_size_bytes
    ample = [disk for disk in online if disk.free_bytes >= needed]
    if len(ample) < least:
        raise NoSpaceError(
            f"{len(ample)} of {len(online)} online disks have {needed >> 20} MiB free, "
            f"a write with policy {policy} needs {least}: free space or add disks"
        )
    for usable in ([disk for disk in ample if not disk.suspect], ample):
        if (k := FailureDomains.of(usable).best_k(policy.k, policy.m)) > 0:
            break
    else:
        raise NoSpaceError(
            f"policy {policy} needs {least} disks to write to, and the disks with space have too few owners: "
            "add disks of other owners, or trusted ones"
        )
    free = {disk.number: disk.weight * (disk.free_bytes - reserve_bytes) for disk in usable}
    domains = {disk.number: disk.domain for disk in usable}
    placements = []
    for _ in range(count):
        chosen = _draw(free, domains, k, policy.m, random)
        for number in chosen:  # later stripes of this call see the space as taken
            free[number] = max(free[number] - policy.chunk_size_bytes, 1.0)
        placements.append(Placement(k, policy.m, chosen))
    return placements


def _draw(
    free: dict[int, float], domains: dict[int, int | str], k: int, m: int, random: Random
) -> tuple[int, ...]:
    """k+m different disks, over as many domains as possible, in random order."""
    width = k + m
    keyed = sorted(free, key=lambda number: random.expovariate(1.0) / free[number])
    if width < len(keyed):
        # Deal in rounds: the r-th best disk of every domain comes before any (r+1)-th best.
        dealt: dict[int | str, int] = {}
        ranked = []
        for place, number in enumerate(keyed):
            domain = domains[number]
            turn = dealt.get(domain, 0)
            dealt[domain] = turn + 1
            if isinstance(domain, int) or turn < chunks_per_owner(k, m):
                ranked.append((turn, place, number))
        ranked.sort()
        keyed = [number for _, _, number in ranked[:width]]
    # Shuffled: which disk holds data and which parity must not follow from its free space.
    random.shuffle(keyed)
    return tuple(keyed)
