"""Serves lock requests of mounts on the master, with the rules of core/leases/lock_table.py.

A released lock is free at once; a connection's releases are applied in order. A request for a lock waits for
the grace period after a restart (as every request does), for the return of another session's lock right, and
for conflicting locks. One call never waits long: the client calls again with the same ticket, and keeps its
place in the queue.

After each wait the service checks that the session is still on the same connection. A session that resumed
has already claimed all its locks, so no client would know of a lock that an older request is granted.
"""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import trio

from wormfs.core.errors import InvalidError, NoSpaceError, UnavailableError
from wormfs.core.leases.lock_table import LockTable, LockVerdict, Waiter
from wormfs.core.leases.locks import RangeLock
from wormfs.master.admission import SessionAdmission
from wormfs.master.recalls import Recalls
from wormfs.metadata.operations import sessions
from wormfs.metadata.operations.record import Operation
from wormfs.rpc.lock_messages import from_lock, to_held, to_lock
from wormfs.rpc.registry import Connection, DataBuffer, RequestContext
from wormfs.rpc.v1 import metadata_pb2, types_pb2

ANSWER_S = 4.0
"""A call gets its reply within this time. LOCK_STATE_WAITS means: call again."""
SHARED_S = 2.0
"""After two sessions competed for an inode's locks, none gets the lock right for so long."""
LEARN_S = 0.75 * SHARED_S
"""How long a listing waits for lock rights. Those that came back first are not given out again meanwhile."""

_STATES = {
    LockVerdict.GRANTED: metadata_pb2.LOCK_STATE_GRANTED,
    LockVerdict.REFUSED: metadata_pb2.LOCK_STATE_REFUSED,
    LockVerdict.CIRCLE: metadata_pb2.LOCK_STATE_CIRCLE,
    LockVerdict.WAITS: metadata_pb2.LOCK_STATE_WAITS,
}


