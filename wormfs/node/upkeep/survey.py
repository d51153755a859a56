"""Repair's look at all stripes: how many need what, and which disks hold how much."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field

from wormfs.core.repair import URGENCY, Need, Situation, need_of, spare_chunks
from wormfs.metadata.master.machine import Machine
from wormfs.node.upkeep.walk import StripeWalk


@dataclass(slots=True)
class Survey:
    """Counts of one look at all stripes."""

    gone: frozenset[int]  # disks that were given up

    needs: dict[Need, int] = field(default_factory=lambda: dict.fromkeys(Need, 0))
    spares: dict[Need, set[int]] = field(default_factory=lambda: {need: set() for need in URGENCY})
    """How many chunks may still be lost, of stripes with each need."""
    work_bytes: int = 0
    used_bytes: Counter[int] = field(default_factory=Counter)  # disk -> bytes of chunks on it
    policies: set[int] = field(default_factory=set)


async def survey_stripes(machine: Machine, situation: Situation, reported: dict[int, set[int]]) -> Survey:
    """Look at all stripes. Raises UnavailableError.

    `reported`: indexes of damaged chunks by stripe id. Stripes that no file has any more are removed from it.
    """
    survey = Survey(situation.gone)
    unseen = set(reported)  # damage reported from here on may be in a stripe already passed
    registered = situation.registered or frozenset()
    sound = registered - situation.offline - situation.gone
    async for page in StripeWalk(machine, is_urgent=bool(reported) or sound != registered):
        # Stripes that differ only in which sound disks they use have the same need.
        needs: dict[tuple[object, ...], Need] = {}
        used_bytes: defaultdict[int, int] = defaultdict(int)
        for _, stripe in page:
            damaged = reported.get(stripe.stripe_id, ())
            unseen.discard(stripe.stripe_id)
            kind = (stripe.policy, stripe.k, stripe.m, frozenset(stripe.disks) - sound)
            need = None if damaged else needs.get(kind)
            if need is None:
                need = need_of(stripe, situation, damaged)
                survey.policies.add(stripe.policy)
                if need in URGENCY:
                    survey.spares[need].add(spare_chunks(stripe, situation, damaged))
                if not damaged:
                    needs[kind] = need
            survey.needs[need] += 1
            if need in URGENCY:
                survey.work_bytes += stripe.length_bytes
            for disk in stripe.disks:
                used_bytes[disk] += stripe.chunk_length_bytes
        survey.used_bytes.update(used_bytes)
    for stripe_id in unseen:
        reported.pop(stripe_id, None)  # no file has the stripe any more
    return survey
