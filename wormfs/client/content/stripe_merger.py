"""Makes the new content of a stripe durable: dirty data over the committed content, or an overlay."""

from bisect import bisect_right
from collections.abc import Sequence
from operator import itemgetter

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.deferred_flushes import Deferral
from wormfs.client.content.file_maps import FileMaps
from wormfs.client.content.flush_plan import Range
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.pieces import DirtyStripe, union
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES, StripeWriter
from wormfs.client.master.session import ClientSession
from wormfs.core.errors import StaleError, TooFewChunksError, WormError
from wormfs.core.layout.holes import holes_between
from wormfs.core.model.patches import overlay_index, overlay_number, pack, page_of
from wormfs.core.model.records import Span
from wormfs.rpc.v1 import types_pb2

OUTAGE_PAUSE_S = 0.2

_Place = tuple[int, int, int]
"""Bytes in an overlay: their offset in their range, their length, and their offset in the overlay."""


def _sources(state: InodeState, index: int) -> list[types_pb2.Stripe | None]:
    """The stripe at an index, and the overlays that may have bytes over it."""
    page = state.patch_pages.get(page_of(index))
    return [state.stripes.get(index), *(page.overlays.values() if page else ())]


def _lay_out(out: memoryview, ranges: Sequence[Range]) -> dict[int, list[_Place]]:
    """Copy the inline and dirty bytes of ranges into `out`, without gaps. Returns the places, by index."""
    places: dict[int, list[_Place]] = {}
    length = 0
    for each in ranges:
        found = places[each.index] = []
        for start, end in each.runs():
            found.append((start, end - start, length))
            length += end - start
        inline = [(piece.start_bytes, memoryview(piece.data)) for piece in each.inline]
        for start, data in (*inline, *each.dirty.spans()):
            run_start, _, at = found[bisect_right(found, start, key=itemgetter(0)) - 1]
            out[at + start - run_start :][: len(data)] = data
    return places


def _close_holes(buffer: bytearray, length_bytes: int, holes: Sequence[Span]) -> list[_Place]:
    """Move the data between the holes of a range to the start of its buffer."""
    places, start, at = [], 0, 0
    with memoryview(buffer) as view:
        for end, hole_bytes in (*holes, (length_bytes, 0)):
            if end > start:
                view[at : at + end - start] = view[start:end]
                places.append((start, end - start, at))
                at += end - start
            start = end + hole_bytes
    return places


