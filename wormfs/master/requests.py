"""How a request is performed under the leases of all sessions.

docs/design/internals.md, "Leases", has the reasons. The steps:

1. The session must be known, and live on the connection that the request came on (`admission.py`).
2. If another session holds the write lease of an inode the request reads or changes, that lease
   is recalled first; before a truncation, the read leases of the file, too. Requests that need a
   recall queue per inode, first come first served (`recalls.py`); requests about other inodes pass,
   and so does the session that is being recalled.
   Exclusive leases of others are recalled before that, outside the queues (`exclusive.py`).
3. In one step, without a task switch: execute the request, note read leases on the inodes that the
   reply describes, and push recalls to the other sessions with read leases on changed inodes.
4. The reply leaves when all these recalls are answered, or their sessions have ended. Until then other
   replies and errors that show the change wait, too: no client may see it while another client's
   cache still shows the old state. With the log in etcd, replies also wait until etcd has all entries
   that they show, except speculative replies.

A request that meets no lease of another session does 1 to 4 without waiting, which makes it cheap.
"""

from collections.abc import Iterable, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Any, cast

import trio

from wormfs.core.auth.access import Permission, authorize
from wormfs.core.errors import (
    InvalidError,
    NotFoundError,
    NotSupportedError,
    StaleError,
    UnavailableError,
    WormError,
)
from wormfs.core.shares.share_access import may_use
from wormfs.core.state import Touch
from wormfs.master.admission import SessionAdmission
from wormfs.master.exclusive import Exclusive
from wormfs.master.format_gate import FormatGate
from wormfs.master.mirror_gate import MirrorGate
from wormfs.master.recalls import Recalls
from wormfs.master.speculative_replies import SpeculativeReplies
from wormfs.master.unpaid import UnpaidShares
from wormfs.metadata.machine.machine import Outcome
from wormfs.metadata.operations import names
from wormfs.metadata.operations.content import ACQUIRE_WRITE_LEASE, COMMIT_WRITE
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.state.convert import attributes_message
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.registry import Connection, DataBuffer, RequestContext
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2


