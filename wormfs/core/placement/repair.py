"""What repair does about a stripe: a pure function of its record and of which disks are there.

A stripe is *rebuilt* when a chunk of it is gone for good (its disk is gone) or found missing or
damaged, and *widened* when it was written narrower than the policy while disks were missing. Both
are done by reading any k chunks. If only lost disks are the reason, their chunks alone are written to other
disks; otherwise k+m new chunks under a new stripe id.
A rebuilt stripe gets the width of the policy that it was written for, and is narrower where domains.py says
so. No stripe is widened at the cost of surviving a zone, a server or a drive, or of leaving its class.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum

from wormfs.core.model.records import Stripe
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.hosts import widest_k
from wormfs.core.placement.loss import is_lost
from wormfs.core.placement.survival import Tolerance
from wormfs.core.types import Policy


class Need(IntEnum):
    """What a stripe needs, most urgent first."""

    REBUILD_NOW = 1  # the loss of one more chunk would lose the stripe
    REBUILD = 2
    WIDEN = 3
    NOTHING = 4
    DISKS = 5  # to be rebuilt, but too few disks are there to write it to
    CHUNKS = 6  # fewer than k chunks are on disks online: it waits for disks to come back


URGENCY = (Need.REBUILD_NOW, Need.REBUILD, Need.WIDEN)
"""The needs that repair can work on, the most urgent first."""


@dataclass(frozen=True, slots=True)
class Situation:
    """Which disks are there. `gone` (marked out) is a part of `offline`; `usable_count` take new chunks."""

    policies: Mapping[int, Policy]
    offline: frozenset[int]
    gone: frozenset[int]
    usable_count: int
    widen: bool = True  # no disk has come or gone for long enough
    registered: frozenset[int] | None = None  # disks that are not in it were forgotten; None: none was
    owner_counts: Sequence[
        int
    ] = ()  # hosted disks that take new chunks, of each owner; not in `usable_count`
    server_counts: Sequence[int] = ()  # disks with space on each trusted server that stays; may be 0
    suspect_count: int = 0  # those of `usable_count` that placement avoids, such as slow ones
    has_zones: bool = False  # the disks that stay are in several zones
    domains: Mapping[int, FailureDomains] = field(default_factory=dict)
    """By policy, the sound disks that it writes to, if zones, drives or its class make a difference."""

    def must_survive_server(self, stripe: Stripe) -> bool:
        """Whether the stripe can survive a server, at least when all servers are back and have space."""
        return stripe.m > 0 and len(self.server_counts) > 1

    def must_survive(self, stripe: Stripe) -> Tolerance:
        """The first losses that the stripe can survive, at least when all servers are back and have space."""
        return Tolerance(int(stripe.m > 0 and self.has_zones), int(self.must_survive_server(stripe)))

    def full_k(self, stripe: Stripe) -> int:
        """A stripe with fewer data chunks than this is narrower than it has to be."""
        k, owners = target_policy(stripe, self.policies).k, self.owner_counts if stripe.encryption else ()
        known = self.domains.get(stripe.policy)
        if self.policies[stripe.policy].disk_class:
            owners = ()
        if not self.must_survive_server(stripe):
            count = self.usable_count - self.suspect_count if known is None else sum(known.servers)
            return widest_k(k, stripe.m, count, owners)
        domains = (known or FailureDomains(list(filter(None, self.server_counts))))._replace(owners=owners)
        return domains.zone_k(k, stripe.m) if self.has_zones else domains.surviving_k(k, stripe.m)


def target_policy(stripe: Stripe, policies: Mapping[int, Policy]) -> Policy:
    """The policy for the stripe when all disks are there: the one that it was written for.

    Older programs recorded no policy. Their stripes keep their k if their m is not that of policy 0.
    """
    policy = policies[stripe.policy]
    k = policy.k if stripe.m == policy.m else stripe.k
    return Policy(k, stripe.m, stripe.chunk_length_bytes, policy.codec, policy.disk_class)


def readable_chunks(stripe: Stripe, offline: Collection[int], damaged: Collection[int]) -> list[int]:
    """Indexes of the chunks worth reading, data chunks first.

    Chunks reported as damaged come last: they may have been repaired since.
    """
    there = [index for index, disk in enumerate(stripe.disks) if disk not in offline]
    return sorted(there, key=lambda index: index in damaged)


def _gone(stripe: Stripe, situation: Situation) -> frozenset[int]:
    """Disks that will not come back, including disks that were forgotten while the stripe was written."""
    if situation.registered is None or situation.registered.issuperset(stripe.disks):
        return situation.gone
    return situation.gone | (frozenset(stripe.disks) - situation.registered)


def spare_chunks(stripe: Stripe, situation: Situation, damaged: Collection[int] = ()) -> int:
    """How many more chunks a stripe may lose and still be read."""
    there = readable_chunks(stripe, situation.offline | _gone(stripe, situation), damaged)
    return sum(index not in damaged for index in there) - stripe.k


def need_of(stripe: Stripe, situation: Situation, damaged: Collection[int] = ()) -> Need:
    """What to do about a stripe; `damaged`: indexes of chunks known to be missing or damaged."""
    gone = _gone(stripe, situation)
    lost = sum(disk in gone or index in damaged for index, disk in enumerate(stripe.disks))
    if not lost:
        may_widen = situation.widen and situation.offline.isdisjoint(stripe.disks)
        return Need.WIDEN if may_widen and stripe.k < situation.full_k(stripe) else Need.NOTHING
    there = readable_chunks(stripe, situation.offline | gone, damaged)
    if len(there) < stripe.k:
        is_accepted = situation.registered is not None and is_lost(stripe, situation.registered)
        return Need.NOTHING if is_accepted else Need.CHUNKS
    if widest_k(1, stripe.m, situation.usable_count, situation.owner_counts if stripe.encryption else ()) < 1:
        return Need.DISKS
    return Need.REBUILD_NOW if spare_chunks(stripe, situation, damaged) <= 0 else Need.REBUILD
