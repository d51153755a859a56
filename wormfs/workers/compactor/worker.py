"""The compactor: takes candidates from the queue, lets the rule decide, and has batches of moves carried out.

The same round runs in two tasks. One takes inline data and the other the rest, so that no long move holds up
the write buffer. Packs that a share must not read have tasks of their own, whose failures raise an alert.
"""

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from math import inf

import trio

from wormfs.core.content import packs
from wormfs.core.errors import NoSpaceError, UnavailableError
from wormfs.core.features import Feature
from wormfs.core.layout.compaction import MoveTarget
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.jobs import Job
from wormfs.core.wording import counted
from wormfs.master.capabilities import WorkQueue
from wormfs.master.placing import DiskSupply, disk_supply, may_stay
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.system.worker import Worker
from wormfs.workers.compactor.candidates import CandidateKind, CandidateQueue, MoveCandidate
from wormfs.workers.compactor.moves import ContentMove
from wormfs.workers.compactor.planner import MovePlanner, may_pack
from wormfs.workers.compactor.rewriter import MoveBatch, carry_out
from wormfs.workers.space_work import FilesBelow, Shift, SpaceWork
from wormfs.workers.tally import JobTally

log = logging.getLogger(__name__)

LOOK_S = 30.0
"""The longest pause between rounds, and the longest round. A pack is cold after this time."""
SCAN_S = 86400.0
WATCH_S = 1.0
"""How often to check that the state still reports its changes, and whether a new share's files are marked."""
RETRY_S = 10.0
URGENT_S = 5.0
Ages = Mapping[CandidateKind, float]
"""The kinds of candidates to look at, and for how long each must have been unchanged."""


