"""Long walks of the master."""

from unittest.mock import AsyncMock, Mock

import pytest
import trio

from wormfs.master.pacer import WORK_S, Pacer


async def test_an_extra_rest_is_not_taken_for_work(autojump_clock):
    async def rest(worked_s):
        await trio.sleep(7 * worked_s)

    pacer = Pacer(Mock(request_count=0, log=AsyncMock()), rest)
    autojump_clock.jump(2 * WORK_S)
    assert await pacer.rest_if_due()
    assert trio.current_time() == pytest.approx(16 * WORK_S, abs=WORK_S / 2)
    assert not await pacer.rest_if_due()


@pytest.mark.parametrize("request_s", [0.0001, 0.001, 0.002])
async def test_a_walk_and_busy_users_each_get_half_of_the_time(autojump_clock, request_s):
    machine, walked_s = Mock(request_count=0, log=AsyncMock()), 0.0
    pacer = Pacer(machine)

    async def serve():
        while True:
            autojump_clock.jump(request_s)
            machine.request_count += 1
            await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
        while walked_s < 1:
            autojump_clock.jump(WORK_S / 4)
            walked_s += WORK_S / 4
            await pacer.rest_if_due()
        nursery.cancel_scope.cancel()
    assert 0.45 < walked_s / trio.current_time() < 0.51
