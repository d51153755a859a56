"""Compresses stripes before they are stored, and reads them again: whole, or the frames of a small range."""

from array import array
from collections.abc import Awaitable, Callable, Generator, Iterator
from functools import partial
from itertools import starmap

from wormfs.client.content.computing import compute
from wormfs.client.content.stripe_cache import Cached, StripeCache
from wormfs.codec import compression
from wormfs.codec.compression import FRAME_BYTES
from wormfs.core.errors import FramesBrokenError
from wormfs.rpc.v1 import types_pb2

IN_LOOP_MAX_BYTES = 2 * FRAME_BYTES
"""Longer stripes go to a thread. For shorter ones the way there and back would cost as much as the work."""

ReadPayload = Callable[[int, int, memoryview], Awaitable[None]]
"""Copies bytes [start, end) of a compressed stripe, decrypted if need be."""
_Wanted = tuple[int, int, memoryview]  # the arguments of such a read


async def _run[T](length_bytes: int, work: Callable[[], T]) -> T:
    return work() if length_bytes <= IN_LOOP_MAX_BYTES else await compute(work)


async def compress_stripe(data: memoryview, out: memoryview) -> int:
    """Compress a stripe into `out`. Returns the length; 0: store the stripe as it is."""
    if not compression.looks_compressible(data):
        return 0
    return await _run(len(data), partial(compression.compress, data, out))


async def decompress_stripe(compressed: memoryview, out: memoryview) -> None:
    """Fill `out` with a whole stripe. Raises FramesBrokenError."""
    await _run(len(out), partial(compression.decompress, compressed, out))


class FrameReader:
    """Reads small ranges of compressed stripes. Their tables are cached under the negative stripe id."""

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
    ) -> bytearray | None:
        """The same without a task. None if `read` returns False, or the frames are broken."""
        out = bytearray(end - start)
        try:
            return out if all(starmap(read, self._steps(stripe, start, end, memoryview(out)))) else None
        except FramesBrokenError:
            return None

    def _steps(self, stripe: types_pb2.Stripe, start: int, end: int, out: memoryview) -> Iterator[_Wanted]:
        """Fill `out`. The caller must fill each buffer that this yields before it goes on."""
        if start >= end:
            return
        numbers = range(start // FRAME_BYTES, -(-end // FRAME_BYTES))
        borders = yield from self._borders(stripe)
        first, last = borders[numbers.start], borders[numbers.stop]
        compressed = memoryview(bytearray(last - first))
        yield first, last, compressed
        for number in numbers:
            packed = compressed[borders[number] - first : borders[number + 1] - first]
            frame, base = self._decompressor.frame(packed, number, stripe.length_bytes), number * FRAME_BYTES
            low, high = max(start, base), min(end, base + FRAME_BYTES)
            out[low - start : high - start] = memoryview(frame)[low - base : high - base]

    def _borders(self, stripe: types_pb2.Stripe) -> Generator[_Wanted, None, memoryview]:
        """The frames' borders. The cache keeps them as unsigned 32-bit numbers."""
        for entry in self._cache.find(-stripe.stripe_id, 0, 1):
            self._cache.used(entry, 0)
            return memoryview(entry.buffer).cast("I")
        end = stripe.compressed_bytes
        table = memoryview(bytearray(min(end, compression.table_bytes(stripe.length_bytes))))
        yield end - len(table), end, table
        packed = bytearray(array("I", compression.frame_borders(table, stripe.length_bytes, end)))
        self._cache.add(Cached(-stripe.stripe_id, 0, len(packed), packed), self._cache.blocks)
        return memoryview(packed).cast("I")
