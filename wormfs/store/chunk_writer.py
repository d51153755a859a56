"""Writing and deleting chunks durably. Synchronous: one call is one thread hop for many chunks.

A round of puts on one disk (only one runs at a time):
  1. write each chunk to a temp file (long ones with O_DIRECT, where it works),
  2. fdatasync each, 3. rename each to its place, making folders,
  4. fsync each folder whose entries changed, once.

The puts of a round are answered only after all steps. This order is right on any file system. Others (rename
before sync, direct creation without O_TMPFILE, syncfs) were within 10 % of its speed on ext4 with six disks.
After a crash at any step there is a temp file, which the next start removes, or a complete chunk whose put
was not answered, which is garbage by its stripe id. A torn chunk is never in place.
"""

import contextlib
import errno
import fcntl
import filecmp
import itertools
import os
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from wormfs.codec.checksums import verify_blocks
from wormfs.codec.chunk_format import ChunkHeader, pack_header
from wormfs.core.errors import (
    ChunkCorruptError,
    ChunkSizeError,
    DiskError,
    ExistsError,
    UnavailableError,
    WormError,
)
from wormfs.core.model.patches import is_pack
from wormfs.core.placement.slow_disks import expected_s
from wormfs.core.types import ChunkKey
from wormfs.store import layout
from wormfs.store.buffer_pool import PAGE_BYTES, ChunkBuffer, round_up
from wormfs.store.chunk_reader import DIRECT_READ_MIN_BYTES
from wormfs.store.disk import Disk
from wormfs.system.durable import fsync_folder, sync_file_system

_MKDIR_TRIES: Final = 100
_FEW_INODES: Final = 100_000
"""On a file system with fewer inodes, the up to 1,000 top folders count, and empty ones are removed."""
_FOLDERS_SYNCED_SINGLY_MAX: Final = 16
"""More changed folders than this are made durable by one syncfs instead."""


@dataclass(slots=True, eq=False)
class Put:
    """One chunk to write, and the result."""

    header: ChunkHeader
    buffer: ChunkBuffer
    replace: bool = True  # False: fail if the chunk is there already
    error: WormError | None = None
    descriptor: int = -1
    temporary: str = ""


