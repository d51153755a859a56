"""Holds changes to their quotas, and grants reservations (docs/use/quotas.md).

`check` decides at once. If its answer depends on what sessions have used of their reservations, it raises
UnsettledError. `settling` then recalls these reservations, and tries again. Until then the quotas in question
are *tight*: sessions get no reservation ahead, and no exclusive lease below them.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from typing import Any, TypeVar

from google.protobuf.message import Message

from wormfs.core.errors import QuotaError, TooLargeError, UnavailableError
from wormfs.core.limits import FILE_SIZE_MAX_BYTES, NEW_FILE_RESERVATION_BYTES
from wormfs.core.model.records import Amount
from wormfs.core.model.snapshot_inodes import check_real
from wormfs.core.namespace.changes import check_content, existing_inode
from wormfs.core.quotas.growth import may_grow
from wormfs.core.quotas.reservations import DELEGATED_AMOUNT, ReservationTable, unused
from wormfs.core.quotas.subjects import decide_set_quota, quotas_over, uid_of
from wormfs.core.state import Decision
from wormfs.core.wording import human_bytes
from wormfs.master.admission import SessionAdmission
from wormfs.master.dirty_data import RECALL_WAIT_S, DirtyDataReports
from wormfs.master.mirror_gate import ignores_quotas
from wormfs.metadata import upkeep
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.registry import DataBuffer, RequestContext
from wormfs.rpc.v1 import metadata_pb2

T = TypeVar("T")
ALL = 0
"""Among subjects: which quotas hold where is about to change, for many files."""
_FIGURES = -(1 << 40)
"""Among subjects: the totals are being counted, or delegated commands are sent again."""


class UnsettledError(QuotaError):
    """Sessions must give reservations back first. `keys`: subjects, ALL, or files that come under a quota."""

    def __init__(self, keys: Iterable[int], sessions: Iterable[int] = ()) -> None:
        super().__init__("other mounts hold the space of the quota: try again")
        self.keys, self.sessions = set(keys), set(sessions)


class Quotas:
    """Enforces quotas, and grants reservations in them."""

    def __init__(self, admission: SessionAdmission) -> None:
        self._machine = admission.machine
        self._leases = admission.leases
        self._admission = admission
        self.ledger = ReservationTable(admission.leases)
        self.dirty_data = DirtyDataReports(admission, self.ledger)
        self.recall_exclusive: Callable[[Collection[int]], Awaitable[None]]
        """Ends the exclusive leases of sessions. Set it before use: its owner needs this object."""
        self.tight: Counter[int] = Counter()
        self._settled: dict[int, set[int]] = {}  # by id of a request that is tried again
        admission.machine.check_decision = self._check_request
        admission.machine.watch_events(self.ledger.note_moves)

    @property
    def exist(self) -> bool:
        """Whether sessions need reservations."""
        return bool(self._machine.keeper.identity.quotas.all or self.tight)

    # --- checks -------------------------------------------------------------------------------

    def check(self, state: SqliteState, decision: Decision, settled: Collection[int] = ()) -> None:
        """Check that a decision fits all quotas, and take its space. Log it without a task switch.

        The machine calls this for every request, but not in `machine.change`: code that adds bytes or files
        in that way must call it first. Raises QuotaError; UnsettledError, for `guarded`.
        """
        if not state.quotas.all:
            return
        ledger = self.ledger
        ledger.note_nameless(state, decision.events)
        if not may_grow(decision.events):
            return
        self._check_figures(state, settled)
        growth = ledger.growth(state).add_events(decision.events)
        amounts = growth.amounts()
        if growth.moves_tree and ALL not in settled:
            raise UnsettledError([ALL], [key for key, each in self._leases.sessions.items() if each.opens])
        # The writer of an entering file has no limit yet. A moved reservation may be larger than its writer
        # needs.
        doubtful = growth.entering | (growth.changed if ledger.short(state, amounts) else set())
        for inode in doubtful.difference(settled):
            if openers := ledger.openers(inode):
                raise UnsettledError([inode], openers)
        if not (decision.only_deletes or ignores_quotas()):
            self._check_space(state, amounts, settled)
        ledger.take(amounts)
        if growth.loans:
            ledger.lend(state, growth.loans)

    def _check_request(self, state: SqliteState, request: Message, decision: Decision) -> None:
        """Never refuse what a mount has answered under its reservations.

        One that is bound to shares may lie.
        """
        session = request.caller.session_id  # type: ignore[attr-defined]
        if isinstance(request, metadata_pb2.OwnCommand):
            has_reservation = request.make_node.open and bool(quotas_over(state, request.make_node.parent))
            notes = self._admission.notes.get(session)
            if notes is not None and notes.grants is not None and may_grow(decision.events):
                self._check_delegated(
                    state, session, decision, NEW_FILE_RESERVATION_BYTES if has_reservation else 0
                )
            self.ledger.note_nameless(state, decision.events)
            if has_reservation:
                self.ledger.give(session, request.made, NEW_FILE_RESERVATION_BYTES)
            return
        reporter = self.dirty_data.reporters.get(session)
        if not isinstance(request, metadata_pb2.CommitWriteRequest) or reporter is None or reporter.is_bound:
            self.check(state, decision, self._settled.get(id(request), ()))

    def _check_delegated(
        self, state: SqliteState, session: int, decision: Decision, reserved_bytes: int
    ) -> None:
        """Check that a delegated command fits into the free space plus what its leases reserved."""
        self._check_figures(state, (_FIGURES,))
        ledger = self.ledger
        grown = ledger.growth(state).add_events(decision.events).amounts()
        amounts = {
            each: Amount(amount.bytes + reserved_bytes, amount.files) for each, amount in grown.items()
        }
        for subject in ledger.short(state, amounts):
            space = ledger.counted_space(state, subject)
            if subject in ledger.answering.get(session, ()):
                space = space.minus(Amount(-DELEGATED_AMOUNT.bytes, -DELEGATED_AMOUNT.files))
            if not space.holds(amounts[subject]):
                raise self._exceeded(state, subject, amounts[subject])
        ledger.take(amounts)

    def _check_figures(self, state: SqliteState, settled: Collection[int]) -> None:
        if _FIGURES not in settled and (not state.totals.are_counted or self.dirty_data.resending):
            raise UnsettledError([_FIGURES])
        if not state.totals.are_counted:
            raise UnavailableError("the master is still counting what the quotas hold: try again soon")

    def _check_space(
        self, state: SqliteState, amounts: Mapping[int, Amount], settled: Collection[int]
    ) -> None:
        short = self.ledger.short(state, amounts)
        for subject in short:
            if subject in settled or not unused(state, subject).holds(amounts[subject]):
                raise self._exceeded(state, subject, amounts[subject])
        if short:
            raise UnsettledError(short, self.ledger.holders(state, set(short)))

    def _exceeded(self, state: SqliteState, subject: int, amount: Amount) -> QuotaError:
        limit, space = state.quotas.all[subject], self.ledger.free_space(state, subject, amount)
        if space.holds(Amount(amount.bytes)):
            what = f"{limit.files} files has no space for {amount.files} more"
        else:
            what = f"{human_bytes(limit.bytes)} has no space for {human_bytes(amount.bytes)} more"
        reason = f"the quota of {what}; remove files, or see `wormfs quota list`"
        if subject < 0:
            return QuotaError(f"user {uid_of(subject)}: {reason}")
        return QuotaError.at(subject, reason, "directory")

    # --- settling -----------------------------------------------------------------------------

    def guarded(self, handler: Any) -> Any:
        """Serve by `handler`, and again after each UnsettledError."""

        async def handle(context: RequestContext, request: Any, data: DataBuffer | None) -> Any:
            try:
                return await handler(context, request, data)
            except UnsettledError as error:
                unsettled = error
            settled = self._settled[id(request)] = set()
            try:
                return await self._settling(unsettled, settled, lambda: handler(context, request, data))
            finally:
                del self._settled[id(request)]

        return handle

    async def set_quota(self, subject: int, bytes_max: int | None, files_max: int | None) -> None:
        """Change a quota, once no session can write there without reservation. Raises as decide_set_quota."""

        async def attempt() -> None:
            self._machine.change(lambda state: decide_set_quota(state, subject, bytes_max, files_max))

        await self._settling(UnsettledError([ALL], self._leases.sessions), set(), attempt)

    async def _settling(
        self, unsettled: UnsettledError, settled: set[int], attempt: Callable[[], Awaitable[T]]
    ) -> T:
        """Each round adds keys to `settled`, and no check raises UnsettledError for these."""
        try:
            while True:
                keys = unsettled.keys - settled
                settled |= keys
                self.tight.update(keys)
                await self._recall(keys, unsettled.sessions)
                try:
                    return await attempt()
                except UnsettledError as error:
                    unsettled = error
        finally:
            self.tight -= Counter(settled)

    async def _recall(self, keys: set[int], sessions: set[int]) -> None:
        if _FIGURES in keys:
            await upkeep.count_totals(self._machine.keeper, RECALL_WAIT_S)
            await self.dirty_data.wait_resent()
        if ALL in keys:
            answering = set(self._leases.exclusive.sessions)
        else:
            answering = {key for key, each in self.ledger.answering.items() if not keys.isdisjoint(each)}
        await self.recall_exclusive(answering)  # first: delegated operations make files with reservations
        await self.dirty_data.recall_reservations(sessions | answering)

    # --- reservations ------------------------------------------------------------------------------

    async def reserve(
        self, context: RequestContext, request: metadata_pb2.TakeCreditRequest, _: DataBuffer | None
    ) -> metadata_pb2.Credit:
        """Let a session make a file grow. Raises QuotaError."""
        session = request.caller.session_id
        await self._admission.admit_session(session, context.connection)
        check_real(request.inode)
        if request.size_bytes > FILE_SIZE_MAX_BYTES:
            raise TooLargeError.at(request.inode, f"no file may reach past {FILE_SIZE_MAX_BYTES} bytes")
        settled = self._settled.get(id(request), ())

        def grant(state: SqliteState) -> metadata_pb2.Credit:
            if state.quotas.all:
                self._check_figures(state, settled)
            return self._grant(state, session, request.inode, request.size_bytes, settled)

        return self._machine.read(grant)

    def add_reservation(self, session: int, reply: metadata_pb2.FileMapReply) -> None:
        """Give a new file its first reservation, to save its session the question."""
        state = self._machine.keeper.state
        if state.quotas.all and state.totals.are_counted and not self.dirty_data.resending:
            inode = reply.attributes.inode
            reply.credit.CopyFrom(self._machine.read(lambda state: self._grant(state, session, inode, 0, ())))

    def _grant(
        self, state: SqliteState, session: int, inode: int, size_bytes: int, settled: Collection[int]
    ) -> metadata_pb2.Credit:
        check_content(existing_inode(state, inode))
        ledger, reporter = self.ledger, self.dirty_data.reporters.get(session)
        reservation = metadata_pb2.Credit(round=reporter.round if reporter else 0, has_quotas=self.exist)
        growth = ledger.growth(state)
        weights, had_bytes = growth.weights(inode), growth.weight_bytes(inode)
        is_tight = not self.tight.keys().isdisjoint((ALL, inode, *weights))
        if not weights and not is_tight:
            reservation.size_bytes = FILE_SIZE_MAX_BYTES
            return reservation
        if size_bytes > had_bytes:
            needed = {each: Amount(times * (size_bytes - had_bytes)) for each, times in weights.items()}
            self._check_space(state, needed, settled)
            ledger.take(needed)
            ledger.give(session, inode, size_bytes)
        reservation.size_bytes = size_bytes
        if not is_tight:
            ahead_bytes = min(
                ledger.ahead_bytes(state, weights, size_bytes), FILE_SIZE_MAX_BYTES - size_bytes
            )
            ledger.take({each: Amount(times * ahead_bytes) for each, times in weights.items()})
            reservation.size_bytes += ahead_bytes
        ledger.give(session, inode, reservation.size_bytes)
        return reservation

    # --- delegated operations --------------------------------------------------------------------------

    def may_answer(self, state: SqliteState, session: int, *, gets_numbers: bool) -> bool:
        """Whether a session may get exclusive leases. False: it must lose those that it has, too."""
        self.ledger.end_answers(session)
        if not state.quotas.all:
            return ALL not in self.tight
        if ALL in self.tight or session not in self.dirty_data.reporters or not state.totals.are_counted:
            return False
        below = self.ledger.answering.get(session, set()) & state.quotas.all.keys() if gets_numbers else ()
        return all(min(self.ledger.counted_space(state, each)) >= 0 for each in below)

    def may_answer_in(self, state: SqliteState, session: int, directory: int) -> int | None:
        """Promise space for delegated operations in a directory.

        Returns its nearest quota, or 0; None: no space.
        """
        subjects = quotas_over(state, directory) if state.quotas.all else []
        if not subjects:
            return 0
        if self.dirty_data.resending or not self.tight.keys().isdisjoint(subjects):
            return None
        if not state.totals.are_xattrs_counted:  # the count may take the promised space
            return None
        new = set(subjects).difference(self.ledger.answering.get(session, ()))
        twice = Amount(2 * DELEGATED_AMOUNT.bytes, 2 * DELEGATED_AMOUNT.files)  # as much is left for others
        if self.ledger.short(state, dict.fromkeys(new, twice)):
            return None
        if new:
            self.ledger.answers_below(session, new)
        return subjects[0]
