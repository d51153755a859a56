"""Walks over all stripes take short cuts. They must count what a look at each single stripe gives."""

from collections import Counter
from pathlib import Path
from random import Random

from tests.unit.node.one_node import one_node
from wormfs.core.danger import Danger, total
from wormfs.core.records import Stripe
from wormfs.core.repair import URGENCY, Situation, need_of, spare_chunks
from wormfs.node.upkeep.survey import survey_stripes

DISKS = range(1, 13)


def random_stripes(random: Random, count: int) -> list[Stripe]:
    widths = [(random.randint(1, 4), random.randint(0, 3)) for _ in range(count)]
    return [
        Stripe(index, index + 1, 0, k, m, 64, 64 * k, 64 * k, tuple(random.sample(DISKS, k + m)))
        for index, (k, m) in enumerate(widths)
    ]


async def test_a_survey_counts_the_need_of_each_stripe(tmp_path: Path) -> None:
    stripes = random_stripes(Random(1), 1200)
    damaged = {stripe.stripe_id: {0} for stripe in stripes[::7]}
    async with one_node(tmp_path) as world:
        machine = world.machine
        for stripe in stripes:
            machine.keeper.state.content.put_stripe(99, stripe)
        now = Situation(
            machine.cluster.policies, frozenset({1, 2}), frozenset({1}), 9, registered=frozenset(DISKS[:-1])
        )
        survey = await survey_stripes(machine, now, damaged)
    facts = [(stripe, now, damaged.get(stripe.stripe_id, set())) for stripe in stripes]
    assert Counter(survey.needs) == Counter(need_of(*each) for each in facts)
    for need in URGENCY:
        assert survey.spares[need] == {spare_chunks(*each) for each in facts if need_of(*each) == need}
    assert survey.used_bytes == {disk: 64 * sum(disk in each.disks for each in stripes) for disk in DISKS}


def test_danger_of_many_stripes_is_the_total_of_each() -> None:
    random = Random(1)
    for _ in range(500):
        node_of = {disk: random.randrange(10) for disk in DISKS[1:]}
        together, each = Danger(), []
        for stripe in random_stripes(random, 4):
            together.add(stripe, node_of)
            each.append(Danger())
            each[-1].add(stripe, node_of)
        assert total([together]) == total(each)
