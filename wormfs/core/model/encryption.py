"""Where encrypted bytes lie in stripes and inline ranges. Pure arithmetic: no keys, no cipher.

An encrypted stripe is cut into equal parts, one for each data chunk. A part is encrypted in blocks, each with
a tag. A whole encrypted block is as long as a checksum block, so a random read fetches few bytes. The erasure
code gets the encrypted parts; for it they are bytes like any others.

An inline range is encrypted as a whole, and keeps all its encrypted bytes when a part of it is cut off.
"""

import struct
from collections.abc import Iterator
from typing import NamedTuple, Self

from wormfs.core.errors import InvalidError
from wormfs.core.limits import (
    CHECKSUM_BLOCK_BYTES,
    CHUNK_ALIGNMENT_BYTES,
    HOLE_BLOCK_BYTES,
    STRIPE_SIZE_MAX_BYTES,
    STRIPE_WIDTH_MAX,
)
from wormfs.core.model.stripes import chunk_length_bytes

SALT_BYTES = 16
TAG_BYTES = 16
PLAIN_BLOCK_BYTES = CHECKSUM_BLOCK_BYTES - TAG_BYTES
"""File bytes in an encrypted block."""
ENCRYPTED_INLINE_MAX_BYTES = HOLE_BLOCK_BYTES
"""An encrypted inline range lies in one such block of its file, so that making a hole never cuts one."""

_ENCRYPTION = struct.Struct(f">IB{SALT_BYTES}s")
_INLINE_HEAD = struct.Struct(f">I{SALT_BYTES}s")
INLINE_OVERHEAD_BYTES = _INLINE_HEAD.size + TAG_BYTES


class Encryption(NamedTuple):
    """How a stripe's bytes are encrypted. Repair and conversion copy it together with the bytes."""

    key: int  # number of the share key
    parts: int  # into which the stripe was cut: the k that it was written with first
    salt: bytes  # random, of this write alone

    def pack(self) -> bytes:
        """The form in records of stripes; plain stripes have b"" there."""
        return _ENCRYPTION.pack(*self)

    @classmethod
    def unpack(cls, packed: bytes) -> Self:
        """Read the form in records. Raises InvalidError."""
        if len(packed) != _ENCRYPTION.size:
            raise InvalidError(f"an encryption record of {len(packed)} bytes; it has {_ENCRYPTION.size}")
        encryption = cls(*_ENCRYPTION.unpack(packed))
        if not encryption.key or not 1 <= encryption.parts <= STRIPE_WIDTH_MAX:
            raise InvalidError(f"an encryption record with key {encryption.key} and {encryption.parts} parts")
        return encryption


def encrypted_length_bytes(plain_bytes: int) -> int:
    """The length of a part of that many bytes once it is encrypted: tags and padding included."""
    length = plain_bytes + TAG_BYTES * -(-plain_bytes // PLAIN_BLOCK_BYTES)
    return -(-length // CHUNK_ALIGNMENT_BYTES) * CHUNK_ALIGNMENT_BYTES


ENCRYPTED_CHUNK_MAX_BYTES = encrypted_length_bytes(STRIPE_SIZE_MAX_BYTES)
"""The longest chunk: that of an encrypted stripe with one data chunk."""


def coded_length_bytes(length_bytes: int, encryption: bytes) -> int:
    """How many bytes the erasure code gets for a stripe that holds `length_bytes` of the file."""
    if not encryption:
        return length_bytes
    parts = Encryption.unpack(encryption).parts
    return parts * encrypted_length_bytes(chunk_length_bytes(length_bytes, parts))


class BlockRun(NamedTuple):
    """Encrypted blocks of one part, one after the other."""

    part: int
    first_block: int  # in the part
    start_bytes: int  # where their bytes begin in the plain stripe
    length_bytes: int  # of these bytes
    coded_start_bytes: int  # where the encrypted blocks begin in what the erasure code got
    coded_length_bytes: int

    @property
    def end_bytes(self) -> int:
        """One past the last of their bytes in the plain stripe."""
        return self.start_bytes + self.length_bytes


def runs(length_bytes: int, parts: int, start_bytes: int, end_bytes: int) -> Iterator[BlockRun]:
    """The encrypted blocks with the bytes [start, end) of a stripe of `length_bytes`; one run a part."""
    part_bytes = chunk_length_bytes(length_bytes, parts)
    encrypted_bytes = encrypted_length_bytes(part_bytes)
    for part in range(start_bytes // part_bytes, min(parts, -(-end_bytes // part_bytes))):
        base = part * part_bytes
        first = max(0, start_bytes - base) // PLAIN_BLOCK_BYTES
        end = -(-min(part_bytes, end_bytes - base) // PLAIN_BLOCK_BYTES)
        low, high = first * PLAIN_BLOCK_BYTES, min(part_bytes, end * PLAIN_BLOCK_BYTES)
        yield BlockRun(
            part,
            first,
            base + low,
            high - low,
            part * encrypted_bytes + first * CHECKSUM_BLOCK_BYTES,
            high - low + (end - first) * TAG_BYTES,
        )


class EncryptedBytes:
    """An encrypted inline range, of which a part is visible. It can be cut like `bytes`, not joined."""

    __slots__ = ("ciphertext", "length_bytes", "start_bytes")

    def __init__(self, ciphertext: bytes, start_bytes: int = 0, length_bytes: int = 0) -> None:
        """`length_bytes`: of the visible part; 0: everything from `start_bytes` on. Raises InvalidError."""
        whole = len(ciphertext) - INLINE_OVERHEAD_BYTES
        self.ciphertext = ciphertext
        self.start_bytes = start_bytes
        self.length_bytes = length_bytes or whole - start_bytes
        if start_bytes < 0 or self.length_bytes < 1 or start_bytes + self.length_bytes > whole:
            raise InvalidError(f"an encrypted range of {whole} bytes has no {length_bytes} at {start_bytes}")

    def __len__(self) -> int:
        return self.length_bytes

    def __getitem__(self, part: slice) -> EncryptedBytes | bytes:
        start, end, _ = part.indices(self.length_bytes)
        if start >= end:
            return b""
        return EncryptedBytes(self.ciphertext, self.start_bytes + start, end - start)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, EncryptedBytes) and self._values() == other._values()

    def __hash__(self) -> int:
        return hash(self._values())

    def _values(self) -> tuple[bytes, int, int]:
        return self.ciphertext, self.start_bytes, self.length_bytes

    @property
    def key(self) -> int:
        """The number of the share key."""
        key: int = _INLINE_HEAD.unpack_from(self.ciphertext)[0]
        return key

    @property
    def salt(self) -> bytes:
        """The salt of this inline range."""
        salt: bytes = _INLINE_HEAD.unpack_from(self.ciphertext)[1]
        return salt


InlineData = bytes | EncryptedBytes
"""The bytes of an inline range."""


def inline_head(key: int, salt: bytes) -> bytes:
    """What stands before the cipher's bytes in an encrypted inline range."""
    return _INLINE_HEAD.pack(key, salt)
