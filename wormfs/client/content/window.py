"""Limits the stripes in flight, and lets those of fast writers leave in groups.

Many stripes keep fast disks busy; on a slow link they would miss their deadlines. For a group, a node wakes
and syncs once.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio

LEAST = 3


WAIT_MAX_S = 0.05
"""A slow disk must not hold up stripes that go to other disks."""


class Window:
    """`size` grows by one with each stripe that takes less than `slow_s`, and is halved by a slower one.

    It shrinks by one while a whole stripe waits for the link, because more would only delay each fsync.
    """

    def __init__(self, most: int, most_bytes: int, slow_s: float) -> None:
        """`most_bytes` limits only the growth."""
        self._most = most
        self._most_bytes = most_bytes
        self._slow_s = slow_s
        self.size = min(LEAST, most)
        self._taken = 0
        self._waiting = trio.lowlevel.ParkingLot()

    @property
    def is_used(self) -> bool:
        """Whether a stripe is in flight."""
        return self._taken > 0

    def note(self, took_s: float, stripe_size_bytes: int, backlog_bytes: int = 0) -> None:
        """A full stripe has arrived, or has failed. `backlog_bytes` wait for the link."""
        step = 1 if backlog_bytes < stripe_size_bytes else -1
        wanted = self.size + step if took_s < self._slow_s else self.size // 2
        self.size = min(self._most, max(LEAST, min(wanted, self._most_bytes // stripe_size_bytes)))

    async def acquire(self) -> None:
        """Wait for one of `size` places, in turn."""
        await trio.lowlevel.checkpoint()
        if not self.acquire_now():
            await self._waiting.park()

    def acquire_now(self) -> bool:
        """Take a place, if one is free and nobody waits."""
        is_free = self._taken < self.size and not self._waiting
        self._taken += is_free
        return is_free

    async def __aenter__(self) -> None:
        await self.acquire()

    async def __aexit__(self, *_: object) -> None:
        self.release()

    def release(self) -> None:
        """Give a place back."""
        self._taken -= 1
        self._taken += len(self._waiting.unpark(count=max(0, self.size - self._taken)))


class Convoy:
    """While stripes are under way, further ones wait until they fill a third of the window."""

    def __init__(self, window: Window, backlog_bytes: Callable[[], int] = int) -> None:
        self._window = window
        self._backlog_bytes = backlog_bytes
        self._members = 0  # waiting, or under way
        self._waiting = trio.lowlevel.ParkingLot()
        self._leaving = trio.lowlevel.ParkingLot()

    @asynccontextmanager
    async def joined(self, size_bytes: int) -> AsyncIterator[None]:
        """The block sends one full stripe. The window learns how long that takes."""
        self._members += 1
        try:
            await self._wait_for_group()
            # Each wakes the next: trio runs tasks in any order, and a disk lays chunks out as they arrive.
            self._leaving.unpark()
            began_s = trio.current_time()
            yield
            self._window.note(trio.current_time() - began_s, size_bytes, self._backlog_bytes())
        finally:
            self._members -= 1
            if self._waiting and self._is_group(len(self._waiting)):
                self._start_waiting()

    async def _wait_for_group(self) -> None:
        if not self._is_group(len(self._waiting) + 1):
            with trio.move_on_after(WAIT_MAX_S) as limit:
                await self._waiting.park()
            if limit.cancelled_caught:
                self._waiting.repark_all(self._leaving)
        elif self._waiting:
            self._start_waiting()
            await self._leaving.park()

    def _is_group(self, count: int) -> bool:
        return count >= min(self._window.size // 3, self._members)

    def _start_waiting(self) -> None:
        self._waiting.repark_all(self._leaving)
        self._leaving.unpark()
