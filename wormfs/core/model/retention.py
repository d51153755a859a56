"""Retention rules of directories, and locks of files and snapshots."""

from enum import IntEnum
from typing import NamedTuple

SECOND_NS = 1_000_000_000
UNTIL_MAX_NS = 7_258_118_400 * SECOND_NS
"""The latest date of a lock: 2200-01-01T00:00:00Z."""
PERIOD_MAX_S = 100 * 366 * 86_400
RULES_MAX = 10_000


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
    """A lock, and its date on the retention clock (retention_clock.py)."""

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
