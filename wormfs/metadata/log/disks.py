"""Metadata disks: those that hold a copy of the log and of the checkpoints, and their folders.

Under a data disk's folder, or under the node's folder on a fast disk:
  metadata/members.json   who holds copies now, with a generation number; fsynced, replaced by rename
  metadata/log/           segments (segment.py), and the list of those that are increments (increments.py)
  metadata/snapshots/     checkpoints: {sequence:020d}.snapshot (checkpoints.py)
  metadata/state/         the live SQLite file, on one disk only (state/files.py)
  metadata/staged/        a copy that is about to become the live file
  metadata/past/          segments that only the history needs (metadata/history)
  metadata/damaged/       a damaged log, until other replicas have replaced it (recovery.py)
  metadata/fast-disks.json  on data disks: which fast disks have copies (pointers.py)
  metadata/generation.json  beside it: the generation that last dropped a copy
A disk gets a new copy id each time it joins. So a copy that was dropped is recognised when it comes back:
the newest generation of members.json does not list its id.
"""

import ctypes
import hashlib
import json
import logging
import os
import shutil
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from wormfs.core.errors import DataLossError, NewerProgramError, WrongClusterError
from wormfs.metadata.log.segment import SEGMENT_HEADER_BYTES, segment_header
from wormfs.system import spares
from wormfs.system.descriptors import is_shortage
from wormfs.system.durable import fsync_folder, sync_file_system_of, write_file

FORMAT = 1
SMALL_SYNC_BYTES = 32 << 10
ZEROS_AHEAD_BYTES = 256 << 10
_START_BYTES = 256 << 10
_START_INODES = 2  # a segment, and the next members.json
_SYNC_FILE_RANGE_WRITE = 2
_sync_file_range = ctypes.CDLL(None).sync_file_range
_sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CopyList:
    """What a copy's members.json says."""

    log_id: str
    generation: int
    copy: str
    copies: dict[str, str]  # copy id -> disk folder when it joined, for people


def json_checksum(content: dict[str, object]) -> str:
    """Checksum of the content of a file such as members.json; order and layout of the JSON do not matter."""
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()


def read_copy_list(disk: Path) -> CopyList | None:
    """A disk's members.json; None when there is none that can be read.

    Raises NewerProgramError when a newer program wrote it.
    """
    try:
        found = json.loads(spares.read(disk / "metadata" / "members.json"))
        if found.pop("checksum", "") != json_checksum(found):
            raise ValueError("its checksum does not match: it is damaged")  # noqa: TRY301
        copy_list = CopyList(
            str(found["log_id"]), int(found["generation"]), str(found["member"]), dict(found["members"])
        )
        version = int(found["format"])
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        logger.warning("metadata on %s cannot be used: members.json: %s", disk, error)
        return None
    if version > FORMAT:
        raise NewerProgramError(
            f"{disk}: metadata format {version} is newer than this program: upgrade WormFS"
        )
    return copy_list


def current_copies(disks: list[Path]) -> tuple[dict[str, Path], CopyList | None]:
    """The ids and disks of the current copies found here, and the newest copy_list.

    Raises WrongClusterError when the disks hold two different logs, DataLossError when two copies went on
    without each other.
    """
    found = {disk: copy_list for disk in disks if (copy_list := read_copy_list(disk)) is not None}
    if not found:
        return {}, None
    ids = {copy_list.log_id for copy_list in found.values()}
    if len(ids) > 1:
        where = ", ".join(f"{disk} ({copy_list.log_id})" for disk, copy_list in found.items())
        raise WrongClusterError(
            f"disks hold different metadata logs, of two nodes or from before and after a restore: {where}; "
            "move the folder `metadata` of the unwanted one away"
        )
    newest = max(found.values(), key=lambda copy_list: copy_list.generation)
    for disk, other in found.items():
        if (
            other.generation == newest.generation
            and other.copy not in newest.copies
            and newest.copy not in other.copies
        ):
            raise DataLossError(
                f"{disk} holds metadata that went on without the other disks, as they did without it: move "
                "the folder `metadata` of what is not wanted away, and start the node again"
            )
    here = {copy_list.copy: disk for disk, copy_list in found.items() if copy_list.copy in newest.copies}
    return here, newest


def free_inodes(disk: Path) -> int:
    """How many more files fit on a disk. Raises OSError."""
    found = os.statvfs(disk)
    return found.f_favail if found.f_files else sys.maxsize  # btrfs has no limit, and reports 0 of 0


def has_space_to_start(disk: Path) -> bool:
    """Whether a new segment fits on a disk."""
    with suppress(OSError):
        found = os.statvfs(disk)
        return found.f_bavail * found.f_frsize >= _START_BYTES and free_inodes(disk) >= _START_INODES
    return False


