"""The metadata state machine: commands in, events logged and applied, replies out.

One machine per master. It answers requests, and has a part for each subject that the master changes by
itself. Call everything that is not async from the trio thread.
"""

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, suppress
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias, TypeVar

import trio
from google.protobuf.message import Message

from wormfs.core import events as ev
from wormfs.core.content.writing import AllocatedPlacement, decide_allocate
from wormfs.core.errors import InvalidError, NoSpaceError, SessionExpiredError, UnavailableError, WormError
from wormfs.core.features import Feature
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.jobs import Job
from wormfs.core.model.records import Counts, Stripe
from wormfs.core.objects.file_changes import with_true_records
from wormfs.core.state import At, ContentChange, Decision, Touch
from wormfs.metadata.database import connect
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log.disk_guard import DiskGuard
from wormfs.metadata.log.embedded import SEGMENT_BYTES, EmbeddedLog
from wormfs.metadata.log.port import EventLog
from wormfs.metadata.machine.cluster import ClusterRegistry
from wormfs.metadata.machine.content import ClusterStripes, GarbageQueue
from wormfs.metadata.machine.sequencer import Sequencer
from wormfs.metadata.machine.sessions import Handover, SessionRegistry
from wormfs.metadata.operations.content import COMMIT_WRITE, commit_inline
from wormfs.metadata.operations.index import BY_REQUEST
from wormfs.metadata.operations.record import Operation
from wormfs.metadata.operations.replies import changed_attributes
from wormfs.metadata.space import NO_PLACES, NodeFolders
from wormfs.metadata.state import checks
from wormfs.metadata.state.checks import WRONG_TOTALS
from wormfs.metadata.state.convert import fill_attributes, stripe_message
from wormfs.metadata.state.entries import Done
from wormfs.metadata.state.files import state_path
from wormfs.metadata.state.guarded import PageFetcher
from wormfs.metadata.state.mirror_view import users_view
from wormfs.metadata.state.restored import EPOCH_STEP
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.metadata.state.stripe_index import WRONG_INDEX
from wormfs.metadata.warming import ColdPage, first_cold_page, is_cold
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2
from wormfs.system.clocks import wall_time_ns

NameChange: TypeAlias = (
    filesystem_pb2.MakeNodeRequest
    | filesystem_pb2.LinkRequest
    | filesystem_pb2.UnlinkRequest
    | filesystem_pb2.RemoveDirRequest
    | filesystem_pb2.RenameRequest
    | metadata_pb2.PublishFileRequest
)

T = TypeVar("T")


class Outcome(NamedTuple):
    """What a request came to."""

    reply: Message
    sequence: int  # wait_durable(sequence) makes it durable
    touched: tuple[Touch, ...] = ()  # what other sessions must invalidate; empty for queries and retries


