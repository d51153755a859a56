"""Threads that sync the log's files, with a shorter way there and back than trio's threads have.

On a fast disk a sync takes less time than a hop through `trio.to_thread`. These threads report through an
eventfd. The event loop even waits for them without a task switch, for BRIEF_WAIT_MS at most, if that pays.
"""

import os
import select
import threading
import time
from collections.abc import Callable, Sequence
from queue import SimpleQueue

import trio

BRIEF_WAIT_MS = 1
FAST_SYNC_S = 0.0005


class SyncThreads:
    """Runs blocking jobs side by side. One `run` at a time."""

    def __init__(self) -> None:
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._threads: list[threading.Thread] = []
        self._errors: list[Exception] = []
        self._done_fd = -1  # counts finished jobs; open while there are threads
        self._took_s = FAST_SYNC_S  # of the last run
        self._ended_s = 0.0

    async def run(self, jobs: Sequence[Callable[[], None]]) -> None:
        """Return when all jobs have ended, even if cancelled: they use open files. Raises what they raise."""
        while len(self._threads) < len(jobs):
            self._add_thread()
        began_s = time.monotonic()
        # Syncs without a pause come from many writers. Then the loop must go on, and gather the next group.
        waits_briefly = self._took_s < min(FAST_SYNC_S, began_s - self._ended_s)
        done = select.poll()
        done.register(self._done_fd, select.POLLIN)
        for job in jobs:
            self._jobs.put(job)
        left = len(jobs)
        while left:
            if not (waits_briefly and done.poll(BRIEF_WAIT_MS)):
                with trio.CancelScope(shield=True):
                    await trio.lowlevel.wait_readable(self._done_fd)
            left -= os.eventfd_read(self._done_fd)
            waits_briefly = False
        self._took_s = self._ended_s - began_s
        if self._errors:
            errors, self._errors = self._errors, []
            raise errors[0]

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
            try:
                job()
            except Exception as error:
                self._errors.append(error)
            self._ended_s = time.monotonic()
            os.eventfd_write(self._done_fd, 1)
