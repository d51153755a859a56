"""On random layouts, what is promised of disks that share drives is compared with the loss of all drives."""

from dataclasses import replace
from itertools import combinations
from random import Random

import pytest

from wormfs.core.model.records import Stripe
from wormfs.core.placement.crowding import Crowding
from wormfs.core.placement.danger import Danger, danger_while_online
from wormfs.core.placement.new_stripes import DiskView, avoiding_slow, place_stripes
from wormfs.core.placement.planning import stages
from wormfs.core.placement.spreading import Levels, plan_moves
from wormfs.core.placement.stripe_counts import CountedStripe, StripeCounts
from wormfs.core.placement.survival import new_stripes
from wormfs.core.types import Policy

CHUNK_BYTES = 1 << 20


def disks_on(*servers):
    """`servers`: for each, how many disks each of its drives has."""
    sizes = [(server, size) for server, own in enumerate(servers, 1) for size in own]
    places = [
        (server, drive * (size > 1)) for drive, (server, size) in enumerate(sizes, 1) for _ in range(size)
    ]
    return [
        DiskView(number, server, 1 << 30, drive=drive) for number, (server, drive) in enumerate(places, 1)
    ]


def outlived(stripe_disks, m, disks):
    drives = [disks[each - 1].drive or -each for each in stripe_disks]
    losses = (lost for count in range(m + 2) for lost in combinations(set(drives), count))
    return next(len(lost) - 1 for lost in losses if sum(each in lost for each in drives) > m)


def stripe_of(placement):
    return Stripe(0, 1, 1, placement.k, placement.m, CHUNK_BYTES, CHUNK_BYTES, CHUNK_BYTES, placement.disks)


@pytest.mark.parametrize(
    ("servers", "policy", "k", "drives"),
    [
        ([[3]], (2, 1), 2, 0),
        ([[3, 3]], (4, 2), 2, 1),
        ([[3, 3]], (4, 3), 3, 1),
        ([[2, 2, 2]], (4, 2), 1, 2),
        ([[3, 1, 1, 1, 1, 1]], (4, 2), 4, 2),
        ([[2, 1], [1, 1], [1, 4]], (4, 2), 4, 2),
        ([[2], [2], [2]], (4, 2), 1, 2),
    ],
)
def test_the_width_gives_way_to_surviving_drives(servers, policy, k, drives):
    disks, policy = disks_on(*servers), Policy(*policy, CHUNK_BYTES)
    placed = place_stripes(disks, policy, 40, Random(1))
    assert {(each.k, outlived(each.disks, each.m, disks)) for each in placed} == {(k, drives)}
    assert {disk for each in placed for disk in each.disks} == {disk.number for disk in disks}
    assert (
        new_stripes(disks, policy)[0].disks == policy.m - stages(disks, policy)[0].drive_shortfall == drives
    )


def test_a_slow_drive_is_used_if_only_one_other_is_left():
    disks, policy = disks_on([3, 1]), Policy(2, 1, CHUNK_BYTES)
    assert avoiding_slow(disks, {4}, policy) == disks


def test_a_stripe_does_not_give_up_a_server_for_a_drive():
    disks, policy = disks_on([2, 1, 1], [2]), Policy(4, 2, CHUNK_BYTES)
    stripe = stripe_of(place_stripes([disks[at] for at in (0, 1, 4, 5)], policy, 1, Random(1))[0])
    assert Crowding(disks, {0: policy}).is_crowded(stripe)
    full = [replace(disk, free_bytes=0) if disk.node == 2 else disk for disk in disks]
    assert not Crowding(full, {0: policy}).is_crowded(stripe)


@pytest.mark.parametrize("seed", range(4))
def test_promises_counts_and_mending_agree_with_the_loss_of_drives(seed):
    random = Random(seed)
    for _ in range(100):
        servers = [
            [random.choice((1, 1, 2, 3)) for _ in range(random.randint(1, 3))]
            for _ in range(random.randint(1, 4))
        ]
        disks, policy = disks_on(*servers), Policy(random.randint(1, 5), random.randint(1, 3), CHUNK_BYTES)
        if len(disks) <= policy.m:
            continue
        crowding, promised = Crowding(disks, {0: policy}), new_stripes(disks, policy)[0]
        new = stripe_of(place_stripes(disks, policy, 1, random)[0])
        assert outlived(new.disks, new.m, disks) >= promised.disks
        assert not crowding.is_crowded(new)

        old = stripe_of(place_stripes([replace(disk, drive=0) for disk in disks], policy, 1, random)[0])
        node_of = {disk.number: disk.node for disk in disks}
        drive_of = {disk.number: disk.drive for disk in disks if disk.drive}
        counts, walked = StripeCounts(), Danger()
        counts.add(CountedStripe.of(old), node_of, {0: policy}, drive_of=drive_of)
        walked.add(old, node_of, drive_of=drive_of)
        counted = danger_while_online(counts, node_of)[0]
        assert counted.disks == walked.disks == outlived(old.disks, old.m, disks)
        assert counted.needed_disks == walked.needed_disks
        assert bool(counted.needed_disks) == (counted.disks == 0)
        found = crowding.count(counts)
        assert found.stripes == crowding.is_crowded(old) == bool(found.disks & set(old.disks))
        assert found.stripes or counted.disks >= promised.disks

        used_bytes = {disk.number: random.randrange(1 << 28) for disk in disks}
        for stripe in (old, new):
            moves = plan_moves(stripe, Levels(disks, used_bytes), spread=True, even=True)
            after = [
                *({**dict(enumerate(stripe.disks)), **{each.index: each.new_disk for each in moves}}).values()
            ]
            assert outlived(after, stripe.m, disks) >= min(
                promised.disks, outlived(stripe.disks, stripe.m, disks)
            )
            assert crowding.survived(stripe, moves) >= crowding.survived(stripe)
