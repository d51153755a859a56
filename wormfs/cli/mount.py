"""`wormfs mount` and `wormfs umount`: start the mount process and wait until it serves; end it well."""

import argparse
import fcntl
import os
import re
import select
import signal
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from pathlib import Path

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.export_source import flags_for_exports
from wormfs.cli.joining import join_cluster
from wormfs.cli.mount_upkeep import run_upkeep
from wormfs.cli.output import print_json
from wormfs.cli.parsing import Subparsers, command, log_level, seconds
from wormfs.cli.secrets import take_secret
from wormfs.client.calls import wait_for_master
from wormfs.core.errors import (
    ERRORS_BY_NAME,
    ConfigError,
    DataLossError,
    DeadlineError,
    InvalidError,
    NotDirectoryError,
    NotFoundError,
    NotSupportedError,
    UnavailableError,
    WormError,
)
from wormfs.settings.kinds import LOG_LEVELS
from wormfs.system.mount_options import KERNEL_FLAGS, selinux_option
from wormfs.system.mounts import (
    KernelMount,
    MountRecord,
    absolute_point,
    clear_dead_mount,
    find_kernel_mount,
    holder_elsewhere,
    read_record,
    record_of_process,
    remove_record,
    unmount,
)

_READY_S = 60.0
_WRITTEN_S = 60.0
"""More than the mount process gives itself for writing back (fuse_client.serving)."""
_HELD_CHECK_S = 2.0
"""A mount process that writes nothing back ends sooner."""


def add_parsers(subparsers: Subparsers) -> None:
    """Add `mount` and `umount`."""
    mounting = command(
        subparsers,
        "mount",
        run_mount,
        examples=(
            "wormfs mount /mnt/wormfs",
            "wormfs mount /mnt/wormfs --cluster host1:7400,host2:7400",
            "wormfs mount /mnt/wormfs --cluster host1:7400 --join TOKEN   # the first time on this machine",
            "wormfs mount /mnt/wormfs --join TOKEN   # the same, if a server with hosting is on this network",
            "wormfs mount --upgrade   # all mounts go on with the installed release; programs only pause",
        ),
    )
    mounting.add_argument("mountpoint", metavar="MOUNTPOINT", nargs="?", help="a directory")
    upkeep = mounting.add_mutually_exclusive_group()
    upkeep.add_argument(
        "--upgrade", action="store_true", help="hand this running mount, or all, to a new process"
    )
    upkeep.add_argument(
        "--flush", action="store_true", help="make the dirty data of this running mount, or all, durable"
    )
    mounting.add_argument("--no-supervisor", action="store_true", help="let the mount end with its process")
    mounting.add_argument(
        "--syncfs", action="store_true", help="make sync and syncfs wait for this mount (root, Linux 6.18)"
    )
    waits = mounting.add_mutually_exclusive_group()
    waits.add_argument("--hard", action="store_true", help="calls wait for the cluster without limit")
    waits.add_argument("--soft", action="store_true", help="calls time out, whatever client.yaml says")
    mounting.add_argument("--json", action="store_true", help="print the result as JSON")
    add_cluster_options(mounting)
    mounting.add_argument(
        "--join",
        default="",
        metavar="TOKEN",
        help="get this machine's identity with a join token first; `-`: type the token, or pipe it",
    )
    mounting.add_argument("--foreground", action="store_true", help="stay; log to standard error")
    _add_kernel_options(mounting)
    mounting.add_argument(
        "--wait",
        type=seconds,
        default=0.0,
        metavar="TIME",
        help="for a cluster that is not there yet (0)",
    )
    mounting.add_argument("--share", default="", metavar="SHARE", help="show this share as the root")
    mounting.add_argument("--metrics", metavar="HOST:PORT", help="serve /metrics for Prometheus there")
    mounting.add_argument("--read-only", action="store_true", help="refuse every change")
    mounting.add_argument("--log-file", type=Path, metavar="FILE", help="else in /var/log/wormfs (root)")
    mounting.add_argument(
        "--log-level",
        type=log_level,
        choices=LOG_LEVELS,
        default="info",
        help="what is logged (info)",
    )
    unmounting = command(
        subparsers,
        "umount",
        run_umount,
        examples=("wormfs umount /mnt/wormfs",),
    )
    unmounting.add_argument("mountpoint", metavar="MOUNTPOINT", help="where it is mounted")
    unmounting.add_argument(
        "--force", action="store_true", help="fail waiting calls, and drop what cannot be written in 30 s"
    )


def _add_kernel_options(mounting: argparse.ArgumentParser) -> None:
    mounting.add_argument(
        "--flag",
        action="append",
        default=[],
        choices=KERNEL_FLAGS,
        help="an option of mount(8) that the kernel keeps to; may be repeated",
    )
    mounting.add_argument(
        "--selinux",
        action="append",
        default=[],
        metavar="context=CONTEXT",
        help="label all files so; also fscontext, defcontext and rootcontext. Ignored without SELinux",
    )


