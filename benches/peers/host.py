"""A network namespace for the daemons of one peer.

GlusterFS and MooseFS refuse loopback addresses. In a namespace they get another address that nobody else can
reach, their fixed ports are free, and every process that they start can be found and ended.
"""

import os
import select
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from benches.programs import BenchError, run, uninterrupted, wait_until
from wormfs.system import linux, mounts

ADDRESS = "10.77.0.1"
_END_S = 20.0


class Host:
    """Runs commands in the namespace. The peer keeps its data in `folder`, and mounts at `mount`."""

    def __init__(self, folder: Path, name: str = "") -> None:
        self.name = f"wormfs-bench-{os.getpid()}-{name}".rstrip("-")
        self.address = ADDRESS
        self.folder = folder
        self.mount = self.make_folder("mnt")
        self.log = folder / "log"
        self.disks: list[Path] = []
        """The data disks of a deployed server."""
        self._enter = ("nsenter", f"--net=/run/netns/{self.name}")
        self._daemons: list[subprocess.Popen[bytes]] = []

    def make_folder(self, name: str) -> Path:
        """Make a folder for the peer."""
        path = self.folder / name
        path.mkdir(parents=True)
        return path

    def data_folders(self, name: str) -> list[Path]:
        """One of `disks` on each device. A host without disks gets a new folder with this name."""
        return list({disk.stat().st_dev: disk for disk in self.disks}.values()) or [self.make_folder(name)]

    def run(self, *command: str | Path) -> str:
        """Run a command to its end, and return its output. Raises BenchError."""
        return run(*self._enter, *command, folder=self.folder, timeout_s=120)

    def start(self, *command: str | Path, port: int = 0) -> None:
        """Start a daemon, and wait until it listens on `port`. Raises BenchError.

        It gets a session of its own, as WormFS nodes do: Linux divides the processors between sessions.
        """
        with self.log.open("ab") as log:
            daemon = subprocess.Popen(
                [*self._enter, *command],
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._daemons.append(daemon)
        if port:
            wait_until(
                lambda: daemon.poll() is not None or self.run("ss", "-Hltn", f"sport = {port}"),
                f"port {port}",
            )
        if daemon.poll() is not None:
            raise BenchError(f"{command[0]} ended: {self.log.read_text(errors='replace')[-500:]}")

    def end(self) -> None:
        """Unmount, and kill every process in the namespace."""
        with suppress(BenchError):  # it may not be mounted
            run("umount", "--lazy", "--no-canonicalize", self.mount)
        wait_until(lambda: not self._kill_all(), "the end of the peer's daemons")
        for daemon in self._daemons:
            daemon.wait()

    def kill(self, argument: str | Path) -> None:
        """Kill the processes that have this argument, and wait for their end. Raises BenchError."""
        if not self._kill_all(argument):
            raise BenchError(f"no process has the argument {argument}")

    def pids(self) -> list[int]:
        """The processes in the namespace."""
        return [int(pid) for pid in run("ip", "netns", "pids", self.name).split()]

    def _kill_all(self, argument: str | Path = "") -> int:
        count = 0
        for pid in self.pids():
            with suppress(ProcessLookupError, FileNotFoundError):
                if os.fsencode(argument) in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                    with open(linux.pidfd_open(pid), "rb") as process:
                        os.kill(pid, signal.SIGKILL)
                        select.select([process], [], [], _END_S)
                    count += 1
        return count


@contextmanager
def open_host(folder: Path, name: str = "") -> Iterator[Host]:
    """A new namespace. Afterwards it is gone, with its processes and the mount. Raises BenchError."""
    host = Host(folder, name)
    with ExitStack() as stack:
        with uninterrupted():
            run("ip", "netns", "add", host.name)
            stack.callback(_remove, host)
        host.run("ip", "link", "add", "v0", "type", "veth", "peer", "name", "v1")
        host.run("ip", "address", "add", f"{ADDRESS}/24", "dev", "v0")
        for link in ("lo", "v0", "v1"):
            host.run("ip", "link", "set", link, "up")
        yield host


def _remove(host: Host) -> None:
    with uninterrupted():
        try:
            host.end()
            mounts.remove_record(host.mount)  # a WormFS mount that is killed leaves one
        finally:
            run("ip", "netns", "delete", host.name)
