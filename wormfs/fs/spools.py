"""Moves bytes between network clients and the cluster, in bounded memory.

The cluster wants whole stripes at once; a client may be slow, and there may be hundreds of clients. So bytes
wait in a spool, a temporary file, and only two in each direction have stripes in memory.
"""

import os
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from typing import IO

import trio
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core.errors import BusyError, NoSpaceError, UnavailableError
from wormfs.core.model.stripes import split_range
from wormfs.rpc.v1.types_pb2 import Attributes

_PIECE_BYTES = 64 << 10
_BUFFER_BYTES = 4096  # by default each open spool would take 128 KiB
_STEP_BYTES = 4 << 20
_UNFLUSHED_BYTES = 8 << 20
"""The running stores share this, each in whole stripes. A stripe stays in memory until it is flushed."""
_SPOOLED_MAX_BYTES = 1 << 30
_TURN_S = 60.0
_BUSY = "this server moves too many files now: try again"
# Apart, so that downloads go on while writes wait for disks.
_STORING, _FETCHING = trio.CapacityLimiter(2), trio.CapacityLimiter(2)


@dataclass(slots=True)
class _Total:
    """The bytes of spools that share one limit."""

    size_bytes: int = 0


_ALL = _Total()


class Spool:
    """Write all bytes, then read them.

    The file is encrypted with a key that only this object has: bytes of encrypted shares must not reach a
    server's disk.
    """

    def __init__(self, file: IO[bytes], total: _Total | None = None) -> None:
        self._total = total or _Total()
        self.size_bytes = 0
        self._file = file
        self._cipher = Cipher(algorithms.AES(os.urandom(32)), modes.CTR(bytes(16)))
        self._encryptor = self._cipher.encryptor()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Add bytes. Raises UnavailableError when all spools together are too large."""
        if self._total.size_bytes > _SPOOLED_MAX_BYTES:
            raise UnavailableError(_BUSY)
        view = memoryview(data)
        for start in range(0, len(view), _PIECE_BYTES):
            self._file.write(self._encryptor.update(view[start : start + _PIECE_BYTES]))
        self.size_bytes += len(view)
        self._total.size_bytes += len(view)

    def pieces(self) -> Iterator[bytes]:
        """All bytes."""
        self._file.seek(0)
        decryptor = self._cipher.decryptor()
        while piece := decryptor.update(self._file.read(_PIECE_BYTES)):
            yield piece


@contextmanager
def new_spool() -> Iterator[Spool]:
    """An empty spool. Raises NoSpaceError when the folder for temporary files cannot take the bytes."""
    try:
        with tempfile.SpooledTemporaryFile(_PIECE_BYTES, buffering=_BUFFER_BYTES) as file:
            spool = Spool(file, _ALL)
            try:
                yield spool
            finally:
                _ALL.size_bytes -= spool.size_bytes
    except OSError as error:
        raise NoSpaceError(
            f"this server cannot write a temporary file ({error.strerror}): free space there, or set TMPDIR"
        ) from None


def step_bytes(stripe_size_bytes: int, least_bytes: int = _STEP_BYTES) -> int:
    """How many bytes to move at once: the fewest whole stripes that have `least_bytes`."""
    return -(-least_bytes // stripe_size_bytes) * stripe_size_bytes


@asynccontextmanager
async def _turn(limiter: trio.CapacityLimiter) -> AsyncIterator[None]:
    with trio.move_on_after(_TURN_S) as waiting:
        await limiter.acquire()
    if waiting.cancelled_caught:
        raise UnavailableError(_BUSY)
    try:
        yield
    finally:
        limiter.release()


async def store(spool: Spool, filesystem: FileSystem, handle: Handle, offset_bytes: int) -> None:
    """Write a spool into a file, durably. Raises WormError."""
    async with _turn(_STORING):
        stripe_size_bytes, flushed_bytes = handle.state.stripe_size_bytes, offset_bytes
        for piece in spool.pieces():
            rest = memoryview(piece)
            for part in split_range(offset_bytes, len(piece), stripe_size_bytes):
                is_due = offset_bytes - flushed_bytes >= _UNFLUSHED_BYTES // _STORING.borrowed_tokens
                if is_due and part.start_bytes == 0:  # never flush half a stripe
                    await filesystem.fsync(handle)
                    flushed_bytes = offset_bytes
                offset_bytes += await filesystem.write(handle, offset_bytes, rest[: part.length_bytes])
                rest = rest[part.length_bytes :]
        await filesystem.fsync(handle)


async def fetch(
    spool: Spool, filesystem: FileSystem, handle: Handle, wanted: range, before: Attributes
) -> None:
    """Read bytes of a file into an empty spool. Raises WormError; BusyError if it changed since `before`."""
    async with _turn(_FETCHING):
        # One read of several stripes would join them in another buffer.
        for part in split_range(wanted.start, len(wanted), before.stripe_size_bytes):
            offset_bytes = part.index * before.stripe_size_bytes + part.start_bytes
            spool.write(await filesystem.read(handle, offset_bytes, part.length_bytes))
    now = (await filesystem.getattr(handle.inode)).attributes
    if spool.size_bytes != len(wanted) or _may_be_rewritten(before, now):
        raise BusyError("the file was changed during its download: try again, or download a copy of it")


def _may_be_rewritten(before: Attributes, now: Attributes) -> bool:
    """A writer can put the mtime back, but not the ctime. A file that is removed meanwhile stays readable."""
    if (now.mtime_ns, now.size_bytes) != (before.mtime_ns, before.size_bytes):
        return True
    return now.ctime_ns != before.ctime_ns and now.nlink == before.nlink
