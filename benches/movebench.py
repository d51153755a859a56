"""Moving in: one client copies many small files, and the other one uses them with cold caches.

All the while a bystander on the second client syncs one byte ten times a second.
"""

import os
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random

from benches.meter import Meter, check_file, in_threads, percentile, write_file
from benches.peers.site import Site
from benches.programs import BenchError, run
from benches.rows import Row
from wormfs.system.durable import fsync_folder

_FILES, _SAMPLE, _THREADS = 60_000, 500, 8
_FILES_IN_FOLDER = 50


class SmallFiles:
    """Numbered files from 1 KB to `largest_bytes`, 50 in each folder. One file in 500 has 200 KB."""

    def __init__(self, largest_bytes: int = 15_000) -> None:
        self._spread_bytes = largest_bytes - 1000
        self._noise = Random(1).randbytes(1 << 20)

    def size_bytes(self, number: int) -> int:
        return 200_000 if number % 500 == 7 else 1000 + number * 7919 % self._spread_bytes

    def content(self, number: int) -> bytes:
        """It begins with the number, so that no two files are equal."""
        start = number % 9999
        return number.to_bytes(8, "big") + self._noise[start : start + self.size_bytes(number) - 8]

    @staticmethod
    def path(mount: Path, number: int) -> str:
        return f"{mount}/moved/{number // _FILES_IN_FOLDER}/{number}"

    def write(self, mount: Path, numbers: Iterable[int]) -> None:
        """Write the next files, in order, and make them durable."""
        for number in numbers:
            path = self.path(mount, number)
            if number % _FILES_IN_FOLDER == 0:
                os.makedirs(os.path.dirname(path))
            write_file(path, [self.content(number)])
        fsync_folder(mount)

    def check(self, mount: Path, number: int) -> None:
        """Raise BenchError if the file has wrong bytes."""
        check_file(self.path(mount, number), self.content(number))


class _Move:
    def __init__(self, site: Site, count: int) -> None:
        self._site, self._count = site, count
        self._first, self._second = (client.mount for client in site.clients)
        self._waits_s: list[float] = []
        self.meter = Meter(site)

    def run(self) -> None:
        is_over = threading.Event()
        (self._second / "bystander").mkdir()
        with ThreadPoolExecutor(1) as pool:
            bystander = pool.submit(self._stand_by, is_over)
            try:
                space = self._move_and_use()
            finally:
                is_over.set()
            bystander.result()
        self.meter.note("bystander_p99", Row(1 / percentile(self._waits_s, 99), "1/s"))
        self.meter.note("data_of_space_used", Row(100 / space, "%", details={"space, times the data": space}))

    def _stand_by(self, is_over: threading.Event) -> None:
        while not self._waits_s or not is_over.wait(0.1):
            began_s = time.perf_counter()
            write_file(self._second / "bystander/file", [b"x"], sync=True)
            self._waits_s.append(time.perf_counter() - began_s)

    def _move_and_use(self) -> float:
        """Returns the space that the files take right afterwards, as a multiple of their bytes."""
        files, numbers, sample = SmallFiles(), range(self._count), min(_SAMPLE, self._count)
        random, before_bytes = Random(1), sum(self._site.space())
        self._time("move_in", self._count, partial(files.write, self._first, numbers))
        paths = [files.path(self._second, number) for number in random.sample(numbers, sample)]
        self._time("cold_stat", sample, partial(in_threads, _THREADS, os.stat, paths))
        read = partial(files.check, self._second)
        self._time("cold_read", sample, partial(in_threads, _THREADS, read, random.sample(numbers, sample)))
        self._time("cold_du", self._count, partial(run, "du", "-s", self._second / "moved"))
        return (sum(self._site.space()) - before_bytes) / sum(map(files.size_bytes, numbers))

    def _time(self, name: str, count: int, work: Callable[[], object]) -> None:
        first = 0

        def watched() -> None:
            nonlocal first
            first = len(self._waits_s)
            work()

        row = self.meter.measure(count, "file/s", watched)
        time.sleep(0.3)  # for a sync that the work has held up
        waits_s = self._waits_s[first:] or [count / row.value]
        waits = {
            "bystander's median, ms": 1e3 * percentile(waits_s, 50),
            "bystander's longest, ms": 1e3 * max(waits_s),
        }
        self.meter.note(name, replace(row, details={**row.details, **waits}))


def move_rows(site: Site, scale: float) -> dict[str, Row]:
    """One run; the rows by name. Raises BenchError."""
    move = _Move(site, max(_FILES_IN_FOLDER, round(_FILES * scale)))
    try:
        move.run()
    except OSError as error:
        raise BenchError(f"moving in: {error}") from error
    return move.meter.rows
