"""Programs that work on a mount while its process is replaced, and know what their files must hold."""

import fcntl
import os
import shutil
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

from benches.postgres import PostgresServer
from benches.programs import BenchError, run, wait_until


def _expect(found: object, wanted: object, what: str) -> None:
    if found != wanted:
        raise BenchError(f"{what}: found {found!r:.200}, not {wanted!r:.200}")


class Load:
    """Repeats `step` in a thread. Any error ends it, and is raised by the next method that waits."""

    pause_s = 0.005

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.steps = 0
        self._error: Exception | None = None
        self._stop = threading.Event()
        folder.mkdir()

    def step(self) -> None:
        """Do a piece of work, and check it."""
        raise NotImplementedError

    def finish(self) -> None:
        """Close what is open."""

    def verify(self, seen: Path) -> None:
        """Check the folder as another mount shows it. Raises BenchError."""

    @contextmanager
    def running(self) -> Iterator[None]:
        """Work during the block."""
        thread = threading.Thread(target=self._work, daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._stop.set()
            thread.join()
            self.finish()
        self.wait_for_steps(0)

    def wait_for_steps(self, count: int) -> None:
        """Wait for so many more steps."""
        wanted = self.steps + count
        wait_until(lambda: self._error or self.steps >= wanted, f"steps of {self.folder.name}")
        if self._error is not None:
            raise BenchError(f"{self.folder.name}, step {self.steps}: {self._error}") from self._error

    def _work(self) -> None:
        try:
            while not self._stop.wait(self.pause_s):
                self.step()
                self.steps += 1
        except Exception as error:
            self._error = error


class Appends(Load):
    """Appends numbered lines under a lock: none may be missing, or there twice."""

    def step(self) -> None:
        with (self.folder / "log").open("ab", buffering=0) as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            for number in range(4 * self.steps, 4 * self.steps + 4):
                file.write(b"%d\n" % number)

    def verify(self, seen: Path) -> None:
        _expect(
            [*map(int, (seen / "log").read_bytes().split())], [*range(4 * self.steps)], "the appended lines"
        )


class Names(Load):
    """Makes changes that fail if they are made twice."""

    def step(self) -> None:
        made = self.folder / str(self.steps)
        made.mkdir()
        with (made / "a").open("x") as file:
            file.write(made.name)
        os.link(made / "a", made / "b")
        (made / "c").symlink_to("a")
        (made / "b").rename(self.folder / "last")
        _expect(sorted(os.listdir(made)), ["a", "c"], "the names")
        shutil.rmtree(made)

    def verify(self, seen: Path) -> None:
        _expect(
            {each.name: each.read_text() for each in seen.iterdir()},
            {"last": str(self.steps - 1)},
            "the files",
        )


class RandomWrites(Load):
    """Overwrites parts of a file that stays open, and reads others past the page cache."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self._model, self._random = bytearray(6 << 20), Random(1)
        self._file = os.open(folder / "file", os.O_CREAT | os.O_RDWR)
        os.ftruncate(self._file, len(self._model))

    def step(self) -> None:
        data = self._random.randbytes(self._random.randrange(1, 4000))
        written, read = (self._random.randrange(len(self._model) - len(data)) for _ in range(2))
        os.pwrite(self._file, data, written)
        self._model[written : written + len(data)] = data
        os.posix_fadvise(self._file, 0, 0, os.POSIX_FADV_DONTNEED)
        _expect(os.pread(self._file, 9000, read), self._model[read : read + 9000], f"the bytes at {read}")

    def finish(self) -> None:
        os.close(self._file)

    def verify(self, seen: Path) -> None:
        _expect((seen / "file").read_bytes(), self._model, "the file")


class Probe(Load):
    """Measures the pause: the mount answers the opening of a directory from memory."""

    longest_s = 0.0

    def step(self) -> None:
        began_s = time.monotonic()
        os.close(os.open(self.folder, os.O_RDONLY))
        self.longest_s = max(self.longest_s, time.monotonic() - began_s)


class Build(Load):
    """Compiles and links a program of 20 files with make. Each build must give the same bytes."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self._program = b""
        self.step()

    def step(self) -> None:
        tree, numbers = self.folder / "tree", range(20)
        if self._program:
            shutil.rmtree(tree)
        tree.mkdir()
        for each in numbers:
            (tree / f"f{each}.c").write_text(f"int table{each}[{3000 * each + 1}] = {{{each} + 1}};\n")
        (tree / "main.c").write_text("extern int table19[];\nint main(void) { return table19[0] != 20; }\n")
        (tree / "Makefile").write_text(f"main: main.o {' '.join(f'f{each}.o' for each in numbers)}\n")
        run("make", "-j2", folder=tree)
        run(tree / "main")
        self._program = self._program or (tree / "main").read_bytes()
        self.verify(self.folder)

    def verify(self, seen: Path) -> None:
        _expect((seen / "tree/main").read_bytes(), self._program, "the program")


class Fsx(Load):
    """fsx of xfstests: reads, writes, mappings, truncations, holes and copies. A step has 1,000 of them."""

    def __init__(self, folder: Path, program: Path, logs: Path) -> None:
        super().__init__(folder)
        self._command = (program, "-q", "-N", "1000", "-P", logs)

    def step(self) -> None:
        run(*self._command, "-S", str(self.steps + 1), self.folder / "file")


class Postgres(Load):
    """pgbench on a database with checksums. A step has 200 transactions and a checkpoint."""

    def __init__(self, folder: Path, sockets: Path) -> None:
        super().__init__(folder)
        self._server = PostgresServer(folder, sockets)
        self._server.initialize()
        self._server.start("max_wal_size=64MB")
        self._server.run("pgbench", "--initialize")

    def step(self) -> None:
        self._server.run("pgbench", "--no-vacuum", "--client=2", "--transactions=100")
        self._server.run("psql", "-c", "checkpoint")

    def finish(self) -> None:
        sums = " and ".join(
            f"sum(delta) = (select sum({table[0]}balance) from pgbench_{table})"
            for table in ("accounts", "tellers", "branches")
        )
        try:
            found = self._server.run("psql", "-Atc", f"select count(*), {sums} from pgbench_history")
            _expect(found, f"{200 * self.steps}|t", "the transactions and their balances")
            self._server.run("pg_amcheck", "--install-missing", "--heapallindexed")
        finally:
            self._server.stop()

    def verify(self, seen: Path) -> None:
        self._server.run("pg_checksums", "--check", seen)
        lines = self._server.log.read_text().splitlines()
        _expect([each for each in lines if "could not" in each or "PANIC" in each], [], "PostgreSQL's errors")
