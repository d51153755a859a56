"""Reads stripes straight from chunk files. Every block is checked by its checksum, and against the parity."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from wormfs.codec.checksums import CHECKSUM_BYTES, block_checksums
from wormfs.codec.chunk_format import ChunkHeader
from wormfs.codec.erasure import find_misfits, get_codec
from wormfs.core.errors import TooFewChunksError
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.types import ChunkKey
from wormfs.rescue.disks import ChunkFile, Disks, read_at


class Shape(NamedTuple):
    """How a stripe is coded; all its chunks agree in this."""

    codec: int
    k: int
    m: int
    chunk_length_bytes: int

    @classmethod
    def of(cls, header: ChunkHeader) -> Shape:
        """As a chunk's header says."""
        return cls(header.codec, header.k, header.m, header.chunk_length_bytes)


class StoredStripe:
    """The chunks of one stripe that are on the disks."""

    def __init__(
        self,
        disks: Disks,
        file: int,
        stripe_id: int,
        shape: Shape,
        likely: Sequence[int] = (),
        *,
        catalog: bool = False,
    ) -> None:
        """`likely`: the numbers of the disks that the chunks should be on."""
        self.shape = shape
        self._name = f"stripe {stripe_id}"
        self._files: dict[int, list[ChunkFile]] = {}
        for index in range(shape.k + shape.m):
            key = ChunkKey(file, stripe_id, index)
            copies = disks.copies(key, likely[index] if index < len(likely) else 0, catalog=catalog)
            if fitting := [each for each in copies if Shape.of(each.header) == shape]:
                self._files[index] = fitting

    def read(self, start_bytes: int, end_bytes: int) -> list[bytes]:
        """One range of each data chunk: whole checksum blocks.

        Raises TooFewChunksError if a block cannot be had for sure, InvalidError without the codec.
        """
        if len(self._files) < self.shape.k:
            raise self._too_few(len(self._files))
        have = self._sound(start_bytes, end_bytes)
        if len(have) == len(self._files) and (whole := self._decode(have)) is not None:
            return whole
        blocks = []  # different blocks may need different chunks
        for low in range(start_bytes, end_bytes, CHECKSUM_BLOCK_BYTES):
            have = self._sound(low, min(low + CHECKSUM_BLOCK_BYTES, end_bytes))
            if len(have) < self.shape.k:
                raise self._too_few(len(have))
            if (block := self._decode(have)) is None:
                raise TooFewChunksError(f"{self._name}: its chunks contradict each other")
            blocks.append(block)
        return [b"".join(chunk) for chunk in zip(*blocks, strict=True)]

    def read_chunk(self, index: int, start_bytes: int, end_bytes: int) -> bytes:
        """As `read`, for one data chunk. With fewer than k chunks, one that is left is still of use."""
        try:
            return self.read(start_bytes, end_bytes)[index]
        except TooFewChunksError:
            have = self._sound(start_bytes, end_bytes)
            if index in have and len(have) <= self.shape.k:
                return have[index]
            raise

    def _too_few(self, count: int) -> TooFewChunksError:
        return TooFewChunksError(f"{self._name}: {count} of the {self.shape.k} chunks needed can be read")

    def _sound(self, start_bytes: int, end_bytes: int) -> dict[int, bytes]:
        """The range of each chunk in which all its checksums are right."""
        first = start_bytes // CHECKSUM_BLOCK_BYTES * CHECKSUM_BYTES
        have = {}
        for index, copies in self._files.items():
            for path, header in copies:
                data = read_at(path, header.header_bytes + start_bytes, end_bytes - start_bytes)
                if len(data) == end_bytes - start_bytes and header.checksums.startswith(
                    block_checksums(data), first
                ):
                    have[index] = data
                    break
        return have

    def _decode(self, have: Mapping[int, bytes]) -> list[bytes] | None:
        """The data chunks; None if the chunks contradict each other, and the wrong one is not known."""
        codec = get_codec(*self.shape[:3])
        misfits = find_misfits(codec, have)
        if misfits is None:
            return None
        good = {index: data for index, data in have.items() if index not in misfits}
        made = {
            index: bytearray(len(next(iter(good.values())))) for index in range(codec.k) if index not in good
        }
        codec.decode(good, list(made), list(made.values()))
        return [good[index] if index in good else bytes(made[index]) for index in range(codec.k)]


def header_of(disks: Disks, keys: Iterable[ChunkKey], *, catalog: bool = False) -> ChunkHeader | None:
    """For a stripe without metadata: a header with which most of its chunks agree. None: all are damaged."""
    headers = [each.header for key in keys for each in disks.copies(key, catalog=catalog)]
    claims = [
        (Shape.of(each), each.stripe_index, each.stripe_size_bytes, each.stripe_length_bytes)
        for each in headers
    ]
    return headers[claims.index(Counter(claims).most_common(1)[0][0])] if headers else None


def by_stripe(keys: Iterable[ChunkKey]) -> dict[int, dict[int, list[ChunkKey]]]:
    """Chunks by file and stripe id, both in ascending order."""
    files: dict[int, dict[int, list[ChunkKey]]] = {}
    for key in sorted(keys, key=lambda key: (key.file, key.stripe_id, key.index)):
        files.setdefault(key.file, {}).setdefault(key.stripe_id, []).append(key)
    return files
