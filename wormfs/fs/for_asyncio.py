"""Serves programs that use asyncio: the connection runs in a trio loop, in a thread of its own."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from typing import Any

from wormfs.fs.async_file import os_errors
from wormfs.fs.async_filesystem import AsyncFileSystem
from wormfs.fs.event_loop import EventLoopThread

_Thread = EventLoopThread[AsyncFileSystem]


@asynccontextmanager
async def in_thread(
    opener: Callable[[], AbstractAsyncContextManager[AsyncFileSystem]],
) -> AsyncIterator[AsyncFileSystem]:
    """Enter a connection's context in another thread. A cancelled task waits until it is left."""
    connecting = _start_thread(partial(EventLoopThread, opener))
    try:
        thread: _Thread = await asyncio.shield(connecting)
        thread.value.owner.bridge = partial(_call, thread)
        yield thread.value
    finally:
        await _outlast(connecting)
        if connecting.exception() is None and not (thread := connecting.result()).value.owner.is_parent:
            closing = _start_thread(thread.close)
            try:
                await asyncio.shield(closing)
            finally:
                await _outlast(closing)


def _start_thread(function: Callable[[], Any]) -> asyncio.Future[Any]:
    """As `run_in_executor`, which refuses all work in an `atexit` handler."""
    done: Future[Any] = Future()
    done.set_running_or_notify_cancel()

    def run() -> None:
        try:
            done.set_result(function())
        except BaseException as error:
            done.set_exception(error)

    threading.Thread(target=run, name="wormfs-asyncio").start()
    return asyncio.wrap_future(done)


async def _call(thread: _Thread, function: Callable[[], Awaitable[Any]]) -> Any:
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[None] = loop.create_future()

    def wake() -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(ended.set_result, None)

    with os_errors(None):
        call = thread.submit(function, wake)
        try:
            await asyncio.shield(ended)
        except asyncio.CancelledError:
            thread.cancel(call)
            await _outlast(ended)  # until then it may use the caller's buffers
            if close := getattr(call.result, "aclose", None):  # it has opened a file, which nobody gets
                thread.defer(close)
            raise
        return call.outcome()


async def _outlast(future: asyncio.Future[Any]) -> None:
    """Wait for a future's end, whatever cancels the task. The caller is raising an exception already."""
    while not future.done():
        with suppress(asyncio.CancelledError):
            await asyncio.wait([future])
