"""Queues for requests that need a lease which another session holds."""

from contextlib import AsyncExitStack
from typing import Any

import trio

from wormfs.core.leases.table import LeaseTable
from wormfs.metadata.operations.index import BY_REQUEST


class Gates:
    """FIFO locks of contended inodes; they exist only while someone waits on a recall."""

    def __init__(self, leases: LeaseTable) -> None:
        self._leases = leases
        self._locks: dict[int, tuple[trio.Lock, list[int]]] = {}
        # Requests that wait at a gate, by session and inode: a recall to that session lets them pass.
        self._queued: dict[tuple[int, int], dict[trio.CancelScope, Any]] = {}

    def __bool__(self) -> bool:
        return bool(self._locks)

    def closed(self, inode: int) -> bool:
        """True if a request is inside the inode's gate, or waits at it."""
        return inode in self._locks

    def passes(self, session: int, request: Any, inode: int) -> bool:
        """True if the request may skip the queue, because a pending recall needs it.

        A session whose write lease is recalled must write back, which takes requests of all kinds. A session
        whose read lease is recalled needs only requests that end its running reads. Its other requests
        wait: a session that went on reading would never let a writer in.
        """
        ends_reads = BY_REQUEST[type(request)].ends_reads
        return self._leases.is_recalled(session, inode, write_lease=not ends_reads)

    def recalled(self, session: int, inode: int) -> None:
        """The session got a recall: let its requests out of the queue that the recall needs."""
        for scope, request in self._queued.get((session, inode), {}).items():
            if self.passes(session, request, inode):
                scope.cancel()

    async def queue(self, session: int, request: Any, inodes: set[int], stack: AsyncExitStack) -> set[int]:
        """Enter the gates of `inodes` until `stack` unwinds; returns those entered.

        They are fewer when a recall came meanwhile.
        """
        entered: set[int] = set()
        for inode in sorted(inodes):
            scopes = self._queued.setdefault((session, inode), {})
            with trio.CancelScope() as scope:
                scopes[scope] = request
                try:
                    await self._enter(inode, stack)
                    entered.add(inode)
                finally:
                    del scopes[scope]
                    if not scopes:
                        self._queued.pop((session, inode), None)
            if inode not in entered:
                break
        return entered

    async def _enter(self, inode: int, stack: AsyncExitStack) -> None:
        lock, users = self._locks.setdefault(inode, (trio.Lock(), [0]))
        users[0] += 1
        stack.callback(self._leave, inode, users)
        await stack.enter_async_context(lock)

    def _leave(self, inode: int, users: list[int]) -> None:
        users[0] -= 1
        if not users[0]:
            del self._locks[inode]
