"""After a restore: lets files use chunks that a rebalance, a drain or repair moved after the backup.

A moved chunk keeps its name, and no name ever has two contents. So a sound chunk with the right name is the
right chunk, on whichever disk fsck finds it. But a host can claim any chunk, and the true one would then be
collected. So a chunk on a hosted disk must pass the stripe's seal.
"""

import logging
from collections.abc import Sequence

from wormfs.core.errors import WormError
from wormfs.core.owners import chunk_key
from wormfs.core.records import FileStripe
from wormfs.metadata.master.machine import Machine
from wormfs.node.chunks.service import id_from
from wormfs.node.master.links import NodeLinks
from wormfs.node.master.service import MasterService
from wormfs.node.upkeep.stripe_copier import StripeCopier
from wormfs.rpc.methods import CHUNKS_CHECK_CHUNKS
from wormfs.rpc.v1 import chunk_pb2, metadata_pb2

_TIMEOUT_S = 10.0
log = logging.getLogger(__name__)


class MovedChunks:
    """See the module."""

    def __init__(self, machine: Machine, master: MasterService, links: NodeLinks) -> None:
        self._machine = machine
        self._master = master
        self._links = links

    async def adopt_all(self, each: FileStripe, places: Sequence[tuple[int, int]]) -> int:
        """`places`: index and disk of chunks that are listed elsewhere than the stripe says.

        Returns how many were adopted.
        """
        count = 0
        taken: dict[int, int] = {}
        for index, disk in sorted(places, key=lambda place: self._links.has_hosted(place[1:])):
            if index in taken:
                continue
            if self._links.has_hosted([disk]) and not await self._is_true(
                each, index, dict(places) | taken | {index: disk}
            ):
                continue
            if await self._adopt(each, index, disk):
                count, taken[index] = count + 1, disk
        return count

    async def _is_true(self, each: FileStripe, index: int, moved: dict[int, int]) -> bool:
        """`moved`: by index, the disks where chunks may be now."""
        inode, stripe = each
        if not stripe.seal:
            return False
        disks = tuple(moved.get(at, disk) for at, disk in enumerate(stripe.disks))
        copier = StripeCopier(self._links, self._machine.cluster.id, self._master.share_keys.key)
        try:
            found = await copier.read_true(inode, stripe._replace(disks=disks), ())
        except WormError as error:
            log.info("a chunk on disk %d is not adopted: %s", moved[index], error.message)
            return False
        return index not in (*found.forged, *found.unread)

    async def _adopt(self, each: FileStripe, index: int, disk: int) -> bool:
        """Have a stripe use its chunk `index` on `disk`, if every byte there is sound. True: done."""
        inode, stripe = each
        if self._machine.read(lambda state: state.garbage.has(disk, stripe.stripe_id)):
            return False  # the collector may delete the chunk right after the check
        key = chunk_key(inode, stripe, index)
        check = chunk_pb2.CheckChunksRequest(disk=disk, chunks=[id_from(key)], verify=True)
        request = metadata_pb2.MoveChunksRequest(
            inode=inode, index=stripe.index, stripe_id=stripe.stripe_id, found=True
        )
        request.moves.add(index=index, old_disk=stripe.disks[index], new_disk=disk)
        try:
            reply = await self._links.of_disk(disk).call(CHUNKS_CHECK_CHUNKS, check, timeout_s=_TIMEOUT_S)
            if reply.message.damaged:
                return False
            await self._master.move_chunks(request)
        except WormError as error:
            log.info("chunk %s on disk %d is not adopted: %s", key, disk, error.message)
            return False
        now = self._machine.content.stripe_by_id(key.file, stripe.stripe_id, stripe.index)
        return now is not None and now.disks[index] == disk
