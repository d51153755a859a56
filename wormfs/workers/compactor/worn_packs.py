"""Merges what files and snapshots still need of worn packs into new packs (docs/use/space.md).

The state reports each pack that loses an owner, so a round costs what was deleted or overwritten.

While full or offline disks leave no place for a new pack of full strength, only packs on the same disks are
merged, and the new pack goes onto these. It is as safe as they were, and each of the disks gains space, so
the nodes let it use their reserves.
"""

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import NamedTuple

import trio

from wormfs.client.master.pack_files import PackKind
from wormfs.core.content.relocation import is_worn, needed_runs
from wormfs.core.errors import NoSpaceError
from wormfs.core.features import Feature
from wormfs.core.model.patches import PACK_NUMBER, pack
from wormfs.core.model.records import Inode, Span, Stripe
from wormfs.core.shares.share_keys import newest_key
from wormfs.master.nodes import Nodes
from wormfs.master.placing import may_stay
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.internal import MERGE_PACKS
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import metadata_pb2, types_pb2
from wormfs.system.worker import Seconds, Worker, item, seconds_of
from wormfs.workers.compactor.rewriter import Batches, Finder, PackLoad, map_of, may_pack
from wormfs.workers.space_work import NOTED_MAX, SCAN_S, Connect, Shift, shift

log = logging.getLogger(__name__)

LOOK_S = 30.0
ROUNDS_MAX = 10
"""A pack is looked at after a round in which it lost no owner, and at the latest after so many rounds."""
SCANNED_AT_ONCE = 200
"""Packs of a scan in each round."""
URGENT_S = 5.0


class _Worn(NamedTuple):
    """A pack that is to be merged."""

    kind: PackKind
    owner: Inode  # a real one
    stripe: Stripe
    runs: list[Span]
    row_count: int  # of patches
    disks: frozenset[int] = frozenset()  # of the new pack; none: it is placed as any stripe is


@dataclass(slots=True)
class _Noted:
    """A pack that has lost an owner."""

    rounds: int = 0
    is_changing: bool = True


def _is_purging(state: SqliteState, stripe_id: int) -> bool:
    owners = state.content.owners(stripe_id, 1) if state.snapshots.deleted else ()
    return any(state.relocation.is_purging(owner.inode) for owner in owners)


def _if_worn(state: SqliteState, stripe_id: int) -> _Worn | None:
    note, owners = state.stripe_notes.pack(stripe_id), state.content.owners(stripe_id, 1)
    if note is None or not owners:
        return None
    (inode, stripe), uses = owners[0], state.relocation.pack_uses(stripe_id)
    row, runs = state.relocation.last_row(inode), needed_runs(uses or ())
    if row is None or not uses or not is_worn(stripe, runs) or stripe.length_bytes > row.stripe_size_bytes:
        return None
    if bool(stripe.encryption) != bool(newest_key(state, note.share)):
        return None
    k = state.policies.all[stripe.policy].k
    kind = PackKind(stripe.policy, note.share, k, row.stripe_size_bytes, bool(stripe.compressed_bytes))
    return _Worn(kind, row, stripe, runs, len(uses))


