"""Compresses stripes before they are stored, and reads them again: whole, or the frames of a small range."""

from array import array
from collections.abc import Awaitable, Callable, Generator, Iterator
from functools import partial
from itertools import starmap
from typing import TypeVar

import trio

from wormfs.client.content.stripe_cache import StripeCache
from wormfs.codec import compression
from wormfs.codec.compression import FRAME_BYTES
from wormfs.core.errors import FramesBrokenError
from wormfs.rpc.v1 import types_pb2

IN_LOOP_MAX_BYTES = 2 * FRAME_BYTES
"""Longer stripes go to a thread. For shorter ones the way there and back would cost as much as the work."""
_TABLE, _FRAMES = -1, -2  # in the cache of blocks, in place of the index of a chunk

T = TypeVar("T")
ReadPayload = Callable[[int, int, memoryview], Awaitable[None]]
"""Copies bytes [start, end) of a compressed stripe, decrypted if need be."""
_Wanted = tuple[int, int, memoryview]  # the arguments of such a read


async def _run(length_bytes: int, work: Callable[[], T]) -> T:
    """A cancellation waits for the thread, so the caller's buffers are free afterwards."""
    return work() if length_bytes <= IN_LOOP_MAX_BYTES else await trio.to_thread.run_sync(work)


async def compress_stripe(data: memoryview, out: memoryview) -> int:
    """Compress a stripe into `out`. Returns the length; 0: store the stripe as it is."""
    if not compression.looks_compressible(data):
        return 0
    return await _run(len(data), partial(compression.compress, data, out))


async def decompress_stripe(compressed: memoryview, out: memoryview) -> None:
    """Fill `out` with a whole stripe. Raises FramesBrokenError."""
    await _run(len(out), partial(compression.decompress, compressed, out))


class FrameReader:
    """Reads small ranges of compressed stripes. Tables and decompressed frames go to the cache of blocks."""

    def __init__(self, cache: StripeCache) -> None:
        self._cache = cache
        self._decompressor = compression.Decompressor()

    async def read_range(
        self, stripe: types_pb2.Stripe, start: int, end: int, out: memoryview, read: ReadPayload
    ) -> None:
        """Copy bytes [start, end) of a stripe into `out`. Raises FramesBrokenError, and as `read`."""
        for low, high, payload in self._steps(stripe, start, end, out):
            await read(low, high, payload)

    def read_now(
        self, stripe: types_pb2.Stripe, start: int, end: int, read: Callable[[int, int, memoryview], bool]
    ) -> memoryview | None:
        """The same without a task. None if `read` returns False, or the frames are broken."""
        out = memoryview(bytearray(end - start))
        try:
            return out if all(starmap(read, self._steps(stripe, start, end, out))) else None
        except FramesBrokenError:
            return None

    def _steps(self, stripe: types_pb2.Stripe, start: int, end: int, out: memoryview) -> Iterator[_Wanted]:
        """Fill `out`. The caller must fill each buffer that this yields before it goes on."""
        if start >= end:
            return
        numbers = range(start // FRAME_BYTES, -(-end // FRAME_BYTES))
        cached = [self._cache.get_block(stripe.stripe_id, _FRAMES, number) for number in numbers]
        frames = [frame for frame in cached if frame is not None]
        if len(frames) < len(numbers):
            frames = yield from self._fetch(stripe, numbers)
        for number, frame in zip(numbers, frames, strict=True):
            base = number * FRAME_BYTES
            low, high = max(start, base), min(end, base + FRAME_BYTES)
            out[low - start : high - start] = memoryview(frame)[low - base : high - base]

    def _fetch(self, stripe: types_pb2.Stripe, numbers: range) -> Generator[_Wanted, None, list[bytearray]]:
        borders = yield from self._borders(stripe)
        first, end = borders[numbers.start], borders[numbers.stop]
        compressed = memoryview(bytearray(end - first))
        yield first, end, compressed
        frames = []
        for number in numbers:
            frame = compressed[borders[number] - first : borders[number + 1] - first]
            frames.append(bytearray(self._decompressor.frame(frame, number, stripe.length_bytes)))
            self._cache.put_block(stripe.stripe_id, _FRAMES, number, frames[-1])
        return frames

    def _borders(self, stripe: types_pb2.Stripe) -> Generator[_Wanted, None, memoryview]:
        """The frames' borders. The cache keeps them as unsigned 32-bit numbers."""
        packed = self._cache.get_block(stripe.stripe_id, _TABLE, 0)
        if packed is None:
            end = stripe.compressed_bytes
            table = memoryview(bytearray(min(end, compression.table_bytes(stripe.length_bytes))))
            yield end - len(table), end, table
            packed = bytearray(array("I", compression.frame_borders(table, stripe.length_bytes, end)))
            self._cache.put_block(stripe.stripe_id, _TABLE, 0, packed)
        return memoryview(packed).cast("I")
