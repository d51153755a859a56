"""A random read of up to a chunk's length fetches its blocks, and not its stripe."""

import os
from itertools import combinations

import pytest

from tests.support.clusters.live_files import chunks_under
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


@pytest.mark.parametrize("lost_disk", [None, 0, 1, 2])
async def test_any_range_of_a_stripe_is_read_in_place(tmp_path, lost_disk):
    chunk_bytes = 1 << 19
    async with mounted(tmp_path, chunk_bytes=chunk_bytes) as world:
        (inode,) = await photos(world, 1, 6 * chunk_bytes)
        await world.one.sync()
        handle = await world.other.open(inode, os.O_RDONLY)
        stripe, content = (
            next(each for each in handle.state.all_stripes() if not each.index),
            world.files[inode],
        )
        for path in () if lost_disk is None else chunks_under(world.node.disks[lost_disk].path):
            path.unlink()
        world.node.store.forget_all()
        borders = (0, 1, 1 << 16, chunk_bytes - 1, chunk_bytes, chunk_bytes + 70_000, 2 * chunk_bytes)
        for start, end in combinations(borders, 2):
            out = bytearray(b"?" * (end - start))
            await world.other.stripe_content.read_range(inode, stripe, start, end, memoryview(out))
            assert out == content[start:end]
