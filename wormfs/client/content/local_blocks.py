"""Reads single blocks straight from the chunk files of a node on this machine.

Such a read takes half the time of a request to the node. It checks the chunk's header and the block's
checksum, as the node does. It never waits for a slow disk, and it reports no failure: the caller then asks
the node. Only root and the node's own user can open chunk files.

Only chunks whose names the kernel has cached can be opened without a wait. So a thread brings names into that
cache. Otherwise the first random read of each chunk would go to the node.
"""

import ctypes
import errno
import os
import struct
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

import trio

from wormfs.codec.checksums import CHECKSUM_BYTES, block_checksums
from wormfs.codec.chunk_format import check_identity, header_bytes_for, parse_header
from wormfs.core.backoff import Backoff
from wormfs.core.errors import WormError
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.lru import LruDict
from wormfs.core.types import ChunkKey
from wormfs.rpc.link_meter import LinkMeter
from wormfs.rpc.v1 import types_pb2
from wormfs.store import layout
from wormfs.store.chunk_reader import read_cached

MISSES_FIRST = 2
NAMES_MAX = 1024
FOLDERS_MAX = 4096


PATIENCE_S = 500e-6
HEADERS_MAX = 8192  # about 8 MiB
NODE_EVERY = 32
"""One of so many reads is left to the node. So it sees that users are busy, and background work rests."""

_OPENAT2, _AT_FDCWD = 437, -100  # the same on every architecture
_RESOLVE_CACHED = 0x20
_FLAGS = os.O_RDONLY | os.O_CLOEXEC | os.O_NOATIME | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_NOCTTY
_HOW = struct.pack("=QQQ", _FLAGS, 0, _RESOLVE_CACHED)  # struct open_how
_syscall = ctypes.CDLL(None, use_errno=True).syscall
_syscall.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_char_p, ctypes.c_char_p, ctypes.c_size_t)


class LocalFolders:
    """Warms the kernel's directory cache for local chunk files.

    It uses one thread for each disk at most, so a disk that hangs holds no more.
    """

    def __init__(self) -> None:
        self._misses = Counter[bytes]()  # by folder, since all its names were looked up
        self._busy_disks: set[str] = set()

    def missed(self, disk_path: str, folders: Sequence[bytes]) -> None:
        """The name of a chunk, which is in one of these folders, was not cached. Returns at once."""
        if len(self._misses) >= FOLDERS_MAX:
            self._misses.clear()
        self._misses.update(folders)
        counts = {folder: self._misses[folder] for folder in folders}
        # Only at powers of two: in a folder with more than NAMES_MAX names the misses go on.
        due = [folder for folder, count in counts.items() if count >= MISSES_FIRST and count.bit_count() == 1]
        if due and disk_path not in self._busy_disks:
            self._busy_disks.add(disk_path)
            trio.lowlevel.start_thread_soon(
                lambda: list(map(self._look_up, due)), lambda _: self._busy_disks.discard(disk_path)
            )

    def _look_up(self, folder: bytes) -> None:
        with suppress(OSError), os.scandir(folder) as entries:
            if len([entry.stat(follow_symlinks=False) for entry in islice(entries, NAMES_MAX)]) < NAMES_MAX:
                self._misses.pop(folder, None)


class _Chunk(NamedTuple):
    path: bytes
    checksums: bytes  # of all blocks; empty: the header was not read yet


class LocalBlocks:
    """A reader of single checksum blocks on this machine's disks.

    No descriptor stays open: it would keep the space of a deleted chunk.
    """

    def __init__(self, meter: LinkMeter | None = None) -> None:
        self._meter = meter or LinkMeter()
        self._chunks = LruDict[tuple[str, ChunkKey], _Chunk](HEADERS_MAX)  # by disk and key
        self._backoff = Backoff()
        self._folders = LocalFolders()
        self._count = 0

    def read(
        self, disk_path: str, cluster_id: str, inode: int, stripe: types_pb2.Stripe, index: int, block: int
    ) -> bytearray | None:
        """Return a checksum block of a stripe's chunk. None: ask the node."""
        self._count += 1
        if not self._count % NODE_EVERY or not self._backoff.allows():
            return None
        key = ChunkKey(stripe.file or inode, stripe.stripe_id, index)
        chunk = self._chunks.get((disk_path, key))
        if chunk is None:
            paths = map(os.fsencode, layout.chunk_paths(f"{disk_path}/{layout.CHUNKS_NAME}", key))
            descriptor, path = self._open(disk_path, paths)
            chunk = _Chunk(path, b"")
        else:
            descriptor, _ = self._open(disk_path, (chunk.path,))
        if descriptor < 0:
            return None
        header_bytes, start = header_bytes_for(stripe.chunk_length_bytes), block * CHECKSUM_BLOCK_BYTES
        length = min(CHECKSUM_BLOCK_BYTES, stripe.chunk_length_bytes - start)
        try:
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)
            if not chunk.checksums:
                os.posix_fadvise(descriptor, header_bytes + start, length, os.POSIX_FADV_WILLNEED)
                header = parse_header(read_cached(descriptor, 0, header_bytes, PATIENCE_S) or b"").header
                check_identity(header, key, cluster_id)
                chunk = _Chunk(chunk.path, header.checksums)
                self._chunks.put((disk_path, key), chunk)
            data = read_cached(descriptor, header_bytes + start, length, PATIENCE_S)
        except OSError, WormError:
            data = None
        finally:
            os.close(descriptor)
        if data is None or not chunk.checksums.startswith(block_checksums(data), block * CHECKSUM_BYTES):
            self._backoff.failed()
            return None
        self._meter.received_bytes += length
        self._backoff.worked()
        return data

    def _open(self, disk_path: str, paths: Iterable[bytes]) -> tuple[int, bytes]:
        """The descriptor and the path of the first that can be opened at once; -1 if none can."""
        uncached = []
        for path in paths:
            if (descriptor := _syscall(_OPENAT2, _AT_FDCWD, path, _HOW, len(_HOW))) >= 0:
                return descriptor, path
            if ctypes.get_errno() == errno.EAGAIN:  # the kernel would have to read a folder first
                uncached.append(os.path.dirname(path))
        if uncached:
            self._folders.missed(disk_path, uncached)
        else:
            self._backoff.failed()
        return -1, b""
