"""Long walks of the master."""

from unittest.mock import AsyncMock, Mock

import pytest
import trio

from wormfs.master.pacer import WORK_S, Pacer


async def test_an_extra_rest_is_not_taken_for_work(autojump_clock):
    async def rest(worked_s):
        await trio.sleep(7 * worked_s)

    pacer = Pacer(Mock(request_count=0, walked_s=0, log=AsyncMock()), rest)
    autojump_clock.jump(2 * WORK_S)
    assert await pacer.rest_if_due()
    assert trio.current_time() == pytest.approx(16 * WORK_S, abs=WORK_S / 2)
    assert not await pacer.rest_if_due()


async def share_of_walks(clock, count, request_s, extra_rest=None):
    """The part of the time that so many walks take from a user who never pauses."""
    machine, walked_s = Mock(request_count=0, walked_s=0, log=Mock(confirm=trio.lowlevel.checkpoint)), 0.0

    async def walk():
        nonlocal walked_s
        pacer = Pacer(machine, extra_rest)
        while True:
            clock.jump(WORK_S / 4)
            walked_s += WORK_S / 4
            await pacer.rest_if_due()

    async with trio.open_nursery() as nursery:
        for _ in range(count):
            nursery.start_soon(walk)
        while walked_s < 1:
            clock.jump(request_s)
            machine.request_count += 1
            await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    return walked_s / trio.current_time()


@pytest.mark.parametrize("extra_rest", [None, AsyncMock()], ids=["plain", "mirror"])
@pytest.mark.parametrize("request_s", [0.0001, 0.001, 0.002])
async def test_a_walk_and_busy_users_each_get_half_of_the_time(mock_clock, request_s, extra_rest):
    least = 0.45 if extra_rest else 0.42  # users also get the time for which the log confirms
    assert least < await share_of_walks(mock_clock, 1, request_s, extra_rest) < 0.51


@pytest.mark.parametrize("count", [2, 3, 4])
async def test_the_work_of_one_walk_is_not_the_rest_of_another(mock_clock, count):
    most = count / (count + 1) + 0.1  # the margin is for trio's random order of tasks
    assert await share_of_walks(mock_clock, count, 0.0001) < most
