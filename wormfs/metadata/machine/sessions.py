"""Clients' sessions, as the log has them.

Clients keep entries for which a master answered before the log had them. A new master replays them before it
serves requests (docs/design/many-servers.md, speculative replies).
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from itertools import islice

from wormfs.core import events as ev
from wormfs.core.content.writing import decide_close_session, decide_open_session
from wormfs.core.errors import DataLossError
from wormfs.core.events import SessionOpened, SessionRelabelled
from wormfs.core.features import Feature
from wormfs.core.leases import hard_sessions
from wormfs.core.leases.ordering import (
    SKIPPED_STRIPES,
    SPECULATIVE_MAX_ENTRIES,
    EntryOrigin,
    is_included,
    may_follow,
    skip_told,
)
from wormfs.core.model.records import SessionRow, Stripe
from wormfs.core.state import Decision
from wormfs.core.types import Codec
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.machine.sequencer import Sequencer
from wormfs.metadata.state.entries import LogEntry, UnusableEntryError, read_entry, read_kept
from wormfs.metadata.state.sqlite_state import SqliteState

logger = logging.getLogger(__name__)
_SEARCHED_ENTRIES = 3 * SPECULATIVE_MAX_ENTRIES


class SessionRegistry:
    """Opens, closes and lists sessions. Their leases are not in the log: master has them."""

    def __init__(self, keeper: StateKeeper, sequencer: Sequencer) -> None:
        self._read = keeper.read
        self._change = sequencer.change
        self._unreplayed = sequencer.unreplayed
        self._own_labels: tuple[str, ...] = ()

    def open(self, label: str, identity: str = "") -> int:
        """A new session's id. `identity`: as in Rights; empty: the client's connection has none."""
        session_id = self._read(lambda state: state.sessions.next_id)
        self._change(lambda state: decide_open_session(state, label, identity))
        if label in self._own_labels:
            self._unreplayed.add(session_id)
        return session_id

    def identify(self, session_id: int, label: str, identity: str) -> None:
        """Note the identity that the client of a session has got since it began. Idempotent."""
        if identity and not self._read(lambda state: state.sessions.identity(session_id)):
            self._change(lambda _: Decision((SessionOpened(session_id, label, identity),)))

    def mark(self, session_id: int, mark: str) -> None:
        """Change the end of a session's label, if the cluster has that feature. Idempotent."""
        self._relabel(session_id, lambda label: hard_sessions.marked(label, mark))

    def mark_lost_locks(self, session_id: int, *, has_lost: bool) -> None:
        """As `mark`, for LOST_LOCKS."""
        self._relabel(session_id, lambda label: hard_sessions.with_lost_locks(label, has_lost=has_lost))

    def _relabel(self, session_id: int, change: Callable[[str], str]) -> None:
        def decide(state: SqliteState) -> Decision:
            new = change(old := state.sessions.label(session_id))
            is_due = (
                new != old and state.sessions.has(session_id) and state.features.has(Feature.HARD_SESSIONS)
            )
            return Decision((SessionRelabelled(session_id, new),) if is_due else ())

        self._change(decide)

    def close(self, session_id: int, *, may_return: bool = False) -> None:
        """End a session: its allocated stripes become garbage. Idempotent.

        `may_return`: its client may live on, so the state keeps its remembered replies.
        """
        self._change(lambda state: decide_close_session(state, session_id, may_return=may_return))
        self._unreplayed.discard(session_id)

    def end_with_mastership(self, *labels: str) -> None:
        """Sessions with these labels last for one mastership. Call it at its start: it ends the earlier ones.

        Their entries cannot be replayed, so no speculative reply may follow one that is not committed.
        """
        self._own_labels = labels
        self.close_labelled(*labels)

    def close_labelled(self, *labels: str) -> None:
        """End all sessions that have one of these labels."""
        for session in self.all():
            if session.label in labels:
                self.close(session.session_id)

    def all(self) -> list[SessionRow]:
        """Every session, by id."""
        return self._read(lambda state: state.sessions.all())

    def has(self, session_id: int) -> bool:
        """Whether the session lives."""
        return self._read(lambda state: state.sessions.has(session_id))


