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
