"""The tables of retention. Rules, counts and the clock are also in memory."""

import sqlite3

from wormfs.core.model.retention import NO_LOCK, SECOND_NS, Lock, Mode, Rule, StoredLock, Tick
from wormfs.metadata.state.head import StateHead
from wormfs.metadata.state.schema import RETENTION_VERSION

_NONE = StoredLock()
_LAST_LOCKED = (
    "SELECT coalesce(max(last_inode), 0) FROM retention_locks CROSS JOIN snapshots ON number = -subject "
    "LEFT JOIN snapshot_details USING (number) WHERE subject < 0 AND coalesce(share, 0) IN (0, ?)"
)


class RetentionRows:
    """Implements wormfs.core.model.retention.RetentionTable."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._head = head
        self.rules: dict[int, Rule] = {}
        self.is_used = False
        self._last_locked: dict[int, int] = {}  # by share

    def load(self) -> None:
        """Read the rules. The head must be loaded."""
        rows = self._execute("SELECT * FROM retention_rules")
        self.rules = {
            inode: Rule(Mode(mode), period_s, quiet_s, bool(received))
            for inode, mode, period_s, quiet_s, received in rows
        }
        self.is_used = bool(self.tick.wall_ns)
        self._last_locked.clear()

    @property
    def tick(self) -> Tick:
        """The last tick of the retention clock."""
        return Tick(self._head.numbers["retention_clock_ns"], self._head.numbers["retention_wall_ns"])

    def set_tick(self, tick: Tick) -> None:
        """Set the clock. From the first tick on, release 0.4.0 refuses the state."""
        if not self.is_used:
            self._execute("INSERT OR IGNORE INTO migrations VALUES (?)", (RETENTION_VERSION,))
            self.is_used = True
        self._head.set_number("retention_clock_ns", tick.clock_ns)
        self._head.set_number("retention_wall_ns", tick.wall_ns)

    def put_rule(self, directory: int, rule: Rule | None) -> None:
        """Make, replace or remove a rule."""
        if rule is None:
            self._execute("DELETE FROM retention_rules WHERE inode = ?", (directory,))
            self.rules.pop(directory, None)
        else:
            self._execute("INSERT OR REPLACE INTO retention_rules VALUES (?, ?, ?, ?, ?)", (directory, *rule))
            self.rules[directory] = rule

    # --- locks --------------------------------------------------------------------------------

    def lock(self, subject: int) -> StoredLock:
        """A subject's lock; an empty one if it has none."""
        query = "SELECT mode, until_ns, legal_hold, release_ns FROM retention_locks WHERE subject = ?"
        row = self._execute(query, (subject,)).fetchone() if self.is_used else None
        return _NONE if row is None else StoredLock(Lock(Mode(row[0]), row[1], bool(row[2])), row[3])

    def put_lock(self, subject: int, stored: StoredLock) -> None:
        """Make or replace a lock. An empty one removes it."""
        old, new = self.lock(subject).lock, stored.lock
        self._head.count(
            "sealed_files" if subject > 0 else "locked_snapshots", (new != NO_LOCK) - (old != NO_LOCK)
        )
        if subject < 0:
            self._last_locked.clear()
        self._head.count("legal_holds", new.legal_hold - old.legal_hold)
        if new == NO_LOCK:
            self._execute("DELETE FROM retention_locks WHERE subject = ?", (subject,))
        else:
            row = (subject, *new, stored.release_ns)
            self._execute("INSERT OR REPLACE INTO retention_locks VALUES (?, ?, ?, ?, ?)", row)

    def expired(self, now: Tick, limit: int) -> list[int]:
        """Subjects without a legal hold whose date has come on both clocks."""
        rows = self._execute(
            "SELECT subject FROM retention_locks WHERE NOT legal_hold AND release_ns <= ? AND until_ns <= ? "
            "ORDER BY release_ns LIMIT ?",
            (*now, limit),
        )
        return [subject for (subject,) in rows]

    def last_locked_inode(self, share: int = 0) -> int:
        """No inode of a share with a higher number is in a locked snapshot."""
        if not self._head.numbers["locked_snapshots"]:
            return 0
        if share not in self._last_locked:
            self._last_locked[share] = self._execute(_LAST_LOCKED, (share,)).fetchone()[0]
        return self._last_locked[share]

    # --- pins ---------------------------------------------------------------------------------

    def is_pinned(self, directory: int) -> bool:
        """Whether a directory has a rule, or a rule or a sealed file anywhere below it."""
        query = "SELECT 1 FROM retention_pins WHERE directory = ? LIMIT 1"
        return self.is_used and self._execute(query, (directory,)).fetchone() is not None

    def pinned_by(self, inode: int) -> list[int]:
        """The directories that an inode pins directly."""
        rows = self._execute("SELECT directory FROM retention_pins WHERE inode = ?", (inode,))
        return [directory for (directory,) in rows]

    def put_pin(self, directory: int, inode: int) -> None:
        """Note that an inode pins a directory."""
        self._execute("INSERT OR IGNORE INTO retention_pins VALUES (?, ?)", (directory, inode))

    def delete_pin(self, directory: int, inode: int) -> bool:
        """Remove such a note. False: there was none."""
        query = "DELETE FROM retention_pins WHERE directory = ? AND inode = ?"
        return self._execute(query, (directory, inode)).rowcount > 0

    # --- quiet periods ------------------------------------------------------------------------

    def watch(self, inode: int, quiet_s: int, now_ns: int) -> None:
        """Begin a file's quiet period. A file that was sealed before must be written first."""
        self._execute(
            "INSERT INTO retention_watched VALUES (:inode, :quiet, :due) ON CONFLICT (inode) "
            "DO UPDATE SET quiet_ns = :quiet, due_ns = iif(due_ns IS NULL, NULL, :due)",
            {"inode": inode, "quiet": quiet_s * SECOND_NS, "due": now_ns + quiet_s * SECOND_NS},
        )

    def restart_quiet(self, inode: int, now_ns: int | None) -> None:
        """Begin a watched file's quiet period again. None: only at its next write."""
        self._execute("UPDATE retention_watched SET due_ns = quiet_ns + ? WHERE inode = ?", (now_ns, inode))

    def unwatch(self, inode: int) -> None:
        """Forget a file's quiet period."""
        self._execute("DELETE FROM retention_watched WHERE inode = ?", (inode,))

    def quiet(self, clock_ns: int, limit: int) -> list[int]:
        """Files whose quiet period is over."""
        query = "SELECT inode FROM retention_watched WHERE due_ns <= ? ORDER BY due_ns LIMIT ?"
        return [inode for (inode,) in self._execute(query, (clock_ns, limit))]

    def quiet_over_s(self, inode: int) -> int:
        """The length of a file's quiet period if it is over; else 0."""
        query = "SELECT quiet_ns FROM retention_watched WHERE inode = ? AND due_ns <= ?"
        row = self._execute(query, (inode, self.tick.clock_ns)).fetchone()
        return 0 if row is None else int(row[0]) // SECOND_NS

    def put_scan(self, directory: int, after: bytes | None) -> None:
        """Note that a directory's entries behind `after` are yet to be watched. None: none are."""
        if after is None:
            self._execute("DELETE FROM retention_scans WHERE directory = ?", (directory,))
        else:
            self._execute("INSERT OR REPLACE INTO retention_scans VALUES (?, ?)", (directory, after))

    def next_scan(self) -> tuple[int, bytes] | None:
        """The arguments of a `put_scan` that is not done."""
        row = self._execute("SELECT * FROM retention_scans LIMIT 1").fetchone()
        return None if row is None else (row[0], row[1])
