"""Retention rules of directories, and locks of files and snapshots.

The retention clock counts the time for which the cluster has had a master.

The master measures this time with a clock that nobody can set, and logs it in ticks. The next master goes on
from the last tick. A lock ends only when both the wall clock and the retention clock have reached its date.

The locks of files and of snapshots change by the same rules. In the state, the *subject* of a lock is a
file's inode, or `snapshot_subject`.
"""

from collections.abc import Mapping
from datetime import UTC, datetime
from enum import IntEnum
from typing import NamedTuple, Protocol

from wormfs.core.errors import InvalidError, RetainedError
from wormfs.core.wording import period_text

SECOND_NS = 1_000_000_000
UNTIL_MAX_NS = 7_258_118_400 * SECOND_NS
"""The latest date of a lock: 2200-01-01T00:00:00Z."""
PERIOD_MAX_S = 100 * 366 * 86_400
RULES_MAX = 10_000
STEP_MAX_NS = 120 * SECOND_NS
"""One tick advances the clock by no more than this."""


class Mode(IntEnum):
    """Who can end a lock before its date. A higher mode is stricter."""

    NONE = 0  # the lock has no date
    GOVERNANCE = 1  # an administrator
    COMPLIANCE = 2  # nobody


class Lock(NamedTuple):
    """What keeps a file or a snapshot. `Lock()` keeps nothing."""

    mode: Mode = Mode.NONE
    until_ns: int = 0  # since 1970 UTC, at most UNTIL_MAX_NS; 0 with Mode.NONE
    legal_hold: bool = False


class Rule(NamedTuple):
    """The lock that files below a directory get when they are sealed."""

    mode: Mode
    period_s: int
    quiet_s: int = 0  # a file is sealed when nobody has written it for so long; 0: never
    received: bool = False  # from a snapshot stream. It seals nothing: the locks come from the sender, too


class StoredLock(NamedTuple):
    """A lock, and its date on the retention clock."""

    lock: Lock = Lock()
    release_ns: int = 0


class Tick(NamedTuple):
    """The last logged reading of the retention clock, and the master's wall clock at that moment."""

    clock_ns: int
    wall_ns: int  # 0: retention was never used


NO_LOCK = Lock()


def snapshot_subject(number: int) -> int:
    """The key of a snapshot's lock. That of a file's lock is its inode."""
    return -number


def seals_by_mode(mode: int) -> bool:
    """Whether a chmod to this mode seals a file below a rule: nobody may write."""
    return not mode & 0o222


def estimate_ns(tick: Tick, wall_ns: int) -> int:
    """The clock's reading between ticks. It trusts the wall clock, so it may begin periods, but end none."""
    return tick.clock_ns + min(max(wall_ns - tick.wall_ns, 0), STEP_MAX_NS) if tick.wall_ns else 0


def left_ns(stored: StoredLock, tick: Tick, wall_ns: int) -> int:
    """How long it is until a lock's date has come on both clocks; 0: it has."""
    return max(stored.lock.until_ns - wall_ns, stored.release_ns - tick.clock_ns, 0)


def date_text(until_ns: int) -> str:
    """A lock's date in messages."""
    return f"{datetime.fromtimestamp(until_ns // SECOND_NS, UTC):%Y-%m-%d %H:%M:%S} UTC"


def holds(stored: StoredLock, tick: Tick, wall_ns: int) -> bool:
    """Whether a lock keeps its subject now."""
    return stored.lock.legal_hold or left_ns(stored, tick, wall_ns) > 0


def lock_text(lock: Lock) -> str:
    """Such as `governance until 2040-01-01 00:00:00 UTC, legal hold`."""
    dated = f"{Mode(lock.mode).name.lower()} until {date_text(lock.until_ns)}" if lock.mode else ""
    return ", ".join(filter(None, (dated, "legal hold" if lock.legal_hold else ""))) or "no lock"


def rule_text(rule: Rule) -> str:
    """Such as `compliance for 2555d, quiet period 1h`."""
    quiet = f", quiet period {period_text(rule.quiet_s)}" if rule.quiet_s else ""
    received = " (received: it seals nothing here)" if rule.received else ""
    return f"{Mode(rule.mode).name.lower()} for {period_text(rule.period_s)}{quiet}{received}"


