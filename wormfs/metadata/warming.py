"""Keeps the live state in memory: its hot pages in SQLite's cache, and its files in the kernel's.

Followers do that, too: they apply changes all over the state, and may be master at any moment. Commits also
need it, because they overwrite parts of pages in the write-ahead log and in the checksums.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import trio

from wormfs.metadata.page_checksums import sums_path, wal_path
from wormfs.system.cores import usable_memory_bytes
from wormfs.system.page_cache import ReadAhead

CACHE_MIN_BYTES, CACHE_MAX_BYTES = 16 << 20, 1 << 30
CACHE_SHARE = 256
"""By default SQLite's cache takes one part in so many of the memory."""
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
        self._database: Path | None = None
        self._descriptors: dict[int, Path] = {}
        self._ahead = ReadAhead()

    async def warm(self, database: Path) -> None:
        """One round, in a thread."""
        await trio.to_thread.run_sync(self._ahead.look, self._files(database), abandon_on_cancel=True)

    def _files(self, database: Path) -> Iterator[int]:
        """Their descriptors. It is a generator, so the thread does this work, too."""
        known, self._database = self._database, None
        with suppress(OSError):
            links = {each: Path(f"/proc/self/fd/{each}").readlink() for each in self._descriptors}
            if known == database and links and links == self._descriptors:
                self._database = database
        if self._database is None:
            self._database, self._descriptors = database, open_descriptors(database)
        yield from self._descriptors
