"""Work that two machines share. One writes, and the other uses what none of its caches can have."""

import os
import shutil
import sqlite3
import sys
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from random import Random

from benches.programs import BenchError, drop_caches, run
from benches.rows import Row
from wormfs.system.durable import fsync_folder

PHOTO_BYTES = 150_000
_VISIBLE_S = 10.0
"""Some peers show a change on another machine only after a while. The wait counts as part of the work."""


def _write(path: Path, data: bytes) -> None:
    with path.open("wb", buffering=0) as file:
        file.write(data)


def _read(path: Path, wanted: bytes) -> None:
    until_s = time.monotonic() + _VISIBLE_S
    while time.monotonic() < until_s:
        with suppress(FileNotFoundError):
            if path.read_bytes() == wanted:
                return
    raise BenchError(f"{path} does not get the bytes that the other machine wrote")


def _fill(folder: Path, prefix: str, count: int, size_bytes: int) -> None:
    data = Random(count).randbytes(size_bytes)
    for number in range(count):
        _write(folder / f"{prefix}{number}", data)


class _Team:
    """The same folder on two mounts."""

    def __init__(self, first: Path, second: Path, scale: float) -> None:
        self.first, self.second, self._scale = first, second, scale
        self._random = Random(11)
        self._noise = self._random.randbytes(4 << 20)
        self.rows: dict[str, Row] = {}

    def _count(self, usual: int) -> int:
        return max(2, round(usual * self._scale))

    def _time(self, name: str, count: int, unit: str, work: Callable[[], object]) -> None:
        began_s = time.perf_counter()
        work()
        row = self.rows[name] = Row(round(count / (time.perf_counter() - began_s), 1), unit)
        print(f"{name:28s} {row.value:12.1f} {unit}", file=sys.stderr, flush=True)

    def _folder(self, name: str) -> tuple[Path, Path]:
        (self.first / name).mkdir()
        return self.first / name, self.second / name

    def _settle(self) -> None:
        """The next row must not pay for what the writer still holds back."""
        fsync_folder(self.first)
        time.sleep(1)

    def _content(self, number: int, size_bytes: int) -> bytes:
        return self._noise[number % 4096 : number % 4096 + size_bytes]

    def _write_files(self, folder: Path, count: int, size_bytes: int, *, verify: bool = False) -> None:
        for number in range(count):
            _write(folder / str(number), self._content(number, size_bytes))
            if verify:
                _read(folder / str(number), self._content(number, size_bytes))
        fsync_folder(folder)

    def photos(self, size_bytes: int = PHOTO_BYTES, usual: int = 600) -> None:
        size = f"{size_bytes // 1000}k"
        (ours, theirs), count = self._folder(f"photos-{size}"), self._count(usual)

        def read() -> None:
            for number in self._random.sample(range(count), count):
                _read(theirs / str(number), self._content(number, size_bytes))

        self._time(f"create_{size}", count, "file/s", partial(self._write_files, ours, count, size_bytes))
        self._settle()
        self._time(f"other_reads_{size}_shuffled", count, "file/s", read)

    def other_sizes(self) -> None:
        for size_bytes, usual in ((30_000, 600), (500_000, 150), (1_000_000, 80), (3_000_000, 40)):
            self.photos(size_bytes, usual)

    def rewritten(self) -> None:
        count = self._count(120)
        write = partial(self._write_files, self._folder("rewritten")[0], count, PHOTO_BYTES)
        self._time("create_and_read_150k", count, "file/s", partial(write, verify=True))
        self._time("overwrite_150k", count, "file/s", write)

    def ranges(self) -> None:
        (ours, theirs), count = self._folder("ranges"), self._count(192)
        with (ours / "large").open("wb") as written:
            written.writelines([self._noise] * count)
        self._settle()

        def read(length_bytes: int) -> None:
            with (theirs / "large").open("rb", buffering=0) as file:
                for at in self._random.sample(range(0, count * len(self._noise), length_bytes), count):
                    start = at % len(self._noise)
                    if os.pread(file.fileno(), length_bytes, at) != self._noise[start : start + length_bytes]:
                        raise BenchError(f"{file.name} has wrong bytes at {at}")

        for kib in (128, 1024):
            self._time(f"other_rand_read_{kib}k", count, "op/s", partial(read, kib << 10))
        for kib in (128, 1024):
            drop_caches()  # servers that write through the page cache had the file in memory
            self._time(f"other_rand_read_{kib}k_cold", count, "op/s", partial(read, kib << 10))

    def tree(self) -> None:
        (ours, theirs), count = self._folder("tree"), self._count(100)
        for number in range(count):
            (ours / str(number)).mkdir()
            _fill(ours / str(number), "", 10, 4096)
        self._settle()
        self._time("other_walks_tree", 11 * count, "name/s", lambda: run("du", "-s", theirs))
        self._time("other_removes_tree", 11 * count, "name/s", lambda: shutil.rmtree(theirs))

    def spool(self) -> None:
        (ours, theirs), count = self._folder("spool"), self._count(150)

        def hand_over() -> None:
            for number in range(count):
                _write(ours / f"{number}.tmp", self._content(number, 2000))
                (ours / f"{number}.tmp").rename(ours / str(number))
                _read(theirs / str(number), self._content(number, 2000))
                (theirs / str(number)).unlink()

        self._time("hand_over_small_file", count, "file/s", hand_over)

    def one_directory(self) -> None:
        folders, count = self._folder("both"), self._count(400)
        with ProcessPoolExecutor(2) as pool:

            def fill(each: int) -> object:
                return list(pool.map(_fill, folders, "ab", (each, each), (4096, 4096)))

            fill(0)  # starts the processes
            self._time("both_create_in_one_dir", 2 * count, "file/s", lambda: fill(count))

    def long_directory(self) -> None:
        (ours, theirs), count = self._folder("long"), self._count(6000)
        _fill(ours, "", count, 0)
        self._settle()
        self._time("other_ls_l_6000", count, "name/s", lambda: [each.stat() for each in os.scandir(theirs)])
        self._time("rm_rf_6000_in_one_dir", count, "name/s", lambda: shutil.rmtree(ours))

    def synced_threads(self) -> None:
        folder, count, threads = self._folder("synced")[0], self._count(150), 4

        def write(thread: int) -> None:
            with (folder / str(thread)).open("wb", buffering=0) as file:
                for number in range(count):
                    os.pwrite(file.fileno(), self._content(number, 4096), 0)
                    os.fsync(file.fileno())

        with ThreadPoolExecutor(threads) as pool:
            self._time(
                "write_4k_sync_4thr", threads * count, "op/s", lambda: list(pool.map(write, range(threads)))
            )

    def database(self) -> None:
        rows = [(number, "x" * 200) for number in range(self._count(100))]
        with closing(sqlite3.connect(self.first / "db", isolation_level=None)) as database:
            database.execute("CREATE TABLE notes (number, text)")
            insert = "INSERT INTO notes VALUES (?, ?)"  # each row is a transaction
            self._time("sqlite_commits", len(rows), "commit/s", lambda: database.executemany(insert, rows))


PARTS: dict[str, tuple[Callable[[_Team], None], ...]] = {
    "team": (
        _Team.photos,
        _Team.tree,
        _Team.spool,
        _Team.one_directory,
        _Team.long_directory,
        _Team.database,
    ),
    "sizes": (_Team.other_sizes, _Team.rewritten, _Team.ranges, _Team.synced_threads),
}


def team_rows(first: Path, second: Path, scale: float, part: str = "team") -> dict[str, Row]:
    """One run of a part on two mounts of one file system; its rows by name. Raises BenchError."""
    team = _Team(first / part, second / part, scale)
    try:
        team.first.mkdir()
        for work in PARTS[part]:
            work(team)
    except (OSError, sqlite3.Error) as error:
        raise BenchError(f"work on two machines: {error}") from error
    return team.rows
