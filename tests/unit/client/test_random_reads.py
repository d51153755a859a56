"""A random read of up to a chunk's length fetches its blocks, and not its stripe."""

import os

import pytest

from tests.support.waiting import until
from tests.unit.client.test_mount_packs import mounted, photos, read_now_from_disks
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES

MIB = 1 << 20
pytestmark = pytest.mark.timeout(60)


@pytest.mark.parametrize("how", [{}, {"compression": "zstd"}, {"encrypted": True}], ids=str)
async def test_random_reads_fetch_little_more_than_their_bytes(tmp_path, monkeypatch, how):
    async with mounted(tmp_path, **how) as world:
        (inode,) = await photos(world, 1, 15 * MIB)
        lengths, get = [], world.node.store.get
        monkeypatch.setattr(world.node.store, "get", lambda *asked: lengths.append(asked[-1]) or get(*asked))
        far = [(5 * MIB - 50_001, 128 << 10), (6 * MIB + 700_001, MIB), (6 * MIB - 9, 300_000)]
        for at, length in [*far, (MIB, 64 << 10), (0, 16 << 10)]:
            handle = await world.other.open(inode, os.O_RDONLY)
            lengths.clear()
            assert await world.other.read(handle, at, length) == world.files[inode][at : at + length]
            assert sum(lengths) <= length + 6 * CHECKSUM_BLOCK_BYTES
            await world.other.release(handle)


async def test_files_are_read_and_closed_while_their_stripes_are_being_fetched_ahead(tmp_path, monkeypatch):
    read_now_from_disks(tmp_path, monkeypatch)
    async with mounted(tmp_path) as world:
        mount, step = world.one, 256 << 10
        for inode, length in zip(await photos(world, 4, 6 * MIB), [6 * MIB] * 3 + [step], strict=True):
            handle = await mount.open(inode, os.O_RDONLY)
            for at in range(0, length, step):
                found = mount.read_now(handle, at, step, bool) or await mount.read(handle, at, step)
                assert found == world.files[inode][at : at + step]
            assert mount.stripe_content.cache.streams.used_bytes >= 4 * MIB
            await mount.release(handle)
            mount.forget([inode])
            await until(lambda: not mount.stripe_content.cache.streams.used_bytes, "the memory is free")


async def test_a_range_of_one_chunk_is_read_without_a_task(tmp_path, monkeypatch):
    read_now_from_disks(tmp_path, monkeypatch)
    async with mounted(tmp_path) as world:
        (inode,) = await photos(world, 1, 12 * MIB)
        handle, at = await world.one.open(inode, os.O_RDONLY), 5 * MIB + 20_001
        assert world.one.read_now(handle, 7 * MIB - 1, 100_000, bool) is None
        assert world.one.read_now(handle, at, 100_000, bool) == world.files[inode][at : at + 100_000]
