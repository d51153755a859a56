"""What a layout survives, and how much of it is usable. Pure.

As in free_space.py, trial stripes are placed by the real rule, here on empty disks. As small disks fill up,
stripes become narrower and may survive less, so the answer is a list of stages.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from random import Random

from wormfs.core.errors import WormError
from wormfs.core.placement.classes import spills
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.drives import new_stripe_outlives
from wormfs.core.placement.members import MemberCandidate, choose
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView, candidates, place_stripes
from wormfs.core.placement.survival import Tolerance, servers_outlived
from wormfs.core.placement.topology import Topology
from wormfs.core.types import Policy

_CHUNKS_PER_DISK = 200
_STRIPES_MAX = 4000
"""The smallest disk takes so many trial chunks, unless the trial would need more stripes than this."""
_MARGIN = 0.03
"""Real placement is random, and may end a stage sooner than the trial."""


@dataclass(frozen=True, slots=True)
class Stage:
    """The files up to `usable_bytes`, counted from the first, survive at least `tolerance`."""

    usable_bytes: int
    tolerance: Tolerance
    widest_k: int
    narrowest_k: int
    spills: bool
    """Some of their chunks are on disks of other classes."""
    drive_shortfall: int = 0
    """They survive the loss of so many disks fewer than m, because their chunks share drives."""


def stages(disks: Sequence[DiskView], policy: Policy) -> list[Stage]:
    """How these disks fill with files of one policy. Empty: nothing can be written."""
    found: list[Stage] = []
    for each in _trial(disks, policy):
        if not found:
            found.append(each)
            continue
        last = found[-1]
        tolerance = Tolerance(*map(min, last.tolerance, each.tolerance))
        spilled, shortfall = last.spills or each.spills, max(last.drive_shortfall, each.drive_shortfall)
        each = replace(each, tolerance=tolerance, spills=spilled, drive_shortfall=shortfall)  # noqa: PLW2901
        if (tolerance, spilled, shortfall) != (last.tolerance, last.spills, last.drive_shortfall):
            found.append(each)
        elif each.usable_bytes * (1 - _MARGIN) > last.usable_bytes:
            found[-1] = replace(
                each, widest_k=last.widest_k, narrowest_k=min(last.narrowest_k, each.widest_k)
            )
        else:  # the last few stripes on even disks are always narrow
            found[-1] = replace(last, usable_bytes=each.usable_bytes)
    kept = found[:1]
    for each in found[1:]:
        if each.usable_bytes * (1 - _MARGIN) > kept[-1].usable_bytes:
            kept.append(each)
    return [replace(each, usable_bytes=int(each.usable_bytes * (1 - _MARGIN))) for each in kept]


def metadata_tolerance(topology: Topology) -> Tolerance:
    """What etcd's majority survives with the members that the cluster chooses."""
    members = choose([], [MemberCandidate(server) for server in topology.servers()], topology)
    if not members:
        return Tolerance()
    spare, in_zones = (len(members) - 1) // 2, Counter(topology.zone_of(each.node) for each in members)
    return Tolerance(servers_outlived(in_zones.values(), spare), spare)


def _trial(disks: Sequence[DiskView], policy: Policy) -> Iterator[Stage]:
    """A stage for each run of stripes that have the same width and tolerance."""
    space, random, written_bytes = _Space(disks, policy), Random(0), 0
    stage: Stage | None = None
    while True:
        views = list(space.views.values())
        try:
            (first,) = place_stripes(views, policy, 1, random)
        except WormError:  # no space, or too few disks
            break
        drawn, m = candidates(views, policy), policy.m
        tolerance = Tolerance.of_new(FailureDomains.of(drawn, m), first.k, m)
        now = Stage(0, tolerance, first.k, first.k, spills(views, policy), m - new_stripe_outlives(drawn, m))
        if stage is not None and replace(stage, usable_bytes=0) != now:
            yield stage
        written_bytes += space.fill_a_disk(random)
        stage = replace(now, usable_bytes=written_bytes)
    if stage is not None:
        yield stage


class _Space:
    """The free space of the trial."""

    def __init__(self, disks: Sequence[DiskView], policy: Policy) -> None:
        self._policy = policy
        self._sizes_bytes = {disk.number: disk.free_bytes - FREE_RESERVE_BYTES for disk in disks}
        self._sharing: dict[str | int, list[int]] = {}  # the disks of each file system
        for disk in disks:
            self._sharing.setdefault(disk.file_system or disk.number, []).append(disk.number)
        self.views = {disk.number: disk for disk in disks}

    def fill_a_disk(self, random: Random) -> int:
        """Place stripes until one more disk is full. Returns their bytes of files."""
        policy, chunk_bytes, written_bytes = self._policy, self._policy.chunk_size_bytes, 0
        usable = candidates(self.views.values(), policy)
        sizes_bytes = {disk.file_system or disk.number: self._sizes_bytes[disk.number] for disk in usable}
        fine_bytes = min(sizes_bytes.values()) * len(sizes_bytes) // len(usable) // _CHUNKS_PER_DISK
        coarse_bytes = sum(sizes_bytes.values()) // (_STRIPES_MAX * (policy.k + policy.m))
        step = max(1, max(fine_bytes, coarse_bytes) // chunk_bytes)  # real stripes in one of the trial
        while True:
            (placement,) = place_stripes(list(self.views.values()), policy, 1, random)
            chunks = Counter(self.views[disk].file_system or disk for disk in placement.disks)
            spare_bytes = {
                key: self.views[self._sharing[key][0]].free_bytes - FREE_RESERVE_BYTES for key in chunks
            }
            count = min(step, *(spare_bytes[key] // chunk_bytes // each for key, each in chunks.items()))
            written_bytes += count * placement.k * chunk_bytes
            for key, each in chunks.items():
                spare_bytes[key] -= max(1, count) * each * chunk_bytes
                for disk in self._sharing[key]:
                    free_bytes = FREE_RESERVE_BYTES + spare_bytes[key]
                    self.views[disk] = replace(self.views[disk], free_bytes=free_bytes)
            if min(spare_bytes.values()) < chunk_bytes:
                return written_bytes
