"""A session with the metadata master: queries, commands done exactly once, and the master's questions.

A command without a reply is sent again under its old number, on the connection that the session has then
(link.py). If the master has done the command already, it repeats the reply from memory.
"""

import logging
import random
from collections.abc import Awaitable, Callable, Container
from typing import Any

import trio
from google.protobuf.message import Message

from wormfs.client.journal.commands import KeptCommands
from wormfs.client.journal.records import Journal, JournalRecord
from wormfs.client.master.lease import recalled_inodes
from wormfs.client.master.link import RETRY_PAUSE_MAX_S, SessionConnection, SessionLink
from wormfs.client.master.operations import Operations
from wormfs.client.master.owner import SessionOwner
from wormfs.client.master.peers import PeerTable
from wormfs.client.master.share_root import ShareRoot
from wormfs.client.master.shared_syncs import SharedSyncs
from wormfs.client.options import ClientOptions
from wormfs.core.errors import (
    CallerGoneError,
    DeadlineError,
    InvalidError,
    NotMasterError,
    NotSupportedError,
    SessionExpiredError,
    UnavailableError,
    WormError,
)
from wormfs.metadata.operations.index import BY_METHOD
from wormfs.rpc.methods import (
    METADATA_ALLOCATE_STRIPES,
    METADATA_COMMIT_WRITE,
    METADATA_GET_SHARE_KEYS,
    METADATA_MAKE_NODE,
    METADATA_RECALL_DONE,
    METADATA_SYNC,
    Method,
    Reply,
    Request,
)
from wormfs.rpc.stream_client import CallReply, StreamConnection
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2

log = logging.getLogger(__name__)


def _serves_packs(method: Method[Any, Any], request: Any) -> bool:
    """Whether a pack may need this request, before the delegated commands can be sent again."""
    return method is METADATA_GET_SHARE_KEYS or (
        method is METADATA_ALLOCATE_STRIPES and request.HasField("pack")
    )


