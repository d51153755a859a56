"""One client writes very many small files, one after the other."""

import os
from functools import partial
from pathlib import Path
from random import Random

from benches.endurance.record import TENTHS, Work
from benches.meter import in_threads
from benches.movebench import SmallFiles
from benches.programs import BenchError

_LARGEST_BYTES = 9000
"""With parity and some garbage, a million files then fit into the memory of the modelled disks."""
_STEP_FILES = 10_000
_CHECKED_FILES, _THREADS = 5000, 8


def content_bytes_of(count: int) -> int:
    """The bytes of so many files."""
    return sum(map(SmallFiles(_LARGEST_BYTES).size_bytes, range(count)))


class ManyFiles:
    """Each step writes the next files, and makes them durable."""

    unit = "file/s"

    def __init__(self, writer: Path, reader: Path, count: int) -> None:
        self._writer, self._reader, self._count = writer, reader, count
        self._files = SmallFiles(_LARGEST_BYTES)
        self._content_bytes = 0
        self.steps = TENTHS * max(1, count // (TENTHS * _STEP_FILES))
        self.checked_files = 0

    def prepare(self, step: int) -> None:
        pass

    def work(self, step: int) -> Work:
        numbers = range(self._count * step // self.steps, self._count * (step + 1) // self.steps)
        self._files.write(self._writer, numbers)
        written_bytes = sum(map(self._files.size_bytes, numbers))
        self._content_bytes += written_bytes
        return Work(len(numbers), written_bytes)

    def content_bytes(self) -> int:
        return self._content_bytes

    def check(self) -> None:
        """The other client counts all files, and reads a sample."""
        found = sum(len(os.listdir(folder)) for folder in (self._reader / "moved").iterdir())
        if found != self._count:
            raise BenchError(f"{self._reader} has {found:,} files, but {self._count:,} were written")
        numbers = Random(2).sample(range(self._count), min(_CHECKED_FILES, self._count))
        in_threads(_THREADS, partial(self._files.check, self._reader), numbers)
        self.checked_files += len(numbers)