class Compactor:
    """The worker that lets space follow the live data."""

    def __init__(self, space: SpaceWork) -> None:
        self._space = space
        self._machine, self._buffer = space.machine, space.master.inline
        self._queue = CandidateQueue(space.machine, self._buffer)
        self._watched: object = None
        self._urgent_until_s = -inf
        purpose = "rewrites what wastes space or lies in many pieces"
        self._worker = Worker("compaction", purpose, log, progress=self._waiting_text)
        self._drain = Worker("inline-packing", "moves inline data out of the metadata", log)

    def _waiting_text(self) -> str:
        count = len(self._queue.without_disks)
        return f"waits for space, or for offline disks, to move {counted(count, 'item')}" if count else ""

    def hurry(self) -> None:
        """Space is short: merge packs now, and do not rest for a while."""
        self._urgent_until_s = trio.current_time() + URGENT_S
        self._worker.wake()

    async def run(self, settings: Callable[[], Ages]) -> None:
        """Work until cancelled or no longer master. `settings`: the ages of all but packs; 0: never."""

        def pause_s() -> float:
            ages = settings()
            return min(LOOK_S, ages[CandidateKind.PAGE] / 2 or inf, ages[CandidateKind.FILE] or inf)

        async def compact() -> None:
            ages = {kind: age_s for kind, age_s in settings().items() if age_s}
            ages.pop(CandidateKind.INLINE, None)
            ages[CandidateKind.PACK] = 0.0 if trio.current_time() < self._urgent_until_s else pause_s()
            await self.look(ages, self._worker)

        async def drain() -> None:
            await self.look({CandidateKind.INLINE: settings()[CandidateKind.INLINE]}, self._drain)

        def drain_pause_s() -> float:
            return min(LOOK_S, settings()[CandidateKind.INLINE] or inf)

        self._buffer.on_pressure, foreign = self._drain.wake, self._space.master.foreign_packs
        watcher = Worker("inline-watch", "lets the metadata report its changes", log, level=logging.DEBUG)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(partial(watcher.run, at_once=True), self.watch, WATCH_S)
                nursery.start_soon(partial(self._drain.run, at_once=True), drain, drain_pause_s, RETRY_S)
                nursery.start_soon(self._separate, "file-separation", foreign.files)
                nursery.start_soon(self._separate, "share-separation", foreign.directories)
                await self._worker.run(compact, pause_s)
                nursery.cancel_scope.cancel()
        finally:
            self._queue.watch(())

    def watch(self) -> None:
        """Let the queue follow the present state. What could not move so far needs a scan."""
        machine, kinds = self._machine, set[CandidateKind]()
        if may_pack(machine, self._space.master):
            kinds = set(CandidateKind) - (set() if self._buffer.bound_bytes else {CandidateKind.INLINE})
        features = list(map(machine.cluster.has, (Feature.RELOCATION, Feature.DENSE_OVERLAYS)))
        if self._watched != (machine.keeper.state, kinds, features):
            self._watched = machine.keeper.state, kinds, features
            self._queue.watch(kinds)

    async def _separate(self, name: str, waiting: WorkQueue) -> None:
        """Move these files, or those below these directories, out of the packs of other shares."""
        read, is_new_share = self._machine.read, waiting is self._space.master.foreign_packs.directories

        async def separate() -> None:
            async with self._space.shift() as work:
                while waiting and not (is_new_share and read(lambda state: bool(state.shares.unmarked))):
                    top, one = waiting.pop(), _Pass(self._queue, work, {}, can_wait=False)
                    try:
                        async for inodes in FilesBelow(self._machine, top):
                            if not read(lambda state: state.stripe_notes.pack_count):
                                break
                            await one.take(read(partial(_foreign_packs, inodes=inodes)))
                            await work.rest_if_due()
                        await one.finish()
                    except UnavailableError, NoSpaceError:
                        waiting.add(top)
                        raise

        worker = Worker(name, "moves files out of the packs of other shares", log, level=logging.WARNING)
        waiting.on_added = worker.wake
        await worker.run(separate, WATCH_S, RETRY_S)

    async def look(self, ages: Ages, worker: Worker | None = None) -> None:
        """One round. That of a `worker` ends early when more urgent work may wait, and another one follows.

        Raises UnavailableError, NoSpaceError.
        """
        self.watch()
        buffer, drains = self._buffer, CandidateKind.INLINE in ages

        def is_urgent() -> bool:
            return buffer.is_half_full if drains else trio.current_time() < self._urgent_until_s

        if drains:
            buffer.note_drain(works=not self._drain.failures_in_a_row)
        try:
            async with self._space.shift(is_urgent=is_urgent) as work:
                while drains and buffer.bound_bytes and buffer.is_pressed:
                    await self._pass(ages, worker, work, can_wait=False)
                    await trio.lowlevel.checkpoint()
                await self._pass(ages, worker, work, can_wait=True)
        except Exception:
            if drains:
                buffer.note_drain(works=False)
                if worker and buffer.is_pressed:
                    worker.wake()
            raise

    async def _pass(self, ages: Ages, worker: Worker | None, work: Shift, *, can_wait: bool) -> None:
        """Unless it `can_wait`, it takes only what relieves the write buffer."""
        queue, one = self._queue, _Pass(self._queue, work, ages, can_wait=can_wait)
        if CandidateKind.INLINE in ages:
            listed = self._buffer.due(one.cold_s(CandidateKind.INLINE))
            await one.take([MoveCandidate(CandidateKind.INLINE, inode) for inode in listed])
        end_s = trio.current_time() + LOOK_S
        for each in self._queued(ages, scans=worker is not self._drain) if can_wait else ():
            await work.rest_if_due()
            is_pack = each is not None and each.kind is CandidateKind.PACK
            if worker and (trio.current_time() > end_s or (worker.is_woken and not is_pack)):
                worker.wake()
                break
            if each and each.kind in ages and queue.is_due(each, one.cold_s(each.kind)):
                await one.take([each])
            elif each and each.kind is CandidateKind.FILE:
                queue.done(each, inf)
        await one.finish()

    def _queued(self, ages: Ages, *, scans: bool) -> Iterator[MoveCandidate | None]:
        """What is in the queue, and then what the scan finds, with None between its steps."""
        queue = self._queue
        self._machine.read(queue.note_snapshots)
        for kind in CandidateKind:  # the files of an interrupted scan must leave the queue in any case
            yield from queue.of_kind(kind) if kind in ages or (scans and kind is CandidateKind.FILE) else ()
        if scans:  # only the scan finds that a small file has become cold
            queue.begin_scan(min(SCAN_S, ages.get(CandidateKind.FILE, inf)))
            while (found := queue.scan()) is not None:
                yield from (*found, None)

    async def work(self, job: Job, tally: JobTally, goes_on: Callable[[], bool]) -> None:
        """Do a job: pack the small files below its path that nobody writes, and merge their packs."""

        def candidates(state: SqliteState, inodes: list[int]) -> list[MoveCandidate]:
            owned = [each.stripe_id for inode in inodes for each in packs.packs_of(state, inode)]
            found = [MoveCandidate(CandidateKind.FILE, inode) for inode in inodes]
            return found + [MoveCandidate(CandidateKind.PACK, stripe_id) for stripe_id in owned]

        async with self._space.shift(tally, goes_on) as work:
            tally.left_bytes = 0
            for only_counts in (tally, None):
                one = _Pass(self._queue, work, {}, can_wait=False, only_counts=only_counts)
                async for inodes in FilesBelow(self._machine, job.inode or ROOT_INODE):
                    await one.take(self._machine.read(partial(candidates, inodes=inodes)))
                    await work.rest()
                await one.finish()


def _foreign_packs(state: SqliteState, inodes: Iterable[int]) -> list[MoveCandidate]:
    """The packs of these files that their share must not read."""
    return [
        MoveCandidate(CandidateKind.PACK, each.stripe_id)
        for row in filter(None, map(state.inodes.get, inodes))
        for each in packs.packs_of(state, row.inode)
        if packs.is_foreign(state, row, each.stripe_id)
    ]


