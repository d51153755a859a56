"""One storage directory: its identity, its space, whether it works. Synchronous; called in threads."""

import errno
import fcntl
import json
import logging
import os
import tempfile
import threading
import uuid as uuids
from collections import deque
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from time import perf_counter
from typing import Any, Final, TypedDict

from wormfs.core.errors import DiskError, NoSpaceError, UnavailableError, WormError, WrongClusterError
from wormfs.core.features import Feature
from wormfs.core.limits import CHUNK_SIZE_DEFAULT_BYTES
from wormfs.core.placement.fast_disks import SPINNING_S
from wormfs.core.placement.hardware import DiskHardware
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES
from wormfs.core.placement.slow_disks import expected_s
from wormfs.core.types import ChunkKey
from wormfs.core.wording import plain_reason
from wormfs.store import layout
from wormfs.store.buffer_pool import round_up
from wormfs.store.io_meter import IoMeter
from wormfs.store.reserved_runs import ReservedRuns
from wormfs.system import block_devices, spares
from wormfs.system.durable import NO_SPACE, new_name, spare_name, sync_file_system, write_file
from wormfs.system.hardware import hardware_of
from wormfs.system.mount_table import mount_of, read_mounts

logger = logging.getLogger(__name__)

_RESERVE_MAX_BYTES: Final = 1 << 30
_RESERVE_FRACTION: Final = 100  # one part in
_RESERVE_INODES: Final = 32
"""Inodes kept free of chunks: for the metadata, and to start the node."""
_CHUNK_INODES: Final = 3  # the chunk, and at most two folders
_METADATA_MARGIN_BYTES: Final = FREE_RESERVE_BYTES * 3 // 4
"""So much of the metadata's need is covered by the space that placement keeps free on every disk."""
_LENT_BYTES: Final = 16 << 20
_LENT_INODES: Final = 12
"""So much of what is kept for the metadata may hold chunks for the seconds until longer ones are deleted."""
_MERGE_DEPTH_BYTES: Final = 40 << 20
_DEBT_MAX_BYTES: Final = 4 << 20
"""The metadata itself may have taken more than _LENT_BYTES, and the disk would then stay full for good. So a
merge may write up to _MERGE_DEPTH_BYTES into that reserve, while merges owe less than _DEBT_MAX_BYTES."""
_PROBE_NAME: Final = "probe"
_HELD_NAMES: Final = (
    *(each for name in (layout.IDENTITY_NAME, layout.HEALTH_NAME) for each in (name, spare_name(name))),
    layout.CHUNKS_NAME,
    layout.TEMPORARY_NAME,
    "metadata",
)
"""The node looks at these every few seconds. While they are open, the kernel keeps their inodes cached."""
_FIRST_PROBES: Final = 3
"""Many virtual and USB disks say that they rotate. One quick sync refutes that."""
_TEST_SYNCS: Final = 2
_TEST_BYTES: Final = 1 << 20  # for each sync
_GONE: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ESTALE})
_BROKEN: Final = frozenset({errno.EIO, errno.EUCLEAN, errno.EBADMSG, errno.ENODATA, errno.EROFS})
"""What a failing drive causes; a file system turns read-only after errors. Not a wrong owner, for example."""
_OUR_LIMITS: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.EINTR})


class DiskIdentity(TypedDict):
    """The content of a disk's identity file. `number` and `node` are 0 until the master assigns them."""

    uuid: str
    cluster_id: str
    node: int
    number: int


@dataclass(frozen=True, slots=True)
class DiskStatus:
    """A disk as seen now."""

    number: int
    uuid: str
    path: str
    online: bool
    total_bytes: int
    free_bytes: int
    problem: str
    device: int
    """The file system's number on this machine: st_dev."""


