"""Temp files that are allocated ahead, so that the next chunks of a long file lie side by side. Thread safe.

A file system gives out blocks in the order in which it is asked. Without this, the chunks of files that are
written at the same time would alternate on the disk, and a reader of one would seek for each.
"""

import itertools
import os
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import Final

from wormfs.codec.chunk_format import ChunkHeader

RUN_MAX_BYTES: Final = 16 << 20
FILES_MAX: Final = 32
IDLE_S: Final = 10.0
"""Then a file's unused temp files are deleted."""
_RUN_CHUNKS_MAX: Final = 16
FIRST_STRIPE: Final = 3
"""Shorter files get no run. Later runs are twice as long as the file so far: little is allocated in vain."""


@dataclass(slots=True)
class _Runs:
    """Of one file."""

    length_bytes: int
    used_s: float = 0.0
    end_index: int = 0  # the first stripe behind them
    paths: dict[int, str] = field(default_factory=dict)  # by stripe index


class ReservedRuns:
    """The runs of one disk, in its folder for temp files."""

    def __init__(self, folder: str) -> None:
        self._folder = folder
        self._names = itertools.count()
        self._lock = threading.Lock()
        self._files: dict[int, _Runs] = {}

    def take(self, header: ChunkHeader) -> str:
        """The temp file for a chunk of a file's own stripe, with the right length. Empty if there is none."""
        index, length_bytes = header.stripe_index, header.header_bytes + header.chunk_length_bytes
        with self._lock:
            runs = self._files.get(header.file)
            if runs is None:
                is_full = header.stripe_length_bytes >= header.stripe_size_bytes and not header.compressed
                if index < FIRST_STRIPE or not is_full or len(self._files) >= FILES_MAX:
                    return ""
                start = FIRST_STRIPE if index < 2 * FIRST_STRIPE else index  # chunks arrive out of order
                runs = self._files[header.file] = _Runs(length_bytes, end_index=start)
            if length_bytes != runs.length_bytes:
                return ""
            runs.used_s = monotonic()
            if index >= runs.end_index:
                self._extend(runs, index)
            return runs.paths.pop(index, "")

    def _extend(self, runs: _Runs, index: int) -> None:
        count = min(2 * index + 2, _RUN_CHUNKS_MAX, -(-RUN_MAX_BYTES // runs.length_bytes))
        _delete([runs.paths.pop(old) for old in list(runs.paths) if old < index - count // 2])
        if index - runs.end_index >= count // 2:  # random writes, or the file comes back to this disk
            runs.end_index = index + 1
            return
        for each in range(runs.end_index, runs.end_index + count):
            path = f"{self._folder}/run-{next(self._names):x}"
            try:
                with open(path, "xb", 0, opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
                    os.posix_fallocate(file.fileno(), 0, runs.length_bytes)
            except OSError:  # the chunk's own write will report it
                _delete([path])
                break
            runs.paths[each] = path
        runs.end_index += count

    def expire(self) -> None:
        """Delete the temp files of files that no longer grow."""
        if not self._lock.acquire(blocking=False):  # a busy disk must not look like a hanging one
            return
        try:
            idle = [file for file, runs in self._files.items() if monotonic() >= runs.used_s + IDLE_S]
            paths = [path for file in idle for path in self._files.pop(file).paths.values()]
        finally:
            self._lock.release()
        _delete(paths)


def _delete(paths: list[str]) -> None:
    for path in paths:
        with suppress(OSError):
            os.unlink(path)
