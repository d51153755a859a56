"""Runs long computations that release the GIL beside the event loop: coding, checksums, compression."""

import os
from collections.abc import Callable

import trio

_limiter = trio.lowlevel.RunVar[trio.CapacityLimiter | None]("computing threads", default=None)


async def compute[T](work: Callable[[], T]) -> T:
    """Call `work` in a thread, or here if none can be started.

    A cancellation waits for the thread, so the caller's buffers are free afterwards.
    """
    # Not trio's default limiter: in the library, the program's threads may hold all of it and wait for us.
    if (limiter := _limiter.get()) is None:
        _limiter.set(limiter := trio.CapacityLimiter(len(os.sched_getaffinity(0))))
    has_begun = False

    def run() -> T:
        nonlocal has_begun
        has_begun = True
        return work()

    try:
        return await trio.to_thread.run_sync(run, limiter=limiter)
    except RuntimeError:
        if has_begun:
            raise
    return work()
