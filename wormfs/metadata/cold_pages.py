"""Keeps the event loop from waiting for pages of the state that are not in memory.

The loop's statements read without waiting (state/guarded.py), so they notice a page that is not cached. For a
while after that the state counts as *cold*, and requests are *rehearsed*: their queries are interrupted at
each such page, and repeated when a thread has fetched it. The request itself then finds its pages in memory.
"""

import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from typing import NamedTuple

COLD_S = 10.0


class ColdPage(NamedTuple):
    """Where a query was interrupted."""

    descriptor: int
    offset: int


class _Misses(threading.local):
    """What the statements of this thread have met."""

    interrupts = False
    last_s = -inf
    page: ColdPage | None = None

    @contextmanager
    def uninterrupted(self) -> Iterator[None]:
        """For work that cannot be repeated, and for statements that write: SQLite would roll back."""
        before, self.interrupts = self.interrupts, False
        try:
            yield
        finally:
            self.interrupts = before


misses = _Misses()


def is_cold() -> bool:
    """Whether this thread has lately needed a page that was not in memory."""
    return time.monotonic() < misses.last_s + COLD_S


def first_cold_page(queries: Callable[[], object]) -> ColdPage | None:
    """Run queries up to the first page that is not in memory. Raises their other errors."""
    misses.interrupts, misses.page = True, None
    try:
        queries()
    except sqlite3.OperationalError as error:
        if getattr(error, "sqlite_errorcode", 0) != sqlite3.SQLITE_INTERRUPT:
            raise
    finally:
        misses.interrupts = False
    return misses.page
