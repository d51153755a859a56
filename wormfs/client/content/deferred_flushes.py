"""Lets the stripes of sequential writers share the flushes of their disks.

A node answers a deferred put with a ticket once its file system has the chunk. The tickets of many stripes go
into one FlushChunks for each disk. A stripe keeps its buffer until then, to be written again
if a flush fails.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import trio

from wormfs.client.content.chunk_calls import flush_chunks
from wormfs.client.master.pack_files import PackKind
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.core.errors import WormError
from wormfs.rpc.stream_client import Cancel, Done
from wormfs.rpc.v1 import types_pb2

LINGER_S = 0.8
"""A batch that is not full is flushed after this time. A moment later the nodes would flush it themselves."""
HURRIED_S = 0.1
"""A file for which somebody waits lets other such files catch up for at most this long."""
CLOSE_WAIT_S = 1.0
"""How long a stripe of a new file waits for a delegated close, before it is committed by itself."""
BATCH_STRIPES_MIN = 3
BATCH_STRIPES_MAX = 256


class Deferral:
    """One stripe, from its first put until its buffer is free."""

    def __init__(
        self,
        flushes: DeferredFlushes,
        inode: int,
        size_bytes: int,
        kind: PackKind | None,
        on_written: Callable[[], None],
    ) -> None:
        self.flushes = flushes
        self.inode = inode
        self.size_bytes = size_bytes
        self.kind = kind
        """Set while a delegated close may commit the stripe, or has done so."""
        self.written = trio.Event()
        self.stripe: types_pb2.Stripe | None = None
        """The stripe whose puts were all answered."""
        self.is_hurried = False
        self.is_closed = False
        """A delegated command names `stripe`."""
        self.durable: types_pb2.Stripe | None = None
        """That stripe or the one that replaces it, once `ended` is set. None: both have failed."""
        self.ended = trio.Event()
        self.confirmed = trio.Event()
        """The delegated command is confirmed, or lost."""
        self._decided = trio.Event()
        self._on_written = on_written

    @property
    def is_awaited(self) -> bool:
        """Whether an unconfirmed delegated command needs the stripe."""
        return self.is_closed and not self.confirmed.is_set()

    def note_written(self, stripe: types_pb2.Stripe | None) -> None:
        """The puts have ended; None: without success. Only the first call counts."""
        if not self.written.is_set():
            self.stripe = stripe
            self.written.set()
            self._on_written()

    def hurry(self) -> None:
        """Somebody waits for the stripe."""
        self.is_hurried = True
        self.leave_close()
        self.flushes.send_if_due()

    def leave_close(self) -> None:
        """Commit the stripe by itself, unless a delegated command names it already."""
        if not self.is_closed:
            self.kind = None
            self._decided.set()

    def close(self) -> None:
        """A delegated command names the stripe now."""
        self.is_closed = True
        self._decided.set()

    async def wait_for_close(self) -> None:
        """Return when `is_closed` is final."""
        if self.kind is not None:
            with trio.move_on_after(CLOSE_WAIT_S):
                await self._decided.wait()
            self.leave_close()


@dataclass(slots=True)
class FlushBatch:
    """The stripes that share one flush of each disk."""

    due: trio.CancelScope
    members: list[Deferral] = field(default_factory=list)
    size_bytes: int = 0
    tickets: defaultdict[int, list[int]] = field(default_factory=lambda: defaultdict(list))  # by disk
    sent: trio.Event = field(default_factory=trio.Event)
    results: dict[int, WormError | None] = field(default_factory=dict)  # of the flushes that have ended
    _watchers: defaultdict[int, dict[Done[None], None]] = field(default_factory=lambda: defaultdict(dict))

    def watch(self, disk: int, done: Done[None]) -> Cancel:
        """Tell `done` how the flush of a disk that gave tickets ends. If it has ended, that is at once."""
        watchers = self._watchers[disk]
        watchers[done] = None
        if disk in self.results:
            self.note_ended(disk, self.results[disk])
        return lambda: watchers.pop(done, None)

    def note_ended(self, disk: int, error: WormError | None) -> None:
        """The flush of a disk has ended."""
        self.results[disk], watchers = error, self._watchers[disk]
        while watchers:
            watchers.popitem()[0](error and error.copy())


class DeferredFlushes:
    """Collects tickets into batches. While one batch is flushed, writers may fill the next one."""

    def __init__(self, peers: PeerTable, nursery: trio.Nursery, options: ClientOptions) -> None:
        self._peers = peers
        self._nursery = nursery
        self._options = options
        self._open: dict[Deferral, None] = {}
        self._open_bytes = 0
        self._batch: FlushBatch | None = None
        self._flushing = 0  # batches
        self._freed = trio.lowlevel.ParkingLot()

    @property
    def _batch_bytes(self) -> int:
        # A flush takes a spinning disk as long as writing 1.7 MB, so there the batches are twice as long.
        return self._options.dirty_bytes * 3 // (2 if self._peers.spinning_disks else 4)

    def _is_full(self, count: int, size_bytes: int, batches: int = 1) -> bool:
        return count >= batches * BATCH_STRIPES_MAX or (
            count >= batches * BATCH_STRIPES_MIN and size_bytes >= batches * self._batch_bytes
        )

    @property
    def has_memory(self) -> bool:
        """Whether one more stripe may keep its buffer."""
        return not self._is_full(len(self._open), self._open_bytes, batches=2)

    async def wait_for_memory(self) -> None:
        """Wait for `has_memory`."""
        while not self.has_memory:
            for each in [] if self._flushing else [*self._open]:
                if each.written.is_set():
                    each.hurry()
            await self._freed.park()

    def begin(
        self, inode: int, size_bytes: int, kind: PackKind | None, on_written: Callable[[], None]
    ) -> Deferral:
        """Count a stripe, until `end`."""
        deferral = Deferral(self, inode, size_bytes, kind, on_written)
        self._open[deferral] = None
        self._open_bytes += size_bytes
        return deferral

    def end(self, deferral: Deferral, durable: types_pb2.Stripe | None) -> None:
        """The stripe needs its buffer no more."""
        deferral.note_written(None)
        deferral.durable = durable
        deferral.ended.set()
        self.forget(deferral)

    def forget(self, deferral: Deferral) -> None:
        """Let no writer wait for the memory of this stripe."""
        if deferral in self._open:
            del self._open[deferral]
            self._open_bytes -= deferral.size_bytes
            self._freed.unpark_all()
            self.send_if_due()

    async def join(self, deferral: Deferral, tickets: Mapping[int, int]) -> FlushBatch:
        """Add the tickets of a stripe, by disk, to the next batch. Returns when that is being flushed."""
        batch = self._batch
        if batch is None:
            batch = self._batch = FlushBatch(trio.CancelScope(deadline=trio.current_time() + LINGER_S))
            self._nursery.start_soon(self._flush, batch)
        batch.members.append(deferral)
        batch.size_bytes += deferral.size_bytes
        for disk, ticket in tickets.items():
            batch.tickets[disk].append(ticket)
        self.send_if_due()
        self._freed.unpark_all()  # a writer that waits for memory can hurry this stripe now
        await batch.sent.wait()
        return batch

    def send_if_due(self) -> None:
        """Flush the batch if it is full, or if it has all stripes for which somebody waits."""
        batch = self._batch
        if batch is None:
            return
        hurried = [each for each in batch.members if each.is_hurried]
        unwritten = [each for each in self._open if not each.written.is_set()]
        # Who waits for a stripe mostly waits for its whole file, so an earlier flush would only add one.
        is_wanted = bool({each.inode for each in hurried} - {each.inode for each in unwritten})
        if (
            self._is_full(len(batch.members), batch.size_bytes)
            or (is_wanted and not any(each.is_hurried for each in unwritten))
            or any(each.is_closed for each in hurried)  # later stripes may wait for the command of its close
        ):
            self._close(batch)
            batch.due.cancel()
        elif is_wanted:
            batch.due.deadline = min(batch.due.deadline, trio.current_time() + HURRIED_S)

    def _close(self, batch: FlushBatch) -> None:
        if self._batch is batch:
            self._batch = None
            self._flushing += 1

    async def _flush(self, batch: FlushBatch) -> None:
        with batch.due:
            await trio.sleep_forever()
        self._close(batch)
        batch.sent.set()
        async with trio.open_nursery() as nursery:
            for disk in batch.tickets:
                nursery.start_soon(self._flush_disk, batch, disk)
        self._flushing -= 1
        self._freed.unpark_all()

    async def _flush_disk(self, batch: FlushBatch, disk: int) -> None:
        try:
            peer = self._peers.peer_of_disk(disk)
            await flush_chunks(peer, disk, batch.tickets[disk], timeout_s=self._options.chunk_write_s)
        except WormError as error:
            batch.note_ended(disk, error)
        else:
            batch.note_ended(disk, None)
