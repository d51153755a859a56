"""Reading a file's bytes: stripes or holes, patches and extents over them, uncommitted bytes on top."""

from collections import deque
from collections.abc import Awaitable, Callable

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.inode_state import InodeState, clear_holes, is_hole
from wormfs.client.content.joined_ranges import Tile, only_tile, tiles_of
from wormfs.client.content.patch_reader import covered_bytes, lay_patches, patch_runs
from wormfs.client.content.stripe_cache import CachedStripe, StripeCache
from wormfs.client.content.stripe_content import StripeContent, whole_bytes
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES
from wormfs.client.content.window import Window
from wormfs.client.options import ClientOptions
from wormfs.core.errors import WormError
from wormfs.core.limits import MOUNT_PACKED_MAX_BYTES
from wormfs.core.model.stripes import StripeRange
from wormfs.rpc.v1 import types_pb2

SEQUENTIAL_REACH_BYTES = 4 << 20
"""The kernel sends readahead out of order; offsets this near the expected one count as sequential."""
SEQUENTIAL_READS = 3
"""After a jump, small reads count as sequential from the third on: random reads may be close by chance."""
WHOLE_STRIPE_READ_BYTES = 96 * 1024
"""Stripes of up to this length are always fetched whole. Longer reads count as sequential sooner."""
OPTIMISTIC_TRIES = 4
LOCKED_TRIES = 16

BUFFER_MIN_BYTES = 64 * 1024

EnsureMap = Callable[[InodeState, int], Awaitable[None]]


class ReadPattern:
    """How one handle reads: sequential readers get readahead."""

    __slots__ = ("_near_reads", "looked_ahead", "next_offset_bytes", "run_bytes")

    def __init__(self) -> None:
        self.next_offset_bytes = 0
        self.run_bytes = 0
        self.looked_ahead = 0, 0, 0  # stripe index, window and map version of the last readahead
        self._near_reads = SEQUENTIAL_READS  # a program that begins at the start probably goes on

    def is_near(self, offset_bytes: int) -> bool:
        """Whether a read there may continue the last one."""
        return abs(offset_bytes - self.next_offset_bytes) <= SEQUENTIAL_REACH_BYTES

    def note(self, offset_bytes: int, length_bytes: int) -> bool:
        """Record a read; return whether it continues a sequential run."""
        near = self.is_near(offset_bytes)
        self.run_bytes = self.run_bytes + length_bytes if near else 0
        self._near_reads = self._near_reads + 1 if near else 0
        self.next_offset_bytes = max(offset_bytes + length_bytes, self.next_offset_bytes if near else 0)
        return near and (length_bytes >= WHOLE_STRIPE_READ_BYTES or self._near_reads >= SEQUENTIAL_READS)


