"""Where the chunks of new stripes go. A pure function of disks, policy and injected randomness.

Rules, in order: never two chunks of a stripe on one disk, nor more on one drive than drives.py allows; as few
chunks of a stripe in one zone, and then on one server, as the live disks allow; disks with more free space
are drawn more often (weighted sampling without replacement by exponential keys, Efraimidis and Spirakis
2006). domains.py decides the width.

A policy with a class uses only the disks of this class, as long as a stripe survives a zone or a server there
if it would on all disks. Otherwise the stripe *spills*: on each server, disks of the class come first.

All hosted disks of one owner count as one server, and get no more chunks than core/placement/hosts.py allows.

On spinning disks, a file keeps the same disks in the same roles for a run of stripes. So its chunks lie side
by side, and a sequential reader neither seeks nor skips parity. Each run is drawn as a single stripe is, so
balance and failure domains are the same.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from operator import lt
from random import Random
from typing import NamedTuple

from wormfs.core.errors import NoSpaceError, TooFewDisksError
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.drives import drive_limit, new_stripe_outlives, within_limit
from wormfs.core.placement.hosts import chunks_per_owner
from wormfs.core.types import Policy

FREE_RESERVE_BYTES = 64 << 20
"""A disk with less free space than this gets no new chunks: space for metadata and deletes."""
RUN_STRIPES_MAX = 16
_STRIPES_PER_DATA_CHUNK = 4
"""Narrow stripes have shorter runs, so that the readahead of one reader spans several disks."""


@dataclass(frozen=True, slots=True)
class DiskView:
    """What placement knows of a disk.

    `suspect`: a write to it just failed, or its node is late with its heartbeats.
    `file_system`: disks with the same name here share their free bytes; a disk with "" shares with none.
    `owner`: of a hosted disk. `weight`: its reputation makes a hosted disk as likely as one with this part of
    its free space. The last four fields come from topology.py; a `server` of 0 is the node.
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
    server: int = 0
    zone: int = 0
    disk_class: str = ""
    drive: int = 0

    @property
    def domain(self) -> int | str:
        """What fails together with the disk: its server, or all that its owner has."""
        return self.owner or self.server or self.node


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


def of_class(disks: Sequence[DiskView], policy: Policy) -> list[DiskView]:
    """Those of these writable disks that have the policy's class; none if a stripe has to spill."""
    own = [disk for disk in disks if disk.disk_class == policy.disk_class and not disk.owner]
    wanted = FailureDomains.of([disk for disk in disks if not disk.owner], policy.m).safety(
        policy.k, policy.m
    )
    return own if FailureDomains.of(own, policy.m).safety(policy.k, policy.m) >= max(1, wanted) else []


def candidates(disks: Iterable[DiskView], policy: Policy) -> list[DiskView]:
    """The disks among which the chunks of a new stripe are drawn."""
    usable = writable(disks, policy)
    return (of_class(usable, policy) or usable) if policy.disk_class else usable


def usable_count(disks: Sequence[DiskView], policy: Policy) -> int:
    """How many disks can take a chunk of a new stripe now; a write needs m+1."""
    return len(writable(disks, policy))


def new_k(disks: Iterable[DiskView], policy: Policy) -> int:
    """The data chunks of a new stripe on these disks; below 1 if none can be written."""
    return FailureDomains.of(candidates(disks, policy), policy.m).best_k(policy.k, policy.m)


def avoiding_slow(disks: Sequence[DiskView], slow: Collection[int], policy: Policy) -> list[DiskView]:
    """The disks with the slow ones as suspects, unless stripes survive more only with them."""

    def safety(views: Sequence[DiskView]) -> tuple[int, int]:
        sound = [disk for disk in writable(views, policy) if not disk.suspect and not disk.owner]
        found = FailureDomains.of(sound, policy.m).safety(policy.k, policy.m)
        return max(1, found), new_stripe_outlives(sound, policy.m)

    marked = [replace(disk, suspect=True) if disk.number in slow else disk for disk in disks]
    return list(disks) if any(map(lt, safety(marked), safety(disks))) else marked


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
    for sound in ([disk for disk in ample if not disk.suspect], ample):
        usable = (of_class(sound, policy) or sound) if policy.disk_class else sound
        counts = FailureDomains.of(usable, policy.m)
        if (k := counts.best_k(policy.k, policy.m)) > 0:
            break
    else:
        raise NoSpaceError(
            f"policy {policy} needs {least} disks to write to, and the disks with space have too few owners: "
            "add disks of other owners, or trusted ones"
        )
    free = {disk.number: disk.weight * (disk.free_bytes - reserve_bytes) for disk in usable}
    dealer = _Dealer(usable, policy, k, counts.zone_limit(k, policy.m))
    placements = []
    for _ in range(count):
        chosen = dealer.draw(free, random)
        for number in chosen:  # later stripes of this call see the space as taken
            free[number] = max(free[number] - policy.chunk_size_bytes, 1.0)
        placements.append(Placement(k, policy.m, chosen))
    return placements