class Disk:
    """One storage directory, locked for this process. Made by open().

    `online` is False after a failure. Then `problem` has the reason, and nothing reads or writes there. A
    folder that vanished (unmounted, moved) may return, and so may a disk that did not answer. After an I/O
    error the disk stays offline until it is added again, or the node restarts.
    """

    def __init__(self, path: Path, identity: DiskIdentity, lock: int, reserve_bytes: int | None) -> None:
        self.path = path
        self.chunks_path = f"{path}/{layout.CHUNKS_NAME}"
        self.temporary_path = f"{path}/{layout.TEMPORARY_NAME}"
        self.runs = ReservedRuns(self.temporary_path)
        self.online = True
        self.problem = ""
        self.may_return = False
        self.direct = False  # O_DIRECT works here
        self.io_errors = 0  # each took the disk offline
        self.lapses = 0  # how often it went offline or a sync failed: unflushed chunks may be lost
        self.layout = layout.FolderLayout.BY_FILE  # of new chunks
        self.spins = False  # seeks are slow here
        self.named_class = ""  # from the node's setting `disk_classes`
        self.named_drive = ""  # from `disk_drives`
        self._drive_kind = ""
        self.probes_s: deque[float] = deque(maxlen=8)  # how long test writes took; the node takes them out
        self.reads, self.writes = IoMeter(), IoMeter()
        self.slowness = 0.0  # speed_watch.py sets this and the next
        self.is_slow = False
        self.holds_up_metadata: Callable[[], bool] = bool  # whether a call for the metadata hangs here
        self.before_move: Callable[[], object] = bool  # is called before the disk gets another node's number
        self.after_failure: Callable[[], object] = bool  # is called when it has gone offline, in any thread
        self.refusal: str | None = None  # why the master does not use it here; None: it has not answered
        self.device = 0
        self.file_system = 0  # as `device`, but equal for the subvolumes of btrfs
        self._hardware = DiskHardware()
        self.total_bytes = 0
        self.free_bytes = 0
        self.total_inodes = 0  # 0: the file system has no limit
        self.free_inodes = 0
        self.metadata_bytes = 0  # free space that the metadata need on this file system; the node sets it
        self._has_refused_space = False  # a thin volume shows free space that it cannot give
        self._debt_bytes = 0  # lent to chunks that free space, and not yet repaid
        self._accounting = threading.Lock()  # for the debt: puts and deletes have their own threads
        self._reserve_bytes = reserve_bytes
        self._lock = lock
        self._held: dict[str, int] = {}  # descriptors, by name
        self._holding = threading.Lock()  # for `_held`: the thread of a check may outlive `close`
        self._identity_stat = (0, 0)
        self._take_identity(identity)

    def __repr__(self) -> str:
        return f"<Disk {self.number} {self.path} {'online' if self.online else self.problem}>"

    @classmethod
    def open(
        cls,
        path: Path,
        *,
        cluster_id: str = "",
        reserve_bytes: int | None = None,
    ) -> Disk:
        """Open the disk at `path`. An empty or missing folder becomes a new disk (number 0).

        `cluster_id`: the disk's cluster, which a new disk gets at once; "" accepts any. `reserve_bytes` stay
        free for the metadata; by default 1 % of the disk, at most 1 GiB. Removes temp files of an earlier
        process.

        Raises WrongClusterError, or DiskError (unreadable, in use by another process).
        """
        path = path.absolute()
        lock = -1
        try:
            if not os.path.lexists(path):
                _make_folder(path)
            lock = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise DiskError(f"{path}: in use by another process; stop it first") from None
            identity = read_identity(path)
            if identity is None:
                check_unused(path)
                identity = DiskIdentity(uuid=str(uuids.uuid4()), cluster_id=cluster_id, node=0, number=0)
                _write_identity(path, identity)
            elif cluster_id and not identity["cluster_id"]:  # a new disk that was never registered
                identity["cluster_id"] = cluster_id
                _write_identity(path, identity)
            disk = cls(path, identity, lock, reserve_bytes)
            disk.check_cluster(cluster_id)
            disk._prepare()
        except BaseException as error:
            if lock >= 0:
                os.close(lock)
            if isinstance(error, OSError):
                raise DiskError(f"{path}: cannot be used as a disk: {error.strerror}") from error
            raise
        return disk

    def close(self) -> None:
        """Release the folder: another process may open it."""
        with self._holding:
            descriptors, self._held, self._lock = [*self._held.values(), self._lock], {}, -1
        for descriptor in descriptors:
            if descriptor >= 0:
                os.close(descriptor)

    def release(self, problem: str) -> None:
        """Take the disk offline for good, and close it, so that it can be unmounted."""
        self.fail(problem)
        self.may_return = False
        self.close()

    def check_cluster(self, cluster_id: str) -> None:
        """Raise WrongClusterError when the disk belongs to another cluster than `cluster_id`."""
        if cluster_id and self.cluster_id and cluster_id != self.cluster_id:
            raise WrongClusterError(
                f"{self.path}: disk of cluster {self.cluster_id}, not of {cluster_id};"
                " take it back to its cluster, or empty the folder, which loses its chunks, to use it here"
            )

    def assign(self, *, cluster_id: str, node: int, number: int) -> None:
        """Record durably which cluster, node and disk number this is.

        Raises WrongClusterError, or DiskError when it has another number or cannot be written.
        """
        self.check_cluster(cluster_id)
        if self.number not in (0, number):
            raise DiskError(f"{self.path}: disk {self.number} cannot become disk {number}")
        identity = DiskIdentity(uuid=self.uuid, cluster_id=cluster_id, node=node, number=number)
        try:
            if self.node not in (0, node):
                self.before_move()
            if identity != read_identity(self.path):
                _write_identity(self.path, identity)
        except OSError as error:
            raise self.failure(error, "recording the disk's number") from error
        self._take_identity(identity)

    def status(self) -> DiskStatus:
        """Return the disk as last seen."""
        return DiskStatus(
            self.number,
            self.uuid,
            str(self.path),
            self.online,
            self.total_bytes,
            self.usable_bytes if self.online else 0,
            self.problem,
            self.device,
        )

    @property
    def usable_bytes(self) -> int:
        """Free bytes that chunks may take.

        Inodes count as space: with a tenth of them free, at most a tenth of the disk is, and each free inode
        holds one chunk of the default size at most. After a write has failed for lack of space, none are free
        until `check` finds that the figure is true.
        """
        if self._has_refused_space:
            return 0
        usable = self.free_bytes - max(self.reserve_bytes, self.metadata_bytes - _METADATA_MARGIN_BYTES)
        if self.total_inodes:
            spare = self.free_inodes - _RESERVE_INODES
            usable = min(
                usable, spare * min(self.total_bytes // self.total_inodes + 1, CHUNK_SIZE_DEFAULT_BYTES)
            )
        return max(0, usable)

    @property
    def is_low_on_inodes(self) -> bool:
        """Whether inodes run out soon, and before the bytes do."""
        return (
            self.total_inodes > 0
            and self.free_inodes < max(self.total_inodes // 10, 8 * _RESERVE_INODES)
            and self.free_inodes * self.total_bytes < self.free_bytes * self.total_inodes
        )

    @property
    def reserve_bytes(self) -> int:
        """Bytes kept free of chunks."""
        if self._reserve_bytes is not None:
            return self._reserve_bytes
        return min(_RESERVE_MAX_BYTES, self.total_bytes // _RESERVE_FRACTION)

    def take_features(self, enabled: Collection[str]) -> None:
        """Learn which features the cluster has enabled. They stay so, even if an older map lacks them."""
        if Feature.STRIPE_FOLDERS in enabled:
            self.layout = layout.FolderLayout.BY_STRIPE

    def paths_of(self, key: ChunkKey) -> Iterator[str]:
        """Where a chunk may lie; first where it would be written."""
        return layout.chunk_paths(self.chunks_path, key, self.layout)

    def find(self, key: ChunkKey) -> str:
        """Where a chunk lies, or else would be written."""
        return next(filter(os.path.lexists, self.paths_of(key)), None) or next(self.paths_of(key))

    def take_space(self, length_bytes: int, *, frees_space: bool = False) -> None:
        """Count a chunk of `length_bytes` as stored. Raises NoSpaceError when a reserve would be touched.

        `frees_space`: the chunk replaces at least as many bytes, so it may use the disk's reserve and some of
        the metadata's. Other chunks cannot use that space up, however early they were placed.
        """
        if self._lacks(length_bytes, frees_space):
            self._measure_space()  # the count is a guess between health checks; ask before refusing
            if lack := self._lacks(length_bytes, frees_space):
                raise NoSpaceError(f"{self.path}: {lack}")
        self.count_stored(length_bytes)
        if frees_space:
            with self._accounting:
                self._debt_bytes += length_bytes

    def count_stored(self, length_bytes: int) -> None:
        """Count a chunk for which `has_space` was true."""
        self.free_bytes -= length_bytes
        self.free_inodes = max(0, self.free_inodes - _CHUNK_INODES)

    def has_space(self, length_bytes: int, chunk_count: int) -> bool:
        """Whether so many chunks, of this length together, fit without a reserve. No I/O."""
        lacks_inodes = self.total_inodes and self.free_inodes < _RESERVE_INODES + chunk_count * _CHUNK_INODES
        return not (self._has_refused_space or lacks_inodes or self._lacks(length_bytes, frees_space=False))

    def repay(self, length_bytes: int) -> None:
        """So much of the space that `take_space` has lent is free again."""
        with self._accounting:
            self._debt_bytes = max(0, self._debt_bytes - length_bytes)

    def unlink_chunk(self, path: str) -> None:
        """Remove a chunk's file; its space repays what `take_space` has lent. Raises OSError."""
        length_bytes = round_up(os.stat(path).st_size) if self._debt_bytes else 0
        os.unlink(path)
        self.repay(length_bytes)

    def _lacks(self, length_bytes: int, frees_space: bool) -> str:
        kept_bytes, kept_inodes = max(self.reserve_bytes, self.metadata_bytes), _RESERVE_INODES
        if frees_space:
            most_bytes = _MERGE_DEPTH_BYTES if self._debt_bytes < _DEBT_MAX_BYTES else _LENT_BYTES
            kept_bytes, kept_inodes = max(0, self.metadata_bytes - most_bytes), kept_inodes - _LENT_INODES
        spare_bytes = max(0, self.free_bytes - kept_bytes)
        if spare_bytes < length_bytes:
            return f"{spare_bytes} bytes free, {length_bytes} needed"
        if self.total_inodes and self.free_inodes < kept_inodes + _CHUNK_INODES:
            return f"only {self.free_inodes} inodes are free"
        return ""

    @property
    def is_dead(self) -> bool:
        """Whether it is offline, and does not return by itself."""
        return not self.online and not self.may_return

    def require_online(self) -> None:
        """Raise DiskError when the disk is offline."""
        if not self.online:
            raise DiskError(f"disk {self.number} ({self.path}) is offline: {self.problem}")

    def fail(self, problem: str, *, may_return: bool = False) -> None:
        """Take the disk offline; the first problem is kept."""
        if self.online:
            self.lapses += 1
            self.online = False
            self.problem = problem
            self.may_return = may_return
            self.after_failure()
            logger.warning("disk %d (%s) taken offline: %s", self.number, self.path, problem)

    def failure(self, error: OSError, doing: str) -> WormError:
        """Return the error to raise for an OSError. After an I/O error the disk is taken offline."""
        code = error.errno or errno.EIO
        problem = f"{doing}: {plain_reason(error)}"
        text = f"{self.path}: {problem}"
        if code in NO_SPACE:
            self._has_refused_space = True
            return NoSpaceError(text)
        if code in _OUR_LIMITS:
            return UnavailableError(text)
        if code in _BROKEN and (self.online or self.may_return):  # a call that hung may fail in the end
            self.io_errors += 1
            self.may_return, self.problem = False, problem
        self.fail(problem, may_return=code in _GONE)
        return DiskError(text)

    def is_there(self) -> bool:
        """Tell whether the identity file is in place: False when the folder was deleted or unmounted."""
        try:
            os.stat(f"{self.path}/{layout.IDENTITY_NAME}")
        except OSError:
            return False
        return True

    def check(self, *, probe: bool) -> None:
        """Check that the folder is still this disk, and measure its space. With `probe`, write and sync, too.

        A failure takes the disk offline; a folder that is back brings it online again. Never raises.
        """
        if self.is_dead:
            return
        try:
            self._check_identity()
            if not self.online:
                self._relock()
                self._prepare()
                if not self.may_return:  # a call that hung has failed meanwhile
                    return
                self.refusal = None  # it may have been removed from the cluster meanwhile
                self.online, self.problem = True, ""
                logger.warning("disk %d (%s) is back", self.number, self.path)
            self.runs.expire()
            if self.spins:
                self._hold_open()
            self._measure_space()
            if self._has_refused_space and self.free_bytes > FREE_RESERVE_BYTES:
                self._write_test_file(os.urandom(_TEST_BYTES), 1)
            self._has_refused_space = False
            if probe:
                self._learn_hardware()  # a volume can move to other drives while it is mounted
                began_s = perf_counter()
                with self.writes.timing(expected_s(2)):
                    self._probe()
                self.probes_s.append(perf_counter() - began_s)
        except OSError as error:
            self.failure(error, "health check")
        except WormError as error:
            self.fail(error.message, may_return=True)
        if not self.online and not self.is_there():
            self.close()  # it may be on its way to another node

    def test_speed(self) -> None:
        """Write and sync about as a chunk does, so that `writes` has figures. Errors are left to `check`."""
        data = os.urandom(_TEST_BYTES if self.usable_bytes > FREE_RESERVE_BYTES else 1)
        with suppress(OSError), self.writes.timing(_TEST_SYNCS * expected_s(1, len(data))):
            self._write_test_file(data, _TEST_SYNCS)

    def _write_test_file(self, data: bytes, sync_count: int) -> None:
        with tempfile.TemporaryFile(dir=self.temporary_path, buffering=0) as file:
            for _ in range(sync_count):
                file.write(data)
                os.fsync(file.fileno())

    def _hold_open(self) -> None:
        for name in _HELD_NAMES:
            with suppress(OSError):  # anew each time: the file may have been replaced
                descriptor = os.open(name, os.O_PATH | os.O_CLOEXEC, dir_fd=self._lock)
                with self._holding:
                    if self._lock >= 0:
                        descriptor, self._held[name] = self._held.get(name, -1), descriptor
                if descriptor >= 0:
                    os.close(descriptor)

    def _check_identity(self) -> None:
        seen = os.stat(self.path / layout.IDENTITY_NAME)
        if (seen.st_ino, seen.st_mtime_ns) != self._identity_stat:
            identity = read_identity(self.path)
            if identity is None or identity["uuid"] != self.uuid:
                raise DiskError("another disk's identity is in the folder")
            self._identity_stat = (seen.st_ino, seen.st_mtime_ns)

    def _take_identity(self, identity: DiskIdentity) -> None:
        self.uuid = identity["uuid"]
        self.cluster_id = identity["cluster_id"]
        self.node = identity["node"]
        self.number = identity["number"]

    @property
    def disk_class(self) -> str:
        """The class that its node names, or else "ssd" if the kernel says so, or else "hdd"."""
        return self.named_class or self._drive_kind or "hdd"

    @property
    def hardware(self) -> DiskHardware:
        """What lies under it. A drive that its node names takes the place of those that were found."""
        if not self.named_drive:
            return self._hardware
        names = frozenset({f"named {self.named_drive}"})
        return DiskHardware(names, names, self._hardware.file_systems)

    def _prepare(self) -> None:
        os.makedirs(self.chunks_path, mode=0o700, exist_ok=True)
        os.makedirs(self.temporary_path, mode=0o700, exist_ok=True)
        with suppress(FileNotFoundError):  # older programs let every user read it: names and small files
            os.chmod(self.path / "metadata", 0o700)
        for name in os.listdir(self.temporary_path):
            with suppress(FileNotFoundError):  # a write that hung may be ending just now
                os.unlink(f"{self.temporary_path}/{name}")
        self._learn_hardware()
        drive = block_devices.drive_of(self.path)
        self._drive_kind = drive.kind
        self.spins = drive.kind == "hdd" and not drive.device.startswith("/dev/vd")  # virtio always says so
        try:
            self._probe()  # a disk that cannot be written is not opened, unless it is only full
            for _ in range(_FIRST_PROBES):
                if self.spins:
                    self._probe()
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
        self.direct = _takes_direct(f"{self.path}/{layout.IDENTITY_NAME}")
        # Changes of a killed process may still be in the kernel's memory only. After this sync, all that is
        # there is durable, and so is every removal.
        sync_file_system(self.path)
        self._measure_space()

    def _learn_hardware(self) -> None:
        with suppress(OSError):  # no /proc, or a device is just going: the last finding stays
            mounts = read_mounts()
            self._hardware = hardware_of(self.path, mounts)
            major, _, minor = mount_of(self.path.resolve(), mounts).device.partition(":")
            self.file_system = os.makedev(int(major), int(minor)) if minor else 0

    def _relock(self) -> None:
        self.close()
        lock = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
            raise DiskError("the folder is in use by another process") from None
        self._lock = lock

    def _measure_space(self) -> None:
        seen = os.statvfs(self.path)
        self.device = os.stat(self.path).st_dev
        self.total_bytes = seen.f_blocks * seen.f_frsize
        self.free_bytes = seen.f_bavail * seen.f_frsize
        self.total_inodes, self.free_inodes = seen.f_files, seen.f_favail

    def _probe(self) -> None:
        path = f"{self.temporary_path}/{_PROBE_NAME}"
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        try:
            os.write(descriptor, b"probe")
            began_s = perf_counter()
            os.fsync(descriptor)
            self.spins &= perf_counter() - began_s >= SPINNING_S
        finally:
            os.close(descriptor)
            os.unlink(path)


def _takes_direct(path: str) -> bool:
    """Try O_DIRECT on a file that exists: a full disk has no inode for a new one."""
    try:
        os.close(os.open(path, os.O_RDONLY | os.O_DIRECT | os.O_CLOEXEC))
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return False
    return True


def read_identity(path: Path) -> DiskIdentity | None:
    """The identity of the disk at `path`; None when it is no WormFS disk. Raises DiskError, OSError."""
    source = path / layout.IDENTITY_NAME
    try:
        found = json.loads(spares.read(source))
    except FileNotFoundError:
        return None
    except ValueError:
        found = None
    if not _is_identity(found):
        raise DiskError(
            f"{source}: not a disk's identity; restore it, or empty the folder, which loses the disk's chunks"
        )
    return DiskIdentity(
        uuid=found["uuid"], cluster_id=found["cluster_id"], node=found["node"], number=found["number"]
    )


def forget_cluster(path: Path) -> None:
    """Let a disk without a number join any cluster again. Raises DiskError, OSError."""
    identity = read_identity(path)
    if identity is not None and identity["cluster_id"] and not identity["number"]:
        identity["cluster_id"] = ""
        _write_identity(path, identity)


def _is_identity(found: Any) -> bool:
    return (
        isinstance(found, dict)
        and isinstance(found.get("uuid"), str)
        and len(found["uuid"]) == 36
        and isinstance(found.get("cluster_id"), str)
        and all(type(found.get(name)) is int and found[name] >= 0 for name in ("node", "number"))
    )


def _make_folder(path: Path) -> None:
    try:
        path.mkdir(parents=True)
    except OSError as error:
        raise DiskError(
            f"{path}: the folder does not exist, and the node cannot make it ({error.strerror}): make it, "
            "or correct the path"
        ) from None


def check_unused(path: Path) -> None:
    """Raise DiskError unless a folder without an identity may become a new disk. Raises OSError."""
    _refuse_orphaned_chunks(path)
    _refuse_foreign_files(path)


def _refuse_orphaned_chunks(path: Path) -> None:
    chunks = path / layout.CHUNKS_NAME
    if chunks.is_dir() and any(chunks.iterdir()):
        raise DiskError(f"{path}: holds chunks but no {layout.IDENTITY_NAME}; restore that file")


def _refuse_foreign_files(path: Path) -> None:
    """A folder with somebody else's files is most likely a mistyped path."""
    ours = {
        layout.CHUNKS_NAME,
        layout.CATALOG_NAME,
        layout.HEALTH_NAME,
        new_name(layout.HEALTH_NAME),
        layout.HOME_MOUNTS_NAME,
        new_name(layout.HOME_MOUNTS_NAME),
        layout.TEMPORARY_NAME,
        "metadata",
        new_name(layout.IDENTITY_NAME),
        spare_name(layout.IDENTITY_NAME),
        spare_name(layout.HEALTH_NAME),
        "lost+found",
    }
    foreign = sorted(set(os.listdir(path)) - ours)
    if foreign:
        raise DiskError(f"{path}: holds other files, such as {foreign[0]}; a new disk is an empty folder")


def _write_identity(path: Path, identity: DiskIdentity) -> None:
    write_file(path / layout.IDENTITY_NAME, (json.dumps(identity, indent=1) + "\n").encode())
    with suppress(OSError):  # the node tries again
        spares.keep(path / layout.IDENTITY_NAME)
