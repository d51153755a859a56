"""Programs that construct the workers of release 0.6.0 keep working."""

from importlib import import_module
from pathlib import Path

import pytest
import trio

from tests.unit.node.space_world import World, space_world
from tests.unit.workers.test_compaction import QUARTER_BYTES, punched, stored_bytes
from tests.unit.workers.test_inline_drain import _inline_only  # noqa: F401 - a fixture

pytestmark = pytest.mark.timeout(120)


def workers_of(world: World) -> list:
    node, old = world.node, lambda name: import_module(f"wormfs.workers.{name}")
    parts = {
        "machine": node.machine,
        "nodes": node.nodes,
        "master": node.master,
        "connect": world.space.connect,
    }
    return [
        old("inline_drain").InlineDrain(**parts),
        old("packing").Packer(**parts),
        old("repacking").Repacker(**parts),
        old("compaction").Compactor(node.machine, node.master, world.addresses),
    ]


async def test_each_does_its_round(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        drain, packer, repacker, compactor = workers_of(world)
        drain.watch()
        inodes = [await world.make(world.random.randbytes(2048)) for _ in range(20)]
        await world.closed()
        await drain.look(0)
        assert world.packs == (1, 20)
        await world.remove(*inodes[:10])
        await repacker.look()
        assert stored_bytes(world) == 10 * 2048
        await punched(world)
        for _ in range(2):
            await compactor.look()
        assert stored_bytes(world) == 10 * 2048 + 8 * QUARTER_BYTES
        await world.make_many(20)
        await world.closed()
        await packer.look(1e-9)
        assert world.packs[1] >= 30
        await world.check()


async def test_they_run_side_by_side(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world, trio.open_nursery() as nursery:
        for each in workers_of(world):
            nursery.start_soon(each.run, 0.1)
        await punched(world)
        await world.make_many(20)
        await world.closed()
        while world.packs[1] < 20 or stored_bytes(world) > 8 * QUARTER_BYTES + 20 * 4096:  # noqa: ASYNC110
            await trio.sleep(0.05)
        nursery.cancel_scope.cancel()