def run_mount(arguments: argparse.Namespace) -> int:
    """Mount. Raises WormError with one line that says why not."""
    if arguments.upgrade or arguments.flush:
        return run_upkeep(arguments)
    if arguments.mountpoint is None:
        raise InvalidError("MOUNTPOINT is required: wormfs mount /mnt/wormfs")
    arguments.join = take_secret(arguments.join, "join token")
    point = _usable_point(arguments.mountpoint)
    arguments.flag = [*arguments.flag, *flags_for_exports(point, arguments.flag)]
    if arguments.join:
        join_cluster(arguments)
    until_s = time.monotonic() + arguments.wait
    target = target_of(arguments, arguments.wait)  # reports a wrong configuration before the process starts
    if arguments.wait > 0:
        wait_for_master(target, max(0.0, until_s - time.monotonic()))
    arguments.cluster = ",".join(target.addresses)  # they may have been found on the local network
    given = _process_command(arguments, point)
    log_file = _log_file(arguments.log_file, point)
    with _alone_at(point) as lock:
        if arguments.foreground:
            if lock is not None:
                os.set_inheritable(lock, True)  # for as long as it is mounted
            sys.stdout.flush()
            os.execv(given[0], given)
        process, answer = _start(given, log_file)
    if answer != "OK":
        raise _told_error(answer, log_file)
    if record := read_record(point):  # the process that was started has become its supervisor
        process = record.pid
    if arguments.json:
        print_json({"mountpoint": str(point), "pid": process, "log_file": str(log_file)})
    else:
        print(f"mounted {point} (process {process}, log {log_file})")
    return 0


def run_umount(arguments: argparse.Namespace) -> int:
    """Unmount and wait for the mount process. Raises WormError when something is not written."""
    point = absolute_point(arguments.mountpoint)
    is_forced = getattr(arguments, "force", False)  # callers of release 0.5.0 do not pass it
    record = read_record(point) or record_of_process(point)
    mounted = find_kernel_mount(point)
    if mounted is None:
        if record is None:
            raise InvalidError(f"{point} is not a WormFS mount")
    elif clear_dead_mount(point):
        note = "had died, and what was not synced is lost; the dead mount is removed"
        print(f"wormfs: the mount process of {point} {note}", file=sys.stderr)
        return 0
    elif is_forced:
        unmount(point, lazy=True, force=True)
    else:
        _unmount_within(point, _WRITTEN_S)
    if record is not None:
        if is_forced:
            _stop(record)
        _wait_written(point, record, mounted)
    return 0


def _stop(record: MountRecord) -> None:
    """Start the time limit of a mount process. It may miss a signal in the moment when it stops serving."""
    for _ in range(3):
        if not record.wait_gone(1.0):
            (record.supervisor if record.supervisor.running else record.process).send(signal.SIGTERM)


def _unmount_within(point: Path, limit_s: float) -> None:
    """umount(2) cannot be interrupted; it waits for answers that the mount process gives or gives up."""
    failure: list[WormError] = []

    def work() -> None:
        try:
            unmount(point, lazy=False)
        except WormError as error:
            failure.append(error)

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    thread.join(limit_s)
    if thread.is_alive():
        raise DeadlineError(f"{point} is not unmounted after {limit_s:.0f} s; the mount process hangs")
    if failure:
        raise failure[0]


def _wait_written(point: Path, record: MountRecord, mounted: KernelMount | None) -> None:
    gone = record.wait_gone(_HELD_CHECK_S)
    holder = 0 if gone or mounted is None else holder_elsewhere(mounted.device, mounted.source)
    if holder:
        raise DeadlineError(
            f"{point} is unmounted here, but process {holder} in another mount namespace (a container?) "
            f"still has it; the mount process {record.pid} goes on until that lets go"
        )
    if not gone and not record.wait_gone(_WRITTEN_S):
        raise DeadlineError(
            f"{point} is unmounted, but its process {record.pid} is still writing after {_WRITTEN_S:.0f} s; "
            f"see {record.log_file}{', or give up with --force' if record.is_hard else ''}"
        )
    left = read_record(point)
    if left is None or left.supervisor != record.supervisor:
        return
    remove_record(point)
    raise DataLossError(f"{point} is unmounted; {left.error or 'its process died'}; see {record.log_file}")


