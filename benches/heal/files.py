"""The files that are healed, and the user who works meanwhile. The same for every system."""

import multiprocessing
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path
from random import Random

from benches.programs import BenchError

LARGE_BYTES, LARGE_COUNT = 1 << 20, 2048
SMALL_BYTES, SMALL_COUNT = 16 << 10, 20_000
_IN_FOLDER = 500
_OWN_FILES = 8
_THREADS = 8


@cache
def _noise() -> bytes:
    return Random(0).randbytes(2 * LARGE_BYTES)


@dataclass(frozen=True, slots=True)
class File:
    """Its content follows from its number, and is that of no other file."""

    folder: str
    number: int
    size_bytes: int

    @property
    def name(self) -> str:
        """The path from the root."""
        return f"{self.folder}/{self.number}"

    @property
    def content(self) -> bytes:
        return _noise()[self.number * 31 % LARGE_BYTES :][: self.size_bytes]

    def write(self, mount: Path) -> None:
        """Write it from its start, and sync it."""
        with open(os.open(mount / self.name, os.O_WRONLY | os.O_CREAT), "wb") as file:
            file.write(self.content)
            file.flush()
            os.fsync(file.fileno())

    def check(self, mount: Path) -> None:
        """Read it without the kernel's cache. Raises BenchError, OSError."""
        with (mount / self.name).open("rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            if file.readall() != self.content:
                raise BenchError(f"{mount / self.name} has wrong bytes")


def files_of(scale: float) -> tuple[list[File], list[File]]:
    """The large files and the small ones."""
    large = [File(f"large-{at // _IN_FOLDER}", at, LARGE_BYTES) for at in range(round(LARGE_COUNT * scale))]
    small = [File(f"small-{at // _IN_FOLDER}", at, SMALL_BYTES) for at in range(round(SMALL_COUNT * scale))]
    return large, small


def write_all(mount: Path, files: list[File]) -> None:
    for folder in {file.folder for file in files}:
        (mount / folder).mkdir()
    with ThreadPoolExecutor(_THREADS) as threads:
        list(threads.map(lambda file: file.write(mount), files))


def check_all(mount: Path, files: list[File]) -> None:
    """Raises BenchError, OSError."""
    with ThreadPoolExecutor(_THREADS) as threads:
        list(threads.map(lambda file: file.check(mount), files))


def _work(mount: Path, scale: float, rounds: Synchronized[int]) -> None:
    os.setsid()  # as the daemons: Linux divides the processors between sessions
    (large, small), random = files_of(scale), Random(1)
    (mount / "own").mkdir()
    while True:
        random.choice(large).check(mount)
        random.choice(small).check(mount)
        File("own", rounds.value % _OWN_FILES, LARGE_BYTES).write(mount)
        File("own", _OWN_FILES + rounds.value % _OWN_FILES, SMALL_BYTES).write(mount)
        rounds.value += 1


class User:
    """A program that never pauses. In each round it reads a file of each size, and writes and syncs one."""

    def __init__(self, rounds: Synchronized[int]) -> None:
        self._rounds = rounds
        self._since = (time.monotonic(), 0)

    def rate(self) -> float:
        """Rounds a second since the last call."""
        (then_s, then), self._since = self._since, (time.monotonic(), self._rounds.value)
        return (self._since[1] - then) / (self._since[0] - then_s)


@contextmanager
def working_user(mount: Path, scale: float) -> Iterator[User]:
    """The user, in a process of its own. Raises BenchError if one of its calls has failed."""
    processes = multiprocessing.get_context("spawn")
    rounds = processes.Value("q", 0)
    process = processes.Process(target=_work, args=(mount, scale, rounds))
    process.start()
    try:
        yield User(rounds)
        if not process.is_alive():
            raise BenchError("the user's program failed")
    finally:
        process.kill()
        process.join()