class _Pass:
    """Plans candidates, collects their moves into batches, and has those carried out that the rule wants."""

    def __init__(
        self,
        queue: CandidateQueue,
        work: Shift,
        ages: Ages,
        *,
        can_wait: bool,
        only_counts: JobTally | None = None,
    ) -> None:
        self._queue = queue
        self._work = work
        self._cold_s = {kind: trio.current_time() - age_s for kind, age_s in ages.items()}
        self._can_wait = can_wait
        self._counted = only_counts
        self._supply = partial(disk_supply, work.machine, work.nodes)
        self._planner = MovePlanner(queue, work, can_wait=can_wait)
        self._seen: set[MoveCandidate] = set()  # a commit must not name the same ranges twice
        self._filling: dict[object, MoveBatch] = {}
        self._refused: dict[object, NoSpaceError] = {}

    def cold_s(self, kind: CandidateKind) -> float:
        return self._cold_s.get(kind, inf)

    async def take(self, candidates: Iterable[MoveCandidate]) -> None:
        for each in candidates:
            if each in self._seen:
                continue
            if each.kind is not CandidateKind.FILE:
                self._seen.add(each)
            moves, cold_s = None, self.cold_s(each.kind)
            try:
                with self._work.item(str(each)):
                    moves = await self._planner.plan(each, cold_s)
            finally:
                if not moves:
                    (self._queue.postpone if moves is None else self._queue.done)(each, cold_s)
            for move in moves or ():
                await self._add(each, move)
            await self._work.rest_if_due()

    async def _add(self, candidate: MoveCandidate, move: ContentMove) -> None:
        if self._counted is not None:
            self._counted.left_bytes += move.load.length_bytes
            return
        key: object = type(move), move.kind, bool(move.gain.forced_bytes)
        old, kind, nodes = move.replaced, move.kind, self._work.nodes
        if old and self._supply(kind.policy, kind.share) is not DiskSupply.SOUND and may_stay(nodes, old):
            # The bytes stay on these disks, and so are as safe as they were. The nodes lend their reserves.
            key, move.kind = (key, frozenset(old.disks)), kind._replace(replaces=old.stripe_id)
        if move.target is not MoveTarget.PACK:  # the planner has asked the rule
            await self._write(key, MoveBatch.of(candidate, move))
        elif (batch := self._filling.get(key)) is None or not batch.add(candidate, move):
            self._filling[key] = MoveBatch.of(candidate, move)
            if batch is not None and batch.is_worth:
                await self._write(key, batch)
            elif batch is not None:
                self._settle(batch, self._queue.done)

    async def finish(self) -> None:
        """Write the batches that are not full. One that is not worth a pack stays due, to wait for more."""
        for key, batch in self._filling.items():
            if batch.is_worth:
                await self._write(key, batch)
            elif not self._can_wait:
                self._settle(batch, self._queue.postpone)
        if self._refused:
            raise next(iter(self._refused.values()))

    async def _write(self, key: object, batch: MoveBatch) -> None:
        work, kind, buffer = self._work, batch.moves[0].kind, self._work.master.inline
        drains = any(each.kind is CandidateKind.INLINE for each in batch.candidates)
        is_forced = bool(batch.gain.forced_bytes)
        supply = DiskSupply.SOUND if kind.replaces else self._supply(kind.policy, kind.share)
        is_too_weak = supply is DiskSupply.WEAK and not (is_forced or (drains and not self._can_wait))
        if is_too_weak and work.is_job:
            raise UnavailableError(
                "disks are offline or full, so packs would be weaker than policy "
                f"{work.machine.cluster.policies[kind.policy]}: bring disks back, or add some"
            )
        if is_too_weak and drains:  # what counts stays: under pressure, it gets a weaker pack
            batch.candidates = {each: 0 for each in batch.candidates if not buffer.bytes_of(each.number)}
        must_try = work.is_job or (is_forced and not self._can_wait)  # somebody waits for the error
        waits = is_too_weak or (supply is DiskSupply.NONE and not must_try) or key in self._refused
        try:
            if not waits:
                with work.item(f"the move of {next(iter(batch.candidates))}"):
                    await carry_out(batch.moves, work)
                    if drains:
                        buffer.note_drain(works=True)
                work.advance(batch.load.length_bytes)
        except NoSpaceError as error:  # other disks may have space
            self._refused[key], waits = error, True
        finally:
            self._settle(batch, partial(self._queue.postpone, lacks_disks=waits))
        await work.rest()

    def _settle(self, batch: MoveBatch, settle: Callable[[MoveCandidate, float], None]) -> None:
        """What is lost waits for the next scan. A file whose inline data is gone needs no other look."""
        inodes = [each.number for each in batch.candidates if each.kind is CandidateKind.INLINE]
        left = self._work.machine.read(lambda state: set(filter(state.content.listed_bytes, inodes)))
        for each, inode in batch.candidates.items():
            is_drained = each.kind is CandidateKind.INLINE and each.number not in left
            is_done = is_drained or inode in self._work.skipped
            (self._queue.done if is_done else settle)(each, self.cold_s(each.kind))
