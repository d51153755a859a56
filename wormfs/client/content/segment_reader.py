"""Reads committed bytes by their segments (core/layout/segments.py): for mounts, S3, workers and rescue."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate, chain, groupby, pairwise
from operator import attrgetter

from wormfs.client.content.inode_state import InodeState, MapSegment
from wormfs.client.content.parallel_reads import read_each
from wormfs.client.content.pieces import Piece
from wormfs.client.content.stripe_content import StripeContent, whole_bytes
from wormfs.codec.buffers import mapped_memory
from wormfs.core.errors import DataLossError
from wormfs.core.layout.segments import Segment
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES
from wormfs.core.model.patches import is_pack
from wormfs.core.model.records import Span
from wormfs.core.model.stripes import split_range
from wormfs.rpc.v1 import types_pb2

GAP_MAX_BYTES = 4 * CHECKSUM_BLOCK_BYTES
"""Reading so many needless bytes between two segments is cheaper than a second request."""
_NEEDLESS_SHARE = 8
"""A stripe is read whole if at most its length divided by this is needless."""

_Part = tuple[int, int, int]
"""Bytes to copy from a stripe: their offset in it, their length, and their offset in the output."""


def bare_place(inode: int, stripe: types_pb2.Stripe) -> tuple[int, int, int]:
    """Where the stripe cache keeps a stripe with nothing laid over it. It is valid under every map."""
    return inode, -stripe.stripe_id, 0


def _runs(parts: list[_Part]) -> list[list[_Part]]:
    """Groups of sorted parts that lie close together: one read fetches each."""
    runs = [[parts[0]]]
    for part in parts[1:]:
        at, length, _ = runs[-1][-1]
        if 0 <= part[0] - at - length <= GAP_MAX_BYTES:
            runs[-1].append(part)
        else:
            runs.append([part])
    return runs


def _is_read_in_place(stripe: types_pb2.Stripe, parts: list[_Part], space_bytes: int) -> bool:
    needless_bytes = stripe.length_bytes - (parts[-1][0] + parts[-1][1] - parts[0][0])
    if needless_bytes * _NEEDLESS_SHARE > stripe.length_bytes or whole_bytes(stripe) > space_bytes:
        return False
    return all(at == to for at, _, to in parts)


class SegmentReader:
    """Puts ranges of files together from their sources. It knows no leases, and no dirty data."""

    def __init__(self, stripes: StripeContent) -> None:
        self._stripes = stripes
        self._packs = stripes.packs
        self._cache = stripes.cache

    def in_memory(self, inode: int, segment: MapSegment) -> bytes | memoryview | None:
        """The bytes of a segment, valid until the next await. None: they must be fetched."""
        _, length, source, at = segment
        if source is None:
            return bytes(length)
        if isinstance(source, Piece):
            return source.data[at : at + length]
        whole = self._whole_in_memory(inode, source)
        return None if whole is None else whole[at : at + length]

    def remember(self, inode: int, stripe: types_pb2.Stripe, data: memoryview) -> None:
        """Cache a copy of the plain bytes of a stripe or overlay that this client has just stored."""
        place = bare_place(inode, stripe)
        self._cache.fill(place[:2], self._cache.begin(*place), bytearray(data))

    def _whole_in_memory(self, inode: int, stripe: types_pb2.Stripe) -> memoryview | None:
        if (pack := self._packs.get(stripe.stripe_id)) is not None:
            return pack
        entry = self._cache.get(*bare_place(inode, stripe))
        return None if entry is None or entry.buffer is None else memoryview(entry.buffer)

    async def read_range(self, state: InodeState, index: int, start: int, end: int, out: memoryview) -> None:
        """Copy the bytes [start, end) of a stripe's range to the start of `out`, by the map as it is now.

        The rest of `out` may change, too: with STRIPE_SLACK_BYTES to spare, a whole stripe needs no copy.
        Raises as StripeContent.read_whole.
        """
        await self._read_segments(state.inode, state.segments(index, start, end), start, out, not index)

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
        await self._read_segments(state.inode, segments, 0, out, is_head=False)
        return [bytes(out[start:end]) for start, end in pairwise(borders)]

    async def _read_segments(
        self, inode: int, segments: list[MapSegment], start: int, out: memoryview, is_head: bool
    ) -> None:
        """`start`: the offset that belongs at the start of `out`. `is_head`: they are of the first stripe."""
        needed: dict[int, tuple[types_pb2.Stripe, list[_Part]]] = {}
        for offset, length, source, at in segments:
            if isinstance(source, types_pb2.Stripe):
                needed.setdefault(source.stripe_id, (source, []))[1].append((at, length, offset - start))
        for stripe, parts in needed.values():
            if _is_read_in_place(stripe, parts, len(out)) and self._whole_in_memory(inode, stripe) is None:
                # Before the rest, which lies over it.
                await self._stripes.read_whole(inode, stripe, out[: whole_bytes(stripe)])
                del needed[stripe.stripe_id]
                break
        for segment in segments:
            offset, length, source, _ = segment
            if not isinstance(source, types_pb2.Stripe):
                out[offset - start : offset - start + length] = self.in_memory(inode, segment) or b""
        runs = [(stripe, run) for stripe, parts in needed.values() for run in _runs(sorted(parts))]
        await read_each(partial(self._read_run, inode, is_head, out), runs)

    async def _read_run(
        self, inode: int, is_head: bool, out: memoryview, run: tuple[types_pb2.Stripe, list[_Part]]
    ) -> None:
        stripe, parts = run
        first, end = parts[0][0], parts[-1][0] + parts[-1][1]
        data, base = self._whole_in_memory(inode, stripe), 0
        # The tail of a long file says nothing about the other files in its pack.
        if data is None and is_head and is_pack(stripe.index):
            data = await self._whole_pack(inode, stripe, first, end)
        if data is None and len(parts) == 1:
            await self._stripes.read_range(inode, stripe, first, end, out[parts[0][2] :][: end - first])
            return
        if data is None:
            data, base = memoryview(bytearray(end - first)), first
            await self._stripes.read_range(inode, stripe, first, end, data)
        for at, length, to in parts:
            out[to : to + length] = data[at - base : at - base + length]

    async def _whole_pack(
        self, inode: int, pack: types_pb2.Stripe, start: int, end: int
    ) -> memoryview | None:
        """All bytes of a pack, if they are worth waiting for."""
        packs = self._packs
        if pack.stripe_id in packs.prefetches:
            await packs.prefetches[pack.stripe_id].wait()
        found, is_in_order = packs.get(pack.stripe_id), packs.is_in_order(pack.stripe_id, start)
        if found is not None or not packs.missed(pack, start, end):
            return found
        fetch = partial(self._fetch_pack, inode, pack)
        # A random reader's next file is in another pack, so it need not wait for this one.
        return None if not is_in_order and packs.prefetch(pack.stripe_id, fetch) else await fetch()

    def expect_pack(self, inode: int, pack: types_pb2.Stripe) -> None:
        """Fetch a pack of this file in the background."""
        self._packs.expect(pack, partial(self._fetch_pack, inode, pack))

    async def _fetch_pack(self, inode: int, pack: types_pb2.Stripe) -> memoryview | None:
        data = mapped_memory(whole_bytes(pack))
        with suppress(DataLossError):  # the blocks of the wanted file may be sound
            await self._stripes.read_whole(inode, pack, data)
            self._packs.put(pack.stripe_id, data)
            return data
        return None
