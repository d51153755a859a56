"""The reads of one disk. A fast disk gets them as they come, and a spinning one in a good order.

There, small reads go first, several at a time. Long reads go one at a time, and stay with one file while it
has more. For a sequential reader the next chunks are read ahead into the page cache, in one run. Background
work pauses between its chunks while users read.
"""

import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from math import inf
from time import perf_counter
from typing import Final

import trio

from wormfs.codec.chunk_format import ChunkHeader
from wormfs.core.backoff import Backoff
from wormfs.core.lru import LruDict
from wormfs.core.types import ChunkKey
from wormfs.store import chunk_listing, chunk_reader
from wormfs.store.buffer_pool import BufferPool
from wormfs.store.chunk_reader import DIRECT_READ_MIN_BYTES, PATIENCE_S, ChunkData, OpenChunk
from wormfs.store.disk import Disk
from wormfs.store.disk_threads import DiskThreads
from wormfs.store.layout import STRIPES_IN_FOLDER
from wormfs.store.turns import Rank, Turns

AHEAD_MAX_BYTES: Final = 8 << 20
"""Of one run; the first run of a reader is half as long."""
_AHEAD_CHUNKS_MAX: Final = 32
_AHEAD_LEFT: Final = 3
"""The next run begins when fewer chunks than this are left of the last."""
_NEAR_STRIPES: Final = 4  # a mount asks for so many at once, in any order
_AHEAD: Final = inf  # the stripe id of readahead: it follows the reads of its file
_STREAMS_MAX: Final = 256
_OVERTAKEN_S: Final = 0.1
"""A long read that has waited so long is overtaken no more."""
_QUIET_S: Final = 0.5
"""A sequential reader is back at a disk within this time, or else is slow."""
_PAUSE_S: Final = 0.1
_PAUSES_S: Final = 2.0
"""Background work pauses so long at most: before one chunk, and in one request, which has a deadline."""


@dataclass(slots=True, eq=False)
class _Waiter:
    file: int
    stripe_id: float
    since_s: float
    granted: trio.Event = field(default_factory=trio.Event)


class Arm:
    """Gives users' reads their turns at a spinning disk."""

    def __init__(self, small_max: int) -> None:
        self.idle = threading.Event()
        self.idle.set()
        self.used_s = -inf  # when the last read ended
        self._limits = {Rank.SMALL: small_max, Rank.STREAM: 1}
        self._waiting: dict[Rank, list[_Waiter]] = {Rank.SMALL: [], Rank.STREAM: []}
        self._turns = Turns()
        self._rank, self._running = Rank.SMALL, 0
        self._last = _Waiter(-1, inf, 0.0)  # of the long reads

    @asynccontextmanager
    async def turn(self, rank: Rank, file: int, stripe_id: float) -> AsyncIterator[None]:
        """The block may read from the disk."""
        waiter = _Waiter(file, stripe_id, trio.current_time())
        self._waiting[rank].append(waiter)
        self.idle.clear()
        self._grant()
        try:
            if not waiter.granted.is_set():
                await waiter.granted.wait()
            yield
        finally:
            if waiter.granted.is_set():
                self._running -= 1
                self.used_s = trio.current_time()
                self._turns.ended(rank, self.used_s)
            else:
                self._waiting[rank].remove(waiter)
            self._grant()
            if not self._running:
                self.idle.set()

    def waited_s(self, rank: Rank) -> float:
        """How long a user has waited for a read of this rank; negative if none does."""
        since_s = (each.since_s for each in self._waiting[rank] if each.stripe_id != _AHEAD)
        return trio.current_time() - next(since_s, inf)

    def _grant(self) -> None:
        while since_s := {rank: each[0].since_s for rank, each in self._waiting.items() if each}:
            rank = self._turns.choose(since_s, trio.current_time())
            if self._running and (rank is not self._rank or self._running >= self._limits[rank]):
                return
            waiter = self._waiting[rank][0]
            if rank is Rank.STREAM:
                waiter = self._last = self._next_long()
            self._waiting[rank].remove(waiter)
            self._rank, self._running = rank, self._running + 1
            waiter.granted.set()

    def _next_long(self) -> _Waiter:
        waiting, last = self._waiting[Rank.STREAM], self._last
        onward = [each for each in waiting if each.file == last.file and each.stripe_id >= last.stripe_id]
        waited_s = trio.current_time() - waiting[0].since_s
        if not onward or waited_s > _OVERTAKEN_S:
            onward = [each for each in waiting if each.file == waiting[0].file]
        if waited_s > 2 * _OVERTAKEN_S:  # another reader of its file keeps passing it
            return waiting[0]
        return min(onward, key=lambda each: each.stripe_id)


