"""Collects garbage: deletes chunks that no file needs, and frees orphans that no client uses.

A chunk is deleted only when the event that made it garbage is durable: else a crash could bring back a file
that needs the chunk. It is deleted a little later still, so that running reads with the old file map can end.
Then the deletion is logged; after a crash in between, the chunk is deleted again, which is harmless.

The catalog must have that event, too: else a rescue would look for the chunk, also for a file that nobody has
changed. Only a disk that is short of space gives up waiting for the catalog.
"""

import logging
from collections.abc import Callable
from functools import partial
from math import inf

import trio

from wormfs.core.errors import WormError
from wormfs.core.leases.table import LeaseTable
from wormfs.core.model.records import GarbageChunk
from wormfs.core.types import ChunkKey
from wormfs.core.wording import counted
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.chunk_ids import id_from
from wormfs.rpc.methods import CHUNKS_DELETE_CHUNKS
from wormfs.rpc.v1 import chunk_pb2
from wormfs.system.worker import Worker, is_due, item
from wormfs.workers.backup_retention import BackupRetention, why_no_space
from wormfs.workers.catalog import Catalog
from wormfs.workers.repair import Repair

log = logging.getLogger(__name__)

INTERVAL_S = 1.0
DELAY_S = 1.0
BATCH = 256
BATCHES_TOGETHER = 16
"""So many batches of a disk share one wait for the catalog, and so one write of it."""
CATALOG_WAIT_S = 60.0
"""A disk that is short of space waits so long for a catalog that reports no failure."""
SPINNING_PATIENCE_S = 5.0
"""A spinning disk waits so long for the catalog's regular write: an extra one costs each disk a flush."""
ORPHANS = 4096
"""How many inodes one question to the sessions may name."""
FREED_TOGETHER = 64
"""How many small orphans one entry frees. All requests wait for that."""
DELETE_TIMEOUT_S = 20.0
REPORTED_S = 5.0
"""Within this time, a disk has measured the space of deleted chunks, and its node has reported that."""


def opens_are_known(leases: LeaseTable) -> bool:
    """True if every session that may come back has reported its open files.

    Sessions from before a restart report them when they resume. A session that was silent for longer than its
    lease ends the grace period, and may still resume until it is given up. A hard mount's session is kept far
    longer, but it must not keep the cluster from freeing space for so long.
    """
    overdue_s = trio.current_time() - leases.keep_s
    return not leases.in_grace and all(
        session.resumed or (session.keep_s and session.expired_s <= overdue_s)
        for session in leases.sessions.values()
    )


async def free_orphans(
    machine: Machine, master: MasterService, meanwhile: Callable[[], None] = lambda: None
) -> None:
    """Free every inode without a name that no client uses. Does nothing until all open files are known.

    `meanwhile`: is called once a second if this takes longer, as it does after the trash has given way.
    Raises UnavailableError, NoSpaceError, NotMasterError.
    """
    leases = master.leases
    if not opens_are_known(leases):
        return
    after, due_s = 0, trio.current_time() + INTERVAL_S
    while page := machine.garbage.orphans(after, ORPHANS):
        after = page[-1]
        closed = [inode for inode in page if not leases.is_open(inode)]
        await machine.log.confirm()  # replies that name them may still be held back
        used = await master.removed.find_used(closed) if closed else ()
        unused = [inode for inode in closed if inode not in used and is_due(f"inode {inode}")]
        for start in range(0, len(unused), FREED_TOGETHER):
            group = [inode for inode in unused[start : start + FREED_TOGETHER] if not leases.is_open(inode)]
            left = group  # if they fail together, each is tried by itself
            with item("a group of removed files"):
                left = list(machine.garbage.free_small_orphans(group))
            for inode in left:
                if leases.is_open(inode):
                    continue
                with item(f"inode {inode}"):
                    # A long file is cut in steps. An open in between must not keep the shortened file.
                    while not machine.garbage.free_orphan(inode):
                        await trio.lowlevel.checkpoint()
            if trio.current_time() >= due_s:
                meanwhile()
                due_s = trio.current_time() + INTERVAL_S
            await trio.lowlevel.checkpoint()
        await trio.lowlevel.checkpoint()


def drop_garbage_of_forgotten_disks(machine: Machine) -> None:
    """Drop the garbage of forgotten disks. It appears when a writer ends after its disk was forgotten.

    Raises UnavailableError, NoSpaceError, NotMasterError.
    """
    for disk in set(machine.garbage.disks()) - {each.number for each in machine.cluster.disks()}:
        while page := machine.garbage.page(disk, limit=BATCH):
            machine.garbage.collected(disk, [each.stripe_id for each in page])


