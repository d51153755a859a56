"""Starts, upgrades, flushes and ends the mounts of this machine. Nothing here parses or prints."""

import ctypes
import fcntl
import os
import re
import select
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import NoReturn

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
from wormfs.system.mount_channel import TAKEOVER_S, Channel, Message, Word
from wormfs.system.mounts import (
    FILE_SYSTEM_TYPE,
    KernelMount,
    MountRecord,
    absolute_point,
    clear_dead_mount,
    control_path,
    find_kernel_mount,
    holder_elsewhere,
    mount_state,
    read_record,
    record_of_process,
    remove_record,
    unmount,
    write_back_pages,
)
from wormfs.system.waits import start_thread

_READY_S = 60.0
_WRITTEN_S = 60.0
"""More than the mount process gives itself for writing back (fuse_client.serving)."""
_HELD_CHECK_S = 2.0
"""A mount process that writes nothing back ends sooner."""


# --- starting -----------------------------------------------------------------------------------


def usable_point(given: str) -> Path:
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
    return point


def start_mount(point: Path, options: Sequence[str], log_file: Path) -> int:
    """Start a mount process with these options. Returns its id when the mount is usable. Raises WormError."""
    command = _command(point, options)
    with _alone_at(point):
        process, answer = _start(command, log_file)
    if answer != "OK":
        raise _told_error(answer, log_file)
    record = read_record(point)  # the process that was started has become its supervisor
    return record.pid if record else process


def become_mount(point: Path, options: Sequence[str]) -> NoReturn:
    """Replace this process by a mount process with these options. Raises WormError."""
    command = _command(point, options)
    with _alone_at(point) as lock:
        if lock is not None:
            os.set_inheritable(lock, True)  # for as long as it is mounted
        sys.stdout.flush()
        os.execv(command[0], command)


def _command(point: Path, options: Sequence[str]) -> list[str]:
    if find_spec("pyfuse3") is None:
        raise NotSupportedError(
            "this installation has no mount: install a C compiler, pkg-config, fuse3 and libfuse3-dev, "
            "and then WormFS again"
        )
    # -P: without it, Python would import modules from the current folder, where anybody may put some.
    return [sys.executable, "-P", "-m", "fuse_client", str(point), *options]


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


def default_log_file(point: Path) -> Path:
    """Root's logs lie in /var/log/wormfs, a user's in the state folder of XDG."""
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


# --- running mounts -----------------------------------------------------------------------------


def upgrade(point: Path) -> dict[str, float]:
    """Hand a mount to a process of this installation. Returns its id and the pause. Raises WormError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.settimeout(3 * TAKEOVER_S)
        try:
            connection.connect(str(control_path(point)))
        except OSError:
            raise NotSupportedError(
                "this user runs no supervisor for it (mounts of release 0.4.0 have none); "
                "unmount, and mount again"
            ) from None
        channel = Channel(connection)
        channel.send(Message(Word.UPGRADE, sys.executable))
        reply = channel.receive()
    if reply is None:
        raise UnavailableError("its supervisor did not answer; see the mount's log")
    if reply.word == Word.FAILED:
        raise reply.as_error()
    return {"pid": reply.pid, "pause_s": round(reply.pause_s, 3)}


def flush(point: Path) -> None:
    """Make the dirty data of a mount durable. Raises DataLossError."""
    if mount_state(point).waits_for:  # it has none, and opening it would wait
        return
    try:
        write_back_pages(point)
        descriptor = os.open(point, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)  # that of a directory flushes all files
        finally:
            os.close(descriptor)
    except OSError as error:
        raise DataLossError(f"{error.strerror}; see the mount's log") from None


def remount(point: str, options: str) -> int:
    """Let the kernel alone change options such as `ro`. Returns the exit code of mount(8)."""
    return subprocess.run(["mount", "-i", "-o", options, point], check=False).returncode


# --- ending -------------------------------------------------------------------------------------


def end_mount(point: Path, *, force: bool) -> bool:
    """Unmount, and wait for the mount process. False: it had died before.

    Raises WormError when something is not written.
    """
    record = read_record(point) or record_of_process(point)
    mounted = find_kernel_mount(point)
    if mounted is None:
        if record is None:
            raise InvalidError(f"{point} is not a WormFS mount")
    elif clear_dead_mount(point):
        return False
    elif force:
        unmount(point, lazy=True, force=True)
    else:
        _unmount_within(point, _WRITTEN_S)
    if record is not None:
        if force:
            _stop(record)
        _wait_written(point, record, mounted)
    return True


def detach(point: str, *, force: bool) -> int:
    """Unmount, and do not wait until all data is written. Returns the exit code of umount(8)."""
    record = read_record(absolute_point(point)) if force else None
    if record is not None and record.is_hard:  # its callers would wait on; its process keeps the dirty data
        return subprocess.run(["umount", "-i", "-c", "-l", "-f", record.point], check=False).returncode
    return subprocess.run(["umount", "-i", "-l", point], check=False).returncode


def _stop(record: MountRecord) -> None:
    """Start the time limit of a mount process. It may miss a signal in the moment when it stops serving."""
    for _ in range(3):
        if not record.wait_gone(1.0):
            record.terminate()


def _unmount_within(point: Path, limit_s: float) -> None:
    """umount(2) cannot be interrupted; it waits for answers that the mount process gives or gives up."""
    failure: list[WormError] = []

    def work() -> None:
        try:
            unmount(point, lazy=False)
        except WormError as error:
            failure.append(error)

    if not start_thread(work).wait(limit_s):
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


def update_user_table(source: str | None, point: str) -> None:
    """Record in /run/mount/utab which program unmounts `point`. Without `source` delete the record.

    Without the record umount(8), and systemd at a shutdown, would not wait until all data is written.
    libmount writes it (mnt_update_table). A system without libmount has no umount(8) that reads the record.
    """
    with suppress(OSError, AttributeError):
        library = ctypes.CDLL("libmount.so.1")
        library.mnt_new_update.restype = library.mnt_new_fs.restype = ctypes.c_void_p
        target = os.fsencode(absolute_point(point))
        update = ctypes.c_void_p(library.mnt_new_update())
        if source is None:
            library.mnt_update_set_fs(update, ctypes.c_ulong(0), target, None)
        else:
            entry = ctypes.c_void_p(library.mnt_new_fs())
            library.mnt_fs_set_source(entry, os.fsencode(source))
            library.mnt_fs_set_target(entry, target)
            library.mnt_fs_append_options(entry, f"_netdev,helper={FILE_SYSTEM_TYPE}".encode())
            library.mnt_update_set_fs(update, ctypes.c_ulong(0), None, entry)
        library.mnt_update_table(update, None)
