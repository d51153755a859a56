"""What `snapshot send --since` takes for changed after the drain has moved inline data."""

from functools import partial
from itertools import permutations
from pathlib import Path

import pytest

from tests.support.run.sampling import rounds
from tests.unit.node.space_world import STRIPE_BYTES, World, space_world
from tests.unit.workers.test_inline_drain import Snapshots, _inline_only  # noqa: F401 - a fixture
from wormfs.core.model.records import Span
from wormfs.master.snapshots import comparing

pytestmark = pytest.mark.timeout(120)


def changed(world: World, snapshots: Snapshots, old: str, new: str) -> list[Span]:
    """For a world with one file."""
    before, after = [world.row(*snapshots.shown[name]) for name in (old, new)]
    found, offset = [], 0
    while True:
        compare = partial(comparing.changed_ranges, old=before, new=after, offset_bytes=offset)
        page, offset = world.node.machine.read(compare)
        found += page
        if not offset:
            return found


async def test_a_drained_write_changes_only_its_own_bytes(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        snapshots, inode = Snapshots(world), await world.make(world.random.randbytes(2 * STRIPE_BYTES))
        await snapshots.take("a")
        for name, offset_bytes in (("b", 100), ("c", 20_000)):  # into a pack, and into an overlay
            await world.write(inode, offset_bytes, world.random.randbytes(5000))
            await world.closed()
            await world.drain()
            await snapshots.take(name)
        assert len(world.node.stripes(inode)) == 2 + 2
        assert changed(world, snapshots, "a", "b") == [Span(100, 5000)]
        assert changed(world, snapshots, "b", "c") == [Span(20_000, 5000)]
        assert changed(world, snapshots, "a", "c") == [Span(100, 5000), Span(20_000, 5000)]


@pytest.mark.parametrize("seed", range(rounds(3, 40)))
async def test_no_byte_differs_outside_of_the_changed_ranges(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(comparing, "PIECES_MAX", 1)
    async with space_world(tmp_path) as world:
        random, snapshots = world.random, Snapshots(world)
        random.seed(seed)
        inode = await world.make(random.randbytes(random.choice([20_000, 2 * STRIPE_BYTES])))
        for step in range(40):
            choice = random.randrange(12)
            if choice < 5:
                await world.write(inode, 2500 * random.randrange(5), random.randbytes(5000))
            elif choice < 8:
                await snapshots.take(f"s{step}")
            elif choice == 8:
                await world.truncate(inode, random.choice([3000, 11_000, 2 * STRIPE_BYTES]))
            else:
                await world.closed()
                await world.drain()
                await world.repack()
        for old, new in permutations(snapshots.shown, 2):
            (before,), (after,) = snapshots.shown[old].values(), snapshots.shown[new].values()
            copy = bytearray(before[: len(after)].ljust(len(after), b"\0"))
            for span in changed(world, snapshots, old, new):
                copy[span.offset_bytes : span.end_bytes] = after[span.offset_bytes : span.end_bytes]
            assert copy == after
