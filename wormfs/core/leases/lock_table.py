"""The master's table of file locks between mounts: a pure state machine, separate from the leases.

The table is in the master's memory only, never in the log: after a failover the sessions claim their locks
again. It holds:

- *locks* that sessions hold, by inode;
- *lock rights*: the session with an inode's lock right grants locks of this inode by itself, without the
  master. The master learns these locks when the session returns the right;
- *waiters*: waiting lock requests, oldest first.

Invariants:
- two locks that conflict (`RangeLock.meets`) are never held at the same time;
- no session holds a lock of an inode while another session has the inode's lock right;
- a lock is granted only while no other session has the lock right: the caller recalls the right first.

Every request that must wait does so in this table, never within a mount. So the table sees every deadlock (a
circle of waiting owners) of POSIX locks, and refuses the request that would complete one (EDEADLK). Deadlocks
of flock and OFD locks are not detected, as on Linux: threads may share such a lock, so one waiting thread
does not prove that the others wait too.

A session whose leases expired keeps its locks until another session wants them, so a short network failure
loses none. When the session resumes, the master names the inodes whose locks were lost.

A new master trusts claims, so it must know who has *lost* locks and may not have heard of it. That alone is
logged, before anybody is told of a grant.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum

from wormfs.core.leases.locks import InodeLocks, LockOwner, RangeLock


class LockVerdict(Enum):
    """The result of a lock request."""

    GRANTED = 1
    REFUSED = 2  # another owner's lock conflicts, and the request does not wait
    CIRCLE = 3  # waiting would complete a deadlock: EDEADLK
    WAITS = 4


@dataclass(slots=True, eq=False)
class Waiter:
    """A waiting lock request. `ticket` is the number that the session gave the request.

    `finds_circles`: check for deadlocks; set for POSIX locks. `in_turn`: also wait behind earlier requests
    that conflict. This is fair, and safe when the owner holds no lock that those requests may wait for.
    """

    session: int
    ticket: int
    inode: int
    lock: RangeLock
    finds_circles: bool
    in_turn: bool
    since_s: float = 0.0  # when it was asked for


@dataclass(frozen=True, slots=True)
class HeldLocks:
    """The locks that a session reports for one inode. `right`: it also has the inode's lock right."""

    inode: int
    right: bool
    locks: tuple[RangeLock, ...]


