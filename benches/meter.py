"""Times rows of work on cold caches, and notes what modelled disks did for them."""

import os
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benches import programs
from benches.peers.site import Site
from benches.programs import BenchError
from benches.results import figure
from benches.rows import Row
from wormfs.system.durable import fsync_folder


class Meter:
    """`rows` fills up."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self.rows: dict[str, Row] = {}

    def chill(self) -> None:
        """Store what the first client holds back, and empty the kernel's caches as a reboot would."""
        fsync_folder(self._site.clients[0].mount)
        programs.drop_caches(also_names=True)

    def measure(self, count: int, unit: str, work: Callable[[], object]) -> Row:
        """The rate of work that does `count` units, from cold caches."""

        def counted() -> int:
            work()
            return count

        return self.measure_counted(unit, counted)

    def measure_counted(self, unit: str, work: Callable[[], int]) -> Row:
        """As `measure`, for work that returns how many units it has done."""
        self.chill()
        disks = self._site.spinning
        before = disks.counts() if disks else None
        began_s = time.perf_counter()
        count = work()
        rate = count / (time.perf_counter() - began_s)
        if disks is None or before is None:
            return Row(rate, unit)
        os.sync()  # what the servers have left in the page cache is work for the disks, too
        return Row(rate, unit, details=disks.counts().since(before).for_each(count))

    def note(self, name: str, row: Row) -> None:
        """Keep a row, and show it at once."""
        self.rows[name] = row
        details = "; ".join(f"{what}: {figure(value)}" for what, value in row.details.items())
        print(f"{name:28s} {row.value:12.1f} {row.unit:9s}{details}".rstrip(), file=sys.stderr, flush=True)

    def time(self, name: str, count: int, unit: str, work: Callable[[], object]) -> None:
        """Measure a row, and keep it."""
        self.note(name, self.measure(count, unit, work))


def in_threads[Item](threads: int, action: Callable[[Item], object], items: Iterable[Item]) -> None:
    """Call `action` with each item. The first error ends the work, and is raised."""
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(action, items))


def percentile(values: Sequence[float], rank: int) -> float:
    """The value that `rank` percent of the values, below 100, do not exceed."""
    return sorted(values)[len(values) * rank // 100]


def write_file(path: str | Path, parts: Iterable[bytes], *, sync: bool = False) -> None:
    """Make or replace a file."""
    with open(path, "wb") as file:
        file.writelines(parts)
        if sync:
            file.flush()
            os.fsync(file.fileno())


def check_file(path: str | Path, content: bytes) -> None:
    """Raise BenchError unless the file has just these bytes."""
    with open(path, "rb") as file:
        if file.read() != content:
            raise BenchError(f"{path} has wrong bytes")
