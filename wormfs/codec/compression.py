"""Compressed stripes: independent zstd frames, and a table of their lengths.

Each frame holds FRAME_BYTES of the stripe, so a random read needs the table and one or two frames. The layout
is zstd's "seekable format": `zstd -d` reads it.

Readers trust nothing in these bytes, because any client may have written them. The stripe's length says how
many frames there are and how long each is once decompressed; no reader allocates more.
See docs/reference/on-disk-format.md.
"""

import struct
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

import zstandard

from wormfs.codec.buffers import Buffer
from wormfs.core.errors import FramesBrokenError
from wormfs.core.limits import STRIPE_SIZE_MAX_BYTES

FRAME_BYTES: Final = 64 * 1024
LEVEL: Final = 1
SAMPLE_PIECES: Final = 8
SAMPLE_PIECE_BYTES: Final = 4096
SAVED_SHARE: Final = 8
"""A stripe is stored compressed only if that saves its length divided by this."""

_TABLE_HEAD = struct.Struct("<II")  # magic of a skippable frame, length of the rest
_TABLE_ENTRY = struct.Struct("<II")  # a frame's length, compressed and decompressed
_TABLE_FOOT = struct.Struct("<IBI")  # count of frames, flags, magic
_SKIPPABLE_MAGIC: Final = 0x184D2A5E
_SEEKABLE_MAGIC: Final = 0x8F92EAB1


def _frame_lengths(length_bytes: int) -> list[int]:
    return [min(FRAME_BYTES, length_bytes - start) for start in range(0, length_bytes, FRAME_BYTES)]


def _table(compressed_lengths: Sequence[int], length_bytes: int) -> bytes:
    entries = b"".join(map(_TABLE_ENTRY.pack, compressed_lengths, _frame_lengths(length_bytes)))
    rest = entries + _TABLE_FOOT.pack(len(compressed_lengths), 0, _SEEKABLE_MAGIC)
    return _TABLE_HEAD.pack(_SKIPPABLE_MAGIC, len(rest)) + rest


def table_bytes(length_bytes: int) -> int:
    """The length of the table at the end of a compressed stripe that holds `length_bytes` of a file."""
    return _TABLE_HEAD.size + _TABLE_ENTRY.size * -(-length_bytes // FRAME_BYTES) + _TABLE_FOOT.size


def looks_compressible(data: memoryview) -> bool:
    """Whether a sample of 32 KiB from all over `data` shrinks. Takes about 0.1 ms."""
    step = max(SAMPLE_PIECE_BYTES, len(data) // SAMPLE_PIECES)
    starts = range((step - SAMPLE_PIECE_BYTES) // 2, len(data), step)
    sample = b"".join([data[start : start + SAMPLE_PIECE_BYTES] for start in starts])
    saved_bytes = len(sample) - len(zstandard.compress(sample, LEVEL))
    return saved_bytes * 2 * SAVED_SHARE >= len(sample)  # short pieces shrink less than frames


def _frames(data: memoryview) -> list[memoryview]:
    compressor = zstandard.ZstdCompressor(level=LEVEL, write_checksum=True)
    pieces = [data[start : start + FRAME_BYTES] for start in range(0, len(data), FRAME_BYTES)]
    if "multi_compress_to_buffer" not in zstandard.backend_features:  # built against the system's zstd
        return [memoryview(compressor.compress(piece)) for piece in pieces]
    # With one call the thread waits for the interpreter's lock once: 1.6 times as fast beside a busy loop.
    made = compressor.multi_compress_to_buffer([*pieces])
    return [memoryview(made[number]) for number in range(len(pieces))]  # type: ignore[arg-type]


def compress(data: memoryview, out: memoryview) -> int:
    """Compress a stripe into `out`, which is at least as long. Returns the length; 0: it saves too little."""
    limit_bytes = len(data) - len(data) // SAVED_SHARE - table_bytes(len(data))
    frames = _frames(data)
    lengths, end = list(map(len, frames)), 0
    if sum(lengths) > limit_bytes:
        return 0
    for frame in frames:
        out[end : end + len(frame)] = frame
        end += len(frame)
    table = _table(lengths, len(data))
    out[end : end + len(table)] = table
    return end + len(table)


def frame_borders(table: Buffer, length_bytes: int, compressed_bytes: int) -> list[int]:
    """Where each frame begins in a compressed stripe, and where the last one ends.

    `table`: the last table_bytes() of the compressed stripe. Raises FramesBrokenError.
    """
    found = bytes(table)
    if len(found) == table_bytes(length_bytes):
        entries = _TABLE_ENTRY.iter_unpack(found[_TABLE_HEAD.size : -_TABLE_FOOT.size])
        lengths = [compressed for compressed, _ in entries]
        if found == _table(lengths, length_bytes) and sum(lengths) + len(found) == compressed_bytes:
            return list(accumulate(lengths, initial=0))
    raise FramesBrokenError(f"the table of frames does not fit {length_bytes} bytes in {compressed_bytes}")


class Decompressor:
    """Decompresses frames. For one thread at a time."""

    def __init__(self) -> None:
        self._decompress = zstandard.ZstdDecompressor(max_window_size=FRAME_BYTES).decompress

    def frame(self, frame: memoryview, number: int, length_bytes: int) -> bytes:
        """The bytes of frame `number` of a stripe of `length_bytes`. Raises FramesBrokenError."""
        wanted_bytes = min(FRAME_BYTES, length_bytes - number * FRAME_BYTES)
        try:
            claimed_bytes = zstandard.frame_content_size(frame)  # the library would allocate that much
            if claimed_bytes == wanted_bytes:
                data = self._decompress(frame, allow_extra_data=False)
                if len(data) == wanted_bytes:
                    return data
        except zstandard.ZstdError as error:
            raise FramesBrokenError(f"frame {number} cannot be decompressed: {error}") from None
        raise FramesBrokenError(f"frame {number} does not hold {wanted_bytes} bytes")


def decompress(compressed: memoryview, out: memoryview) -> None:
    """Fill `out` with a whole stripe. Both have their exact lengths. Raises FramesBrokenError."""
    length_bytes = len(out)
    borders = frame_borders(compressed[-table_bytes(length_bytes) :], length_bytes, len(compressed))
    decompressor = Decompressor()
    for number, start in enumerate(range(0, length_bytes, FRAME_BYTES)):
        frame = compressed[borders[number] : borders[number + 1]]
        out[start : start + FRAME_BYTES] = decompressor.frame(frame, number, length_bytes)


def decompress_alone(compressed: memoryview) -> bytearray:
    """A whole stripe, for readers without metadata: the table tells its length. Raises FramesBrokenError."""
    tail_bytes = _TABLE_ENTRY.size + _TABLE_FOOT.size
    if len(compressed) < tail_bytes:
        raise FramesBrokenError(f"{len(compressed)} bytes have no table of frames")
    _, last_bytes = _TABLE_ENTRY.unpack_from(compressed[-tail_bytes:])
    count, _, _ = _TABLE_FOOT.unpack(compressed[-_TABLE_FOOT.size :])
    length_bytes = (count - 1) * FRAME_BYTES + last_bytes
    if not 0 < length_bytes <= STRIPE_SIZE_MAX_BYTES:
        raise FramesBrokenError(f"the table of frames claims a stripe of {length_bytes} bytes")
    out = bytearray(length_bytes)
    decompress(compressed, memoryview(out))
    return out
