"""Real clusters and mounts for tests: processes of the installed commands, always taken down."""

import contextlib
import ctypes
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.run import sampling
from tests.support.run.forked_commands import ForkedCommands
from wormfs.system.mounts import read_record
from wormfs.system.processes import find_process

WORMFS = str(Path(sys.executable).parent / "wormfs")
SLOWDOWN = int(os.environ.get("WORMFS_TEST_SLOWDOWN", "1"))
"""Multiplies the time limits of tests in an emulated machine (tests/kernels)."""
COMMAND_TIMEOUT_S = 90 * SLOWDOWN
FAILOVER_MAX_S = 20.0
"""A master that cannot commit resigns after this time: a failover that takes as long has relied on that.

A failover takes 3 s, but several times as long while other tests take the processors. So tests check only
this limit, and `make storm-sick` checks the promise of 5 s on an idle machine.
"""
STATUS_CODES = (0, 4, 5)
"""`wormfs status` of a cluster that is healthy, degraded or failed; it has a master."""
FORKED = ForkedCommands()
_FSCONFIG, _FSPICK, _FSCONFIG_CMD_RECONFIGURE = 431, 433, 7  # asm-generic/unistd.h, linux/mount.h


def run(*arguments: str | Path, timeout_s: float = COMMAND_TIMEOUT_S) -> subprocess.CompletedProcess[str]:
    """A `wormfs` command to its end, whatever its exit code, its output captured."""
    return run_command([WORMFS, *map(str, arguments)], timeout_s)


def run_command(command, timeout_s=COMMAND_TIMEOUT_S, **given):
    """As `run`, for a whole command line, which may begin with NetHosts.within()."""
    if not sampling.runs_whole():
        return FORKED.run(command, timeout_s, **given)
    given |= {"capture_output": True, "text": True, "stdin": subprocess.DEVNULL}
    return subprocess.run(command, timeout=timeout_s, check=False, **given)


def spawn(command, **given):
    """Start a node or a command: as subprocess.Popen, but quicker.

    Linux divides processor time among sessions first (autogroup). Each etcd, mount and node of `wormfs dev`
    has its own, so nodes that shared one would starve beside them.
    """
    given.setdefault("start_new_session", True)
    return (subprocess.Popen if sampling.runs_whole() else FORKED.popen)(command, **given)


def run_well(*arguments: str | Path, timeout_s: float = COMMAND_TIMEOUT_S) -> str:
    """Run a `wormfs` command that must succeed (`status` must find a master). Returns its standard output."""
    done = run(*arguments, timeout_s=timeout_s)
    if done.returncode not in (STATUS_CODES if arguments[0] == "status" else (0,)):
        raise AssertionError(
            f"wormfs {' '.join(map(str, arguments))} exited {done.returncode}:\n{done.stdout}{done.stderr}"
        )
    return done.stdout


def drop_caches() -> None:
    """Throw the kernel's pages, dentries and inodes of WormFS mounts away, so that reads ask the file system.

    /proc/sys/vm/drop_caches would make all other tests read their programs from the disk again. Reconfiguring
    a mount, even without a change, drops its unused dentries, and FUSE keeps no inode without one.
    """
    libc, mount_ids = ctypes.CDLL(None, use_errno=True), set()
    for line in Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace").splitlines():
        if " - fuse.wormfs " in line:
            mount_id, _, _, _, point, *_ = line.split(" ")
            mount_ids.add(mount_id)
            context = libc.syscall(_FSPICK, -1, point.encode().decode("unicode_escape").encode(), 0)
            if context >= 0:  # else it is gone, or dead
                failed = libc.syscall(_FSCONFIG, context, _FSCONFIG_CMD_RECONFIGURE, None, None, 0)
                os.close(context)
                assert not failed, f"{point}: {os.strerror(ctypes.get_errno())}"
    for info in Path("/proc/self/fdinfo").iterdir():  # open files keep their pages
        with contextlib.suppress(OSError):
            if info.read_text(encoding="ascii").partition("mnt_id:")[2].split()[0] in mount_ids:
                os.posix_fadvise(int(info.name), 0, 0, os.POSIX_FADV_DONTNEED)


def is_on_ext4(path: Path) -> bool:
    """Whether a path is on ext4 with access times, so that tests can compare a mount with it."""
    kind = subprocess.run(
        ["stat", "--file-system", "--format=%T", path], capture_output=True, check=True
    ).stdout
    return kind.strip() == b"ext2/ext3" and not os.statvfs(path).f_flag & os.ST_NOATIME


def wait_until(condition: Callable[[], bool], what: str, timeout_s: float = 30) -> None:
    """For what only another process's state shows; prefer an event where there is one."""
    deadline = time.monotonic() + timeout_s * SLOWDOWN
    while True:
        began_s = time.monotonic()
        if condition():
            return
        if time.monotonic() > deadline:
            raise AssertionError(f"after {timeout_s} s still not so: {what}")
        # A condition that runs a command must not take the processors from the work that it waits for.
        time.sleep(min(max(0.05, time.monotonic() - began_s), 0.4))


def freeze(pid: int) -> None:
    """SIGSTOP, which holds on return. Until one thread has taken the signal, the others run on."""

    def runs(thread: Path) -> bool:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            return (thread / "stat").read_bytes().rpartition(b")")[2].split()[0] in (b"R", b"S")
        return False

    os.kill(pid, signal.SIGSTOP)
    wait_until(lambda: not any(map(runs, Path(f"/proc/{pid}/task").iterdir())), "the process has stopped")