def make_space_to_start(disk: Path) -> None:
    """On a disk too full for a new segment, remove what the log can do without.

    Call it only when log and checkpoint are known to be whole: the state is then rebuilt from them.
    """
    for name in ("past", "copy", "staged", "state"):
        if has_space_to_start(disk):
            return
        shutil.rmtree(disk / "metadata" / name, ignore_errors=True)


def remove_copy(disk: Path) -> None:
    """Delete log and checkpoints of a disk whose copy is not a current one. Raises OSError."""
    spares.remove(disk / "metadata" / "members.json")
    for name in ("log", "snapshots"):
        with suppress(FileNotFoundError):
            shutil.rmtree(disk / "metadata" / name)


def state_path(disk: Path) -> Path:
    """The live database of a disk."""
    return disk / "metadata" / "state" / "state.db"


def staged_path(disk: Path) -> Path:
    """Where a copy is made that then becomes the live database."""
    return disk / "metadata" / "staged" / "state.db"


def swap_state(disk: Path) -> None:
    """Put the staged copy in the place of the live database. A crash leaves one of them whole."""
    live, staged = state_path(disk).parent, staged_path(disk).parent
    try:
        with suppress(FileNotFoundError):
            live.rename(staged / "replaced")
        staged.rename(live)
    finally:
        recover_swap(disk)
        if live.exists():
            shutil.rmtree(staged, ignore_errors=True)


def recover_swap(disk: Path) -> None:
    """Undo a `swap_state` that stopped halfway, or remove the database that it has replaced."""
    live, staged = state_path(disk).parent, staged_path(disk).parent
    with suppress(OSError):
        (staged / "replaced").rename(live)
    shutil.rmtree(live / "replaced", ignore_errors=True)


def checksums_mark(disk: Path) -> Path:
    """An empty file. Earlier releases, which change the state without its checksums, delete it at a start."""
    return disk / "metadata" / "log" / "page-checksums"


def segment_path(disk: Path, first_sequence: int) -> Path:
    """A segment's file."""
    return disk / "metadata" / "log" / f"{first_sequence:020d}.log"


def segments(disk: Path) -> list[int]:
    """First sequences of the segments on a disk, in order."""
    return _numbers(disk / "metadata" / "log", ".log")


def past_path(disk: Path, first_sequence: int) -> Path:
    """Where a segment waits for the history (metadata/history) when the log needs it no more."""
    return disk / "metadata" / "past" / f"{first_sequence:020d}.log"


def past_segments(disk: Path) -> list[int]:
    """First sequences of the segments that wait for the history, in order."""
    return _numbers(disk / "metadata" / "past", ".log")


def retire_segment(disk: Path, first_sequence: int) -> None:
    """Take a segment out of the log: leave it to the history, or remove it if the node keeps none."""
    path = segment_path(disk, first_sequence)
    try:
        path.rename(past_path(disk, first_sequence))
    except FileNotFoundError:
        path.unlink()


def checkpoint_path(disk: Path, sequence: int) -> Path:
    """A checkpoint's file."""
    return disk / "metadata" / "snapshots" / f"{sequence:020d}.snapshot"


def checkpoints(disk: Path) -> list[int]:
    """Sequences of the checkpoints on a disk, in order."""
    return _numbers(disk / "metadata" / "snapshots", ".snapshot")


def _numbers(folder: Path, suffix: str) -> list[int]:
    with suppress(FileNotFoundError):
        return sorted(
            int(name.removesuffix(suffix))
            for name in os.listdir(folder)
            if name.endswith(suffix) and name.removesuffix(suffix).isdecimal()
        )
    return []


@dataclass(slots=True)
class SegmentFile:
    """An open segment of one copy."""

    path: Path
    fd: int
    device: int  # st_dev
    used_bytes: int = SEGMENT_HEADER_BYTES
    finished: bool = False  # no more appends: cut the space allocated ahead when syncing
    fresh: bool = True  # its folder entry is not durable yet
    synced_bytes: int = 0  # `used_bytes` when the last sync began
    zeroed_bytes: int = 0  # where the zeros of `prepare_sync` end

    def prepare_sync(self, length_bytes: int) -> bool:
        """Return whether the sync is small; if so, write zeros behind the end. Only for the appending thread.

        The first write to an allocated block changes the file system's own metadata, and so doubles the time
        of a sync. With the zeros, one sync pays that for many. `length_bytes`: the length of the segment.
        """
        is_small = not self.fresh and self.used_bytes - self.synced_bytes <= SMALL_SYNC_BYTES
        self.synced_bytes = self.used_bytes
        if is_small and self.zeroed_bytes <= self.used_bytes < length_bytes:
            self.zeroed_bytes = min(self.used_bytes + ZEROS_AHEAD_BYTES, length_bytes)
            with suppress(OSError):  # no entry depends on the zeros
                os.pwrite(self.fd, bytes(self.zeroed_bytes - self.used_bytes), self.used_bytes)
        return is_small

    def begin_writing(self) -> None:
        """Have the kernel send the appended bytes to the disk now. Only `sync` makes them durable.

        Copies on one device are synced faster after this. Each needs its own sync: Linux promises no more.
        """
        _sync_file_range(self.fd, 0, 0, _SYNC_FILE_RANGE_WRITE)

    def sync(self) -> None:
        """Make the segment durable. Runs in a thread; OSError when the disk fails."""
        if self.finished:
            os.ftruncate(self.fd, self.used_bytes)
        if self.fresh or self.finished:
            os.fsync(self.fd)
            if self.fresh:
                self._sync_entry()
            self.fresh = False
        else:
            os.fdatasync(self.fd)

    def _sync_entry(self) -> None:
        try:
            fsync_folder(self.path.parent)
        except FileNotFoundError:  # trimmed or deleted: found by LogCopy.problem
            pass
        except OSError as error:
            if not is_shortage(error):
                raise
            sync_file_system_of(self.fd)  # slower, but it needs no further descriptor


