"""The WormFS mounts of this machine: the kernel's mount table, and who serves each mount.

A mount process keeps a record (JSON) in the runtime folder while it serves, and leaves it behind
only when it could not write everything back; then `error` says what was lost.
"""

import contextlib
import ctypes
import dataclasses
import errno
import hashlib
import json
import os
import signal
import socket
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from wormfs.core.errors import InvalidError, UnavailableError, WormError
from wormfs.system.durable import write_file
from wormfs.system.mount_table import MOUNT_TABLE, mount_of, read_mounts
from wormfs.system.processes import Process, command_line, find_process
from wormfs.system.waits import start_thread

FILE_SYSTEM_TYPE = "fuse.wormfs"
FILE_SYSTEM_TYPES = (FILE_SYSTEM_TYPE, "fuseblk.wormfs")  # the second with --syncfs
STATE_XATTR = b"system.wormfs_mount"
"""An extended attribute of any inode of a mount. Its value is a MountState."""
_MNT_FORCE = 1  # end the requests that nobody will answer
_MNT_DETACH = 2
_ANSWER_S = 5.0


@dataclass(frozen=True, slots=True)
class KernelMount:
    """A WormFS mount in the kernel's mount table.

    `device`: st_dev as MAJOR:MINOR. `source`: addresses of the cluster. `root`: the mounted directory of the
    file system; other than `/` for a bind mount of a subdirectory. `share`: the share that the file system
    shows; empty: the whole cluster. `hides_share`: it was mounted before the master had chosen its share, so
    only `with_share` can tell.
    """

    point: Path
    device: str
    source: str = ""
    root: str = "/"
    share: str = ""
    hides_share: bool = False

    @property
    def has_block_device(self) -> bool:
        """Whether it was mounted with --syncfs. Then even a lazy unmount waits for the mount process."""
        return not self.device.startswith("0:")


@dataclass(frozen=True, slots=True)
class MountState:
    """What a mount tells any user of itself. `waits_for`: why it has not reached its cluster yet."""

    share: str = ""
    waits_for: str = ""
    share_root: int = 0
    """The inode of the share's directory. Unlike the name, it outlasts a rename."""

    def encode(self) -> bytes:
        """The value of STATE_XATTR."""
        return json.dumps(dataclasses.asdict(self)).encode()


def mount_source(address: str, share: str | None) -> str:
    """What the mount table is to show as a mount's source. `share` is None if it is not known yet."""
    return f"wormfs:{address}" if share == "" else f"wormfs:{address}#{share or ''}"


def mount_state(point: Path) -> MountState:
    """Ask a mount, which answers also in an outage. Empty if it is dead, another user's, or of 0.6.0."""
    with contextlib.suppress(OSError):
        return _ask_state(point)
    return MountState()


def _ask_state(point: Path) -> MountState:
    told = json.loads(os.getxattr(point, STATE_XATTR))
    return MountState(told["share"], told["waits_for"], told["share_root"])


def with_share(mount: KernelMount) -> KernelMount:
    """The mount with its real `share`. Raises UnavailableError if it is dead, or does not know that yet."""
    if not mount.hides_share:
        return mount
    try:
        state = _ask_state(mount.point)
    except OSError as error:
        raise UnavailableError(
            f"the mount {mount.point} does not answer ({error.strerror}): mount it again"
        ) from None
    if state.waits_for:
        raise UnavailableError(f"the mount {mount.point} still waits for its cluster. {state.waits_for}")
    return dataclasses.replace(mount, share=state.share, hides_share=False)


def connection_folder(device: str) -> Path:
    """The kernel's controls for the mount with this MAJOR:MINOR."""
    major, minor = map(int, device.split(":"))
    return Path("/sys/fs/fuse/connections", str(major << 20 | minor))


def kernel_mounts(table: Path = MOUNT_TABLE) -> list[KernelMount]:
    """Every WormFS mount of a mount namespace, the topmost last (proc(5), mountinfo); ours by default."""
    found = []
    for each in read_mounts(table):
        if each.kind in FILE_SYSTEM_TYPES:
            address, mark, share = each.source.removeprefix("wormfs:").partition("#")
            found.append(
                KernelMount(each.point, each.device, address, each.root, share, bool(mark) and not share)
            )
    return found


def all_mount_points() -> list[Path]:
    """The mount points of our mount namespace, of every type of file system."""
    return [each.point for each in read_mounts()]


