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


async def fail(after_s, error):
    await trio.sleep(after_s)
    raise error


async def test_a_named_error_of_a_task_cancels_the_others_and_comes_without_a_group(autojump_clock):
    error = KeyError("of a task")
    error.__cause__ = cause = OSError()
    with pytest.raises(KeyError) as raised:  # noqa: PT012
        async with plain_nursery(KeyError) as nursery:
            nursery.start_soon(fail, 1, error)
            nursery.start_soon(fail, 5, KeyError("later"))
    assert (raised.value, raised.value.__cause__, trio.current_time()) == (error, cause, 1)


async def test_a_named_error_hides_no_other_one(autojump_clock):
    async def fail_when_cancelled():
        try:
            await trio.sleep_forever()
        finally:
            raise OSError("a bug")

    with pytest.RaisesGroup(OSError):
        async with plain_nursery(KeyError) as nursery:
            nursery.start_soon(fail, 1, KeyError())
            nursery.start_soon(fail_when_cancelled)


async def test_a_cancellation_passes(autojump_clock):
    with trio.move_on_after(1) as scope:
        async with plain_nursery(KeyError) as nursery:
            nursery.start_soon(fail, 5, KeyError())
    assert scope.cancelled_caught
