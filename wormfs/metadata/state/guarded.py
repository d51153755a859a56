"""Keeps the live state from waiting for a disk that hangs (log/disk_guard.py).

Statements run in the event loop. They write nothing before the commit, which a helper thread makes. They read
only from the page cache; a helper reads what is not there.
"""

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

from wormfs.metadata import page_checksums
from wormfs.metadata.log.disk_guard import DiskGuard, DiskHangError, touch
from wormfs.metadata.state.files import discard
from wormfs.metadata.state.sqlite_state import SqliteState

_DIRTY_PAGES_MAX = 60_000


def prepare(state: SqliteState) -> None:
    """For a state that becomes the live one."""
    state.connection.execute(f"PRAGMA cache_spill={_DIRTY_PAGES_MAX}")


def write(guard: DiskGuard, disk: Path, state: SqliteState, change: Callable[[], None]) -> None:
    """Commit, or change the state's files in another way. After DiskHangError the state must not be used."""

    def in_helper() -> None:
        # SQLite also writes to a mapped file. A page fault on a frozen disk can hold up the whole process.
        touch(disk)
        change()
        state.connection.execute("PRAGMA schema_version").fetchall()  # the first read writes there, too

    guard.call(disk, in_helper if guard.others(disk) else change)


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
    """From now on this thread's statements fail when they need a page from this disk, and the disk hangs."""
    if page_checksums.VFS is not None and guard.others(disk):
        from wormfs.metadata import native_pages  # noqa: PLC0415 - missing without a compiler

        native_pages.read_uncached_with(partial(_read, guard, disk))


def _read(guard: DiskGuard, disk: Path, descriptor: int, length_bytes: int, offset: int) -> bool:
    """Bring a range into the page cache. False: the disk hangs. SQLite meets any other error itself."""
    try:
        if os.fstat(descriptor).st_dev == disk.stat().st_dev:
            guard.call(disk, os.pread, descriptor, length_bytes, offset)
    except DiskHangError:
        return False
    return True
