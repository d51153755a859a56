"""Flushes and checks the stripes of files whose mount died right after their close.

A server that lost its power at the same moment may lack their chunks. Repair then rebuilds these.
"""

import logging
from contextlib import suppress

import trio

from wormfs.client.content.chunk_calls import flush_chunks
from wormfs.core.errors import WormError
from wormfs.core.types import ChunkKey
from wormfs.master.links import NodeLinks
from wormfs.master.unflushed_stripes import FLUSH_S, StripePlace, UnflushedStripes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.chunk_ids import id_from
from wormfs.rpc.methods import CHUNKS_CHECK_CHUNKS
from wormfs.rpc.v1 import chunk_pb2
from wormfs.system.worker import Worker
from wormfs.workers.repair import Repair

log = logging.getLogger(__name__)

CHECK_S = 10.0
AGAIN_S = 5.0
"""The pause before a disk that did not answer is asked again."""


class StripeChecks:
    """The worker for `UnflushedStripes`."""

    def __init__(self, machine: Machine, links: NodeLinks, repair: Repair, wanted: UnflushedStripes) -> None:
        self._machine = machine
        self._links = links
        self._repair = repair
        self._wanted = wanted
        self._checked: dict[StripePlace, set[int]] = {}  # the disks that have answered

    async def run(self) -> None:
        """Work until cancelled or no longer master."""
        worker = Worker("closed-files", "checks the last stripes of mounts that died", log)
        self._wanted.on_added = worker.wake
        await worker.run(self.look, AGAIN_S, at_once=True)

    async def look(self) -> None:
        """Do all that waits, as far as the disks answer."""
        await self._flush()
        silent: set[int] = set()
        for place in list(self._wanted.to_check):
            if await self._check(place, silent):
                del self._wanted.to_check[place], self._checked[place]
            await self._flush()  # commits wait for it

    async def _flush(self) -> None:
        async def flush(disk: int) -> None:
            with suppress(WormError):
                await flush_chunks(self._links.of_disk(disk), disk, (), timeout_s=FLUSH_S)

        wanted = self._wanted
        while due := wanted.to_flush:
            disks = due.disks & {each.number for each in self._machine.cluster.disks()}
            wanted.to_flush, wanted.flushing = None, due
            with trio.move_on_after(FLUSH_S):
                async with trio.open_nursery() as nursery:
                    for disk in disks:
                        nursery.start_soon(flush, disk)
            wanted.flushing = None
            due.tried.set()

    async def _check(self, place: StripePlace, silent: set[int]) -> bool:
        """False: a disk has not answered. It is added to `silent`."""
        checked = self._checked.setdefault(place, set())
        stripe = self._machine.content.stripe_by_id(place.inode, place.stripe_id, place.stripe_index)
        if stripe is None:
            return True
        for index, disk in enumerate(stripe.disks):
            if disk in checked or disk in silent:
                continue
            key = ChunkKey(place.inode, place.stripe_id, index)
            request = chunk_pb2.CheckChunksRequest(disk=disk, chunks=[id_from(key)], verify=True)
            try:
                peer = self._links.of_disk(disk)
                await flush_chunks(peer, disk, (), timeout_s=CHECK_S)
                reply = await peer.call(CHUNKS_CHECK_CHUNKS, request, timeout_s=CHECK_S)
            except WormError:
                silent.add(disk)
                continue
            checked.add(disk)
            if reply.message.damaged:
                self._repair.note_damaged(disk, key, place.stripe_index)
        return checked.issuperset(stripe.disks)
