"""The writes of one disk: which of them share a round, and which round is next.

Threads do the work (chunk_writer.py). A round makes chunks and deletes durable. A spinning disk has one round
at a time; on any other, small requests have their rounds beside the long ones. Another thread hands deferred
puts to the file system, so that they do not wait for a round. The data threads do that, too (native_puts.py).
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from typing import Final

import trio

from wormfs.core.errors import StaleError, UnavailableError, WormError
from wormfs.core.types import ChunkKey
from wormfs.native import library
from wormfs.store.chunk_reader import DIRECT_READ_MIN_BYTES
from wormfs.store.chunk_writer import ChunkWriter, Put, Removal
from wormfs.store.disk import Disk
from wormfs.store.disk_threads import DiskThreads
from wormfs.store.native_puts import NativePuts
from wormfs.store.put_queue import SHORT_BATCH_BYTES, PutQueue, QueuedPut, fail_hanging, offline_error
from wormfs.store.turns import Rank, Turns
from wormfs.store.unflushed import AGE_MAX_S, MAX_BYTES, Deferred, Unflushed
from wormfs.system.ticks import sleep_to_tick

LARGE_BYTES: Final = 2 << 20
"""Only rounds of this size count."""
PAUSE_S: Final = 0.25
"""A burst ends with such a pause."""
BURST_MAX_S: Final = 5.0
"""Nothing waits for an older burst, so deletes keep up with writers that never pause."""


_ROUND_MAX_BYTES: Final = 16 << 20
_SHARED_ROUND_BYTES: Final = 8 << 20
_SHARED_S: Final = 2.0
"""For so long after a short synced put, a spinning disk has shorter rounds: the next one waits less."""
_BULK_BYTES: Final = 128 << 10
"""A synced chunk of this length is mostly a pack of a bulk copy: its flush serves the copy's stripes, too."""
_NEXT_FILE_S: Final = 0.3
"""For so long after the flush of a stream, a spinning disk expects the writer's next file."""
_COLLECT_S: Final = AGE_MAX_S / 2
_CLOSE_S: Final = 1.0
_STOPPING: Final = "the node is stopping"
_RANKS_IN_ROUND: Final = {
    Rank.SMALL: (Rank.SMALL,),
    Rank.STREAM: (Rank.SMALL, Rank.STREAM),
    Rank.BACKGROUND: (Rank.BACKGROUND,),
}


class WriteBurst:
    """Lets deletes wait for the end of a burst of large writes: freeing blocks keeps a disk busy."""

    def __init__(self) -> None:
        self._began_s = self._last_s = -inf

    def wrote(self, size_bytes: int) -> None:
        """A round has ended."""
        if size_bytes >= LARGE_BYTES:
            now_s = trio.current_time()
            if now_s > self._last_s + PAUSE_S:
                self._began_s = now_s
            self._last_s = now_s

    async def wait(self) -> None:
        """Return when the burst is over or old: within BURST_MAX_S."""
        old_s = self._began_s + BURST_MAX_S
        while True:
            until_s = min(self._last_s + PAUSE_S, old_s)
            if until_s <= trio.current_time():
                return
            await trio.sleep_until(until_s)


@dataclass(slots=True, eq=False)
class _QueuedRemoval:
    removal: Removal
    since_s: float
    done: trio.Event = field(default_factory=trio.Event)