class Repacker(Finder):
    """The worker that gives back the space of removed and overwritten files in packs."""

    def __init__(self, machine: Machine, nodes: Nodes, master: MasterService, connect: Connect) -> None:
        super().__init__(machine, nodes, master, connect)
        self._watched: SqliteState | None = None
        self._noted: dict[int, _Noted] = {}  # by stripe id
        self._refused: dict[tuple[PackKind, frozenset[int]], NoSpaceError] = {}  # in this round
        self._scan_after: int | None = None  # a stripe id; None: no scan is under way
        self._scan_s = self._urgent_until_s = -inf
        self._worker = Worker("repacking", "merges packs of which much is garbage", log)

    def hurry(self) -> None:
        """Space is short: begin a round now, and do not rest for a while."""
        self._urgent_until_s = trio.current_time() + URGENT_S
        self._worker.wake()

    async def _rest(self, work: Shift) -> None:
        await work.rest(is_urgent=trio.current_time() < self._urgent_until_s)

    async def run(self, cold_s: Seconds) -> None:
        """Work until cancelled or no longer master. Rounds are no rarer than files get cold."""
        try:
            await self._worker.run(self.look, lambda: min(seconds_of(cold_s), LOOK_S))
        finally:
            if self._watched is not None and self._watched.stripe_notes.on_released == self._note:
                self._watched.stripe_notes.on_released = None

    def _note(self, stripe_id: int) -> None:
        if stripe_id in self._noted:
            self._noted[stripe_id].is_changing = True
        elif len(self._noted) < NOTED_MAX:
            self._noted[stripe_id] = _Noted()
        else:
            self._scan_s = -inf

    async def look(self) -> None:
        """One round. Does nothing until the feature `relocation` is enabled. Raises NoSpaceError."""
        machine = self._machine
        if not machine.cluster.has(Feature.RELOCATION) or not may_pack(machine, self._master):
            return
        if self._watched is not machine.keeper.state:
            self._watched, self._scan_s = machine.keeper.state, -inf
            self._watched.stripe_notes.on_released = self._note
        batches = Batches[_Worn]()
        self._refused.clear()
        async with shift(machine, self._connect) as work:
            for stripe_id in self._due():
                await self._rest(work)  # thousands of worn packs may be waiting
                if machine.read(partial(_is_purging, stripe_id=stripe_id)):
                    continue
                worn = machine.read(partial(_if_worn, stripe_id=stripe_id))
                if worn is None:
                    self._noted.pop(stripe_id, None)
                    continue
                if not self._has_place(worn):
                    worn = worn._replace(disks=frozenset(worn.stripe.disks))
                load = PackLoad(sum([run.length_bytes for run in worn.runs]), len(worn.runs), worn.row_count)
                if full := batches.add(worn.kind, worn, load, worn.disks):
                    await self._merge(full, work)
            for batch in batches.unfilled:
                await self._merge(batch, work)
        if self._refused:
            raise next(iter(self._refused.values()))

    def _has_place(self, worn: _Worn) -> bool:
        return self._has_disks(worn.kind.policy, is_encrypted=bool(worn.stripe.encryption))

    def _due(self) -> list[int]:
        """The packs to look at. They stay noted until that is done."""
        now_s = trio.current_time()
        if self._scan_after is None and now_s >= self._scan_s:
            self._scan_after, self._scan_s = 0, now_s + SCAN_S
        if (after := self._scan_after) is not None and len(self._noted) < NOTED_MAX:
            page = self._machine.read(lambda state: state.stripe_notes.packs_after(after, SCANNED_AT_ONCE))
            self._scan_after = page[-1] if len(page) == SCANNED_AT_ONCE else None
            self._noted = {each: _Noted(is_changing=False) for each in page} | self._noted
        due = [key for key, each in self._noted.items() if not each.is_changing or each.rounds >= ROUNDS_MAX]
        for each in self._noted.values():
            each.rounds, each.is_changing = each.rounds + 1, False
        return sorted(due)  # packs that were written together have files that are read together

    async def _merge(self, batch: list[_Worn], work: Shift) -> None:
        kind, disks, rewriter = batch[0].kind, batch[0].disks, self._rewriter(work)
        has_place = may_stay(self._nodes, batch[0].stripe) if disks else self._has_place(batch[0])
        if not has_place or (kind, disks) in self._refused:
            return
        read: list[_Worn] = []
        contents: list[bytes] = []

        async def commit(holder: int, stripe: types_pb2.Stripe, offsets: Sequence[int]) -> None:
            request = metadata_pb2.MergePacksRequest(holder=holder, share=kind.share, stripe=stripe)
            request.caller.SetInParent()
            places = iter(offsets)
            for worn in read:
                request.stripe_ids.append(worn.stripe.stripe_id)
                request.runs.append(pack([(*run, PACK_NUMBER, next(places)) for run in worn.runs]))
            await self._master.perform(MERGE_PACKS, request)

        with item(f"pack {batch[0].stripe.stripe_id}"):
            for worn in batch:
                shown = map_of(worn.owner, 0, [worn.stripe._replace(index=0)])
                if found := await rewriter.read(shown, worn.runs, partial(self._exists, worn)):
                    read.append(worn)
                    contents += found
                else:
                    del self._noted[worn.stripe.stripe_id]
            if read:
                replacing = kind._replace(replaces=read[0].stripe.stripe_id if disks else 0)
                try:  # the next round finds which of the packs are gone
                    await rewriter.store(replacing, read[0].owner.inode, contents, commit)
                except NoSpaceError as error:  # other disks may have space
                    self._refused[kind, disks] = error
        await self._rest(work)

    def _exists(self, worn: _Worn) -> bool:
        return self._machine.read(lambda state: state.stripe_notes.pack(worn.stripe.stripe_id)) is not None
