"""Reads open files: caches stripes, reads ahead, and lays uncommitted bytes over the committed ones."""

from collections import deque
from collections.abc import Awaitable, Callable

import trio

from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.segment_reader import SegmentReader, bare_place
from wormfs.client.content.stripe_cache import CachedStripe
from wormfs.client.content.stripe_content import StripeContent, whole_bytes
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES
from wormfs.client.content.window import Window
from wormfs.client.options import ClientOptions
from wormfs.core.errors import WormError
from wormfs.core.limits import FILE_SIZE_MAX_BYTES, JOINED_PATCHES_MAX, MOUNT_PACKED_MAX_BYTES
from wormfs.core.model.patches import is_pack
from wormfs.core.model.stripes import StripeRange
from wormfs.rpc.v1 import types_pb2

SEQUENTIAL_REACH_BYTES = 4 << 20
"""The kernel sends readahead out of order; offsets this near the expected one count as sequential."""
SEQUENTIAL_READS = 3
"""After a jump, small reads count as sequential from the third on: random reads may be close by chance."""
WHOLE_STRIPE_READ_BYTES = 96 * 1024
"""Stripes of up to this length are always fetched whole. Longer reads count as sequential sooner."""
REORDERED_READS = 4
"""Such a longer read must lie within so many of its lengths from the expected offset."""
PEEK_BYTES = 32 * 1024
"""A program that has read no more of a long file may want only its header, as file(1) does."""
OPTIMISTIC_TRIES = 4
LOCKED_TRIES = 16

BUFFER_MIN_BYTES = 64 * 1024
_BULK_SHARE = 4
"""A segment with this fraction of its overlay is worth fetching all of it."""

EnsureMap = Callable[[InodeState, int], Awaitable[None]]


class ReadPattern:
    """How one handle reads: sequential readers get readahead."""

    __slots__ = ("_near_reads", "end_bytes", "looked_ahead", "next_offset_bytes", "run_bytes")

    def __init__(self) -> None:
        self.next_offset_bytes = 0
        self.run_bytes = 0
        self.end_bytes = FILE_SIZE_MAX_BYTES  # of readahead
        self.looked_ahead = 0, 0, 0  # stripe index, window and map version of the last readahead
        self._near_reads = SEQUENTIAL_READS  # a program that begins at the start probably goes on

    def expect(self, start_bytes: int, end_bytes: int) -> None:
        """The bytes [start, end) will be read in order, and perhaps none behind them."""
        self.next_offset_bytes, self.end_bytes = start_bytes, end_bytes
        self._near_reads = SEQUENTIAL_READS

    def is_near(self, offset_bytes: int) -> bool:
        """Whether a read there may continue the last one."""
        if not self.next_offset_bytes:  # the first read
            return not offset_bytes
        return abs(offset_bytes - self.next_offset_bytes) <= SEQUENTIAL_REACH_BYTES

    def note(self, offset_bytes: int, length_bytes: int) -> bool:
        """Record a read; return whether it continues a sequential run."""
        if not self.is_near(offset_bytes):
            self.run_bytes = self._near_reads = 0
            self.next_offset_bytes = offset_bytes + length_bytes
            return False
        expected_bytes = self.next_offset_bytes
        self.run_bytes += length_bytes
        self._near_reads += 1
        self.next_offset_bytes = max(offset_bytes + length_bytes, expected_bytes)
        if self._near_reads >= SEQUENTIAL_READS:
            return True
        is_long = length_bytes >= WHOLE_STRIPE_READ_BYTES
        return is_long and abs(offset_bytes - expected_bytes) <= REORDERED_READS * length_bytes