class LockTable:
    """The file locks and lock waiters of all sessions.

    A change may grant waiting requests: `take_granted` returns them.
    """

    def __init__(self, *, shared_s: float) -> None:
        """`shared_s`: for so long after two sessions competed for an inode's locks, none gets the right."""
        self.shared_s = shared_s
        self.rights: dict[int, int] = {}  # inode -> session
        self._inodes: dict[int, InodeLocks] = {}
        self._waiters: dict[int, list[Waiter]] = {}  # by inode, oldest first
        self._waiting: dict[int, dict[LockOwner, list[Waiter]]] = {}  # the same, by session and owner
        self._of: dict[int, set[int]] = {}  # session -> inodes where it has locks or the lock right
        self._expired: set[int] = set()
        self._lost: set[int] = set()  # sessions that may claim locks which they have lost
        self.unlogged_losses: set[int] = set()
        """Sessions that have lost locks. The caller removes those of which the log says so."""
        self._shared_until_s: dict[int, float] = {}
        self._granted: list[Waiter] = []

    # --- requests

    def find(self, inode: int, wanted: RangeLock) -> RangeLock | None:
        """The first lock that conflicts with `wanted` (F_GETLK)."""
        locks = self._inodes.get(inode, InodeLocks())
        return next(
            (held for held in locks.in_the_way(wanted) if held.owner.session not in self._expired), None
        )

    def held(self, inode: int) -> list[RangeLock]:
        """The locks of an inode that the table knows."""
        return list(self._inodes.get(inode, ()))

    def inodes(self) -> list[int]:
        """All inodes with waiters, locks or a lock right, in this order."""
        return list(dict.fromkeys([*self._waiters, *self._inodes, *self.rights]))

    def waiters(self, inode: int) -> list[Waiter]:
        """The waiting requests of an inode, oldest first."""
        return list(self._waiters.get(inode, ()))

    def all_waiters(self) -> list[Waiter]:
        """The waiting requests of all inodes."""
        return [each for waiters in self._waiters.values() for each in waiters]

    def blockers(self, waiter: Waiter) -> set[int]:
        """The sessions whose locks are in the way of a request."""
        locks = self._inodes.get(waiter.inode, InodeLocks())
        return {held.owner.session for held in locks.in_the_way(waiter.lock)}

    def is_expired(self, session: int) -> bool:
        """Whether a session loses its locks as soon as another session wants them."""
        return session in self._expired

    def ask(self, waiter: Waiter, *, wait: bool) -> LockVerdict:
        """Grant the request, refuse it or queue it. No other session may have the inode's lock right."""
        inode, lock = waiter.inode, waiter.lock
        free = not any(self._in_the_way(inode, lock))
        if free and (self._holds(inode, lock) or not (wait and self._must_queue(waiter))):
            self._put(waiter.session, inode, lock)
            self._grant_waiting(inode)  # an exclusive lock may have become a shared one
            return LockVerdict.GRANTED
        if not wait:
            return LockVerdict.REFUSED
        if waiter.finds_circles and self._closes_circle(waiter):
            return LockVerdict.CIRCLE
        self._waiters.setdefault(inode, []).append(waiter)
        self._waiting.setdefault(lock.owner.session, {}).setdefault(lock.owner, []).append(waiter)
        return LockVerdict.WAITS

    def _in_the_way(self, inode: int, wanted: RangeLock) -> Iterable[RangeLock]:
        """Conflicting locks of other owners. Drops the locks of expired sessions first."""
        locks = self._inodes.get(inode)
        if locks is None:
            return iter(())
        for session in {held.owner.session for held in locks.in_the_way(wanted)} & self._expired:
            self._drop(session, inode)
            self.note_loss(session)
        return locks.in_the_way(wanted)

    def _holds(self, inode: int, lock: RangeLock) -> bool:
        """Whether the owner already holds the lock: an earlier reply may have been lost."""
        locks = self._inodes.get(inode)
        return locks is not None and locks.covers(lock)

    def _must_queue(self, waiter: Waiter) -> bool:
        return waiter.in_turn and any(
            other.lock.meets(waiter.lock) for other in self._waiters.get(waiter.inode, ())
        )

    def _closes_circle(self, first: Waiter) -> bool:
        """Whether an owner that blocks this request waits for its owner, directly or through others."""
        seen: set[LockOwner] = set()
        looked_at = [first]
        while looked_at:
            waiter = looked_at.pop()
            for held in self._inodes.get(waiter.inode, InodeLocks()).in_the_way(waiter.lock):
                if held.owner == first.lock.owner:
                    return True
                if held.owner not in seen:
                    seen.add(held.owner)
                    waiting = self._waiting.get(held.owner.session, {}).get(held.owner, ())
                    looked_at += [each for each in waiting if each.finds_circles]
        return False

    def _waits_no_more(self, waiter: Waiter) -> None:
        owner = waiter.lock.owner
        of_session = self._waiting[owner.session]
        of_session[owner].remove(waiter)
        if not of_session[owner]:
            del of_session[owner]
        if not of_session:
            del self._waiting[owner.session]

    def waiter(self, session: int, ticket: int, inode: int) -> Waiter | None:
        """The waiting request with this ticket; None when there is none."""
        for each in self._waiters.get(inode, ()):
            if (each.session, each.ticket) == (session, ticket):
                return each
        return None

    def stop_waiting(self, waiter: Waiter) -> None:
        """Remove a request from the queue, and grant requests that waited behind it."""
        waiters = self._waiters.get(waiter.inode, [])
        if waiter in waiters:
            waiters.remove(waiter)
            self._waits_no_more(waiter)
            self._grant_waiting(waiter.inode)

    def take_granted(self) -> list[Waiter]:
        """Requests that were granted after they waited, since the last call."""
        granted, self._granted = self._granted, []
        return granted

    # --- held locks

    def change(self, inode: int, lock: RangeLock) -> None:
        """Turn an exclusive lock into a shared one. Does nothing unless the owner holds all the bytes."""
        locks = self._inodes.get(inode)
        if locks is not None and locks.covers(lock):
            locks.put(lock)
            self._grant_waiting(inode)

    def release(self, inode: int, owner: LockOwner, start: int, end: int) -> None:
        """Release an owner's locks on these bytes."""
        locks = self._inodes.get(inode)
        if locks is not None and locks.release(owner, start, end):
            self._tidy(owner.session, inode)
            self._grant_waiting(inode)

    def _put(self, session: int, inode: int, lock: RangeLock) -> None:
        self._inodes.setdefault(inode, InodeLocks()).put(lock)
        self._of.setdefault(session, set()).add(inode)

    def _tidy(self, session: int, inode: int) -> None:
        """Remove empty entries after a session lost locks or the lock right of an inode."""
        locks = self._inodes.get(inode)
        if locks is not None and not locks:
            del self._inodes[inode]
        mine = self._of.get(session)
        if mine is None or self.rights.get(inode) == session:
            return
        if locks is None or all(owner.session != session for owner in locks.owners):
            mine.discard(inode)
            if not mine:
                del self._of[session]

    def _grant_waiting(self, inode: int) -> None:
        """Grant waiting requests that nothing blocks any more, oldest first."""
        waiters = self._waiters.get(inode)
        if waiters is None:
            return
        left: list[Waiter] = []
        for waiter in waiters:
            behind = waiter.in_turn and any(earlier.lock.meets(waiter.lock) for earlier in left)
            if behind or any(self._in_the_way(inode, waiter.lock)):
                left.append(waiter)
            else:
                self._put(waiter.session, inode, waiter.lock)
                self._waits_no_more(waiter)
                self._granted.append(waiter)
        if left:
            self._waiters[inode] = left
        else:
            del self._waiters[inode]

    # --- lock rights

    def foreign_right(self, session: int, inode: int) -> int:
        """Another session that has the inode's lock right; 0 for none. An expired session loses the right."""
        holder = self.rights.get(inode, 0)
        if holder in self._expired:
            self._drop(holder, inode)
            self.note_loss(holder)
            return 0
        return 0 if holder == session else holder

    def met(self, inode: int, now_s: float) -> None:
        """Note that two sessions compete for the inode's locks: for a while none gets the lock right."""
        self._shared_until_s[inode] = now_s + self.shared_s

    def give_right(self, session: int, inode: int, now_s: float) -> bool:
        """Give the session the lock right if no other session uses the inode's locks. True if given."""
        if self._shared_until_s.get(inode, now_s) > now_s or inode in self._waiters:
            return False
        locks = self._inodes.get(inode)
        if locks is not None and any(owner.session != session for owner in locks.owners):
            return False
        self._shared_until_s.pop(inode, None)
        self._inodes.pop(inode, None)
        self.rights[inode] = session
        self._of.setdefault(session, set()).add(inode)
        return True

    def return_right(self, session: int, held: HeldLocks) -> None:
        """Take the lock right back, and record the locks that the session granted under it."""
        if self.rights.get(held.inode) != session:
            return
        del self.rights[held.inode]
        for lock in held.locks:
            self._put(session, held.inode, lock)
        self._tidy(session, held.inode)

    def age(self, now_s: float) -> None:
        """Forget inodes whose locks sessions competed for long ago."""
        for inode in [each for each, until_s in self._shared_until_s.items() if until_s <= now_s]:
            del self._shared_until_s[inode]

    # --- sessions

    def expire(self, session: int) -> None:
        """Drop the requests of a session whose leases expired. Its locks stay until another wants them."""
        self._expired.add(session)
        self._forget_waiters(session)
        for inode in tuple(self._of.get(session, ())):
            self._grant_waiting(inode)

    def note_loss(self, session: int) -> None:
        """Others may get locks that the session believes it has. Its claims are not trusted any more."""
        self._lost.add(session)
        self.unlogged_losses.add(session)

    def forget_loss(self, session: int) -> bool:
        """The session has got the reply to its claims. True if it had lost locks."""
        had_lost = session in self._lost
        self._lost.discard(session)
        self.unlogged_losses.discard(session)
        return had_lost

    def end_session(self, session: int) -> None:
        """Release all locks of a session, and drop its requests."""
        self._forget_waiters(session)
        if session in self._expired and session in self._of:  # its client may live, and its end may be lost
            self.unlogged_losses.add(session)
        self._expired.discard(session)
        self._lost.discard(session)
        for inode in tuple(self._of.get(session, ())):
            self._drop(session, inode)
            self._grant_waiting(inode)

    def resume(self, session: int, claims: Iterable[HeldLocks], *, known: bool) -> list[int]:
        """Replace a session's locks by those that it claims; returns the inodes whose locks it lost.

        `known`: the table already has all locks of the session, so a claim for any other inode is refused.
        False on a master that started after the locks were granted. A session that has expired, or has lost
        locks, is always known.
        """
        known = known or session in self._expired or session in self._lost
        kept = set(self._of.get(session, ())) if known else None
        self._expired.discard(session)
        self._forget_waiters(session)
        had = {inode: self.rights.get(inode) == session for inode in self._of.get(session, ())}
        for inode in had:
            self._drop(session, inode)
        lost = [
            claim.inode
            for claim in claims
            if (kept is not None and claim.inode not in kept) or not self._claim(session, claim)
        ]
        for inode in had:
            self._grant_waiting(inode)
        if lost:
            self.note_loss(session)
        return lost

    def _claim(self, session: int, claim: HeldLocks) -> bool:
        locks = self._inodes.get(claim.inode)
        if claim.inode in self.rights:
            return False
        if claim.right:
            if locks is not None:
                return False
            self.rights[claim.inode] = session
            self._of.setdefault(session, set()).add(claim.inode)
            return True
        if locks is not None and any(any(locks.in_the_way(lock)) for lock in claim.locks):
            return False
        for lock in claim.locks:
            self._put(session, claim.inode, lock)
        return True

    def _forget_waiters(self, session: int) -> None:
        own = self._waiting.pop(session, {}).values()
        for inode in dict.fromkeys([each.inode for waiters in own for each in waiters]):
            self._waiters[inode] = [each for each in self._waiters[inode] if each.session != session]
            self._grant_waiting(inode)  # drops an empty list

    def _drop(self, session: int, inode: int) -> None:
        """Remove a session's locks and lock right of an inode."""
        if self.rights.get(inode) == session:
            del self.rights[inode]
        locks = self._inodes.get(inode)
        if locks is not None:
            for owner in locks.owners:
                if owner.session == session:
                    locks.release(owner)
        self._tidy(session, inode)
