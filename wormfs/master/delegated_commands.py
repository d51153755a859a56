"""Performs the commands that mounts have answered already (docs/design/delegated-operations.md)."""

import logging
from collections.abc import Container
from typing import Any, cast

import trio

from wormfs.core.errors import NoSpaceError, StaleError, UnavailableError, WormError
from wormfs.core.limits import NUMBER_MAX
from wormfs.master.admission import SessionAdmission
from wormfs.master.delegated_queue import give_places, replace_failed, waits_for_mount
from wormfs.master.dirty_data import DirtyDataReports
from wormfs.master.exclusive import Exclusive
from wormfs.master.recalls import Recalls
from wormfs.master.share_gate import ShareGate
from wormfs.metadata.operations import attributes, content, delegated, sessions
from wormfs.metadata.operations.delegated import change_of
from wormfs.metadata.operations.record import Operation
from wormfs.rpc.registry import DataBuffer, RequestContext
from wormfs.rpc.v1 import metadata_pb2, types_pb2

log = logging.getLogger(__name__)

TURN_COMMANDS = 4
"""A confirmation performs so many commands without a pause. With 16, others' synced writes were slower."""
LONE_TURN_COMMANDS = 32
"""The same if there is no other session."""
TIMES_APART_NS = 120 * 10**9
"""A command whose time is further from the master's gets the master's: audits rely on these times."""
_NEVER_WAIT = frozenset(
    (
        delegated.TELL_DELEGATED,
        delegated.CONFIRM_DELEGATED,
        delegated.TAKE_EXCLUSIVE,
        sessions.OPEN_SESSION,
        sessions.RENEW_SESSION,
        sessions.CLOSE_SESSION,
        sessions.RECALL_DONE,
        sessions.TELL_USED,
        sessions.TELL_DIRTY,
        sessions.CHANGE_LOCKS,
        content.CLOSE_FILES,
        content.GET_SHARE_KEYS,
        attributes.STAT_FS,
        attributes.READ_CHANGES,
    )
)
"""They depend on no waiting command, or the mount needs them to finish its pack."""