class ClientSession:
    """A client's session with the master.

    Every method raises a subclass of UnavailableError after its deadline. A hard mount has none.
    """

    def __init__(
        self, peers: PeerTable, nursery: trio.Nursery, label: str, options: ClientOptions, root: ShareRoot
    ) -> None:
        self.peers = peers
        self.root = root
        self._options = options
        self._random = random.Random()
        self._operations = Operations()
        self._making: dict[int, trio.Event] = {}  # by operation: each MakeNode without a reply
        self._commands: KeptCommands | None = None
        self.recall_count = 0
        self.link = SessionLink(
            peers, label, options, root, self._operations, Questions(self, nursery).arrived
        )
        self._syncs = SharedSyncs(self.link, peers)
        self.lease = self.link.lease
        self.lease_left_s = self.lease.left_s
        self.recalls = self.link.recalls
        self.clock = self.link.clock
        self.outage = self.link.outage
        self.delegated = self.link.delegated

    def set_owner(self, owner: SessionOwner) -> None:
        """Call this before the link runs. The owner needs the session, so it is made later."""
        self.owner = self.link.owner = owner

    def keep_in(self, journal: Journal) -> list[JournalRecord]:
        """Use the journal, and continue the session of an earlier process, before the link runs.

        Returns its commits without a reply. Each needs a call of `answered`.
        """
        self.link.keep_in(journal)
        self._commands = KeptCommands(journal)
        under_way = self.delegated.keep_in(journal) + [each.key for each in self._commands.left]
        self._operations.continue_from(journal.first_number, under_way)
        for each in self._commands.left_commits:
            self._operations.keep(each.key)
        return self._commands.left_commits

    async def finish_left_commands(self) -> None:
        """Have the commands performed for which an earlier process got no reply."""
        while self._commands is not None and self._commands.left:
            record = self._commands.left.pop(0)
            await self._commands.repeat(
                record, self.query if self.link.session_id == self.link.left_id else None
            )
            self._operations.end(record.key)
        self.link.left_id = 0

    @property
    def session_id(self) -> int:
        """The master's id for this session."""
        return self.link.session_id

    def check_master(self, what: str) -> None:
        """Raise NotSupportedError if the master is too old for the feature `what`."""
        if self.link.master_is_older:
            raise NotSupportedError(f"{what}: the master runs an older program; upgrade WormFS on its node")

    def cacheable_s(self, pushes_seen: int, *inodes: int) -> float:
        """How long a reply's data about these inodes may be cached: 0 if one was recalled after the reply."""
        return 0.0 if self.recalls.is_recalled(pushes_seen, inodes) else self.lease_left_s()

    def leased_s(self, pushes_seen: int) -> float:
        """As `cacheable_s`, for data that only this process keeps, and drops when the session resumes.

        Whatever passes on to the kernel must be limited to `lease_left_s`.
        """
        return 0.0 if self.recalls.is_recalled(pushes_seen, ()) else self.lease.valid_s()

    # --- calls -------------------------------------------------------------------------

    async def query(self, method: Method[Request, Reply], request: Request) -> CallReply[Reply]:
        """Ask the master. Repeats the request until the deadline."""
        caller = getattr(request, "caller", None)
        self.owner.query_begins(request)
        try:
            return await self._call(method, request, caller, self._options.patience_s)
        finally:
            self.owner.query_ended(request)

    async def command(self, method: Method[Request, Reply], request: Request) -> CallReply[Reply]:
        """Have the master change something, exactly once.

        A commit without a reply may have been done: `commit_done` finds out, until `answered` is called.
        """
        operation = self._operations.begin()
        pending = self.owner.command_begins(request)
        reply, refused, ended = None, False, trio.Event()
        slot = 0
        if method is METADATA_MAKE_NODE:
            self._making[operation] = ended
        try:
            caller: types_pb2.Caller = request.caller  # type: ignore[attr-defined]
            caller.operation = operation
            if self._commands is not None:
                slot = self._commands.begin(method, request)
            reply = await self._call(method, request, caller, self._options.patience_s)
        except UnavailableError, CallerGoneError, trio.Cancelled:
            if method is METADATA_COMMIT_WRITE:
                self._operations.keep(operation)
            raise
        except WormError:
            refused = True
            raise
        else:
            return reply
        finally:
            if slot and self._commands is not None:
                self._commands.end(slot, is_done=reply is not None)
            elif method is METADATA_COMMIT_WRITE and (refused or reply is not None):
                self.answered(operation)
            self.owner.command_ended(pending, request, reply, refused=refused)
            self._operations.end(operation)
            self._making.pop(operation, None)
            ended.set()

    async def wait_made(self, held: Container[int] = ()) -> None:
        """Wait for the replies to all MakeNode commands so far. Only these tell the new inodes' numbers.

        `held`: operations to leave out. They may be waiting for the space of the inodes in question.
        """
        for ended in [each for operation, each in self._making.items() if operation not in held]:
            await ended.wait()

    async def sync(self, inode: int = 0) -> None:
        """Wait until everything that the master answered is durable, and all stripes of this file."""
        if self.link.awaits_first_session:
            return
        self.delegated.burst.end()
        if self.delegated.has_files:  # else the master would have to ask for their packs
            await self.confirm_delegated()
        await self.query(METADATA_SYNC, metadata_pb2.SyncRequest(inode=inode))

    async def confirm_delegated(self) -> None:
        """Wait until the master has confirmed all delegated commands so far, or until they are lost."""
        self.delegated.burst.end()
        await self.wait_for_master(self.delegated.wait_confirmed)

    async def send_delegated(self) -> None:
        """Wait until all delegated commands so far have left this process.

        Then programs may get their replies.
        """
        await self.wait_for_master(self.delegated.wait_sent)

    async def wait_for_master(self, wait: Callable[[], Awaitable[None]]) -> None:
        """Wait for a request of another task, under the deadline of the caller's own requests."""
        with trio.move_on_after(self._options.patience_s):
            await wait()
            return
        raise DeadlineError(f"the master did not confirm changes within {self._options.deadline_s:g} s")

    async def commit_done(self, inode: int, operation: int) -> CallReply[filesystem_pb2.AttrReply] | None:
        """Return the reply to an earlier commit. None if it was not done, or if the master has forgotten it.

        This request never does the commit. Numbers of operations go on through sessions: under the id of the
        next session, the number belongs to no command.
        """
        # An invalid commit under the same number: the master repeats the old reply, or refuses the commit.
        again = metadata_pb2.CommitWriteRequest(inode=inode)
        again.caller.operation = operation
        again.stripes.add()
        try:
            return await self.query(METADATA_COMMIT_WRITE, again)
        except InvalidError:
            return None

    def answered(self, operation: int) -> None:
        """The result of a commit does not matter any more."""
        self._operations.settle(operation)
        if self._commands is not None:
            self._commands.settle(operation)

    async def _call(
        self,
        method: Method[Request, Reply],
        request: Request,
        caller: types_pb2.Caller | None,
        timeout_s: float,
    ) -> CallReply[Reply]:
        deadline_s = trio.current_time() + timeout_s
        link, incarnation = self.link, 0
        pause_s = 0.02
        asked_before = False
        while True:
            current: SessionConnection | None = None
            try:
                current = link.current
                if current is None or current.connection.closed.is_set():
                    current = await link.relink(deadline_s)
                if caller is not None and caller.operation:
                    done = await self._prepare(method, request)
                    if done is not None:
                        return done
                    current = link.current if link.current is current else None
                follows_delegated = self.delegated.must_resend and not _serves_packs(method, request)
                if current is None or (
                    follows_delegated and await link.waited_for_delegated(method, deadline_s)
                ):
                    continue
                if caller is not None:
                    incarnation = self._sign(caller, current, incarnation, method)
                elif method is METADATA_SYNC:  # the session may be a new one
                    request.session_id = link.session_id  # type: ignore[attr-defined]
                remembered = asked_before and caller is not None and caller.operation > 0
                ask = self._syncs.ask if method is METADATA_COMMIT_WRITE else link.ask
                return await ask(current, method, request, deadline_s, remembered=remembered)
            except (UnavailableError, NotMasterError) as error:
                first, asked_before = not asked_before, True
                slow = isinstance(error, DeadlineError) and not isinstance(error, NotMasterError)
                if BY_METHOD[method].opens or not slow:
                    link.unlink(current)
                if isinstance(error, SessionExpiredError) and incarnation and caller and caller.operation:
                    if not first or BY_METHOD[method].of_one_session:
                        raise
                    incarnation = 0  # the master refused it, so it was not done: the next session sends it
                self.outage.check(method)
                left_s = deadline_s - trio.current_time()
                if left_s <= 0:
                    asked = method.name.rpartition("/")[2]
                    raise DeadlineError(
                        f"the master did not answer {asked} within {timeout_s:g} s: {error.message}"
                    ) from error
                await self.outage.pause(min(pause_s * (0.5 + self._random.random()), left_s))
                pause_s = min(pause_s * 2, RETRY_PAUSE_MAX_S)

    async def _prepare(self, method: Method[Any, Reply], request: Any) -> CallReply[Reply] | None:
        """Have the owner check a command before it is sent. Returns the reply if it was done already."""
        if method is METADATA_COMMIT_WRITE:
            return await self.owner.before_commit(request)  # type: ignore[return-value]
        if not BY_METHOD[method].of_one_session:
            await self.owner.before_change()
        return None

    def _sign(
        self, caller: types_pb2.Caller, current: SessionConnection, incarnation: int, method: Method[Any, Any]
    ) -> int:
        """Sign a request. `incarnation`: that of the last attempt, or 0. Returns that of this attempt."""
        if caller.operation and not BY_METHOD[method].of_one_session:
            self.owner.check_heard()  # else the kernel may have let others change the same file
        if caller.operation and incarnation and incarnation != current.incarnation:
            raise SessionExpiredError(
                f"{method.name} was under way when the session expired; it is not known if it was done"
            )
        caller.session_id = self.link.session_id
        caller.acknowledged = self._operations.acknowledged
        return current.incarnation


