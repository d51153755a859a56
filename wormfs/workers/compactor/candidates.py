"""The compactor's queue: the places that may have bytes to move.

The state reports its changes, so a round costs what was written or removed. A scan finds what an earlier
master or release has left, and what did not fit into the queue. New inline data is listed in
master/inline_buffer.py, because it counts towards that bound.
"""

import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from enum import StrEnum
from functools import partial
from math import inf
from typing import Any, NamedTuple

import trio

from wormfs.core.content import packs
from wormfs.core.layout.compaction import Page, needs_a_look
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX, is_pack, page_of
from wormfs.core.state import ContentChange
from wormfs.master.inline_buffer import InlineBuffer
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState

NOTED_MAX = 250_000
"""The queue holds so many candidates."""
SCANNED_AT_ONCE = 2000
_ALL_RANGES = -1
_SNAPSHOTS = 0


class CandidateKind(StrEnum):
    """What a candidate is. They are looked at in this order."""

    INLINE = "the inline data of inode"  # plus MADE_UP: what only snapshots keep of it
    PACK = "pack"
    PAGE = "the ranges of inode"  # on one page of its map
    FILE = "inode"  # a small file as a whole


class MoveCandidate(NamedTuple):
    """A place that may have bytes to move."""

    kind: CandidateKind
    number: int  # an inode, or the stripe id of a pack
    page: int = 0

    def __str__(self) -> str:
        return f"{self.kind} {self.number}"


_ScanStep = Callable[..., tuple[list[MoveCandidate], Any]]


