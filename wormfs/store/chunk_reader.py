"""Reading chunks with every byte checked. Synchronous; called in threads, but for read_soon().

An OpenChunk keeps a chunk's parsed header and its file descriptors, and closes them when the
last reference to it goes: a thread that reads holds one, so the cache may drop an entry
at any time and no descriptor number is ever reused under a read.
"""

import contextlib
import errno
import fcntl
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from time import perf_counter
from typing import Final

from wormfs.codec.checksums import CHECKSUM_BYTES, verify_blocks
from wormfs.codec.chunk_format import (
    HEADER_BYTES,
    HEADER_MAX_BYTES,
    ONE_BLOCK_CHUNK_MAX_BYTES,
    ChunkHeader,
    check_identity,
    has_sound_parity,
    parse_header,
)
from wormfs.core.errors import (
    ChunkCorruptError,
    ChunkError,
    ChunkSizeError,
    InvalidError,
    NotFoundError,
    WormError,
)
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.placement.slow_disks import expected_s
from wormfs.core.types import ChunkKey
from wormfs.store.buffer_pool import BufferPool, ChunkBuffer, round_up
from wormfs.store.disk import Disk
from wormfs.system import linux

DIRECT_READ_MIN_BYTES: Final = 256 * 1024
"""Reads from this length on bypass the page cache: long reads are rarely cached, and faster this way."""
INLINE_READ_MAX_BYTES: Final = DIRECT_READ_MIN_BYTES - CHECKSUM_BLOCK_BYTES
"""Reads up to this length of a cached chunk are tried without a thread."""
PATIENCE_S: Final = 300e-6
"""How long such a read waits for the disk: about as long as a switch to a thread and back takes."""
_ADVICE_BYTES: Final = 128 * 1024
"""The kernel reads only so much for one WILLNEED, or more if the device takes longer requests."""

_opening = threading.Lock()


@dataclass(slots=True, eq=False)
class ChunkData:
    """Verified bytes of a chunk, whole checksum blocks. Call release() when they have been sent."""

    offset_bytes: int
    checksums: bytes
    data: memoryview
    buffer: ChunkBuffer | None  # None: `data` is not from the pool

    def release(self) -> None:
        """Give the memory back."""
        if self.buffer is not None:
            self.buffer.release()


class OpenChunk:
    """A chunk file with its header read and checked. The caller hands its descriptors over by `adopt`."""

    __slots__ = ("_direct", "_plain", "data_at", "header", "path", "repaired_bytes")

    def __init__(self, path: str, header: ChunkHeader, repaired_bytes: int) -> None:
        self.path = path
        self.header = header
        self.data_at = header.header_bytes
        self.repaired_bytes = repaired_bytes
        self._plain = -1
        self._direct = -1

    def __del__(self) -> None:
        for descriptor in (self._plain, self._direct):
            if descriptor >= 0:
                os.close(descriptor)

    def descriptor(self, direct: bool) -> int:
        """Return a descriptor, opened when it is first needed. Does not wait for the disk.

        Raises OSError, EMFILE for example.
        """
        found = self._direct if direct else self._plain
        if found < 0:
            with _opening:
                found = self._direct if direct else self._plain
                if found < 0:
                    # The file is open in the other mode: open it again by its descriptor, without a look-up
                    # of the path.
                    path = f"/proc/self/fd/{self._plain if direct else self._direct}"
                    found = (_open_direct if direct else _open_plain)(path)
                    self.adopt(found, direct)
        return found

    def drop_pages(self) -> None:
        """Take the file out of the page cache."""
        with contextlib.suppress(OSError):
            os.posix_fadvise(max(self._plain, self._direct), 0, 0, os.POSIX_FADV_DONTNEED)

    def adopt(self, descriptor: int, direct: bool) -> None:
        """Take over an open descriptor."""
        if direct:
            self._direct = descriptor
        else:
            self._plain = descriptor