def _usable_point(given: str) -> Path:
    """The directory to mount on; a dead mount there is removed first."""
    if not given:
        raise InvalidError("an empty path is no mount point")
    point = absolute_point(given)
    clear_dead_mount(point)
    if find_kernel_mount(point) is not None:
        raise InvalidError(f"{point} is already a WormFS mount; unmount it first (wormfs umount {point})")
    try:
        mode = point.stat().st_mode
    except FileNotFoundError:
        raise NotFoundError(f"mount point {point} does not exist; make it first (mkdir {point})") from None
    except OSError as error:
        raise InvalidError(f"mount point {point}: {error.strerror}") from None
    if not stat.S_ISDIR(mode):
        raise NotDirectoryError(f"mount point {point} is not a directory")
    with suppress(OSError):  # no permission to list the folder
        hidden = len(os.listdir(point))
        if hidden:
            them = "its file is" if hidden == 1 else f"its {hidden} files are"
            print(f"wormfs: {point} is not empty: {them} hidden until it is unmounted", file=sys.stderr)
    return point


@contextmanager
def _alone_at(point: Path) -> Iterator[int | None]:
    """Hold a lock on the directory to mount on: of two at once one would hide the other.

    None where the caller may not open it. Raises InvalidError when another one is about to mount there.
    """
    try:
        descriptor = os.open(point, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except PermissionError:
        yield None
        return
    except OSError as error:
        raise InvalidError(f"mount point {point}: {error.strerror}") from None
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise InvalidError(f"another `wormfs mount {point}` is under way") from None
        if find_kernel_mount(point) is not None:
            raise InvalidError(f"{point} is already a WormFS mount; unmount it first (wormfs umount {point})")
        yield descriptor
    finally:
        os.close(descriptor)


def _process_command(arguments: argparse.Namespace, point: Path) -> list[str]:
    if find_spec("pyfuse3") is None:
        raise NotSupportedError(
            "this installation has no mount: install a C compiler, pkg-config, fuse3 and libfuse3-dev, "
            "and then WormFS again"
        )
    # -P: without it, Python would import modules from the current folder, where anybody may put some.
    made = [sys.executable, "-P", "-m", "fuse_client", str(point), "--log-level", arguments.log_level]
    made += ["--cluster", arguments.cluster]
    if arguments.config is not None:
        made += ["--config", str(arguments.config.absolute())]
    if arguments.read_only:
        made.append("--read-only")
    if arguments.no_supervisor:
        made.append("--no-supervisor")
    if arguments.hard or arguments.soft:
        made.append("--hard" if arguments.hard else "--no-hard")
    if arguments.syncfs:
        made.append("--syncfs")
    if arguments.share:
        made += ["--share", arguments.share]
    if arguments.metrics is not None:
        made += ["--metrics", arguments.metrics]
    for flag in (*arguments.flag, *map(selinux_option, arguments.selinux)):
        made += ["--flag", flag]
    return made


def _log_file(given: Path | None, point: Path) -> Path:
    """Root's logs lie in /var/log/wormfs, a user's in the state folder of XDG."""
    if given is not None:
        return given.absolute()
    if os.getuid() == 0:
        folder = Path("/var/log/wormfs")
    else:
        folder = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state") / "wormfs"
    name = re.sub(r"[^A-Za-z0-9._-]+", "-", str(point)).strip("-") or "root"
    return folder / f"mount-{name}.log"


def _start(given: list[str], log_file: Path) -> tuple[int, str]:
    """Start the mount process; its id and what it said first (empty: it ended without a word)."""
    try:
        log_file.parent.mkdir(parents=True, exist_ok=True)
        output = log_file.open("ab")
    except OSError as error:
        raise ConfigError(f"cannot write the log file {log_file}: {error.strerror}") from None
    reading, writing = os.pipe()
    with output, os.fdopen(reading, "rb", buffering=0) as told:
        try:
            child = subprocess.Popen(
                [*given, "--log-file", str(log_file), "--ready-fd", str(writing)],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd="/",
                start_new_session=True,
                pass_fds=(writing,),
            )
        finally:
            os.close(writing)
        try:
            answer = _first_line(told.fileno(), _READY_S)
        except BaseException:
            child.terminate()
            raise
        if answer != "OK":
            child.wait(timeout=_READY_S)  # it has reported the error, and ends
        child.returncode = 0  # detached on purpose: it outlives us
    return child.pid, answer


def _first_line(descriptor: int, limit_s: float) -> str:
    """What comes until the end or a newline. Raises UnavailableError after `limit_s`."""
    deadline = time.monotonic() + limit_s
    got = b""
    while not got.endswith(b"\n"):
        ready, _, _ = select.select([descriptor], [], [], max(0.0, deadline - time.monotonic()))
        if not ready:
            raise UnavailableError(
                f"the mount was not usable within {limit_s:.0f} s and is given up; see `wormfs status`"
            )
        piece = os.read(descriptor, 65536)
        if not piece:
            break
        got += piece
    return got.decode("utf-8", "replace").strip()


def _told_error(answer: str, log_file: Path) -> WormError:
    name, tab, message = answer.partition("\t")
    if not tab:
        return WormError(f"the mount process ended before the mount was usable; see {log_file}")
    return ERRORS_BY_NAME.get(name, WormError)(message)
