"""Reads committed bytes by their segments (core/layout/segments.py): for mounts, S3, workers and rescue.

Every read takes the same steps, whatever the form of the content: it groups its segments by stripe, plans the
fetches of what the cache lacks (fetch_plan.py), and waits for those and for the fetches of other reads.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import accumulate, chain, groupby, pairwise
from operator import attrgetter

import trio

from wormfs.client.content.fetch_plan import Range, is_nearly_whole, plan_fetches
from wormfs.client.content.inode_state import InodeState, MapSegment
from wormfs.client.content.parallel_reads import read_each
from wormfs.client.content.pieces import Buffer, Piece
from wormfs.client.content.stripe_cache import Cached, CacheLimit, overlapping
from wormfs.client.content.stripe_content import StripeContent, whole_bytes
from wormfs.codec.buffers import mapped_memory
from wormfs.core.errors import WormError
from wormfs.core.layout.segments import Segment
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.model.patches import is_pack
from wormfs.core.model.records import Span
from wormfs.core.model.stripes import split_range
from wormfs.rpc.v1 import types_pb2

SHORT_RANGE_BYTES = 8 * CHECKSUM_BLOCK_BYTES
"""Up to this length a part of a stripe counts as blocks, which long reads do not evict."""

_Fetch = tuple[types_pb2.Stripe, Cached]
_Needed = dict[int, tuple[types_pb2.Stripe, list[Range]]]


def _by_stripe(segments: Sequence[MapSegment]) -> _Needed:
    needed: _Needed = {}
    for _, length, source, at in segments:
        if isinstance(source, types_pb2.Stripe):
            needed.setdefault(source.stripe_id, (source, []))[1].append((at, at + length))
    return needed


class SegmentReader:
    """Puts ranges of files together from their sources. It knows no leases, and no dirty data."""

    def __init__(self, stripes: StripeContent) -> None:
        self._stripes = stripes
        self._packs = stripes.packs
        self._cache = stripes.cache

    # --- from memory ------------------------------------------------------------------------------

    def in_memory(self, segment: MapSegment) -> bytes | memoryview | None:
        """The bytes of a segment, valid until the next await. None: they must be fetched."""
        _, length, source, at = segment
        if source is None:
            return bytes(length)
        if isinstance(source, Piece):
            return source.data[at : at + length]
        return self._cache.get(source.stripe_id, at, at + length)

    def remember(self, stripe: types_pb2.Stripe, data: memoryview) -> None:
        """Cache a copy of the plain bytes of a stripe or overlay that this client has just stored."""
        if length := min(len(data), stripe.length_bytes):
            self._cache.add(
                Cached(stripe.stripe_id, 0, length, bytearray(data[:length])), self._cache.streams
            )

    def keep(
        self,
        inode: int,
        stripe: types_pb2.Stripe,
        start: int,
        data: bytearray,
        fetching: trio.Event | None = None,
    ) -> Cached:
        """Cache bytes of a stripe that a read fetches by itself. They end at the borders of blocks."""
        entry = Cached(stripe.stripe_id, start, min(start + len(data), stripe.length_bytes), data, fetching)
        self._add(inode, stripe, entry, self._cache.streams)
        return entry

    def _add(
        self, inode: int, stripe: types_pb2.Stripe, entry: Cached, long_ranges: CacheLimit | None
    ) -> None:
        length = entry.end_bytes - entry.start_bytes
        if length <= SHORT_RANGE_BYTES and (length < stripe.length_bytes or is_pack(stripe.index)):
            self._cache.add(entry, self._cache.blocks)
        elif long_ranges is not None:
            entry.inode = inode
            self._cache.add(entry, long_ranges)

    # --- reading ----------------------------------------------------------------------------------

    async def read(
        self, inode: int, segments: Sequence[MapSegment], missed: Callable[[int], None]
    ) -> bytes | bytearray | memoryview:
        """The bytes of segments, valid until the next await. `missed` learns how many had to be fetched.

        Raises as StripeContent.read_whole.
        """
        views = list(chain.from_iterable(await self._gather(inode, segments, self._cache.streams, missed)))
        return views[0] if len(views) == 1 else b"".join(views)

    async def read_range(self, state: InodeState, index: int, start: int, end: int, out: memoryview) -> None:
        """Copy the bytes [start, end) of a stripe's range to the start of `out`, by the map as it is now.

        The rest of `out` may change, too: with STRIPE_SLACK_BYTES to spare, a whole stripe needs no copy.
        Long ranges are not cached. Raises as StripeContent.read_whole.
        """
        segments = state.segments(index, start, end)
        await self._copy(state.inode, await self._read_in_place(state.inode, segments, out), start, out)
        if not index and not start and end >= state.size_bytes:
            self.note_whole_file(state.inode, state.size_bytes, segments[0])

    async def _read_in_place(
        self, inode: int, segments: list[MapSegment], out: memoryview
    ) -> list[MapSegment]:
        """Read one stripe straight into `out`, if it has most of the bytes. Returns the other segments."""
        needed = _by_stripe(segments).values()
        if not needed:
            return segments
        stripe, ranges = max(needed, key=lambda each: sum(end - start for start, end in each[1]))
        mine = [each for each in segments if each.source is stripe]
        first, end = mine[0].source_offset_bytes, mine[-1].source_offset_bytes + mine[-1].length_bytes
        to = mine[0].offset_bytes - segments[0].offset_bytes
        if any(at - first != offset - mine[0].offset_bytes for offset, _, _, at in mine):
            return segments
        if len(plan_fetches(stripe, ranges, ())) > 1 or self._cache.find(stripe.stripe_id, first, end):
            return segments
        if to == first and is_nearly_whole(stripe, first, end) and whole_bytes(stripe) <= len(out):
            await self._stripes.read_whole(inode, stripe, out[: whole_bytes(stripe)])
        elif end - first > SHORT_RANGE_BYTES:
            await self._stripes.read_range(inode, stripe, first, end, out[to : to + end - first])
        else:
            return segments
        return [each for each in segments if each.source is not stripe]

    async def read_scattered(self, state: InodeState, spans: Sequence[Span]) -> list[bytes] | None:
        """The bytes of ranges that are in order, by the map as it is now. None: it lacks one of their pages.

        Scattered writes lie side by side in overlays, so this needs far fewer requests than a read of each.
        Raises as StripeContent.read_whole.
        """
        parts = [part for span in spans for part in split_range(*span, state.stripe_size_bytes)]
        segments: list[MapSegment] = []
        to = 0
        for index, found in groupby(parts, attrgetter("index")):
            if not state.has_map(index):
                return None
            for _, length, source, at in chain.from_iterable(state.segments_of_each(index, list(found))):
                segments.append(Segment(to, length, source, at))
                to += length
        borders = list(accumulate([span.length_bytes for span in spans], initial=0))
        out = memoryview(bytearray(borders[-1]))
        await self._copy(state.inode, segments, 0, out)
        return [bytes(out[start:end]) for start, end in pairwise(borders)]

    async def _copy(self, inode: int, segments: Sequence[MapSegment], start: int, out: memoryview) -> None:
        """`start`: the offset that belongs at the start of `out`."""
        for segment, views in zip(segments, await self._gather(inode, segments, None), strict=True):
            to = segment.offset_bytes - start
            for view in views:
                out[to : to + len(view)] = view
                to += len(view)

    async def _gather(
        self,
        inode: int,
        segments: Sequence[MapSegment],
        long_ranges: CacheLimit | None,
        missed: Callable[[int], None] | None = None,
    ) -> list[list[Buffer]]:
        """The bytes of each segment, in parts that are valid until the next await."""
        needed = _by_stripe(segments)
        found = await self._hold(inode, needed, long_ranges, missed, shares=True)
        if any(each.has_failed for entries in found.values() for each in entries):
            # That fetch was cancelled, or it needed other chunks, too, or it followed an older map.
            found = await self._hold(inode, needed, long_ranges, None, shares=False)
        gathered: list[list[Buffer]] = []
        for segment in segments:
            _, length, source, at = segment
            if not isinstance(source, types_pb2.Stripe):
                gathered.append([self.in_memory(segment) or b""])
                continue
            entries = overlapping(found[source.stripe_id], at, at + length)
            gathered.append([each.view(at, at + length) for each in entries])
            for entry in entries:
                self._cache.used(entry, at + length)
        return gathered

    async def _hold(
        self,
        inode: int,
        needed: _Needed,
        long_ranges: CacheLimit | None,
        missed: Callable[[int], None] | None,
        *,
        shares: bool,
    ) -> dict[int, list[Cached]]:
        """For each stripe, sorted and disjoint entries with the needed bytes, valid until the next await.

        `shares`: wait for the fetches of other tasks. Their entries may have failed then.
        """
        found: dict[int, list[Cached]] = {}
        fetches: list[_Fetch] = []
        for stripe_id, (stripe, ranges) in needed.items():
            held = [each for each in self._held(stripe, ranges) if shares or each.fetching is None]
            new = self._new_entries(stripe, ranges, held)
            held = [each for each in held if not overlapping(new, each.start_bytes, each.end_bytes)]
            found[stripe_id] = sorted([*held, *new], key=attrgetter("start_bytes"))
            fetches += [(stripe, each) for each in new]
        entries = list(chain.from_iterable(found.values()))
        for entry in entries:
            entry.users += 1
        try:
            for stripe, entry in fetches:
                self._add(inode, stripe, entry, long_ranges)
            if missed is not None and fetches:
                missed(sum(entry.end_bytes - entry.start_bytes for _, entry in fetches))
            await read_each(partial(self._fetch, inode), fetches)
            for entry in entries:
                if entry.fetching is not None:
                    await entry.fetching.wait()
        finally:
            for _, entry in fetches:
                self._cache.ended(entry, has_failed=True)
            for entry in entries:
                entry.users -= 1
        return found

    def _held(self, stripe: types_pb2.Stripe, ranges: list[Range]) -> list[Cached]:
        """The cache's entries with bytes of these ranges, in order."""
        found = {
            each: None for start, end in ranges for each in self._cache.find(stripe.stripe_id, start, end)
        }
        return sorted(found, key=attrgetter("start_bytes"))

    def _new_entries(self, stripe: types_pb2.Stripe, ranges: list[Range], held: list[Cached]) -> list[Cached]:
        """Empty entries for the fetches of what `held` lacks."""
        made = []
        for start, end in plan_fetches(stripe, ranges, [(each.start_bytes, each.end_bytes) for each in held]):
            length = whole_bytes(stripe) if end - start == stripe.length_bytes else end - start
            is_long = length > SHORT_RANGE_BYTES
            step = 1 << max(0, length.bit_length() - 3)  # few different lengths, so the pool can reuse them
            buffer = self._stripes.pool.acquire(length + -length % step) if is_long else bytearray(length)
            made.append(Cached(stripe.stripe_id, start, end, buffer, trio.Event(), is_pooled=is_long))
        return made

    async def _fetch(self, inode: int, fetch: _Fetch) -> None:
        stripe, entry = fetch
        start, end, out = entry.start_bytes, entry.end_bytes, memoryview(entry.buffer)
        if end - start == stripe.length_bytes:
            await self._stripes.read_whole(inode, stripe, out[: whole_bytes(stripe)])
        else:
            await self._stripes.read_range(inode, stripe, start, end, out[: end - start])
        self._cache.ended(entry)

    # --- fetching ahead ---------------------------------------------------------------------------

    def prefetch(
        self, inode: int, segments: Sequence[MapSegment], took: Callable[[float], None] | None
    ) -> None:
        """Fetch the missing bytes of segments in the background. `took` gets the time of each long fetch."""
        fetches: list[_Fetch] = []
        for stripe, ranges in _by_stripe(segments).values():
            for entry in self._new_entries(stripe, ranges, self._held(stripe, ranges)):
                entry.inode = inode
                self._cache.add(entry, self._cache.streams)
                fetches.append((stripe, entry))
        if fetches:
            self._stripes.nursery.start_soon(self._fetch_ahead, inode, fetches, took)

    def note_whole_file(self, inode: int, size_bytes: int, last: MapSegment) -> None:
        """A program has read a whole file. It may have earned the pack of `last`, its last read's segment."""
        self._packs.earn(size_bytes)
        offset, _, pack, at = last
        if not isinstance(pack, types_pb2.Stripe) or not is_pack(pack.index) or self._has_whole(pack):
            return
        if self._packs.is_due(pack.stripe_id, pack.length_bytes, at - offset, size_bytes):
            self.expect(inode, pack)

    def expect(self, inode: int, stripe: types_pb2.Stripe) -> None:
        """Fetch a pack, or the stripe of a short file, in the background, if programs have earned it."""
        limit = self._cache.packs if is_pack(stripe.index) else self._cache.streams
        length = whole_bytes(stripe)
        if length > limit.limit_bytes or self._has_whole(stripe) or not self._packs.spend(length):
            return
        entry = Cached(stripe.stripe_id, 0, stripe.length_bytes, bytearray(), trio.Event())
        if is_pack(stripe.index):
            entry.buffer = mapped_memory(length)
        else:
            entry.buffer, entry.inode = bytearray(length), inode
        self._cache.add(entry, limit)
        self._stripes.nursery.start_soon(self._fetch_ahead, inode, [(stripe, entry)], None)

    def _has_whole(self, stripe: types_pb2.Stripe) -> bool:
        return any(each.end_bytes == stripe.length_bytes for each in self._cache.find(stripe.stripe_id, 0, 1))

    async def _fetch_ahead(
        self, inode: int, fetches: list[_Fetch], took: Callable[[float], None] | None
    ) -> None:
        async def fetch_one(fetch: _Fetch) -> None:
            began_s, entry = trio.current_time(), fetch[1]
            if entry.limit is None and not entry.users:  # it was dropped while it waited for its turn
                return
            try:
                await self._fetch(inode, fetch)
            except WormError:  # a program that needs these bytes gets the error from its own read
                self._cache.ended(entry, has_failed=True)
            if took is not None and entry.is_pooled:
                took(trio.current_time() - began_s)

        try:
            await read_each(fetch_one, fetches)
        finally:
            for _, entry in fetches:
                self._cache.ended(entry, has_failed=True)