def _only_invalidates(recall: metadata_pb2.Recall) -> bool:
    """Whether a recall drops only names and attributes. That may need no task."""
    return not (
        recall.data or recall.write_lease or recall.lock_right or recall.exclusive or recall.directories
    )


class Questions:
    """Handles the master's pushes that need a reply. Answers are sent by tasks of `nursery`."""

    def __init__(self, session: ClientSession, nursery: trio.Nursery) -> None:
        self._session = session
        self._nursery = nursery

    def arrived(self, message: Message, connection: StreamConnection, push: int) -> bool:
        """Take a push. `push`: its number, counted over all connections. True: a task has yet to answer."""
        session = self._session
        if isinstance(message, metadata_pb2.Recall):
            for inode in recalled_inodes(message):
                session.recalls.recalled(inode, push)
            session.recall_count += 1
            session.lease.owe(message.recall_id, connection)
            session.owner.on_recall(message)
            is_finished = _only_invalidates(message) and session.owner.finish_at_once(message)
            if is_finished and self._notify(message, connection):
                return False
            self._nursery.start_soon(self._answer_recall, message, connection)
        elif isinstance(message, metadata_pb2.AskUsed):
            self._nursery.start_soon(session.owner.tell_used, message)
        elif isinstance(message, metadata_pb2.AskUnsaved):
            session.owner.on_asked_dirty(message)
        return True

    def _notify(self, recall: metadata_pb2.Recall, connection: StreamConnection) -> bool:
        """Answer by a notice, which the master takes before all later requests. False: a call must answer."""
        session = self._session
        # During a resume, the master would take the notice as proof that its reply has arrived.
        if not recall.takes_notice or connection is not session.link.connection:
            return False
        done = metadata_pb2.RecallDoneRequest(session_id=session.session_id, recall_ids=(recall.recall_id,))
        try:
            connection.notify(METADATA_RECALL_DONE, done.SerializeToString())
        except UnavailableError:
            return False
        session.lease.notified(recall.recall_id)
        return True

    async def _answer_recall(self, recall: metadata_pb2.Recall, connection: StreamConnection) -> None:
        session = self._session
        try:
            kept = await session.owner.finish_recall(recall)
            if recall.exclusive:
                await session.confirm_delegated()
            if not kept and self._notify(recall, connection):
                return
            await session.query(
                METADATA_RECALL_DONE,
                metadata_pb2.RecallDoneRequest(
                    session_id=session.session_id, recall_id=recall.recall_id, kept=kept
                ),
            )
            session.lease.answered(recall.recall_id)
        except WormError as error:
            log.warning("another client waits: a recall of inode %d failed: %s", recall.inode, error.message)
        except Exception:  # a missing answer costs the leases; an error here would end the mount
            log.exception("a recall of inode %d: a bug in WormFS", recall.inode)
        finally:
            session.owner.recall_ended(recall)
