"""Finds the oldest files of the trash that hold bytes where writers lack space.

No index leads from a disk to the trash, so a pass reads the entries by age. It goes on where it stopped. What
it has passed over may help later, when chunks have moved or a snapshot is gone, so it begins anew at times.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Callable, Mapping
from functools import partial
from math import inf
from typing import NamedTuple

import trio

from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.records import Stripe
from wormfs.core.model.snapshot_inodes import number_in
from wormfs.core.model.trash import TrashRow
from wormfs.core.trash.keeping import INLINE, PAGE
from wormfs.master.pacer import Pacer
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState

AGAIN_PART = 16
"""Reading the same entries again takes one part in so many of the master's time at most."""
_FIRST = (-NUMBER_MAX, 0)


class Choice(NamedTuple):
    """Up to a page of entries, and by disk, or INLINE, about the bytes that dropping them frees."""

    numbers: list[int]
    freed: Counter[int]


class SpaceSearch:
    """One for each mastership."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._after: dict[int, tuple[int, int]] = {}  # by share, time and number of the last entry read
        self._sought: set[int] = set()  # the disks that this pass has looked for all along
        self._again_s = -inf

    async def choices(
        self, lacking: Callable[[], Mapping[int, int]], *, is_urgent: bool
    ) -> AsyncGenerator[Choice]:
        """Entries to drop, until `lacking` is empty or the trash has no more. Some choices are empty.

        `is_urgent`: a writer waits, so the entries that were never read come first.
        """
        if is_urgent:
            while choice := await self._next(lacking()):
                yield choice
        wanted = lacking()
        if wanted and (trio.current_time() >= self._again_s or (is_urgent and wanted.keys() - self._sought)):
            self._after, self._sought, self._again_s = {}, set(wanted), trio.current_time()
        while choice := await self._next(lacking()):
            yield choice

    async def _next(self, wanted: Mapping[int, int]) -> Choice | None:
        """From the share with the largest trash: one share's deletions do not push out those of others."""
        shares, pacer = dict(self._machine.keeper.identity.trash.shares), Pacer(self._machine)
        holding = [share for share in shares if shares[share].size_bytes] if wanted else []
        for share in sorted(holding, key=lambda share: -shares[share].size_bytes):
            if page := self._machine.read(partial(_page, share=share, after=self._after.get(share, _FIRST))):
                began_s = trio.current_time()
                self._sought &= wanted.keys()
                choice = await self._choose(page, wanted, pacer)
                self._again_s = max(self._again_s, began_s) + AGAIN_PART * (trio.current_time() - began_s)
                return choice
            await pacer.rest_if_due()
        return None

    async def _choose(self, page: list[TrashRow], wanted: Mapping[int, int], pacer: Pacer) -> Choice:
        numbers: list[int] = []
        freed = Counter[int]()
        for entry in page:
            held = await self._held(entry, pacer) if entry.size_bytes else Counter[int]()
            if not wanted.keys().isdisjoint(held):
                links = self._machine.read(partial(_links, inode=entry.inode))  # each keeps the file
                if numbers and len(numbers) + len(links) > PAGE:
                    break
                numbers += links
                freed.update(held)
            self._after[entry.share] = entry.deleted_ns, entry.number
            if any(freed[disk] >= wanted.get(disk, inf) for disk in held):
                break
        await trio.lowlevel.checkpoint()
        return Choice(numbers, freed)

    async def _held(self, entry: TrashRow, pacer: Pacer) -> Counter[int]:
        """By disk, or INLINE, the bytes of a file that no snapshot keeps."""
        shown = self._machine.read(partial(_in_snapshot, entry=entry))
        inline_bytes = self._machine.read(partial(_inline_bytes, inode=entry.inode, shown=shown))
        held, index = Counter({INLINE: inline_bytes}), 0
        while index < NUMBER_MAX:
            stripes, index = self._machine.read(
                partial(_stripes, inode=entry.inode, shown=shown, first=index)
            )
            for stripe in stripes:  # a small file has only a part of its pack
                length_bytes = min(stripe.chunk_length_bytes, -(-entry.size_bytes // stripe.k))
                held.update(dict.fromkeys(stripe.disks, length_bytes))
            await pacer.rest_if_due()
        return +held


def _page(state: SqliteState, share: int, after: tuple[int, int]) -> list[TrashRow]:
    return state.trash.deleted_after(share, after, PAGE)


def _links(state: SqliteState, inode: int) -> list[int]:
    return state.trash.numbers_of(inode, PAGE)


def _in_snapshot(state: SqliteState, entry: TrashRow) -> int:
    """The file's number in the last snapshot before its deletion; 0: that does not have it."""
    for snapshot in state.snapshots.showing(state.kept.share_of(entry.inode)):
        if entry.inode > snapshot.last_inode:
            break
        if snapshot.taken_ns <= entry.deleted_ns:
            has_it = state.kept.row_in(snapshot, entry.inode) is not None
            return number_in(snapshot.number, entry.inode) if has_it else 0
    return 0


def _inline_bytes(state: SqliteState, inode: int, shown: int) -> int:
    kept_bytes = state.content.inline_bytes(shown, 0, NUMBER_MAX) if shown else 0
    return state.content.inline_bytes(inode, 0, NUMBER_MAX) - kept_bytes


def _stripes(state: SqliteState, inode: int, shown: int, first: int) -> tuple[list[Stripe], int]:
    """Of a page of a file's stripes and overlays, those that `shown` lacks; and the index after the page."""
    page = list(state.content.stripes_from(inode, first, PAGE, NUMBER_MAX))
    end = page[-1].index + 1 if len(page) == PAGE else NUMBER_MAX
    kept = {each.stripe_id for each in state.content.stripes_from(shown, first, PAGE, end)} if shown else ()
    return [each for each in page if each.stripe_id not in kept], end
