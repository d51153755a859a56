"""`wormfs bench`: how fast a mount is.

The workloads use plain system calls, so they run on any file system.
"""

import argparse
import os
import random
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from wormfs.cli.habits import add_json
from wormfs.cli.output import print_json
from wormfs.cli.parsing import Subparsers, command, positive_int, size_bytes
from wormfs.core.errors import DataLossError, NoSpaceError, NotDirectoryError
from wormfs.core.wording import counted, human_bytes, human_latency
from wormfs.system.mounts import kernel_mounts

BLOCK_BYTES = 1 << 20
SMALL_BYTES = 4096
_SHIFT_BYTES = 8
Steps = Generator[None]
"""A workload of one thread. It yields after each operation."""


@dataclass(frozen=True, slots=True)
class WorkloadResult:
    """The figures of one workload, for all threads together."""

    name: str
    operations: int
    took_s: float
    operations_per_s: float
    bytes_per_s: float
    p50_s: float
    p99_s: float


class BenchThread:
    """One thread's files: a large one of `block_count` MiB, and `file_count` small ones."""

    def __init__(self, folder: Path, block_count: int, file_count: int) -> None:
        folder.mkdir()
        self._folder = folder
        self._large = folder / "large"
        self._block_count = block_count
        self._small = [folder / f"small-{number}" for number in range(file_count)]
        self._random = random.Random()
        self._noise = self._random.randbytes(2 * BLOCK_BYTES)

    def _content(self, number: int, offset_bytes: int, length_bytes: int) -> bytes:
        """Part of a block or small file. Each begins at another place of the noise."""
        start = number * _SHIFT_BYTES % BLOCK_BYTES + offset_bytes
        return self._noise[start : start + length_bytes]

    @contextmanager
    def _uncached(self, path: Path, mode: str = "rb") -> Iterator[int]:
        """Open a file, and drop the kernel's pages of it."""
        with path.open(mode, buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            yield file.fileno()

    def _places(self) -> Iterator[tuple[int, bytes]]:
        """Random pages of the large file: offset and content."""
        for _ in self._small:
            offset_bytes = self._random.randrange(0, self._block_count * BLOCK_BYTES, SMALL_BYTES)
            yield offset_bytes, self._content(*divmod(offset_bytes, BLOCK_BYTES), SMALL_BYTES)

    def write_large(self) -> Steps:
        """Write the large file, and fsync it."""
        with self._large.open("xb") as file:
            for number in range(self._block_count):
                file.write(self._content(number, 0, BLOCK_BYTES))
                yield
            file.flush()
            os.fsync(file.fileno())

    def read_large(self) -> Steps:
        """Read it from start to end."""
        with self._uncached(self._large) as file:
            for number in range(self._block_count):
                _check(self._large, file, number * BLOCK_BYTES, self._content(number, 0, BLOCK_BYTES))
                yield

    def read_random(self) -> Steps:
        """Read pages of it."""
        with self._uncached(self._large) as file:
            os.posix_fadvise(file, 0, 0, os.POSIX_FADV_RANDOM)
            for offset_bytes, content in self._places():
                _check(self._large, file, offset_bytes, content)
                yield

    def write_random(self) -> Steps:
        """Overwrite pages of it, each with an fsync."""
        with self._uncached(self._large, "r+b") as file:
            for offset_bytes, content in self._places():
                os.pwrite(file, content[::-1], offset_bytes)
                os.fsync(file)
                yield

    def create_small(self) -> Steps:
        """Create, write and close the small files."""
        for number, path in enumerate(self._small):
            file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            try:
                os.write(file, self._content(number, 0, SMALL_BYTES))
            finally:
                os.close(file)
            yield

    def read_small(self) -> Steps:
        """Open, read and close them."""
        for number, path in enumerate(self._small):
            with self._uncached(path) as file:
                _check(path, file, 0, self._content(number, 0, SMALL_BYTES))
            yield

    def stat(self) -> Steps:
        """List them with their attributes, as `ls -l` does."""
        with os.scandir(self._folder) as entries:
            for entry in entries:
                entry.stat()
                yield

    def rename(self) -> Steps:
        """Rename them."""
        for path in self._small:
            os.rename(path, f"{path}.new")
            yield

    def unlink(self) -> Steps:
        """Remove them."""
        for path in self._small:
            os.unlink(f"{path}.new")
            yield


def _check(path: Path, file: int, offset_bytes: int, wanted: bytes) -> None:
    if os.pread(file, len(wanted), offset_bytes) != wanted:
        raise DataLossError(f"{path} has other bytes at {offset_bytes} than were written: please report this")


@dataclass(frozen=True, slots=True)
class Workload:
    """`moved_bytes`: by each operation."""

    title: str
    steps: Callable[[BenchThread], Steps]
    moved_bytes: int = 0


WORKLOADS = (
    Workload("write a large file, then fsync", BenchThread.write_large, BLOCK_BYTES),
    Workload("read the large file", BenchThread.read_large, BLOCK_BYTES),
    Workload("read 4 KiB at random", BenchThread.read_random, SMALL_BYTES),
    Workload("write 4 KiB at random, with fsync", BenchThread.write_random, SMALL_BYTES),
    Workload("create files of 4 KiB", BenchThread.create_small, SMALL_BYTES),
    Workload("read these files", BenchThread.read_small, SMALL_BYTES),
    Workload("list and stat them", BenchThread.stat),
    Workload("rename them", BenchThread.rename),
    Workload("remove them", BenchThread.unlink),
)
"""In this order: each uses the files of those before."""


def measure(workload: Workload, workers: list[BenchThread]) -> WorkloadResult:
    """Run a workload in one thread for each worker. Raises OSError, DataLossError."""
    ended = threading.Event()

    def work(worker: BenchThread) -> list[float]:
        times_s, last_s = [], time.perf_counter()
        with closing(workload.steps(worker)) as steps:
            for _ in steps:
                now_s = time.perf_counter()
                times_s.append(now_s - last_s)
                last_s = now_s
                if ended.is_set():
                    break
        return times_s

    began_s = time.perf_counter()
    with ThreadPoolExecutor(len(workers)) as pool:
        try:
            each_s = [
                one
                for done in as_completed([pool.submit(work, each) for each in workers])
                for one in done.result()
            ]
        finally:
            ended.set()  # after an error or Ctrl-C the other threads stop, too
    took_s, count = time.perf_counter() - began_s, len(each_s)
    each_s.sort()
    rate = count / took_s
    p50_s, p99_s = each_s[count // 2], each_s[count * 99 // 100]
    return WorkloadResult(
        workload.steps.__name__, count, took_s, rate, rate * workload.moved_bytes, p50_s, p99_s
    )


# --- the command ----------------------------------------------------------------------------------


_ROW = "{:<34}{:>14}{:>10}{:>10}"
_NOTE = (
    "All bytes that were read were right. Reads bypass the kernel's page cache, not the mount's own caches."
)


def add_parsers(subparsers: Subparsers) -> None:
    """Add `bench`."""
    parser = command(
        subparsers,
        "bench",
        _bench,
        examples=[
            "wormfs bench /mnt/wormfs",
            "wormfs bench /mnt/wormfs/archive --threads 4 --size 4GiB   # with that directory's policy",
            "wormfs bench /var/tmp                                      # another file system, to compare",
        ],
    )
    text = "or any directory; the files go into a new folder there, which is removed at the end"
    parser.add_argument("mountpoint", type=Path, metavar="MOUNTPOINT", help=text)
    parser.add_argument(
        "--size", type=size_bytes, default=512 << 20, help="of the large files together (512MiB)"
    )
    text = "small files, and random reads and writes, of all threads together (1000)"
    parser.add_argument("--files", type=positive_int(10**6), default=1000, metavar="N", help=text)
    parser.add_argument("--threads", type=positive_int(256), default=1, metavar="N", help="(1)")
    add_json(parser)


def _bench(arguments: argparse.Namespace) -> int:
    place, threads = arguments.mountpoint.absolute(), arguments.threads
    block_count, file_count = (
        max(1, arguments.size // BLOCK_BYTES // threads),
        max(1, arguments.files // threads),
    )
    size_bytes, files = threads * block_count * BLOCK_BYTES, threads * file_count
    _check_space(place, size_bytes + files * SMALL_BYTES)
    device = place.stat().st_dev
    is_ours = any(mount.device == f"{os.major(device)}:{os.minor(device)}" for mount in kernel_mounts())

    def say(line: str) -> None:
        if not arguments.json:
            print(line, flush=True)

    results = []
    with tempfile.TemporaryDirectory(prefix="wormfs-bench-", dir=place) as folder:
        sizes = f"{human_bytes(size_bytes)}, {counted(files, 'small file')}, {counted(threads, 'thread')}"
        say(f"{place}{'' if is_ours else ' (NOT on WormFS)'}: {sizes}\n")
        say(_ROW.format("WORKLOAD", "RATE", "P50", "P99"))
        workers = [
            BenchThread(Path(folder, str(number)), block_count, file_count) for number in range(threads)
        ]
        for workload in WORKLOADS:
            results.append(measure(workload, workers))
            say(_row(workload, results[-1]))
    say(f"\n{_NOTE}")
    if arguments.json:
        run = {
            "path": str(place),
            "wormfs": is_ours,
            "size_bytes": size_bytes,
            "files": files,
            "threads": threads,
        }
        print_json(run | {"results": [*map(asdict, results)]})
    return 0


def _check_space(place: Path, needed_bytes: int) -> None:
    free_bytes = shutil.disk_usage(place).free
    if not place.is_dir():
        raise NotDirectoryError(f"{place} is not a directory: name a mount point")
    if 2 * needed_bytes > free_bytes:
        raise NoSpaceError(
            f"{place} has {human_bytes(free_bytes)} free, and a benchmark takes half of that at most: "
            "give a smaller --size"
        )


def _row(workload: Workload, result: WorkloadResult) -> str:
    is_large = workload.moved_bytes == BLOCK_BYTES
    rate = human_bytes(round(result.bytes_per_s)) if is_large else f"{result.operations_per_s:,.0f}"
    return _ROW.format(workload.title, f"{rate}/s", human_latency(result.p50_s), human_latency(result.p99_s))
