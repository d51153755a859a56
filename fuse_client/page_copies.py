"""Waits for the pages that kernels before Linux 6.16 write back from temporary copies.

Such a kernel marks a page as clean once it has copied it, and neither an invalidation nor syncfs(2) waits for
the copy (fs/fuse/file.c). On its way to the client, a copy passes these places:

1. The inode's queue, while a program holds the inode's lock in fsync, close or truncate.
2. The connection's queue, while `max_background` requests have no reply.
3. The FUSE device and the thread that reads long writes, or after a takeover the journal's requests.
4. A handler.

Other files may keep 2 and 3 busy for ever, and the holder of the lock may wait for the recall that waits
here. So the wait can fail. client/content/kernel_pages.py keeps the copies from doing harm then.
"""

import logging
from collections import Counter
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext
from functools import partial

import trio

from fuse_client import turns
from fuse_client.notify import KernelNotifier, kernel_version
from fuse_client.tables import HeldInodes

_log = logging.getLogger(__name__)
_HAS_COPIES = kernel_version() < (6, 16)
_MAX_BACKGROUND = 12  # the kernel's default, which not every mount may raise
_POLL_S = 0.001
# The mount reads requests between two polls. So polls measure its progress, also on a busy machine.
_POLLS = 20
_MAPPED_POLLS = 250
_HANDLERS_S = 10.0
_NOTHING = nullcontext()


class PageCopies:
    """The write-backs of mapped pages in one mount."""

    def __init__(self, transfers: HeldInodes, *, has_copies: bool = _HAS_COPIES) -> None:
        """`transfers`: all READ and WRITE requests without a reply."""
        self._transfers = transfers
        self._has_copies = has_copies
        self._handled = HeldInodes()
        self._locking: set[int] = set()  # inodes for whose lock a thread waits
        self.notifier: KernelNotifier | None = None
        self.max_background = _MAX_BACKGROUND
        self.threads = trio.CapacityLimiter(64)
        self.counts: Counter[int] = Counter()
        """How many write-backs each of the kernel's inodes has had. An inode with any was mapped."""

    def handling(self, inode: int, flags: int | None) -> AbstractContextManager[None]:
        """A block that handles a WRITE. `flags`: as `flags_of_write` returns them."""
        if flags:
            return _NOTHING
        self.counts[inode] += 1
        return self._handled.hold(inode)

    async def wait(self, inode: int) -> bool:
        """Wait until the client has all copies of an inode's pages so far. False if that is not certain."""
        if not self._has_copies:
            return True
        is_drained = await self._poll(self._is_idle, (inode,))
        if inode not in self.counts:  # fsync and close hold back copies while they wait for earlier ones
            return is_drained
        was_unlocked = await self._pass_lock(inode)
        return await self._poll(self._is_idle, (inode,)) and was_unlocked

    async def wait_all(self) -> None:
        """Wait for the copies that syncfs(2) has made, of all files."""
        if self._has_copies:
            await self._poll(self._is_idle, self.counts.keys())

    def _is_idle(self) -> bool:
        if self.notifier is None:
            return True
        is_queued = turns.is_queued(self.notifier.fileno())
        return not is_queued and self._transfers.total() < self.max_background

    def _is_stalled(self, inodes: Collection[int]) -> bool:
        """Whether other files keep the connection full. Requests for these inodes may wait for the caller."""
        return sum(map(self._transfers.count, inodes)) < self.max_background <= self._transfers.total()

    async def _pass_lock(self, inode: int) -> bool:
        """Wait until the present holder of an inode's lock has released it."""
        no_thread_waits = partial(self._poll, lambda: inode not in self._locking, (inode,))
        if not await no_thread_waits():
            return False
        self._locking.add(inode)
        trio.lowlevel.spawn_system_task(self._lock, inode)  # it may outlast the recall
        return await no_thread_waits()

    async def _lock(self, inode: int) -> None:
        try:
            if self.notifier is not None:
                await trio.to_thread.run_sync(
                    self.notifier.pass_lock, inode, abandon_on_cancel=True, limiter=self.threads
                )
        except Exception:  # an error of a system task would end the mount
            _log.exception("the kernel refused a notification")
        finally:
            self._locking.discard(inode)

    async def _poll(self, is_done: Callable[[], bool], inodes: Collection[int]) -> bool:
        """Wait until `is_done`, and no handler has a copy. Gives up some polls after the last copy."""
        polls = count = 0
        with trio.move_on_after(_HANDLERS_S):
            while polls < (_MAPPED_POLLS if count else _POLLS):
                is_handled = any(inode in self._handled for inode in inodes)
                if not is_handled and is_done():
                    return True
                before, count = count, sum(self.counts[inode] for inode in inodes)
                if is_handled or count != before:
                    polls = 0
                elif not (inodes and self._is_stalled(inodes)):
                    polls += 1
                await trio.sleep(_POLL_S)
        return False