@dataclass(slots=True)
class LogCopy:
    """A disk that holds a copy, with its open segments."""

    id: str
    disk: Path
    log_id: str
    joined: bool = True  # False: the disk gets every append, but has no checkpoint yet
    segment: SegmentFile | None = None
    unsynced: list[SegmentFile] = field(default_factory=list)  # finished ones

    @property
    def folder(self) -> Path:
        """Where everything of the copy is."""
        return self.disk / "metadata"

    def prepare(self, *, wipe: bool) -> None:
        """Make the folders; the disk's own folder must exist. `wipe`: delete the metadata that is there."""
        self.folder.mkdir(mode=0o700, exist_ok=True)
        if wipe:
            remove_copy(self.disk)
        for name in ("log", "snapshots"):
            (self.folder / name).mkdir(exist_ok=True)
        fsync_folder(self.folder)
        fsync_folder(self.disk)

    def open_segment(self, first_sequence: int, length_bytes: int) -> None:
        """Finish the current segment and begin another, with space allocated ahead.

        Allocated ahead, an append cannot fail for lack of space, and fdatasync is a fifth cheaper. On a
        nearly full disk only half of the free space is allocated: the node must still start and take deletes.
        """
        path = segment_path(self.disk, first_sequence)
        if self.segment is not None and self.segment.path == path:
            return  # begun before, when another disk could not: finishing it would cut off later records
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644)
        try:
            device = os.fstat(fd).st_dev
            found = os.fstatvfs(fd)
            half_bytes = max(SEGMENT_HEADER_BYTES, found.f_bavail * found.f_frsize // 2)
            os.posix_fallocate(fd, 0, min(length_bytes, half_bytes))
            os.pwrite(fd, segment_header(first_sequence, bytes.fromhex(self.log_id)), 0)
        except OSError:
            os.close(fd)
            with suppress(OSError):
                path.unlink()
            raise
        if self.segment is not None:
            self.segment.finished = True
            self.unsynced.append(self.segment)
        self.segment = SegmentFile(path, fd, device)

    def continue_segment(self, first_sequence: int, used_bytes: int) -> None:
        """Append to a segment of an earlier run, which has only zeros behind `used_bytes`. Needs no space."""
        path = segment_path(self.disk, first_sequence)
        fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        self.segment = SegmentFile(path, fd, os.fstat(fd).st_dev, used_bytes)

    def append(self, data: bytes) -> bool:
        """Write at the end; True if all bytes were written. Only `advance` moves the end."""
        segment = self.segment
        return segment is not None and os.pwrite(segment.fd, data, segment.used_bytes) == len(data)

    def advance(self, length_bytes: int) -> None:
        """Move the end behind the bytes just appended."""
        if self.segment is not None:
            self.segment.used_bytes += length_bytes

    def open_files(self) -> list[SegmentFile]:
        """Every open segment, oldest first."""
        return [*self.unsynced, self.segment] if self.segment is not None else [*self.unsynced]

    def problem(self) -> str:
        """Why the copy cannot be used any more; empty when it can. Costs a few stat(2) calls."""
        try:
            (self.folder / "snapshots").stat()
            if self.joined:
                (self.folder / "members.json").stat()
            if self.segment is None:
                return "it has no open segment"
            by_path = self.segment.path.stat()
            by_fd = os.fstat(self.segment.fd)
        except OSError as error:
            return str(error)
        if by_fd.st_nlink == 0 or (by_path.st_dev, by_path.st_ino) != (by_fd.st_dev, by_fd.st_ino):
            return f"{self.segment.path} was replaced while running"
        return ""

    def write_copy_list(self, generation: int, copies: dict[str, str]) -> None:
        """Replace members.json durably. OSError when the disk fails."""
        content: dict[str, object] = {
            "format": FORMAT,
            "log_id": self.log_id,
            "generation": generation,
            "member": self.id,
            "members": copies,
        }
        content["checksum"] = json_checksum(content)
        write_file(self.folder / "members.json", json.dumps(content, indent=1).encode())