@dataclass(slots=True)
class _Stream:
    """A file of which users read whole chunks."""

    last: ChunkHeader
    ready: set[int] = field(default_factory=set)  # ids of the stripes that were read ahead, and not asked for
    run_bytes: int = AHEAD_MAX_BYTES // 2
    until_id: int = 0  # the last stripe that was read
    is_running: bool = False


class ReadLane:
    """Reads of chunks, in the threads of their disk."""

    def __init__(self, disk: Disk, pool: BufferPool, thread_count: int) -> None:
        # A read may be cancelled: its thread holds the descriptors' owner, and its buffer is then freed by
        # reference count instead of going back to the pool.
        self.threads = DiskThreads(thread_count)
        self.background = DiskThreads(thread_count)
        self._disk = disk
        self._pool = pool
        self._arm = Arm(thread_count)
        self._patient = Backoff()
        self._streams = LruDict[int, _Stream](_STREAMS_MAX)  # by file
        self._nursery: trio.Nursery | None = None

    async def run(self) -> None:
        """Read ahead until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                await trio.sleep_forever()
        finally:
            self._nursery = None

    def read_soon(self, chunk: OpenChunk, offset: int, length: int) -> ChunkData | None:
        """As chunk_reader.read_soon(), but waits for a disk only while the disk is fast."""
        patience_s = PATIENCE_S if self._patient.allows() and not self._disk.spins else 0.0
        began_s = perf_counter()
        found = chunk_reader.read_soon(chunk, offset, length, patience_s)
        if patience_s and found is not None:
            self._patient.worked()
        elif 0 < patience_s <= perf_counter() - began_s:
            self._patient.failed()
        return found

    def pauses(self) -> Callable[[], None]:
        """For one request of background work: its thread calls the result before each chunk."""
        left_s = _PAUSES_S

        def pause() -> None:
            nonlocal left_s
            if left_s > 0 and not self._arm.idle.is_set():
                began_s = perf_counter()
                self._arm.idle.wait(_PAUSE_S)
                left_s -= perf_counter() - began_s

        return pause

    async def let_readers_pass(self) -> None:
        """Wait until users have stopped reading from a spinning disk, but not for long."""
        with trio.move_on_after(_PAUSES_S):
            while not self._arm.idle.is_set() or trio.current_time() < self._arm.used_s + _QUIET_S:  # noqa: ASYNC110
                await trio.sleep(_PAUSE_S)

    async def read(
        self, key: ChunkKey, opened: OpenChunk | None, offset: int, length: int, *, upkeep: bool
    ) -> tuple[OpenChunk, ChunkData]:
        """Read a range in a thread. Raises as chunk_reader.open_and_read()."""
        if not self._disk.spins:
            return await self.threads.run(self._read, key, opened, offset, length, False)
        if upkeep:
            await self.background.run(self.pauses())
            return await self.background.run(self._read, key, opened, offset, length, False)
        if 0 < length < DIRECT_READ_MIN_BYTES:
            async with self._arm.turn(Rank.SMALL, key.file, key.stripe_id):
                return await self.threads.run(self._read, key, opened, offset, length, False)
        if was_ready := self._take_ready(key):
            chunk, data = await self.threads.run(self._read, key, opened, offset, length, True)
        else:
            async with self._arm.turn(Rank.STREAM, key.file, key.stripe_id):
                if not (was_ready := self._take_ready(key)):
                    await self._read_skipped(key)
                chunk, data = await self.threads.run(self._read, key, opened, offset, length, was_ready)
        if len(data.data) == chunk.header.chunk_length_bytes >= DIRECT_READ_MIN_BYTES:
            self._note_whole(chunk.header, was_ready)
        return chunk, data

    def _read(
        self, key: ChunkKey, opened: OpenChunk | None, offset: int, length: int, is_ahead: bool
    ) -> tuple[OpenChunk, ChunkData]:
        disk, pool = self._disk, self._pool
        if opened is None:
            opened, data = chunk_reader.open_and_read(disk, key, offset, length, pool, cached=is_ahead)
        else:
            data = chunk_reader.read_open(disk, opened, offset, length, pool, cached=is_ahead)
        if is_ahead:
            opened.drop_pages()
        return opened, data

    async def _read_skipped(self, key: ChunkKey) -> None:
        """Read the few chunks between a reader's last one and this: their requests were overtaken."""
        stream = self._streams.get(key.file)
        if stream is None or not 1 < key.stripe_id - stream.until_id < STRIPES_IN_FOLDER:
            return
        found = await self.threads.run(
            chunk_listing.following, self._disk, stream.last, stream.until_id, _NEAR_STRIPES
        )
        for skipped in found[: found.index(key)] if key in found else ():
            await self._read_into_cache(stream, skipped)

    async def _read_into_cache(self, stream: _Stream, key: ChunkKey) -> None:
        await self.threads.run(chunk_reader.read_into_cache, self._disk, key)
        stream.ready.add(key.stripe_id)
        stream.until_id = max(stream.until_id, key.stripe_id)

    def _take_ready(self, key: ChunkKey) -> bool:
        stream = self._streams.get(key.file)
        if stream is None or key.stripe_id not in stream.ready:
            return False
        stream.ready.remove(key.stripe_id)
        return True

    def _note_whole(self, header: ChunkHeader, was_ready: bool) -> None:
        stream = self._streams.get(header.file)
        if stream is None or not (
            was_ready or 0 < abs(header.stripe_index - stream.last.stripe_index) <= _NEAR_STRIPES
        ):
            # Another reader of the file may still come for what is ready.
            ready = set(sorted(stream.ready)[-_AHEAD_CHUNKS_MAX:]) if stream else set()
            self._streams.put(header.file, _Stream(header, ready, until_id=header.stripe_id))
            return
        self._streams.move_to_end(header.file)
        stream.last, stream.until_id = header, max(stream.until_id, header.stripe_id)
        stream.ready = set(sorted(stream.ready)[-2 * _AHEAD_CHUNKS_MAX :])
        left = sum(header.stripe_id < stripe_id <= stream.until_id for stripe_id in stream.ready)
        if left < _AHEAD_LEFT and not stream.is_running and self._nursery is not None:
            stream.is_running = True
            self._nursery.start_soon(self._read_ahead, stream)

    async def _read_ahead(self, stream: _Stream) -> None:
        arm, header = self._arm, stream.last
        count = max(1, min(_AHEAD_CHUNKS_MAX, stream.run_bytes // header.chunk_length_bytes))
        async with arm.turn(Rank.STREAM, header.file, _AHEAD):
            found = await self.threads.run(
                chunk_listing.following, self._disk, header, stream.until_id, count
            )
            for done, key in enumerate(found, 1):
                await self._read_into_cache(stream, key)
                if done >= 2 and arm.waited_s(Rank.SMALL) >= 0:
                    break
                if 2 * done >= count and arm.waited_s(Rank.STREAM) > _OVERTAKEN_S:
                    break
        stream.run_bytes, stream.is_running = AHEAD_MAX_BYTES, False
