"""How many stripes are in flight, when they leave, and which buffers are kept for them."""

import ctypes

import pytest
import trio

from wormfs.client.content.buffers import LENGTHS_MAX, BytesPool
from wormfs.client.content.window import WAIT_MAX_S, Convoy, Window
from wormfs.native import library


@pytest.mark.parametrize(("took_s", "size_bytes", "most"), [(0.1, 1, 12), (2.0, 1, 3), (0.1, 20, 5)])
async def test_only_a_fast_link_gets_many_stripes(
    took_s: float, size_bytes: int, most: int, autojump_clock: trio.abc.Clock
) -> None:
    window = Window(12, most_bytes=100, slow_s=0.5)
    convoy, counts = Convoy(window), [0]

    async def send() -> None:
        async with window, convoy.joined(size_bytes):
            counts.append(counts[-1] + 1)
            await trio.sleep(took_s)
            counts.append(counts[-1] - 1)

    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(send)
    assert max(counts) == most


async def test_stripes_wait_for_company_but_not_for_a_slow_disk(autojump_clock: trio.abc.Clock) -> None:
    window = Window(12, most_bytes=100, slow_s=0.5)
    window.size = 9
    convoy, left_s = Convoy(window), []

    async def send(at_s: float) -> None:
        await trio.sleep_until(at_s)
        async with convoy.joined(1):
            left_s.append(trio.current_time())
            await trio.sleep(5)

    async with trio.open_nursery() as nursery:
        for at_s in (0, 0.01, 0.02, 0.03, 0.04):
            nursery.start_soon(send, at_s)
    assert left_s == pytest.approx([0, 0.03, 0.03, 0.03, 0.04 + WAIT_MAX_S])


async def test_the_stripes_of_a_group_leave_in_their_order(autojump_clock: trio.abc.Clock) -> None:
    window = Window(12, most_bytes=100, slow_s=600)
    window.size = 12
    convoy, left = Convoy(window), []

    async def send(index: int) -> None:
        await trio.sleep_until(index / 1000)
        async with convoy.joined(1):
            left.append(index)
            await trio.sleep(5)

    async with trio.open_nursery() as nursery:
        for index in range(61):
            nursery.start_soon(send, index)
    assert left == list(range(61))


def test_odd_lengths_do_not_fill_the_pool_for_ever() -> None:
    pool = BytesPool(1000)
    for length_bytes in range(1, 100):
        pool.release(bytearray(length_bytes))
    stripe = pool.acquire(400)
    pool.release(stripe)
    assert pool.acquire(400) is stripe


def test_lengths_that_do_not_repeat_take_little_of_a_large_pool() -> None:
    pool, stripe = BytesPool(1 << 30), bytearray(4096)
    odd = [bytearray(length_bytes) for length_bytes in range(1, 200)]
    for buffer in odd:
        pool.release(stripe)
        pool.release(buffer)
        assert pool.acquire(4096) is stripe
    assert sum(pool.acquire(len(buffer)) is buffer for buffer in odd) == LENGTHS_MAX - 1


@pytest.mark.skipif(library is None, reason="it needs the native library")
@pytest.mark.parametrize("length_bytes", [2 << 20, (2 << 20) + 1, (4 << 20) + 4096, 64 << 20])
def test_a_long_buffer_begins_at_a_huge_page(length_bytes):
    buffers = [BytesPool(0).acquire(length_bytes) for _ in range(4)]
    assert {len(each) for each in buffers} == {length_bytes}
    assert {ctypes.addressof(ctypes.c_char.from_buffer(each)) % (2 << 20) for each in buffers} == {0}