class StripeMerger:
    """Merges dirty data with committed content, and stores the result."""

    def __init__(
        self, session: ClientSession, stripes: StripeWriter, maps: FileMaps, pool: BytesPool
    ) -> None:
        self._session = session
        self._stripes = stripes
        self._maps = maps
        self._reader = maps.reader
        self._keys = maps.keys
        self._pool = pool

    async def store(
        self,
        state: InodeState,
        index: int,
        dirty: DirtyStripe,
        deferral: Deferral | None = None,
        *,
        keeps: bool = False,
    ) -> types_pb2.Stripe:
        """Store a range's dirty bytes over its committed ones. `keeps`: the bytes stay in the cache."""
        buffer, length, holes = await self._merged(state, index, dirty)
        stripe = await self._store(state, index, buffer, length, deferral)
        for start, count in holes:
            stripe.holes.add(offset_bytes=start, length_bytes=count)
        self._done(stripe, buffer, dirty, keeps)
        return stripe

    async def store_overlay(
        self, state: InodeState, ranges: Sequence[Range], *, keeps: bool = False, whole: bool = False
    ) -> tuple[types_pb2.Stripe, list[types_pb2.RangePatches]]:
        """Store the bytes of these ranges, which are on one page, as one overlay. Returns what to commit.

        `keeps`: as for `store`. `whole`: there is one range, and the overlay gets its stored bytes, too.
        """
        first = ranges[0]
        if whole:
            buffer, length, holes = await self._merged(state, first.index, first.dirty)
            places = {first.index: _close_holes(buffer, length, holes)}
        else:
            buffer = self._pool.acquire(state.stripe_size_bytes + STRIPE_SLACK_BYTES)
            places = _lay_out(memoryview(buffer), ranges)
        length = sum([count for found in places.values() for _, count, _ in found])
        overlay = await self._store(state, overlay_index(page_of(first.index)), buffer, length)
        number = overlay_number(overlay.stripe_id)
        overlay.index += number
        self._done(overlay, buffer, first.dirty, keeps)
        return overlay, [
            types_pb2.RangePatches(
                index=index, packed=pack([(start, count, number, at) for start, count, at in found])
            )
            for index, found in places.items()
        ]

    async def _store(
        self, state: InodeState, index: int, buffer: bytearray, length: int, deferral: Deferral | None = None
    ) -> types_pb2.Stripe:
        """Store a stripe. If the session ended meanwhile, the stripe is garbage: store it again.

        The stripe of a closed file outlasts an outage of the master, as its delegated command does. Other
        requests wait for that command, so no later attempt may ask for a map or a key.
        """
        link, size = self._session.link, state.stripe_size_bytes
        key = await self._keys.for_writing(state.attributes.share)
        while True:
            session_id, attempts = link.session_id, link.attempts
            try:
                stripe = await self._stripes.store(state.inode, index, size, buffer, length, key, deferral)
            except WormError:
                if deferral is None or not deferral.is_awaited or self._had_master(attempts):
                    raise
                deferral.flushes.forget(deferral)  # other writers have a deadline
                await trio.sleep(OUTAGE_PAUSE_S)
                continue
            if deferral is not None:
                await deferral.wait_for_close()
            if link.session_id == session_id or (deferral is not None and deferral.is_closed):
                return stripe

    def _had_master(self, attempts: int) -> bool:
        """Whether the master has answered on one connection since `SessionLink.attempts` had this value."""
        link = self._session.link
        return link.attempts == attempts and link.is_connected and link.lease.valid_s() > 0

    def _done(self, stripe: types_pb2.Stripe, buffer: bytearray, dirty: DirtyStripe, keeps: bool) -> None:
        if keeps:
            self._reader.segments.remember(stripe, memoryview(buffer))
        if buffer is not dirty.buffer:
            self._pool.release(buffer)

    async def _merged(
        self, state: InodeState, index: int, dirty: DirtyStripe
    ) -> tuple[bytearray, int, Sequence[Span]]:
        """A range's dirty bytes over its committed ones: a buffer, their length, and the holes in them.

        If there are no holes, the buffer may be that of `dirty`.
        """
        size = state.stripe_size_bytes
        if not dirty.covers(0, size):
            await self._maps.have_map(state, index)
        length = max(dirty.end_bytes, state.base_end_bytes(index))
        if not length:
            raise StaleError(f"inode {state.inode}: stripe {index} was to be compacted, and is gone")
        if dirty.buffer is not None and dirty.covers(0, length):
            return dirty.buffer, length, ()
        buffer = self._pool.acquire(size + STRIPE_SLACK_BYTES)
        held = union(dirty.held_ranges())
        if union([*held, *state.committed_ranges(index)]) != held:
            held = union([*held, *await self._fill_base(state, index, buffer)])
        elif held != [(0, length)]:
            memoryview(buffer)[:length] = bytes(length)
        dirty.overlay_into(memoryview(buffer), 0)
        return buffer, length, holes_between(held, length)

    async def _fill_base(self, state: InodeState, index: int, buffer: bytearray) -> list[tuple[int, int]]:
        """Read a stripe's committed bytes into `buffer`. Returns the ranges (start, end) that hold data."""
        failures: list[float] = []
        while True:
            attempts = self._session.link.attempts
            before, held = _sources(state, index), state.committed_ranges(index)
            try:
                await self._reader.fill_base(state, index, buffer)
            except TooFewChunksError as error:
                await self._maps.fetch(state, index)  # waits for the master
                await self._maps.have_map(state, index)
                # Try again if a node was restarted, or if an unanswered own commit replaced the stripe.
                if self._session.link.attempts == attempts and _sources(state, index) == before:
                    if not await self._session.outage.pause_for_disks(error, failures):
                        raise
                    await self._maps.have_map(state, index)
            else:
                return held
