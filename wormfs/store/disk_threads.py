"""Threads that do the blocking work of one disk.

trio.to_thread passes through trio's scheduler several times for each call, renames its thread, and starts a
waiting call only from the event loop. Here a thread takes the next call from a queue by itself.
"""

import contextlib
import threading
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Any, Final, TypeVar

import outcome
import trio

_IDLE_S: Final = 10.0
"""A thread ends after this long without work."""
_Result = TypeVar("_Result")


class _DiskCall:
    """One call of a function, and the task that waits for it."""

    __slots__ = ("arguments", "function", "task", "token")

    def __init__(self, function: Callable[..., Any], arguments: tuple[object, ...]) -> None:
        self.function = function
        self.arguments = arguments
        self.task: trio.lowlevel.Task | None = trio.lowlevel.current_task()  # None: it was cancelled
        self.token = trio.lowlevel.current_trio_token()

    def abort(self, _: object) -> trio.lowlevel.Abort:
        self.task = None
        return trio.lowlevel.Abort.SUCCEEDED

    def deliver(self, result: outcome.Outcome[Any]) -> None:
        if self.task is not None:
            trio.lowlevel.reschedule(self.task, result)


class DiskThreads:
    """Runs calls in their order, in at most `limit` threads. So a hanging disk holds no more threads."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._queue: SimpleQueue[_DiskCall] = SimpleQueue()
        self._lock = threading.Lock()  # for both counts
        self._threads = 0
        self._calls = 0  # queued or running

    async def run(self, function: Callable[..., _Result], *arguments: object) -> _Result:
        """Return `function(*arguments)`, or raise its error.

        A cancellation ends the wait at once. A call that has begun runs on, and its result is dropped.
        """
        call = _DiskCall(function, arguments)
        with self._lock:
            if self._threads <= self._calls and self._threads < self._limit:
                threading.Thread(target=self._work, name="disk", daemon=True).start()
                self._threads += 1
            self._calls += 1
        self._queue.put(call)
        result: _Result = await trio.lowlevel.wait_task_rescheduled(call.abort)
        return result

    def _work(self) -> None:
        while True:
            try:
                self._perform(self._queue.get(timeout=_IDLE_S))
            except Empty:
                with self._lock:
                    if self._threads > self._calls:
                        self._threads -= 1
                        return

    def _perform(self, call: _DiskCall) -> None:
        result = None if call.task is None else outcome.capture(call.function, *call.arguments)
        with self._lock:
            self._calls -= 1
        if result is not None:
            with contextlib.suppress(trio.RunFinishedError):
                call.token.run_sync_soon(call.deliver, result)