class CandidateQueue:
    """A candidate stays here until a look finds nothing to move in it."""

    def __init__(self, machine: Machine, buffer: InlineBuffer) -> None:
        self._machine = machine
        self._buffer = buffer
        self._thread = threading.get_ident()
        self._watched: SqliteState | None = None
        self._watched_s = self._scanned_s = -inf
        self._scan: list[tuple[_ScanStep, Any]] = []  # the tables that are left, each with its position
        self._kinds: Collection[CandidateKind] = ()
        # When each has changed; for a page, by the index of the range.
        self._noted = {kind: dict[MoveCandidate, dict[int, float]]() for kind in CandidateKind}
        # Pages that would gain if nothing were shared, by the inode that names the shared chunks.
        self._held = defaultdict[int, set[MoveCandidate]](set)
        self._snapshots: set[int] = set()
        self.without_disks: set[MoveCandidate] = set()  # those whose last move found none

    def watch(self, kinds: Collection[CandidateKind]) -> None:
        """Have the state report changes. What it has had before needs a scan. No `kinds`: end the reports."""
        if (state := self._watched) is not None and state.content.on_change == self._note_change:
            state.content.on_change = state.content.on_inline = state.stripe_notes.on_released = None
        if kinds:
            if not self._kinds or state is not self._machine.keeper.state:
                state, self._watched_s = self._machine.keeper.state, trio.current_time()
            state.content.on_change, state.stripe_notes.on_released = self._note_change, self._note_released
            state.content.on_inline = self._buffer.note if CandidateKind.INLINE in kinds else None
        for kind in self._noted.keys() - kinds:
            self.without_disks.difference_update(self._noted[kind])
            self._noted[kind].clear()
        if CandidateKind.INLINE not in kinds:
            self._buffer.clear()
        self._watched, self._kinds, self._scanned_s = state, kinds, -inf

    def _note_released(self, stripe_id: int) -> None:
        if threading.get_ident() == self._thread:
            self._note(MoveCandidate(CandidateKind.PACK, stripe_id), trio.current_time())

    def _note_change(self, change: ContentChange) -> None:
        if threading.get_ident() != self._thread:  # a helper applies entries again, which were noted
            return
        row, pages, now_s = change.inode, self._noted[CandidateKind.PAGE], trio.current_time()
        for stripe in change.freed if self._held else ():
            self._find(self._held.pop(stripe.file or -1, ()))
        is_packed = row.allocated_bytes <= row.size_bytes and any(is_pack(s.index) for s in change.stripes)
        if is_packed or not row.allocated_bytes:
            return
        indexes = [each.index for each in change.patches]
        indexes += [s.index for s in change.stripes if s.index < OVERLAY_FIRST_INDEX and needs_a_look(s, b"")]
        for index in indexes:
            self._note(MoveCandidate(CandidateKind.PAGE, row.inode, page_of(index)), now_s, index)
        for each in change.inline if pages else ():  # it brings no work, but keeps a range hot
            index = each.offset_bytes // row.stripe_size_bytes
            if times := pages.get(MoveCandidate(CandidateKind.PAGE, row.inode, page_of(index))):
                times[index] = now_s

    def _note(self, candidate: MoveCandidate, time_s: float, index: int = _ALL_RANGES) -> None:
        noted = self._noted[candidate.kind]
        if candidate not in noted and self._count >= NOTED_MAX:
            self._scanned_s = -inf
        elif candidate.kind in self._kinds:
            times = noted.setdefault(candidate, {})
            times[index] = max(time_s, times.get(index, -inf))

    @property
    def _count(self) -> int:
        return sum(map(len, self._noted.values()))

    def _find(self, candidates: Iterable[MoveCandidate]) -> None:
        for each in candidates:  # a page may have changed just before the reports began
            self._note(each, self._watched_s if each.kind is CandidateKind.PAGE else -inf)

    def begin_scan(self, every_s: float) -> None:
        """Begin a scan if the last one began so long ago, or if something was not noted."""
        if not self._scan and (
            trio.current_time() >= self._scanned_s + every_s or self._buffer.has_overflowed
        ):
            self._scan = [(self._inline_after, 0), (_packs_after, 0), (_stripes_after, (0, 0))]
            self._scanned_s, self._buffer.has_overflowed = trio.current_time(), False
            self._held.clear()

    def scan(self) -> list[MoveCandidate] | None:
        """Note and return the next candidates of the scan. None: it is over, or the queue is too long."""
        if not self._scan or self._count >= NOTED_MAX // 2:
            return None
        step, after = self._scan[0]
        found, after = self._machine.read(partial(step, after=after))
        self._scan[:1] = [] if after is None else [(step, after)]
        self._find(found)
        return found

    def _inline_after(self, state: SqliteState, after: int) -> tuple[list[MoveCandidate], int | None]:
        inodes, last = state.content.inline_files(after, packs.FILE_MIN_BYTES, SCANNED_AT_ONCE)
        found = [
            MoveCandidate(CandidateKind.INLINE, each) for each in inodes if not self._buffer.bytes_of(each)
        ]
        return found + [MoveCandidate(CandidateKind.FILE, each) for each in inodes], last

    def hold(self, candidate: MoveCandidate, page: Page) -> None:
        """Note a page again when a file or a snapshot that shares its stripes lets go of them."""
        stripes = [each for layers in page.ranges for each in (layers.stripe, *layers.overlays) if each]
        holders = {each.file for each in stripes if each.file and each.stripe_id in page.shared}
        for holder in holders | ({_SNAPSHOTS} if page.ranges[0].in_snapshot else set()):
            if max(len(self._held), len(self._held.get(holder, ()))) < NOTED_MAX:
                self._held[holder].add(candidate)

    def note_snapshots(self, state: SqliteState) -> None:
        """Find out whether a snapshot has gone. The state does not report that."""
        snapshots = {*state.snapshots.by_number, *(each.number for each in state.snapshots.deleted)}
        if self._snapshots - snapshots:
            self._find(self._held.pop(_SNAPSHOTS, ()))
        self._snapshots = snapshots

    def of_kind(self, kind: CandidateKind) -> list[MoveCandidate]:
        """These candidates, due or not, in the order in which they have waited for a look."""
        return list(self._noted[kind])

    def is_due(self, candidate: MoveCandidate, cold_s: float) -> bool:
        """Whether a candidate, or one of its ranges, waits for a look and has not changed since `cold_s`."""
        times = self._noted[candidate.kind].get(candidate)
        return times is not None and min(times.values()) <= cold_s

    def hot_ranges(self, candidate: MoveCandidate, cold_s: float) -> dict[int, float]:
        """The ranges that have changed since `cold_s`."""
        times = self._noted[candidate.kind].get(candidate, {})
        return {index: time_s for index, time_s in times.items() if time_s > cold_s}

    def done(self, candidate: MoveCandidate, cold_s: float) -> None:
        """A look has seen all changes up to `cold_s`. Inline data that stays does not count any more."""
        hot, noted = self.hot_ranges(candidate, cold_s), self._noted[candidate.kind]
        noted.pop(candidate, None)
        self.without_disks.discard(candidate)
        if hot:
            noted[candidate] = hot
        if candidate.kind is CandidateKind.INLINE:
            self._buffer.forget(candidate.number)

    def postpone(self, candidate: MoveCandidate, cold_s: float, *, lacks_disks: bool = False) -> None:
        """As `done`, but it gets another look, as if it had changed now. A file waits for the next scan."""
        self.done(candidate, cold_s)
        if candidate.kind is not CandidateKind.FILE:
            self._note(candidate, trio.current_time())
        if lacks_disks and candidate in self._noted[candidate.kind]:
            self.without_disks.add(candidate)


def _packs_after(state: SqliteState, after: int) -> tuple[list[MoveCandidate], int | None]:
    found = state.stripe_notes.packs_after(after, SCANNED_AT_ONCE)
    return [MoveCandidate(CandidateKind.PACK, each) for each in found], max(found, default=None)


def _stripes_after(
    state: SqliteState, after: tuple[int, int]
) -> tuple[list[MoveCandidate], tuple[int, int] | None]:
    uneven, short, last = state.content.uneven_after(after, packs.FILE_MAX_BYTES, SCANNED_AT_ONCE)
    found = [MoveCandidate(CandidateKind.PAGE, inode, page_of(index)) for inode, index in uneven]
    return found + [MoveCandidate(CandidateKind.FILE, inode) for inode in short], last
