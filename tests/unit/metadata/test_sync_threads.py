import threading
from contextlib import closing

import pytest
import trio
import trio.testing

from wormfs.metadata.log.sync_threads import SyncThreads


async def test_a_disk_that_turns_slow_blocks_only_its_caller_even_if_cancelled() -> None:
    disk_answers = threading.Event()
    order = []

    def slow() -> None:
        disk_answers.wait(10)
        order.append("synced")

    async def sync() -> None:
        await threads.run([slow, lambda: None])
        order.append("returned")

    with closing(SyncThreads()) as threads:
        await threads.run([lambda: None])
        async with trio.open_nursery() as nursery:
            await trio.testing.wait_all_tasks_blocked(0.002)
            nursery.start_soon(sync)
            nursery.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                await trio.testing.wait_all_tasks_blocked(0.01)
            order.append("the loop runs")
            disk_answers.set()
    assert order == ["the loop runs", "synced", "returned"]


async def test_the_error_of_a_job_reaches_its_caller_only() -> None:
    def broken() -> None:
        raise ValueError("broken")

    with closing(SyncThreads()) as threads:
        with pytest.raises(ValueError, match="broken"):
            await threads.run([broken])
        await threads.run([lambda: None])
