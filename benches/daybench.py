"""A day's work on two client machines: media files, real programs, and an editor beside a large copy.

Each row starts with cold caches. The second client reads what the first has written, and checks the bytes.
"""

import os
import re
import shutil
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import Random

from benches import programs
from benches.meter import Meter, in_threads, percentile, write_file
from benches.peers.site import Site
from benches.programs import BenchError, run
from benches.rows import Row
from wormfs.system.durable import fsync_folder

_MIB = 1 << 20
_SEEK_BYTES = 64 << 10
_COLLECTIONS = (
    ("photos_5m", 5_000_000, 60, 60),
    ("documents_200k", 200_000, 1000, 200),
    ("mails_8k", 8000, 2000, 300),
)
"""The name, the size of each file, how many files are written, and how many are read."""
_GREP_MAX_S = 30
"""Ceph would need many minutes: one in ten files that another client has just written takes it 5 s."""
_GIT = ("git", "-c", "user.name=bench", "-c", "user.email=bench@example.org", "-c", "gc.auto=0")
_NOBODY = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "env", "-i")


def _check_range(path: Path, parts: Iterable[bytes], offset: int = 0) -> None:
    with path.open("rb", buffering=0) as file:
        file.seek(offset)
        for part in parts:
            if file.read(len(part)) != part:
                raise BenchError(f"{path} has wrong bytes before {file.tell()}")


def _copy_sources(target: Path, share: float) -> None:
    """A real tree: Python's standard library, or about this share of its files."""
    left_out = shutil.ignore_patterns("__pycache__", "*-packages", "test", "*.so", "*.a")

    def ignore(folder: str, names: list[str]) -> set[str]:
        unlucky = {name for name in names if Random(name).random() >= share and name != "os.py"}
        return left_out(folder, names) | {name for name in unlucky if not Path(folder, name).is_dir()}

    shutil.copytree(Path(os.__file__).parent, target, symlinks=True, ignore=ignore)