def file_system_of(folder: Path, table: Path = MOUNT_TABLE) -> tuple[str, str]:
    """The type and the source of the file system that holds a folder. Raises OSError."""
    found = mount_of(folder.resolve(), read_mounts(table))
    return found.kind, found.source


def find_kernel_mount(point: Path) -> KernelMount | None:
    """The WormFS mount at exactly this absolute path."""
    return next((mount for mount in reversed(kernel_mounts()) if mount.point == point), None)


def holder_elsewhere(device: str, source: str | None = None) -> int:
    """A process whose mount namespace, not ours, has that device mounted; 0 when there is none.

    A container keeps a copy of what was mounted when it started, also after our umount. The kernel gives a
    free device number to the next mount at once, so `source` must match, too.
    """
    seen = {os.readlink("/proc/self/ns/mnt")}
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        try:
            namespace = os.readlink(entry / "ns/mnt")
            if namespace in seen:
                continue
            seen.add(namespace)
            mounts = kernel_mounts(entry / "mountinfo")
            if any(mount.device == device and source in (None, mount.source) for mount in mounts):
                return int(entry.name)
        except OSError:
            continue  # it ended, or is not ours to look at
    return 0


def absolute_point(given: str) -> Path:
    """The mount point's real path, found without asking what is mounted there (it may be dead)."""
    path = Path(os.path.abspath(given))
    here = Path(os.path.realpath(path.parent)) / path.name
    return here if find_kernel_mount(here) else Path(os.path.realpath(path))


@dataclass(frozen=True, slots=True)
class MountRecord:
    """The process of a mount, functions that the mount lacks, and the error with which it ended."""

    point: str
    pid: int
    start_ticks: int
    cluster: str
    log_file: str
    error: str = ""  # data that could not be written when the mount ended
    lacks: str = ""
    supervisor_pid: int = 0
    supervisor_ticks: int = 0
    is_hard: bool = False

    @property
    def supervisor(self) -> Process:
        """The process that starts the next mount process. Without one, the mount process itself."""
        return Process(self.supervisor_pid, self.supervisor_ticks) if self.supervisor_pid else self.process

    def terminate(self) -> None:
        """Ask the mount to flush and end."""
        (self.supervisor if self.supervisor.running else self.process).send(signal.SIGTERM)

    def wait_gone(self, timeout_s: float) -> bool:
        """Wait until the mount has no process any more; False if it still has one after `timeout_s`."""
        return self.supervisor.wait_gone(timeout_s) and self.process.wait_gone(timeout_s)

    @property
    def process(self) -> Process:
        """The mount process."""
        return Process(self.pid, self.start_ticks)

    def write(self) -> None:
        """Keep it for `umount`, whole or not at all."""
        path = _record_path(Path(self.point))
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        fields = dataclasses.asdict(self)
        if not self.is_hard:  # release 0.5.0 ignores a record that has this field
            del fields["is_hard"]
        write_file(path, json.dumps(fields).encode())


def own_record(point: Path, cluster: str, log_file: str, *, supervised: bool = False) -> MountRecord:
    """A record that names this very process."""
    own = find_process(os.getpid())
    record = MountRecord(str(point), os.getpid(), own.start_ticks if own else 0, cluster, log_file)
    if supervised and (parent := find_process(os.getppid())):
        return dataclasses.replace(record, supervisor_pid=parent.pid, supervisor_ticks=parent.start_ticks)
    return record


def read_record(point: Path) -> MountRecord | None:
    """The record of a mount point, if a whole one is there."""
    try:
        return MountRecord(**json.loads(_record_path(point).read_text(encoding="utf-8")))
    except FileNotFoundError, ValueError, TypeError:
        return None


def record_of_process(point: Path) -> MountRecord | None:
    """Who serves a mount point whose record is another user's, or lies in another session's folder."""
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            line = command_line(int(entry.name))
            ours = ["-m", "fuse_client", str(point)] in (line[1:4], line[2:5])  # without and with -P
            process = find_process(int(entry.name)) if ours and not _has_other_mount(entry, point) else None
            if process is not None:
                log_file = line[line.index("--log-file") + 1] if "--log-file" in line[:-1] else ""
                return MountRecord(str(point), process.pid, process.start_ticks, "", log_file)
    return None


def _has_other_mount(process: Path, point: Path) -> bool:
    """Whether the path is another mount for this process in /proc, as it is in another container."""
    own = {each.device for each in kernel_mounts() if each.point == point}
    try:
        its = {each.device for each in kernel_mounts(process / "mountinfo") if each.point == point}
    except OSError:
        return False  # it has ended
    return bool(its) and its.isdisjoint(own)


