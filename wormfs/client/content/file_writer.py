"""Keeps the dirty bytes of files, and carries out the plans for their flushes (flush_plan.py).

Locking: the caller of `write`, `flush` and `store_behind` holds `state.gate.lock`, so no other task changes
the dirty bytes during an await. The tasks that store stripes run without the lock. They change only their own
`StripeInFlight`, and the map when they commit.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from itertools import chain, groupby

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.commits import Commits
from wormfs.client.content.deferred_flushes import Deferral, DeferredFlushes
from wormfs.client.content.file_maps import FileMaps
from wormfs.client.content.flush_plan import (
    Conditions,
    FlushPlan,
    Range,
    Reason,
    is_kept,
    plan_flush,
)
from wormfs.client.content.inode_state import InodeState, StripeInFlight
from wormfs.client.content.kept_writes import KeptWrites
from wormfs.client.content.next_write import NextWrite
from wormfs.client.content.pieces import BUFFER_SHARE, PIECES_MAX, Buffer, DirtyStripe, Piece
from wormfs.client.content.stripe_commits import StripeCommits
from wormfs.client.content.stripe_merger import StripeMerger
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES, StripeWriter
from wormfs.client.journal.records import JournalRecord
from wormfs.client.master.pack_files import PackKind
from wormfs.client.master.session import ClientSession
from wormfs.client.options import ClientOptions
from wormfs.core.errors import (
    NoSpaceError,
    NotSupportedError,
    SessionExpiredError,
    TooFewDisksError,
    TooLargeError,
    UnavailableError,
    WormError,
)
from wormfs.core.features import Feature
from wormfs.core.model.patches import page_of
from wormfs.core.model.stripes import split_range
from wormfs.core.times import next_written_at
from wormfs.core.wording import counted
from wormfs.rpc.v1 import types_pb2

log = logging.getLogger(__name__)

OVERLAYS_PAUSE_S = 30.0
"""After an overlay was refused, none is tried for so long."""


def _hurry(stripes: Iterable[StripeInFlight]) -> None:
    """Have these stripes flushed and committed as soon as they are written."""
    for storing in stripes:
        if storing.deferral is not None:
            storing.deferral.hurry()


class FileWriter:
    """Keeps written bytes in memory and flushes them to the cluster."""

    def __init__(
        self,
        session: ClientSession,
        maps: FileMaps,
        pool: BytesPool,
        nursery: trio.Nursery,
        options: ClientOptions,
    ) -> None:
        self._session = session
        self._peers = session.peers
        self._maps = maps
        self._reader = maps.reader
        self._pool = pool
        self._nursery = nursery
        self._options = options
        self.stripes = StripeWriter(session.peers, session, pool, options)
        self.merger = StripeMerger(session, self.stripes, maps, pool)
        self.commits = Commits(session, maps)
        self._stripe_commits = StripeCommits(self.commits)
        self._flushes = DeferredFlushes(session.peers, nursery, options)
        self._slots = self.stripes.window
        self._held: dict[int, InodeState] = {}  # inodes with dirty bytes, oldest first
        self._writes = 0
        self.next_write = NextWrite(pool)
        self.is_repeatable = False
        """The client's user writes everything again after an error, so dropped bytes are no loss."""
        self.kept: KeptWrites | None = None
        self.delegated_kind: Callable[[InodeState, int], PackKind | None] = lambda _state, _index: None
        """Says whether a delegated close may commit the stripe at this index."""
        self._overlays_from_s = float("-inf" if options.overlays else "inf")

    # --- taking bytes -------------------------------------------------------------------------

    async def write(
        self, state: InodeState, offset_bytes: int, data: Buffer, *, appends: bool = False
    ) -> None:
        """Take bytes. The caller holds the lock and the write lease.

        Waits while too many stripes are being stored. Raises the error of a full stripe that could not be
        stored. Only fsync and close report errors of stripes that were written back in the background.
        """
        if state.storing:
            failed = next((s.error for s in state.storing.values() if s.error and not s.behind), None)
            if failed is not None and not self._session.outage.hides(failed):
                raise failed.copy() from failed
        size = state.stripe_size_bytes
        view = memoryview(data)
        position = 0
        number = self._begin_write(state, offset_bytes, data, appends)
        for part in split_range(offset_bytes, len(view), size):
            piece = view[position : position + part.length_bytes]
            position += part.length_bytes
            dirty = self._lay(state, part.index, part.start_bytes, piece, number)
            if dirty.covers(0, size):
                await self.store_deferred(state, part.index)

    def write_at_once(self, state: InodeState, offset_bytes: int, data: Buffer) -> bool:
        """Take bytes without waiting; the write lease is held, and nobody has the lock.

        False: the bytes are not taken, and `write` must take them. It may have to wait or to raise an error.
        """
        if state.storing and any(storing.error is not None for storing in state.storing.values()):
            return False
        size = state.stripe_size_bytes
        index, start_bytes = divmod(offset_bytes, size)
        if start_bytes + len(data) > size:
            return False
        dirty = state.dirty.get(index)
        may_fill = len(data) + (dirty.dirty_bytes if dirty else 0) >= size
        if may_fill and (
            index in state.storing or not self._flushes.has_memory or not self._slots.acquire_now()
        ):
            return False
        number = self._begin_write(state, offset_bytes, data, False)
        dirty = self._lay(state, index, start_bytes, data, number)
        self.next_write.note(state, offset_bytes, len(data))
        if may_fill and dirty.covers(0, size):
            self._start_deferred(state, index)
        elif may_fill:
            self._slots.release()
        return True

    def restore(self, state: InodeState, writes: Sequence[JournalRecord]) -> None:
        """Take the dirty data of the mount's last process."""
        self._held[state.inode] = state
        for number, write in enumerate(writes):
            state.mtime_ns, rest = write.time_ns, memoryview(write.data)
            for part in split_range(write.value, len(rest), state.stripe_size_bytes):
                self._lay(state, part.index, part.start_bytes, rest[: part.length_bytes], number)
                rest = rest[part.length_bytes :]

    def _begin_write(self, state: InodeState, offset_bytes: int, data: Buffer, appends: bool) -> int:
        """Returns the write's number in the journal."""
        state.mtime_ns = next_written_at(state.local_mtime_ns, self._session.clock.now_ns())
        self._held.setdefault(state.inode, state)
        self._writes += 1
        return 0 if self.kept is None else self.kept.add(state, offset_bytes, data, appends=appends)

    def _lay(self, state: InodeState, index: int, start_bytes: int, data: Buffer, number: int) -> DirtyStripe:
        """Put bytes into a stripe's dirty bytes."""
        size = state.stripe_size_bytes
        dirty = state.dirty.get(index)
        if dirty is None:
            dirty = state.dirty[index] = DirtyStripe(trio.current_time(), first_kept=number)
        if dirty.wants_buffer(start_bytes, len(data)):
            is_streamed = not start_bytes and index - 1 in state.storing
            is_filling = (dirty.dirty_bytes + len(data)) * BUFFER_SHARE >= size
            if is_streamed or is_filling or len(dirty.pieces) >= PIECES_MAX:
                dirty.give_buffer(self.next_write.buffer_for(dirty, size))
        self.next_write.reclaim(dirty.buffer)
        dirty.write(start_bytes, data)
        dirty.last_write = self._writes
        state.size_bytes = max(state.size_bytes, index * size + start_bytes + len(data))
        state.version += 1
        return dirty

    def held(self) -> list[InodeState]:
        """The inodes with dirty data, the longest dirty first."""
        return list(self._held.values())

    def let_go(self, state: InodeState) -> None:
        """The inode has no dirty data."""
        self.next_write.forget(state)
        if self._held.pop(state.inode, None) is not None and self.kept is not None:
            self.kept.clean(state.inode)

    def truncated(self, state: InodeState, size_bytes: int) -> bool:
        """Drop dirty data past a new, smaller size. True if there were any. No stripe is being stored."""
        size = state.stripe_size_bytes
        self.take_back_failed(state)
        cut = any(index * size + dirty.end_bytes > size_bytes for index, dirty in state.dirty.items())
        for index, dirty in list(state.dirty.items()):
            dirty.cut(max(0, size_bytes - index * size))
            if not dirty.end_bytes:
                self._release(state.dirty.pop(index))
        state.version += 1
        self._clean(state)
        return cut

    def committed_inline(self, state: InodeState, index: int, pieces: Sequence[Piece]) -> None:
        """A delegated command has committed the dirty bytes of a stripe, as these pieces."""
        self._release(state.dirty.pop(index))
        for piece in pieces:
            state.committed_piece(index, piece)
        self._clean(state)

    def committed_stripes(self, state: InodeState) -> None:
        """Delegated commands have committed all dirty data, with stripes that may yet be replaced."""
        while state.dirty:
            self._release(state.dirty.popitem()[1])
        for storing in state.storing.values():
            assert storing.deferral is not None
            storing.deferral.close()
        state.storing.clear()
        state.drop_map()
        self._clean(state)

    def _release(self, dirty: DirtyStripe) -> None:
        if dirty.buffer is not None:
            self.next_write.reclaim(dirty.buffer)
            self._pool.release(dirty.buffer)

    # --- stripes ------------------------------------------------------------------------------

    async def store_deferred(self, state: InodeState, index: int) -> None:
        """Start to store a dirty range as a stripe. Its disks flush it later, together with others."""
        await self._flushes.wait_for_memory()
        earlier = state.storing.get(index)
        if earlier is not None:  # must be committed first, and lies under the new bytes
            _hurry([earlier])
            await earlier.ended.wait()
            if earlier.error is not None and not (
                earlier.behind or self._session.outage.hides(earlier.error)
            ):
                raise earlier.error.copy() from earlier.error
            self._take_back_failed(state, index)
        await self._slots.acquire()
        self._start_deferred(state, index)

    def _start_deferred(self, state: InodeState, index: int) -> None:
        """The caller has taken a place in the window."""
        storing = self._freeze_range(state, index, state.dirty[index], behind=False)
        kind = self.delegated_kind(state, index)
        for other in state.storing.values() if kind is None else ():
            if other.deferral is not None:
                other.deferral.leave_close()
        storing.deferral = self._flushes.begin(
            state.inode, state.stripe_size_bytes, kind, self._slots.release
        )
        self._nursery.start_soon(self._store_stripe, state, index, storing, False)

    async def _store_stripe(
        self, state: InodeState, index: int, storing: StripeInFlight, keeps: bool
    ) -> None:
        stripe = None
        try:
            if storing.deferral is None:
                async with self._slots:
                    stripe = await self.merger.store(state, index, storing.dirty, keeps=keeps)
            elif (stripe := await self._store_deferred(state, index, storing, storing.deferral)) is None:
                return
            await self._stripe_commits.commit(state, stripe)
        except WormError as error:
            self._failed(state, {index: storing}, error)
            if stripe is not None:  # the next attempt stores another one
                self.stripes.give_up(stripe)
            level = logging.DEBUG if storing.behind else logging.ERROR  # WriteBack logs it once
            log.log(level, "inode %d stripe %d could not be written: %s", state.inode, index, error.message)
        else:
            state.committed_stripe(stripe)
            self._flushed(state, index)
        finally:
            storing.ended.set()

    async def _store_deferred(
        self, state: InodeState, index: int, storing: StripeInFlight, deferral: Deferral
    ) -> types_pb2.Stripe | None:
        """Make a stripe durable. None: a delegated close has committed it, and is confirmed or lost."""
        durable = None
        try:
            durable = await self.merger.store(state, index, storing.dirty, deferral)
        except WormError as error:
            if not deferral.is_closed:
                raise
            log.error("inode %d stripe %d could not be flushed: %s", state.inode, index, error.message)
        finally:
            deferral.leave_close()
            self._flushes.end(deferral, durable)
        if not deferral.is_closed:
            return durable
        self._release(storing.dirty)
        await deferral.confirmed.wait()
        for stripe in filter(None, (deferral.stripe, durable)):
            self.stripes.give_up(stripe)  # nothing, if the file has it
        if not state.leases.open_count:
            self.stripes.done_with(state.inode)
        return None

    def _flushed(self, state: InodeState, index: int) -> None:
        """A stripe leaves `storing`: the map has all its bytes."""
        storing = state.storing.pop(index)
        self._release(storing.dirty)
        self._clean(state)
        storing.ended.set()

    def _failed(self, state: InodeState, begun: dict[int, StripeInFlight], error: WormError) -> None:
        """Note an error. Stripes that were only to be tidied have no dirty data, so nobody hears of it."""
        if isinstance(error, SessionExpiredError):  # the next write gets the lease again, and retries
            state.write_lease_ended()
        for index, storing in begun.items():
            if storing.dirty.end_bytes:
                storing.fail(error)
            else:
                if state.unanswered:  # the commit may be done: the next write must ask for `change`
                    state.leases.read_ended()
                self._flushed(state, index)

    async def stored(self, state: InodeState) -> None:
        """Wait until no stripe is on its way any more: each is committed, or failed."""
        _hurry(state.storing.values())
        for storing in list(state.storing.values()):
            await storing.ended.wait()

    # --- overlays and inline data -------------------------------------------------------------

    async def _store_overlay(self, state: InodeState, ranges: list[Range], keeps: bool, whole: bool) -> None:
        """`whole`: the overlay gets all data of its one range, and replaces what the range had."""
        begun = {each.index: state.storing[each.index] for each in ranges}
        overlay = None
        try:
            async with self._slots:
                overlay, patches = await self.merger.store_overlay(state, ranges, keeps=keeps, whole=whole)
            await self.commits.send(state, [overlay], [], patches, replaces_ranges=whole)
        except WormError as error:
            log.info("inode %d: an overlay could not be written: %s", state.inode, error.message)
            if overlay is not None:
                self.stripes.give_up(overlay)
            if isinstance(error, NotSupportedError | TooLargeError):  # an older master answers the latter
                self._overlays_from_s = trio.current_time() + OVERLAYS_PAUSE_S
                await self._store_without_overlay(state, begun, None)
            elif isinstance(error, NoSpaceError | TooFewDisksError):  # inline data needs none of these disks
                await self._store_without_overlay(state, begun, error)
            else:
                self._failed(state, begun, error)
        except trio.Cancelled:
            self._failed(state, begun, UnavailableError("the client ends"))
            raise
        else:
            state.committed_overlay(overlay, patches, replaces_ranges=whole)
            for index in begun:
                self._flushed(state, index)

    async def _store_without_overlay(
        self, state: InodeState, begun: dict[int, StripeInFlight], no_stripes: WormError | None
    ) -> None:
        """Plan the flush of these ranges again. `no_stripes`: why a stripe would fail, too."""
        for index in [index for index, storing in begun.items() if not storing.dirty.end_bytes]:
            del begun[index]
            self._flushed(state, index)
        if not begun:
            return
        try:
            await self._maps.have_map(state, min(begun))
        except WormError as error:
            self._failed(state, begun, error)
            return
        dirty = {index: storing.dirty for index, storing in begun.items()}
        plan = plan_flush(state, dirty, Reason.COMMIT, self._conditions(state)._replace(has_overlays=False))
        if no_stripes is None:
            self._start(state, plan, Reason.COMMIT)
        else:
            self._failed(state, {each.index: begun[each.index] for each in plan.stripes}, no_stripes)
        await self._commit_behind(state, plan.inline)

    async def _commit_behind(self, state: InodeState, small: Sequence[Range]) -> None:
        try:
            await self._commit_inline(state, small)
        except WormError as error:
            log.debug("inode %d: %d small writes are not committed: %s", state.inode, len(small), error)

    async def _commit_inline(self, state: InodeState, small: Sequence[Range]) -> None:
        """Commit these ranges, which are in `storing`, as inline data."""
        pieces = [(each.index, piece) for each in small for piece in each.dirty.inline_pieces()]
        try:
            await self.commits.send_pieces(state, pieces)
        except BaseException as error:
            why = error if isinstance(error, WormError) else UnavailableError("the commit was cancelled")
            for each in small:
                state.storing[each.index].fail(why)
            raise
        for each in small:
            self._flushed(state, each.index)

    # --- flushes ------------------------------------------------------------------------------

    async def flush(self, state: InodeState, reason: Reason = Reason.COMMIT) -> None:
        """Commit all dirty bytes, under the lock. Raises the first error; failed bytes stay dirty."""
        self.take_back_failed(state)
        _hurry(state.storing.values())
        for index, earlier in list(state.storing.items()):
            if index in state.dirty:  # its earlier bytes must be committed first
                await earlier.ended.wait()
                self._take_back_failed(state, index)
        _, small = await self._begin(state, state.dirty, reason)
        if small:
            try:
                await self._commit_inline(state, small)  # in this task: most fsyncs need nothing else
            except BaseException:
                for each in small:
                    self._take_back_failed(state, each.index)
                raise
        waited = list(state.storing.values())
        for storing in waited:
            await storing.ended.wait()
        if any(storing.behind and storing.error is not None for storing in waited):
            await self.flush(state, reason)  # a background attempt failed: this flush tries again
            return
        for storing in waited:
            if storing.error is not None:
                raise storing.error.copy() from storing.error
        self._clean(state)

    async def store_behind(self, state: InodeState, indexes: Sequence[int]) -> list[StripeInFlight]:
        """Start to flush these ranges in the background. Returns those that were started.

        The caller holds the lock and the write lease. Skips ranges that are already being stored.
        """
        chosen = [index for index in indexes if index in state.dirty and index not in state.storing]
        begun, small = await self._begin(state, chosen, Reason.WRITE_BACK)
        if small:
            self._nursery.start_soon(self._commit_behind, state, small)
        return begun

    async def _begin(
        self, state: InodeState, indexes: Iterable[int], reason: Reason
    ) -> tuple[list[StripeInFlight], list[Range]]:
        """Plan the flush of dirty ranges, and start to store its stripes and overlays.

        Returns what has entered `storing`, and the ranges for inline data, which the caller commits at once.
        """
        small: list[Range] = []
        begun: list[StripeInFlight] = []
        for _, found in groupby(sorted(indexes), page_of):
            dirty = {index: state.dirty[index] for index in found}
            await self._maps.have_map(state, min(dirty))
            plan = plan_flush(state, dirty, reason, self._conditions(state))
            joining = self._joining_flush(state, plan, reason)
            begun += self._freeze(state, chain(*plan.overlays, plan.stripes, plan.sparse), reason)
            self._start(state, plan, reason)
            small += plan.inline
            for index in joining:
                await self.store_deferred(state, index)
                _hurry([state.storing[index]])
        return begun + self._freeze(state, small, reason), small

    def _joining_flush(self, state: InodeState, plan: FlushPlan, reason: Reason) -> list[int]:
        """Take the stripes out of a plan that can share the flush of the disks with earlier stripes."""
        if reason is Reason.WRITE_BACK or not any(
            each.deferral and not each.deferral.written.is_set() for each in state.storing.values()
        ):
            return []
        joining = [each.index for each in plan.stripes if each.dirty.end_bytes]
        plan.stripes = [each for each in plan.stripes if not each.dirty.end_bytes]
        return joining

    def _freeze_range(
        self, state: InodeState, index: int, dirty: DirtyStripe, *, behind: bool
    ) -> StripeInFlight:
        """Close a range to further writes. It must get a task that ends it, before the next await."""
        dirty = state.dirty.pop(index, dirty)
        self.next_write.reclaim(dirty.buffer)
        storing = state.storing[index] = StripeInFlight(dirty, behind=behind)
        return storing

    def _freeze(self, state: InodeState, ranges: Iterable[Range], reason: Reason) -> list[StripeInFlight]:
        behind = reason is Reason.WRITE_BACK
        return [self._freeze_range(state, index, dirty, behind=behind) for index, dirty, _ in ranges]

    def _start(self, state: InodeState, plan: FlushPlan, reason: Reason) -> None:
        start = self._nursery.start_soon
        for ranges in plan.overlays:
            start(self._store_overlay, state, ranges, is_kept(state, ranges, reason), False)
        for each in plan.sparse:
            start(self._store_overlay, state, [each], False, True)
        for each in plan.stripes:
            keeps = is_kept(state, [each], reason)
            start(self._store_stripe, state, each.index, state.storing[each.index], keeps)

    def _conditions(self, state: InodeState) -> Conditions:
        return Conditions(
            self._options.overlay_min_bytes,
            has_overlays=trio.current_time() >= self._overlays_from_s,
            replaces_ranges=Feature.DENSE_OVERLAYS in self._peers.map.features,
            scatters_inline=not self._session.link.master_is_older,
            are_disks_slow=self.are_disks_slow,
            is_cached=lambda segment: self._reader.segments.in_memory(segment) is not None,
        )

    @property
    def are_disks_slow(self) -> bool:
        """See Conditions."""
        return bool(self._peers.spinning_disks) or self._slots.is_used

    def _clean(self, state: InodeState) -> None:
        """If no byte is dirty: the master's attributes are correct again, and the inode leaves `_held`."""
        if state.has_dirty:
            return
        state.mtime_ns = 0
        state.leases.all_flushed()
        state.turn.error = None
        self.commits.settled(state, *state.unanswered)
        self.let_go(state)

    def take_back_failed(self, state: InodeState) -> None:
        """Make stripes dirty again if storing them failed, under the lock. Newer writes stay on top."""
        for index in list(state.storing):
            self._take_back_failed(state, index)

    def _take_back_failed(self, state: InodeState, index: int) -> None:
        storing = state.storing.get(index)
        if storing is None or storing.error is None:
            return
        del state.storing[index]
        newer = state.dirty.get(index)
        dirty = state.dirty[index] = storing.dirty
        state.version += 1
        if newer is None:
            return
        if dirty.buffer is None and newer.buffer is not None:
            dirty.give_buffer(self._pool.acquire(state.stripe_size_bytes + STRIPE_SLACK_BYTES))
        for start, data in newer.spans():
            dirty.write(start, data)
        dirty.last_write = newer.last_write
        self._release(newer)

    def discard(self, state: InodeState, why: WormError) -> None:
        """Drop bytes that could not be written, after the last close of the file. Logs the loss.

        The caller holds the lock, and no stripe is being stored: a late commit would overwrite newer bytes.
        """
        if not state.has_dirty:
            return
        log.log(
            logging.DEBUG if self.is_repeatable else logging.ERROR,
            "data is lost: inode %d was closed with %s that could not be written: %s",
            state.inode,
            counted(len(state.dirty) + len(state.storing), "stripe"),
            why.message,
        )
        while state.dirty:
            self._release(state.dirty.popitem()[1])
        for index in [each for each, storing in state.storing.items() if storing.error is not None]:
            del state.storing[index]
        state.version += 1
        self._clean(state)
        state.adopt_attributes(state.attributes)
