"""A PostgreSQL server on a folder, which only takes connections on its own unix socket."""

import shutil
import signal
import subprocess
from pathlib import Path

from benches.programs import BenchError, from_debian, run, wait_until


class PostgresServer:
    """Its methods raise BenchError."""

    def __init__(self, folder: Path, sockets: Path) -> None:
        """`sockets`: a folder for the socket and the log."""
        from_debian("pgbench", "postgresql")
        self._programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
        self._folder, self._sockets = folder, sockets
        self.log = sockets / "log"
        shutil.chown(sockets, "postgres")

    def initialize(self, *options: str) -> None:
        """Make a database with checksums in the folder."""
        shutil.chown(self._folder, "postgres")
        self.run("initdb", "--data-checksums", "--no-sync", *options, self._folder)

    def start(self, *settings: str) -> None:
        """Returns when it has recovered."""
        settings = ("listen_addresses=", "shared_buffers=4MB", "restart_after_crash=off", *settings)
        options = [f"--{each}" for each in settings]
        with self.log.open("wb") as log:
            command = self.command("postgres", "-D", self._folder, "-k", self._sockets, *options)
            self._process = subprocess.Popen(command, cwd="/", stdout=log, stderr=log)
        wait_until(lambda: self._process.poll() or "ready to accept" in self.log.read_text(), "PostgreSQL")
        if self._process.poll():
            raise BenchError(f"PostgreSQL has not started: {self.log.read_text()[-1000:]}")

    def stop(self) -> None:
        """With a checkpoint."""
        self._process.send_signal(signal.SIGINT)
        self._process.wait()

    def command(self, program: str, *arguments: str | Path) -> list[str | Path]:
        """The command line of one of its programs."""
        user = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups")
        return [*user, "env", "-i", f"PGHOST={self._sockets}", self._programs / program, *arguments]

    def run(self, program: str, *arguments: str | Path) -> str:
        """Returns all that it has printed."""
        return run(*self.command(program, *arguments), folder=Path("/")).strip()