@dataclass(slots=True)
class ChunkWriter:
    """Writes rounds on one disk."""

    disk: Disk
    unsynced: set[str] = field(default_factory=set)  # folders whose new entries are not durable yet
    _names: "itertools.count[int]" = field(default_factory=itertools.count)

    def write_round(self, arriving: Iterable[Put]) -> None:
        """Make the puts durable. Each put's `error` has the result. Never raises WormError."""
        puts = []
        for put in arriving:
            puts.append(put)
            self._attempt(put, self._write, "writing a chunk", put.buffer.length_bytes)
        for put in puts:
            if put.error is None:
                self._attempt(put, self._sync, "syncing a chunk")
        for put in puts:
            if put.error is None:
                self._attempt(put, self._place, "placing a chunk")
        error: WormError | None = None
        try:
            self.disk.require_online()
            if any(put.error is None for put in puts):
                self._sync_folders()
        except OSError as failed:
            error = self.disk.failure(failed, "syncing a folder")
        except WormError as failed:
            error = failed
        for put in puts:
            self._clean_up(put)
            # If the disk has failed, all puts of the round fail, even those that had worked.
            put.error = put.error or error

    def _attempt(self, put: Put, step: Callable[[Put], None], doing: str, length_bytes: int = 0) -> None:
        try:
            self.disk.require_online()
            with self.disk.writes.timing(expected_s(1, length_bytes)):
                step(put)
        except OSError as error:
            put.error = self.disk.failure(error, doing)
        except WormError as error:
            put.error = error

    def _write(self, put: Put) -> None:
        header, buffer = put.header, put.buffer
        if buffer.length_bytes != header.chunk_length_bytes:
            raise ChunkSizeError(f"{buffer.length_bytes} bytes for a chunk of {header.chunk_length_bytes}")
        packed = pack_header(header)
        try:
            verify_blocks(buffer.data, header.checksums)
        except ChunkCorruptError as error:
            raise ChunkCorruptError(f"chunk arrived damaged: {error.message}") from None
        length = len(packed) + buffer.length_bytes
        padded = round_up(length)
        self.disk.take_space(padded)
        region = buffer.region(len(packed), padded - len(packed))
        region[: len(packed)] = packed
        put.temporary = f"{self.disk.temporary_path}/{next(self._names):x}"
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        # Packs and short chunks stay in the page cache: other machines often read new small files soon.
        is_long = header.chunk_length_bytes >= DIRECT_READ_MIN_BYTES and not is_pack(header.stripe_index)
        direct_bytes = length - length % PAGE_BYTES if self.disk.direct and is_long else 0
        put.descriptor = os.open(put.temporary, flags | (os.O_DIRECT if direct_bytes else 0), 0o600)
        self._write_all(put.descriptor, region[:direct_bytes], 0)
        if 0 < direct_bytes < length:  # to pad and truncate would make the kernel read the last block back
            fcntl.fcntl(put.descriptor, fcntl.F_SETFL, os.O_WRONLY)
        self._write_all(put.descriptor, region[:length], direct_bytes)

    def _write_all(self, descriptor: int, region: memoryview, done: int) -> None:
        while done < len(region):
            try:
                done += os.pwrite(descriptor, region[done:], done)
            except OSError as error:
                flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
                if error.errno != errno.EINVAL or not flags & os.O_DIRECT:
                    raise
                # The device wants another alignment (or a short write broke it): go through the cache.
                fcntl.fcntl(descriptor, fcntl.F_SETFL, flags & ~os.O_DIRECT)

    def _sync(self, put: Put) -> None:
        os.fdatasync(put.descriptor)

    def _place(self, put: Put) -> None:
        chunks = self.disk.chunks_path
        folder = layout.file_folder(put.header.file)
        target = f"{chunks}/{folder}/{layout.chunk_name(put.header.key)}"
        is_taken = not put.replace and os.path.lexists(target)  # nobody else places chunks on this disk now
        if is_taken and not filecmp.cmp(put.temporary, target, shallow=False):
            raise ExistsError(f"the disk has chunk {put.header.chunk_index} of this stripe already")
        for _ in range(_MKDIR_TRIES):
            try:
                os.rename(put.temporary, target)
            except FileNotFoundError:
                if not self.disk.is_there():
                    raise
                # First chunk of the file here; or a delete removed the empty folder just now.
                self._make_folder(folder)
            else:
                put.temporary = ""
                self.unsynced.add(f"{chunks}/{folder}")
                return
        raise UnavailableError(f"{target}: its folder vanished {_MKDIR_TRIES} times while placing the chunk")

    def _make_folder(self, folder: str) -> None:
        chunks = self.disk.chunks_path
        top = f"{chunks}/{folder[:3]}"
        with contextlib.suppress(FileExistsError):
            os.mkdir(top, 0o700)
            self.unsynced.add(chunks)
        with contextlib.suppress(FileExistsError, FileNotFoundError):  # a delete may remove `top` again
            os.mkdir(f"{chunks}/{folder}", 0o700)
            self.unsynced.add(top)

    def _sync_folders(self) -> None:
        for folder in list(self.unsynced):
            try:
                with self.disk.writes.timing(expected_s(1)):
                    fsync_folder(folder)
            except FileNotFoundError:
                if not self.disk.is_there():
                    raise
                # All chunks of that file were deleted meanwhile.
            self.unsynced.discard(folder)

    def _clean_up(self, put: Put) -> None:
        if put.descriptor >= 0:
            os.close(put.descriptor)
            put.descriptor = -1
        if put.temporary and self.disk.online:
            with contextlib.suppress(OSError):
                os.unlink(put.temporary)


def delete_chunks(disk: Disk, keys: Iterable[ChunkKey]) -> list[ChunkKey]:
    """Delete chunks durably and return those that could not be; absent ones count as deleted.

    File folders left empty go too. Never raises WormError.
    """
    wanted = list(keys)
    failed: list[ChunkKey] = []
    try:
        disk.require_online()
        changed: dict[str, None] = {}
        for key in wanted:
            folder = f"{disk.chunks_path}/{layout.file_folder(key.file)}"
            with contextlib.suppress(FileNotFoundError):
                os.unlink(f"{folder}/{layout.chunk_name(key)}")
                changed[folder] = None
        if not changed and not disk.is_there():
            raise FileNotFoundError(errno.ENOENT, "the folder is gone")
        _sync_deleted(disk, list(changed))
    except OSError as error:
        disk.failure(error, "deleting chunks")
        failed = wanted
    except DiskError:
        failed = wanted
    return failed


def _sync_deleted(disk: Disk, folders: Sequence[str]) -> None:
    to_sync: dict[str, None] = {}
    for folder in folders:
        try:
            os.rmdir(folder)
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.EEXIST, errno.ENOENT):
                raise
            to_sync[folder] = None
        else:
            top = os.path.dirname(folder)
            if 0 < disk.total_inodes < _FEW_INODES:
                with contextlib.suppress(OSError):  # mostly it is not empty
                    os.rmdir(top)
            to_sync[top] = None
    if len(to_sync) > _FOLDERS_SYNCED_SINGLY_MAX:
        sync_file_system(disk.path)
        return
    for folder in to_sync:
        _sync_nearest(folder, disk.chunks_path)


def _sync_nearest(folder: str, root: str) -> None:
    """Sync a folder. If a delete has removed it, that changed an entry of the folder above: sync this one."""
    try:
        fsync_folder(folder)
    except FileNotFoundError:
        if folder == root:
            raise
        _sync_nearest(os.path.dirname(folder), root)