class DelegatedCommandService:
    """The handlers of TellOwn and ConfirmOwn. It also keeps other requests behind these commands."""

    def __init__(
        self,
        admission: SessionAdmission,
        recalls: Recalls,
        exclusive: Exclusive,
        dirty_data: DirtyDataReports,
        shares: ShareGate,
    ) -> None:
        self._machine = admission.machine
        self._leases = admission.leases
        self._admission = admission
        self._exclusive = exclusive
        self._recalls = recalls
        self._dirty_data = dirty_data
        self._queues = exclusive.queues
        self._gate = exclusive.queues.gate
        self._shares = shares

    def in_order(self, operation: Operation[Any, Any], handler: Any) -> Any:
        """Serve by `handler`, after the session's commands that wait for a pack.

        Queries about other inodes pass: a reader must not cut each pack short.
        """
        if operation in _NEVER_WAIT:
            return handler
        waiting, connection_of = self._queues.sessions, self._admission.connections.get

        async def handle(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
            if waiting:
                session = request.caller.session_id if hasattr(request, "caller") else request.session_id
                is_behind = session in waiting and connection_of(session) is context.connection
                if is_behind and self._must_wait(session, operation, request):
                    await self._exclusive.wait_queued(session)
            return await handler(context, request, data)

        return handle

    def _must_wait(self, session: int, operation: Operation[Any, Any], request: Any) -> bool:
        changed = self._queues.inodes(session)
        if operation is content.ALLOCATE_STRIPES:
            return not request.HasField("pack") and request.inode in changed
        if operation is sessions.SYNC or operation.changes(request) or operation.leave_out is not None:
            return True
        reached = (
            request.inodes if operation is attributes.TELL_READS else self._exclusive.reached_by(request)
        )
        return any(inode in changed for inode in reached)

    async def tell(
        self, context: RequestContext, request: metadata_pb2.TellOwnRequest, _: DataBuffer | None
    ) -> types_pb2.Empty:
        """Perform commands under exclusive leases. After any error the client sends them to `confirm`."""
        session, leases = request.session_id, self._leases
        await self._machine.log.admit()
        if self._machine.may_block():
            await self._machine.prepare()
        await self._admission.admit_session(session, context.connection)
        holder_of, now_ns = leases.exclusive.holders.get, self._machine.now_ns()
        waiting = self._queues.sessions
        self._admission.notes[session].idle_recalls = 0
        with self._machine.together():
            for command in request.commands[:]:  # without a slice, iteration ends by a slow IndexError
                made = command.made
                opened = made if command.make_node.open else command.set_attr.inode if command.opens else 0
                for inode in (*command.touched[:], made, opened):
                    if inode and holder_of(inode) != session:
                        raise StaleError(f"session {session} has no exclusive lease of inode {inode}")
                _sign(request, command, now_ns)
                if command.for_pack:  # only a confirmation names packs
                    command.ClearField("place")
                self._gate.admit(command)
                if session in waiting or waits_for_mount(command):
                    self._queues.add(command)
                else:
                    self._gate.perform(command)
                if opened:
                    leases.opened(session, opened)
                    leases.grant_write(session, opened)
        return types_pb2.Empty()

    async def confirm(
        self, context: RequestContext, request: metadata_pb2.ConfirmOwnRequest, _: DataBuffer | None
    ) -> metadata_pb2.ConfirmOwnReply:
        """Report the results of commands; perform those first that were sent again."""
        session = request.again.session_id = request.session_id
        await self._admission.admit_session(session, context.connection)
        reply = metadata_pb2.ConfirmOwnReply(has_credit=self._exclusive.has_credit)
        if request.again.commands:
            await self._perform_again(context, request, reply)
            return self._with_failed(request, reply)
        through = max(request.operations, default=0)
        try:
            self._queues.place(session, through, self._gate.packs(session, request.packs), request.failed)
        except NoSpaceError as error:
            raise UnavailableError(error.message) from error
        # Their pack has failed. The mount could send the bytes only after a resume, which may be refused.
        fetch = self._queues.fetch(session) if self._queues.needs_fetch(session, through) else None
        if fetch is not None:
            await fetch.wait()
            await self._admit_again(session, context)
        while not self._perform_some(session, through):
            await trio.lowlevel.checkpoint()
            await self._admit_again(session, context)
        reply.sequences.extend([self._result(session, operation) for operation in request.operations])
        if not all(reply.sequences):
            raise UnavailableError(f"session {session} must send its delegated commands again")
        return self._with_failed(request, reply)

    async def _admit_again(self, session: int, context: RequestContext) -> None:
        await self._machine.log.admit()
        await self._machine.prepare()
        self._admission.check(session, context.connection)

    def _with_failed(
        self, request: metadata_pb2.ConfirmOwnRequest, reply: metadata_pb2.ConfirmOwnReply
    ) -> metadata_pb2.ConfirmOwnReply:
        """The mount gives up no stripe of an unconfirmed command. So one that is not allocated is in use."""
        if ids := [each.stripe_id for each in request.failed if each.stripe_id <= NUMBER_MAX]:
            reply.failed_in_use.extend(
                self._machine.read(
                    lambda state: [each for each in ids if state.allocations.get(each) is None]
                )
            )
        return reply

    def _perform_some(self, session: int, through: int) -> bool:
        """Perform waiting commands for one turn. False: more are due."""
        most = TURN_COMMANDS if len(self._leases.sessions) > 1 else LONE_TURN_COMMANDS
        try:
            return self._queues.perform(session, through, most)
        except WormError as error:
            raise UnavailableError(
                f"session {session} must send its delegated commands again: {error}"
            ) from error

    def _result(self, session: int, operation: int) -> int:
        """The sequence number of a command's log entry; 0: the command was not performed."""
        stored = self._machine.read(lambda state: state.sessions.reply(session, operation))
        return metadata_pb2.OwnResult.FromString(stored).sequence if stored else 0

    async def _perform_again(
        self,
        context: RequestContext,
        request: metadata_pb2.ConfirmOwnRequest,
        reply: metadata_pb2.ConfirmOwnReply,
    ) -> None:
        """Perform commands up to the first one that fails. Other sessions may have been served meanwhile."""
        session, commands = request.session_id, request.again.commands
        inodes = {inode for command in commands for inode in command.touched}
        inodes = set(self._shares.usable(context.principal, inodes, writes=True))
        undone = [command for command in commands if not self._result(session, command.operation)]
        needed = inodes & {inode for command in undone for inode in command.touched}
        while owed := self._exclusive.recall_inodes(session, needed):
            await self._recalls.wait_answered(owed)
            self._admission.check(session, context.connection)
        changed = self._changed_by_others(request, needed)
        # The same commands come again if the reply is lost. By then the first of them hide these changes.
        notes, last = self._admission.notes[session], commands[-1].operation
        changed |= notes.changed_by_others.get(last, set())
        notes.changed_by_others = {last: changed}
        self._queues.drop(session)  # they all came again
        give_places(commands, self._gate.packs(session, request.packs))
        try:
            self._queues.unflushed.check(session, replace_failed(commands, request.failed))
            for command in commands:
                sequence = self._result(session, command.operation)
                if not sequence:
                    _check_unchanged(command, changed)
                    _sign(request.again, command, self._machine.now_ns())
                    self._gate.admit(command)
                    outcome = self._gate.perform(command)
                    self._recalls.recall_readers(session, command.operation, outcome.touched)
                    sequence = cast("metadata_pb2.OwnResult", outcome.reply).sequence
                reply.sequences.append(sequence)
        except (UnavailableError, NoSpaceError) as error:
            self._recalls.recall_readers(session, 0, self._machine.take_unapplied())
            raise UnavailableError(error.message) from error
        except WormError as error:
            log.warning("session %d comes too late with its changes: %s", session, error.message)
            reply.failure = error.message
        self._leases.end_exclusive(session)  # it has only those that it claimed for these commands
        self._dirty_data.resent(session)
        await self._recalls.wait_answered(self._leases.untold_to(session, inodes))

    def _changed_by_others(self, request: metadata_pb2.ConfirmOwnRequest, inodes: set[int]) -> set[int]:
        """Those of the inodes that another session writes, or changed after the commands were decided."""
        session = request.session_id
        own = {self._result(session, command.operation) for command in request.again.commands}
        return {
            row.inode
            for row in self._machine.read(lambda state: [*filter(None, map(state.inodes.get, inodes))])
            if (row.change > request.seen_sequence and row.change not in own)
            or self._leases.foreign_writer(session, row.inode)
        }


def _sign(request: metadata_pb2.TellOwnRequest, command: metadata_pb2.OwnCommand, now_ns: int) -> None:
    """Give a command its caller and its final time."""
    caller = command.caller
    caller.session_id, caller.operation = request.session_id, command.operation
    caller.acknowledged = request.acknowledged
    if abs(command.time_ns - now_ns) >= TIMES_APART_NS:
        command.time_ns = now_ns


def _check_unchanged(command: metadata_pb2.OwnCommand, changed: Container[int]) -> None:
    """Raise StaleError if the command could undo a change. Other names in its directories do not matter."""
    _, change = change_of(command)
    parents = getattr(change, "parent", 0), getattr(change, "new_parent", 0)
    for inode in command.touched:
        if inode in changed and inode not in parents:
            raise StaleError(f"another mount changed inode {inode} meanwhile")
