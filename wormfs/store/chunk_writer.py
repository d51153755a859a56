"""Writing and deleting chunks. Synchronous: one call is one thread hop for many chunks.

A round on one disk:
  1. write each new chunk to a temp file (long ones with O_DIRECT, where it works),
  2. send the data of all chunks to the disk, and wait for it,
  3. rename each new chunk to its place, making folders,
  4. fsync each folder whose entries changed, 5. fdatasync each chunk.

Steps 4 and 5 make it right on any file system. Steps 2 and 3 leave nothing to write but the journal, so on
XFS and ext4 the first fsync commits all, and the other syncs find nothing to do. Folders come first because
later puts change them again. A round uses no syncfs, which would also write the data of other programs.

A deferred put does steps 1 and 3 at once, and the others in a later round. So a power cut may tear a chunk
that was never reported as durable. A chunk that replaces another is synced before its rename.
"""

import contextlib
import errno
import fcntl
import filecmp
import itertools
import os
import threading
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from math import inf
from time import monotonic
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
from wormfs.core.lru import LruDict
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX, is_pack
from wormfs.core.placement.slow_disks import expected_s
from wormfs.core.types import ChunkKey
from wormfs.store import layout
from wormfs.store.buffer_pool import PAGE_BYTES, BufferPool, ChunkBuffer, round_up
from wormfs.store.chunk_listing import inspect
from wormfs.store.chunk_reader import DIRECT_READ_MIN_BYTES
from wormfs.store.disk import Disk
from wormfs.store.reserved_runs import FILES_MAX, FIRST_STRIPE, RUN_MAX_BYTES
from wormfs.store.turns import Rank
from wormfs.system import linux
from wormfs.system.durable import fsync_folder, sync_file_system

_MKDIR_TRIES: Final = 100
_PAUSE_S: Final = 1.0
_FEW_INODES: Final = 100_000
"""On a file system with fewer inodes, empty top folders of layout 1 are removed, too."""
_RUNS_FREE_BYTES: Final = 2 * FILES_MAX * RUN_MAX_BYTES
_FOLDERS_SYNCED_SINGLY_MAX: Final = 64
"""A delete that changes more folders makes them durable by one syncfs instead."""


@dataclass(slots=True, eq=False)
class Put:
    """One chunk to write, and the result."""

    header: ChunkHeader
    buffer: ChunkBuffer
    replace: bool = True  # False: fail if another chunk is there already
    is_deferred: bool = False
    is_upkeep: bool = False
    is_catalog: bool = False
    frees_space: bool = False
    error: WormError | None = None
    descriptor: int = -1
    temporary: str = ""
    path: str = ""  # once it is in place
    is_direct: bool = False
    has_replaced: bool = False
    lent_bytes: int = 0  # see Disk.take_space

    def __del__(self) -> None:
        self.close()  # the disk hung or failed before the chunk's round

    def close(self) -> None:
        """Close the chunk's file."""
        descriptor, self.descriptor = self.descriptor, -1
        if descriptor >= 0:
            with contextlib.suppress(OSError):  # its sync has reported the error, or nobody relies on it
                os.close(descriptor)

    @property
    def length_bytes(self) -> int:
        """Of the chunk's data."""
        return self.header.chunk_length_bytes

    @property
    def is_long(self) -> bool:
        """False for packs and short chunks. They stay cached: other machines often read them soon."""
        return self.length_bytes >= DIRECT_READ_MIN_BYTES and not is_pack(self.header.stripe_index)

    @property
    def is_short_catalog(self) -> bool:
        """Whether it is one of the catalog's regular writes. Long chunks come in numbers, and cannot wait."""
        return self.is_catalog and not self.is_long

    @property
    def rank(self) -> Rank:
        """How urgent it is."""
        if self.is_upkeep or self.is_catalog:
            return Rank.BACKGROUND
        return Rank.STREAM if self.is_long else Rank.SMALL


@dataclass(slots=True, eq=False)
class Removal:
    """Deleted chunks: the folders that a round has yet to sync, and the result."""

    folders: list[str] = field(default_factory=list)
    error: WormError | None = None


