"""Clients' sessions, as the log has them."""

from wormfs.core.content.writing import decide_close_session, decide_open_session
from wormfs.core.events import SessionOpened, SessionRelabelled
from wormfs.core.features import Feature
from wormfs.core.leases import hard_sessions
from wormfs.core.model.records import SessionRow
from wormfs.core.state import Decision
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.machine.sequencer import Sequencer


class SessionRegistry:
    """Opens, closes and lists sessions. Their leases are not in the log: master has them."""

    def __init__(self, keeper: StateKeeper, sequencer: Sequencer) -> None:
        self._read = keeper.read
        self._change = sequencer.change

    def open(self, label: str, identity: str = "") -> int:
        """A new session's id. `identity`: as in Rights; empty: the client's connection has none."""
        session_id = self._read(lambda state: state.sessions.next_id)
        self._change(lambda state: decide_open_session(state, label, identity))
        return session_id

    def identify(self, session_id: int, label: str, identity: str) -> None:
        """Note the identity that the client of a session has got since it began. Idempotent."""
        if identity and not self._read(lambda state: state.sessions.identity(session_id)):
            self._change(lambda _: Decision((SessionOpened(session_id, label, identity),)))

    def mark(self, session_id: int, mark: str) -> None:
        """Change the end of a session's label, if the cluster has that feature. Idempotent."""
        old = self._read(lambda state: state.sessions.label(session_id))
        new = hard_sessions.marked(old, mark)
        if new != old and self._read(lambda state: state.features.has(Feature.HARD_SESSIONS)):
            self._change(lambda _: Decision((SessionRelabelled(session_id, new),)))

    def close(self, session_id: int) -> None:
        """End a session: its allocated stripes become garbage. Idempotent."""
        self._change(lambda state: decide_close_session(state, session_id))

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
