"""Asks sessions how long their files are with dirty bytes, and recalls their reservations.

A session answers without flushing anything, and behind all its delegated commands. So when the answers are
here, the master knows all that programs were told.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from wormfs.core.auth.access import Principal
from wormfs.core.errors import UnavailableError
from wormfs.core.limits import FILE_SIZE_MAX_BYTES, NUMBER_MAX
from wormfs.core.model.records import Amount, Inode
from wormfs.core.quotas.reservations import ReservationTable
from wormfs.master.admission import SessionAdmission
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.registry import DataBuffer, RequestContext
from wormfs.rpc.v1 import metadata_pb2, types_pb2

FIGURES_WAIT_S = 2.0
"""Totals leave out the dirty data of a session that does not answer in this time."""
RECALL_WAIT_S = 7.0
"""A session that does not answer in this time keeps its reservations. Clients repeat a request after 10 s."""
LOOK_AGAIN_S = 0.25
"""For sessions that expire or end: nobody reports that."""


class DirtyFile(NamedTuple):
    """A file as the metadata has it, and as its writer has it."""

    row: Inode
    more_bytes: int
    mtime_ns: int


@dataclass(slots=True)
class Reporter:
    """A session whose program knows reservations."""

    is_bound: bool  # to shares: it may lie
    round: int = 0  # of its last report without reservations
    answered: int = 0  # the last question
    recalled: int = 0  # the last question that it answered with a new round
    is_silent: bool = False  # it did not answer the last question in time
    files: list[metadata_pb2.UnsavedFile] = field(default_factory=list)


class DirtyDataReports:
    """Collects the sizes of dirty files from the sessions."""

    def __init__(self, admission: SessionAdmission, ledger: ReservationTable) -> None:
        self._machine = admission.machine
        self._leases = admission.leases
        self._admission = admission
        self._ledger = ledger
        self.reporters: dict[int, Reporter] = {}
        self._resends: set[int] = set()  # sessions with delegated commands that no ledger may know of
        self._question = 0
        self._heard = trio.Event()

    # --- what sessions tell -------------------------------------------------------------------

    def opened(self, session: int, request: metadata_pb2.OpenSessionRequest, principal: Principal) -> None:
        """A session was opened or resumed. Its report answers all questions so far."""
        if request.HasField("unsaved"):
            is_bound = principal.grants is not None
            resends = bool(request.exclusive_leases) and session == request.session_id and not is_bound
            (self._resends.add if resends else self._resends.discard)(session)
            self.reporters[session] = Reporter(is_bound, 0, self._question, self._question)
            self._note(session, request.unsaved)
        if self._machine.keeper.identity.quotas.all:
            self._machine.read(lambda state: self._find_nameless(state, request.open_inodes))

    def ended(self, session: int) -> None:
        """A session has ended."""
        self.reporters.pop(session, None)
        self._resends.discard(session)

    def _find_nameless(self, state: SqliteState, inodes: Iterable[int]) -> None:
        for row in filter(None, map(state.inodes.get, inodes)):
            if not row.nlink and row.inode not in self._ledger.nameless:
                self._ledger.lost_name(state, row.inode, row.parent)

    async def tell(
        self, context: RequestContext, request: metadata_pb2.TellUnsavedRequest, _: DataBuffer | None
    ) -> types_pb2.Empty:
        """Take a session's answer."""
        self._admission.check_own(request.session_id, context.connection)
        reporter = self.reporters.get(request.session_id)
        if reporter is not None and request.session_id in self._leases.sessions:
            self._note(request.session_id, request.unsaved)
            reporter.is_silent = False
            reporter.answered = max(reporter.answered, request.question)
            if request.unsaved.round:
                reporter.recalled = max(reporter.recalled, request.question)
        return types_pb2.Empty()

    def resent(self, session: int) -> None:
        """All delegated commands that a session had when it resumed are performed, or lost."""
        if session in self.reporters:
            self._resends.discard(session)
            self._wake()

    def _note(self, session: int, dirty_data: metadata_pb2.Unsaved) -> None:
        reporter, opens = self.reporters[session], self._leases.sessions[session].opens
        files = {
            each.inode: each
            for each in dirty_data.files
            if each.inode in opens and each.inode <= NUMBER_MAX and each.size_bytes <= FILE_SIZE_MAX_BYTES
        }
        reporter.files = list(files.values())  # each file once, however often a session lists it
        if dirty_data.round > reporter.round:
            reporter.round = dirty_data.round
            sizes = {each.inode: each.size_bytes for each in reporter.files}
            if reporter.is_bound and sizes:
                self._machine.read(lambda state: self._replace_checked(state, session, sizes))
            else:
                self._ledger.replace(session, sizes)
        self._wake()

    def _replace_checked(self, state: SqliteState, session: int, sizes: dict[int, int]) -> None:
        """A session that may lie keeps what it had. More it gets only as far as the quotas have space."""
        ledger = self._ledger
        had = {inode: ledger.reservations.get(inode, {}).get(session, 0) for inode in sizes}
        ledger.replace(session, {inode: min(sizes[inode], had[inode]) for inode in sizes})
        for inode, size_bytes in sizes.items():
            if self._leases.writers.get(inode) == session and state.totals.are_counted:
                growth = ledger.growth(state)
                more_bytes = size_bytes - growth.weight_bytes(inode)
                amounts = {each: Amount(times * more_bytes) for each, times in growth.weights(inode).items()}
                if not ledger.short(state, amounts):
                    ledger.take(amounts)
                    ledger.give(session, inode, size_bytes)

    def _wake(self) -> None:
        self._heard.set()
        self._heard = trio.Event()

    # --- asking -------------------------------------------------------------------------------

    @property
    def resending(self) -> list[int]:
        """The sessions whose delegated commands from before a resume may still come."""
        return list(filter(self._may_answer, self._resends))

    async def wait_resent(self) -> None:
        """Return when no session is `resending`, or after RECALL_WAIT_S."""
        await self._wait(lambda: not self.resending, RECALL_WAIT_S)
        for session in self.resending:
            self.resent(session)

    async def recall_reservations(self, sessions: Iterable[int]) -> None:
        """Have sessions give up all reservations that they have not used. Raises NotMasterError."""
        message = metadata_pb2.AskUnsaved(recalls=True, wants_closes=bool(self._ledger.nameless))
        await self._ask(sessions, message, RECALL_WAIT_S)

    async def files(self) -> list[DirtyFile]:
        """All files with dirty data. All delegated commands so far are performed then.

        Raises NotMasterError.
        """
        leases = self._leases
        asked = {*leases.writers.values(), *leases.exclusive.sessions}
        await self._ask(asked, metadata_pb2.AskUnsaved(), FIGURES_WAIT_S)
        told = [
            each
            for session in asked & self.reporters.keys()
            for each in self.reporters[session].files
            if leases.writers.get(each.inode) == session
        ]
        rows = self._machine.read(lambda state: [state.inodes.get(each.inode) for each in told])
        return [
            DirtyFile(row, max(0, each.size_bytes - row.size_bytes), each.mtime_ns)
            for row, each in zip(rows, told, strict=True)
            if row is not None and row.nlink
        ]

    async def _ask(self, sessions: Iterable[int], message: metadata_pb2.AskUnsaved, limit_s: float) -> None:
        question = message.question = self._question = self._question + 1
        asked = [each for each in sessions if each in self.reporters and self._may_answer(each)]
        for session in asked:
            if connection := self._admission.connections.get(session):
                with suppress(UnavailableError):  # the session resumes with a report, or expires
                    connection.push(message)

        def awaited() -> list[Reporter]:
            """A silent session delays one question only; but exact quotas need a trusted one's answer."""
            reporters = [self.reporters[each] for each in asked if self._may_answer(each)]
            if not message.recalls:
                return [each for each in reporters if each.answered < question and not each.is_silent]
            owing = [each for each in reporters if each.recalled < question]
            return [each for each in owing if not (each.is_silent and each.is_bound)]

        await self._wait(lambda: not awaited(), limit_s)
        for reporter in awaited():
            reporter.is_silent = True

    def _may_answer(self, session: int) -> bool:
        return session in self._leases.sessions and session not in self._leases.expired_sessions

    async def _wait(self, is_over: Callable[[], bool], limit_s: float) -> None:
        until_s = trio.current_time() + limit_s
        while not is_over() and trio.current_time() < until_s:
            self._admission.check_running()
            with trio.move_on_after(LOOK_AGAIN_S):
                await self._heard.wait()
