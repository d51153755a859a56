"""Programs on the mounts, which time each system call and check each byte that they read."""

import multiprocessing
import os
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from multiprocessing.connection import Connection
from pathlib import Path
from random import Random
from typing import TypeVar

from tests.storm.model import BrokenPromiseError

_BLOCK_BYTES = 1 << 20
_BLOCKS = 16  # of a large file
_OLD_FILES = 4
_SMALL_BYTES = 3000
_NOISE = Random(0).randbytes(2 * _BLOCK_BYTES)
_END_S = 120.0
_Result = TypeVar("_Result")


def _content(file: int, block: int, length_bytes: int = _BLOCK_BYTES) -> bytes:
    start = (file * _BLOCKS + block) % _BLOCK_BYTES
    return _NOISE[start : start + length_bytes]


class Program:
    """Repeats one step, which handles one file. `kind` is one of KINDS."""

    KINDS = ("write", "read", "small")

    def __init__(self, kind: str, mount: Path) -> None:
        self.kind = kind
        self.errors: list[str] = []
        self.wrong: list[Path] = []
        self.longest = 0.0, ""  # the seconds of the longest call, and what it was
        self._mount = mount
        self._folder = f"{kind}-{mount.name}"
        self._steps: list[tuple[float, float]] = []  # begin and end of those that worked
        self._synced: dict[str, tuple[int, int, int]] = {}  # name -> file, blocks, length of each
        (mount / self._folder).mkdir(exist_ok=True)
        for file in range(_OLD_FILES if kind == "read" else 0):
            self._write(str(file), file, _BLOCKS, _BLOCK_BYTES)

    def rate(self, from_s: float, to_s: float) -> float:
        """MB, or small files, each second. A step counts by its part within these times."""
        parts = ((min(end, to_s) - max(begin, from_s)) / (end - begin) for begin, end in self._steps)
        size = 1 if self.kind == "small" else _BLOCKS * _BLOCK_BYTES / 1e6
        return size * sum(part for part in parts if part > 0) / (to_s - from_s)

    def run(self, ended: threading.Event, step_s: float) -> None:
        """`step_s`: the least time for a large file, or for ten small ones."""
        for file in count():
            began_s = time.monotonic()
            try:
                self._step(file)
                self._steps.append((began_s, time.monotonic()))
            except OSError as error:
                self.errors.append(f"{time.strftime('%X')} {self._folder}: {error.strerror}")
                ended.wait(0.1)
            if ended.wait(began_s + step_s / (10 if self.kind == "small" else 1) - time.monotonic()):
                return

    def verify(self, mount: Path) -> None:
        """Read all synced files through another mount. Raises BrokenPromiseError."""
        try:
            for name in self._synced:
                self._read(mount, name)
        except OSError as error:
            raise BrokenPromiseError(f"a synced file of {self._folder} cannot be read: {error}") from error
        if self.wrong:
            raise BrokenPromiseError(f"{self.wrong[0]} had wrong bytes")

    def _step(self, file: int) -> None:
        if self.kind == "read":
            self._read(self._mount, str(file % _OLD_FILES))
        elif self.kind == "write":
            self._write(str(file % 2), file, _BLOCKS, _BLOCK_BYTES)
        else:
            self._write(str(file % 100), file, 1, _SMALL_BYTES)

    def _write(self, name: str, file: int, blocks: int, length_bytes: int) -> None:
        path = self._mount / self._folder / name
        self._synced.pop(name, None)
        self._timed(path.unlink, True)
        with self._opened(path, os.O_WRONLY | os.O_CREAT) as descriptor:
            for block in range(blocks):
                self._timed(os.write, descriptor, _content(file, block, length_bytes))
            self._timed(os.fsync, descriptor)
        self._synced[name] = file, blocks, length_bytes

    def _read(self, mount: Path, name: str) -> None:
        path, (file, blocks, length_bytes) = mount / self._folder / name, self._synced[name]
        with self._opened(path, os.O_RDONLY) as descriptor:
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
            for block in range(blocks):
                rest = _content(file, block, length_bytes)
                while rest:  # a read ends early before a page that gives an error
                    data = self._timed(os.read, descriptor, len(rest))
                    if not data or not rest.startswith(data):
                        self.wrong.append(path)
                        return
                    rest = rest[len(data) :]

    @contextmanager
    def _opened(self, path: Path, flags: int) -> Iterator[int]:
        descriptor = self._timed(os.open, path, flags)
        try:
            yield descriptor
        finally:
            self._timed(os.close, descriptor)

    def _timed(self, call: Callable[..., _Result], *arguments: object) -> _Result:
        began_s = time.monotonic()
        try:
            return call(*arguments)
        finally:
            if (took_s := time.monotonic() - began_s) > self.longest[0]:
                self.longest = took_s, f"{call.__name__} on {self._mount.name}, until {time.strftime('%X')}"


def _run_all(programs: Sequence[Program], step_s: float, parent: Connection) -> None:
    ended = threading.Event()
    threads = [threading.Thread(target=each.run, args=(ended, step_s), daemon=True) for each in programs]
    for thread in threads:
        thread.start()
    parent.send("started")
    parent.recv()
    ended.set()
    for thread in threads:
        thread.join()
    parent.send(programs)


@contextmanager
def working(mounts: Sequence[Path], step_s: float) -> Iterator[list[Program]]:
    """Run a program of each kind on each mount. They have their figures after the block.

    They get a process of their own. A command that this one starts would inherit their files, and all
    threads would wait while it flushes them. Raises BrokenPromiseError if a program does not end.
    """
    programs = [Program(kind, mount) for mount in mounts for kind in Program.KINDS]
    child, parent = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=_run_all, args=(programs, step_s, parent))
    with parent:
        process.start()
    try:
        child.recv()
        yield programs
        child.send("end")
        if not child.poll(_END_S):
            raise BrokenPromiseError(f"a call on a mount hangs for more than {_END_S:.0f} s")
        programs[:] = child.recv()
    finally:
        child.close()
        process.kill()
