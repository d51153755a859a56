"""Counts what deleting a snapshot would free: the data of the undo records that no other snapshot shows.

The figure is without parity, as the free space that `df` shows. It is a little too high for small files that
share their bytes with clones, because a pack does not tell that.
"""

import logging
from collections import Counter
from collections.abc import Sequence
from functools import partial
from itertools import product
from typing import NamedTuple

import trio

from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import PACK_NUMBER, is_pack, page_of, unpack
from wormfs.core.model.records import Snapshot
from wormfs.core.model.snapshot_inodes import MADE_UP, number_in
from wormfs.master.pacer import Pacer
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.metadata.state.undo_records import EXTENTS, STRIPES, UndoTable
from wormfs.metadata.state.undo_scans import Key, records_before
from wormfs.system.worker import Worker

log = logging.getLogger(__name__)

PAGE = 100
WAIT_S = 3.0
"""A listing waits so long for new figures. Then it shows older ones, or none."""


class Freed(NamedTuple):
    """One count."""

    size_bytes: int
    counted_ns: int  # when it began


class SnapshotSpace:
    """Counts on demand, in the background: one snapshot may have millions of undo records."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._counts: dict[int, Freed] = {}  # by snapshot
        self._asked: dict[int, trio.Event] = {}  # the same, in the order of the requests
        self._worker = Worker("snapshot-space", "counts what deleting snapshots would free", log)

    async def of(self, numbers: Sequence[int]) -> dict[int, Freed]:
        """The newest figures of the snapshots with these numbers. Those without one yet are left out."""
        done = [self._asked.setdefault(each, trio.Event()) for each in numbers]
        self._worker.wake()
        with trio.move_on_after(WAIT_S):
            for event in done:
                await event.wait()
        return {each: self._counts[each] for each in numbers if each in self._counts}

    def forget(self, snapshot: Snapshot) -> None:
        """It is deleted."""
        self._counts.pop(snapshot.number, None)

    async def run(self) -> None:
        """Count until cancelled."""
        await self._worker.run(self._count_asked)

    async def _count_asked(self) -> None:
        pacer, snapshots = Pacer(self._machine), self._machine.keeper.identity.snapshots
        while self._asked:
            for number in list(self._asked):
                began_ns = self._machine.now_ns()
                companions = [each.number for each in snapshots.companions(number).values()]
                size_bytes = await freed_bytes(self._machine, pacer, number, *companions)
                if number in snapshots.by_number:
                    self._counts[number] = Freed(size_bytes, began_ns)
                self._asked.pop(number).set()


async def freed_bytes(machine: Machine, pacer: Pacer, *numbers: int) -> int:
    """For deleting the snapshots with these numbers. Changes that are made meanwhile may or may not count."""
    total_bytes, owners = 0, Counter[int]()
    for table, number in product((STRIPES, EXTENTS), numbers):
        last: Key | None = ()
        while last is not None:
            last, page_bytes = machine.read(
                partial(_page, table=table, number=number, last=last, owners=owners, gone=numbers)
            )
            total_bytes += page_bytes
            await pacer.rest_if_due()
    return total_bytes


def _page(
    state: SqliteState, table: UndoTable, number: int, last: Key, owners: Counter[int], gone: Sequence[int]
) -> tuple[Key | None, int]:
    page = records_before(state, table, range(number, number + 1), last, PAGE)
    older = state.kept.older_than(number, gone)
    own = [row for row in page if row[-1] is not None and not state.kept.heir(table, row[1:3], number, older)]
    sizes = [row[-1] if table is EXTENTS else _stripe_bytes(state, row, owners) for row in own]
    return page[-1] if len(page) == PAGE else None, sum(sizes)


def _stripe_bytes(state: SqliteState, record: Key, owners: Counter[int]) -> int:
    """`owners`: by stripe id, how many of its owners this snapshot would take along, if not yet all."""
    number, inode, index, kept_index = record
    stripe = state.content.stripe(inode + MADE_UP, kept_index)
    if stripe is None:
        return 0
    if is_pack(index) and state.stripe_notes.pack(stripe.stripe_id) is not None:  # repacking frees a part
        first = page_of(index) * FILE_MAP_PAGE_DEFAULT
        ranges = state.content.patches(number_in(number, inode), first, first + FILE_MAP_PAGE_DEFAULT)
        return sum(
            [length for each in ranges.values() for _, length, at, _ in unpack(each) if at == PACK_NUMBER]
        )
    owners[stripe.stripe_id] += 1
    if state.content.owner_count(stripe.stripe_id, owners[stripe.stripe_id] + 1) > owners[stripe.stripe_id]:
        return 0
    del owners[stripe.stripe_id]
    return stripe.compressed_bytes or stripe.length_bytes