class Collector:
    """Works in rounds, all disks side by side."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        links: NodeLinks,
        master: MasterService,
        repair: Repair,
        *,
        retention: BackupRetention | None = None,
        catalog: Catalog | None = None,
    ) -> None:
        """`retention`: keeps what the newest backup needs."""
        self._retention = retention
        self._catalog = catalog
        self._is_held = repair.comparison.holds  # a disk waits for its comparison with restored metadata
        self._copies = repair.mover.copies  # garbage that the mover is making, and may still use
        self._machine = machine
        self._nodes = nodes
        self._links = links
        self._master = master
        self._busy: set[int] = set()  # disks
        self._waiting: set[int] = set()  # those of them that wait for the catalog
        self._deleted_s = -inf  # when chunks were last deleted
        self._orphaned_s: dict[int, float] = {}  # since when a waiting writer has known of each closed orphan
        master.space_waits.is_collecting = self.is_collecting

    def is_collecting(self) -> bool:
        """Whether space is about to be freed, or not reported yet. Garbage that cannot go does not count."""
        machine, leases, now_s = self._machine, self._master.leases, trio.current_time()
        disks = filter(self._may_delete, machine.garbage.disks())
        if now_s < self._deleted_s + REPORTED_S or any(self._deletable(disk, 0) for disk in disks):
            return True
        removed = machine.garbage.orphans(0, BATCH) if opens_are_known(leases) else []
        # An orphan that stays is still used by a kernel, for a mapping perhaps.
        self._orphaned_s = {
            each: self._orphaned_s.get(each, now_s) for each in removed if not leases.is_open(each)
        }
        fresh = [inode for inode, since_s in self._orphaned_s.items() if now_s < since_s + REPORTED_S]
        rows = machine.read(lambda state: list(filter(None, map(state.inodes.get, fresh))))
        return any(row.is_file and row.allocated_bytes for row in rows)

    def _may_delete(self, disk: int) -> bool:
        return self._nodes.is_online(disk) and not self._is_held(disk)

    async def run(self) -> None:
        """Collect until cancelled."""
        if self._retention:
            await self._retention.load()
        worker = Worker(
            "collector",
            "frees removed files and deletes their chunks",
            log,
            progress=self._progress,
            level=logging.WARNING,
        )
        async with trio.open_nursery() as nursery:
            await worker.run(partial(self._round, nursery), INTERVAL_S)

    def _progress(self) -> str:
        if self._waiting:
            return f"waiting for the catalog on {counted(len(self._waiting), 'disk')}"
        return f"deleting on {counted(len(self._busy), 'disk')}" if self._busy else ""

    async def _round(self, nursery: trio.Nursery) -> None:
        try:
            await free_orphans(self._machine, self._master, partial(self._begin_deleting, nursery))
            drop_garbage_of_forgotten_disks(self._machine)
        finally:  # deleting chunks may be what gives the metadata space again
            self._begin_deleting(nursery)

    def _begin_deleting(self, nursery: trio.Nursery) -> None:
        for disk in self._machine.garbage.disks():
            if disk not in self._busy and self._may_delete(disk):
                self._busy.add(disk)
                nursery.start_soon(self._collect_if_due, disk)

    async def _collect_if_due(self, disk: int) -> None:
        try:
            if is_due(key := f"disk {disk}"):
                with item(key, passes=()):
                    await self._collect(disk)
        finally:
            self._busy.discard(disk)

    async def _collect(self, disk: int) -> None:
        try:
            # A pass must end although new garbage keeps coming: only the next one sees lower stripe ids.
            after, end = 0, self._machine.content.next_stripe_id
            while after < end and (due := await self._next_ids(disk, after)):
                await self._machine.log.wait_durable(sequence := self._machine.sequence)
                await self._wait_for_catalog(disk, sequence)
                # The rows are read again, because a backup may need some by now. The mover takes none of
                # them: it copies no chunk to a disk that has garbage of the stripe.
                last = max(due)
                while after < last and (found := self._deletable(disk, after)):
                    after = found[-1].stripe_id
                    await self._delete(disk, [each for each in found if each.stripe_id in due])
                after = last
        except WormError as error:
            log.info("garbage on disk %d stays for now: %s", disk, error.message)

    def _deletable(self, disk: int, after: int) -> list[GarbageChunk]:
        source = self._retention.deletable if self._retention else self._machine.garbage.page
        return source(disk, after, BATCH)

    async def _next_ids(self, disk: int, after: int) -> set[int]:
        """The stripe ids of the next batches of garbage."""
        due: set[int] = set()
        while len(due) < BATCHES_TOGETHER * BATCH and (found := self._deletable(disk, after)):
            after = found[-1].stripe_id
            due.update(each.stripe_id for each in found if (disk, each.stripe_id) not in self._copies)
            await trio.lowlevel.checkpoint()
        return due

    async def _wait_for_catalog(self, disk: int, sequence: int) -> None:
        catalog, now_s = self._catalog, trio.current_time()
        spins = any(each.number == disk and each.spins for each in self._nodes.map().disks)
        hurry_s, until_s = now_s + spins * SPINNING_PATIENCE_S, now_s + CATALOG_WAIT_S
        try:
            while catalog is not None and catalog.lacks(sequence):
                if trio.current_time() >= hurry_s:
                    catalog.hurry(sequence)
                is_stuck = catalog.is_failing or trio.current_time() >= until_s
                if is_stuck and why_no_space(self._machine, self._nodes, disk):
                    return
                self._waiting.add(disk)
                await trio.sleep(INTERVAL_S if is_stuck else INTERVAL_S / 10)
        finally:
            self._waiting.discard(disk)

    async def _delete(self, disk: int, page: list[GarbageChunk]) -> None:
        retention = self._retention
        if not page:
            return
        await trio.sleep(DELAY_S if len(page) < BATCH else DELAY_S / 4)
        if retention:
            await retention.before_deleting(disk, page)
        # Another master may have moved a chunk back to this disk while this process was suspended.
        await self._machine.log.confirm()
        request = chunk_pb2.DeleteChunksRequest(
            disk=disk, chunks=[id_from(ChunkKey(each.file, each.stripe_id, each.index)) for each in page]
        )
        reply = await self._links.of_disk(disk).call(
            CHUNKS_DELETE_CHUNKS, request, timeout_s=DELETE_TIMEOUT_S
        )
        failed = {chunk.stripe_id for chunk in reply.message.failed}
        done = [each.stripe_id for each in page if each.stripe_id not in failed]
        if retention:
            retention.deleted(disk, done)
        if done:
            self._deleted_s = trio.current_time()
            self._machine.garbage.collected(disk, done)