class ChunkWriter:
    """Writes on one disk. One thread may call `place_unflushed` while others call `write_round`."""

    def __init__(self, disk: Disk) -> None:
        self.disk = disk
        self._names = itertools.count()
        self._deferred_s = -inf  # of the last deferred put
        self._heads = LruDict[int, list[str]](FILES_MAX)  # by file: the paths of its first deferred chunks
        self._placing = threading.Lock()  # held to add a name below `chunks`, and for `_parents`
        self._syncing = threading.Lock()  # held to sync folders; take it before `_placing`
        self._failed_syncs = 0  # of folders
        self._parents: dict[str, None] = {}  # folders with new folders in them that are not durable yet

    def place_unflushed(self, arriving: Iterable[Put]) -> None:
        """Put chunks under their names, for a later round. Each put's `error` has the result."""
        for put in arriving:
            if put.header.stripe_index >= FIRST_STRIPE and put.is_long:
                self._allocate_head(put.header.file)
            self._attempt(put, self._write, "writing a chunk", put.length_bytes)
            self._attempt(put, self._place, "placing a chunk")
            if put.error is not None:
                self._clean_up(put)
            elif put.header.stripe_index < FIRST_STRIPE and put.is_long and not put.is_direct:
                self._heads.put(
                    put.header.file, [*self._heads.get(put.header.file, [])[-FIRST_STRIPE:], put.path]
                )

    def _allocate_head(self, file: int) -> None:
        """Have the first chunks of a file take their blocks now, so that they lie before its first run."""
        for path in sorted(self._heads.pop(file, ())):
            with contextlib.suppress(OSError), open(path, "rb", buffering=0) as chunk:
                linux.write_out(chunk.fileno(), wait=False)  # errors stay for the chunk's own descriptor

    def write_round(
        self, arriving: Iterable[Put], placed: Sequence[Put] = (), removals: Sequence[Removal] = ()
    ) -> None:
        """Make new puts, deferred ones and deletes durable. Each `error` has the result."""
        new, failed_syncs = [], self._failed_syncs
        for put in arriving:
            new.append(put)
            self._attempt(put, self._write, "writing a chunk", put.length_bytes)
        puts = [*placed, *(put for put in new if put.error is None)]
        cached_bytes = sum(put.length_bytes for put in puts if not put.is_direct)
        error: WormError | None = None
        try:
            self.disk.require_online()
            with self.disk.writes.timing(expected_s(2 + len(new), cached_bytes)):
                self._commit(puts, [folder for removal in removals for folder in removal.folders])
            self.disk.require_online()
            if self._failed_syncs != failed_syncs:  # the kernel may report a folder's error to only one round
                raise UnavailableError(f"{self.disk.path}: a sync has failed beside this one")
        except OSError as failed:
            self.disk.lapses += 1
            error = self.disk.failure(failed, "syncing chunks")
        except WormError as failed:
            error = failed
        for put in (*placed, *new):
            self._clean_up(put)
            put.error = put.error or error  # after a failed sync nothing of the round can be trusted
        for removal in removals:
            removal.error = error

    def _commit(self, puts: Sequence[Put], folders: Sequence[str]) -> None:
        for wait in (False, True):  # a file system allocates blocks in the order of the first pass
            for put in puts:
                linux.write_out(put.descriptor, wait=wait)
        for put in puts:
            if not put.path:
                self._attempt(put, self._place, "placing a chunk")
        puts = [put for put in puts if put.error is None]
        if puts or folders:
            with self._syncing:
                try:
                    self._sync_folders([*(os.path.dirname(put.path) for put in puts), *folders])
                except OSError:
                    self._failed_syncs += 1
                    raise
        for put in puts:
            if not put.has_replaced:
                self._sync(put)
            if put.is_long and not put.is_direct:
                os.posix_fadvise(put.descriptor, 0, 0, os.POSIX_FADV_DONTNEED)

    def _attempt(self, put: Put, step: Callable[[Put], None], doing: str, length_bytes: int = 0) -> None:
        if put.error is not None:
            return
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
        self.disk.take_space(padded, frees_space=put.frees_space)
        put.lent_bytes = padded if put.frees_space else 0
        region = buffer.region(len(packed), padded - len(packed))
        region[: len(packed)] = packed
        reserved = self._reserved(put)  # it is gone if the disk was offline meanwhile
        put.temporary = reserved or f"{self.disk.temporary_path}/{next(self._names):x}"
        flags = os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | (0 if reserved else os.O_EXCL)
        # From the page cache, chunks reach a spinning disk together and sorted, and not between its syncs.
        put.is_direct = self.disk.direct and put.is_long and not (put.is_deferred and self.disk.spins)
        direct_bytes = length - length % PAGE_BYTES if put.is_direct else 0
        put.descriptor = os.open(put.temporary, flags | (os.O_DIRECT if direct_bytes else 0), 0o600)
        if put.is_deferred and self.disk.spins and self._ends_pause():
            # The file system may have to read its tables of free space. They lie beside those of the inodes,
            # where the arm is just now.
            with contextlib.suppress(OSError):
                os.posix_fallocate(put.descriptor, 0, length)
        self._write_all(put.descriptor, region[:direct_bytes], 0)
        if 0 < direct_bytes < length:  # to pad and truncate would make the kernel read the last block back
            fcntl.fcntl(put.descriptor, fcntl.F_SETFL, os.O_WRONLY)
        self._write_all(put.descriptor, region[:length], direct_bytes)

    def _ends_pause(self) -> bool:
        last_s, self._deferred_s = self._deferred_s, monotonic()
        return self._deferred_s - last_s > _PAUSE_S

    def _reserved(self, put: Put) -> str:
        disk = self.disk
        in_runs = disk.spins and put.rank is Rank.STREAM and put.header.stripe_index < OVERLAY_FIRST_INDEX
        return disk.runs.take(put.header) if in_runs and disk.usable_bytes > _RUNS_FREE_BYTES else ""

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
        try:
            os.fdatasync(put.descriptor)
        except OSError:
            self.disk.lapses += 1
            raise

    def _place(self, put: Put) -> None:
        with self._placing:
            key = put.header.key
            if put.is_catalog:
                target = f"{self.disk.path}/{layout.CATALOG_NAME}/{layout.catalog_name(key)}"
            else:
                target = self.disk.find(key)
            if os.path.lexists(target) or not self._rename(linux.rename_new, put.temporary, target):
                if not put.replace and not self._may_repeat(put, target):
                    raise ExistsError(f"the disk has chunk {key.index} of this stripe already")
                self._sync(put)
                put.has_replaced = True
                self._rename(os.rename, put.temporary, target)
            put.temporary, put.path = "", target

    def _may_repeat(self, put: Put, target: str) -> bool:
        """Whether the file is this chunk, whole or torn. Without a header it may be any damaged chunk."""
        if filecmp.cmp(put.temporary, target, shallow=False):
            return True
        found = inspect(self.disk, put.header.key, target, True, BufferPool())
        return found is None or (bool(found.problem) and found.header == put.header)

    def _rename(self, rename: Callable[[str, str], None], source: str, target: str) -> bool:
        """False: the data threads have placed the same chunk just now."""
        for _ in range(_MKDIR_TRIES):
            try:
                rename(source, target)
            except FileExistsError:
                return False
            except FileNotFoundError:
                if not self.disk.is_there():
                    raise
                # The folder's first chunk; or a delete removed the empty folder just now.
                self._make_folders(os.path.dirname(target))
            else:
                return True
        raise UnavailableError(f"{target}: its folder vanished {_MKDIR_TRIES} times while placing the chunk")

    def _make_folders(self, folder: str) -> None:
        top = os.path.dirname(folder)
        if os.path.dirname(top) == self.disk.chunks_path:
            with contextlib.suppress(FileExistsError):
                os.mkdir(top, 0o700)
                self._parents[self.disk.chunks_path] = None
        with contextlib.suppress(FileExistsError, FileNotFoundError):  # a delete may remove `top` again
            os.mkdir(folder, 0o700)
            self._parents[top] = None

    def _sync_folders(self, folders: Sequence[str]) -> None:
        with self._placing:
            changed = dict.fromkeys([*folders, *self._parents])
            if len(changed) > 1 or self._parents:
                # Deferred puts wait meanwhile: else each folder that they change costs another commit.
                for folder in changed:
                    self._sync_nearest(folder)
                self._parents.clear()
                return
        self._sync_nearest(folders[0])

    def _sync_nearest(self, folder: str) -> None:
        """Sync a folder. If a delete has removed it, that changed the folder above: sync this one."""
        try:
            fsync_folder(folder)
        except FileNotFoundError:
            if folder == self.disk.chunks_path or not self.disk.is_there():
                raise
            self._sync_nearest(os.path.dirname(folder))

    def _clean_up(self, put: Put) -> None:
        put.close()
        if put.temporary and self.disk.online:
            with contextlib.suppress(OSError):
                os.unlink(put.temporary)
        if put.lent_bytes and (put.has_replaced or not put.path):  # no delete would repay this
            self.disk.repay(put.lent_bytes)
            put.lent_bytes = 0


