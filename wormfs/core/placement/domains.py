"""Failure domains, and the rule for a stripe's width: surviving a zone or a server comes before k. Pure.

A stripe survives a zone if no zone has more than m of its chunks, and the same holds for servers. It gets the
most data chunks with which it survives a zone; failing that, a server. If no width makes either possible, it
gets the most for which there are disks. m never changes.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

from wormfs.core.placement.drives import OnDrive, drive_limit, within_limit
from wormfs.core.placement.hosts import chunks_per_owner, widest_k


class Located(OnDrive, Protocol):
    """Where a disk is (topology.py)."""

    @property
    def zone(self) -> int:
        """The number of its zone, or 0."""


class FailureDomains(NamedTuple):
    """How many disks take chunks on each trusted server, and at each owner of hosted disks."""

    servers: Sequence[int] = ()
    owners: Sequence[int] = ()
    zones: Sequence[Sequence[int]] = ()
    """The figures of `servers` by zone; empty while zones do not count."""

    @classmethod
    def of(cls, disks: Iterable[Located], m: int = 0) -> FailureDomains:
        """The domains of these disks. With `m`, of those that one stripe can use together (drives.py)."""
        disks = list(disks)
        if limit := drive_limit(disks, m):
            disks = within_limit(disks, limit)
        servers, owners = [], []
        zones: dict[int, list[int]] = {}
        for (domain, zone), count in Counter([(disk.domain, disk.zone) for disk in disks]).items():
            if isinstance(domain, str):
                owners.append(count)
                continue
            servers.append(count)
            if zone:
                zones.setdefault(zone, []).append(count)
        return cls(servers, owners, list(zones.values()))

    def zone_k(self, k: int, m: int) -> int:
        """The most data chunks, up to k, with which a stripe survives any one zone; 0 if none does."""
        if len(self.zones) <= 1:
            return 0
        return max(0, widest_k(k, m, sum([min(sum(zone), m) for zone in self.zones]), self.owners))

    def surviving_k(self, k: int, m: int) -> int:
        """As `zone_k`; if no stripe survives a zone, the same for servers.

        Hosted disks make up for no second trusted server: they cannot keep the metadata.
        """
        if len(self.servers) <= 1:
            return 0
        return self.zone_k(k, m) or widest_k(k, m, sum([min(each, m) for each in self.servers]), self.owners)

    def fitting_k(self, k: int, m: int) -> int:
        """The most data chunks, up to k, for which there are disks; below 1 if there are too few."""
        return widest_k(k, m, sum(self.servers), self.owners)

    def best_k(self, k: int, m: int) -> int:
        """The data chunks of a new stripe of policy k+m; below 1 if none can be written."""
        return self.surviving_k(k, m) or self.fitting_k(k, m)

    def safety(self, k: int, m: int) -> int:
        """What a new stripe survives. 3: a zone; 2: a server; 1: only disks; 0: none can be written."""
        return (self.zone_k(k, m) > 0) + (self.surviving_k(k, m) > 0) + (self.best_k(k, m) > 0)

    def zone_limit(self, k: int, m: int) -> int:
        """The most chunks that a k+m stripe has in one zone: the fewest that suffice. 0: m are too few."""
        if len(self.zones) <= 1:
            return 0
        sizes = [sum(zone) for zone in self.zones]
        needed = k + m - sum([min(count, chunks_per_owner(k, m)) for count in self.owners])
        for limit in range(max(1, -(-needed // len(sizes))), m + 1):
            if sum([min(size, limit) for size in sizes]) >= needed:
                return limit
        return 0

    def chunks_on_each(self, width: int, zone_limit: int = 0) -> list[int]:
        """How many of a stripe's chunks each trusted server has, if they are spread evenly."""
        counts = [0] * len(self.servers)
        zones = self.zones if zone_limit else [self.servers]
        left = [zone_limit or width] * len(zones)
        for turn in range(width):  # as placement deals them: one to each server, then a second one
            dealt = 0
            for at, zone in enumerate(zones):
                taken = min(left[at], width - dealt, sum([count > turn for count in zone]))
                left[at] -= taken
                dealt += taken
            for server in range(dealt):
                counts[server] += 1
            if not (width := width - dealt):
                break
        return counts

    def chunks_in_each_zone(self, width: int, zone_limit: int) -> list[int]:
        """How many of a stripe's chunks the zones have in the worst case."""
        counts = []
        for size in sorted(map(sum, self.zones), reverse=True):
            counts.append(min(size, zone_limit or width, width))
            width -= counts[-1]
        return counts
