"""Packs small files into stripes that they share, and packs the files of worn packs anew (docs/use/space.md).

It takes no lease to read: a file moves into the new pack only if it has not changed meanwhile. A crash leaves
at most a stripe that is allocated to the session of this work, and that becomes garbage with the session.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import trio

from wormfs.client.filesystem import FileSystem
from wormfs.client.master.pack_files import PackKind
from wormfs.core.content import packs
from wormfs.core.errors import (
    DataLossError,
    NoKeyError,
    UnavailableError,
    WormError,
)
from wormfs.core.features import Feature
from wormfs.core.layout.owners import is_in_snapshot, owners_of
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, NUMBER_MAX, ROOT_INODE
from wormfs.core.model.jobs import Job
from wormfs.core.model.patches import PACK_NUMBER, overlays_in, page_of
from wormfs.core.model.records import Inode, Stripe
from wormfs.master.capabilities import WorkQueue
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.replies import map_reply
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import metadata_pb2
from wormfs.system.worker import Seconds, Worker, item, seconds_of
from wormfs.workers.rewriter import Rewriter, may_pack, pack_kind, would_decrypt
from wormfs.workers.space_work import Connect, FilesBelow, Shift, read_by_map, shift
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
    is_worn: bool  # it is in a pack that it should leave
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
            self._dead[stripe.stripe_id] = packs.is_mostly_dead(state, row.inode, stripe)
        return self._dead[stripe.stripe_id] or packs.is_foreign(state, row, stripe.stripe_id)


@dataclass(slots=True)
class _Group:
    """Files of one share, policy, stripe size and setting for compression that wait for their pack."""

    kind: PackKind
    rows: dict[int, Inode] = field(default_factory=dict)
    content_bytes: int = 0
    has_worn: bool = False

    def has_space(self, row: Inode) -> bool:
        return len(self.rows) < packs.FILES_MAX and packs.has_space(
            self.content_bytes, row.size_bytes, row.stripe_size_bytes, self.kind.k
        )

    def gains(self) -> bool:
        """Whether a pack is worth writing before it is full. Long files here lie in the metadata."""
        if self.has_worn or any(row.size_bytes > packs.FILE_MAX_BYTES for row in self.rows.values()):
            return True
        return len(self.rows) >= packs.FILES_MIN


class _Pass:
    """Collects files into packs, and writes these."""

    def __init__(
        self, machine: Machine, master: MasterService, work: Shift, nodes: Nodes, *, urgent: bool
    ) -> None:
        """Unless it is `urgent`, a pack that would be less safe than usual raises UnavailableError."""
        self._nodes = nodes
        self._urgent = urgent
        self._machine = machine
        self._master = master
        self._work = work
        self._groups: dict[PackKind, _Group] = {}

    async def take(self, wanted: Iterable[_Candidate]) -> None:
        """Add files. Writes the packs that become full."""
        for row, kind, is_worn, to_compact in wanted:
            if to_compact:
                with item(f"inode {row.inode}", passes=(WormError,)):
                    await self._compact(row, to_compact)
                continue
            if kind in self._groups and not self._groups[kind].has_space(row):
                await self._write(self._groups.pop(kind))
            group = self._groups.setdefault(kind, _Group(kind))
            group.content_bytes += 0 if row.inode in group.rows else row.size_bytes  # a hard link
            group.rows[row.inode] = row
            group.has_worn |= is_worn

    async def finish(self) -> None:
        """Write the packs that are not full, unless they would gain little."""
        while self._groups:
            _, group = self._groups.popitem()
            if group.gains():
                await self._write(group)

    async def _compact(self, row: Inode, indexes: tuple[int, ...]) -> None:
        await Rewriter(self._machine, self._nodes, self._master, self._work).rewrite(row, indexes)
        self._work.advance(min(row.size_bytes, packs.FILE_MAX_BYTES))

    async def _write(self, group: _Group) -> None:
        self._master.formats.require(Feature.PACKS)
        policy = self._machine.cluster.policies[group.kind.policy]
        if not self._urgent and packs.is_weakened(self._nodes.views(), policy):
            raise UnavailableError(
                f"disks are offline or full, so packs would be weaker than policy {policy}: "
                "bring disks back, or add some"
            )
        await pack_whole_files(self._machine, self._master, self._work, group.kind, list(group.rows.values()))
        self._work.advance(sum([row.size_bytes for row in group.rows.values()]))
        await self._work.rest()


async def pack_whole_files(
    machine: Machine, master: MasterService, work: Shift, kind: PackKind, rows: Sequence[Inode]
) -> None:
    """Put files that fit into one pack there, except those that change meanwhile or cannot be read."""
    fs = await work.client()
    contents = {}
    for row in rows:
        with item(f"inode {row.inode}", passes=(WormError,)):
            contents[row] = await _read(machine, work, row)
    contents = {row: data for row, data in contents.items() if data and _is_unchanged(machine, row)}
    if contents:
        with item(f"the pack for inode {next(iter(contents)).inode}", passes=(WormError,)):
            await _store(fs, master, kind, contents)


def _is_unchanged(machine: Machine, row: Inode) -> bool:
    now = machine.read(lambda state: state.inodes.get(row.inode))
    return now is not None and (now.change, now.share, now.policy) == (row.change, row.share, row.policy)


async def _read(machine: Machine, work: Shift, row: Inode) -> bytes:
    """The bytes of a file. None at all if it has changed, or if they are lost."""
    await trio.lowlevel.checkpoint()
    fs = await work.client()
    if not _is_unchanged(machine, row):
        return b""
    shown = machine.read(lambda state: map_reply(state, row))
    try:
        return await read_by_map(fs, shown)
    except (DataLossError, NoKeyError) as error:
        if shown.stripes == machine.read(lambda state: map_reply(state, row)).stripes:
            work.skip(row.inode, error.message)  # else the collector has deleted old chunks
        return b""


async def _store(fs: FileSystem, master: MasterService, kind: PackKind, contents: dict[Inode, bytes]) -> None:
    different = list(dict.fromkeys(contents.values()))
    stripe, offsets = await fs.pack_builder.write(kind, next(iter(contents)).inode, different)
    places = dict(zip(different, offsets, strict=True))
    request = metadata_pb2.PackFilesRequest(holder=fs.session.session_id, share=kind.share, stripe=stripe)
    for row, data in contents.items():
        request.files.add(inode=row.inode, change=row.change, offset_bytes=places[data])
    try:
        await master.pack_files(request)
    finally:
        fs.pack_builder.give_up(stripe)  # nothing, if files use it


class Packer:
    """The worker that moves small files into packs."""

    def __init__(self, machine: Machine, nodes: Nodes, master: MasterService, connect: Connect) -> None:
        self._machine = machine
        self._nodes = nodes
        self._master = master
        self._connect = connect

    def _chooser(self, cold_ns: int) -> _Chooser:
        return _Chooser(cold_ns, self._master.leases.writers.__contains__)

    async def work(self, job: Job, tally: JobTally, goes_on: Callable[[], bool]) -> None:
        """Do a job: pack all small files below its path that nobody writes now, however new they are."""
        top, chooser = job.inode or ROOT_INODE, self._chooser(_ALWAYS_NS)
        async with shift(self._machine, self._connect, tally, goes_on) as work:
            tally.left_bytes = 0
            async for inodes in FilesBelow(self._machine, top):
                wanted = self._machine.read(partial(chooser.choose, inodes=inodes))
                tally.left_bytes += sum([min(each.row.size_bytes, packs.FILE_MAX_BYTES) for each in wanted])
                await work.rest()
            await self._pack_below(top, chooser, work)

    async def _pack_below(self, top: int, chooser: _Chooser, work: Shift, *, urgent: bool = False) -> None:
        packing = _Pass(self._machine, self._master, work, self._nodes, urgent=urgent)
        async for inodes in FilesBelow(self._machine, top):
            await packing.take(self._machine.read(partial(chooser.choose, inodes=inodes)))
            await work.rest()
        await packing.finish()

    async def run(self, after_s: Seconds) -> None:
        """Work until cancelled or no longer master. Files are cold after `after_s`; 0: never."""
        foreign = self._master.foreign_packs
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve, "file-separation", foreign.files, self._separate_files)
            nursery.start_soon(self._serve, "share-separation", foreign.directories, self._separate_share)
            worker = Worker("packing", "packs cold files, and rewrites packs that are mostly garbage", log)
            await worker.run(
                lambda: self.look(seconds_of(after_s)),
                lambda: min(seconds_of(after_s) or LOOK_MAX_S, LOOK_MAX_S),
                share=0.5,
            )

    async def look(self, after_s: float) -> None:
        """Pack cold files, and those of worn packs. Does nothing until packs are enabled."""
        if may_pack(self._machine, self._master) and (after_s or self._has_packs()):
            cold_ns = self._machine.now_ns() - int(after_s * 1e9) if after_s else _NEVER_NS
            async with shift(self._machine, self._connect, gently=True) as work:
                await self._pack_below(ROOT_INODE, self._chooser(cold_ns), work)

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

        def choose(state: SqliteState) -> list[_Candidate]:
            row, owned = state.inodes.get(inode), packs.packs_of(state, inode)
            foreign = [each for each in owned if row and packs.is_foreign(state, row, each.stripe_id)]
            files = [owner.inode for each in foreign for owner in owners_of(state, inode, each)]
            return self._chooser(_NEVER_NS).choose(state, dict.fromkeys(files))

        packing = _Pass(self._machine, self._master, work, self._nodes, urgent=True)
        await packing.take(self._machine.read(choose))
        await packing.finish()

    async def _separate_share(self, directory: int, work: Shift) -> None:
        """Give a new share packs of its own, before its identities ask for them."""
        while self._has_packs():
            if not self._machine.read(lambda state: bool(state.shares.unmarked)):
                await self._pack_below(directory, self._chooser(_NEVER_NS), work, urgent=True)
                return
            await trio.sleep(MARKED_S)
