"""Sends closed files to the nodes that hold them until their pack is committed (node/chunks/held_files.py).

The master gets only their names. A file is *safe* when it would survive the mount's death: its holder has
answered, or the bytes have left this machine for a holder that has reserved memory for it. If a file does not
get safe, programs wait until the master has confirmed it. The mount keeps the bytes until then in any case.
"""

import logging
import secrets
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import count
from math import inf
from typing import Any

import trio

from wormfs.client.master.command_ranges import SplitRange
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.core.backoff import Backoff
from wormfs.core.content.packs import held_memory_bytes
from wormfs.core.errors import UnavailableError, WormError
from wormfs.core.features import Feature
from wormfs.core.limits import HELD_SECRET_BYTES, INLINE_MAX_BYTES, PACK_WAIT_S
from wormfs.rpc.cluster_map import master_of, trusted_nodes
from wormfs.rpc.frames import Buffer
from wormfs.rpc.methods import CHUNKS_HOLD_FILE, CHUNKS_RELEASE_FILES
from wormfs.rpc.peer import Peer
from wormfs.rpc.stream_client import CallReply, StreamConnection
from wormfs.rpc.v1 import chunk_pb2, metadata_pb2
from wormfs.system.machine import kernel_id, kernel_of

log = logging.getLogger(__name__)

TRUSTED_S = 1.0
"""For so long after a holder has reserved memory, `close` does not wait for its answer."""


class Holder:
    """One node, on a connection of its own: a `close` must not wait behind stripes."""

    def __init__(self, holders: HolderTable, number: int, disk: int) -> None:
        """`disk`: any of the node's."""
        self.holders = holders
        self.number = number
        self.node = holders.peers.peer_of_disk(disk)
        # Not in the data threads: `close` waits for the send, and the way through a thread halves its rate.
        self.link = Peer(self.node.addresses, holders.nursery, holders.options)
        self.link.meter = self.node.meter
        self._disk = disk
        self._trusted: StreamConnection | None = None
        self._trusted_until_s = self._avoided_until_s = -inf
        self._reserved_bytes = 0  # in its last answer
        self.unanswered_bytes = 0
        """The memory that the files on their way will take."""
        self._released: list[int] = []

    @property
    def is_avoided(self) -> bool:
        """Whether it has failed lately, or wants no more files."""
        return trio.current_time() < self._avoided_until_s

    def trusted(self) -> StreamConnection | None:
        """Its connection, if it will take all files that are on their way."""
        has_space = self.unanswered_bytes <= self._reserved_bytes
        return self._trusted if has_space and trio.current_time() < self._trusted_until_s else None

    def answered(self, reply: chunk_pb2.HoldFileReply) -> None:
        """It holds a file."""
        self._reserved_bytes = reply.reserved_bytes
        if reply.takes_more:
            self._trusted, self._trusted_until_s = self.link.ready, trio.current_time() + TRUSTED_S
        else:
            self._avoid()

    def _avoid(self) -> None:
        self._trusted, self._avoided_until_s = None, trio.current_time() + self.holders.options.suspect_s

    def failed(self, error: WormError) -> None:
        """A call has failed."""
        if not self.is_avoided:
            log.info("node %d gets no closed files for a while: %s", self.number, error.message)
        self._avoid()
        if not error.is_reply:
            self.link.disconnect()  # the calls behind this one need not wait
            self.holders.peers.probe_node_of(self._disk)

    def release(self, number: int) -> None:
        """Have a file dropped, together with others."""
        if not self._released:
            self.holders.nursery.start_soon(self._send_released)
        self._released.append(number)

    async def _send_released(self) -> None:
        request = chunk_pb2.ReleaseFilesRequest(secret=self.holders.secret, numbers=self._released)
        self._released = []
        with suppress(WormError):  # then they expire
            await self.link.call(CHUNKS_RELEASE_FILES, request, timeout_s=self.holders.options.chunk_write_s)


