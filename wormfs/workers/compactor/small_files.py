"""Finds cold small files that have a stripe of their own, and files in the packs of other shares.

See docs/use/space.md. A file moves into the new pack only if it has not changed meanwhile.
"""

import logging
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable, Iterable
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

import trio

from wormfs.client.master.pack_files import PackKind
from wormfs.core.content import packs
from wormfs.core.content.relocation import is_worn, needed_runs
from wormfs.core.errors import (
    UnavailableError,
    WormError,
)
from wormfs.core.features import Feature
from wormfs.core.layout.owners import is_in_snapshot, owners_of, snapshot_shows
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, NUMBER_MAX, ROOT_INODE
from wormfs.core.model.jobs import Job
from wormfs.core.model.patches import PACK_NUMBER, overlays_in, page_of
from wormfs.core.model.records import Inode, Stripe
from wormfs.master.capabilities import WorkQueue
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.system.worker import Seconds, Worker, item, seconds_of
from wormfs.workers.compactor.rewriter import Batches, Finder, PackLoad, may_pack, pack_kind, would_decrypt
from wormfs.workers.space_work import EndedError, FilesBelow, Shift, shift
from wormfs.workers.tally import JobTally

log = logging.getLogger(__name__)

LOOK_MAX_S = 12 * 3600.0
"""The master looks for cold files at least so often."""
MARKED_S = 0.2
"""How often it asks whether a new share is marked."""
_NEVER_NS, _ALWAYS_NS = -NUMBER_MAX, NUMBER_MAX


class _Candidate(NamedTuple):
    """A file that needs work."""

    row: Inode
    kind: PackKind
    must_leave: bool  # its pack
    to_compact: tuple[int, ...] = ()  # if no pack can take it: its stripes that have patches in such a pack


class _Chooser:
    """Finds the files that need work, during one pass."""

    def __init__(self, cold_ns: int, is_written: Callable[[int], bool]) -> None:
        """`cold_ns`: files that changed after this time are packed only to leave a worn pack."""
        self._cold_ns = cold_ns
        self._is_written = is_written
        self._dead: dict[int, bool] = {}  # by stripe id

    def choose(self, state: SqliteState, inodes: Iterable[int]) -> list[_Candidate]:
        files = [state.inodes.get(inode) for inode in inodes if not is_in_snapshot(inode)]
        rows = [row for row in files if row is not None and row.allocated_bytes]
        found = [self._look(state, row) for row in rows]
        return [each for each in found if each and not would_decrypt(state, each.row)]

    def _look(self, state: SqliteState, row: Inode) -> _Candidate | None:
        owned = packs.packs_of(state, row.inode) if state.stripe_notes.pack_count else []
        worn = [each for each in owned if self._is_worn(state, row, each)]
        if packs.fits(state, row):
            if not worn and not (self._is_due(state, row) and packs.gains(state, row)):
                return None
            return _Candidate(row, pack_kind(state, row), bool(worn))
        to_compact = [
            index
            for first in [page_of(each.index) * FILE_MAP_PAGE_DEFAULT for each in worn]
            for index, packed in state.content.patches(
                row.inode, first, first + FILE_MAP_PAGE_DEFAULT
            ).items()
            if PACK_NUMBER in overlays_in(packed)
        ]
        return _Candidate(row, pack_kind(state, row), True, tuple(to_compact)) if to_compact else None

    def _is_due(self, state: SqliteState, row: Inode) -> bool:
        """A pack without parity is less safe than the metadata, so only a job makes one."""
        may_move = state.policies.all[row.policy].m > 0 or self._cold_ns == _ALWAYS_NS
        return may_move and row.ctime_ns <= self._cold_ns and not self._is_written(row.inode)

    def _is_worn(self, state: SqliteState, row: Inode, stripe: Stripe) -> bool:
        if stripe.stripe_id not in self._dead:
            # With `relocation`, worn packs are merged by themselves. Only a job does not wait for that.
            is_ours = self._cold_ns == _ALWAYS_NS or not state.features.has(Feature.RELOCATION)
            uses = (state.relocation.pack_uses(stripe.stripe_id) if is_ours else None) or []
            is_kept = any(each.snapshot for each in uses) or snapshot_shows(state, row.inode, stripe)
            self._dead[stripe.stripe_id] = bool(uses) and not is_kept and is_worn(stripe, needed_runs(uses))
        return self._dead[stripe.stripe_id] or packs.is_foreign(state, row, stripe.stripe_id)


