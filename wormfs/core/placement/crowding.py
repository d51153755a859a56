"""Which stripes survive the loss of fewer zones, servers or drives than they could, and what mends them.

Such a stripe is *crowded*. Moving single chunks mends it, unless it is wider than domains.py allows. Pure.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from wormfs.core.model.records import Stripe
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.drives import new_stripe_outlives, stripe_outlives
from wormfs.core.placement.moving import Move
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView, of_class, writable
from wormfs.core.placement.stripe_counts import ALL, StripeCounts, StripeGroup
from wormfs.core.placement.survival import Tolerance
from wormfs.core.types import Policy

NARROWING_FULL = 0.9
"""Narrower stripes take more space. Old stripes do not take it from disks that are fuller than this."""


@dataclass(slots=True)
class Crowded:
    """Counts of crowded stripes."""

    stripes: int = 0  # that can be mended
    exposed: int = 0  # those of `stripes` that do not survive one server, although they could
    without_space: int = 0  # would have to become narrower, and the disks are too full
    disks: set[int] = field(default_factory=set)  # each of `stripes` has a chunk on one of them


class Crowding:
    """Compares stripes with what the trusted disks allow now."""

    def __init__(self, disks: Sequence[DiskView], policies: Mapping[int, Policy]) -> None:
        self._disks = [disk for disk in disks if not disk.suspect and not disk.owner]
        self._servers, self._zones = places_of(disks)
        self._drives = {disk.number: disk.drive for disk in disks if disk.drive}
        self._has_hosts = any(disk.owner for disk in disks)
        self._policies = policies
        self._usable: dict[int, list[DiskView]] = {}
        self.spilling: set[int] = set()
        """The numbers of the policies whose new stripes leave their class."""
        for number, policy in policies.items():
            usable = writable(self._disks, policy)
            own = of_class(usable, policy) if policy.disk_class else usable
            self._usable[number] = own or usable
            if usable and not own:
                self.spilling.add(number)
        self._domains = {
            number: FailureDomains.of(usable, policies[number].m) for number, usable in self._usable.items()
        }
        self._wanted: dict[tuple[int, int, int], Tolerance] = {}
        self._wanted_drives: dict[tuple[int, int], int] = {}

    def survived(self, stripe: Stripe, moves: Iterable[Move] = ()) -> Tolerance:
        """How many zones and servers a stripe with all its chunks may lose, after these moves."""
        return Tolerance.of(_disks_after(stripe, moves), stripe.m, self._servers, self._zones)

    def is_crowded(self, stripe: Stripe | StripeGroup, moves: Sequence[Move] = ()) -> bool:
        """Whether a new stripe would survive more than this one after these moves."""
        return self._tolerance(stripe, moves) < self.wanted(stripe) or self._lacks_drives(stripe, moves)

    def is_exposed(self, stripe: Stripe | StripeGroup) -> bool:
        """Whether it does not survive one server, although it could."""
        return self._tolerance(stripe).servers == 0 < self.wanted(stripe).servers

    def _tolerance(self, stripe: Stripe | StripeGroup, moves: Sequence[Move] = ()) -> Tolerance:
        return stripe.tolerance if isinstance(stripe, StripeGroup) else self.survived(stripe, moves)

    def _lacks_drives(self, stripe: Stripe | StripeGroup, moves: Sequence[Move] = ()) -> bool:
        """Whether a new stripe would survive more drives, and a zone or a server if this one does."""
        if isinstance(stripe, StripeGroup):
            drives = stripe.drives
        else:
            drives = stripe_outlives(_disks_after(stripe, moves), stripe.m, self._drives)
        return (
            drives < self._drives_wanted(stripe)
            and self._tolerance(stripe).first() <= self.wanted(stripe).first()
        )

    def _drives_wanted(self, stripe: Stripe | StripeGroup) -> int:
        key = number, m = stripe.policy, stripe.m
        if key not in self._wanted_drives:
            usable = self._usable[number]
            self._wanted_drives[key] = new_stripe_outlives(usable, m) if len(usable) > m else 0
        return self._wanted_drives[key]

    def wanted(self, stripe: Stripe | StripeGroup) -> Tolerance:
        """As many as a new one. It becomes narrower, or leaves its class, only for the first."""
        key = number, k, m = stripe.policy, stripe.k, stripe.m
        if key not in self._wanted:
            domains, policy = self._domains[number], self._policies[number]
            new_k = domains.surviving_k(policy.k if m == policy.m else k, m)
            spread = Tolerance.of_new(domains, new_k, m) if new_k > 0 else Tolerance()
            self._wanted[key] = spread if k <= new_k and number not in self.spilling else spread.first()
        return self._wanted[key]

    def too_full(self, stripe: Stripe | StripeGroup, used_bytes: Mapping[int, int]) -> set[int]:
        """The disks that the stripe must keep off; none unless it has to become narrower."""
        if self._domains[stripe.policy].best_k(stripe.k, stripe.m) == stripe.k:
            return set()
        return self.nearly_full(used_bytes)

    def nearly_full(self, used_bytes: Mapping[int, int]) -> set[int]:
        """The disks whose remaining space is left to new files and to repair."""
        return {
            disk.number
            for disk in self._disks
            if (used := used_bytes.get(disk.number, 0))
            >= NARROWING_FULL * (used + disk.free_bytes - FREE_RESERVE_BYTES)
        }

    def has_space(self, stripe: Stripe | StripeGroup, used_bytes: Mapping[int, int]) -> bool:
        """False if the stripe cannot be mended without the disks that are too full for it."""
        if not (full := self.too_full(stripe, used_bytes)):
            return True
        usable = writable(self._disks, self._policies[stripe.policy])
        usable = [disk for disk in usable if disk.number not in full]
        domains, wanted = FailureDomains.of(usable, stripe.m), self.wanted(stripe)
        widest_k = (
            domains.zone_k if wanted.zones else domains.surviving_k if wanted.servers else domains.fitting_k
        )
        if widest_k(stripe.k, stripe.m) < 1:
            return False
        return self._tolerance(stripe) < wanted or new_stripe_outlives(
            usable, stripe.m
        ) >= self._drives_wanted(stripe)

    def is_wider_with(self, stripe: Stripe, absent: Collection[int]) -> bool:
        """Whether the stripe, if written anew, would be wider or on more drives once these disks return."""
        policy = self._policies[stripe.policy]
        k = policy.k if stripe.m == policy.m else stripe.k
        wanted = "" if stripe.policy in self.spilling else policy.disk_class
        returning = [
            disk for disk in self._disks if disk.number in absent and wanted in ("", disk.disk_class)
        ]
        now, later = self._usable[stripe.policy], self._usable[stripe.policy] + returning
        if new_stripe_outlives(later, stripe.m) > new_stripe_outlives(now, stripe.m):
            return True
        before, after = (FailureDomains.of(each, stripe.m) for each in (now, later))
        if not self.wanted(stripe).servers:
            return after.best_k(k, stripe.m) > before.best_k(k, stripe.m)
        return after.surviving_k(k, stripe.m) > before.surviving_k(k, stripe.m)

    def count(self, counts: StripeCounts) -> Crowded:
        """The crowded stripes among all."""
        found = Crowded()
        for group, count in counts.groups().items():
            if group.list < ALL or not self.is_crowded(group):
                continue
            if group.list != ALL:
                if group.crowd or group.servers:
                    found.disks.add(group.list)
            elif self.has_space(group, counts.used_bytes()):
                found.stripes += count
                found.exposed += count * self.is_exposed(group)
            else:
                found.without_space += count
        return found

    def growth_bytes(self, counts: StripeCounts) -> int:
        """How much more space the stripes that survive a server need to go on doing so on these disks."""
        total = 0
        for group, chunk_bytes in counts.chunk_bytes().items():
            if group.list == ALL and group.servers and not (group.is_encrypted and self._has_hosts):
                k = self._domains[group.policy].surviving_k(group.k, group.m) or group.k
                total += chunk_bytes * group.m * (group.k - k) // k
        return total


def _disks_after(stripe: Stripe, moves: Iterable[Move]) -> list[int]:
    moved = {move.index: move.new_disk for move in moves}
    return [moved.get(index, disk) for index, disk in enumerate(stripe.disks)]


def places_of(disks: Sequence[DiskView]) -> tuple[dict[int, int], dict[int, int]]:
    """The servers and the zones of these disks, for Tolerance.of."""
    servers = {disk.number: disk.server or disk.node for disk in disks}
    return servers, {disk.number: disk.zone for disk in disks if disk.zone}