class _Dealer:
    """Draws the disks of stripes of one width."""

    __slots__ = (
        "_disks",
        "_domains",
        "_drive_limit",
        "_last",
        "_per_owner",
        "_width",
        "_zone_limit",
        "_zones",
    )

    def __init__(self, disks: Sequence[DiskView], policy: Policy, k: int, zone_limit: int) -> None:
        self._domains = {disk.number: disk.domain for disk in disks}
        self._zones = {disk.number: disk.zone for disk in disks} if zone_limit else {}
        wanted = policy.disk_class
        self._last = {disk.number for disk in disks if disk.disk_class != wanted} if wanted else None
        self._width = k + policy.m
        self._per_owner = chunks_per_owner(k, policy.m)
        self._zone_limit = zone_limit
        self._drive_limit = drive_limit(disks, policy.m)
        self._disks = {disk.number: disk for disk in disks} if self._drive_limit else {}

    def draw(self, free: dict[int, float], random: Random) -> tuple[int, ...]:
        """k+m different disks, over as many domains as possible, in random order."""
        width, domains = self._width, self._domains
        keyed = sorted(free, key=lambda number: random.expovariate(1.0) / free[number])
        if width < len(keyed):
            if self._last:
                keyed.sort(key=self._last.__contains__)
            if self._drive_limit:
                kept = within_limit(map(self._disks.__getitem__, keyed), self._drive_limit)
                keyed = [disk.number for disk in kept]
            # Deal in rounds: the r-th best disk of every domain comes before any (r+1)-th best.
            dealt: dict[int | str, int] = {}
            ranked = []
            for place, number in enumerate(keyed):
                domain = domains[number]
                turn = dealt.get(domain, 0)
                dealt[domain] = turn + 1
                if isinstance(domain, int) or turn < self._per_owner:
                    ranked.append((turn, place, number))
            ranked.sort()
            keyed = self._within_zones(ranked) if self._zones else [each[2] for each in ranked[:width]]
        # Shuffled: which disk holds data and which parity must not follow from its free space.
        random.shuffle(keyed)
        return tuple(keyed)

    def _within_zones(self, ranked: Iterable[tuple[int, int, int]]) -> list[int]:
        """The first disks, without those of a zone that has its share. Hosted disks are in no zone."""
        chosen: list[int] = []
        in_zone: dict[int, int] = {}
        for _, _, number in ranked:
            zone = self._zones[number]
            in_zone[zone] = count = in_zone.get(zone, 0) + 1
            if count <= self._zone_limit or not zone:
                chosen.append(number)
                if len(chosen) == self._width:
                    break
        return chosen


class PlacementRun(NamedTuple):
    """A file's current placement. It ends when the disks change from which it was drawn."""

    placement: Placement
    left: int  # stripes
    drawn_from: frozenset[int]


def in_runs(
    drawn: Sequence[Placement], run: PlacementRun | None, disks: Sequence[DiskView], policy: Policy
) -> tuple[list[Placement], PlacementRun | None]:
    """Turn placements that were drawn from `disks` into runs. `run`: what the call before returned."""
    needed = FREE_RESERVE_BYTES + 2 * RUN_STRIPES_MAX * policy.chunk_size_bytes
    sound = frozenset(
        disk.number
        for disk in disks
        if disk.online and not disk.suspect and not disk.owner and disk.free_bytes >= needed
    )
    spinning = {disk.number for disk in disks if disk.spins}
    placements = []
    for fresh in drawn:
        if run and run.left and run.drawn_from == sound and _width(run.placement) == _width(fresh):
            run = run._replace(left=run.left - 1)
        elif sound.issuperset(fresh.disks) and not spinning.isdisjoint(fresh.disks):
            run = PlacementRun(fresh, min(RUN_STRIPES_MAX, _STRIPES_PER_DATA_CHUNK * fresh.k) - 1, sound)
        else:
            run = None
        placements.append(run.placement if run else fresh)
    return placements, run


def _width(placement: Placement) -> tuple[int, int]:
    return placement.k, placement.m
