"""Surveys and counts take short cuts. They must count what a look at each single stripe gives."""

from collections import Counter, defaultdict
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from tests.unit.node.serving import open_machine
from wormfs.core.model.records import DiskRecord, FileStripe, Stripe
from wormfs.core.placement.danger import Danger, danger_from_counts, total
from wormfs.core.placement.repair import URGENCY, Need, Situation, need_of, spare_chunks
from wormfs.metadata.machine.machine import Machine
from wormfs.workers.health import count_danger
from wormfs.workers.survey import Damage, Survey
from wormfs.workers.walk import count_stripes

DISKS = range(1, 13)


def random_stripes(random: Random, count: int) -> list[Stripe]:
    widths = [(random.randint(1, 4), random.randint(0, 3)) for _ in range(count)]
    return [
        Stripe(index, index + 1, 0, k, m, 64, 64 * k, 64 * k, tuple(random.sample(DISKS, k + m)))
        for index, (k, m) in enumerate(widths)
    ]


def put_all(machine: Machine, stripes: list[Stripe], *, is_indexed: bool) -> None:
    state = machine.keeper.state
    state.begin()
    for stripe in stripes:
        state.content.put_stripe(99, stripe)
    if not is_indexed:
        state.stripe_index.distrust()


@pytest.mark.parametrize("is_indexed", [True, False])
async def test_a_survey_counts_the_need_of_each_stripe(tmp_path: Path, is_indexed: bool) -> None:
    stripes, damage = random_stripes(Random(1), 1200), Damage()
    for stripe in stripes[::2]:
        damage.add(FileStripe(99, stripe), 0)
    with closing(open_machine(tmp_path)) as machine:
        put_all(machine, stripes, is_indexed=is_indexed)
        now = Situation(
            machine.cluster.policies, frozenset({1, 2}), frozenset({1}), 9, registered=frozenset(DISKS[:-1])
        )
        survey = Survey(machine, now, await count_stripes(machine), damage)
        await survey.run()
    facts = [(stripe, now, damage.chunks.get(stripe.stripe_id, set())) for stripe in stripes]
    needs = Counter(need_of(*each) for each in facts)
    assert needs[Need.WIDEN] > 0
    assert Counter(survey.needs | {Need.NOTHING: needs[Need.NOTHING]}) == needs
    assert survey.degrees == {
        (need_of(*each), spare_chunks(*each)) for each in facts if need_of(*each) in URGENCY
    }
    assert survey.used_bytes == {disk: 64 * sum(disk in each.disks for each in stripes) for disk in DISKS}


async def test_the_danger_from_the_counts_is_that_of_all_stripes(tmp_path: Path) -> None:
    random = Random(1)
    with closing(open_machine(tmp_path)) as machine:
        state = machine.keeper.state
        for turn in range(60):
            node_of = {
                disk: random.randint(1, 1 + turn % 12) for disk in DISKS[turn % 2 :]
            }  # or 1 is forgotten
            state.begin()
            state.content.delete_stripes(99, range(machine.counts().stripes))
            state.cluster.delete_disk(1)
            for disk, node in node_of.items():
                state.cluster.put_disk(DiskRecord(disk, str(disk), node, "/"))
            stripes = [each._replace(policy=each.m % 2) for each in random_stripes(random, 8)]
            put_all(machine, stripes, is_indexed=turn < 50)
            for disk in random.sample(sorted(node_of), turn % 3):
                del node_of[disk]
            wanted = defaultdict(Danger)
            for stripe in stripes:
                if turn % 2 and 1 in stripe.disks and not stripe.m:
                    wanted[stripe.policy].accepted += 1
                else:
                    wanted[stripe.policy].add(stripe, node_of)
            found = await count_danger(machine, node_of)
            assert found.keys() == wanted.keys()
            for policy, danger in wanted.items():
                if danger.accepted:  # such a stripe's m still counts
                    assert (found[policy].disks, found[policy].servers) == (0, 0)
                if danger.lost or danger.accepted:  # after a loss the status promises nothing anyway
                    danger.disks, danger.servers = found[policy].disks, found[policy].servers
                assert found[policy] == danger


@pytest.mark.parametrize("offline", [{1}, {1, 7}, {1, 2}], ids=["a disk", "a server", "two servers"])
async def test_the_counts_alone_give_the_danger_of_spread_stripes(tmp_path: Path, offline: set[int]) -> None:
    random, node_of = Random(1), {disk: disk % 6 for disk in DISKS}
    stripes = [
        Stripe(index, index + 1, 0, 3, 2, 64, 9, 9, tuple(node + random.choice((0, 6)) for node in nodes))
        for index, nodes in enumerate(random.sample(range(1, 7), 5) for _ in range(50))
    ]
    online, wanted = {disk: node for disk, node in node_of.items() if disk not in offline}, Danger()
    for stripe in stripes:
        wanted.add(stripe, online)
    with closing(open_machine(tmp_path)) as machine:
        for disk, node in node_of.items():
            machine.keeper.state.cluster.put_disk(DiskRecord(disk, str(disk), node, "/"))
        put_all(machine, stripes, is_indexed=True)
        assert await count_danger(machine, online) == {0: wanted}
        assert (danger_from_counts(await count_stripes(machine), node_of, offline) is None) == (2 in offline)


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


@pytest.mark.parametrize("is_indexed", [True, False])
async def test_a_stripe_whose_loss_is_accepted_weakens_no_figure(tmp_path: Path, is_indexed: bool) -> None:
    """Its last chunks are on one server, and can never be spread. Disks 7 to 9 are removed."""
    node_of = {1: 1, 2: 1, 3: 1, 4: 2, 5: 3}
    stripes = [
        Stripe(0, 1, 0, 4, 2, 64, 9, 9, (1, 2, 3, 7, 8, 9)),
        Stripe(1, 2, 0, 1, 2, 64, 9, 9, (1, 4, 5)),
    ]
    with closing(open_machine(tmp_path)) as machine:
        machine.keeper.state.begin()
        for disk, node in node_of.items():
            machine.keeper.state.cluster.put_disk(DiskRecord(disk, str(disk), node, "/"))
        put_all(machine, stripes, is_indexed=is_indexed)
        assert await count_danger(machine, node_of) == {0: Danger(1, disks=2, servers=2, accepted=1)}
        gone = frozenset({2, 4})
        now = Situation(machine.cluster.policies, gone, gone, 3, registered=frozenset(node_of))
        survey = Survey(machine, now, await count_stripes(machine), Damage())
        await survey.run()
    assert (survey.needs[Need.CHUNKS], survey.needless) == (0, {2})
