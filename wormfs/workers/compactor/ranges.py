"""Finds the cold ranges that waste space or lie in many pieces, and has them moved (docs/use/space.md).

The state reports each change of a file's content, so a round costs what was written. A scan finds what an
earlier master or release has left. core/layout/compaction.py decides what is worth a move.
"""

import logging
import threading
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from functools import partial
from math import inf
from typing import NamedTuple

import trio

from wormfs.core.content.compaction import read_page
from wormfs.core.features import Feature
from wormfs.core.layout.compaction import (
    Gain,
    MoveTarget,
    Page,
    RangeMove,
    contents_of,
    needs_a_look,
    plan,
    total,
)
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX, is_pack, overlay_index, page_of
from wormfs.core.model.records import Inode
from wormfs.core.shares.share_keys import newest_key
from wormfs.core.state import ContentChange
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.system.worker import Seconds, Worker, is_due, item, seconds_of
from wormfs.workers.compactor.rewriter import (
    Batches,
    Finder,
    PackLoad,
    Rewriter,
    may_pack,
    pack_kind,
    would_decrypt,
)
from wormfs.workers.space_work import NOTED_MAX, SCAN_S, Connect, Shift, shift

log = logging.getLogger(__name__)

SCANNED_AT_ONCE = 2000
_WHOLE_PAGE = -1
_SNAPSHOTS = 0
_Key = tuple[int, int]
"""An inode, and the index of a stripe."""


class _Place(NamedTuple):
    """A page of a file's map."""

    inode: int
    page: int


class _Small(NamedTuple):
    """A move that waits for others to share a pack with."""

    row: Inode
    move: RangeMove
    headers_bytes: int


async def planned_moves(page: Page, hot: Collection[int] = ()) -> list[RangeMove]:
    """What the rule wants for a page: moves of whole ranges, else of their patches alone."""
    for keeps_stripes in (False, True):
        contents = []
        for content in contents_of(page, hot, keeps_stripes=keeps_stripes):
            contents.append(content)
            await trio.lowlevel.checkpoint()
        if moves := plan(page, contents, keeps_stripes=keeps_stripes):
            return moves
    return []


