"""Whole packs are fetched only where that pays, and the cache keeps its limits."""

import random

import pytest
import trio
import trio.testing

from tests.unit.client.test_segment_reader import SIZE, Disks, empty_map
from wormfs.client.content import packs_ahead, stripe_cache
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.read_ahead import ReadPattern
from wormfs.core.errors import ChunksOfflineError, TooFewChunksError
from wormfs.core.model.patches import PACK_NUMBER, overlay_index, pack

KIB = 1 << 10


class Tree:
    """Files of one length in full packs."""

    def __init__(self, nursery, packs, file_bytes, pack_bytes=SIZE, **options):
        self.disks, self.files, self.pack_bytes = Disks(nursery, **options), [], pack_bytes
        for _ in range(packs):
            stripe, data = self.disks.stripe(overlay_index(0, PACK_NUMBER), pack_bytes)
            for at in range(0, pack_bytes - file_bytes + 1, file_bytes):
                reply = empty_map(len(self.files) + 1, file_bytes)
                reply.stripes.append(stripe)
                reply.patches.add(packed=pack([(0, file_bytes, PACK_NUMBER, at)]))
                self.files.append((InodeState.of_map(reply, ()), data[at : at + file_bytes]))

    async def read(self, files, length=SIZE):
        for state, data in files:
            assert await self.disks.read(state, ReadPattern(), 0, length) == data[:length]
            self.disks.cache.closed(state.inode)
            await trio.testing.wait_all_tasks_blocked()

    @property
    def wholes(self):
        return [each for each, length in self.disks.requests if length == self.pack_bytes]

    def shuffled(self, count=None):
        return random.Random(1).sample(self.files, count or len(self.files))


async def test_a_scan_gets_whole_packs_and_keeps_no_more_than_the_limit(nursery):
    tree = Tree(nursery, 10, 32 * KIB, pack_cache_bytes=2 * SIZE)
    await tree.read(tree.files)
    assert tree.wholes == list(range(1, 11))
    assert len(tree.disks.requests) == 10 * (3 + 1)
    assert [each for each in range(1, 11) if tree.disks.cache.get(each, 0, SIZE)] == [9, 10]


async def test_shuffled_reads_of_short_files_fetch_each_pack_once_if_all_fit(nursery):
    tree = Tree(nursery, 8, 8 * KIB)
    await tree.read(tree.shuffled())
    assert sorted(tree.wholes) == list(range(1, 9))
    assert len(tree.disks.requests) <= 8 * (4 + 1)


@pytest.mark.parametrize(("file_bytes", "count"), [(8 * KIB, 300), (64 * KIB, 200), (64 * KIB, None)])
async def test_shuffled_reads_of_more_packs_than_fit_cost_about_their_files(
    nursery, monkeypatch, file_bytes, count
):
    monkeypatch.setattr(packs_ahead, "CREDIT_MAX_BYTES", SIZE)
    tree = Tree(nursery, 48, file_bytes)
    files = tree.shuffled(count)
    await tree.read(files)
    assert tree.disks.read_bytes <= len(files) * (2 * file_bytes + packs_ahead.REQUEST_BYTES) + 2 * SIZE


async def test_longer_files_that_are_read_out_of_order_are_fetched_once(nursery):
    tree = Tree(nursery, 2, 128 * KIB, 8 * SIZE)
    await tree.read(reversed(tree.files))
    assert tree.disks.read_bytes == 2 * 8 * SIZE


async def test_the_headers_of_files_earn_no_pack(nursery):
    tree = Tree(nursery, 2, 32 * KIB, 2 * SIZE)
    await tree.read(tree.files, 4 * KIB)
    assert tree.disks.read_bytes == (len(tree.files) + 4) * 16 * KIB  # the first four were fetched whole


async def test_a_pack_larger_than_the_cache_is_never_fetched(nursery):
    tree = Tree(nursery, 1, 32 * KIB, pack_cache_bytes=SIZE - 1)
    await tree.read(tree.files)
    assert not tree.wholes


async def test_long_files_never_fetch_their_pack(nursery):
    tree = Tree(nursery, 1, packs_ahead.LONG_READ_BYTES, 8 * SIZE)
    await tree.read(tree.files)
    assert not tree.wholes


async def test_idle_packs_are_freed(nursery, autojump_clock):
    tree = Tree(nursery, 1, 32 * KIB)
    nursery.start_soon(tree.disks.cache.run)
    await tree.read(tree.files)
    for _ in range(10):
        await trio.sleep(stripe_cache.IDLE_S * 0.7)
        assert tree.disks.cache.get(1, 0, SIZE) is not None
    await trio.sleep(stripe_cache.IDLE_S * 2.1)
    assert tree.disks.cache.packs.used_bytes == 0


@pytest.mark.parametrize("error", [TooFewChunksError, ChunksOfflineError])
async def test_the_files_of_a_pack_that_cannot_be_read_whole_are_read_singly(nursery, autojump_clock, error):
    async def fail(*_):
        await trio.sleep(1)
        raise error("the blocks of other files cannot be read")

    tree = Tree(nursery, 1, 32 * KIB)
    tree.disks.read_full = fail
    await tree.read(tree.files)
    assert len(tree.disks.requests) == len(tree.files)
