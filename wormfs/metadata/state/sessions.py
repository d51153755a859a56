"""Sessions of clients, and the replies to repeat when an operation is retried.

Both are kept in memory and written back by `flush`: most replies are acknowledged by then, and never written.
"""

import sqlite3

from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.records import SessionRow
from wormfs.metadata.state.head import StateHead

ENDED_MAX = 1000
"""The replies of so many ended sessions are kept. Part of the format: all replicas must drop the same."""


class SqliteSessions:
    """Implements wormfs.core.state.Sessions."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._executemany = connection.executemany
        self._head = head
        self._acknowledged: dict[int, int] = {}  # by session: operations up to this one are forgotten
        self._dirty: set[int] = set()  # sessions whose row has an older number
        self._new_replies: dict[tuple[int, int], bytes] = {}
        self._highest: dict[int, int] = {}  # session -> highest operation remembered

    def load(self) -> None:
        """Read all sessions from the database; changes that were not flushed are lost."""
        self._new_replies.clear()
        self._dirty.clear()
        self._acknowledged = dict(self._execute("SELECT session_id, acknowledged FROM sessions").fetchall())
        rows = self._execute(
            "SELECT session_id, max(operation) FROM sessions JOIN replies USING (session_id) GROUP BY 1"
        )
        self._highest = dict(rows.fetchall())

    def flush(self) -> None:
        """Write new replies to the database, and delete acknowledged ones."""
        if self._new_replies:
            floors = self._acknowledged
            self._executemany(
                "INSERT OR REPLACE INTO replies VALUES (?, ?, ?)",
                # Most are acknowledged by now, and need not be remembered at all.
                [
                    (session, operation, reply)
                    for (session, operation), reply in self._new_replies.items()
                    if operation > floors.get(session, 0)
                ],
            )
            self._new_replies.clear()
        if self._dirty:
            rows = [(self._acknowledged[session], session) for session in self._dirty]
            self._executemany("UPDATE sessions SET acknowledged = ? WHERE session_id = ?", rows)
            self._executemany("DELETE FROM replies WHERE operation <= ? AND session_id = ?", rows)
            self._dirty.clear()

    @property
    def next_id(self) -> int:
        """The next session's id."""
        return self._head.numbers["last_session_id"] + 1

    def use_id(self, session_id: int) -> None:
        """Never give out this id or a lower one again."""
        self._head.raise_to("last_session_id", session_id)

    def has(self, session_id: int) -> bool:
        """Whether the session lives."""
        return session_id in self._acknowledged

    def all(self) -> list[SessionRow]:
        """All sessions, by id."""
        self.flush()
        rows = self._execute(f"SELECT {', '.join(SessionRow._fields)} FROM sessions ORDER BY session_id")
        return [SessionRow._make(row) for row in rows]

    def identity(self, session_id: int) -> str | None:
        """The identity that opened a session, empty if it had none; None: there is no such session."""
        row = self._execute("SELECT identity FROM sessions WHERE session_id = ?", (session_id,)).fetchone()
        return None if row is None else row[0]

    def label(self, session_id: int) -> str:
        """Empty if there is no such session."""
        row = self._execute("SELECT label FROM sessions WHERE session_id = ?", (session_id,)).fetchone()
        return "" if row is None else row[0]

    def put(self, session_id: int, label: str, identity: str) -> None:
        """Make a session."""
        self._execute("INSERT INTO sessions VALUES (?, ?, 0, ?)", (session_id, label, identity))
        self._acknowledged[session_id] = 0
        self._head.count("sessions", 1)

    def relabel(self, session_id: int, label: str) -> None:
        """Set the label of a session."""
        self._execute("UPDATE sessions SET label = ? WHERE session_id = ?", (label, session_id))

    def identify(self, session_id: int, identity: str) -> None:
        """Set the identity of a session."""
        self._execute("UPDATE sessions SET identity = ? WHERE session_id = ?", (identity, session_id))

    def delete(self, session_id: int, *, keeps_replies: bool = False) -> None:
        """Remove a session and, unless `keeps_replies`, its remembered replies."""
        self.flush()
        self._execute("DELETE FROM sessions WHERE session_id = ?", (session_id,))
        if keeps_replies and self.replies(session_id):
            self._keep_replies(session_id)
        else:
            self._execute("DELETE FROM replies WHERE session_id = ?", (session_id,))
        self._acknowledged.pop(session_id, None)
        self._highest.pop(session_id, None)
        self._head.count("sessions", -1)

    def _keep_replies(self, session_id: int) -> None:
        self._execute("INSERT INTO ended_sessions (session_id) VALUES (?)", (session_id,))
        oldest = f"ended_sessions WHERE number <= (SELECT max(number) FROM ended_sessions) - {ENDED_MAX}"
        self._execute(f"DELETE FROM replies WHERE session_id IN (SELECT session_id FROM {oldest})")
        self._execute(f"DELETE FROM {oldest}")

    def replies(self, session_id: int) -> dict[int, bytes]:
        """All remembered replies of a session, by operation. The session may have ended."""
        self.flush()
        return dict(self._execute("SELECT operation, reply FROM replies WHERE session_id = ?", (session_id,)))

    def acknowledged(self, session_id: int) -> int:
        """Operations of a session up to this one are forgotten."""
        return self._acknowledged.get(session_id, 0)

    def put_reply(self, session_id: int, operation: int, acknowledged: int, reply: bytes) -> None:
        """Remember an operation's reply, and forget those acknowledged."""
        floor = self._acknowledged.get(session_id)
        if floor is None:
            return
        acknowledged = min(acknowledged, NUMBER_MAX)
        if floor < operation <= NUMBER_MAX:
            self._new_replies[session_id, operation] = reply
            if operation > self._highest.get(session_id, 0):
                self._highest[session_id] = operation
        if acknowledged > floor:
            self._acknowledged[session_id] = acknowledged
            self._dirty.add(session_id)

    def reply(self, session_id: int, operation: int) -> bytes | None:
        """The remembered reply of an operation."""
        if operation > self._highest.get(session_id, 0):
            return None
        fresh = self._new_replies.get((session_id, operation))
        if fresh is not None:
            return fresh
        row = self._execute(
            "SELECT reply FROM replies WHERE session_id = ? AND operation = ?", (session_id, operation)
        ).fetchone()
        return None if row is None else row[0]