def delete_chunks(disk: Disk, keys: Iterable[ChunkKey]) -> Removal:
    """Delete chunks, and folders that they leave empty; absent chunks count as deleted.

    Never raises WormError.
    """
    try:
        disk.require_online()
        changed: dict[str, None] = {}
        for path in (path for key in keys for path in disk.paths_of(key)):
            with contextlib.suppress(FileNotFoundError):
                disk.unlink_chunk(path)
                changed[os.path.dirname(path)] = None
        if not changed and not disk.is_there():
            raise FileNotFoundError(errno.ENOENT, "the folder is gone")
        folders = list(dict.fromkeys(_remove_if_empty(disk, folder) for folder in changed))
        if len(folders) <= _FOLDERS_SYNCED_SINGLY_MAX:
            return Removal(folders)
        sync_file_system(disk.path)
    except OSError as error:
        disk.lapses += 1
        return Removal(error=disk.failure(error, "deleting chunks"))
    except DiskError as error:
        return Removal(error=error)
    return Removal()


def _remove_if_empty(disk: Disk, folder: str) -> str:
    """Returns the folder to sync."""
    try:
        os.rmdir(folder)
    except OSError as error:
        if error.errno not in (errno.ENOTEMPTY, errno.EEXIST, errno.ENOENT):
            raise
        return folder
    top = os.path.dirname(folder)
    if disk.layout is layout.FolderLayout.BY_STRIPE or 0 < disk.total_inodes < _FEW_INODES:
        with contextlib.suppress(OSError):  # mostly it is not empty
            os.rmdir(top)
    return top