class Handover:
    """First `adopt` for each session, then `begin_serving`; from then on only `has_kept`."""

    def __init__(self, keeper: StateKeeper, sequencer: Sequencer) -> None:
        self._keeper = keeper
        self._sequencer = sequencer
        self._is_over = False

    def begin_serving(self) -> None:
        """Log a barrier: entries that clients kept from an earlier master cannot be replayed after it.

        Call it when all kept entries are adopted, before any request is served; then wait for `confirm`.
        The barrier also skips the inode numbers and stripe ids that the earlier master may have given out in
        entries that are lost.
        """
        if not self._is_over:
            self._sequencer.change(_barrier)
            self._is_over = True

    def adopt(self, session_id: int, kept: Sequence[bytes]) -> bool:
        """Replay the entries that a session kept from an earlier mastership, before any request is served.

        Skips entries that the log has. Returns False when some entries are lost: they can no longer be
        replayed, or no master can ever replay them (state/entries.py).
        Raises NotMasterError, UnavailableError, NoSpaceError: the session must ask again then.
        """
        return self._keeper.read(lambda _: self._adopt(session_id, kept))

    def _adopt(self, session_id: int, kept: Sequence[bytes]) -> bool:
        try:
            for entry in self._missing(session_id, kept):
                state = self._keeper.state
                maker = entry.done.session_id if entry.done is not None else session_id
                # The stripes of a session that has ended are garbage: no file may get them now.
                if not may_follow(state.head.tail, entry.place) or not state.sessions.has(maker):
                    return False
                self._sequencer.order_anew(maker, entry)
        except UnusableEntryError as error:
            logger.error("session %d replays %s: lost, with all entries behind it", session_id, error.message)
            return False
        return True

    def has_kept(self, session_id: int, kept: Sequence[bytes]) -> bool:
        """Whether all entries that a session kept are in the log."""
        return self._keeper.read(lambda _: self._has_kept(session_id, kept))

    def _has_kept(self, session_id: int, kept: Sequence[bytes]) -> bool:
        try:
            return next(self._missing(session_id, kept), None) is None
        except UnusableEntryError as error:
            logger.error("session %d replays %s: lost", session_id, error.message)
            return False

    def _missing(self, session_id: int, kept: Sequence[bytes]) -> Iterator[LogEntry]:
        """The kept entries that the log lacks, each looked up when it is asked for."""
        logged: set[EntryOrigin] | None = None
        for payload in kept:
            entry, state = read_kept(payload), self._keeper.state
            tail, done = state.head.tail, entry.done
            if is_included(tail, entry.place):
                continue
            if done is None:
                is_done = entry.place.epoch < tail.epoch  # maintenance, which a later master does again
            elif done.session_id == session_id:
                is_done = (
                    done.operation <= state.sessions.acknowledged(session_id)
                    or state.sessions.reply(session_id, done.operation) is not None
                )
            elif entry.place.epoch == tail.epoch:
                is_done = False
            else:  # the other session also acknowledges commands that it was told are lost
                logged = self._logged_from(entry.place.sequence) if logged is None else logged
                is_done = entry.place in logged
            if not is_done:
                yield entry

    def _logged_from(self, sequence: int) -> set[EntryOrigin]:
        """The first places of the log's entries from `sequence` on, as far as replayed ones can lie."""
        records = islice(self._keeper.source.read(sequence - 1), _SEARCHED_ENTRIES)
        try:
            return {read_entry(record.payload).place for record in records}
        except DataLossError:  # trimmed: a needless report of a loss is the lesser evil
            return set()


def _barrier(state: SqliteState) -> Decision:
    last = Stripe(0, state.allocations.next_id + SKIPPED_STRIPES, Codec.ZFEC, 1, 0, 0, 0, 0, ())
    skip_stripes = ev.StripesAllocated(0, 0, (last,)), ev.StripesAbandoned((last.stripe_id,))
    return Decision((skip_told(state.inodes.next_number), *skip_stripes))