class _Day:
    """The same folder on two mounts."""

    def __init__(self, site: Site, scale: float) -> None:
        self.first, self.second = (client.mount / "day" for client in site.clients)
        self.meter = Meter(site)
        self._scale = scale
        self._random = Random(5)
        self._noise = self._random.randbytes(8 * _MIB)

    def _count(self, usual: int) -> int:
        return max(2, round(usual * self._scale))

    def _bytes(self, start: int, size_bytes: int) -> bytes:
        return self._noise[start : start + size_bytes]

    def _time_durable(self, name: str, count: int, unit: str, work: Callable[[], object]) -> None:
        """The time includes storing what the mount holds back."""

        def work_and_sync() -> None:
            work()
            fsync_folder(self.first)

        self.meter.time(name, count, unit, work_and_sync)

    def films(self) -> None:
        mib = self._count(128)

        def film(number: int) -> Iterator[bytes]:
            return (self._bytes(number + part, _MIB) for part in range(mib))

        def write(number: int) -> None:
            write_file(self.first / f"film{number}", film(number), sync=True)

        def read(number: int) -> None:
            _check_range(self.second / f"film{number}", film(number))

        def seek(place: tuple[int, int]) -> None:
            number, part = place
            wanted = self._bytes(number + part + _SEEK_BYTES, _SEEK_BYTES)
            _check_range(self.second / f"film{number}", [wanted], part * _MIB + _SEEK_BYTES)

        places = [
            (self._random.randrange(6), self._random.randrange(1, mib)) for _ in range(self._count(400))
        ]
        self.meter.time("write_film", 2 * mib, "MiB/s", partial(in_threads, 1, write, range(2)))
        self.meter.time("write_4_films", 4 * mib, "MiB/s", partial(in_threads, 4, write, range(2, 6)))
        self.meter.time("seek_64k_8_threads", len(places), "op/s", partial(in_threads, 8, seek, places))
        self.meter.time("read_film", 2 * mib, "MiB/s", partial(in_threads, 1, read, range(2)))
        self.meter.time("read_4_films", 4 * mib, "MiB/s", partial(in_threads, 4, read, range(2, 6)))

    def collections(self) -> None:
        for name, size_bytes, written, read in _COLLECTIONS:
            self._collection(name, size_bytes, self._count(written), self._count(read))

    def _collection(self, name: str, size_bytes: int, count: int, read_count: int) -> None:
        def write() -> None:
            for number in range(count):
                write_file(f"{self.first}/{name}/{number}", [self._bytes(number, size_bytes)])

        def read(number: int) -> None:
            _check_range(self.second / name / str(number), [self._bytes(number, size_bytes)])

        (self.first / name).mkdir()
        self._time_durable(f"write_{name}", count, "file/s", write)
        chosen = self._random.sample(range(count), read_count)
        self.meter.time(f"read_{name}", read_count, "file/s", partial(in_threads, 4, read, chosen))

    def source_tree(self) -> None:
        theirs, commits = self.second / "tree", self._count(15)

        def commit() -> None:
            for number in range(commits):
                with (theirs / "os.py").open("a", encoding="utf-8") as file:
                    file.write(f"# {number}\n")
                run(*_GIT, "commit", "-qam", str(number), folder=theirs)

        with tempfile.TemporaryDirectory(prefix="wormfs-tree-") as name:
            tree = Path(name, "tree")
            _copy_sources(tree, self._scale)
            for command in (("init", "-q"), ("add", "."), ("commit", "-qm", "All files"), ("gc", "-q")):
                run(*_GIT, *command, folder=tree)
            files = len(run("git", "ls-files", folder=tree).splitlines())
            clone = partial(run, "git", "clone", "-q", tree, self.first / "tree")
            self._time_durable("git_clone", files, "file/s", clone)
            self.meter.time("other_git_status", files, "file/s", partial(run, "git", "-C", theirs, "status"))
            self.meter.time("other_git_commits", commits, "commit/s", commit)
            rsync = partial(run, "rsync", "-a", "--exclude=.git", f"{tree}/", self.first / "copy")
            self._time_durable("rsync_tree", files, "file/s", rsync)
        self._grep(self.second / "copy")

    def _grep(self, tree: Path) -> None:
        """The rate of the files that are searched within the time limit."""
        script = f'timeout {_GREP_MAX_S} grep -rc --max-count=1 --line-buffered import "$0" || [ $? = 124 ]'
        row = self.meter.measure_counted("file/s", lambda: len(run("sh", "-c", script, tree).splitlines()))
        self.meter.note("other_greps_tree", row)

    def log_file(self) -> None:
        path, count = self.first / "log", self._count(500)

        def append() -> None:
            for number in range(count):
                with path.open("ab") as file:
                    file.write(self._bytes(number, 120))
            with path.open("rb") as synced:
                os.fsync(synced.fileno())

        self.meter.time("append_lines", count, "line/s", append)

    def postgres(self) -> None:
        folder, size = self.first / "pg", max(1, round(5 * self._scale))
        binaries = max(Path("/usr/lib/postgresql").glob("*/bin"))
        with tempfile.TemporaryDirectory(prefix="wormfs-postgres-") as sockets:

            def call(program: str, *arguments: str | Path) -> str:
                settings = (f"PGHOST={sockets}", f"PGDATA={folder}", "PGDATABASE=postgres")
                return run(*_NOBODY, *settings, binaries / program, *arguments, folder=Path("/"))

            folder.mkdir()
            for each in (folder, sockets):
                shutil.chown(each, "nobody")
            call("initdb", "--no-sync")
            try:
                call("pg_ctl", "start", "--wait", f"--log={sockets}/log", "-o", f"-k {sockets} -h ''")
                load = partial(call, "pgbench", "--initialize", f"--scale={size}")
                self.meter.time("postgres_load", 100 * size, "krow/s", load)
                report = call("pgbench", "--client=4", f"--time={self._count(15)}")
                self.meter.note(
                    "postgres_4_clients", Row(float(re.findall(r"tps = ([\d.]+)", report)[0]), "tx/s")
                )
            finally:
                with programs.uninterrupted(), suppress(BenchError):  # it may not run
                    call("pg_ctl", "stop", "--mode=immediate")

    def editors(self) -> None:
        self._save_beside_copy("save_beside_own_copy", self.first)
        self._save_beside_copy("save_beside_others_copy", self.second)

    def _save_beside_copy(self, name: str, parent: Path) -> None:
        """The rate is one divided by the 95th percentile of the time that a save takes."""
        folder, bulk, length_s = parent / name, self.first / f"{name}.bulk", self._count(8)
        folder.mkdir()
        self.meter.chill()
        until_s, times_s = time.monotonic() + length_s, list[float]()

        def stream() -> Iterator[bytes]:
            while time.monotonic() < until_s:
                yield self._bytes(0, _MIB)

        with ThreadPoolExecutor(1) as pool:
            copy = pool.submit(write_file, bulk, stream())
            time.sleep(1)  # the copy fills its queues
            while not times_s or time.monotonic() < until_s:
                began_s = time.perf_counter()
                write_file(folder / "new", [self._bytes(0, 100_000)], sync=True)
                (folder / "new").rename(folder / "text")
                fsync_folder(folder)
                times_s.append(time.perf_counter() - began_s)
                time.sleep(0.05)
            copy.result()
        details = {"the copy, MiB/s": bulk.stat().st_size / _MIB / length_s}
        self.meter.note(name, Row(1 / percentile(times_s, 95), "1/s", details=details))


PARTS: dict[str, tuple[Callable[[_Day], None], ...]] = {
    "media": (_Day.films, _Day.collections),
    "programs": (_Day.source_tree, _Day.log_file, _Day.postgres),
    "neighbour": (_Day.editors,),
}


def day_rows(site: Site, scale: float, parts: Sequence[str]) -> dict[str, Row]:
    """One run of these parts; the rows by name. Raises BenchError."""
    if "programs" in parts:
        for program, package in (("git", "git"), ("rsync", "rsync"), ("pgbench", "postgresql")):
            programs.from_debian(program, package)
    day = _Day(site, scale)
    try:
        day.first.mkdir()
        for part in parts:
            for work in PARTS[part]:
                work(day)
    except OSError as error:
        raise BenchError(f"the day's work: {error}") from error
    return day.meter.rows
