"""Moves bytes between HTTP clients and the cluster, in bounded memory.

The cluster wants whole stripes at once; a client may be slow, and there may be hundreds of clients. So bytes
wait in a spool, a temporary file, and only two transfers at a time have stripes in memory.
"""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

import trio
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core.errors import NoSpaceError, StaleError

_PIECE_BYTES = 64 << 10
_STEP_BYTES = 4 << 20
_IN_MEMORY = trio.CapacityLimiter(2)


class Spool:
    """Write all bytes, then read them.

    The file is encrypted with a key that only this object has: bytes of encrypted shares must not reach a
    server's disk.
    """

    def __init__(self, file: IO[bytes]) -> None:
        self.size_bytes = 0
        self._file = file
        self._cipher = Cipher(algorithms.AES(os.urandom(32)), modes.CTR(bytes(16)))
        self._encryptor = self._cipher.encryptor()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Add bytes."""
        view = memoryview(data)
        for start in range(0, len(view), _PIECE_BYTES):
            self._file.write(self._encryptor.update(view[start : start + _PIECE_BYTES]))
        self.size_bytes += len(view)

    def pieces(self) -> Iterator[bytes]:
        """All bytes."""
        self._file.seek(0)
        decryptor = self._cipher.decryptor()
        while piece := self._file.read(_PIECE_BYTES):
            yield decryptor.update(piece)


@contextmanager
def new_spool() -> Iterator[Spool]:
    """An empty spool. Raises NoSpaceError when the folder for temporary files cannot take the bytes."""
    try:
        with tempfile.SpooledTemporaryFile(_PIECE_BYTES) as file:
            yield Spool(file)
    except OSError as error:
        raise NoSpaceError(
            f"this server cannot write a temporary file ({error.strerror}): make room there, or set TMPDIR"
        ) from None


def step_bytes(stripe_size_bytes: int, least_bytes: int = _STEP_BYTES) -> int:
    """How many bytes to move at once: the fewest whole stripes that have `least_bytes`."""
    return -(-least_bytes // stripe_size_bytes) * stripe_size_bytes


async def store(spool: Spool, filesystem: FileSystem, handle: Handle, offset_bytes: int) -> None:
    """Write a spool into a file, durably. Raises WormError."""
    async with _IN_MEMORY:
        for piece in spool.pieces():
            offset_bytes += await filesystem.write(handle, offset_bytes, piece)
        await filesystem.fsync(handle)


async def fetch(spool: Spool, filesystem: FileSystem, handle: Handle, wanted: range) -> None:
    """Read bytes of a file into an empty spool. Raises WormError; StaleError if the file is shorter now."""
    async with _IN_MEMORY:
        spool.write(await filesystem.read(handle, wanted.start, len(wanted)))
    if spool.size_bytes != len(wanted):
        raise StaleError
