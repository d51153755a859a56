"""Chunks of stripes that several files share, on real disks: fsck, repair and the garbage."""

from pathlib import Path
from random import Random
from typing import Any

import pytest
import trio

from tests.unit.node.one_node import CHUNK_BYTES, OneNode, one_node
from wormfs.core.types import ChunkKey
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2
from wormfs.workers import repair as repair_module

pytestmark = pytest.mark.timeout(30)
CONTENT = Random(4).randbytes(2 * 2 * CHUNK_BYTES)  # two stripes of 2+1


def copy(world: OneNode, source: int, name: bytes) -> int:
    """A new file that shares all stripes of the source; its inode."""
    inode, _ = world.make_file(name)
    request = metadata_pb2.ShareRangeRequest(inode=inode, source=source, length_bytes=1 << 40)
    reply: Any = world.machine.execute(request).reply
    attributes: Any = world.machine.execute(filesystem_pb2.GetAttrRequest(inode=source)).reply
    assert reply.length_bytes == attributes.attributes.size_bytes
    return inode


def remove(world: OneNode, name: bytes, inode: int) -> None:
    world.machine.execute(filesystem_pb2.UnlinkRequest(parent=1, name=name))
    while not world.machine.garbage.free_orphan(inode):
        pass


async def test_what_a_copy_needs_is_no_leftover_and_is_repaired_for_all(tmp_path: Path) -> None:
    async with one_node(tmp_path) as world:
        original = await world.write_file(CONTENT, [1, 2, 3])
        copies = [copy(world, original, b"one"), copy(world, original, b"two")]
        remove(world, b"file", original)
        assert world.machine.garbage.disks() == []
        assert await world.fsck() == []

        lost = ChunkKey(original, world.stripes(copies[0])[0].stripe_id, 1)
        world.store.chunk_path(2, lost).unlink()
        assert await world.fsck() == ["missing-chunk"]
        assert set(world.damaged) == {(2, lost)}
        repair = world.repair()
        repair.note_damaged(2, lost)
        world.nursery.start_soon(repair.run)
        await world.rounds.pass_by(1)
        assert repair.progress.rebuilt == 1
        assert [await world.read(inode) for inode in copies] == [CONTENT, CONTENT]
        assert await world.fsck() == []
        remove(world, b"one", copies[0])
        remove(world, b"two", copies[1])
        garbage = [len(world.machine.garbage.page(disk)) for disk in world.machine.garbage.disks()]
        assert sum(garbage) == 3 * 3  # two stripes, and the one that repair replaced


async def test_a_lost_stripe_is_reported_for_each_file_that_has_it(tmp_path: Path) -> None:
    async with one_node(tmp_path) as world:
        original = await world.write_file(CONTENT, [1, 2, 3])
        copy(world, original, b"copy")
        for index in (0, 1):
            key = ChunkKey(original, world.stripes(original)[0].stripe_id, index)
            world.store.chunk_path(index + 1, key).unlink()
        found = [each.problem for each in await world.problems() if each.kind == "lost-file"]
        assert [line.partition(" (")[0] for line in found] == ["/file", "/copy"]


async def test_a_copy_is_repaired_although_the_original_goes_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repair_module, "RETRY_MIN_S", 0.02)
    async with one_node(tmp_path) as world:
        original = await world.write_file(CONTENT, [1, 2, 3])
        kept = copy(world, original, b"copy")
        damaged = world.stripes(kept)[0]
        world.store.chunk_path(2, ChunkKey(original, damaged.stripe_id, 1)).unlink()
        commit = world.master.replace_stripe

        async def late(request: metadata_pb2.ReplaceStripeRequest) -> bool:
            if request.inode == original:
                remove(world, b"file", original)
            return await commit(request)

        monkeypatch.setattr(world.master, "replace_stripe", late)
        repair = world.repair()
        repair.note_damaged(2, ChunkKey(original, damaged.stripe_id, 1))
        world.nursery.start_soon(repair.run)
        with trio.fail_after(20):
            while world.stripes(kept)[0].stripe_id == damaged.stripe_id:
                await world.rounds.pass_by(1)
        assert await world.read(kept) == CONTENT
        assert await world.fsck() == []
