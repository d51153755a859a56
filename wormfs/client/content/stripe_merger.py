"""Makes the new content of a stripe durable: dirty data over the committed content, or an overlay."""

from collections.abc import Sequence

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.deferred_flushes import Deferral
from wormfs.client.content.file_maps import FileMaps
from wormfs.client.content.flush_plan import Scattered
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.pieces import DirtyStripe
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES, StripeWriter
from wormfs.client.master.session import ClientSession
from wormfs.core.errors import StaleError, TooFewChunksError, WormError
from wormfs.core.layout.holes import holes_between
from wormfs.core.model.patches import overlay_index, overlay_number, pack, page_of
from wormfs.rpc.v1 import types_pb2

OUTAGE_PAUSE_S = 0.2


def _sources(state: InodeState, index: int) -> list[types_pb2.Stripe | None]:
    """The stripe at an index, and the overlays that may have bytes over it."""
    page = state.patch_pages.get(page_of(index))
    return [state.stripes.get(index), *(page.overlays.values() if page else ())]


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
        self, state: InodeState, index: int, dirty: DirtyStripe, deferral: Deferral | None = None
    ) -> types_pb2.Stripe:
        """Store a stripe. If the session ended meanwhile, the stripe is garbage: store it again.

        The stripe of a closed file outlasts an outage of the master, as its delegated command does.
        """
        while True:
            session_id, attempts = self._session.link.session_id, self._session.link.attempts
            try:
                stripe = await self._store(state, index, dirty, deferral)
            except WormError:
                if deferral is None or not deferral.is_awaited or self._had_master(attempts):
                    raise
                deferral.flushes.forget(deferral)  # other writers have a deadline
                await trio.sleep(OUTAGE_PAUSE_S)
                continue
            if deferral is not None:
                await deferral.wait_for_close()
            if self._session.link.session_id == session_id or (deferral is not None and deferral.is_closed):
                return stripe

    def _had_master(self, attempts: int) -> bool:
        """Whether the master has answered on one connection since `SessionLink.attempts` had this value."""
        link = self._session.link
        return link.attempts == attempts and link.is_connected and link.lease.valid_s() > 0

    async def store_overlay(
        self, state: InodeState, ranges: Sequence[Scattered]
    ) -> tuple[types_pb2.Stripe, list[types_pb2.RangePatches]]:
        """Store the bytes of these ranges, which are on one page, as one overlay. Returns what to commit."""
        size, page = state.stripe_size_bytes, page_of(ranges[0].index)
        key = await self._keys.for_writing(state.attributes.share)
        buffer = self._pool.acquire(size + STRIPE_SLACK_BYTES)
        places: dict[int, list[tuple[int, int, int]]] = {each.index: [] for each in ranges}
        length = 0
        with memoryview(buffer) as out:
            for each in ranges:
                inline = [(piece.start_bytes, memoryview(piece.data)) for piece in each.inline]
                for start, data in (*inline, *each.dirty.spans()):
                    out[length : length + len(data)] = data
                    places[each.index].append((start, len(data), length))
                    length += len(data)
        while True:  # as in `store`
            session_id = self._session.link.session_id
            overlay = await self._stripes.store(state.inode, overlay_index(page), size, buffer, length, key)
            if self._session.link.session_id == session_id:
                break
        self._pool.release(buffer)
        number = overlay_number(overlay.stripe_id)
        overlay.index += number
        return overlay, [
            types_pb2.RangePatches(
                index=index, packed=pack([(start, count, number, at) for start, count, at in found])
            )
            for index, found in places.items()
        ]

    async def _store(
        self, state: InodeState, index: int, dirty: DirtyStripe, deferral: Deferral | None
    ) -> types_pb2.Stripe:
        """Make the stripe's new content durable: the dirty bytes over the committed ones."""
        size = state.stripe_size_bytes
        key = await self._keys.for_writing(state.attributes.share)
        if not dirty.covers(0, size):
            await self._maps.have_map(state, index)
        length = max(dirty.end_bytes, state.base_end_bytes(index))
        if not length:
            raise StaleError(f"inode {state.inode}: stripe {index} was to be compacted, and is gone")
        whole = dirty.covers(0, length)
        if dirty.buffer is not None and whole:
            return await self._stripes.store(state.inode, index, size, dirty.buffer, length, key, deferral)
        buffer = self._pool.acquire(size + STRIPE_SLACK_BYTES)
        held = [] if whole else await self._fill_base(state, index, buffer)
        held += dirty.held_ranges()
        dirty.overlay_into(memoryview(buffer), 0)
        stripe = await self._stripes.store(state.inode, index, size, buffer, length, key, deferral)
        for start, count in holes_between(sorted(held), length):
            stripe.holes.add(offset_bytes=start, length_bytes=count)
        self._pool.release(buffer)
        return stripe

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