class WriteLane:
    """Puts, flushes and the syncs of deletes. They need run() to be running."""

    def __init__(self, disk: Disk, timeout_s: float) -> None:
        self.burst = WriteBurst()
        self._disk = disk
        self._writer = ChunkWriter(disk)
        self._synced = PutQueue(disk, timeout_s, 2)
        self._deferred = PutQueue(disk, timeout_s, 1)
        self._unflushed = Unflushed(disk)
        self._removals: list[_QueuedRemoval] = []
        self._closer = DiskThreads(1)
        self._turns = Turns()
        self._shared_until_s = self._streams_until_s = -inf
        self._has_stopped = False
        self._has_round_beside = False
        self._timeout_s = timeout_s
        self._nursery: trio.Nursery | None = None
        self._native: NativePuts | None = None

    def let_threads_write(
        self, server: library.ChunkServer, placed: Callable[[ChunkKey], None], *, defers: bool
    ) -> None:
        """See NativePuts. Without a free descriptor it does nothing: call it again."""
        if self._native is None and self._nursery is not None:
            with suppress(OSError):
                self._native = NativePuts(server, self._disk, self._unflushed, placed, defers=defers)
                self._nursery.start_soon(self._serve_threads, self._native)
                self._nursery.start_soon(self._watch_threads, self._native)

    def end_threads_puts(self) -> list[int]:
        """Returns the tickets of the puts that still wait for their answer."""
        tickets = self._native.end() if self._native else []
        self._synced.alarm.wake()
        return tickets

    def stop(self) -> None:
        """End run()."""
        if self._nursery is not None:
            self._nursery.cancel_scope.cancel()

    async def put(self, put: Put) -> int:
        """Returns the ticket of a deferred put, else 0. Raises as ChunkStore.put."""
        queued = QueuedPut(put, trio.current_time())
        if not put.is_deferred and put.rank is Rank.SMALL and put.length_bytes < DIRECT_READ_MIN_BYTES:
            self._shared_until_s = queued.since_s + _SHARED_S
        await (self._deferred if put.is_deferred else self._synced).wait_for(queued)
        if put.error is not None and not queued.ticket:  # with a ticket, the error is that of its flush
            raise put.error
        return queued.ticket

    async def flush(self, tickets: Sequence[int]) -> None:
        """Raises StaleError."""
        self._collect()
        self._unflushed.check(tickets)
        chunks = self._unflushed.ask(tickets, trio.current_time())
        self._synced.alarm.wake()
        for each in chunks:
            await each.done.wait()
            if each.put.error is not None:
                raise StaleError(f"{each.put.error.message}: write the chunks again")
        self._unflushed.check([*tickets, *(each.ticket for each in chunks)])

    async def sync_removal(self, removal: Removal) -> None:
        """Wait until deletes are durable, or `removal.error` says why they are not."""
        if self._has_stopped:
            removal.error = UnavailableError(_STOPPING)
            return
        queued = _QueuedRemoval(removal, trio.current_time())
        self._removals.append(queued)
        self._synced.alarm.wake()
        await queued.done.wait()

    def unfinished(self) -> set[ChunkKey]:
        """Chunks that may still appear on the disk."""
        in_threads = self._native.unfinished() if self._native else set()
        return self._synced.unfinished() | self._deferred.unfinished() | in_threads

    async def run(self) -> None:
        """Work until cancelled. Then flush all deferred puts that were answered."""
        self._has_stopped = False
        try:
            async with trio.open_nursery() as self._nursery:
                self._nursery.start_soon(self._place_deferred)
                self._nursery.start_soon(self._run_rounds, self._nursery)
        finally:
            self._has_stopped, self._nursery = True, None
            if self._native:
                self._native.end()
            self.fail_waiting(UnavailableError(_STOPPING))
            while self._unflushed.ask((), trio.current_time()) and self._disk.online:
                await self._round(Rank.STREAM)
            await self._give_up_unflushed()
            if self._native:
                self._native.close()
                self._native = None

    def fail_waiting(self, error: WormError) -> None:
        """End the puts and deletes that no thread has taken."""
        self._synced.fail_waiting(error)
        self._deferred.fail_waiting(error)
        removals, self._removals = self._removals, []
        for each in removals:
            each.removal.error = error
            each.done.set()

    async def _give_up_unflushed(self) -> None:
        chunks = [each for each in self._unflushed.ask((), trio.current_time()) if not each.is_in_round]
        for each in chunks:
            each.put.error = offline_error(self._disk)
        self._settle(chunks)
        if chunks:  # to close a file that was written may wait for its disk
            with trio.move_on_after(_CLOSE_S, shield=True):
                await self._closer.run(_close, chunks)

    def _settle(self, chunks: Sequence[Deferred]) -> None:
        self._unflushed.settle(chunks)
        if self._native:
            self._native.answer(chunks)

    def _collect(self) -> None:
        if self._native and self._native.collect():
            self._synced.alarm.wake()

    async def _serve_threads(self, native: NativePuts) -> None:
        while True:
            await native.wait()
            self._look_at_threads()

    async def _watch_threads(self, native: NativePuts) -> None:
        while True:
            if native.longest_write_s > self._timeout_s:
                fail_hanging(self._disk, self._timeout_s)
            self._look_at_threads()
            await sleep_to_tick(_COLLECT_S)

    def _look_at_threads(self) -> None:
        self._collect()
        self._wake_deferred()  # they may wait for puts that the threads have dropped since

    def _wake_deferred(self) -> None:
        if self._deferred.oldest():
            self._deferred.alarm.wake()

    async def _place_deferred(self) -> None:
        queue = self._deferred
        while True:
            if not self._disk.online:
                queue.fail_waiting(offline_error(self._disk))
            self._collect()
            held_bytes = self._native.held_bytes if self._native else 0
            if not queue.oldest() or self._unflushed.free_bytes <= held_bytes:
                await queue.alarm.wait()
                continue
            await trio.lowlevel.checkpoint_if_cancelled()
            lapses = self._disk.lapses
            taken, _ = await queue.write(self._writer.place_unflushed, tuple(Rank), SHORT_BATCH_BYTES)
            for each in taken:
                if each.put.error is None:
                    each.ticket = self._unflushed.add(each.put, lapses, trio.current_time())
                each.done.set()
            self._synced.alarm.wake()

    async def _run_rounds(self, nursery: trio.Nursery) -> None:
        while True:
            self._collect()
            if not self._disk.online:
                self.fail_waiting(offline_error(self._disk))
                await self._give_up_unflushed()
            now_s = trio.current_time()
            next_s = self._unflushed.ask_overdue(now_s)
            waiting = self._unflushed.waiting() + [
                (rank, since_s)
                for rank, since_s in self._synced.oldest()
                if not (rank is Rank.BACKGROUND and self._catalog_shares() and self._awaits_flush(since_s))
            ]
            if self._removals and not self._awaits_flush(self._removals[0].since_s):
                waiting.append((Rank.BACKGROUND, self._removals[0].since_s))
            if self._has_round_beside:
                waiting = [each for each in waiting if each[0] is Rank.SMALL]
            if not waiting:
                if now_s < self._streams_until_s:  # between two files
                    next_s = min(next_s, self._streams_until_s)
                await self._synced.alarm.wait(next_s)
                continue
            await trio.lowlevel.checkpoint_if_cancelled()
            rank = self._turns.choose(dict(sorted(waiting, reverse=True)), now_s)
            if rank is Rank.SMALL or self._disk.spins:
                await self._round(rank)
            else:
                self._has_round_beside = True
                nursery.start_soon(self._round_beside, rank)

    async def _round_beside(self, rank: Rank) -> None:
        try:
            await self._round(rank)
        finally:
            self._has_round_beside = False
            self._synced.alarm.wake()

    def _awaits_flush(self, since_s: float) -> bool:
        """Whether work that nobody waits for should share the flush that is about to come."""
        now_s = trio.current_time()
        return (bool(self._unflushed) or now_s < self._streams_until_s) and now_s <= since_s + AGE_MAX_S

    def _catalog_shares(self) -> bool:
        return self._disk.spins and self._synced.has_only(Rank.BACKGROUND, lambda put: put.is_short_catalog)

    def _is_bulk(self) -> bool:
        """Whether all small work belongs to a bulk copy."""
        return self._synced.has_only(Rank.SMALL, lambda put: put.length_bytes >= _BULK_BYTES) and all(
            rank is not Rank.SMALL for rank, _ in self._unflushed.waiting()
        )

    async def _round(self, rank: Rank) -> None:
        now_s = trio.current_time()
        is_shared = self._disk.spins and now_s < self._shared_until_s
        flushed, removals = [], []
        if rank is Rank.SMALL and self._disk.spins and self._is_bulk():
            rank, is_shared = Rank.STREAM, True
        # Only where a flush costs a seek do small requests share it with streams.
        ranks = _RANKS_IN_ROUND[rank] if self._disk.spins or self._has_stopped else (rank,)
        if rank is not Rank.BACKGROUND:
            flushed = self._unflushed.choose(ranks, _SHARED_ROUND_BYTES if is_shared else MAX_BYTES)
        if rank is not Rank.SMALL:
            removals, self._removals = self._removals, []
        placed, removed = [each.put for each in flushed], [each.removal for each in removals]
        try:
            taken, hang = await self._synced.write(
                lambda arriving: self._writer.write_round(arriving, placed, removed),
                tuple(Rank) if rank is Rank.STREAM and self._catalog_shares() else ranks,
                _SHARED_ROUND_BYTES if is_shared else _ROUND_MAX_BYTES,
            )
        finally:  # after an unexpected error, the last rounds of `run` must find the chunks
            for each in flushed:
                each.is_in_round = False
        for put in placed:
            put.error = put.error or hang
        for removal in removed:
            removal.error = removal.error or hang
        self._settle(flushed)
        if self._disk.spins and any(put.is_long for put in placed):
            self._streams_until_s = trio.current_time() + _NEXT_FILE_S
        self._turns.ended(rank, trio.current_time())
        self.burst.wrote(sum(put.length_bytes for put in (*placed, *(each.put for each in taken))))
        for event in (*(each.done for each in taken), *(each.done for each in removals)):
            event.set()
        self._wake_deferred()


def _close(chunks: Iterable[Deferred]) -> None:
    for each in chunks:
        each.put.close()
