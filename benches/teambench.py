"""Work that two machines share. One writes, and the other uses what none of its caches can have."""

import os
import shutil
import sqlite3
import sys
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from random import Random

from benches.programs import BenchError, run
from benches.rows import Row
from wormfs.settings.durable import fsync_folder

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
        self._noise = self._random.randbytes(1 << 20)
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
        return self._noise[number % 4096 :][:size_bytes]

    def photos(self) -> None:
        (ours, theirs), count = self._folder("photos"), self._count(600)

        def write() -> None:
            for number in range(count):
                _write(ours / str(number), self._content(number, PHOTO_BYTES))
            fsync_folder(ours)

        def read() -> None:
            for number in self._random.sample(range(count), count):
                _read(theirs / str(number), self._content(number, PHOTO_BYTES))

        self._time("create_150k", count, "file/s", write)
        self._settle()
        self._time("other_reads_150k_shuffled", count, "file/s", read)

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

    def database(self) -> None:
        rows = [(number, "x" * 200) for number in range(self._count(100))]
        with closing(sqlite3.connect(self.first / "db", isolation_level=None)) as database:
            database.execute("CREATE TABLE notes (number, text)")
            insert = "INSERT INTO notes VALUES (?, ?)"  # each row is a transaction
            self._time("sqlite_commits", len(rows), "commit/s", lambda: database.executemany(insert, rows))


def team_rows(first: Path, second: Path, scale: float) -> dict[str, Row]:
    """One run on two mounts of one file system; its rows by name. Raises BenchError."""
    team = _Team(first / "team", second / "team", scale)
    try:
        team.first.mkdir()
        for part in (
            team.photos,
            team.tree,
            team.spool,
            team.one_directory,
            team.long_directory,
            team.database,
        ):
            part()
    except (OSError, sqlite3.Error) as error:
        raise BenchError(f"work on two machines: {error}") from error
    return team.rows
