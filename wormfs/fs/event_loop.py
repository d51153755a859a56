"""Runs trio in a thread of its own, so that blocking programs can call async functions.

The loop also runs between calls: a session must renew its leases and answer recalls all the time.
"""

import threading
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from queue import Empty, SimpleQueue
from time import perf_counter
from typing import Any, TypeVar, cast

import trio

from wormfs.core.errors import UnavailableError

R = TypeVar("R")
DEFERRED_S = 0.02
NEXT_CALL_S = 0.0002
"""After a call the loop blocks so long for the next one. That saves several passes of trio's scheduler."""
TURN_S = 0.001
"""It does so for this long in a row, and then lets its other tasks run."""
_CLOSED = "the connection to the cluster is closed"


class LoopCall:
    """One call on its way into the loop and back. The loop's thread calls `ended` at its end."""

    __slots__ = ("arguments", "ended", "error", "function", "has_begun", "has_ended", "result", "scope")

    def __init__(
        self, function: Callable[..., Awaitable[Any]], arguments: tuple[Any, ...], ended: Callable[[], object]
    ) -> None:
        self.function, self.arguments, self.ended = function, arguments, ended
        self.result: Any = None
        self.error: BaseException | None = None
        self.has_begun = self.has_ended = False
        self.scope = trio.CancelScope()

    async def run(self) -> None:
        """Call the function, in the loop."""
        self.has_begun, has_result = True, False
        try:
            with self.scope:
                self.result = await self.function(*self.arguments)
                has_result = True
        except Exception as error:
            self.error = error
        finally:
            self.end(has_result)

    def end(self, has_result: bool) -> None:
        """Tell the caller. Without a result or an error, the loop has cancelled the call."""
        if not has_result and self.error is None:
            self.error = UnavailableError(_CLOSED)
        self.arguments = ()  # the caller may resize a buffer that one of them is a view of
        self.has_ended = True
        self.ended()

    def outcome(self) -> Any:
        """What the function has returned. Raises what it has raised."""
        if self.error is not None:
            raise self.error
        return self.result


def has_other_calls() -> bool:
    """For a function that `call` runs: whether other calls are under way in the same loop."""
    nursery = trio.lowlevel.current_task().parent_nursery
    return nursery is not None and len(nursery.child_tasks) > 1


class EventLoopThread[T]:
    """Enters an async context manager in a new thread, and stays inside until `close`. Safe in threads."""

    def __init__(self, opener: Callable[[], AbstractAsyncContextManager[T]]) -> None:
        """Returns when the context is entered, and `value` is set. Raises what entering raises."""
        self.value: T
        self._nursery: trio.Nursery | None = None
        self._token: trio.lowlevel.TrioToken
        self._closing = trio.Event()
        self._deferred: deque[Callable[[], Awaitable[object]]] = deque()
        self._is_deferring = False
        self._queued: SimpleQueue[LoopCall] = SimpleQueue()
        self._is_waiting = False  # for the next call; the loop looks at the queue after it has reset this
        self._error: BaseException | None = None
        self._entered = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(opener,), name="wormfs", daemon=True)
        self._thread.start()
        try:
            self._entered.wait()
        except BaseException:  # such as Ctrl-C: nobody will close it
            self._ask_to_close()
            raise
        if self._nursery is None:
            self.close()

    def _run(self, opener: Callable[[], AbstractAsyncContextManager[T]]) -> None:
        try:
            trio.run(self._serve, opener)
        except BaseException as error:
            self._error = error
        finally:
            self._entered.set()

    async def _serve(self, opener: Callable[[], AbstractAsyncContextManager[T]]) -> None:
        self._token = trio.lowlevel.current_trio_token()
        async with opener() as self.value, trio.open_nursery() as nursery:
            self._nursery = nursery
            self._entered.set()
            try:
                await self._closing.wait()
            finally:
                self._nursery = None
            nursery.cancel_scope.cancel()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in the loop's thread, and so must not wait for a call."""
        return threading.current_thread() is self._thread

    def _begin_queued(self) -> None:
        while not self._queued.empty():
            self._begin(self._queued.get())

    def _begin(self, call: LoopCall) -> None:
        call.has_begun = True
        if self._nursery is None:
            call.end(False)
        else:
            self._nursery.start_soon(self._run_calls, call)

    def _cancel(self, call: LoopCall) -> None:
        call.scope.cancel()
        self._begin_queued()
        if not call.has_begun:  # the signal came before it was queued
            call.end(False)

    async def _run_calls(self, call: LoopCall) -> None:
        """Run a call, and those that follow it promptly."""
        until_s = perf_counter() + TURN_S
        await call.run()
        while perf_counter() < until_s and not has_other_calls():
            self._is_waiting = True
            try:
                call = self._queued.get(timeout=NEXT_CALL_S)
            except Empty:
                return
            finally:
                self._is_waiting = False
                self._begin_queued()
            await call.run()

    def call(self, function: Callable[..., Awaitable[R]], *arguments: Any) -> R:
        """Call an async function, and wait for its result. An exception from a signal cancels the call."""
        done = threading.Lock()
        done.acquire()
        call = LoopCall(function, arguments, done.release)
        try:
            self._queue(call)
            done.acquire()
        except UnavailableError:
            raise
        except BaseException:
            if self.cancel(call) and not call.has_ended:
                done.acquire()  # until then it may use the caller's buffers
            raise
        return cast("R", call.outcome())

    def submit(self, function: Callable[[], Awaitable[object]], ended: Callable[[], object]) -> LoopCall:
        """Begin a call, without waiting for it. Raises UnavailableError."""
        call = LoopCall(function, (), ended)
        self._queue(call)
        return call

    def cancel(self, call: LoopCall) -> bool:
        """Have a call end soon. False: the loop has ended."""
        try:
            self._token.run_sync_soon(self._cancel, call)
        except trio.RunFinishedError:
            return False
        return True

    def _queue(self, call: LoopCall) -> None:
        self._queued.put(call)
        if self._is_waiting:
            return
        try:
            self._token.run_sync_soon(self._begin_queued)
        except trio.RunFinishedError:
            raise UnavailableError(_CLOSED) from None

    def defer(self, function: Callable[[], Awaitable[object]]) -> None:
        """Call a function soon, and ignore its result. Many share one wake-up. It is dropped at `close`."""
        self._deferred.append(function)
        if not self._is_deferring:
            self._is_deferring = True
            with suppress(trio.RunFinishedError):
                self._token.run_sync_soon(trio.lowlevel.spawn_system_task, self._run_deferred)

    async def _run_deferred(self) -> None:
        await trio.sleep(DEFERRED_S)
        self._is_deferring = False
        self._begin(LoopCall(self._call_deferred, (), lambda: None))

    async def _call_deferred(self) -> None:
        while self._deferred:
            with suppress(Exception):
                await self._deferred.popleft()()

    def _ask_to_close(self) -> None:
        with suppress(trio.RunFinishedError, AttributeError):  # it has ended, or has not begun
            self._token.run_sync_soon(self._closing.set)

    def close(self) -> None:
        """Cancel running calls, leave the context, and end the thread. Raises what leaving raises, once."""
        self._ask_to_close()
        self._thread.join()
        error, self._error = self._error, None
        if error is not None:
            raise error