def mount_pid(point: Path) -> int:
    """The mount process of a mount point."""
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            if entry.name.isdigit():
                arguments = (entry / "cmdline").read_bytes().split(b"\0")
                if b"fuse_client" in arguments and os.fsencode(point) in arguments:
                    return int(entry.name)
    raise AssertionError(f"no mount process serves {point}")


def last_mount_pid(point: Path) -> int:
    """As `mount_pid`, but kills the supervisor first: the mount dies with this process."""
    record = read_record(point)
    if record is not None and record.supervisor_pid:
        record.supervisor.end(timeout_s=0, kill=True)
    return mount_pid(point)


@dataclass(slots=True)
class Cluster:
    """A `wormfs dev` cluster in a folder of its own."""

    folder: Path
    addresses: str = ""
    mounts: list[Path] = field(default_factory=list)

    @property
    def config(self) -> Path:
        """The client's config file, for `--config`."""
        return self.folder / "client.yaml"

    def up(
        self,
        *,
        nodes: int = 6,
        disks: int = 1,
        policy: str = "4+2",
        engine: str = "embedded",
        admin: bool = False,
        zones: int = 0,
    ) -> Cluster:
        """Make the cluster, or start what is down of it."""
        size: tuple[str | Path, ...] = (
            () if self.config.exists() else ("--nodes", str(nodes), "--disks", str(disks))
        )
        size += () if self.config.exists() else ("--policy", policy, "--engine", engine, "--no-s3")
        size += () if self.config.exists() or admin else ("--no-admin",)
        size += ("--zones", str(zones)) if zones else ()
        self.note_addresses(run_well("dev", "up", "--dir", self.folder, *size))
        return self

    def note_addresses(self, out):
        """From the output of `dev up`."""
        self.addresses = next(
            line.removeprefix("cluster: ") for line in out.splitlines() if line.startswith("cluster: ")
        )

    def wormfs(self, command: str, *arguments: str | Path) -> str:
        """A command against this cluster that must succeed; its output. `command` may have two words."""
        return run_well(*command.split(), "--cluster", self.addresses, *arguments)

    def master(self) -> int:
        """The number in the master's name. Waits for an election, which a single `status` may not."""
        found = []

        def is_elected() -> bool:
            done = run("status", "--cluster", self.addresses, "--json")
            if done.returncode in STATUS_CODES:
                found.append(json.loads(done.stdout)["master"])
            return bool(found)

        wait_until(is_elected, "`status` names a master", 60)
        return int(found[0].removeprefix("node-"))

    def stop(self, node: int, *, kill: bool = False) -> None:
        """Stop one node; returns when its process is gone."""
        run_well("dev", "stop", "--dir", self.folder, "--node", str(node), *(("--kill",) if kill else ()))

    def start(self, node: int) -> None:
        """Start one node; returns when it is online in the cluster map."""
        run_well("dev", "start", "--dir", self.folder, "--node", str(node))

    def pid(self, node: int) -> int:
        """The node's process id."""
        return int((self.folder / f"node-{node}" / "pid").read_text(encoding="ascii"))

    def running(self, node: int) -> bool:
        """Whether the node's process runs."""
        path = self.folder / f"node-{node}" / "pid"
        return path.exists() and find_process(self.pid(node)) is not None

    def local(self, node: int) -> str:
        """The address of a node's unix socket: programs of this machine need no identity there."""
        return f"unix:{self.folder}/node-{node}/sock"

    def disk(self, node: int, disk: int = 1) -> Path:
        """One disk's folder."""
        return self.folder / f"node-{node}" / f"disk-{disk}"

    def lose_disk(self, node: int, disk: int = 1) -> None:
        """Delete a disk's folder. A running node may make files in it meanwhile."""

        def deleted() -> bool:
            shutil.rmtree(self.disk(node, disk), ignore_errors=True)
            return not self.disk(node, disk).exists()

        wait_until(deleted, f"disk {disk} of node {node} is deleted")

    def mount(self, name: str = "mnt", *options: str) -> Path:
        """Mount it beside the nodes; the mount point."""
        point = self.folder.parent / f"{self.folder.name}-{name}"
        point.mkdir(exist_ok=True)
        log = self.folder / f"{point.name}.log"
        run_well("mount", str(point), "--cluster", self.addresses, "--log-file", log, *options)
        if point not in self.mounts:
            self.mounts.append(point)
        return point

    def unmount(self, point: Path) -> None:
        """Unmount; returns when all is written."""
        run_well("umount", str(point))
        self.mounts.remove(point)

    def remount(self, point: Path) -> Path:
        """Unmount and mount again: every cache of the client is cold."""
        self.unmount(point)
        return self.mount(point.name.removeprefix(f"{self.folder.name}-"))

    def fsck(self, *, after_kills: bool = False) -> None:
        """Fails unless clean. `after_kills`: a writer that dies with its master may leave chunks behind."""
        self.wormfs("fsck", *["--collect-unknown"] * after_kills)

    def tear_down(self) -> None:
        """Unmount and end everything, whatever state it is in."""
        for point in self.mounts:
            done = run("umount", str(point))
            if done.returncode != 0:
                subprocess.run(["umount", "--lazy", str(point)], check=False, capture_output=True, timeout=20)
        self.mounts.clear()
        if self.folder.exists():
            run_well("dev", "down", "--dir", self.folder)

    def log_tails(self, lines: int = 15) -> Sequence[str]:
        """The last lines of each node's and mount's log, for failure reports."""
        tails = []
        for path in [*sorted(self.folder.glob("node-*/log")), *sorted(self.folder.glob("*.log"))]:
            text = path.read_text(encoding="utf-8", errors="replace").splitlines()[-lines:]
            tails += [f"--- {path.relative_to(self.folder)}", *text]
        return tails
