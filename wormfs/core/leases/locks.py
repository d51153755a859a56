"""Locks on ranges of one file's bytes, with the rules of flock(2) and fcntl(2) on Linux.

The kernel names the *owner* of each lock: a process for POSIX locks, an open file description for flock and
open-file-description (OFD) locks. flock(2) locks and fcntl(2) locks never conflict with each other. A flock
lock covers the whole file. `InodeLocks` has the held locks; waiting requests are in lock_table.py.

Invariants of each owner's locks: they are sorted, do not overlap, and adjacent locks of one kind are merged.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import NamedTuple

LAST_BYTE = (1 << 63) - 1
"""`end` of a lock that reaches to the end of the file, even when the file grows."""


class LockOwner(NamedTuple):
    """The owner of a lock. The kernel of one mount gives `number`; `session` names the mount."""

    session: int
    number: int
    flock: bool


class RangeLock(NamedTuple):
    """A lock on the bytes from `start` to `end`, both included. `pid`: the process that F_GETLK reports."""

    owner: LockOwner
    start: int
    end: int
    exclusive: bool
    pid: int = 0

    def overlaps(self, other: RangeLock) -> bool:
        """Whether the two locks have a byte in common."""
        return self.start <= other.end and other.start <= self.end

    def meets(self, other: RangeLock) -> bool:
        """Whether the two locks conflict."""
        return (
            (self.exclusive or other.exclusive)
            and self.overlaps(other)
            and self.owner != other.owner
            and self.owner.flock == other.owner.flock
        )


class InodeLocks:
    """The held locks of one inode."""

    __slots__ = ("_held",)

    def __init__(self) -> None:
        self._held: dict[LockOwner, list[RangeLock]] = {}

    def __bool__(self) -> bool:
        return bool(self._held)

    def __iter__(self) -> Iterator[RangeLock]:
        for locks in self._held.values():
            yield from locks

    @property
    def owners(self) -> tuple[LockOwner, ...]:
        """All owners that hold a lock, in the order of their first lock."""
        return tuple(self._held)

    def has(self, owner: LockOwner) -> bool:
        """Whether the owner holds any lock."""
        return owner in self._held

    def in_the_way(self, wanted: RangeLock) -> Iterator[RangeLock]:
        """Locks of other owners that conflict with `wanted`; F_GETLK reports the first."""
        for owner, locks in self._held.items():
            if owner != wanted.owner and owner.flock == wanted.owner.flock:
                for held in locks[_touching(locks, wanted.start, wanted.end)]:
                    if held.exclusive or wanted.exclusive:
                        yield held

    def covers(self, wanted: RangeLock) -> bool:
        """Whether the owner of `wanted` already holds all its bytes, in the same mode or exclusively."""
        locks = self._held.get(wanted.owner, [])
        next_byte = wanted.start
        for held in locks[_touching(locks, wanted.start, wanted.end)]:
            if held.start > next_byte or held.exclusive < wanted.exclusive:
                return False
            next_byte = held.end + 1
        return next_byte > wanted.end

    def excludes(self, owner: LockOwner, start: int, end: int) -> bool:
        """Whether the owner has an exclusive lock on any of these bytes."""
        locks = self._held.get(owner, [])
        return any(held.exclusive for held in locks[_touching(locks, start, end)])

    def put(self, lock: RangeLock) -> None:
        """Add a lock. It replaces the owner's earlier locks on the same bytes."""
        locks = self._held.setdefault(lock.owner, [])
        near = _touching(locks, lock.start - 1, lock.end + 1)
        start, end = lock.start, lock.end
        beside: list[RangeLock] = []
        for held in locks[near]:
            if held.exclusive == lock.exclusive:
                start, end = min(start, held.start), max(end, held.end)
            else:
                beside += _outside(held, lock.start, lock.end)
        locks[near] = sorted([*beside, lock._replace(start=start, end=end)], key=_start_of)

    def release(self, owner: LockOwner, start: int = 0, end: int = LAST_BYTE) -> bool:
        """Release the owner's locks on these bytes; True if there were any."""
        locks = self._held.get(owner, [])
        freed = _touching(locks, start, end)
        if freed.start == freed.stop:
            return False
        locks[freed] = [left for held in locks[freed] for left in _outside(held, start, end)]
        if not locks:
            del self._held[owner]
        return True


def _touching(locks: list[RangeLock], start: int, end: int) -> slice:
    """The slice of `locks` that overlaps the bytes from `start` to `end`."""
    first = bisect_left(locks, start, key=_end_of)
    return slice(first, bisect_right(locks, end, lo=first, key=_start_of))


def _outside(lock: RangeLock, start: int, end: int) -> list[RangeLock]:
    """The parts of a lock outside of the bytes from `start` to `end`."""
    left = []
    if lock.start < start:
        left.append(lock._replace(end=min(lock.end, start - 1)))
    if lock.end > end:
        left.append(lock._replace(start=max(lock.start, end + 1)))
    return left


def _start_of(lock: RangeLock) -> int:
    return lock.start


def _end_of(lock: RangeLock) -> int:
    return lock.end
