"""Periodic workers wake up together, and keep their periods."""

import logging
from itertools import pairwise
from math import inf

import pytest
import trio

from wormfs.metrics.process import ProcessFigures
from wormfs.system.ticks import TICK_S, on_tick
from wormfs.system.worker import Worker, seconds_of


async def test_workers_that_begin_at_any_time_share_their_wakeups(autojump_clock):
    times_s = {number: [] for number in range(20)}

    async def work(number):
        async def round_():
            times_s[number].append(trio.current_time())
            await trio.sleep(0.003)

        await trio.sleep(number / 21)
        await Worker(str(number), "", logging.getLogger()).run(round_, 1.0)

    with trio.move_on_after(10.9):
        async with trio.open_nursery() as nursery:
            for number in times_s:
                nursery.start_soon(work, number)
    assert len({each for own in times_s.values() for each in own}) <= 10 / TICK_S
    assert {own[8] - own[0] for own in times_s.values()} == {8.0}


@pytest.mark.parametrize("pause_s", [0.0, 0.01, 0.4 * TICK_S, 6.0, 600.0, inf])
async def test_short_pauses_and_long_ones_stay_exact(mock_clock, pause_s):
    mock_clock.jump(0.1)
    assert on_tick(pause_s) == 0.1 + pause_s


@pytest.mark.parametrize("every_s", [600.0, lambda: 0.8], ids=["long", "function"])
async def test_a_worker_with_a_schedule_never_wakes_early(autojump_clock, every_s):
    async def round_():
        times_s.append(trio.current_time())
        await trio.sleep(0.003)
        if len(times_s) == 5:
            worker.stop()

    times_s, worker = [], Worker("", "", logging.getLogger())
    await worker.run(round_, every_s)
    assert [b - a for a, b in pairwise(times_s)] == pytest.approx([seconds_of(every_s) + 0.003] * 4)


async def test_the_lag_of_the_event_loop_shows_a_poll_that_blocks(autojump_clock):
    figures = ProcessFigures({})
    with trio.move_on_after(10):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(figures.run)
            await Worker("", "", logging.getLogger()).run(lambda: autojump_clock.jump(0.1), 1.0)
    assert figures.lag.total_s == pytest.approx(0.9, abs=0.11)