class FileReader:
    """Reads ranges of files whose state and map are in memory."""

    def __init__(self, stripes: StripeContent, nursery: trio.Nursery, options: ClientOptions) -> None:
        self.stripes = stripes
        self.segments = SegmentReader(stripes)
        self._cache = stripes.cache
        self._pool = stripes.pool
        self._nursery = nursery
        self._options = options
        self._window = Window(options.readahead_stripes, options.cache_bytes, options.hedge_s / 2)
        self._readers: deque[ReadPattern] = deque(maxlen=64)

    def drop(self, inode: int, index: int | None = None) -> None:
        """Forget cached content of an inode, or of one stripe of it."""
        if index is None:
            self._cache.drop_inode(inode)
        else:
            self._cache.drop(inode, index)

    async def read_part(
        self,
        state: InodeState,
        part: StripeRange,
        pattern: ReadPattern,
        ensure_map: EnsureMap,
        *,
        sequential: bool,
        tries: int,
    ) -> bytes | bytearray | memoryview | None:
        """Return the bytes of a read that lie in one stripe. None if the file changed during all `tries`.

        `ensure_map` fetches the map page of a stripe index. A recall may drop that page during any await, and
        a stripe without its map page would read as a hole. So the bytes are discarded if the map changed
        meanwhile. The part is cut at the end of the file as that very map has it.

        A returned memoryview is valid until the caller's next await. Raises TooFewChunksError (EIO) if too
        few chunks can be read, UnavailableError if the map changes faster than it can be read.
        """
        for _ in range(tries):
            await ensure_map(state, part.index)
            version = state.version
            left_bytes = state.size_bytes - part.index * state.stripe_size_bytes - part.start_bytes
            if left_bytes <= 0:
                return b""
            within = StripeRange(part.index, part.start_bytes, min(part.length_bytes, left_bytes))
            answer = await self._read_once(state, within, pattern, sequential)
            if state.version == version:
                return answer
        return None

    async def _read_once(
        self, state: InodeState, part: StripeRange, pattern: ReadPattern, sequential: bool
    ) -> bytes | bytearray | memoryview:
        start, end = part.start_bytes, part.end_bytes
        storing = state.storing.get(part.index)
        layers = [storing.dirty] if storing is not None else []
        if part.index in state.dirty:
            layers.append(state.dirty[part.index])
        whole = layers and layers[-1].covers(start, end)
        base: bytes | bytearray | memoryview
        if whole:
            base = bytes(part.length_bytes)
            layers = layers[-1:]
        else:
            base = await self._base(state, part, pattern, sequential)
        if not layers:
            return base
        out = bytearray(base)
        for layer in layers:
            layer.overlay_into(memoryview(out), start)
        return out

    async def _base(
        self, state: InodeState, part: StripeRange, pattern: ReadPattern, sequential: bool
    ) -> bytes | bytearray | memoryview:
        """Committed content of the part."""
        index, start, end = part.index, part.start_bytes, part.end_bytes
        is_peek = pattern.run_bytes <= PEEK_BYTES and state.size_bytes > MOUNT_PACKED_MAX_BYTES
        if sequential and state.size_bytes <= (index + 2) * state.stripe_size_bytes:
            self.read_ahead(state, index, pattern)  # the tail comes beside the last stripe
        is_cached = self._cache.get(state.inode, index, state.map_version) is not None
        wanted = [None] if is_cached else _worth_caching(state, part, sequential and not is_peek)
        whole = None
        for bare in wanted:
            whole = await self._whole(state, index, bare)
        if sequential:  # only now: the kernel reads ahead, too
            self.read_ahead(state, index, pattern)
        if whole is not None and wanted[0] is None:  # the range has only zeros after its buffer's end
            found = whole[start:end]
            return found if len(found) == end - start else bytes(found).ljust(end - start, b"\0")
        if wanted:
            segment, *others = state.segments(index, start, end)
            if not others and (view := self.segments.in_memory(state.inode, segment)) is not None:
                return view
        out = bytearray(end - start)
        await self.segments.read_range(state, index, start, end, memoryview(out))
        return out

    async def _whole(self, state: InodeState, index: int, bare: types_pb2.Stripe | None) -> memoryview:
        """The content of a stripe's range, or else of the stripe `bare` alone. Valid until the next await."""
        while True:
            place = _place(state, index, bare)
            entry = self._cache.get(*place)
            if entry is None:
                entry = self._cache.begin(*place)
                await self._fetch(state, index, entry, bare)
            elif not entry.ready.is_set():
                await entry.ready.wait()
            if entry.buffer is not None:
                return memoryview(entry.buffer)
            if entry.error is not None:
                raise entry.error.copy() from entry.error

    async def _fetch(
        self, state: InodeState, index: int, entry: CachedStripe, bare: types_pb2.Stripe | None
    ) -> None:
        key = _place(state, index, bare)[:2]
        try:
            if bare is None:
                buffer = self._pool.acquire(_buffer_bytes(state, _range_bytes(state, index)))
                await self.fill_base(state, index, buffer)
            else:
                buffer = self._pool.acquire(_buffer_bytes(state, whole_bytes(bare)))
                await self.stripes.read_whole(state.inode, bare, memoryview(buffer)[: whole_bytes(bare)])
        except WormError as error:
            self._cache.fail(key, entry, error)
        except BaseException:
            self._cache.fail(key, entry, None)
            raise
        else:
            self._cache.fill(key, entry, buffer)

    async def fill_base(self, state: InodeState, index: int, buffer: bytearray) -> None:
        """Fill a buffer with the committed content of a stripe's range, and zeros after it."""
        await self.segments.read_range(state, index, 0, len(buffer), memoryview(buffer))

    def read_ahead(self, state: InodeState, index: int, pattern: ReadPattern) -> None:
        """Start to fetch the stripes after the one that a sequential reader is in.

        The window grows with the run, and all readers share the cache. It is filled when half of it is empty:
        a node then wakes once for several chunks.
        """
        size = state.stripe_size_bytes
        if pattern.run_bytes <= size // 4:
            return
        share = self._options.cache_bytes // (2 * size * self._count_readers(pattern))
        window = min(self._window.size, 2 + pattern.run_bytes // size, max(1, share))
        window = min(window, (pattern.end_bytes - 1) // size - index)
        if pattern.looked_ahead == (index, window, state.map_version):
            return
        pattern.looked_ahead = index, window, state.map_version
        if index >= 2:  # the kernel may still ask for the one before, out of order
            self._cache.passed(state.inode, index - 2)
        absent: dict[tuple[int, int, int], tuple[int, types_pb2.Stripe | None]] = {}
        for ahead in range(index + 1, index + window + 1):
            if not absent and ahead > index + window // 2 + 1:
                return
            for bare in _to_cache(state, ahead):
                if self._cache.get(*(place := _place(state, ahead, bare))) is None:
                    absent[place] = ahead, bare
        for place, (ahead, bare) in absent.items():
            self._nursery.start_soon(self._fetch_ahead, state, ahead, self._cache.begin(*place), bare)

    def _count_readers(self, pattern: ReadPattern) -> int:
        """Note a sequential read. Returns how many handles made the last ones."""
        self._readers.append(pattern)
        return len(set(self._readers))

    async def _fetch_ahead(
        self, state: InodeState, index: int, entry: CachedStripe, bare: types_pb2.Stripe | None
    ) -> None:
        entered = state.gate.enter_read(state.map_version)
        began_s = trio.current_time()
        try:
            await self._fetch(state, index, entry, bare)
            self._window.note(trio.current_time() - began_s, state.stripe_size_bytes)
        finally:
            state.gate.leave_read(entered)


def _place(state: InodeState, index: int, bare: types_pb2.Stripe | None) -> tuple[int, int, int]:
    return (state.inode, index, state.map_version) if bare is None else bare_place(state.inode, bare)


def _worth_caching(state: InodeState, part: StripeRange, sequential: bool) -> list[types_pb2.Stripe | None]:
    """What a read should fetch whole, in the form of `_to_cache`."""
    stripe = state.stripes.get(part.index)
    if not sequential and (stripe is None or not _is_read_whole(stripe, part.length_bytes)):
        return []
    segments = state.segments(part.index, part.start_bytes, part.end_bytes)
    needed = {each.source.stripe_id for each in segments if isinstance(each.source, types_pb2.Stripe)}
    if not needed or (stripe is None and part.length_bytes == state.size_bytes):
        return []
    if not sequential:
        return [None]
    return [bare for bare in _to_cache(state, part.index) if bare is None or bare.stripe_id in needed]


def _to_cache(state: InodeState, index: int) -> list[types_pb2.Stripe | None]:
    """What sequential readers of a range cache: None for its content, or stripes that are kept bare."""
    patches, size = state.patches(index), state.stripe_size_bytes
    if 0 < patches.count <= JOINED_PATCHES_MAX and (joined := _joined_stripes(state, index)):
        return joined
    is_dense = 2 * patches.total_bytes > min(size, state.size_bytes - index * size) > 0  # as a packed tail is
    return [None] if is_dense or index in state.stripes else []


def _joined_stripes(state: InodeState, index: int) -> list[types_pb2.Stripe | None]:
    """The stripes that lie side by side in a range of a joined file (core/content/copying.py).

    Most of them reach into a neighbouring range. They are cached bare, so each chunk is read only once.
    """
    own, size = state.stripes.get(index), state.stripe_size_bytes
    found: list[types_pb2.Stripe | None] = []
    for start, length, source, at in state.segments(index, 0, size):
        if isinstance(source, types_pb2.Stripe) and source is not own and not is_pack(source.index):
            if own is not None and start < own.valid_bytes:
                return []
            whole = source.length_bytes
            only_borders_cut = not (at and start) and (at + length == whole or start + length == size)
            if only_borders_cut or length * _BULK_SHARE >= whole:
                found.append(source)
    return [own, *found] if found and own is not None else found


def _is_read_whole(stripe: types_pb2.Stripe, length_bytes: int) -> bool:
    """Whether a random read fetches its whole stripe."""
    if stripe.length_bytes <= WHOLE_STRIPE_READ_BYTES:
        return True
    return length_bytes >= WHOLE_STRIPE_READ_BYTES and length_bytes * max(2, stripe.k) > stripe.length_bytes


def _range_bytes(state: InodeState, index: int) -> int:
    """The space for the committed content of a stripe's range."""
    stripe = state.stripes.get(index)
    return max(whole_bytes(stripe) if stripe is not None else 0, state.base_end_bytes(index))


def _buffer_bytes(state: InodeState, needed_bytes: int) -> int:
    """The length of a buffer for the stripe. Files shorter than a stripe need little memory.

    There are only few different lengths, so that the pool can reuse the buffers.
    """
    whole = state.stripe_size_bytes + STRIPE_SLACK_BYTES
    needed = max(needed_bytes, BUFFER_MIN_BYTES)
    return min(1 << (needed - 1).bit_length(), whole)
