"""Compressed stripes on real disks: their repair, and reads without a task."""

import os
from pathlib import Path
from random import Random

import pytest

from tests.unit.codec.test_compression import text
from tests.unit.node.space_world import STRIPE_BYTES, space_world
from wormfs.client.filesystem import open_filesystem
from wormfs.codec.chunk_format import HEADER_BYTES, parse_header
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES as BLOCK
from wormfs.core.types import ChunkKey

pytestmark = pytest.mark.timeout(60)


@pytest.mark.parametrize("encrypted", [False, True])
async def test_repair_keeps_a_stripe_compressed(tmp_path: Path, encrypted: bool) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d", compression="zstd"), encrypted=encrypted)
        inode = await world.make(text(STRIPE_BYTES), folder)
        await world.closed()
        before = world.stripe(inode)
        world.chunk_path(inode, 0).unlink()
        assert await world.read(inode) == world.files[inode]
        repair = world.node.repair()
        repair.note_damaged(before.disks[0], ChunkKey(inode, before.stripe_id, 0))
        world.node.nursery.start_soon(repair.run)
        await world.node.rounds.pass_by(1)
        await world.check()
        assert 0 < world.stripe(inode).compressed_bytes == before.compressed_bytes
        for chunk in range(3):
            header = parse_header(world.chunk_path(inode, chunk).read_bytes()).header
            assert (header.compressed, header.stripe_length_bytes) == (True, before.compressed_bytes)


async def test_reads_without_a_task_decompress(tmp_path: Path, monkeypatch) -> None:
    data, far = Random(1).randbytes(STRIPE_BYTES).translate(b"abcdef" * 42 + b"abcd"), 100 * STRIPE_BYTES
    async with space_world(tmp_path) as world:
        inode = await world.make(data, await world.directory(b"d", compression="zstd"))
        writing = await world.one.open(inode, os.O_WRONLY)
        await world.one.write(writing, far, data)
        await world.one.release(writing)
        stripe = world.node.stripes(inode)[1]
        assert stripe.chunk_length_bytes > BLOCK  # so a frame lies across blocks and chunks

        def from_disk(_link, _inode, _stripe, chunk, start, length_bytes, _patience_ms):
            path = world.node.store.chunk_path(stripe.disks[chunk], ChunkKey(inode, stripe.stripe_id, chunk))
            return bytearray(path.read_bytes()[HEADER_BYTES + start :][:length_bytes])

        # The node runs in this loop, so it cannot answer in time.
        monkeypatch.setattr("wormfs.client.requests.quick_reading.get_block_now", from_disk)
        for start in (0, 65536 - 4096, 70_000, STRIPE_BYTES - 4096):
            async with open_filesystem(world.addresses, label="cold") as fs:
                handle = await fs.open(inode, os.O_RDONLY)
                await fs.read(handle, 0, STRIPE_BYTES)  # connects to the node
                found = fs.read_now(handle, far + start, 4096, lambda: False)
                assert bytes(found or b"") == data[start : start + 4096]
