"""Compressed stripes give their bytes back, and hostile ones give an error."""

import io
import struct
import tracemalloc
from random import Random

import pytest
import zstandard

from wormfs.codec import compression
from wormfs.codec.compression import FRAME_BYTES
from wormfs.core.errors import FramesBrokenError


def text(length_bytes: int, seed: int = 0) -> bytes:
    """Bytes that shrink to about a third, and differ in all places."""
    random = Random(seed)
    lines = (b"%d GET /page/%d ok\n" % (at, random.randrange(9999)) for at in range(length_bytes // 15 + 1))
    return b"".join(lines)[:length_bytes]


def compressed(data: bytes) -> bytes:
    out = bytearray(len(data))
    return bytes(out[: compression.compress(memoryview(data), memoryview(out))])


def decompressed(payload: bytes, length_bytes: int) -> bytearray:
    out = bytearray(length_bytes)
    compression.decompress(memoryview(payload), memoryview(out))
    return out


@pytest.mark.parametrize("length_bytes", [999, FRAME_BYTES - 1, FRAME_BYTES, FRAME_BYTES + 1, 300_000])
def test_bytes_come_back_also_without_metadata_and_with_plain_zstd(length_bytes: int) -> None:
    data = text(length_bytes)
    payload = compressed(data)
    assert 0 < len(payload) < length_bytes // 2
    assert decompressed(payload, length_bytes) == data
    assert compression.decompress_alone(memoryview(payload)) == data
    plain = zstandard.ZstdDecompressor().stream_reader(io.BytesIO(payload), read_across_frames=True)
    assert plain.readall() == data


def test_a_library_without_batches_makes_the_same_stripe(monkeypatch: pytest.MonkeyPatch) -> None:
    in_one_batch = compressed(text(300_000))
    monkeypatch.setattr(zstandard, "backend_features", set())
    assert compressed(text(300_000)) == in_one_batch


def test_the_sample_tells_random_bytes_from_text_wherever_the_text_is() -> None:
    noise, words = Random(1).randbytes(3 << 18), text(1 << 18)
    assert not compression.looks_compressible(memoryview(noise))
    assert not compression.looks_compressible(memoryview(words[:9000] + noise))  # as a photo with its header
    assert compression.looks_compressible(memoryview(noise + words))
    assert compression.looks_compressible(memoryview(words + noise))


def test_a_stripe_that_shrinks_little_is_left_alone() -> None:
    assert compressed(Random(1).randbytes(900_000) + bytes(100_000)) == b""
    assert compressed(Random(1).randbytes(800_000) + bytes(200_000))
    assert [compressed(bytes(length)) for length in (1, 20, 40)] == [b""] * 3


def with_table(frame: bytes) -> bytes:
    """A stripe that claims FRAME_BYTES in this one frame."""
    table = bytearray(compressed(bytes(FRAME_BYTES))[-compression.table_bytes(FRAME_BYTES) :])
    struct.pack_into("<I", table, 8, len(frame))
    return frame + table


def test_a_bomb_is_refused_before_memory_is_taken() -> None:
    zeros, honest = bytes(16 << 20), zstandard.compress(bytes(FRAME_BYTES))
    silent = zstandard.ZstdCompressor(write_content_size=False).compress(zeros)
    lying = honest[:7] + silent[6:]  # the header of a short frame before the blocks of a long one
    skippable = struct.pack("<II", 0x184D2A50, FRAME_BYTES) + bytes(FRAME_BYTES)
    frames = [zstandard.compress(zeros), silent, lying, honest + honest, honest[:-1], skippable, b""]
    assert decompressed(with_table(honest), FRAME_BYTES) == bytes(FRAME_BYTES)
    tracemalloc.start()
    try:
        for frame in frames:
            with pytest.raises(FramesBrokenError):
                decompressed(with_table(frame), FRAME_BYTES)
        with pytest.raises(FramesBrokenError, match="claims"):
            compression.decompress_alone(memoryview(with_table(honest)[:-9] + b"\xff" * 9))
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()


def test_damage_gives_an_error_or_the_right_bytes() -> None:
    random, data = Random(2), text(2 * FRAME_BYTES + 5)
    payload = compressed(data)
    for at in (*range(20), *range(-60, 0), *random.sample(range(len(payload)), 200)):
        damaged = bytearray(payload)
        damaged[at] ^= 1 << random.randrange(8)
        try:
            found = decompressed(bytes(damaged), len(data))
        except FramesBrokenError:
            continue
        assert found == data
    for cut, length_bytes in ((payload[:5], len(data)), (payload[1:], len(data)), (payload, len(data) - 1)):
        with pytest.raises(FramesBrokenError):
            decompressed(cut, length_bytes)
