"""Turns a candidate into the moves that it allows, each with its gain (core/layout/compaction.py)."""

from collections.abc import Collection, Iterator, Sequence
from functools import partial
from itertools import groupby, pairwise

import trio

from wormfs.client.master.pack_files import PackKind
from wormfs.core.content import packs
from wormfs.core.content.compaction import layers_of, read_page
from wormfs.core.content.relocation import is_free, needed_runs, takes_overlay, takes_patches
from wormfs.core.features import Feature
from wormfs.core.layout import compaction
from wormfs.core.layout.compaction import MOVED_PIECES_MAX, Gain, MoveTarget, Page, RangeMove, length_of
from wormfs.core.layout.owners import is_in_snapshot, snapshot_shows
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import PACK_NUMBER, overlay_index, overlays_in, page_of
from wormfs.core.model.records import Inode, Span, Stripe
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.namespace.space_settings import OFF, settings_for
from wormfs.core.shares.share_keys import newest_key
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.workers.compactor.candidates import CandidateKind, CandidateQueue, MoveCandidate
from wormfs.workers.compactor.moves import (
    ContentMove,
    MoveOfFile,
    MoveOfInline,
    MoveOfPack,
    MoveOfRanges,
    PackLoad,
)
from wormfs.workers.space_work import Shift


def would_decrypt(state: SqliteState, row: Inode) -> bool:
    """Whether rewriting a file would decrypt it. Release 0.5.0 let encrypted files into plain shares."""
    is_plain = state.share_keys.all and not newest_key(state, row.share)
    return bool(is_plain) and state.content.has_encrypted(row.inode)


def may_pack(machine: Machine, master: MasterService) -> bool:
    """Whether the master may move bytes by itself: that must not be what prevents a downgrade.

    Not while old inline data gets its checksums: a move would make this replica's damage permanent.
    """
    if machine.keeper.identity.old_inline.are_left:
        return False
    return machine.cluster.has(Feature.PACKS) and master.formats.allows(Feature.PACKS)


def pack_kind(state: SqliteState, row: Inode) -> PackKind:
    """The kind of pack that takes bytes of a file."""
    k, compresses = state.policies.all[row.policy].k, settings_for(state, row).compression != OFF
    return PackKind(row.policy, row.share, k, row.stripe_size_bytes, compresses)


def _of_ranges(state: SqliteState, row: Inode, page: Page, moves: Sequence[RangeMove]) -> list[ContentMove]:
    kind, users, found = pack_kind(state, row), compaction.users_of(page), list[ContentMove]()
    for move in moves:
        load = PackLoad(move.length_bytes, sum([len(each.spans) for each in move.contents]))
        replaced = compaction.replaced_by(page, users, move, row.policy)
        found.append(MoveOfRanges(row, kind, move.target, load, move.gain, move, replaced=replaced))
    return found


async def _worthy(page: Page, hot: Collection[int]) -> list[RangeMove]:
    """What the rule wants for a page: moves of whole ranges, else of their patches alone."""
    for keeps_stripes in (False, True):
        contents = []
        for content in compaction.contents_of(page, hot, keeps_stripes=keeps_stripes):
            contents.append(content)
            await trio.lowlevel.checkpoint()
        if moves := compaction.plan(page, contents, keeps_stripes=keeps_stripes):
            return moves
    return []


async def moves_of_page(
    machine: Machine, row: Inode, page: Page, hot: Collection[int] = ()
) -> list[ContentMove]:
    """The moves that the rule wants for the ranges of a page that are not `hot`."""
    return machine.read(partial(_of_ranges, row=row, page=page, moves=await _worthy(page, hot)))


