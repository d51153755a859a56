"""The puts of one disk that wait for a thread, by rank. write_lane.py decides when a thread takes them."""

import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import trio

from wormfs.core.errors import DiskError, WormError
from wormfs.core.types import ChunkKey
from wormfs.store.chunk_writer import Put
from wormfs.store.disk import Disk
from wormfs.store.disk_threads import DiskThreads
from wormfs.store.turns import Rank
from wormfs.system.alarms import Alarm

_BATCH_CHUNKS_MAX: Final = 64
SHORT_BATCH_BYTES: Final = 4 << 20
"""Of deferred puts, which are answered together; and of a background round while users wait."""


@dataclass(slots=True, eq=False)
class QueuedPut:
    """A put, and when it arrived. A deferred one gets its `ticket` before `done` is set."""

    put: Put
    since_s: float
    ticket: int = 0
    done: trio.Event = field(default_factory=trio.Event)


@dataclass(slots=True, eq=False)
class _Batch:
    taken: list[QueuedPut] = field(default_factory=list)
    has_timed_out: bool = False


class PutQueue:
    """Puts that wait for a thread. A thread also takes those that arrive while it writes."""

    def __init__(self, disk: Disk, timeout_s: float, thread_count: int) -> None:
        self.waiting: dict[Rank, deque[QueuedPut]] = {rank: deque() for rank in Rank}
        self.alarm = Alarm()
        """For the task that hands the puts to threads."""
        self._disk = disk
        self._timeout_s = timeout_s
        self._lock = threading.Lock()  # held to take from `waiting`
        self._writing: set[_Batch] = set()  # those that threads have, even after a timeout
        self._threads = DiskThreads(thread_count)

    async def wait_for(self, queued: QueuedPut) -> None:
        """Queue a put, and wait until it is done."""
        waiting = self.waiting[queued.put.rank]
        waiting.append(queued)
        self.alarm.wake()
        try:
            await queued.done.wait()
        except trio.Cancelled:
            with self._lock:
                if queued in waiting:
                    waiting.remove(queued)
                elif not queued.done.is_set():
                    queued.put.buffer.disown()  # the thread may still write from it
            raise

    def oldest(self) -> list[tuple[Rank, float]]:
        """When the first waiting put of each rank arrived."""
        with self._lock:
            return [(rank, waiting[0].since_s) for rank, waiting in self.waiting.items() if waiting]

    def has_only(self, rank: Rank, is_such: Callable[[Put], bool]) -> bool:
        """Whether puts of this rank wait, and all are of one kind."""
        with self._lock:
            return bool(self.waiting[rank]) and all(is_such(each.put) for each in self.waiting[rank])

    def unfinished(self) -> set[ChunkKey]:
        """The chunks that wait, or that a thread writes."""
        with self._lock:
            queues = [*map(list, self.waiting.values()), *(each.taken for each in self._writing)]
            return {each.put.header.key for queue in queues for each in queue}

    def fail_waiting(self, error: WormError) -> None:
        """End the puts that no thread has taken."""
        with self._lock:
            for waiting in self.waiting.values():
                while waiting:
                    each = waiting.popleft()
                    each.put.error = error
                    each.done.set()

    async def write(
        self, work: Callable[[Iterable[Put]], None], ranks: Sequence[Rank], limit_bytes: int
    ) -> tuple[list[QueuedPut], DiskError | None]:
        """Call `work` in a thread. Returns the puts that it took, and an error if the disk hangs."""
        batch = _Batch()
        taken = batch.taken

        def call() -> None:
            with self._lock:
                self._writing.add(batch)
            try:
                work(self._take(batch, ranks, limit_bytes))
            finally:
                with self._lock:
                    self._writing.remove(batch)

        # A call that has begun is finished even when the node stops, but with a time limit.
        with trio.move_on_after(self._timeout_s, shield=True):
            await self._threads.run(call)
            return taken, None
        with self._lock:  # from now on the thread takes no put, even if the disk comes back
            batch.has_timed_out = True
            fail_hanging(self._disk, self._timeout_s)
        error = offline_error(self._disk)
        for each in taken:
            each.put.buffer.disown()
            each.put.error = error
        return taken, error

    def _take(self, batch: _Batch, ranks: Sequence[Rank], limit_bytes: int) -> Iterator[Put]:
        taken, size_bytes, small_part = batch.taken, 0, 0.0
        while len(taken) < _BATCH_CHUNKS_MAX and size_bytes < limit_bytes:
            order = ranks if small_part < 0.5 else (*ranks[1:], ranks[0])  # else small puts fill every batch
            with self._lock:
                waiting = next((self.waiting[rank] for rank in order if self.waiting[rank]), None)
                if waiting is None or not self._disk.online or batch.has_timed_out:
                    return
                if size_bytes >= SHORT_BATCH_BYTES and any(self.waiting[r] for r in Rank if r < ranks[0]):
                    return
                taken.append(waiting.popleft())
            put = taken[-1].put
            size_bytes += put.length_bytes
            if put.rank is Rank.SMALL:
                small_part += max(1 / _BATCH_CHUNKS_MAX, put.length_bytes / limit_bytes)
            yield put


def fail_hanging(disk: Disk, timeout_s: float) -> None:
    """Take a disk offline because a write hangs."""
    disk.fail(f"no answer to a write within {timeout_s:g} s", may_return=True)


def offline_error(disk: Disk) -> DiskError:
    """The error of a put for a disk that is offline."""
    return DiskError(f"{disk.path}: offline: {disk.problem}")
