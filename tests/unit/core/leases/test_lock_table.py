"""How the master grants locks to sessions."""

import pytest

from wormfs.core.leases.lock_table import HeldLocks, LockTable, LockVerdict, Waiter
from wormfs.core.leases.locks import LAST_BYTE, LockOwner, RangeLock

FILE, OTHER = 10, 11


class Table(LockTable):
    """A lock table with short method names. The tens digit of an owner's number is its session."""

    def __init__(self) -> None:
        super().__init__(shared_s=2.0)
        self.tickets = 0

    def want(
        self,
        owner: int,
        inode: int = FILE,
        *,
        shared: bool = False,
        wait: bool = True,
        posix: bool = True,
        in_turn: bool = False,
        first: int = 0,
    ) -> LockVerdict:
        self.tickets += 1
        lock = locked(owner, shared=shared, first=first)
        waiter = Waiter(owner // 10, self.tickets, inode, lock, posix, in_turn)
        return self.ask(waiter, wait=wait)

    def free(self, owner: int, inode: int = FILE) -> list[int]:
        """Free an owner's locks. Returns the owners that get their lock now."""
        self.release(inode, LockOwner(owner // 10, owner, flock=False), 0, LAST_BYTE)
        return self.granted()

    def granted(self) -> list[int]:
        return [waiter.lock.owner.number for waiter in self.take_granted()]


def locked(owner: int, *, shared: bool = False, first: int = 0) -> RangeLock:
    return RangeLock(LockOwner(owner // 10, owner, flock=False), first, LAST_BYTE, exclusive=not shared)


def test_waiters_get_the_lock_in_the_order_they_came() -> None:
    table = Table()
    assert table.want(11) is LockVerdict.GRANTED
    assert table.want(21, wait=False) is LockVerdict.REFUSED
    assert [table.want(owner) for owner in (21, 31)] == [LockVerdict.WAITS] * 2
    assert [table.want(owner, shared=True) for owner in (22, 32)] == [LockVerdict.WAITS] * 2
    assert table.free(11) == [21]
    assert table.free(21) == [31]
    assert table.free(31) == [22, 32]


def test_steady_readers_do_not_starve_a_writer() -> None:
    table = Table()
    assert table.want(11, shared=True) is LockVerdict.GRANTED
    assert table.want(21) is LockVerdict.WAITS
    assert table.want(31, shared=True, wait=False) is LockVerdict.GRANTED  # as on Linux
    assert table.want(41, shared=True, in_turn=True) is LockVerdict.WAITS
    assert table.free(31) == []
    assert table.free(11) == [21]
    assert table.free(21) == [41]


def test_a_lock_made_weaker_lets_others_in() -> None:
    table = Table()
    table.want(11)
    assert table.want(21, shared=True) is LockVerdict.WAITS
    table.change(FILE, locked(11, shared=True))
    assert table.granted() == [21]
    table.change(FILE, locked(11))  # ignored: a stronger lock needs an AcquireLock request
    assert table.want(21, shared=True, wait=False) is LockVerdict.GRANTED
    assert table.want(11, wait=False) is LockVerdict.REFUSED


def test_two_that_upgrade_close_a_circle() -> None:
    table = Table()
    for owner in (11, 21):
        assert table.want(owner, shared=True) is LockVerdict.GRANTED
    assert table.want(11) is LockVerdict.WAITS
    assert table.want(21) is LockVerdict.CIRCLE
    assert table.free(21) == [11]


@pytest.mark.parametrize("posix", [True, False])
def test_only_posix_locks_are_refused_for_a_circle(posix: bool) -> None:
    table = Table()
    inodes = (FILE, OTHER, 12)
    for owner, inode in zip((11, 21, 31), inodes, strict=True):
        table.want(owner, inode, posix=posix)
    assert table.want(11, OTHER, posix=posix) is LockVerdict.WAITS
    assert table.want(21, 12, posix=posix) is LockVerdict.WAITS
    assert table.want(31, FILE, posix=posix) is (LockVerdict.CIRCLE if posix else LockVerdict.WAITS)


def test_a_lock_right_goes_to_who_is_alone_and_comes_back_with_its_locks() -> None:
    table = Table()
    table.want(11)
    assert table.give_right(1, FILE, now_s=0)
    assert table.foreign_right(2, FILE) == 1
    assert table.foreign_right(1, FILE) == 0
    table.met(FILE, now_s=0)
    table.return_right(1, HeldLocks(FILE, right=False, locks=(locked(12, shared=True),)))
    assert table.want(21, wait=False) is LockVerdict.REFUSED
    assert table.want(21, shared=True) is LockVerdict.GRANTED
    assert not table.give_right(2, FILE, now_s=5)  # two sessions hold locks
    table.free(12)
    assert not table.give_right(2, FILE, now_s=1)  # two sessions held locks a moment ago
    assert table.give_right(2, FILE, now_s=2)


def test_a_session_that_lapsed_keeps_what_nobody_else_wants() -> None:
    table = Table()
    table.want(11)
    table.want(12, OTHER)
    assert table.want(21) is LockVerdict.WAITS
    table.expire(1)
    assert table.granted() == [21]
    claims = [HeldLocks(inode, right=False, locks=(locked(11),)) for inode in (FILE, OTHER)]
    assert table.resume(1, claims, known=True) == [FILE]
    assert table.want(31, OTHER, wait=False) is LockVerdict.REFUSED
    table.end_session(1)
    assert table.want(31, OTHER, wait=False) is LockVerdict.GRANTED


def test_a_lapsed_session_loses_its_lock_right_to_who_asks() -> None:
    table = Table()
    assert table.give_right(1, FILE, now_s=0)
    assert table.give_right(1, OTHER, now_s=0)
    table.expire(1)
    assert table.foreign_right(2, FILE) == 0
    claims = [HeldLocks(inode, right=True, locks=(locked(11),)) for inode in (FILE, OTHER)]
    assert table.resume(1, claims, known=True) == [FILE]
    assert table.rights == {OTHER: 1}


def test_after_a_restart_claims_are_believed_unless_they_meet() -> None:
    table = Table()
    assert table.resume(1, [HeldLocks(FILE, right=False, locks=(locked(11),))], known=False) == []
    assert table.resume(2, [HeldLocks(FILE, right=False, locks=(locked(21),))], known=False) == [FILE]
    assert table.resume(3, [HeldLocks(FILE, right=True, locks=())], known=False) == [FILE]
    # A session may resume twice. Its last list of locks replaces the one before.
    assert table.resume(1, [HeldLocks(OTHER, right=True, locks=())], known=False) == []
    assert table.want(21, wait=False) is LockVerdict.GRANTED
    assert table.rights == {OTHER: 1}


def test_who_was_silent_since_a_restart_has_lost_its_locks() -> None:
    table = Table()
    table.expire(1)
    assert table.resume(1, [HeldLocks(FILE, right=False, locks=(locked(11),))], known=False) == [FILE]


def test_a_lock_asked_for_again_is_had_though_others_wait() -> None:
    """The first answer was lost. Queued behind requests that wait for this lock, it would wait for ever."""
    table = Table()
    assert table.want(11) is LockVerdict.GRANTED
    assert table.want(21) is LockVerdict.WAITS
    assert table.want(11, in_turn=True) is LockVerdict.GRANTED


def test_nothing_is_kept_of_sessions_that_ended() -> None:
    table = Table()
    table.want(11)
    table.want(21)
    table.want(11, OTHER)
    table.give_right(1, OTHER, now_s=0)
    table.met(FILE, now_s=0)
    for session in (2, 1):
        table.expire(session)
        table.end_session(session)
    table.age(now_s=3)
    assert table.unlogged_losses == {1}
    table.unlogged_losses.clear()
    assert not any(vars(table)[name] for name in vars(table) if name not in ("shared_s", "tickets"))
