"""Lets the stripes of fast writers leave in groups, so a node wakes and syncs once for several chunks."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from wormfs.client.content.window import Window

WAIT_MAX_S = 0.05
"""A slow disk must not hold up stripes that go to other disks."""


class Convoy:
    """While stripes are under way, further ones wait until they fill a third of the window."""

    def __init__(self, window: Window) -> None:
        self._window = window
        self._members = 0  # waiting, or under way
        self._waiting = 0
        self._start = trio.Event()

    @asynccontextmanager
    async def joined(self, size_bytes: int) -> AsyncIterator[None]:
        """The block sends one full stripe. The window learns how long that takes."""
        start, place = self._start, self._waiting
        self._members += 1
        self._waiting += 1
        try:
            self._start_if_due()
            with trio.move_on_after(WAIT_MAX_S):
                await start.wait()
            if not start.is_set():
                self._start_waiting()
            for _ in range(place):  # trio wakes tasks in any order, and a disk lays chunks out as they arrive
                await trio.lowlevel.checkpoint()
            began_s = trio.current_time()
            yield
            self._window.note(trio.current_time() - began_s, size_bytes)
        finally:
            self._members -= 1
            if not start.is_set():
                self._waiting -= 1
            self._start_if_due()

    def _start_if_due(self) -> None:
        if self._waiting >= min(self._window.size // 3, self._members):
            self._start_waiting()

    def _start_waiting(self) -> None:
        self._start.set()
        self._start, self._waiting = trio.Event(), 0
