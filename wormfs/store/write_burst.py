"""Lets deletes wait for the end of a burst of large writes: freeing blocks keeps a disk busy."""

from math import inf
from typing import Final

import trio

LARGE_BYTES: Final = 2 << 20
"""Only rounds of this size count."""
PAUSE_S: Final = 0.25
"""A burst ends with such a pause."""
BURST_MAX_S: Final = 5.0
"""Nothing waits for an older burst, so deletes keep up with writers that never pause."""


class WriteBurst:
    """The current burst of one disk."""

    def __init__(self) -> None:
        self._began_s = self._last_s = -inf

    def wrote(self, size_bytes: int) -> None:
        """A round has ended."""
        if size_bytes >= LARGE_BYTES:
            now_s = trio.current_time()
            if now_s > self._last_s + PAUSE_S:
                self._began_s = now_s
            self._last_s = now_s

    async def wait(self) -> None:
        """Return when the burst is over or old: within BURST_MAX_S."""
        old_s = self._began_s + BURST_MAX_S
        while True:
            until_s = min(self._last_s + PAUSE_S, old_s)
            if until_s <= trio.current_time():
                return
            await trio.sleep_until(until_s)