class Packer(Finder):
    """The worker that moves small files into packs."""

    def _chooser(self, cold_ns: int) -> _Chooser:
        return _Chooser(cold_ns, self._master.leases.writers.__contains__)

    async def _pack(
        self, files: AsyncIterable[list[int]], cold_ns: int, work: Shift, *, is_urgent: bool = False
    ) -> None:
        """Unless it `is_urgent`, a pack that would be less safe than usual raises UnavailableError."""
        chooser, batches = self._chooser(cold_ns), Batches[_Candidate]()
        async for inodes in files:
            for each in self._machine.read(partial(chooser.choose, inodes=inodes)):
                if each.to_compact:
                    with item(f"inode {each.row.inode}", passes=(WormError, EndedError)):
                        await self._rewriter(work).rewrite(each.row, each.to_compact)
                    work.advance(min(each.row.size_bytes, packs.FILE_MAX_BYTES))
                elif full := batches.add(each.kind, each, PackLoad(each.row.size_bytes)):
                    await self._write(full, work, is_urgent)
            await work.rest()
        for batch in batches.unfilled:
            # Long files here lie in the metadata.
            is_due = any(each.must_leave or each.row.size_bytes > packs.FILE_MAX_BYTES for each in batch)
            if is_due or len(batch) >= packs.FILES_MIN:
                await self._write(batch, work, is_urgent)

    async def _write(self, batch: list[_Candidate], work: Shift, is_urgent: bool) -> None:
        self._master.formats.require(Feature.PACKS)
        kind, rows = batch[0].kind, {each.row.inode: each.row for each in batch}  # hard links come twice
        if not is_urgent and self._is_weakened(kind.policy):
            raise UnavailableError(
                "disks are offline or full, so packs would be weaker than policy "
                f"{self._machine.cluster.policies[kind.policy]}: bring disks back, or add some"
            )
        await self._rewriter(work).pack_files(kind, rows.values())
        work.advance(sum([row.size_bytes for row in rows.values()]))
        await work.rest()

    async def work(self, job: Job, tally: JobTally, goes_on: Callable[[], bool]) -> None:
        """Do a job: pack all small files below its path that nobody writes now, however new they are."""
        top, chooser = job.inode or ROOT_INODE, self._chooser(_ALWAYS_NS)
        async with shift(self._machine, self._connect, tally, goes_on) as work:
            tally.left_bytes = 0
            async for inodes in FilesBelow(self._machine, top):
                wanted = self._machine.read(partial(chooser.choose, inodes=inodes))
                tally.left_bytes += sum([min(each.row.size_bytes, packs.FILE_MAX_BYTES) for each in wanted])
                await work.rest()
            await self._pack(FilesBelow(self._machine, top), _ALWAYS_NS, work)

    async def run(self, after_s: Seconds) -> None:
        """Work until cancelled or no longer master. Files are cold after `after_s`; 0: never."""
        foreign = self._master.foreign_packs
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve, "file-separation", foreign.files, self._separate_files)
            nursery.start_soon(self._serve, "share-separation", foreign.directories, self._separate_share)
            worker = Worker("packing", "packs small files that have become cold", log)
            await worker.run(
                lambda: self.look(seconds_of(after_s)),
                lambda: min(seconds_of(after_s) or LOOK_MAX_S, LOOK_MAX_S),
                share=0.5,
            )

    async def look(self, after_s: float) -> None:
        """Pack cold files. Does nothing until packs are enabled."""
        finds_worn = self._has_packs() and not self._machine.cluster.has(Feature.RELOCATION)
        if may_pack(self._machine, self._master) and (after_s or finds_worn):
            cold_ns = self._machine.now_ns() - int(after_s * 1e9) if after_s else _NEVER_NS
            async with shift(self._machine, self._connect, gently=True) as work:
                await self._pack(FilesBelow(self._machine, ROOT_INODE), cold_ns, work)

    def _has_packs(self) -> bool:
        return self._machine.read(lambda state: state.stripe_notes.pack_count > 0)

    async def _serve(
        self, name: str, waiting: WorkQueue, do: Callable[[int, Shift], Awaitable[None]]
    ) -> None:
        """Do the work for each inode that waits. After an error, the next request asks again."""

        async def do_all() -> None:
            async with shift(self._machine, self._connect) as work:
                while waiting:
                    await do(waiting.pop(), work)

        worker = Worker(
            name,
            "moves files out of the packs of other shares",
            log,
            level=logging.WARNING,
            failing="a share does not get its own packs now",
        )
        waiting.on_added = worker.wake
        await worker.run(do_all, at_once=bool(waiting))

    async def _separate_files(self, inode: int, work: Shift) -> None:
        """Move a file out of its foreign packs, with all other files of shares that are in them."""

        def neighbours(state: SqliteState) -> list[int]:
            row, owned = state.inodes.get(inode), packs.packs_of(state, inode)
            foreign = [each for each in owned if row and packs.is_foreign(state, row, each.stripe_id)]
            return sorted({owner.inode for each in foreign for owner in owners_of(state, inode, each)})

        async def files() -> AsyncGenerator[list[int], None]:
            yield self._machine.read(neighbours)

        async with aclosing(files()) as found:
            await self._pack(found, _NEVER_NS, work, is_urgent=True)

    async def _separate_share(self, directory: int, work: Shift) -> None:
        """Give a new share packs of its own, before its identities ask for them."""
        while self._has_packs():
            if not self._machine.read(lambda state: bool(state.shares.unmarked)):
                await self._pack(FilesBelow(self._machine, directory), _NEVER_NS, work, is_urgent=True)
                return
            await trio.sleep(MARKED_S)
