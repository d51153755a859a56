"""Brings the names of chunks into the kernel's cache, so that local_blocks.py can open the chunks.

That module must not wait for a disk, so it opens only chunks whose names are cached. Without this one, the
first random read of each chunk would go to the node.
"""

import os
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice

import trio

MISSES_FIRST = 2
NAMES_MAX = 1024
FOLDERS_MAX = 4096


class LocalFolders:
    """Warms the kernel's directory cache for local chunk files.

    It uses one thread for each disk at most, so a disk that hangs holds no more.
    """

    def __init__(self) -> None:
        self._misses = Counter[bytes]()  # by folder, since all its names were looked up
        self._busy_disks: set[str] = set()

    def missed(self, disk_path: str, folders: Sequence[bytes]) -> None:
        """The name of a chunk, which is in one of these folders, was not cached. Returns at once."""
        if len(self._misses) >= FOLDERS_MAX:
            self._misses.clear()
        self._misses.update(folders)
        counts = {folder: self._misses[folder] for folder in folders}
        # Only at powers of two: in a folder with more than NAMES_MAX names the misses go on.
        due = [folder for folder, count in counts.items() if count >= MISSES_FIRST and count.bit_count() == 1]
        if due and disk_path not in self._busy_disks:
            self._busy_disks.add(disk_path)
            trio.lowlevel.start_thread_soon(
                lambda: list(map(self._look_up, due)), lambda _: self._busy_disks.discard(disk_path)
            )

    def _look_up(self, folder: bytes) -> None:
        with suppress(OSError), os.scandir(folder) as entries:
            if len([entry.stat(follow_symlinks=False) for entry in islice(entries, NAMES_MAX)]) < NAMES_MAX:
                self._misses.pop(folder, None)
