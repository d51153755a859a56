"""How many disks, servers or zones may fail, in the worst case, while files stay readable and writable.

The cluster survives as many failures as its weakest part: the stripes that exist, the stripes of later
writes, the copies of the metadata, and the members of etcd. The loss of a disk is that of its drive, with all
other disks on it.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.drives import drives_outlived, new_stripe_outlives
from wormfs.core.placement.new_stripes import DiskView, candidates, writable
from wormfs.core.types import Policy

ANY = 1 << 30
"""The count for a part that no number of failures harms."""


class Tolerance(NamedTuple):
    """How many zones, or how many servers, a stripe may lose. Zones come first when two are compared."""

    zones: int = 0
    servers: int = 0

    @classmethod
    def of(
        cls, disks: Sequence[int], m: int, servers: Mapping[int, int], zones: Mapping[int, int]
    ) -> Tolerance:
        """Of a stripe on these disks. `servers` and `zones`: by disk, as in Topology."""
        on_servers = [servers.get(disk, -disk) for disk in disks]
        return cls(
            zones_outlived(disks, on_servers, m, zones), servers_outlived(Counter(on_servers).values(), m)
        )

    @classmethod
    def of_new(cls, domains: FailureDomains, k: int, m: int) -> Tolerance:
        """What placement guarantees to a stripe of k+m chunks."""
        limit = domains.zone_limit(k, m)
        zones = servers_outlived(domains.chunks_in_each_zone(k + m, limit), m) if limit else 0
        return cls(zones, servers_outlived(domains.chunks_on_each(k + m, limit), m))

    def first(self) -> Tolerance:
        """The same for the first loss alone."""
        return Tolerance(min(1, self.zones), min(1, self.servers))


NO_TOLERANCE = Tolerance()


@dataclass(frozen=True, slots=True)
class SurvivalPart:
    """A part survives the loss of any `disks` disks or `servers` servers. `next_loss`: why not one more."""

    disks: int
    servers: int
    next_loss: str
    writing_only: bool = False  # with more failures files can still be read
    zones: int = ANY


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
    zones: int = 0
    writable_zones: int = 0
    zones_reason: str = ""


def survival(parts: Sequence[SurvivalPart]) -> Survival:
    """The survival of the weakest parts. At least one part must not be `writing_only`."""
    reading = [part for part in parts if not part.writing_only]
    disks = min(reading, key=lambda part: part.disks)
    servers = min(reading, key=lambda part: part.servers)
    zones = min(reading, key=lambda part: part.zones)
    return Survival(
        disks=disks.disks,
        servers=servers.servers,
        writable_disks=min(part.disks for part in parts),
        writable_servers=min(part.servers for part in parts),
        disks_reason=disks.next_loss,
        servers_reason=servers.next_loss,
        zones=zones.zones,
        writable_zones=min(part.zones for part in parts),
        zones_reason=zones.next_loss,
    )


def servers_outlived(chunks_on_each: Iterable[int], spare: int) -> int:
    """How many servers a stripe may lose; `spare`: how many of its chunks it may lose."""
    for outlived, count in enumerate(sorted(chunks_on_each, reverse=True)):
        spare -= count
        if spare < 0:
            return outlived
    return ANY


def zones_outlived(disks: Sequence[int], servers: Sequence[int], spare: int, zones: Mapping[int, int]) -> int:
    """How many zones a stripe on these disks of these servers may lose; 0 while zones do not count.

    A hosted or forgotten disk has no zone, so its server stands for one.
    """
    if not zones:
        return 0
    return servers_outlived(Counter(map(zones.get, disks, servers)).values(), spare)


@lru_cache(maxsize=256)
def is_as_safe(new: Policy, old: Policy) -> bool:
    """Whether `new` survives the loss of as many disks and servers as `old`, on any number of servers."""

    def outlived(policy: Policy, servers: int) -> int:
        each, more = divmod(policy.k + policy.m, servers)
        return servers_outlived([each + 1] * more + [each] * (servers - more), policy.m)

    widest = max(new.k + new.m, old.k + old.m)
    return all(outlived(new, servers) >= outlived(old, servers) for servers in range(1, widest + 1))


def new_stripes(disks: Iterable[DiskView], policy: Policy) -> list[SurvivalPart]:
    """What new stripes and later writes survive on these trusted disks; empty if none can be written now."""
    disks = writable(disks, policy)
    domains = FailureDomains.of(disks)
    usable = sum(domains.servers)
    least = policy.m + 1
    if usable < least:
        return []
    chosen = candidates(disks, policy)
    drawn, drives = FailureDomains.of(chosen, policy.m), new_stripe_outlives(chosen, policy.m)
    found = Tolerance.of_new(drawn, drawn.best_k(policy.k, policy.m), policy.m)
    return [
        SurvivalPart(drives, found.servers, "files would miss too many chunks", zones=found.zones),
        SurvivalPart(
            drives_outlived([disk.drive for disk in disks], usable - least),
            servers_outlived(domains.servers, usable - least),
            f"writing needs {least} disks",
            writing_only=True,
            zones=servers_outlived(map(sum, domains.zones), usable - least),
        ),
    ]
