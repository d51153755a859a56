"""Lets a node stop without cutting work short: running work is counted, new work is refused."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

import trio

from wormfs.core.errors import UnavailableError


class Drain:
    """Counts the work in flight of one node."""

    def __init__(self) -> None:
        self.stopping = False
        self.on_stop: Callable[[], Awaitable[object]] | None = None
        """Called when the stop begins. It ends the puts of the data threads, which `work` does not count."""
        self._count = 0
        self._idle = trio.Event()

    @contextmanager
    def work(self) -> Iterator[None]:
        """Something that a stop should wait for. Raises UnavailableError once the node is stopping."""
        if self.stopping:
            raise UnavailableError("the node is stopping")
        self._count += 1
        try:
            yield
        finally:
            self._count -= 1
            if self.stopping and not self._count:
                self._idle.set()

    async def finish(self, patience_s: float) -> None:
        """Refuse new work, and wait until running work has ended, at most `patience_s`."""
        self.stopping = True
        with trio.move_on_after(patience_s):
            if self.on_stop is not None:
                await self.on_stop()
            if self._count:
                await self._idle.wait()
