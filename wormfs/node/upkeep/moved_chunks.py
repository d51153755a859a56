"""After a restore: lets files use chunks that a rebalance, a drain or repair moved after the backup.

A moved chunk keeps its name, and no name ever has two contents. So a sound chunk with the right name is the
right chunk, on whichever disk fsck finds it.
"""

import logging

from wormfs.core.errors import WormError
from wormfs.core.owners import chunk_key
from wormfs.core.records import FileStripe
from wormfs.metadata.master.machine import Machine
from wormfs.node.chunks.service import id_from
from wormfs.node.master.links import NodeLinks
from wormfs.node.master.service import MasterService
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

    async def adopt(self, each: FileStripe, index: int, disk: int) -> bool:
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
