"""Measures how long a disk is busy with reads, or with writes, and how much it gets done. Thread safe."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import perf_counter
from typing import NamedTuple


class Usage(NamedTuple):
    """Of one interval."""

    busy_s: float
    """The time with at least one call under way. A call that hangs counts, too."""
    done_s: float
    """The time that a spinning disk needs for the calls that have ended."""


class IoMeter:
    """Adds calls up until `take`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running = 0
        self._counted_s = self._busy_s = self._done_s = 0.0
        self.take_others: Callable[[], tuple[float, float]] = lambda: (0.0, 0.0)
        """As `take`, for the calls of the data threads."""

    @contextmanager
    def timing(self, expected_s: float) -> Iterator[None]:
        """The block is one call, for which a spinning disk needs `expected_s`."""
        with self._lock:
            began_s = self._count()
            self._running += 1
        try:
            yield
        finally:
            with self._lock:
                # What the page cache has answered is no work of the disk.
                self._done_s += min(expected_s, self._count() - began_s)
                self._running -= 1

    def take(self) -> Usage:
        """The usage since the last call."""
        busy_s, done_s = self.take_others()
        with self._lock:
            self._count()
            # The two kinds of calls may overlap, so the sum of their times could make the disk look slow.
            usage = Usage(max(self._busy_s, busy_s), self._done_s + done_s)
            self._busy_s = self._done_s = 0.0
        return usage

    def _count(self) -> float:
        now_s = perf_counter()
        if self._running:
            self._busy_s += now_s - self._counted_s
        self._counted_s = now_s
        return now_s