def _open_direct(path: str) -> int:
    return os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_DIRECT)


def _open_plain(path: str) -> int:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    # Readahead would fetch blocks that nobody needs: the client reads ahead, over all disks at once.
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)
    return descriptor


def open_first(paths: Iterator[str], opener: Callable[[str], int]) -> tuple[int, str]:
    """Open a chunk at the first or else the second of its paths; returns that path, too. Raises OSError."""
    try:
        return opener(path := next(paths)), path
    except FileNotFoundError:
        return opener(path := next(paths)), path


def block_range(chunk_length_bytes: int, offset_bytes: int, length_bytes: int) -> tuple[int, int]:
    """Widen a range to checksum blocks: return its (start, end). Length 0 means to the chunk's end.

    Raises InvalidError when the range starts after the data.
    """
    if length_bytes < 0 or not 0 <= offset_bytes <= max(0, chunk_length_bytes - 1):
        raise InvalidError(f"range at {offset_bytes} of a chunk of {chunk_length_bytes} bytes")
    end = chunk_length_bytes if not length_bytes else min(chunk_length_bytes, offset_bytes + length_bytes)
    start = offset_bytes - offset_bytes % CHECKSUM_BLOCK_BYTES
    return start, min(chunk_length_bytes, -(-end // CHECKSUM_BLOCK_BYTES) * CHECKSUM_BLOCK_BYTES)


def read_soon(chunk: OpenChunk, offset: int, length: int, patience_s: float) -> ChunkData | None:
    """Read and verify a range as `read_cached` does. None if that is not possible."""
    start, end = block_range(chunk.header.chunk_length_bytes, offset, length)
    if end - start > INLINE_READ_MAX_BYTES:
        return None
    try:
        data = read_cached(chunk.descriptor(False), chunk.data_at + start, end - start, patience_s)
    except OSError:  # EOPNOTSUPP: no such file system; the read in a thread will report others
        return None
    return None if data is None else _verified(chunk, memoryview(data), start, None)


def read_cached(descriptor: int, position: int, length: int, patience_s: float) -> bytearray | None:
    """Read bytes from the kernel's page cache, in this thread. None: they are not there. Raises OSError.

    Linux begins to read from the disk before it answers EAGAIN. So a fast disk has the data after repeated
    attempts for `patience_s`, which take no longer than a thread would.
    """
    data = bytearray(length)
    give_up_at = perf_counter() + patience_s
    while True:
        is_last = perf_counter() >= give_up_at  # before the attempt: this process may lose the processor
        try:
            if linux.pread_nowait(descriptor, data, position) == length:
                return data
        except BlockingIOError:
            pass
        if is_last:
            return None


def read_open(
    disk: Disk, chunk: OpenChunk, offset: int, length: int, pool: BufferPool, *, cached: bool = False
) -> ChunkData:
    """Read and verify a range of an open chunk. `cached`: it was read ahead into the page cache.

    Raises ChunkCorruptError, ChunkSizeError, NotFoundError, InvalidError or DiskError.
    """
    header = chunk.header
    start, end = block_range(header.chunk_length_bytes, offset, length)
    direct = disk.direct and not cached and end - start >= DIRECT_READ_MIN_BYTES
    buffer = pool.acquire(end - start)
    try:
        target = buffer.region(0, round_up(end - start)) if direct else buffer.data
        position = header.header_bytes + start
        got = _read_fully(disk, chunk.descriptor(direct), target, position, end - start, direct=direct)
    except OSError as error:
        buffer.release()
        raise _read_failure(disk, error, chunk.path) from error
    if got < end - start:
        buffer.release()
        raise ChunkSizeError(f"{chunk.path}: cut short at {header.header_bytes + start + got} bytes")
    return _verified(chunk, buffer.data, start, buffer)


def check_header_parity(disk: Disk, chunk: OpenChunk) -> None:
    """Check the part of a header that no read needs. Raises ChunkCorruptError, NotFoundError or DiskError."""
    try:
        blocks = os.pread(chunk.descriptor(False), chunk.data_at, 0)
    except OSError as error:
        raise _read_failure(disk, error, chunk.path) from error
    if len(blocks) < chunk.data_at or not has_sound_parity(blocks):
        raise ChunkCorruptError(f"{chunk.path}: the parity of its header is damaged")


def open_path(disk: Disk, path: str, *, uncached: bool = False) -> OpenChunk:
    """Open any chunk file and read its header.

    Raises NotFoundError, ChunkCorruptError, ChunkSizeError or DiskError.
    `uncached`: drop the file's cached pages first, so that a check sees what the disk has.
    """
    try:
        descriptor = _open_plain(path)
    except OSError as error:
        raise _read_failure(disk, error, path) from error
    with _owning(disk, descriptor, path) as size:
        if uncached:
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        return _open_header(descriptor, path, size)


def open_and_read(
    disk: Disk, key: ChunkKey, offset: int, length: int, pool: BufferPool, *, cached: bool = False
) -> tuple[OpenChunk, ChunkData]:
    """Open a chunk and read a range. A chunk read whole comes with its header in one read.

    Raises WrongChunkError, and as read_open().
    """
    disk.require_online()
    try:
        descriptor, path = open_first(disk.paths_of(key), _open_plain)
    except OSError as error:
        raise _read_failure(disk, error, next(disk.paths_of(key))) from error
    with _owning(disk, descriptor, path) as size:
        data_bytes = size - HEADER_BYTES
        # Any range from 0 of a chunk of one checksum block is the whole chunk.
        whole = offset == 0 and (not length or length >= data_bytes or data_bytes <= CHECKSUM_BLOCK_BYTES)
        if whole and 0 < data_bytes <= ONE_BLOCK_CHUNK_MAX_BYTES and length >= 0 and not cached:
            return _read_whole(disk, key, descriptor, path, data_bytes, pool)
        _read_ahead(descriptor, offset, length or data_bytes, data_bytes)
        chunk = _open_header(descriptor, path, size)
    _check(disk, chunk, key)
    return chunk, read_open(disk, chunk, offset, length, pool, cached=cached)


def read_each(
    disk: Disk, keys: Sequence[ChunkKey], pool: BufferPool, pause: Callable[[], object]
) -> list[ChunkData | WormError]:
    """Read whole chunks, and close them again. An error stands for each chunk that cannot be read."""
    found: list[ChunkData | WormError] = []
    for key in keys:
        pause()
        try:
            found.append(open_and_read(disk, key, 0, 0, pool)[1])
        except WormError as error:
            found.append(error)
    return found


def read_into_cache(disk: Disk, key: ChunkKey) -> None:
    """Have the kernel read a whole chunk, and wait for it. Errors are left to the read that follows."""
    with contextlib.suppress(OSError), open(disk.find(key), "rb", buffering=0) as file:
        size = os.fstat(descriptor := file.fileno()).st_size
        with disk.reads.timing(expected_s(1, size)):
            for start in range(0, size, _ADVICE_BYTES):
                os.posix_fadvise(descriptor, start, 0, os.POSIX_FADV_WILLNEED)
            os.pread(descriptor, 1, max(0, size - 1))


def _read_ahead(descriptor: int, offset: int, length: int, data_bytes: int) -> None:
    """Let the disk fetch a small range's data while its header is read and checked."""
    if 0 <= offset < data_bytes and 0 < length <= INLINE_READ_MAX_BYTES:
        start, end = block_range(data_bytes, offset, length)
        os.posix_fadvise(descriptor, HEADER_BYTES + start, end - start, os.POSIX_FADV_WILLNEED)


@contextlib.contextmanager
def _owning(disk: Disk, descriptor: int, path: str) -> Iterator[int]:
    """Close the descriptor and translate the error when the body fails; gives the file's size."""
    try:
        yield os.fstat(descriptor).st_size
    except BaseException as error:
        os.close(descriptor)
        if isinstance(error, OSError):
            raise _read_failure(disk, error, path) from error
        raise


def _open_header(descriptor: int, path: str, size: int) -> OpenChunk:
    block = os.pread(descriptor, HEADER_BYTES, 0)
    if size > HEADER_BYTES + ONE_BLOCK_CHUNK_MAX_BYTES:
        block += os.pread(descriptor, HEADER_MAX_BYTES - HEADER_BYTES, HEADER_BYTES)
    chunk = _parse(path, block, size)
    chunk.adopt(descriptor, False)
    return chunk


def _read_whole(
    disk: Disk, key: ChunkKey, descriptor: int, path: str, data_bytes: int, pool: BufferPool
) -> tuple[OpenChunk, ChunkData]:
    direct = disk.direct and data_bytes >= DIRECT_READ_MIN_BYTES
    if direct:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_RDONLY | os.O_DIRECT)
    buffer = pool.acquire(data_bytes)
    try:
        region = buffer.region(HEADER_BYTES, round_up(data_bytes) if direct else data_bytes)
        got = _read_fully(disk, descriptor, region, 0, HEADER_BYTES + data_bytes, direct=direct)
        chunk = _parse(path, region[:HEADER_BYTES], got)
        _check(disk, chunk, key)
    except BaseException:
        buffer.release()
        raise
    data = _verified(chunk, buffer.data, 0, buffer)  # releases the buffer when it fails
    chunk.adopt(descriptor, direct)
    return chunk, data


def _read_fully(
    disk: Disk, descriptor: int, target: memoryview, position: int, wanted: int, *, direct: bool
) -> int:
    got = 0
    while got < wanted:
        try:
            with disk.reads.timing(expected_s(1, wanted - got)):
                count = os.preadv(descriptor, [target[got:]], position + got)
        except OSError as error:
            if error.errno != errno.EINVAL or not direct:
                raise
            # O_DIRECT refuses this alignment, which is no fault of the disk: go through the page cache.
            fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_RDONLY)
            direct = False
            if not got:  # the read was aligned to pages, so the disk's sectors are larger
                disk.direct = False
            continue
        if not count:
            break
        got += count
    return got


