"""The one way to change the metadata: a decision gets its place in the log, and is then applied.

The order is: decide on the state, append to the log, apply, answer. So the log has every change that was
answered, and the state can always be rebuilt from it.
"""

import sqlite3
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress

from google.protobuf.message import Message

from wormfs.core.errors import (
    DataLossError,
    FatalError,
    GracePeriodError,
    TooLargeError,
    UnavailableError,
    WormError,
)
from wormfs.core.events import Event, FileWritten
from wormfs.core.leases.ordering import is_independent, is_maintenance
from wormfs.core.model.mirrors import is_following
from wormfs.core.shares.membership import share_with
from wormfs.core.state import At, ContentChange, Decision
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log.port import MAINTENANCE, EventLog
from wormfs.metadata.state.entries import (
    Done,
    LogEntry,
    UnusableEntryError,
    apply_entry,
    can_replay,
    pack_entry,
    try_kept,
)
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import types_pb2

COMMIT_ENTRIES = 2_000
"""If so many entries come between two commits of the keeper's thread, the event loop commits them."""


class Sequencer:
    """Appends to the log of one mastership, and applies what it appended."""

    def __init__(self, keeper: StateKeeper, log: EventLog, epoch: int, clock: Callable[[], int]) -> None:
        self._keeper = keeper
        self._log = log
        self._epoch = epoch
        self._clock = clock
        self.gates: list[Callable[[Sequence[Event]], None]] = []
        """See Machine.gate_events."""
        self.watchers: list[Callable[[SqliteState, Sequence[Event]], None]] = []
        """See Machine.watch_events."""
        self.awaits_kept_entries: Callable[[], bool] = lambda: False
        """See Machine.protect_replay."""
        self.unreplayed: set[int] = set()
        """The sessions that the next master ends before it replays entries."""
        self.written_bytes = 0
        """See Machine.written_bytes."""
        self._first_served = (
            0  # the first entry of this mastership that is not independent (core.leases.ordering)
        )

    @property
    def sequence(self) -> int:
        """The last entry applied."""
        return self._keeper.state.head.applied

    def next_place(self, now_ns: int | None = None) -> At:
        """Place and time of the next entry. `now_ns`: instead of the clock's time."""
        return At(self._keeper.state.head.applied + 1, self._clock() if now_ns is None else now_ns)

    def change(self, decide: Callable[[SqliteState], Decision]) -> Decision:
        """Log and apply a decision of the master's own; without events there is no entry.

        Raises what `decide` raises, and as EventLog.append.
        """
        return self._keeper.read(lambda state: self._log_decision(decide(state)))

    def _log_decision(self, decision: Decision) -> Decision:
        if decision.events:
            self.append(decision, self.next_place(), None, None)
        return decision

    def replies_speculatively(self, session_id: int, *, with_maintenance: bool = True) -> bool:
        """See EventLog."""
        has_begun = 0 < self._first_served <= self._log.settled_sequence
        return has_begun and self._log.replies_speculatively(session_id, with_maintenance=with_maintenance)

    def answers_with_others(self, kept: int) -> bool:
        """See EventLog."""
        return 0 < self._first_served <= self._log.settled_sequence and self._log.answers_with_others(kept)

    def append(
        self, decision: Decision, at: At, caller: types_pb2.Caller | None, reply: Message | None
    ) -> None:
        """Log and apply a decision; `reply` is remembered for the caller's next try."""
        done = None
        if caller is not None and reply is not None and caller.session_id and caller.operation:
            done = Done(caller.session_id, caller.operation, caller.acknowledged, reply.SerializeToString())
        changes = () if decision.change is None else (decision.change,)
        self.append_events(decision.events, at, done, changes, is_request=caller is not None)

    def append_events(
        self,
        events: tuple[Event, ...],
        at: At,
        done: Done | None,
        changes: Sequence[ContentChange],
        *,
        is_request: bool,
    ) -> None:
        """Log and apply one entry. `changes`: as for apply_entry."""
        if not self._first_served and not is_independent(events) and self.awaits_kept_entries():
            raise GracePeriodError("the new master waits for its clients: try again in a few seconds")
        entry = LogEntry(at.sequence, self._epoch, at.time_ns, events, done)
        if done is None:
            session = MAINTENANCE if is_maintenance(events) else 0
        else:
            session = done.session_id if can_replay(events) else 0
        if not session:
            for gate in self.gates:
                gate(events)
        state = self._keeper.state
        self._count_written(events)  # these read the state, which may fail: not after the append
        for watcher in self.watchers:
            watcher(state, events)
        self._log.append(entry.sequence, pack_entry(entry), 0 if session in self.unreplayed else session)
        if not self._first_served and (is_request or not is_independent(events)):
            self._first_served = entry.sequence
        try:
            apply_entry(state, entry, *changes)
        except (sqlite3.Error, DataLossError) as error:
            # The entry is in the log: the state is rebuilt with it.
            self._keeper.rebuild_state(error)
        except Exception as error:
            self._replace_half_applied(f"log entry {entry.sequence} was applied in part: {error!r}")
        self._commit_if_due()

    def _count_written(self, events: Sequence[Event]) -> None:
        for event in events:
            if isinstance(event, FileWritten) and event.stripes and not event.patches:
                state = self._keeper.state
                if state.mirrors.all and not is_following(state.mirrors, share_with(state, event.inode)):
                    self.written_bytes += sum(each.length_bytes for each in event.stripes)

    def _replace_half_applied(self, problem: str) -> None:
        try:
            self._keeper.rebuild_state(problem)
        except Exception as error:
            raise FatalError(problem) from error

    def _commit_if_due(self) -> None:
        state = self._keeper.state
        if state.committed_sequence + COMMIT_ENTRIES <= state.head.applied == self._log.settled_sequence:
            self._keeper.commit()

    def together(self) -> AbstractContextManager[None]:
        """See Machine.together."""
        log = self._keeper.log
        if log is not self._log or log.holding:  # the etcd engine sends entries together by itself
            return nullcontext()
        return self

    def __enter__(self) -> None:
        self._keeper.log.hold()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            self._keeper.log.release()
        except WormError as error:
            self._take_back_unlogged()
            raise UnavailableError(f"changes were taken back: {error.message}") from error
        if kind is None:
            self._commit_if_due()

    def _take_back_unlogged(self) -> None:
        try:
            self._keeper.reset_state()
        except DataLossError as error:  # the state is behind the log now: nobody may read it
            with suppress(WormError):
                self._keeper.rebuild_state(error.message)

    def order_anew(self, session_id: int, kept: LogEntry) -> None:
        """Replay an entry that a session kept from an earlier mastership. Raises UnusableEntryError."""
        entry = kept._replace(sequence=self.sequence + 1, epoch=self._epoch, origin=kept.place)
        # The log may hold only entries that can be applied: every later master and replica must apply them.
        with self._keeper.state.all_or_nothing():
            try_kept(self._keeper.state, entry)
            for watcher in self.watchers:  # not earlier: the entry may be damaged
                watcher(self._keeper.state, entry.events)
            try:
                self._log.append(entry.sequence, pack_entry(entry), session_id)
            except TooLargeError as error:
                raise UnusableEntryError(error.message) from error
