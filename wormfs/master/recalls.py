"""Sends recalls to sessions.

Requests queue for a lease that another session holds, and wait for the answers.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import AsyncExitStack
from typing import Any

import trio

from wormfs.core.errors import UnavailableError
from wormfs.core.leases.table import LeaseTable, Recall
from wormfs.core.lru import LruDict
from wormfs.core.state import Touch
from wormfs.master.admission import SessionAdmission
from wormfs.metadata.operations.index import BY_REQUEST
from wormfs.rpc.v1 import metadata_pb2, types_pb2

log = logging.getLogger(__name__)

UNFLUSHED_S = 45.0
"""Within this time after a failed flush, a mount with that dirty data asks for the write lease again."""
_UNFLUSHED_MAX = 10_000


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


class Recalls:
    """Sends the recalls that the lease table made."""

    def __init__(self, admission: SessionAdmission) -> None:
        self._leases = admission.leases
        self._admission = admission
        self.gates = Gates(admission.leases)
        self.sent_count = 0
        self._answered: dict[int, trio.Event] = {}  # recalls that requests wait for
        self._unflushed = LruDict[tuple[int, int], float](_UNFLUSHED_MAX)
        """By session and inode: when the flush failed."""

    def push(
        self,
        recall: Recall,
        *,
        names_are_new: bool = False,
        named_inodes: Sequence[int] = (),
        directories: Sequence[metadata_pb2.WantedDirectory] = (),
        new_attributes: types_pb2.Attributes | None = None,
    ) -> None:
        """Send a recall. If that fails, the lease runs out, or the session resumes and gets the recall."""
        self.gates.recalled(recall.session, recall.inode)
        connection = self._admission.connections.get(recall.session)
        if connection is None:
            return
        message = metadata_pb2.Recall(
            recall_id=recall.recall_id,
            inode=recall.inode,
            names=recall.names,
            names_are_new=names_are_new,
            named_inodes=named_inodes,
            attributes=recall.attributes,
            data=recall.data,
            write_lease=recall.write_lease,
            lock_right=recall.lock_right,
            exclusive=recall.exclusive is not None,
            exclusive_inodes=recall.exclusive,
            directories=directories,
            takes_notice=True,
            new_attributes=new_attributes,
        )
        try:
            connection.push(message)
            self.sent_count += 1
        except UnavailableError as error:
            log.debug("recall %d could not be pushed: %s", recall.recall_id, error.message)

    def recall_readers(
        self,
        session: int,
        operation: int,
        touched: Sequence[Touch],
        *,
        names_are_new: bool = False,
        has_named: bool = False,
        show: Callable[[int, int], types_pb2.Attributes | None] | None = None,
    ) -> None:
        """Recall what a change of this session touched from all other sessions.

        `names_are_new`: the change only added names, so that no kernel has an entry to drop.
        `has_named`: every inode that loses a name is among the touched ones.
        `show(session, directory)`: the new attributes for a recall, if that session may have them.
        """
        leases = self._leases
        if len(leases.sessions) <= (1 if session else 0):
            return
        now_s = trio.current_time()
        # Nobody can observe that chunks moved: then no reply must wait until all caches have dropped the map.
        changed = tuple({touch.inode for touch in touched if touch.attributes or touch.names})
        named = [touch.inode for touch in touched if not touch.names] if has_named else ()
        recalls = [
            recall
            for touch in touched
            for recall in leases.recall_readers(session, touch, now_s, operation=operation, changed=changed)
        ]
        # As a reply, a recall shows the change only if no other session's cache may still hide it.
        if not recalls or leases.untold_to(recalls[0].session, changed):
            show = None
        for recall in recalls:
            self.push(
                recall,
                names_are_new=names_are_new,
                named_inodes=named if recall.names else (),
                new_attributes=show(recall.session, recall.inode) if show and recall.names else None,
            )

    def note_flush(self, inode: int, *, has_failed: bool, session: int = 0) -> None:
        """A session has returned a recalled write lease, or has expired with a write or exclusive lease."""
        if has_failed:
            self._unflushed.put((session, inode), trio.current_time())
        else:
            self._unflushed.pop((session, inode), None)

    def unflushed(self, since_s: float) -> list[int]:
        """The inodes whose flush has failed after `since_s`, or up to UNFLUSHED_S before it."""
        return [inode for (_, inode), failed_s in self._unflushed.items() if failed_s > since_s - UNFLUSHED_S]

    def still_dirty(self, since_s: float) -> list[tuple[int, int]]:
        """Session and inode of the failed flushes whose data a client may still have.

        Call this after all write leases were recalled, from `since_s` on. A client that answers has dirty
        data only in open files, and would have asked for their leases again. A silent one cannot ask.
        """
        found = []
        for (session, inode), failed_s in self._unflushed.items():
            held = self._leases.sessions.get(session)
            is_open, is_recent = held is not None and inode in held.opens, failed_s > since_s - UNFLUSHED_S
            is_silent = held is None or session in self._leases.expired_sessions
            if (is_open or is_recent) if is_silent else (is_open and is_recent):
                found.append((session, inode))
        return found

    async def wait_answered(self, recalls: Iterable[int]) -> None:
        """Return when these recalls are answered, or their sessions have ended. Raises NotMasterError."""
        for key in recalls:
            if key in self._leases.recalls:
                self._admission.check_running()
                event = self._answered.get(key)
                if event is None:
                    event = self._answered[key] = trio.Event()
                await event.wait()
                self._admission.check_running()

    def wake(self) -> None:
        """Wake the requests whose recalls are answered; all of them when the mastership has ended."""
        ended = self._leases.take_ended()
        for key in list(self._answered) if self._admission.has_ended else ended:
            if key in self._answered:
                self._answered.pop(key).set()
