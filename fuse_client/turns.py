"""Makes pyfuse3's workers wait for the FUSE device with fewer system calls and task switches.

Before each request, pyfuse3 takes a trio.Lock and calls trio.lowlevel.wait_readable. That costs two passes of
trio's scheduler, an epoll_ctl and an epoll_wait, even if requests are queued already: under load, a sixth of
the mount's processor time. So pyfuse3 gets the lock and the wait of this module instead:

- a worker reads a queued request at once, without a task switch, for up to TURN_S;
- a worker that releases the lock wakes one other worker at most, and may take the lock again first. So a
  worker continues if its handler did not wait, and the woken worker reads while a handler waits;
- while no other task has work, a worker waits for the next request without a task switch.
"""

import select
from collections import deque
from collections.abc import Callable
from functools import cache
from time import perf_counter
from types import TracebackType
from typing import Any

import outcome
import trio

from fuse_client import interrupts, native
from wormfs.system.event_loop import WaitInPlace

TURN_S = 0.001
"""A worker takes requests for pyfuse3 for this long. Then other tasks run, which may send replies."""
_WAIT_US = 120
"""Most programs send their next request within this time. Waiting here saves a pass of trio's scheduler.
A wait of 500 us gained nothing."""
repeated: list[bytes] = []
"""Requests from the journal, which the extension serves before those of the device."""
before_tasks: list[Callable[[], None]] = []
"""These are called when the extension stops answering requests at once, and other tasks get to run."""


class TurnLock:
    """A lock that may be taken out of turn; only for workers that are all alike. Cancellation is kept."""

    def __init__(self) -> None:
        self._held = False
        self._waking = False  # a worker was woken, and has not run yet
        self._waiting: deque[trio.lowlevel.Task] = deque()

    async def __aenter__(self) -> None:
        park = self._waiting.append
        while self._held:
            task = trio.lowlevel.current_task()
            park(task)

            def abort(_: object, task: trio.lowlevel.Task = task) -> trio.lowlevel.Abort:
                self._waiting.remove(task)
                return trio.lowlevel.Abort.SUCCEEDED

            await trio.lowlevel.wait_task_rescheduled(abort)
            self._waking = False
            park = self._waiting.appendleft  # woken in vain, it comes first again
        self._held = True

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._held = False
        if self._waiting and not self._waking:
            self._waking = True
            trio.lowlevel.reschedule(self._waiting.popleft(), outcome.Value(None))


def is_readable(descriptor: int) -> bool:
    """Whether a read would not block."""
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(0))


def is_queued(descriptor: int) -> bool:
    """Whether the kernel has sent a request that no handler has seen yet."""
    return has_more() or is_readable(descriptor) or bool(native.requests and native.requests.is_queued())


def stop_reading() -> None:
    """Call this before the device is closed, or another process reads it: a thread may be waiting there."""
    if native.requests is not None:
        native.requests.stop_thread()


def others_wait() -> bool:
    """Whether the mount has other requests than the one that it answers at once. Needs the extension."""
    return interrupts.is_any_running() or native.requests.is_queued()


def serve_again(request: bytes) -> None:
    """Give pyfuse3 a request that the data threads have not answered."""
    native.requests.serve_again(request)
    trio.lowlevel.notify_closing(native.requests.descriptor())  # it stays open; this wakes the worker


def has_more() -> bool:
    """Whether the extension has requests that are not the device's."""
    return bool(repeated) or (native.requests is not None and native.requests.has_failed_requests())


class _QuickRequests:
    """Lets the extension answer requests. It waits for more while the mount has nothing else to do."""

    def __init__(self) -> None:
        self._wait_for = cache(WaitInPlace)

    def serve(self, descriptor: int) -> bool:
        """True: there is a request for pyfuse3. False: the event loop must go on."""
        is_busy = interrupts.is_any_running()
        while not (is_there := native.requests.read(descriptor, 0 if is_busy else _WAIT_US)):
            if is_busy or has_more() or not self._wait_for(native.requests.descriptor()).wait():
                break
        for each in before_tasks:
            each()
        return is_there


class _Lowlevel:
    """trio.lowlevel with another wait_readable. `is_there(descriptor)`: whether pyfuse3 has a request.

    `signal()`: a descriptor to wait for instead of the device, or -1.
    """

    def __init__(self, is_there: Callable[[int], bool], signal: Callable[[], int] = lambda: -1) -> None:
        self._is_there = is_there
        self._signal = signal
        self._turn_began = 0.0

    def __getattr__(self, name: str) -> Any:
        return getattr(trio.lowlevel, name)

    def _awaited(self, descriptor: int) -> int:
        return signal if (signal := self._signal()) >= 0 else descriptor

    def notify_closing(self, descriptor: int) -> None:
        """pyfuse3 ends its workers in this way."""
        trio.lowlevel.notify_closing(self._awaited(descriptor))

    async def wait_readable(self, descriptor: int) -> None:
        """Raises as trio's."""
        if perf_counter() - self._turn_began < TURN_S and self._is_there(descriptor):
            return
        while True:
            if not has_more():
                try:
                    await trio.lowlevel.wait_readable(self._awaited(descriptor))
                except trio.ClosedResourceError:
                    if not has_more():  # else `serve_again` has woken this task
                        raise
            self._turn_began = perf_counter()
            # Check again: if the caller was killed, the kernel has removed its request. Then a read(2) of
            # pyfuse3 would block the whole process until another request comes.
            if self._is_there(descriptor):
                return


def lowlevel() -> object:
    """What pyfuse3 gets in the place of trio.lowlevel (libfuse.py)."""
    if native.requests is None:
        return _Lowlevel(is_readable)
    return _Lowlevel(_QuickRequests().serve, native.requests.descriptor)