def forced_moves(
    state: SqliteState, row: Inode, indexes: Sequence[int], *, as_stripes: bool
) -> list[ContentMove]:
    """Moves that write some ranges of one page anew, whatever that gains."""
    page = read_page(state, row, page_of(indexes[0]))
    page = page._replace(takes_overlays=page.takes_overlays and not as_stripes)
    ranges = [each for each in layers_of(state, row, indexes) if each.stripe or each.patches or each.inline]
    moves = compaction.into_moves(page, [compaction.content_of(page, each) for each in ranges])
    forced = [each._replace(gain=Gain(forced_bytes=each.length_bytes)) for each in moves]
    return _of_ranges(state, row, page, forced)


class MovePlanner:
    """Plans for one pass."""

    def __init__(self, queue: CandidateQueue, work: Shift, *, can_wait: bool) -> None:
        """`can_wait`: neither a job nor the pressure of the write buffer asks for the inline data now."""
        self._queue = queue
        self._work = work
        self._machine = work.machine
        self._writers = work.master.leases.writers
        self._can_wait = can_wait
        self._is_blocked = False

    async def plan(self, candidate: MoveCandidate, cold_s: float) -> list[ContentMove] | None:
        """The moves of what has not changed since `cold_s`. None: a passing reason prevents them."""
        self._is_blocked = False
        match candidate.kind:
            case CandidateKind.INLINE:
                moves = await self._of_inline(candidate.number)
            case CandidateKind.PAGE:
                moves = await self._of_page(candidate, cold_s)
            case CandidateKind.PACK:
                moves = self._machine.read(partial(self._of_pack, stripe_id=candidate.number))
            case CandidateKind.FILE:
                moves = self._machine.read(partial(self._of_cold_file, inode=candidate.number, cold_s=cold_s))
        return None if self._is_blocked and not moves else moves

    async def _of_page(self, candidate: MoveCandidate, cold_s: float) -> list[ContentMove]:
        def read(state: SqliteState) -> tuple[Inode, Page] | None:
            row = state.inodes.get(candidate.number)
            if row is None or not row.nlink or would_decrypt(state, row):
                return None
            if pack := state.content.stripe(row.inode, overlay_index(candidate.page)):
                state.stripe_notes.note_released(pack.stripe_id)  # the file may have cut off its part
            return row, read_page(state, row, candidate.page)

        if (found := self._machine.read(read)) is None:
            return []
        (row, page), hot = found, self._queue.hot_ranges(candidate, cold_s)
        moves = await moves_of_page(self._machine, row, page, hot)
        if not moves and page.shared and await _worthy(page._replace(shared=frozenset()), hot):
            self._queue.hold(candidate, page)
        return moves

    # --- packs and small files ------------------------------------------------------------------

    def _of_pack(self, state: SqliteState, stripe_id: int) -> list[ContentMove]:
        note, owners = state.stripe_notes.pack(stripe_id), state.content.owners(stripe_id, 1)
        if note is None or not owners:
            return []
        inode, stripe = owners[0]
        if state.shares.all and (moves := self._leaving(state, stripe, only_foreign=True)):
            return moves
        row, uses = state.relocation.last_row(inode), state.relocation.pack_uses(stripe_id)
        if row is None or not uses or stripe.length_bytes > row.stripe_size_bytes:
            self._is_blocked = uses is None and bool(state.snapshots.deleted)
            return []
        runs, k = needed_runs(uses), state.policies.all[stripe.policy].k
        gain = Gain(stripe.length_bytes + compaction.headers_bytes(k), length_of(runs))
        if not gain.is_worth:
            return []
        if not state.features.has(Feature.RELOCATION):  # no merges yet, but its files can leave
            is_kept = any(each.snapshot for each in uses) or snapshot_shows(state, inode, stripe)
            if is_kept or not gain.pays_for_stripe(k):
                return []
            self._is_blocked = packs.is_weakened(self._work.nodes.views(), state.policies.all[stripe.policy])
            return [] if self._is_blocked else self._leaving(state, stripe)
        if bool(stripe.encryption) != bool(newest_key(state, note.share)):
            return []
        kind = PackKind(stripe.policy, note.share, k, row.stripe_size_bytes, bool(stripe.compressed_bytes))
        load = PackLoad(gain.written_bytes, len(runs), len(uses))
        return [MoveOfPack(row, kind, MoveTarget.PACK, load, gain, stripe, runs, replaced=stripe)]

    def _leaving(self, state: SqliteState, pack: Stripe, *, only_foreign: bool = False) -> list[ContentMove]:
        """Moves that take files out of a pack. `only_foreign`: those whose share must not read it."""
        moves: list[ContentMove] = []
        for inode, place in state.content.owners(pack.stripe_id):
            row = None if is_in_snapshot(inode) else state.inodes.get(inode)
            if row is None or (only_foreign and not packs.is_foreign(state, row, pack.stripe_id)):
                continue
            if would_decrypt(state, row):
                continue
            if packs.fits(state, row):
                moves.append(_of_file(state, row, Gain(forced_bytes=row.size_bytes)))
                continue
            first = page_of(place.index) * FILE_MAP_PAGE_DEFAULT
            patches = state.content.patches(inode, first, first + FILE_MAP_PAGE_DEFAULT)
            if indexes := [index for index, packed in patches.items() if PACK_NUMBER in overlays_in(packed)]:
                moves += forced_moves(state, row, indexes, as_stripes=False)
        return moves

    def _of_cold_file(self, state: SqliteState, inode: int, cold_s: float) -> list[ContentMove]:
        row = None if is_in_snapshot(inode) or inode in self._writers else state.inodes.get(inode)
        if row is None or not row.allocated_bytes or not self._may_leave(state, row):
            return []
        if (self._machine.now_ns() - row.ctime_ns) / 1e9 < trio.current_time() - cold_s:
            return []
        return self._whole(state, row) if packs.fits(state, row) and packs.gains(state, row) else []

    def _may_leave(self, state: SqliteState, row: Inode) -> bool:
        """A stripe without parity is less safe than the metadata, so only a job makes one."""
        policy = state.policies.all.get(row.policy)
        return policy is not None and (policy.m > 0 or self._work.is_job) and not would_decrypt(state, row)

    def _whole(self, state: SqliteState, row: Inode) -> list[ContentMove]:
        """The move of a file that fits into a pack, unless only a few inline bytes would gain."""
        inline_bytes = state.content.inline_bytes(row.inode, 0, row.size_bytes)
        stripe, pack = [state.content.stripe(row.inode, index) for index in (0, packs.PACK_INDEX)]
        own, k = stripe if packs.gains(state, row) else None, state.policies.all[row.policy].k
        frees_rest = not (stripe or (pack and snapshot_shows(state, row.inode, pack)))
        if own is None and not compaction.may_repack(inline_bytes, row.size_bytes, k, frees_rest=frees_rest):
            return []
        gain = compaction.inline_gain(inline_bytes, row.size_bytes, can_wait=self._can_wait)
        # Its new rows count as written, so a lone file does not trade its stripe for a pack.
        more = Gain(compaction.headers_bytes(own.k) if own else 0, packs.FILE_MIN_BYTES, row.size_bytes)
        return [_of_file(state, row, compaction.total([gain, more]))]

    # --- inline data ----------------------------------------------------------------------------

    async def _of_inline(self, inode: int) -> list[ContentMove]:
        plan, buffer = partial(self._of_inline_page, inode=inode), self._work.master.inline
        moves, next_bytes = self._machine.read(partial(plan, offset_bytes=0))
        while next_bytes is not None:
            listed_bytes = buffer.bytes_of(inode)
            await self._work.rest()
            self._is_blocked |= buffer.bytes_of(inode) != listed_bytes  # perhaps on a page that is planned
            more, next_bytes = self._machine.read(partial(plan, offset_bytes=next_bytes))
            moves += more
        return moves

    def _of_inline_page(
        self, state: SqliteState, inode: int, offset_bytes: int
    ) -> tuple[list[ContentMove], int | None]:
        """The moves on the page of the map that has this offset, and the next offset with inline data."""
        row, relocates = state.inodes.get(inode), state.features.has(Feature.RELOCATION)
        if row is None or (is_in_snapshot(inode) and not relocates):
            return [], None
        page_bytes = FILE_MAP_PAGE_DEFAULT * row.stripe_size_bytes
        start, moves = offset_bytes - offset_bytes % page_bytes, list[ContentMove]()
        end = start + page_bytes
        if not is_in_snapshot(inode):
            moves += self._of_spans(state, row, state.content.inline_spans(inode, start, end), relocates)
        elif state.relocation.is_purging(inode):
            self._is_blocked = True
        else:
            for number, spans in state.relocation.kept_inline(real_inode(inode), start, end):
                if shown := state.inodes.get(number):
                    moves += self._of_spans(state, shown, spans, relocates)
        is_last = end >= row.size_bytes and not is_in_snapshot(inode)
        return moves, None if is_last else state.content.next_listed(inode, end)

    def _of_spans(
        self, state: SqliteState, row: Inode, spans: list[Span], relocates: bool
    ) -> Iterator[ContentMove]:
        """The moves of inline ranges on one page."""
        if length_of(spans) < packs.FILE_MIN_BYTES or not self._may_leave(state, row):
            return
        is_written, size = row.inode in self._writers, row.stripe_size_bytes
        page = page_of(spans[0].offset_bytes // size)
        maps = state.relocation.showing(row.inode, [spans[0].offset_bytes])
        takes_pack = relocates and is_free(state, maps, overlay_index(page))
        may_be_whole = not (takes_pack or is_written or is_in_snapshot(row.inode)) and packs.fits(state, row)
        if may_be_whole and (whole := self._whole(state, row)):
            yield from whole
            return
        self._is_blocked |= is_written and not takes_pack
        if not relocates or not takes_overlay(state, maps, page):
            return
        ranges = []
        for index, found in groupby(spans, lambda span: span.offset_bytes // size):
            of_range = list(found)
            gaps = sum([one.end_bytes < other.offset_bytes for one, other in pairwise(of_range)])
            if takes_patches(state, maps, index, gaps + 1):  # else the file's writer will compact the range
                ranges.append(of_range)
        spans, kind = [span for each in ranges for span in each], pack_kind(state, row)
        # Many scattered writes will be compacted some day, and would then leave dead bytes in a pack.
        most_bytes = min(packs.file_max_bytes(size), size if len(ranges) == 1 else packs.FILE_MAX_BYTES)
        if takes_pack and length_of(spans) <= most_bytes and len(spans) <= MOVED_PIECES_MAX:
            if length_of(spans) >= packs.FILE_MIN_BYTES:
                yield _of_inline(row, kind, MoveTarget.PACK, spans, can_wait=self._can_wait)
            return
        # Overlays are read in tiny pieces, and their bytes are compressed when they are compacted.
        for taken in _into_overlays(ranges, size):
            move = _of_inline(
                row, kind._replace(compress=False), MoveTarget.OVERLAY, taken, can_wait=is_written
            )
            if move.gain.pays_for_stripe(kind.k):
                yield move


def _of_file(state: SqliteState, row: Inode, gain: Gain) -> ContentMove:
    return MoveOfFile(row, pack_kind(state, row), MoveTarget.PACK, PackLoad(row.size_bytes), gain)


def _of_inline(
    row: Inode, kind: PackKind, target: MoveTarget, spans: list[Span], *, can_wait: bool
) -> ContentMove:
    load = PackLoad(length_of(spans), len(spans))
    gain = compaction.inline_gain(load.length_bytes, load.length_bytes, can_wait=can_wait)
    return MoveOfInline(row, kind, target, load, gain, spans)


def _into_overlays(ranges: Sequence[list[Span]], size_bytes: int) -> Iterator[list[Span]]:
    taken: list[Span] = []
    for each in ranges:
        if taken and (
            len(taken) + len(each) > MOVED_PIECES_MAX or length_of(taken) + length_of(each) > size_bytes
        ):
            yield taken
            taken = []
        taken += each
    yield taken