class LockService:
    """Serves lock requests from one lock table."""

    def __init__(self, admission: SessionAdmission, recalls: Recalls) -> None:
        self._machine = admission.machine
        self._leases = admission.leases
        self._admission = admission
        self._recalls = recalls
        self.table = LockTable(shared_s=SHARED_S)
        self._granted: dict[Waiter, trio.Event] = {}  # waiting calls
        self._latest: dict[tuple[int, int], metadata_pb2.AcquireLockRequest] = {}  # by session and ticket
        self._last_loss = 0  # the log has all lost locks when it has this entry

    def handlers(self) -> dict[Operation[Any, Any], Any]:
        """The handler of each operation on locks."""
        return {
            sessions.ACQUIRE_LOCK: self._confirmed(self._acquire),
            sessions.FIND_LOCK: self._confirmed(self._find),
            sessions.CHANGE_LOCKS: self._confirmed(self._change),
        }

    def _confirmed(self, handler: Callable[[Connection, Any], Awaitable[Any]]) -> Any:
        """Reply only after this node confirmed that it is still master. Awaits nothing before `handler`."""

        async def handle(context: RequestContext, request: Any, _: DataBuffer | None) -> Any:
            if context.connection is None or not request.session_id:
                raise InvalidError("a lock belongs to a session, and that to a stream connection")
            self._admission.check(request.session_id, context.connection)
            try:
                return await handler(context.connection, request)
            finally:
                await self._machine.log.confirm()

        return handle

    async def _change(self, _: Connection, request: metadata_pb2.ChangeLocksRequest) -> types_pb2.Empty:
        session = request.session_id
        for returned in request.returned:
            self.table.return_right(session, to_held(returned, session))
        for change in request.changes:
            lock = to_lock(change.lock, session)
            if change.unlock:
                self.table.release(change.inode, lock.owner, lock.start, lock.end)
            else:
                self.table.change(change.inode, lock)
        self.wake()
        return types_pb2.Empty()

    async def _find(
        self, connection: Connection, request: metadata_pb2.FindLockRequest
    ) -> metadata_pb2.FindLockReply:
        session = request.session_id
        lock = to_lock(request.lock, session)
        await self._admission.admit(session, connection)
        await self._have_right_returned(session, request.inode, connection)
        found = self.table.find(request.inode, lock)
        if found is None:
            return metadata_pb2.FindLockReply()
        if found.owner.session != session:
            found = found._replace(pid=0)  # a process of another machine
        return metadata_pb2.FindLockReply(lock=from_lock(found))

    async def _acquire(
        self, connection: Connection, request: metadata_pb2.AcquireLockRequest
    ) -> metadata_pb2.AcquireLockReply:
        lock = to_lock(request.lock, request.session_id)
        verdict = LockVerdict.WAITS
        key = request.session_id, request.ticket
        self._latest[key] = request
        try:
            with trio.move_on_after(ANSWER_S):
                verdict = await self._ask(connection, request, lock)
        finally:
            if self._latest.get(key) is request:
                del self._latest[key]
        right = verdict is LockVerdict.GRANTED and self.table.give_right(
            request.session_id, request.inode, trio.current_time()
        )
        if verdict is LockVerdict.GRANTED:
            await self._log_losses()
        return metadata_pb2.AcquireLockReply(state=_STATES[verdict], right=right)

    async def _log_losses(self) -> None:
        """Return when no later master can give a lock back to a session that has lost it."""
        for session in sorted(self.table.unlogged_losses):
            try:
                self._machine.sessions.mark_lost_locks(session, has_lost=True)
            except NoSpaceError as error:  # the client must resume, or the lock would stay without an owner
                raise UnavailableError(f"a lost lock cannot be logged: {error.message}") from error
            self.table.unlogged_losses.remove(session)
            self._last_loss = self._machine.log.last_sequence
        await self._machine.log.wait_durable(self._last_loss)

    def renewed(self, session: int) -> None:
        """A renewal proves that a session has got the reply to its resume, and knows what it has lost."""
        if self.table.forget_loss(session):
            try:
                self._machine.sessions.mark_lost_locks(session, has_lost=False)
            except NoSpaceError:  # the next renewal tries again
                self.table.note_loss(session)

    async def _ask(
        self, connection: Connection, request: metadata_pb2.AcquireLockRequest, lock: RangeLock
    ) -> LockVerdict:
        session, inode, table = request.session_id, request.inode, self.table
        await self._admission.admit(session, connection)
        waiter = table.waiter(session, request.ticket, inode)
        if waiter is not None and not request.wait:
            table.stop_waiting(waiter)
            self.wake()
            waiter = None
        if waiter is None:
            await self._have_right_returned(session, inode, connection)
            if table.rights.get(inode) == session:
                return (
                    LockVerdict.WAITS
                )  # the reply with the lock right is on its way: the mount decides itself
            if self._latest.get((session, request.ticket)) is not request:
                return LockVerdict.WAITS  # a later call replaced this one: its program was interrupted
            waiter = Waiter(session, request.ticket, inode, lock, request.finds_circles, request.in_turn)
            waiter.since_s = trio.current_time()
            verdict = table.ask(waiter, wait=request.wait)
            self.wake()
            if verdict is not LockVerdict.GRANTED:
                table.met(inode, trio.current_time())
            if verdict is not LockVerdict.WAITS:
                return verdict
        granted = self._granted.setdefault(waiter, trio.Event())
        try:
            await granted.wait()
        finally:
            self._granted.pop(waiter, None)
        self._admission.check(session, connection)
        return LockVerdict.GRANTED

    async def _have_right_returned(self, session: int, inode: int, connection: Connection) -> None:
        """Recall the inode's lock right until no other session has it."""
        while holder := self.table.foreign_right(session, inode):
            await self._recall_right(holder, inode)
            self._admission.check(session, connection)

    async def _recall_right(self, holder: int, inode: int) -> None:
        await self._recalls.wait_answered((self._begin_recall(holder, inode),))

    def _begin_recall(self, holder: int, inode: int) -> int:
        now_s = trio.current_time()
        self.table.met(inode, now_s)
        recall, is_new = self._leases.recall_lock_right(holder, inode, now_s)
        if is_new:
            self._recalls.push(recall)
        return recall.recall_id

    async def learn(self, inodes: Iterable[int]) -> None:
        """Have the lock rights of these inodes returned, so that the table knows their locks.

        The sessions keep their locks. One that does not answer soon keeps its rights, too.
        """
        recalls = []
        for inode in inodes:
            holder = self.table.rights.get(inode)
            if holder and not self.table.is_expired(holder):
                recalls.append(self._begin_recall(holder, inode))
                await trio.lowlevel.checkpoint()
        with trio.move_on_after(LEARN_S):
            await self._recalls.wait_answered(recalls)

    async def held(self, inode: int) -> list[RangeLock]:
        """All locks of an inode. A session with the lock right must return it first, and keeps its locks."""
        while holder := self.table.rights.get(inode):
            if self.table.is_expired(holder):  # a look must not cost a mount that is cut off its locks
                break
            await self._recall_right(holder, inode)
        return self.table.held(inode)

    def wake(self) -> None:
        """Wake the calls whose locks were granted."""
        for waiter in self.table.take_granted():
            granted = self._granted.get(waiter)
            if granted is not None:
                granted.set()
