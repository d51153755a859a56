"""The most frequent requests of a receiver, which the target's master performs itself.

The receiver's client runs on the master's thread, too, and would more than double their cost. They are
performed under leases like any others, so the client's caches stay correct.
"""

from collections.abc import Sequence

from wormfs.client.content.pieces import PIECES_MAX
from wormfs.core.limits import INLINE_MAX_BYTES
from wormfs.core.shares.share_keys import newest_key
from wormfs.master.mirror_gate import as_receiver
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations import attributes, content, names
from wormfs.rpc.inline_ranges import new_inline_message
from wormfs.rpc.v1.filesystem_pb2 import LookupRequest, SetAttrRequest
from wormfs.rpc.v1.metadata_pb2 import CommitWriteRequest, FileTimes
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamBytes
from wormfs.rpc.v1.types_pb2 import Attributes


class DirectRequests:
    """Implements wormfs.fs.replication.writer.Shortcuts. Its methods raise WormError."""

    def __init__(self, machine: Machine, master: MasterService) -> None:
        self._machine = machine
        self._master = master

    async def look_up(self, parent: int, name: bytes) -> Attributes:
        """See the protocol."""
        with as_receiver():
            reply = await self._master.perform(names.LOOKUP, LookupRequest(parent=parent, name=name))
        return reply.attributes

    async def rewrite(
        self, found: Attributes, new: Attributes, pieces: Sequence[StreamBytes]
    ) -> Attributes | None:
        """See the protocol."""
        if not self._fits_inline(found, new, pieces):
            return None
        commit = CommitWriteRequest(
            inode=found.inode,
            extents=[new_inline_message(each.offset_bytes, each.data) for each in pieces],
            size_bytes=new.size_bytes,
            times=FileTimes(atime_ns=new.atime_ns, mtime_ns=new.mtime_ns),
        )
        with as_receiver():
            if found.size_bytes > new.size_bytes:
                cut = SetAttrRequest(inode=found.inode, size_bytes=new.size_bytes)
                await self._master.perform(attributes.SET_ATTR, cut)
            return (await self._master.perform(content.COMMIT_WRITE, commit)).attributes

    def _fits_inline(self, found: Attributes, new: Attributes, pieces: Sequence[StreamBytes]) -> bool:
        """Holes and encryption need the client. So does a full write buffer, which slows only clients."""
        return (
            new.size_bytes <= min(INLINE_MAX_BYTES, found.stripe_size_bytes)
            and len(pieces) <= PIECES_MAX
            and all(each.data and not each.zero_bytes for each in pieces)
            and not newest_key(self._machine.keeper.identity, found.share)
            and not self._master.inline.is_full
        )