class Machine:
    """The metadata of a cluster. Made by `open` or `lead`.

    While the keeper has no state (no disk takes it), methods that need one raise UnavailableError.
    """

    def __init__(self, keeper: StateKeeper, log: EventLog, epoch: int, clock: Callable[[], int]) -> None:
        self.keeper = keeper
        self.log = log
        self.epoch = epoch
        self.generation = epoch // EPOCH_STEP
        """How often the log has begun anew: by a restore, a recovery or the move to etcd."""
        self._clock = clock
        self._sequencer = Sequencer(keeper, log, epoch, clock)
        self.cluster = ClusterRegistry(keeper, self._sequencer)
        self.sessions = SessionRegistry(keeper, self._sequencer)
        self.content = ClusterStripes(keeper, self._sequencer)
        self.garbage = GarbageQueue(keeper, self._sequencer)
        self.handover = Handover(keeper, self._sequencer)
        self._fetcher = PageFetcher(keeper.log.guard)
        self._unapplied: tuple[Touch, ...] = ()
        self.request_count = 0
        self.walked_s = 0.0  # the work of all long walks: see master/pacer.py
        self.check_decision: Callable[[SqliteState, Message, Decision], None] = lambda *_: None
        """Raises if a request's decision does not fit the quotas. Called only while there are some."""
        self.are_disks_nearly_full: Callable[[], bool] = lambda: False
        """Only then can chunks be what leaves the metadata no space."""

    @classmethod
    def lead(
        cls,
        keeper: StateKeeper,
        log: EventLog,
        epoch: int,
        *,
        node: int = 0,
        clock: Callable[[], int] = wall_time_ns,
    ) -> Machine:
        """Begin a mastership with a state that is at the log's end, and log this as its first entry.

        `node`: the master's number; 0 when it has none yet. `clock`: nanoseconds since 1970 UTC.
        """
        machine = cls(keeper, log, epoch, clock)
        keeper.source = log
        machine.change(lambda _: Decision((ev.MasterElected(epoch, node),)))
        return machine

    @classmethod
    def open(
        cls,
        directories: Sequence[Path],
        *,
        copies: int,
        clock: Callable[[], int] = wall_time_ns,
        node: int = 1,
        create: bool = True,
        segment_bytes: int = SEGMENT_BYTES,
        places: NodeFolders = NO_PLACES,
        guard: DiskGuard | None = None,
    ) -> Machine:
        """Recover log and state from the `metadata` folders of these disk folders, or begin new ones.

        `copies`: disks that hold log and checkpoints (m + 1). `clock`: nanoseconds since 1970 UTC.
        `create=False`: raise DataLossError instead of beginning anew, for a node that had metadata.
        `guard`: see EmbeddedLog.open.
        Raises DataLossError, WrongClusterError, UnavailableError (no disk can be written).
        """
        folders = [*places.fast, *directories]
        log = EmbeddedLog.open(
            folders, copies=copies, create=create, segment_bytes=segment_bytes, guard=guard
        )
        try:
            log.copies.set_witnesses(directories)
            keeper = StateKeeper(log, directories, places)
        except BaseException:
            log.close()
            raise
        try:
            # The node is the only candidate; the epoch still distinguishes histories.
            machine = cls.lead(keeper, log, keeper.state.cluster.epoch + 1, node=node, clock=clock)
            keeper.checkpointer.replicate_now()
        except BaseException:
            keeper.close()
            raise
        return machine

    def close(self) -> None:
        """Commit, sync and close everything. Called last; `upkeep.run` must have ended."""
        self.keeper.close()

    def now_ns(self) -> int:
        """The clock that dates every change: nanoseconds since 1970 UTC."""
        return self._clock()

    @property
    def sequence(self) -> int:
        """The last entry applied."""
        return self.keeper.state.head.applied

    @property
    def written_bytes(self) -> int:
        """Of the stripes that users have written while there were mirrors. Packs and patches do not count."""
        return self._sequencer.written_bytes

    def next_place(self) -> At:
        """Place and time of the next entry."""
        return self._sequencer.next_place()

    def read(self, question: Callable[[SqliteState], T]) -> T:
        """Call `question` with the state; see StateKeeper.read."""
        return self.keeper.read(question)

    def change(self, decide: Callable[[SqliteState], Decision]) -> Decision:
        """Log and apply a decision of the master's own; see Sequencer.change."""
        return self._sequencer.change(decide)

    def gate_events(self, check: Callable[[Sequence[ev.Event]], None]) -> None:
        """Have `check` called before an entry is logged that sessions cannot replay. It may raise."""
        self._sequencer.gates.append(check)

    def watch_events(self, note: Callable[[SqliteState, Sequence[ev.Event]], None]) -> None:
        """Have `note` called before any entry is logged. The state has a replayed one already."""
        self._sequencer.watchers.append(note)

    def protect_replay(self, is_awaited: Callable[[], bool]) -> None:
        """While this returns True, a change after which no kept entry can follow raises GracePeriodError."""
        self._sequencer.awaits_kept_entries = is_awaited

    def together(self) -> AbstractContextManager[None]:
        """Write the entries of all commands in the body to the log at its end, in one write to each disk.

        The body must not switch tasks, and none of its replies or errors may leave before the end. Blocks
        may nest. The entries are also written when the body raises.

        Raises UnavailableError when the write fails. Then the log and the state have only the first few
        commands, mostly none. The caller drops all replies, and what it noted about them; clients repeat the
        commands under their old numbers.
        """
        return self._sequencer.together()

    def jobs(self) -> list[Job]:
        """Every job, by number."""
        return self.read(lambda state: state.jobs.all())

    def replies_speculatively(self, session_id: int, *, with_maintenance: bool = True) -> bool:
        """True if a reply may show the current state to this session, which keeps `unsettled` entries."""
        return self._sequencer.replies_speculatively(session_id, with_maintenance=with_maintenance)

    def answers_with_others(self, kept: int) -> bool:
        """As `replies_speculatively`, for a session that also keeps others' entries, up to `kept`."""
        return self._sequencer.answers_with_others(kept)

    # --- requests -----------------------------------------------------------------------------

    def may_block(self) -> bool:
        """Whether a request may have to wait for a disk now. Then call `prepare` first."""
        return self.keeper.identity.background.must_join or is_cold()

    async def prepare(self, request: Message | None = None) -> None:
        """Wait for the commit under way, and have threads fetch the pages that a request needs."""
        await self.keeper.identity.background.wait()
        if request is not None and is_cold():
            await self._fetcher.fetch_all(self.keeper.disk, lambda: self._rehearse(request))
            await self.keeper.identity.background.wait()

    def _rehearse(self, request: Message) -> ColdPage | None:
        """Answer or decide a request up to the first cold page, and drop the result."""
        operation = BY_REQUEST[type(request)]

        def queries(state: SqliteState) -> None:
            if state.snapshots.last_number:
                operation.check_real(request)
            if operation.answer is not None:
                operation.answer(state, request)
            elif operation.decide is not None:
                operation.decide(state, self._sequencer.next_place(), request)

        with suppress(WormError):  # performing the request raises it again
            return self.read(lambda state: first_cold_page(lambda: queries(state)))
        return None

    def execute(self, request: Message, *, now_ns: int | None = None, for_user: bool = False) -> Outcome:
        """Answer a Metadata service request. Raises WormError subclasses; a retry repeats its reply.

        `for_user`: a query sees the targets of mirrors as users do.
        """
        self.request_count += 1
        try:
            return self._execute(request, now_ns, for_user)
        except sqlite3.Error as error:
            return self.keeper.put_right(error, lambda: self._execute(request, now_ns, for_user))
        except OverflowError as error:
            raise InvalidError("a number past 63 bits names nothing here") from error

    def _execute(self, request: Message, now_ns: int | None, for_user: bool) -> Outcome:
        operation = BY_REQUEST[type(request)]
        state = self.keeper.state
        if state.snapshots.last_number:
            operation.check_real(request)
        if operation.answer is not None:
            return Outcome(
                operation.answer(users_view(state) if for_user else state, request), state.head.applied
            )
        if operation.decide is None:
            raise InvalidError(f"{operation.method.name} is not a request for the metadata machine")
        caller: types_pb2.Caller = request.caller  # type: ignore[attr-defined]
        remembered = self._remembered(caller, operation)
        if remembered is not None and not self._is_freed(request, remembered):
            return remembered
        at = self._sequencer.next_place(now_ns)
        if operation.grows and (shortage := self.keeper.short_of_space) and not operation.shrinks(request):
            may_be_chunks = not self.keeper.log_full and self.are_disks_nearly_full()
            if not (may_be_chunks and operation.frees_chunks(state, request)):
                raise NoSpaceError(shortage)
        decision = with_true_records(state, at, operation.decide(state, at, request))
        if state.quotas.all and decision.events:
            self.check_decision(state, request, decision)
        make_reply = operation.make_reply
        reply = operation.method.reply() if make_reply is None else make_reply(state, decision, at.sequence)
        if decision.events:
            self._unapplied = decision.touched
            self._sequencer.append(decision, at, caller, reply)
            self._unapplied = ()
        return Outcome(reply, self.keeper.state.head.applied, decision.touched)

    def execute_commits(self, commits: Sequence[metadata_pb2.CommitWriteRequest]) -> dict[int, Outcome]:
        """Perform one session's commits of inline data in one log entry. Returns the outcomes by inode.

        It leaves out those that fail or were done before, and all but one of a file.
        Raises as `execute`: QuotaError if they do not fit together.
        """
        self.request_count += len(commits)
        return self.read(lambda state: self._execute_commits(state, commits))

    def _execute_commits(
        self, state: SqliteState, commits: Sequence[metadata_pb2.CommitWriteRequest]
    ) -> dict[int, Outcome]:
        if self.keeper.short_of_space or not state.features.has(Feature.SHARED_SYNCS):
            return {}
        at, outcomes, changes = self._sequencer.next_place(), dict[int, Outcome](), list[ContentChange]()
        events, touched, replies = list[ev.Event](), list[Touch](), dict[int, bytes]()
        for commit in commits:
            inode, number = commit.inode, commit.caller.operation
            if inode in outcomes or number in replies or not number:
                continue
            try:
                if self._remembered(commit.caller, COMMIT_WRITE) is not None:
                    continue
                decision = with_true_records(state, at, commit_inline(state, at, commit))
            except WormError, OverflowError:
                continue
            assert decision.change is not None
            reply = changed_attributes(state, decision, at.sequence)
            outcomes[inode] = Outcome(reply, at.sequence, decision.touched)
            changes.append(decision.change)
            replies[number] = reply.SerializeToString()
            events += decision.events
            touched += decision.touched
        if events:
            caller, whole = commits[0].caller, Decision(tuple(events), touched=tuple(touched))
            if state.quotas.all:
                self.check_decision(state, commits[0], whole)
            (number, stored), *further = replies.items()
            done = Done(caller.session_id, number, caller.acknowledged, stored, tuple(further))
            self._unapplied = whole.touched
            self._sequencer.append_events(whole.events, at, done, changes, is_request=True)
            self._unapplied = ()
        return outcomes

    def take_unapplied(self) -> tuple[Touch, ...]:
        """What other sessions must invalidate although the command failed: the log has the command."""
        touched, self._unapplied = self._unapplied, ()
        return touched

    def tell_directories(self, request: NameChange, outcome: Outcome) -> None:
        """Add the directories' new attributes, and the other changed inodes, to a reply."""
        self.read(lambda state: _tell_directories(state, request, outcome))

    def remembered(self, request: Any) -> Outcome | None:
        """The reply already given to this command, if its client repeats it."""
        return self.read(lambda _: self._remembered(request.caller, BY_REQUEST[type(request)]))

    def _remembered(self, caller: types_pb2.Caller, operation: Operation[Any, Any]) -> Outcome | None:
        session = caller.session_id
        if not session:
            return None
        state = self.keeper.state
        if not state.sessions.has(session):
            raise SessionExpiredError(f"session {session} has expired; open a new one")
        number = caller.operation
        if not number:
            return None
        if max(number, caller.acknowledged) > NUMBER_MAX:
            raise InvalidError(f"session {session}: a number past 63 bits is no operation's")
        if number <= state.sessions.acknowledged(session):
            raise InvalidError(f"operation {number} of session {session} was acknowledged: its reply is gone")
        reply = state.sessions.reply(session, number)
        if reply is not None:
            return Outcome(operation.method.reply.FromString(reply), state.head.applied)
        return None

    def _is_freed(self, request: Message, remembered: Outcome) -> bool:
        """Whether a file made without a name was freed, because its client never got the reply."""
        if not isinstance(request, filesystem_pb2.MakeNodeRequest) or not request.unnamed:
            return False
        reply: metadata_pb2.FileMapReply = remembered.reply  # type: ignore[assignment]
        return self.keeper.state.inodes.get(reply.attributes.inode) is None

    def targets(self, request: Message) -> tuple[int, ...]:
        """Inodes whose attributes or content the request will read or change (write-lease recalls)."""
        reaches = BY_REQUEST[type(request)].reaches
        try:
            return self.read(
                lambda state: tuple([each for each in reaches(state, request) if each is not None])
            )
        except InvalidError:  # performing the request raises it again
            return ()

    def allocate(
        self,
        request: metadata_pb2.AllocateStripesRequest,
        placements: Sequence[types_pb2.Stripe],
        *,
        now_ns: int | None = None,
    ) -> Outcome:
        """Give the caller's session stripe ids with the placements chosen (codec, k, m and disks set).

        Also takes back the stripes in `request.abandoned`. The reply is an AllocateStripesReply.
        """
        return self.read(lambda state: self._allocate(state, request, placements, now_ns))

    def _allocate(
        self,
        state: SqliteState,
        request: metadata_pb2.AllocateStripesRequest,
        placements: Sequence[types_pb2.Stripe],
        now_ns: int | None,
    ) -> Outcome:
        if max(request.inode, *request.abandoned, 0) > NUMBER_MAX:
            raise InvalidError("a number past 63 bits names nothing here")
        remembered = self._remembered(request.caller, BY_REQUEST[type(request)])
        if remembered is not None:
            return remembered
        at = self._sequencer.next_place(now_ns)
        # Chunks lie in a folder for each number. A recent one keeps these folders small.
        file = state.inodes.next_number - 1 if request.pack.for_objects else 0
        decision = decide_allocate(
            state,
            session_id=request.caller.session_id,
            inode=file or request.inode,
            placements=[
                AllocatedPlacement(stripe.codec, stripe.k, stripe.m, tuple(stripe.disks), stripe.policy)
                for stripe in placements
            ],
            abandoned=request.abandoned,
            for_packs=request.HasField("pack"),
        )
        stripes: tuple[Stripe, ...] = decision.events[-1].stripes  # type: ignore[attr-defined]
        reply = metadata_pb2.AllocateStripesReply(stripes=[stripe_message(stripe) for stripe in stripes])
        for message in reply.stripes:
            message.file = file
        self._sequencer.append(decision, at, request.caller, reply)
        return Outcome(reply, self.sequence)

    # --- reading the whole state --------------------------------------------------------------

    def counts(self) -> Counts:
        """How much there is of everything; costs nothing."""
        return self.keeper.identity.head.counts()

    def digest(self) -> str:
        """A checksum of the whole state: equal sequences of entries give equal digests."""
        return self.read(checks.digest)

    def check_namespace(self) -> Iterator[str]:
        """Problems of the state's own structure, one line each; none in a sound one."""
        yield from checks.check_namespace(self.keeper.state)

    async def check_namespace_apart(self) -> list[str]:
        """Like check_namespace, on all entries that are settled now, while the machine goes on."""
        async with self.log.settled():
            self.keeper.commit()
            database = state_path(self.keeper.disk)
        try:
            problems = await trio.to_thread.run_sync(_problems_of, database)
        except sqlite3.Error as error:
            raise UnavailableError(f"{database}: the metadata state cannot be read: {error}") from error
        if any(each.startswith(WRONG_TOTALS) for each in problems):
            self.read(lambda state: state.totals.distrust())
        if any(each.startswith(WRONG_INDEX) for each in problems):
            self.read(lambda state: state.stripe_index.distrust())
        return problems


def _tell_directories(state: SqliteState, request: NameChange, outcome: Outcome) -> None:
    reply: Any = outcome.reply
    row = state.inodes.get(request.parent)
    if row is not None:
        fill_attributes(reply.parent, row)
    if not isinstance(reply, metadata_pb2.DirectoriesReply):
        return
    told = [request.parent]
    if (new_parent := getattr(request, "new_parent", request.parent)) != request.parent:
        told.append(new_parent)
        row = state.inodes.get(new_parent)
        if row is not None:
            fill_attributes(reply.new_parent, row)
    reply.touched.extend([touch.inode for touch in outcome.touched if touch.inode not in told])


def _problems_of(database: Path) -> list[str]:
    """Check a state on a separate connection: it sees the changes committed before the check begins."""
    with closing(connect(database, writable=True)) as connection:
        return list(checks.check_namespace(SqliteState(connection)))