def refusal(what: int | str, lock: Lock) -> RetainedError:
    """The error for removing what a lock keeps: a file by its inode, or a snapshot in words."""
    return RetainedError.about(what, "is under a legal hold" if lock.legal_hold else _retained(lock))


def _retained(lock: Lock) -> str:
    return f"is retained in {lock.mode.name.lower()} mode until {date_text(lock.until_ns)}"


def with_hold(old: StoredLock, *, on: bool) -> StoredLock:
    """A lock with or without a legal hold."""
    return old._replace(lock=old.lock._replace(legal_hold=on))


def with_date(old: StoredLock, tick: Tick, wall_ns: int, mode: Mode, until_ns: int) -> StoredLock:
    """A lock with another mode and date; Mode.NONE and 0 for none. Raises InvalidError."""
    lock = Lock(Mode(mode), until_ns, old.lock.legal_hold)
    if lock == old.lock:
        return old
    if bool(mode) != bool(until_ns):
        raise InvalidError("a lock needs both a mode and a date")
    if not mode:
        return StoredLock(lock)
    if not wall_ns < until_ns <= UNTIL_MAX_NS:
        raise InvalidError(
            f"a lock's date must be in the future, and no later than {date_text(UNTIL_MAX_NS)}"
        )
    release_ns = estimate_ns(tick, wall_ns) + until_ns - wall_ns
    if old.lock.mode:  # else an extension under a wall clock that is ahead would shorten the lock
        release_ns = max(release_ns, old.release_ns + until_ns - old.lock.until_ns)
    return StoredLock(lock, release_ns)


def check_change(
    what: int | str, old: StoredLock, new: Lock, tick: Tick, wall_ns: int, *, bypass: bool
) -> bool:
    """Check that a lock may get another mode or date. True: only by the bypass. Raises RetainedError."""
    if not left_ns(old, tick, wall_ns) or (new.mode == old.lock.mode and new.until_ns >= old.lock.until_ns):
        return False
    if old.lock.mode == Mode.GOVERNANCE and bypass:
        return True
    raise RetainedError.about(what, f"{_retained(old.lock)}: the date can only be extended")


class RetentionView(Protocol):
    """Retention, as `decide` may see it."""

    @property
    def rules(self) -> Mapping[int, Rule]:
        """The directories that have a rule of their own."""

    @property
    def tick(self) -> Tick:
        """The last tick of the retention clock."""

    def lock(self, subject: int) -> StoredLock:
        """A subject's lock; an empty one if it has none."""

    def last_locked_inode(self, share: int = 0) -> int:
        """No inode of a share with a higher number is in a locked snapshot."""

    def quiet_over_s(self, inode: int) -> int:
        """The length of a file's quiet period if it is over; else 0."""

    def next_scan(self) -> tuple[int, bytes] | None:
        """The arguments of a `put_scan` that is not done."""

    def is_pinned(self, directory: int) -> bool:
        """Whether a directory has a rule, or a rule or a sealed file anywhere below it."""


class RetentionTable(RetentionView, Protocol):
    """Retention, as `apply` may change it."""

    def set_tick(self, tick: Tick) -> None:
        """Set the clock. From the first tick on, release 0.4.0 refuses the state."""

    def put_rule(self, directory: int, rule: Rule | None) -> None:
        """Make, replace or remove a rule."""

    def put_lock(self, subject: int, stored: StoredLock) -> None:
        """Make or replace a lock. An empty one removes it."""

    def pinned_by(self, inode: int) -> list[int]:
        """The directories that an inode pins directly."""

    def put_pin(self, directory: int, inode: int) -> None:
        """Note that an inode pins a directory."""

    def delete_pin(self, directory: int, inode: int) -> bool:
        """Remove such a note. False: there was none."""

    def watch(self, inode: int, quiet_s: int, now_ns: int) -> None:
        """Begin a file's quiet period. A file that was sealed before must be written first."""

    def restart_quiet(self, inode: int, now_ns: int | None) -> None:
        """Begin a watched file's quiet period again. None: only at its next write."""

    def unwatch(self, inode: int) -> None:
        """Forget a file's quiet period."""

    def put_scan(self, directory: int, after: bytes | None) -> None:
        """Note that a directory's entries behind `after` are yet to be watched. None: none are."""
