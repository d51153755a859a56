"""A plain nursery raises the error of its block without a group."""

import pytest
import trio

from wormfs.system.nurseries import plain_nursery


async def test_the_error_of_the_block_waits_for_the_tasks(autojump_clock):
    async def block():
        async with plain_nursery() as nursery:
            nursery.start_soon(trio.sleep, 5)
            raise KeyError("of the block")

    with pytest.raises(KeyError, match="of the block"):
        await block()
    assert trio.current_time() == 5
