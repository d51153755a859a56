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


class Writer:
    """Syncs on a fake clock, and notes whether each sync ran in the event loop."""

    def __init__(self) -> None:
        self.now_s = 100.0
        self.threads = SyncThreads(lambda: self.now_s)

    async def sync(self, *, pause_s: float = 0.001, takes_s: float = 0.0002, is_small: bool = True) -> bool:
        ran_in = []

        def job() -> None:
            self.now_s += takes_s
            ran_in.append(threading.current_thread())

        self.now_s += pause_s
        await self.threads.run([job], is_small=is_small)
        return ran_in == [threading.current_thread()]


async def test_only_small_syncs_of_a_lone_writer_on_a_fast_disk_run_in_the_loop() -> None:
    writer = Writer()
    with closing(writer.threads):
        assert not await writer.sync()  # nothing is known of the disk
        assert await writer.sync()
        assert [writer.threads.expects_sync() for _ in range(2)] == [True, False]
        assert not await writer.sync(is_small=False)
        assert not await writer.sync(pause_s=0.5)  # the master's periodic sync
        assert not await writer.sync(pause_s=0.0001, takes_s=0.004)  # many writers
        assert not await writer.sync(pause_s=0.005)  # the disk was slow
        assert not writer.threads.expects_sync()


async def test_a_disk_that_often_stalls_rarely_stalls_the_loop() -> None:
    writer, stalls = Writer(), 0
    with closing(writer.threads):
        for _ in range(200):
            await writer.sync()
            stalls += await writer.sync(takes_s=1.0)
    assert 0 < stalls <= 8