class FileReader:
    """Reads ranges of files whose state and map are in memory."""

    def __init__(
        self,
        stripes: StripeContent,
        cache: StripeCache,
        pool: BytesPool,
        nursery: trio.Nursery,
        options: ClientOptions,
    ) -> None:
        self._stripes = stripes
        self._cache = cache
        self._pool = pool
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
        meanwhile.

        A returned memoryview is valid until the caller's next await. Raises TooFewChunksError (EIO) if too
        few chunks can be read, UnavailableError if the map changes faster than it can be read.
        """
        for _ in range(tries):
            await ensure_map(state, part.index)
            version = state.version
            answer = await self._read_once(state, part, pattern, sequential)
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
        if sequential and (tiles := tiles_of(state, part.index)):
            self.read_ahead(state, part.index, pattern)
            return await self._read_tiles(state, part, tiles)
        stripe = state.stripes.get(part.index)
        if stripe is None or is_hole(stripe, part.start_bytes, part.end_bytes):
            if state.patches(part.index).count:
                if sequential and _is_dense(state, part.index):
                    self.read_ahead(state, part.index, pattern)
                    return _part_of(await self._whole(state, part.index), part)
                if (
                    stripe is None
                    and sequential
                    and part.length_bytes < state.size_bytes <= MOUNT_PACKED_MAX_BYTES
                ):
                    # The kernel asks in growing pieces; one request to a disk brings them all.
                    return _part_of(await self._whole(state, part.index), part)
                return await self._read_blocks(state, None, part)
            if part.index not in state.extents:
                return bytes(part.length_bytes)
            out = bytearray(part.length_bytes)
            state.lay_inline_data(part.index, memoryview(out), part.start_bytes)
            return out
        entry = self._cache.get(state.inode, part.index, state.map_version)
        if entry is None and not (sequential or _is_read_whole(stripe, part.length_bytes)):
            return await self._read_blocks(state, stripe, part)
        view = await self._whole(state, part.index)
        if sequential:
            self.read_ahead(state, part.index, pattern)
        return _part_of(view, part)

    async def _read_tiles(
        self, state: InodeState, part: StripeRange, tiles: list[Tile]
    ) -> bytes | bytearray | memoryview:
        """Serve a sequential read of a joined range."""
        start, end = part.start_bytes, part.end_bytes
        if only := only_tile(state, part.index, tiles, start, end):
            return (await self._whole(state, only.cache_index, only.stripe))[only.source(start, end)]
        tiles = [tile for tile in tiles if tile.start_bytes < end and start < tile.end_bytes]
        if part.index not in state.extents and all(tile.is_bulk for tile in tiles):
            for tile in tiles:
                await self._whole(state, tile.cache_index, tile.stripe)
            views = [self._cached(state, tile)[tile.source(start, end)] for tile in tiles]
            if sum(map(len, views)) == part.length_bytes:  # no hole, and none was evicted meanwhile
                return b"".join(views)
        out = bytearray(part.length_bytes)
        view = memoryview(out)
        for tile in tiles:
            source, into = (
                tile.source(start, end),
                view[max(0, tile.start_bytes - start) : tile.end_bytes - start],
            )
            if tile.is_bulk:
                into[:] = (await self._whole(state, tile.cache_index, tile.stripe))[source]
            else:
                await self._stripes.read_range(state.inode, tile.stripe, source.start, source.stop, into)
        state.lay_inline_data(part.index, view, start)
        return out

    def _cached(self, state: InodeState, tile: Tile) -> memoryview:
        """The stripe of a tile; empty if the cache lacks it."""
        entry = self._cache.get(state.inode, tile.cache_index, state.map_version)
        return memoryview(b"" if entry is None else entry.buffer or b"")

    async def _read_blocks(
        self, state: InodeState, stripe: types_pb2.Stripe | None, part: StripeRange
    ) -> bytearray:
        """Serve a random read without fetching the stripe."""
        out = bytearray(part.length_bytes)
        view = memoryview(out)
        runs = patch_runs(state, part.index, part.start_bytes, part.end_bytes)
        if stripe is not None and covered_bytes(runs) < part.length_bytes:
            end = min(part.end_bytes, stripe.valid_bytes)
            await self._stripes.read_range(state.inode, stripe, part.start_bytes, end, view)
            clear_holes(stripe, view, part.start_bytes)
        if runs:
            await lay_patches(self._stripes, state.inode, runs, view, part.start_bytes)
        state.lay_inline_data(part.index, view, part.start_bytes)
        return out

    async def _whole(self, state: InodeState, index: int, bare: types_pb2.Stripe | None = None) -> memoryview:
        """Return the content of a stripe's range (a view that is valid until the next await).

        With `bare`: the bytes of this stripe alone, whose tiles have the cache index `index`.
        """
        while True:
            entry = self._cache.get(state.inode, index, state.map_version)
            if entry is None:
                entry = self._cache.begin(state.inode, index, state.map_version)
                await self._fetch(state, index, entry, bare)
            elif not entry.ready.is_set():
                await entry.ready.wait()
            if entry.buffer is not None:
                return memoryview(entry.buffer)
            if entry.error is not None:
                raise type(entry.error)(entry.error.message) from entry.error

    async def _fetch(
        self, state: InodeState, index: int, entry: CachedStripe, bare: types_pb2.Stripe | None
    ) -> None:
        key = (state.inode, index)
        try:
            if bare is None:
                buffer = self._pool.acquire(_buffer_bytes(state, _range_bytes(state, index)))
                await self.fill_base(state, index, buffer)
            else:
                buffer = self._pool.acquire(_buffer_bytes(state, whole_bytes(bare)))
                await self._stripes.read_whole(state.inode, bare, memoryview(buffer)[: whole_bytes(bare)])
        except WormError as error:
            self._cache.fail(key, entry, error)
        except BaseException:
            self._cache.fail(key, entry, None)
            raise
        else:
            self._cache.fill(key, entry, buffer)

    async def fill_base(self, state: InodeState, index: int, buffer: bytearray) -> None:
        """Fill a buffer with committed content: the chunks, zeros after them, then patches and extents.

        The buffer must have space for all chunks and extents of the stripe. After the buffer's end the stripe
        has only zeros.
        """
        stripe = state.stripes.get(index)
        pieces = list(state.extents.get(index, ()))
        runs = patch_runs(state, index, 0, state.stripe_size_bytes)
        view = memoryview(buffer)
        valid = 0
        if stripe is not None:
            await self._stripes.read_whole(state.inode, stripe, view[: whole_bytes(stripe)])
            valid = stripe.valid_bytes
            clear_holes(stripe, view, 0)
        view[valid:] = bytes(len(view) - valid)
        await lay_patches(self._stripes, state.inode, runs, view, 0)
        for piece in pieces:
            view[piece.start_bytes : piece.end_bytes] = piece.data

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
        if state.patch_pages:  # finding the tiles of the whole window is too slow for every read
            place = index, window, state.map_version
            if pattern.looked_ahead == place:
                return
            pattern.looked_ahead = place
        absent: dict[int, types_pb2.Stripe | None] = {}
        for ahead in range(index + 1, index + window + 1):
            if not absent and ahead > index + window // 2 + 1:
                return
            for cache_index, bare in _to_cache(state, ahead):
                if self._cache.get(state.inode, cache_index, state.map_version) is None:
                    absent[cache_index] = bare
        for cache_index, bare in absent.items():
            entry = self._cache.begin(state.inode, cache_index, state.map_version)
            self._nursery.start_soon(self._fetch_ahead, state, cache_index, entry, bare)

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


def _to_cache(state: InodeState, index: int) -> list[tuple[int, types_pb2.Stripe | None]]:
    """What a sequential reader of a range needs, as arguments of FileReader._whole."""
    if state.patch_pages and (tiles := tiles_of(state, index)):
        return [(tile.cache_index, tile.stripe) for tile in tiles if tile.is_bulk]
    return (
        [(index, None)]
        if state.has_map(index) and (index in state.stripes or _is_dense(state, index))
        else []
    )


def _is_dense(state: InodeState, index: int) -> bool:
    """Whether patches have most bytes of a range."""
    return 2 * state.patches(index).total_bytes > state.stripe_size_bytes


def _is_read_whole(stripe: types_pb2.Stripe, length_bytes: int) -> bool:
    """Whether a random read fetches its whole stripe."""
    if stripe.length_bytes <= WHOLE_STRIPE_READ_BYTES:
        return True
    return length_bytes >= WHOLE_STRIPE_READ_BYTES and length_bytes * max(2, stripe.k) > stripe.length_bytes


def _part_of(stripe: memoryview, part: StripeRange) -> bytes | memoryview:
    """A range of a cached stripe, which has only zeros after its buffer's end."""
    found = stripe[part.start_bytes : part.end_bytes]
    return found if len(found) == part.length_bytes else bytes(found).ljust(part.length_bytes, b"\0")


def _range_bytes(state: InodeState, index: int) -> int:
    """The space that FileReader.fill_base needs."""
    stripe = state.stripes.get(index)
    return max(whole_bytes(stripe) if stripe is not None else 0, state.base_end_bytes(index))


def _buffer_bytes(state: InodeState, needed_bytes: int) -> int:
    """The length of a buffer for the stripe. Files shorter than a stripe need little memory.

    There are only few different lengths, so that the pool can reuse the buffers.
    """
    whole = state.stripe_size_bytes + STRIPE_SLACK_BYTES
    needed = max(needed_bytes, BUFFER_MIN_BYTES)
    return min(1 << (needed - 1).bit_length(), whole)
