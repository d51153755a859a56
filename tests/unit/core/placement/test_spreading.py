"""Which chunks move, for clusters that grew, shrink, or fill unevenly."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from wormfs.core.model.records import Stripe
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView
from wormfs.core.placement.spreading import Levels, plan_moves
from wormfs.core.placement.survival import servers_outlived

CHUNK_BYTES = 1 << 20
SIZE_BYTES = 1 << 32


def disks_of(*counts: int) -> list[DiskView]:
    """Servers 1, 2, ... with so many disks each; disks are numbered through."""
    nodes = [node for node, count in enumerate(counts, 1) for _ in range(count)]
    return [DiskView(number, node, SIZE_BYTES) for number, node in enumerate(nodes, 1)]


def stripe_on(*disks: int, m: int = 2) -> Stripe:
    k = len(disks) - m
    return Stripe(0, 1, 1, k, m, CHUNK_BYTES, k * CHUNK_BYTES, k * CHUNK_BYTES, disks)


def levels_of(disks: Sequence[DiskView], stripes: Sequence[Stripe], drained: Sequence[int] = ()) -> Levels:
    counts = Counter(disk for stripe in stripes for disk in stripe.disks)
    held_bytes = {disk: count * CHUNK_BYTES for disk, count in counts.items()}
    views = [
        replace(disk, free_bytes=max(0, disk.free_bytes - held_bytes.get(disk.number, 0))) for disk in disks
    ]
    return Levels(views, held_bytes, drained=drained)


def moved(
    stripes: Sequence[Stripe], levels: Levels, *, spread: bool = True, even: bool = True, target: int = 0
) -> tuple[list[Stripe], int]:
    """The stripes after their moves, and how many chunks moved."""
    after, count = [], 0
    for stripe in stripes:
        disks = list(stripe.disks)
        for move in plan_moves(stripe, levels, spread=spread, even=even, target=target):
            assert disks[move.index] == move.old_disk
            disks[move.index] = move.new_disk
            count += 1
        assert len(set(disks)) == len(disks)
        after.append(stripe._replace(disks=tuple(disks)))
    return after, count


def test_three_servers_that_become_five_outlive_two_losses_after_the_least_moves() -> None:
    disks = disks_of(2, 2, 2, 2, 2)
    old = [stripe_on(1, 2, 3, 4, 5), stripe_on(1, 3, 4, 5, 6)] * 50
    node_of = {disk.number: disk.node for disk in disks}

    def outlived(stripes: Sequence[Stripe]) -> int:
        return min(
            servers_outlived(Counter(node_of[disk] for disk in stripe.disks).values(), 2)
            for stripe in stripes
        )

    assert outlived(old) == 1
    new, count = moved(old, levels_of(disks, old), even=False)
    assert outlived(new) == 2
    assert count == 2 * len(old)  # the second chunks of two servers
    assert moved(new, levels_of(disks, new), even=False) == (new, 0)


def test_disks_of_one_size_are_filled_within_5_percent_by_moving_what_is_too_much() -> None:
    disks = disks_of(1, 1, 1, 1, 1, 1, 1, 1)
    old = [stripe_on(1, 2, 3, 4, 5, 6)] * 1000
    new, count = moved(old, levels_of(disks, old))
    filled = Counter(disk for stripe in new for disk in stripe.disks)
    assert max(filled.values()) - min(filled.values()) <= 0.05 * min(filled.values())
    assert count <= 1500  # two disks want 750 each
    assert moved(new, levels_of(disks, new))[1] == 0


def test_a_disk_of_twice_the_size_holds_twice_as_much() -> None:
    disks = [*disks_of(1, 1, 1), DiskView(4, 4, 2 * SIZE_BYTES + FREE_RESERVE_BYTES)]
    old = [stripe_on(1, 2, m=1), stripe_on(2, 3, m=1), stripe_on(1, 3, m=1)] * 100
    new, _ = moved(old, levels_of(disks, old))
    filled = Counter(disk for stripe in new for disk in stripe.disks)
    assert filled[4] == pytest.approx(2 * filled[1], rel=0.1)


def test_drained_disks_are_emptied_and_the_named_one_takes_their_chunks() -> None:
    disks = disks_of(2, 2, 2, 2)
    old = [stripe_on(1, 3, 5, 7), stripe_on(1, 2, 3, 5), stripe_on(3, 4, 5, 7)] * 10
    new, count = moved(old, levels_of(disks, old, drained=[1]), spread=False, even=False)
    assert not any(1 in stripe.disks for stripe in new)
    assert count == 20
    old = [stripe_on(1, 3, 5), stripe_on(3, 5, 7)] * 10
    for target in (2, 8):
        replaced, _ = moved(old, levels_of(disks, old, drained=[1]), spread=False, even=False, target=target)
        assert [stripe.disks for stripe in replaced] == [(target, 3, 5), (3, 5, 7)] * 10


def test_the_named_disk_takes_no_chunk_that_another_server_should_have() -> None:
    """Else the loss of its server would cost two chunks, where it cost one before."""
    disks = disks_of(2, 2, 2, 2)
    old = [stripe_on(1, 3, 5, 7)]
    replaced, _ = moved(old, levels_of(disks, old, drained=[1]), spread=False, even=False, target=8)
    assert replaced[0].disks == (2, 3, 5, 7)


def test_nothing_moves_to_disks_that_are_full_offline_or_drained() -> None:
    disks = [
        *disks_of(1, 1),
        DiskView(3, 3, 0),
        DiskView(4, 4, SIZE_BYTES, online=False),
        DiskView(5, 5, SIZE_BYTES),
    ]
    old = [stripe_on(1, 2, m=1)]
    assert moved(old, levels_of(disks, old, drained=[5])) == (old, 0)


def test_chunks_on_offline_or_forgotten_disks_are_left_to_repair() -> None:
    disks = [DiskView(1, 1, SIZE_BYTES, online=False), *disks_of(3, 1, 1, 1)[1:]]
    old = [stripe_on(1, 2, 3, m=1)]
    new, _ = moved(old, levels_of(disks, old))
    assert new[0].disks[0] == 1
    lost = [stripe_on(2, 3, 99, m=1)]
    assert moved(lost, levels_of(disks, lost)) == (lost, 0)


@given(st.lists(st.integers(1, 3), min_size=2, max_size=6), st.data())
def test_moves_end_and_never_make_a_stripe_less_safe(counts: list[int], data: st.DataObject) -> None:
    disks = disks_of(*counts)
    numbers = [disk.number for disk in disks]
    node_of = {disk.number: disk.node for disk in disks}
    chosen = st.permutations(numbers).map(lambda each: stripe_on(*each[: max(2, len(each) - 1)], m=1))
    old = data.draw(st.lists(chosen, min_size=1, max_size=20))
    new, _ = moved(old, levels_of(disks, old))
    for before, after in zip(old, new, strict=True):
        for spare in range(1, len(before.disks)):
            on_nodes = [Counter(node_of[disk] for disk in each.disks).values() for each in (before, after)]
            assert servers_outlived(on_nodes[1], spare) >= servers_outlived(on_nodes[0], spare)
    for _ in range(5):
        new, count = moved(new, levels_of(disks, new))
        if not count:
            return
    raise AssertionError("moves go on for ever")
