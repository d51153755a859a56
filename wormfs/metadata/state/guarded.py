"""Keeps the live state from waiting for a disk that hangs (log/disk_guard.py).

Statements run in the event loop. They write nothing before the commit, which a helper thread makes. They read
only from the page cache; a thread reads what is not there (warming.py).
"""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from wormfs.metadata import page_checksums
from wormfs.metadata.log.disk_guard import DiskGuard, DiskHangError, touch
from wormfs.metadata.state.files import discard, read_once
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.metadata.warming import ColdPage, cache_bytes, misses

FETCH_BYTES = 256 << 10
"""So much around a page is fetched with it. A spinning disk needs a sixth of a seek's time for that."""
FETCHES_MAX = 256
"""For one request. Its further pages are read by the event loop."""
_FETCHING_THREADS = 4
_READ, _FAIL, _INTERRUPT = True, False, None  # see native_pages.pyi
_DIRTY_PAGES_MAX = 60_000


def prepare(state: SqliteState) -> None:
    """For a state that becomes the live one."""
    state.connection.execute(f"PRAGMA cache_size=-{cache_bytes() >> 10}")
    state.connection.execute(f"PRAGMA cache_spill={_DIRTY_PAGES_MAX}")


def write(guard: DiskGuard, disk: Path, state: SqliteState, change: Callable[[], None]) -> None:
    """Commit, or change the state's files in another way. After DiskHangError the state must not be used."""

    def in_helper() -> None:
        _touch_if_guarded(guard, disk)
        change()
        read_once(state)

    guard.call(disk, in_helper if guard.others(disk) else change)


async def commit_apart(
    guard: DiskGuard, disk: Path, state: SqliteState, then: Callable[[], None] | None
) -> None:
    """Commit, and call `then`, while the event loop goes on. After an error the state must not be used."""
    is_open = state.connection.in_transaction
    if is_open:
        state.flush()
    state.size()  # for those who ask meanwhile

    def change() -> None:
        _touch_if_guarded(guard, disk)
        if is_open:
            state.commit_flushed()
        if then is not None:
            then()
        read_once(state)

    await state.background.run(partial(guard.call, disk), change)


def _touch_if_guarded(guard: DiskGuard, disk: Path) -> None:
    """SQLite also writes to a mapped file. A page fault on a frozen disk can hold up the whole process."""
    if guard.others(disk):
        touch(disk)


def close(guard: DiskGuard, disk: Path, state: SqliteState) -> bool:
    """False: the disk hangs, and the state is abandoned."""
    try:
        guard.call(disk, touch, disk)  # SQLite removes files under a lock that all its connections need
        guard.call(disk, state.close)
    except DiskHangError:
        abandon(guard, disk, state)
        return False
    return True


def abandon(guard: DiskGuard, disk: Path, state: SqliteState) -> None:
    """Close a state in the background, when its disk answers. Its files stay until it is replaced."""
    guard.later(disk, state.close)


def remove(guard: DiskGuard, disk: Path) -> None:
    """Remove a state that another one has replaced; in the background if its disk hangs."""
    try:
        guard.call(disk, discard, [disk])
    except DiskHangError:
        guard.later(disk, partial(discard, [disk]))


def guard_reads(guard: DiskGuard, disk: Path) -> None:
    """From now on this thread notices cold pages. Its statements fail when this disk hangs."""
    if page_checksums.VFS is not None:
        from wormfs.metadata import native_pages  # noqa: PLC0415 - missing without a compiler

        native_pages.read_uncached_with(partial(_on_miss, guard, disk))


def _on_miss(guard: DiskGuard, disk: Path, descriptor: int, length_bytes: int, offset: int) -> bool | None:
    found = os.fstat(descriptor)
    if offset >= found.st_size:
        return _READ
    misses.last_s = time.monotonic()
    if misses.interrupts:
        misses.page = ColdPage(descriptor, offset)
        return _INTERRUPT
    try:
        if guard.others(disk) and found.st_dev == disk.stat().st_dev:
            guard.call(disk, os.pread, descriptor, length_bytes, offset)
    except DiskHangError:
        return _FAIL
    return _READ  # SQLite meets any other error itself


class PageFetcher:
    """Brings cold pages into the kernel's cache, in a few threads."""

    def __init__(self, guard: DiskGuard) -> None:
        self._guard = guard
        self._threads = trio.CapacityLimiter(_FETCHING_THREADS)

    async def fetch_all(self, disk: Path, rehearse: Callable[[], ColdPage | None]) -> None:
        """Fetch the pages that `rehearse` names, until it names none. The request meets any error itself."""
        fetched: set[ColdPage] = set()
        with suppress(OSError):
            while (page := rehearse()) is not None and page not in fetched and len(fetched) < FETCHES_MAX:
                fetched.add(page)
                # SQLite may close the descriptor meanwhile. To read another file instead does no harm.
                start, length_bytes = page.offset - page.offset % FETCH_BYTES, FETCH_BYTES + (8 << 10)
                read = partial(self._guard.call, disk, os.pread, page.descriptor, length_bytes, start)
                await trio.to_thread.run_sync(read, limiter=self._threads, abandon_on_cancel=True)
