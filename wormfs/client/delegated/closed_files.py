"""Flushes the stripes of long files that were closed. See docs/design/delegated-operations.md."""

import logging
from collections import Counter
from collections.abc import Collection, Sequence
from math import inf

import trio

from wormfs.client.content.chunk_calls import flush_chunks, get_chunk
from wormfs.client.leases.lost_changes import LostChanges
from wormfs.client.master.pack_files import LongFile
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.core.errors import DeadlineError, WormError
from wormfs.core.features import Feature
from wormfs.rpc.v1 import types_pb2

log = logging.getLogger(__name__)


class ClosedStripes:
    """Implements StripeFlusher of client/master/delegated_commands.py."""

    def __init__(self, peers: PeerTable, losses: LostChanges, options: ClientOptions) -> None:
        self._peers = peers
        self._losses = losses
        self._options = options
        self._silent_until_s: dict[int, float] = {}  # a disk that hangs must not delay each stripe

    @property
    def are_allowed(self) -> bool:
        """Whether `close` may return before stripes are flushed.

        Not on a hard mount: after a long outage it may have to store a durable stripe again.
        """
        return not self._options.hard and Feature.LONG_DELEGATED in self._peers.map.features

    def outlives_server(self, stripe: types_pb2.Stripe) -> bool:
        """Whether a master that outlives this mount and one server can still read an unflushed stripe."""
        if not all(map(self._peers.knows_disk, stripe.disks)):
            return False
        counts = Counter(map(self._peers.topology.server_of_disk, stripe.disks))
        return len(self._peers.map.nodes) == 1 or max(counts.values()) <= stripe.m

    async def flush(self, files: Sequence[LongFile]) -> None:
        """Have the stripes of these files flushed or written again, and note the result in the files."""
        for file in files:
            for deferral in file.deferrals:
                deferral.hurry()
        for file in files:
            for stripe, deferral in zip(file.stripes, file.deferrals, strict=False):
                await deferral.ended.wait()
                if deferral.durable is None or deferral.durable.stripe_id != stripe.stripe_id:
                    file.failed[stripe.stripe_id] = deferral.durable
            for stripe in () if file.deferrals else file.stripes:  # those of the mount's last process
                if await self._durable_chunks(file.inode, stripe) < len(stripe.disks):
                    file.failed[stripe.stripe_id] = None
            file.is_tried = True

    async def check(self, file: LongFile, stripe_ids: Collection[int]) -> None:
        """The file has these stripes, whose flush has failed. Unless they are durable, fsync must fail."""
        for stripe in file.stripes:
            if stripe.stripe_id in stripe_ids:
                count = await self._durable_chunks(file.inode, stripe)
                if count < min(stripe.k + 1, len(stripe.disks)):
                    self._losses.add(frozenset((file.inode,)))
                    log.error(
                        "inode %d may be damaged: only %d of %d chunks of stripe %d are known to be durable",
                        file.inode,
                        count,
                        len(stripe.disks),
                        stripe.stripe_id,
                    )
                file.failed.pop(stripe.stripe_id, None)

    async def _durable_chunks(self, inode: int, stripe: types_pb2.Stripe) -> int:
        """Flush the disks of a stripe, and count the chunks that can be read afterwards."""
        sound, timeout_s = [], self._options.chunk_write_s

        async def read(index: int, disk: int) -> None:
            if trio.current_time() < self._silent_until_s.get(disk, -inf):
                return
            try:
                peer = self._peers.peer_of_disk(disk)
                await flush_chunks(peer, disk, (), timeout_s=timeout_s)
                out = memoryview(bytearray(stripe.chunk_length_bytes))
                await get_chunk(peer, inode, stripe, index, 0, out, timeout_s=timeout_s)
            except WormError as error:
                if isinstance(error, DeadlineError):
                    self._silent_until_s[disk] = trio.current_time() + timeout_s
            else:
                sound.append(index)

        async with trio.open_nursery() as nursery:
            for index, disk in enumerate(stripe.disks):
                nursery.start_soon(read, index, disk)
        return len(sound)