def lacking_mounts() -> list[str]:
    """One line for each mount of this machine that lacks a function."""
    records = (read_record(mount.point) for mount in kernel_mounts())
    return [f"{record.point}: {record.lacks}" for record in records if record is not None and record.lacks]


def remove_record(point: Path) -> None:
    """The mount ended well, or its error was reported."""
    _record_path(point).unlink(missing_ok=True)
    if find_kernel_mount(point) is None:  # a killed process leaves its socket; a new mount may have one
        socket_path(point).unlink(missing_ok=True)
        remove_control_socket(point)


def remove_control_socket(point: Path) -> None:
    """Remove the socket of a supervisor that has ended. That of a new mount stays."""
    path = control_path(point)
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as probe, contextlib.suppress(OSError):
        probe.setblocking(False)
        if probe.connect_ex(str(path)) == errno.ECONNREFUSED:
            path.unlink()


def control_path(point: Path) -> Path:
    """Where the mount's supervisor takes requests for upgrades."""
    return _record_path(point).with_suffix(".control")


def socket_path(point: Path) -> Path:
    """Where the mount's process answers HTTP requests about itself (fuse_client/insight.py)."""
    return _record_path(point).with_suffix(".sock")


def runtime_folder() -> Path:
    """Where records lie: /run/wormfs for root, else in XDG_RUNTIME_DIR, else below the temporary folder."""
    if os.getuid() == 0:
        return Path("/run/wormfs")
    base = os.environ.get("XDG_RUNTIME_DIR")
    return Path(base, "wormfs") if base else Path(tempfile.gettempdir(), f"wormfs-{os.getuid()}")


def _record_path(point: Path) -> Path:
    digest = hashlib.sha256(os.fsencode(point)).hexdigest()[:24]
    return runtime_folder() / f"mount-{digest}.json"


def write_back_pages(point: Path) -> None:
    """Make the kernel send the pages that programs have changed through mmap. Raises OSError."""
    descriptor = os.open(point, os.O_RDONLY | os.O_DIRECTORY)
    try:
        ctypes.CDLL(None).syncfs(descriptor)
    finally:
        os.close(descriptor)


def unmount(point: Path, *, lazy: bool, force: bool = False) -> None:
    """Take the mount point off the tree; without `lazy` only when nothing there is in use.

    `force` (root only) ends requests without an answer; for mounts whose process is dead. Blocks while the
    kernel writes back pages of mmap. Raises WormError: it is in use, or cannot be unmounted.
    """
    if os.getuid() != 0:
        _fusermount(point, lazy=lazy)
        return
    library = ctypes.CDLL(None, use_errno=True)
    flags = (_MNT_DETACH if lazy else 0) | (_MNT_FORCE if force else 0)
    if library.umount2(os.fsencode(point), flags) == 0:
        return
    number = ctypes.get_errno()
    raise _failure(point, os.strerror(number), in_use=number == errno.EBUSY)


def _fusermount(point: Path, *, lazy: bool) -> None:
    command = ["fusermount3", "-u", *(("-z",) if lazy else ()), "--", str(point)]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)
    except FileNotFoundError:
        raise InvalidError("fusermount3 is missing; install fuse3") from None
    if done.returncode != 0:
        reason = done.stderr.strip().replace("\n", "; ")
        raise _failure(point, reason, in_use="busy" in reason.lower())


def _failure(point: Path, reason: str, *, in_use: bool) -> WormError:
    if in_use:
        return WormError(f"{point} is in use: close what is open there and leave the directory, then repeat")
    return WormError(f"cannot unmount {point}: {reason}")


def clear_dead_mount(point: Path) -> bool:
    """Take off a mount whose process is gone; False when there is none."""
    cleared = False
    while find_kernel_mount(point) is not None and _is_dead(point):
        unmount(point, lazy=True, force=True)
        cleared = True
    if cleared:
        with contextlib.suppress(OSError):
            remove_record(point)
    return cleared


def _is_dead(point: Path) -> bool:
    record = read_record(point) or record_of_process(point)
    if record is not None:
        return not (record.process.running or record.supervisor.running)
    alive: list[bool] = []

    def ask() -> None:
        try:
            os.statvfs(point)
        except OSError as error:
            if error.errno == errno.ENOTCONN:  # the kernel has nobody to ask
                return
        alive.append(True)

    start_thread(ask).wait(_ANSWER_S)
    return not alive
