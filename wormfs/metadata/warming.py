"""Keeps the live state in memory: its hot pages in SQLite's cache, and its files in the kernel's.

A spinning disk reads 400 pages in a row in the time of one seek. So when samples show that the kernel has
dropped parts of the files, a thread reads them from their start. Followers do that, too: they apply changes
all over the state, and may be master at any moment. Commits also need it, because they overwrite parts of
pages in the write-ahead log and in the checksums.
"""

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import trio

from wormfs.metadata.page_checksums import sums_path, wal_path
from wormfs.system.cores import usable_memory_bytes
from wormfs.system.linux import pread_nowait

CACHE_MIN_BYTES, CACHE_MAX_BYTES = 16 << 20, 1 << 30
CACHE_SHARE = 256
"""By default SQLite's cache takes one part in so many of the memory."""
WARM_SHARE = 4
"""No more than one part in so many of the memory is read ahead."""
SAMPLES = 16
_READ_BYTES = 1 << 20
_chosen_cache_bytes = [0]


def choose_cache_bytes(length_bytes: int) -> None:
    """Set the cache of each state that this process makes live from now on. 0: by the memory."""
    _chosen_cache_bytes[0] = length_bytes


def cache_bytes() -> int:
    """The size of SQLite's cache for a live state."""
    by_memory = min(max(usable_memory_bytes() // CACHE_SHARE, CACHE_MIN_BYTES), CACHE_MAX_BYTES)
    return _chosen_cache_bytes[0] or by_memory


def open_descriptors(database: Path) -> dict[int, Path]:
    """SQLite's own descriptors of a database's files, one for each. Closing another would release its locks.

    The files that commits need come first.
    """
    found: dict[Path, int] = {}
    with suppress(OSError):
        wanted = [each.resolve() for each in (sums_path(database), wal_path(database), database)]
        for link in Path("/proc/self/fd").iterdir():
            with suppress(OSError):
                found.setdefault(link.readlink(), int(link.name))
        return {found[path]: path for path in wanted if path in found}
    return {}


class Warmer:
    """Reads the files of a state ahead when they are not in memory."""

    def __init__(self) -> None:
        self._limit_bytes = usable_memory_bytes() // WARM_SHARE
        self._database: Path | None = None
        self._descriptors: dict[int, Path] = {}
        self._rest_until_s = 0.0
        self._rounds = 0

    async def warm(self, database: Path) -> None:
        """One round, in a thread."""
        await trio.to_thread.run_sync(self._warm, database, abandon_on_cancel=True)

    def _warm(self, database: Path) -> None:
        began_s = time.monotonic()
        if began_s < self._rest_until_s:
            return
        self._rounds += 1
        with suppress(OSError):  # the state is being replaced, or its file system cannot tell what is cached
            for descriptor, length_bytes in self._files(database):
                if not self._is_cached(descriptor, length_bytes):
                    buffer = bytearray(_READ_BYTES)
                    for offset in range(0, length_bytes, _READ_BYTES):
                        os.preadv(descriptor, [buffer], offset)
        # If the kernel needs the memory, it drops the pages again: the disk must not be busy with that alone.
        self._rest_until_s = began_s + 10 * (time.monotonic() - began_s)

    def _files(self, database: Path) -> Iterator[tuple[int, int]]:
        """Descriptors, and how much of each file to keep in memory."""
        known, self._database = self._database, None
        with suppress(OSError):
            links = {each: Path(f"/proc/self/fd/{each}").readlink() for each in self._descriptors}
            if known == database and links and links == self._descriptors:
                self._database = database
        if self._database is None:
            self._database, self._descriptors = database, open_descriptors(database)
        left_bytes = self._limit_bytes
        for descriptor in self._descriptors:
            length_bytes = min(os.fstat(descriptor).st_size, left_bytes)
            left_bytes -= length_bytes
            yield descriptor, length_bytes

    def _is_cached(self, descriptor: int, length_bytes: int) -> bool:
        """Look at evenly spread bytes; in each round at others."""
        step = length_bytes // SAMPLES + 1
        try:
            for offset in range(self._rounds * 1_000_003 % step, length_bytes, step):
                pread_nowait(descriptor, bytearray(1), offset)
        except BlockingIOError:
            return False
        return True