def _parse(path: str, block: bytes | memoryview, size: int) -> OpenChunk:
    try:
        parsed = parse_header(block)
        header = parsed.header
        if size != header.header_bytes + header.chunk_length_bytes:
            raise ChunkSizeError(
                f"{size} bytes, its header says {header.header_bytes} + {header.chunk_length_bytes}"
            )
    except ChunkError as error:
        raise type(error)(f"{path}: {error.message}") from None
    return OpenChunk(path, header, parsed.repaired_bytes)


def _check(disk: Disk, chunk: OpenChunk, key: ChunkKey) -> None:
    try:
        check_identity(chunk.header, key, disk.cluster_id)
    except ChunkError as error:
        raise type(error)(f"{chunk.path}: {error.message}") from None


def _verified(chunk: OpenChunk, data: memoryview, start: int, buffer: ChunkBuffer | None) -> ChunkData:
    first = start // CHECKSUM_BLOCK_BYTES * CHECKSUM_BYTES
    count = -(-len(data) // CHECKSUM_BLOCK_BYTES) * CHECKSUM_BYTES
    found = ChunkData(start, chunk.header.checksums[first : first + count], data, buffer)
    try:
        verify_blocks(data, found.checksums)
    except ChunkCorruptError as error:
        found.release()
        raise ChunkCorruptError(f"{chunk.path}: data from {start}: {error.message}") from None
    return found


def _read_failure(disk: Disk, error: OSError, path: str) -> Exception:
    if isinstance(error, FileNotFoundError) and disk.is_there():
        return NotFoundError(f"{path}: no such chunk")
    return disk.failure(error, f"reading {path}")