class Requests:
    """Performs the operations whose records have `answer` or `decide`."""

    def __init__(
        self,
        admission: SessionAdmission,
        recalls: Recalls,
        exclusive: Exclusive,
        formats: FormatGate,
        unpaid: UnpaidShares,
        mirrors: MirrorGate,
        speculative: SpeculativeReplies,
    ) -> None:
        self._machine = admission.machine
        self._leases = admission.leases
        self._admission = admission
        self._space_waits = admission.space_waits
        self._gates = recalls.gates
        self._formats = formats
        self._unpaid = unpaid
        self._mirrors = mirrors
        self._speculative = speculative
        self._recalls = recalls
        self._holder_ahead = exclusive.holder_ahead
        self._recall_exclusive = exclusive.recall_for

    def handler(self, operation: Operation[Any, Any]) -> Any:
        """The function that serves an operation."""
        perform = self._perform
        machine = self._machine
        leases = self._leases
        admission = self._admission
        connection_of = self._admission.connections.get
        exclusive_inode = operation.takes_write_lease or operation.ends_caches
        writes = operation.writes
        mirrors = self._mirrors

        async def handle(context: RequestContext, request: Any, _: DataBuffer | None) -> Any:
            if writes is not None and writes(request):
                authorize(context.principal, Permission.WRITE)
            if machine.may_block():
                await machine.prepare(request)
            session = request.caller.session_id
            connection = context.connection
            # Requests over gRPC have neither connection nor session; all others have both.
            known = connection_of(session) is connection and (not session) == (connection is None)
            current = known and admission.has_served
            if not current or leases.in_grace or leases.expired_sessions:
                await admission.admit(session, connection)
            if mirrors.holding:
                await mirrors.wait(operation, request, session)
                await admission.admit(session, connection)
            exclusive = exclusive_inode(request) if exclusive_inode is not None else 0
            if self._recall_exclusive(session, request) or self._meets_leases(session, request, exclusive):
                try:
                    return await self._perform_in_turn(operation, session, connection, request, exclusive)
                except WormError as error:
                    if await self._space_waits.for_metadata(error, request.caller):
                        return await handle(context, request, None)
                    raise
            try:
                reply, owed = perform(operation, session, request, exclusive)
            except WormError as error:
                if await self._space_waits.for_metadata(error, request.caller):
                    return await handle(context, request, None)
                await self._wait_untold(session, request)
                raise
            if owed:
                await self._recalls.wait_answered(owed)
                leases.read_again(session, operation.describes(request, reply))
            return reply

        return handle

    def _perform(
        self, operation: Operation[Any, Any], session: int, request: Any, exclusive: int
    ) -> tuple[Any, Iterable[int]]:
        """Step 3, without a task switch. Returns the reply, and the recalls that it must wait for."""
        for_user = self._check(operation, session, request)
        try:
            outcome: Outcome = self._machine.execute(request, for_user=for_user)
        except NotFoundError:
            if session and operation.finds_name:
                self._leases.read(session, (request.parent,))
            raise
        except UnavailableError:
            self._recalls.recall_readers(session, request.caller.operation, self._machine.take_unapplied())
            raise
        return outcome.reply, self._finish(operation, session, request, exclusive, outcome)

    def perform_commits(
        self, session: int, commits: Iterable[metadata_pb2.CommitWriteRequest]
    ) -> tuple[list[filesystem_pb2.AttrReply], set[int]]:
        """Step 3 for several commits, in one log entry. Returns their replies, and the recalls to wait for.

        A commit that would hold the others up is left out. See also Machine.execute_commits.
        """
        ready: dict[int, metadata_pb2.CommitWriteRequest] = {}
        for each in () if self._mirrors.holding else commits:
            inode = each.inode
            if self._leases.writers.get(inode) != session or self._meets_leases(session, each, inode):
                continue
            with suppress(WormError):
                if not self._recall_exclusive(session, each):
                    self._check(COMMIT_WRITE, session, each)
                    ready.setdefault(inode, each)
        try:
            outcomes = self._machine.execute_commits([*ready.values()])
        except UnavailableError:
            self._recalls.recall_readers(session, 0, self._machine.take_unapplied())
            raise
        owed: set[int] = set()
        for inode, outcome in outcomes.items():
            owed.update(self._finish(COMMIT_WRITE, session, ready[inode], 0, outcome))
        return cast("list[filesystem_pb2.AttrReply]", [each.reply for each in outcomes.values()]), owed

    def _check(self, operation: Operation[Any, Any], session: int, request: Any) -> bool:
        """The checks before a request is executed. Returns whether it is a user's: see MirrorGate.check."""
        # A holder asks for its lease again when its kernel writes mapped pages back for a recall.
        renews = operation is ACQUIRE_WRITE_LEASE and self._leases.writers.get(request.inode) == session
        self._unpaid.check(operation, request, is_answered=renews)
        for_user = self._mirrors.is_used and self._mirrors.check(
            operation, request, session, is_answered=renews
        )
        if operation.needs_write_lease:
            self._check_lease(session, request)
        self._formats.widen_mode(session, request)
        return for_user

    def _finish(
        self, operation: Operation[Any, Any], session: int, request: Any, exclusive: int, outcome: Outcome
    ) -> Iterable[int]:
        """Complete the reply, note its leases, and push recalls. Returns those that it must wait for."""
        reply: Any = outcome.reply
        self._formats.check_reply(session, reply)
        if operation.leave_out is not None and (
            self._leases.has_foreign_writers(session) or self._leases.exclusive.has_foreign(session)
        ):
            operation.leave_out(request, reply, partial(self._holder_ahead, session, request))
        if operation.changes_names and outcome.touched:
            with suppress(UnavailableError):  # the change is made, and must be recalled
                self._machine.tell_directories(request, outcome)
        if session:
            self._formats.narrow_modes(session, reply)
            if operation.cacheable and not self._gives_back(operation, session, request):
                self._leases.read(session, operation.describes(request, reply))
            if operation.opens or operation.needs_write_lease:
                self._note_operation(operation, session, request, reply)
            if exclusive and operation.takes_write_lease is not None:
                reply.write_lease = self._leases.grant_write(session, exclusive)
        touched: Sequence[Touch] = ()
        if outcome.touched:
            touched = self._leases.shown.with_snapshots(outcome.touched)
            adds = operation is names.MAKE_NODE or operation is names.LINK
            self._recalls.recall_readers(
                session,
                request.caller.operation,
                touched,
                names_are_new=adds,
                has_named=operation.changes_names,
                show=self._shown_in_recall,
            )
        if not self._leases.recalls:
            return ()
        told = {*operation.describes(request, reply), *(touch.inode for touch in touched)}
        # A retry executes nothing, but must wait for the recalls of the first try.
        number = request.caller.operation
        repeated = self._leases.owed_for((session, number)) if number else set()
        ends_reads = operation.ends_reads and self._leases.is_recalled(session, request.inode)
        return self._leases.untold_to(session, told, ends_reads=ends_reads) | repeated

    def _shown_in_recall(self, session: int, directory: int) -> types_pb2.Attributes | None:
        """A directory's attributes, if a GetAttr of the session would get them now, and without a wait."""
        notes = self._admission.notes.get(session)

        def shown(state: SqliteState) -> types_pb2.Attributes | None:
            row = state.inodes.get(directory)
            if row is None or notes is None or self._mirrors.is_closed(row.share, session):
                return None
            is_allowed = notes.grants is None or may_use(state, notes.grants, directory, writes=False)
            return attributes_message(row) if is_allowed else None

        attributes = None
        with suppress(UnavailableError):  # the recall must leave in any case
            attributes = self._machine.read(shown)
        if attributes is None or (self._admission.confirmed and not self._speculative.shows(session)):
            return None
        self._formats.narrow_modes(session, attributes)
        return attributes

    def _gives_back(self, operation: Operation[Any, Any], session: int, request: Any) -> bool:
        """Whether the request writes data back for a recalled write lease: its reply is not cached."""
        return operation.needs_write_lease and self._leases.is_recalled(
            session, request.inode, write_lease=True
        )

    def _check_lease(self, session: int, request: Any) -> None:
        """Check that the session has the write lease. The retry of an applied commit needs none.

        Refuses holes and shared stripes while a mount of an older program, which misreads them, is connected.
        """
        self._formats.check_write(request)
        shares = isinstance(request, metadata_pb2.ShareRangeRequest)
        if shares and self._leases.foreign_writer(session, request.source):
            # Not recalled here: two mounts that copy in opposite directions would wait for each other.
            raise NotSupportedError.about(request.source, "is being written by another session")
        if not session or self._leases.writers.get(request.inode) == session:
            return
        if request.caller.operation not in self._admission.notes[
            session
        ].done and not self._machine.remembered(request):
            raise StaleError(
                f"inode {request.inode} was written without its write lease: the lease was lost, "
                "and with it the bytes buffered under it"
            )

    def _note_operation(self, operation: Operation[Any, Any], session: int, request: Any, reply: Any) -> None:
        """Count an open, once for each operation. The session that makes a file also gets its write lease."""
        caller = request.caller
        done = self._admission.notes[session].done
        if caller.operation:
            if caller.operation in done:
                return
            if len(done) > 1024:
                done.difference_update([each for each in done if each <= caller.acknowledged])
            done.add(caller.operation)
        if operation.opens and (operation is not names.MAKE_NODE or request.open):
            self._leases.opened(session, reply.attributes.inode)
            if operation is names.MAKE_NODE and reply.created:
                self._leases.grant_write(session, reply.attributes.inode)

    def _meets_leases(self, session: int, request: Any, exclusive: int) -> bool:
        """True if another session's lease, or a queue for one, is in the way of the request."""
        if exclusive and (
            self._gates.closed(exclusive) or not self._leases.can_grant_write(session, exclusive)
        ):
            return True
        if not self._gates and not self._leases.has_foreign_writers(session):
            return False
        return any(
            self._gates.closed(inode) or self._leases.foreign_writer(session, inode)
            for inode in self._machine.targets(request)
        )

    async def _perform_in_turn(
        self,
        operation: Operation[Any, Any],
        session: int,
        connection: Connection | None,
        request: Any,
        exclusive: int,
    ) -> Any:
        """Perform a request that must first queue, or wait until other sessions' leases are recalled."""
        if exclusive and not session and operation.takes_write_lease is not None:
            raise InvalidError("a write lease needs a session")
        cause = (session, request.caller.operation)
        held: set[int] = set()
        async with AsyncExitStack() as stack:
            while True:
                self._admission.check(session, connection)
                if recalled := self._recall_exclusive(session, request):
                    await stack.aclose()
                    held = set()
                    await self._recalls.wait_answered(recalled)
                    continue
                wanted = {*self._machine.targets(request), *([exclusive] if exclusive else [])}
                blocked = {inode for inode in wanted if self._blocked(session, inode, exclusive == inode)}
                entering = {inode for inode in blocked if not self._gates.passes(session, request, inode)}
                if not entering <= held:
                    # All gates are entered in one order, so that no two requests wait for each other.
                    await stack.aclose()
                    held = await self._gates.queue(session, request, held | entering, stack)
                    continue
                owed = self._recall_for(session, cause, wanted, exclusive)
                if not owed:
                    break
                await self._recalls.wait_answered(owed)
            try:
                reply, still_owed = self._perform(operation, session, request, exclusive)
            except WormError:
                await stack.aclose()
                await self._wait_untold(session, request)
                raise
        if still_owed:
            await self._recalls.wait_answered(still_owed)
            self._leases.read_again(session, operation.describes(request, reply))
        return reply

    def _blocked(self, session: int, inode: int, exclusive: bool) -> bool:
        if self._leases.foreign_writer(session, inode) or self._gates.closed(inode):
            return True
        return exclusive and not self._leases.can_grant_write(session, inode)

    def _recall_for(
        self, session: int, cause: tuple[int, int], wanted: Iterable[int], exclusive: int
    ) -> set[int]:
        """Recall the leases of other sessions that are in the way; returns all recalls to wait for."""
        now_s = trio.current_time()
        owed: set[int] = set()
        for inode in wanted:
            if self._leases.foreign_writer(session, inode):
                recall = self._leases.recall_writer(inode, now_s, cause, whole=inode == exclusive)
                if recall is not None:
                    self._recalls.push(recall)
                owed |= {
                    key
                    for key in self._leases.owed_to(session, [inode])
                    if self._leases.recalls[key].write_lease
                }
            elif inode == exclusive and not self._leases.can_grant_write(session, inode):
                for recall in self._leases.recall_readers(
                    session, Touch(inode, data=True), now_s, operation=cause[1]
                ):
                    self._recalls.push(recall)
                owed |= self._leases.owed_to(session, [inode])
        return owed

    async def _wait_untold(self, session: int, request: Any) -> None:
        """Wait until the request's error may leave: no other session's cache still contradicts it."""
        if self._leases.recalls:
            named = {getattr(request, field, 0) for field in ("inode", "parent", "new_parent")}
            inodes = named.union(self._machine.targets(request))
            await self._recalls.wait_answered(self._leases.untold_to(session, inodes))
