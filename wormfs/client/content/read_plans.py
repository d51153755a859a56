"""Reads that the data threads answer: they fetch and check the bytes, and give them to the kernel.

A plan counts as a reader of its file until it is collected here, so a recall waits for it. A plan that fails,
or has waited for `hedge_s`, has not answered: the mount then serves its request with a task.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple, NoReturn

import trio

from wormfs.client.content.file_reader import FileReader
from wormfs.client.content.inode_state import InodeState, MapSegment
from wormfs.client.content.read_ahead import Run
from wormfs.client.content.stripe_cache import Cached
from wormfs.client.content.stripe_reader import StripeReader
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.native import library
from wormfs.rpc.frames import timeout_ms_of
from wormfs.rpc.methods import CHUNKS_GET_CHUNK
from wormfs.rpc.native_link import start_threads
from wormfs.rpc.peer import Peer
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import types_pb2

COPIED_IN_LOOP_MAX_BYTES = 256 << 10
"""To copy so much to the kernel costs the event loop about as much as a plan, and the reader waits less."""
PLANS_MAX = 256
_GET_CHUNK = CHUNKS_GET_CHUNK.number

Ended = Callable[[int, int, float], None]
"""Gets a plan's request, the bytes of its answer or 0 if there was none, and its seconds."""


class Blocks(NamedTuple):
    """Whole checksum blocks of one chunk, and the connection to its node."""

    stripe: types_pb2.Stripe
    chunk: int
    start_bytes: int  # in the chunk
    end_bytes: int
    connection: StreamConnection


@dataclass(slots=True)
class _Plan:
    state: InodeState
    entered: int  # see InodeGate.enter_read
    length_bytes: int
    memory: object


@dataclass(slots=True)
class _Fetch(_Plan):
    blocks: Blocks
    peer: Peer
    request_id: int
    deadline_s: float
    entry: Cached
    run: Run
    segment: MapSegment


class ReadPlans:
    """The plans of one mount, by the kernel's number of their request. Unless it is open, it takes none."""

    def __init__(
        self, peers: PeerTable, stripes: StripeReader, reader: FileReader, options: ClientOptions
    ) -> None:
        self._peers = peers
        self._stripes = stripes
        self._reader = reader
        self._cache = reader.stripes.cache
        self._hedge_s = options.hedge_s
        self._native: library.Plans | None = None
        self._ended: Ended = lambda *_: None
        self._plans: dict[int, _Plan] = {}
        self._timer = trio.lowlevel.ParkingLot()
        reader.stripes.pool.is_lent = self._is_lent

    def __contains__(self, unique: int) -> bool:
        return unique in self._plans

    def _is_lent(self, buffer: bytearray) -> bool:
        return any(plan.memory is buffer for plan in self._plans.values())

    def answer(self, unique: int, state: InodeState, content: bytes | memoryview) -> bool:
        """Let the threads answer with bytes from the cache, if that is worth it."""
        if self._native is None or len(content) <= COPIED_IN_LOOP_MAX_BYTES or len(self._plans) >= PLANS_MAX:
            return False
        if not isinstance(content, memoryview):  # the pages of a hole's zeros do not exist yet: see `stop`
            return False
        self._native.answer(unique, content)
        self._plans[unique] = _Plan(
            state, state.gate.enter_read(state.map_version), len(content), content.obj
        )
        return True

    def fetch(self, unique: int, state: InodeState, run: Run, segment: MapSegment, blocks: Blocks) -> bool:
        """Let the threads fetch and cache blocks, and answer with the segment. False: they cannot."""
        if self._native is None or len(self._plans) >= PLANS_MAX:
            return False
        stripe, chunk, low, high, connection = blocks
        if (reserved := connection.reserve_call()) is None:
            return False
        (link, request_id), inode, disk = reserved, state.inode, stripe.disks[chunk]
        where = disk, stripe.file or inode, stripe.stripe_id, chunk, low, high - low
        timeout_ms = timeout_ms_of(self._hedge_s)
        frame = library.pack_get_frame(_GET_CHUNK, request_id, timeout_ms, *where, stripe.capability)
        _, length, _, at = segment
        data, start = library.new_buffer(high - low), at % stripe.chunk_length_bytes - low
        self._native.fetch(unique, link, request_id, frame, low, data, start, start + length)
        connection.meter.sent_bytes += len(frame)
        entry = self._reader.segments.keep(inode, stripe, at - start, data, trio.Event())
        peer, deadline_s = self._peers.peer_of_disk(disk), trio.current_time() + self._hedge_s
        entered = state.gate.enter_read(state.map_version)
        self._plans[unique] = _Fetch(
            state, entered, length, None, blocks, peer, request_id, deadline_s, entry, run, segment
        )
        if self._timer:
            self._timer.unpark()
        return True

    def collect(self) -> None:
        """Take the plans that have ended. Their bytes are in the cache afterwards."""
        while self._plans and self._native is not None and (taken := self._native.take()):
            unique, is_answered, received_bytes, took_s = taken
            plan = self._plans.pop(unique)
            plan.state.gate.leave_read(plan.entered)
            if isinstance(plan, _Fetch):
                self._cache.ended(plan.entry, has_failed=not received_bytes)
                if received_bytes:
                    plan.blocks.connection.meter.received_bytes += received_bytes
                    plan.peer.note_reply(plan.deadline_s - self._hedge_s + took_s)
                    self._reader.end(plan.state, plan.run, [plan.segment])
            self._ended(unique, plan.length_bytes if is_answered else 0, took_s)

    def before_tasks(self) -> None:
        """Call it after making plans, before other tasks run: these may wait for the end of a plan.

        Until then a success wakes nobody, and the next read collects it.
        """
        self.collect()
        if self._plans and self._native is not None:
            self._native.signal_ends()

    async def run(self, device: int, ended: Ended) -> NoReturn:
        """Take plans for this FUSE device until cancelled. Raises OSError if the threads cannot begin."""
        start_threads()
        self._native = native = library.Plans(device)
        self._ended = ended
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._keep_deadlines)
                while True:
                    await trio.lowlevel.wait_readable(native)
                    self.collect()
        finally:
            self.stop()

    def stop(self) -> None:
        """End all plans, and take no more. Then no thread uses the device.

        Call it before the process exits: the kernel fails a request if it must fault in a page of the answer
        from a thread that was just killed.
        """
        if self._native is not None:
            for fetch in self._fetches():
                fetch.blocks.connection.cancel_reserved(fetch.request_id)
            self._native.finish()
            self.collect()
            self._native = None

    def _fetches(self) -> list[_Fetch]:
        return [plan for plan in self._plans.values() if isinstance(plan, _Fetch)]

    async def _keep_deadlines(self) -> NoReturn:
        while True:
            self.collect()
            now_s, fetches = trio.current_time(), self._fetches()
            for fetch in fetches:
                if fetch.deadline_s <= now_s:
                    stripe, chunk, start_bytes, _, connection = fetch.blocks
                    connection.cancel_reserved(fetch.request_id)
                    self._stripes.note_overdue(stripe.stripe_id, chunk, start_bytes)
            next_s = next((fetch.deadline_s for fetch in fetches if fetch.deadline_s > now_s), None)
            await (self._timer.park() if next_s is None else trio.sleep_until(next_s))
