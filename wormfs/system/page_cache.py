"""Keeps files in the page cache. A spinning disk reads 400 pages in a row in the time of one seek."""

import os
import time
from collections.abc import Iterable
from contextlib import suppress

from wormfs.system.cores import usable_memory_bytes
from wormfs.system.linux import pread_nowait

MEMORY_SHARE = 4
"""Of one database, no more than one part in so many of the memory is read ahead."""
SAMPLES = 16
_READ_BYTES = 1 << 20


class ReadAhead:
    """Reads files from their start when samples show that the kernel has dropped parts of them."""

    def __init__(self) -> None:
        self._limit_bytes = usable_memory_bytes() // MEMORY_SHARE
        self._rest_until_s = 0.0
        self._rounds = 0

    def look(self, descriptors: Iterable[int]) -> None:
        """One round, which blocks. If the memory does not take all files, the first ones are kept."""
        began_s = time.monotonic()
        if began_s < self._rest_until_s:
            return
        self._rounds += 1
        left_bytes = self._limit_bytes
        with suppress(OSError):  # a file is being replaced, or its file system cannot tell what is cached
            for descriptor in descriptors:
                length_bytes = min(os.fstat(descriptor).st_size, left_bytes)
                left_bytes -= length_bytes
                if not self._is_cached(descriptor, length_bytes):
                    buffer = bytearray(_READ_BYTES)
                    for offset in range(0, length_bytes, _READ_BYTES):
                        os.preadv(descriptor, [buffer], offset)
        # If the kernel needs the memory, it drops the pages again: the disk must not be busy with that alone.
        self._rest_until_s = began_s + 10 * (time.monotonic() - began_s)

    def _is_cached(self, descriptor: int, length_bytes: int) -> bool:
        """Look at evenly spread bytes; in each round at others."""
        step = length_bytes // SAMPLES + 1
        try:
            for offset in range(self._rounds * 1_000_003 % step, length_bytes, step):
                pread_nowait(descriptor, bytearray(1), offset)
        except BlockingIOError:
            return False
        return True
