"""Programs that use a share and never pause. Each yields after a step of its work."""

import itertools
import multiprocessing
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from random import Random

from wormfs.system.durable import fsync_folder

_MIB = 1 << 20
_WARM_UP_S, _TIMED_S = 6, 28
"""A program is timed from the mirror's first snapshot on."""


def rewritten_files(top: Path) -> Iterator[None]:
    """Rewrites 2,000 files of 16 KiB."""
    data = os.urandom(16 << 10)
    for number in itertools.count():
        (top / str(number % 2000)).write_bytes(b"%d" % time.time_ns() + data)
        yield


def new_files(top: Path) -> Iterator[None]:
    """Makes files of 16 KiB, 1,000 in a directory."""
    data, run = os.urandom(16 << 10), time.time_ns()
    for number in itertools.count():
        if not number % 1000:
            (folder := top / f"{run}-{number}").mkdir()
        (folder / str(number)).write_bytes(b"%d" % time.time_ns() + data)
        yield


def database(top: Path) -> Iterator[None]:
    """Writes 8 KiB at random places of a file, each with fsync."""
    random = Random(1)
    (top / "table").touch()
    with (top / "table").open("r+b", buffering=0) as file:  # a truncation would keep the target busy instead
        file.truncate(64 * _MIB)
        while True:
            os.pwrite(file.fileno(), os.urandom(8192), 8192 * random.randrange(8192))
            os.fsync(file)
            yield


def large_file(top: Path) -> Iterator[None]:
    """Overwrites a file of 128 MiB in order."""
    blocks = [os.urandom(_MIB) for _ in range(7)]
    with (top / "film").open("wb", buffering=0) as file:
        for number in itertools.count():
            os.pwrite(file.fileno(), blocks[number % 7], number % 128 * _MIB)
            yield


def rate(work: Callable[[Path], Iterator[None]], top: Path) -> float:
    """Steps a second, in a process of its own: here, the link's threads compete for the GIL."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(_timed, work, top).result()


def _timed(work: Callable[[Path], Iterator[None]], top: Path) -> float:
    began_s = time.monotonic() + _WARM_UP_S
    times_s = itertools.takewhile(
        lambda at_s: at_s < began_s + _TIMED_S, (time.monotonic() for _ in work(top))
    )
    count = sum(at_s > began_s for at_s in times_s)
    del times_s  # closes the program's files
    fsync_folder(top)
    return count / (time.monotonic() - began_s)
