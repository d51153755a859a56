"""Whole packs are fetched only where that pays, and the cache keeps its limit."""

import random

import trio
import trio.testing

from wormfs.client.content import packs_ahead
from wormfs.client.content.packs_ahead import PacksAhead
from wormfs.core.errors import UnavailableError
from wormfs.rpc.v1 import types_pb2

FILE_BYTES, FILES_OF_PACK = 100, 24
PACK_BYTES = FILE_BYTES * FILES_OF_PACK


def read(cache, files):
    """Read files by number. Returns how many single files, and how many whole packs, were fetched."""
    singles = wholes = 0
    for number in files:
        pack = types_pb2.Stripe(stripe_id=number // FILES_OF_PACK, length_bytes=PACK_BYTES)
        start = number % FILES_OF_PACK * FILE_BYTES
        if cache.get(pack.stripe_id) is not None:
            continue
        if cache.missed(pack, start, start + FILE_BYTES):
            cache.put(pack.stripe_id, memoryview(bytes(PACK_BYTES)))
            wholes += 1
        else:
            singles += 1
    return singles, wholes


def shuffled(packs):
    return random.Random(1).sample(range(packs * FILES_OF_PACK), packs * FILES_OF_PACK)


def test_shuffled_reads_fetch_each_pack_once_if_all_fit():
    singles, wholes = read(PacksAhead(30 * PACK_BYTES), shuffled(30))
    assert wholes == 30
    assert singles < 3 * 30


def test_shuffled_reads_of_more_packs_fetch_little_more_than_their_files():
    singles, wholes = read(PacksAhead(30 * PACK_BYTES), shuffled(60))
    assert singles + wholes * FILES_OF_PACK < 1.1 * 60 * FILES_OF_PACK


def test_a_sample_of_more_packs_than_fit_fetches_hardly_any_whole():
    samples = [random.Random(seed).sample(range(50 * FILES_OF_PACK), 200) for seed in range(20)]
    assert sum(read(PacksAhead(35 * PACK_BYTES), each)[1] for each in samples) < 10


def test_a_scan_gets_whole_packs_and_keeps_no_more_than_the_limit():
    cache = PacksAhead(2 * PACK_BYTES)
    assert read(cache, range(10 * FILES_OF_PACK)) == (28, 10)
    assert [pack for pack in range(10) if cache.get(pack) is not None] == [8, 9]


def test_a_pack_larger_than_the_cache_is_never_fetched():
    assert read(PacksAhead(PACK_BYTES - 1), range(FILES_OF_PACK)) == (FILES_OF_PACK, 0)


def test_long_files_never_fetch_their_pack():
    cache, size = PacksAhead(1 << 30), packs_ahead.LONG_READ_BYTES
    pack = types_pb2.Stripe(stripe_id=1, length_bytes=10 * size)
    assert not any(cache.missed(pack, number * size, (number + 1) * size) for number in range(10))


async def test_an_idle_cache_is_emptied(nursery, autojump_clock):
    cache = PacksAhead(PACK_BYTES)
    nursery.start_soon(cache.run)
    read(cache, range(FILES_OF_PACK))
    for _ in range(10):
        await trio.sleep(packs_ahead.IDLE_S * 0.7)
        assert cache.get(0) is not None
    await trio.sleep(packs_ahead.IDLE_S * 2.1)
    assert cache.get(0) is None


async def test_prefetches_are_limited_and_a_failed_one_wakes_its_readers(nursery, autojump_clock):
    async def fail():
        await trio.sleep(1)
        raise UnavailableError("no answer")

    cache, most = PacksAhead(PACK_BYTES), packs_ahead.PREFETCHES_MAX
    assert not cache.prefetch(0, fail)
    nursery.start_soon(cache.run)
    await trio.sleep(1)
    assert [cache.prefetch(each, fail) for each in (0, *range(most + 1))] == [
        True,
        False,
        *[True] * (most - 1),
        False,
    ]
    waits = list(cache.prefetches.values())
    await trio.sleep(2)
    assert [each.is_set() for each in waits] == [True] * most
    assert cache.prefetch(0, fail)


async def test_an_expected_pack_is_fetched_once_and_only_into_a_cache_with_room(nursery):
    pack = types_pb2.Stripe(stripe_id=1, length_bytes=PACK_BYTES)
    for packs, is_fetched in ((4, True), (3, False)):
        cache, fetches = PacksAhead(packs * PACK_BYTES), []

        async def fetch(cache=cache, fetches=fetches):
            fetches.append(cache.put(1, memoryview(bytes(PACK_BYTES))))

        nursery.start_soon(cache.run)
        for _ in range(3):
            await trio.testing.wait_all_tasks_blocked()
            cache.expect(pack, fetch)
        assert len(fetches) == is_fetched
        assert read(cache, [FILES_OF_PACK]) == (int(not is_fetched), 0)
