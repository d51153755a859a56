"""Runs the syncs of the log's files: in threads, or in the event loop for a lone writer on fast disks.

On a fast disk the way to a thread and back takes longer than the sync, and moves the master between
processors. The threads report through an eventfd, which is shorter than the way through `trio.to_thread`.
"""

import os
import threading
import time
from collections.abc import Callable, Sequence
from queue import SimpleQueue

import trio

from wormfs.core.backoff import Backoff
from wormfs.system import descriptors

FAST_SYNC_S = 0.0007
LONE_PAUSE_MAX_S = 0.01
"""After a longer pause, the last sync says little about the disk's speed now."""
SLOW_SYNC_S = 0.005
"""If the event loop had to wait for so long, threads do more and more of the next syncs."""


class SyncThreads:
    """Runs blocking jobs side by side. One `run` at a time."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._in_loop = Backoff()
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._threads: list[threading.Thread] = []
        self._errors: list[Exception] = []
        self._done_fd = -1  # counts finished jobs; open while there are threads
        self._took_s = FAST_SYNC_S  # of the last run
        self._ended_s = 0.0
        self._was_lone = False

    def expects_sync(self) -> bool:
        """Whether a lone writer has just synced on fast disks. True only once for each of its syncs."""
        was_lone, self._was_lone = self._was_lone, False
        return was_lone and self._clock_s() - self._ended_s < LONE_PAUSE_MAX_S

    async def run(self, jobs: Sequence[Callable[[], None]], *, is_small: bool = False) -> None:
        """Return when all jobs have ended, even if cancelled: they use open files. Raises what they raise.

        `is_small`: they write few bytes. Only such jobs may run in the event loop.
        """
        began_s = self._clock_s()
        # Syncs without a pause come from many writers. Then the loop must go on, and gather the next group.
        is_lone = self._took_s < began_s - self._ended_s < LONE_PAUSE_MAX_S
        self._was_lone = is_small and is_lone and self._took_s < FAST_SYNC_S
        if self._was_lone and self._in_loop.allows():
            for job in jobs:
                self._perform(job)
            if self._ended_s - began_s < SLOW_SYNC_S:
                self._in_loop.worked()
            else:
                self._in_loop.failed()
        elif self._done_fd < 0 and not descriptors.can_open(1):  # the threads could not report back
            for job in jobs:
                self._perform(job)
        else:
            await self._run_in_threads(jobs)
        self._took_s = self._ended_s - began_s
        if self._errors:
            errors, self._errors = self._errors, []
            raise errors[0]

    async def _run_in_threads(self, jobs: Sequence[Callable[[], None]]) -> None:
        while len(self._threads) < len(jobs):
            self._add_thread()
        for job in jobs:
            self._jobs.put(job)
        left = len(jobs)
        with trio.CancelScope(shield=True):
            while left:
                await trio.lowlevel.wait_readable(self._done_fd)
                left -= os.eventfd_read(self._done_fd)

    def close(self) -> None:
        """End the threads. No `run` may be running."""
        for _ in self._threads:
            self._jobs.put(None)
        while self._threads:
            self._threads.pop().join()
        if self._done_fd >= 0:
            os.close(self._done_fd)
            self._done_fd = -1

    def _add_thread(self) -> None:
        if self._done_fd < 0:
            self._done_fd = os.eventfd(0)
        thread = threading.Thread(target=self._work, name="log sync", daemon=True)
        thread.start()
        self._threads.append(thread)

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            self._perform(job)
            os.eventfd_write(self._done_fd, 1)

    def _perform(self, job: Callable[[], None]) -> None:
        try:
            job()
        except Exception as error:
            self._errors.append(error)
        self._ended_s = self._clock_s()
