"""Time limits for threads that hold when the wall clock jumps.

A Python that was built for old C libraries, as conda-forge's is, times all waits of `threading` by the wall
clock. A jump forward ends them at once, and a jump back makes them longer by as much.
"""

import ctypes
import errno
import threading
import time
from collections.abc import Callable

_libc = ctypes.CDLL(None, use_errno=True)
_libc_with_gil = ctypes.PyDLL(None)  # for calls that never wait
_Semaphore = ctypes.c_long * 4  # sem_t
_Time = ctypes.c_long * 2  # struct timespec


class Latch:
    """A threading.Event that cannot be cleared, and whose waits are timed by the monotonic clock."""

    __slots__ = ("_semaphore", "is_set")

    def __init__(self) -> None:
        self.is_set = False
        self._semaphore = _Semaphore()
        _libc_with_gil.sem_init(self._semaphore, 0, 0)

    def set(self) -> None:
        """End all waits, now and later."""
        self.is_set = True
        _libc_with_gil.sem_post(self._semaphore)

    def wait(self, limit_s: float | None = None) -> bool:
        """Wait until the latch is set. Returns False if `limit_s` has passed before."""
        until = None if limit_s is None else _Time(*divmod(time.monotonic_ns() + int(limit_s * 1e9), 10**9))
        while not self.is_set:
            if until is None:
                failed = _libc.sem_wait(self._semaphore)
            else:
                failed = _libc.sem_clockwait(self._semaphore, time.CLOCK_MONOTONIC, until)
            if not failed:
                _libc_with_gil.sem_post(self._semaphore)  # for the next thread that waits
            elif ctypes.get_errno() != errno.EINTR:
                break
        return self.is_set


def call_after(delay_s: float, function: Callable[[], object], *, unless: Latch) -> None:
    """Have a new thread call a function after the delay, unless the latch is set by then."""
    start_thread(lambda: unless.wait(delay_s) or function())


def start_thread(function: Callable[[], object], name: str | None = None) -> Latch:
    """Call a function in a thread that does not keep the process alive. The latch is set when it ends."""
    ended = Latch()

    def run() -> None:
        try:
            function()
        finally:
            ended.set()

    threading.Thread(target=run, name=name, daemon=True).start()
    return ended
