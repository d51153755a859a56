"""Runs long computations that release the GIL beside the event loop: coding, ciphers, compression."""

import os
from collections.abc import Callable

import trio

from wormfs.rpc.native_link import has_threads

IN_LOOP_MAX_BYTES = 1 << 20
"""To code or encrypt so much costs the event loop no more than the way to a thread and back."""
_limiter = trio.lowlevel.RunVar[trio.CapacityLimiter | None]("computing threads", default=None)


async def compute_if_long[T](length_bytes: int, work: Callable[[], T]) -> T:
    """As `compute`, for the coding or encryption of so many bytes. Short work is done in place."""
    return await compute(work) if length_bytes > IN_LOOP_MAX_BYTES and has_threads() else work()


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