class Compactor(Finder):
    """The worker that lets the space of files follow their live data."""

    def __init__(self, machine: Machine, nodes: Nodes, master: MasterService, connect: Connect) -> None:
        super().__init__(machine, nodes, master, connect)
        self._thread = threading.get_ident()
        self._watched: SqliteState | None = None
        self._watched_s = self._scan_s = -inf
        self._scan_after: _Key | None = None  # None: no scan is under way
        self._changed: dict[_Place, dict[int, float]] = {}  # when, by the index of the range
        # Pages that would gain if nothing were shared, by the inode that names the shared chunks.
        self._held = defaultdict[int, set[_Place]](set)
        self._snapshots: set[int] = set()
        self._takes_overlays = False

    async def run(self, after_s: Seconds) -> None:
        """Compact ranges that have not changed for `after_s`, until cancelled or no longer master."""
        worker = Worker("compaction", "rewrites cold ranges that waste space or lie in many pieces", log)
        try:
            self.watch()
            await worker.run(lambda: self.look(seconds_of(after_s)), lambda: seconds_of(after_s) / 2)
        finally:
            if self._watched is not None and self._watched.content.on_change == self._note:
                self._watched.content.on_change = None

    # --- finding --------------------------------------------------------------------------------

    def watch(self) -> None:
        """Have the state report changes. What it had before needs a scan."""
        if self._watched is not self._machine.keeper.state:
            self._watched, self._watched_s = self._machine.keeper.state, trio.current_time()
            self._watched.content.on_change, self._scan_s = self._note, -inf

    def _note(self, change: ContentChange) -> None:
        if threading.get_ident() != self._thread:  # a helper applies entries again, which were noted
            return
        row = change.inode
        for stripe in change.freed if self._held else ():
            self._look_again(self._held.pop(stripe.file or -1, ()))
        is_packed = row.allocated_bytes <= row.size_bytes and any(is_pack(s.index) for s in change.stripes)
        if is_packed or not row.allocated_bytes:
            return
        indexes = [each.index for each in change.patches]
        indexes += [s.index for s in change.stripes if s.index < OVERLAY_FIRST_INDEX and needs_a_look(s, b"")]
        for index in indexes:
            self._mark(_Place(row.inode, index // FILE_MAP_PAGE_DEFAULT), index, trio.current_time())
        for each in change.inline if self._changed else ():  # it brings no work, but keeps a range hot
            index = each.offset_bytes // row.stripe_size_bytes
            if (times := self._changed.get(_Place(row.inode, index // FILE_MAP_PAGE_DEFAULT))) is not None:
                times[index] = trio.current_time()

    def _mark(self, place: _Place, index: int, time_s: float) -> None:
        if place in self._changed or len(self._changed) < NOTED_MAX:
            self._changed.setdefault(place, {})[index] = time_s
        else:
            self._scan_s = -inf

    def _look_again(self, places: Iterable[_Place]) -> None:
        for place in places:
            self._mark(place, _WHOLE_PAGE, self._watched_s)  # every later change is known

    async def _find(self, work: Shift) -> None:
        """Note the pages that no change has reported."""
        snapshots = self._machine.read(
            lambda state: {*state.snapshots.by_number, *(each.number for each in state.snapshots.deleted)}
        )
        if self._snapshots - snapshots:
            self._look_again(self._held.pop(_SNAPSHOTS, ()))
        self._snapshots = snapshots
        takes = self._machine.cluster.has(Feature.DENSE_OVERLAYS) and may_pack(self._machine, self._master)
        if takes and not self._takes_overlays:  # sparse ranges had to stay so far
            self._scan_s = -inf
        self._takes_overlays = takes
        if self._scan_after is None and trio.current_time() >= self._scan_s:
            self._scan_after, self._scan_s = (0, 0), trio.current_time() + SCAN_S
            self._held.clear()
        while (after := self._scan_after) is not None and len(self._changed) < NOTED_MAX // 2:
            found, self._scan_after = self._machine.read(partial(_scanned, after=after))
            self._look_again([_Place(inode, page_of(index)) for inode, index in found])
            await work.rest()

    # --- moving ---------------------------------------------------------------------------------

    async def look(self, after_s: float = 0.0) -> None:
        """One round, for the ranges that have not changed for `after_s`.

        Raises UnavailableError, NoSpaceError.
        """
        self.watch()
        async with shift(self._machine, self._connect) as work:
            await self._find(work)
            rewriter, small = self._rewriter(work), Batches[_Small]()
            for place in sorted(self._changed):
                await trio.lowlevel.checkpoint()
                cold_s = trio.current_time() - after_s
                if min(self._changed[place].values()) <= cold_s and is_due(f"inode {place.inode}"):
                    with item(f"inode {place.inode}"):
                        await self._compact(place, cold_s, rewriter, small)
                    await work.rest()
            for parts in small.unfilled:
                with item(f"inode {parts[0].row.inode}"):
                    await _pack(parts, rewriter)
            for place in (
                [each for each in self._changed if each.inode in work.skipped] if work.skipped else ()
            ):
                del self._changed[place]  # the next scan tries again

    async def _compact(
        self, place: _Place, cold_s: float, rewriter: Rewriter, small: Batches[_Small]
    ) -> None:
        """A page stays noted until a look finds nothing to move in it."""
        machine, times = self._machine, self._changed[place]
        seen = {index: time_s for index, time_s in times.items() if time_s <= cold_s}
        hot = times.keys() - seen.keys()
        if found := machine.read(partial(_read, place=place)):
            row, page = found
            page = page._replace(takes_overlays=self._takes_overlays)
            if moves := await planned_moves(page, hot):
                is_encrypted = bool(machine.read(lambda state: newest_key(state, row.share)))
                if self._has_disks(row.policy, is_encrypted=is_encrypted):
                    await self._move(row, page, moves, rewriter, small)
                return
            if page.shared and await planned_moves(page._replace(shared=frozenset()), hot):
                self._hold(place, page)
        self._changed[place] = {index: time_s for index, time_s in times.items() if seen.get(index) != time_s}
        if not self._changed[place]:
            del self._changed[place]

    async def _move(
        self, row: Inode, page: Page, moves: Sequence[RangeMove], rewriter: Rewriter, small: Batches[_Small]
    ) -> None:
        for move in moves:
            if move.target is MoveTarget.PACK:
                kind = self._machine.read(lambda state: pack_kind(state, row))
                load = PackLoad(move.length_bytes, sum([len(each.spans) for each in move.contents]))
                await _pack(small.add(kind, _Small(row, move, page.headers_bytes), load), rewriter)
            else:
                await rewriter.move([(row, move)])

    def _hold(self, place: _Place, page: Page) -> None:
        stripes = [each for layers in page.ranges for each in (layers.stripe, *layers.overlays) if each]
        holders = {each.file for each in stripes if each.file and each.stripe_id in page.shared}
        for holder in holders | ({_SNAPSHOTS} if page.ranges[0].in_snapshot else set()):
            if max(len(self._held), len(self._held.get(holder, ()))) < NOTED_MAX:
                self._held[holder].add(place)


def _scanned(state: SqliteState, after: _Key) -> tuple[list[_Key], _Key | None]:
    return state.content.uneven_after(after, SCANNED_AT_ONCE)


def _read(state: SqliteState, place: _Place) -> tuple[Inode, Page] | None:
    row = state.inodes.get(place.inode)
    if row is None or not row.nlink or would_decrypt(state, row):
        return None
    if pack := state.content.stripe(row.inode, overlay_index(place.page)):
        state.stripe_notes.note_released(pack.stripe_id)  # the file may have cut off or punched its part
    return row, read_page(state, row, place.page)


async def _pack(parts: Sequence[_Small], rewriter: Rewriter) -> None:
    if parts and total([Gain(0, parts[0].headers_bytes), *(each.move.gain for each in parts)]).is_worth:
        await rewriter.move([(each.row, each.move) for each in parts])