class Hold:
    """One file at its holder."""

    def __init__(self, holder: Holder, number: int, data: Buffer) -> None:
        self.holder = holder
        self.number = number
        self._data = data
        self._encrypted: list[bytes] = []  # the holder gets these instead
        self._taken_bytes = 0
        self._trusted: StreamConnection | None = None  # has its request, if the holder was trusted then
        self._waiters: list[trio.CancelScope] = []
        self._on_failure: Callable[[], None]
        self.ended = trio.Event()
        self.is_held = False
        """The holder has answered, and the file is not released."""
        self._is_released = False

    def take_bytes(self, command: metadata_pb2.OwnCommand, ranges: Iterable[SplitRange]) -> None:
        """Name the file's next ranges in a command, which lacks them."""
        held = command.held
        held.node, held.secret, held.number = self.holder.number, self.holder.holders.secret, self.number
        held.offset_bytes = self._taken_bytes
        for extent, data in ranges:
            held.extents.append(extent)
            held.lengths_bytes.append(len(data))
            self._taken_bytes += len(data)
            if extent.sealed_bytes:
                self._encrypted.append(data)

    @property
    def is_plain(self) -> bool:
        """Whether the holder gets the file's own bytes."""
        return not self._encrypted

    def send(self, on_failure: Callable[[], None]) -> None:
        """Send the bytes that were taken: at once, if the holder is trusted and the socket has space."""
        self._on_failure = on_failure
        holder, options = self.holder, self.holder.holders.options
        request = chunk_pb2.HoldFileRequest(secret=holder.holders.secret, number=self.number)
        data = self._data if self.is_plain else b"".join(self._encrypted)
        how: dict[str, Any] = {"timeout_s": options.straggler_s / 2, "longest_s": PACK_WAIT_S, "data": [data]}
        holder.unanswered_bytes += held_memory_bytes(self._taken_bytes)
        if (connection := holder.trusted()) is not None:
            with suppress(UnavailableError):  # nothing was sent
                if connection.start(CHUNKS_HOLD_FILE, request, self._end, **how):
                    self._trusted = connection if connection.flush() else None
                    return
        holder.link.start(CHUNKS_HOLD_FILE, request, self._end, **how)

    def _end(self, result: CallReply[chunk_pb2.HoldFileReply] | WormError) -> None:
        self.holder.unanswered_bytes -= held_memory_bytes(self._taken_bytes)
        if isinstance(result, WormError):
            self.holder.failed(result)
            self._on_failure()
        else:
            self.is_held = not self._is_released
            self.holder.answered(result.message)
        if self._is_released:
            self.holder.release(self.number)
        self.ended.set()
        for waiter in self._waiters:
            waiter.cancel()

    @property
    def is_safe(self) -> bool:
        """Whether the file would survive the mount's death, or needs no holder any more."""
        if self.is_held or self._is_released:
            return True
        connection = self._trusted
        if connection is None or self.ended.is_set() or connection.closed.is_set():
            return False
        return not connection.has_unsent and not connection.kernel_has_unsent

    async def wait_safe(self) -> bool:
        """Wait until `is_safe`. False: the holder has failed."""
        if self._trusted is not None and not self.ended.is_set():
            with trio.CancelScope() as waiter:  # the answer may come before later files have left
                self._waiters.append(waiter)
                if await self._trusted.wait_sent() and not self.ended.is_set():
                    return True
        await self.ended.wait()
        return self.is_safe

    def release(self) -> None:
        """The master has confirmed the file, or never will."""
        self._is_released, self.is_held = True, False
        if self.ended.is_set():
            self.holder.release(self.number)


async def all_safe(holds: Sequence[Hold]) -> bool:
    """Wait until these files are safe. False: one of them will not be."""
    for hold in holds:
        if not (hold.is_safe or await hold.wait_safe()):
            return False
    return True


class HolderTable:
    """Chooses the holders. The files of a pack share one, and the nodes take turns."""

    def __init__(self, peers: PeerTable, nursery: trio.Nursery, options: ClientOptions) -> None:
        self.peers = peers
        self.nursery = nursery
        self.options = options
        self.secret = secrets.randbits(8 * HELD_SECRET_BYTES).to_bytes(HELD_SECRET_BYTES)
        self.assembling = Backoff()
        """Of packs by their holders. A failure does not say which node is at fault."""
        self._holders: dict[Peer, Holder] = {}  # by the node's usual connection
        self._numbers = count(1)
        self._turns = count(self.secret[0])

    def hold_for(self, data: Buffer, neighbours: Iterable[Hold]) -> Hold | None:
        """None: the file's commands keep its bytes. `neighbours`: in its pack, the latest first."""
        is_allowed = self.options.holders and Feature.HELD_FILES in self.peers.map.features
        if len(data) <= INLINE_MAX_BYTES or not is_allowed:
            return None
        holder = next((each.holder for each in neighbours), None)
        if holder is None or holder.is_avoided:
            holder = self._next_holder()
        return None if holder is None else Hold(holder, next(self._numbers), data)

    def _next_holder(self) -> Holder | None:
        """The master only if no other node will do."""
        peers, master = self.peers, master_of(self.peers.map)
        # A node on this machine would die with it. That costs nothing more if the master is here, too.
        here = kernel_id() if kernel_of(master.machine_id) != kernel_id() else None
        nodes = {each.number for each in trusted_nodes(peers.map) if kernel_of(each.machine_id) != here}
        disks = [
            each for each in peers.map.disks if each.node in nodes and not peers.likely_down(each.number)
        ]
        usable = [
            (disk, holder) for disk in disks if not (holder := self._of(disk.node, disk.number)).is_avoided
        ]
        near = [(disk, holder) for disk, holder in usable if disk.number in peers.near_disks]
        holders = list(dict.fromkeys([holder for _, holder in near or usable]))
        holders = [each for each in holders if each.number != master.number] or holders
        return holders[next(self._turns) % len(holders)] if holders else None

    def _of(self, number: int, disk: int) -> Holder:
        node = self.peers.peer_of_disk(disk)
        if node not in self._holders:
            for former in self._holders.keys() - self.peers.all():  # its node has another address now
                self._holders.pop(former).link.disconnect()
            self._holders[node] = Holder(self, number, disk)
        return self._holders[node]
