"""Leases and locks cost what concerns the inode, however many sessions, recalls and waiters there are."""

import pytest

from tests.support.work import Work, sizes
from wormfs.core.leases.lock_table import LockTable, LockVerdict, Waiter
from wormfs.core.leases.locks import LockOwner, RangeLock
from wormfs.core.leases.table import LeaseTable
from wormfs.core.state import Touch

INODE = 7
REQUESTS = {
    "other_readers": lambda table: table.other_readers(1, INODE) == [2],
    "recall_readers": lambda table: len(table.recall_readers(1, Touch(INODE), 0.0)) == 1,
    "grant_write": lambda table: table.grant_write(1, INODE + 1),
    "is_open": lambda table: not table.is_open(INODE),
    "contested": lambda table: table.contested(1, {INODE, 1003, 2003}) == {1003, 2003},
    "read_by_others": lambda table: table.read_by_others(1, {INODE}) == {2: {INODE}},
    "named_by_others": lambda table: table.named_by_others(1, {INODE}) == {},
    "owed_for": lambda table: len(table.owed_for((3, 1))) == 1,
    "exclusive_recall": lambda table: table.exclusive_recall(2) is None,
    "recall_lock_right": lambda table: table.recall_lock_right(2, INODE, 0.0)[1],
    "ask_to_give_way": lambda table: table.ask_to_give_way(2, {INODE}, 0.0),
}


@pytest.mark.parametrize("name", REQUESTS)
def test_a_request_looks_at_no_other_session_or_recall(name: str) -> None:
    work = Work()
    for count in sizes(7):
        table = LeaseTable(lease_s=6.0, recall_limit_s=20.0)
        for session in range(1, count + 1):
            table.open_session(session, 0.0)
        table.read(2, [INODE])
        for session in range(3, count + 1):
            table.opened(session, 1000 + session)
            table.read(session, [1000 + session])
            table.grant_write(session, 1000 + session)
            table.exclusive.grant(session, [2000 + session])
            table.read(2, [3000 + session])
            table.recall_readers(session, Touch(3000 + session), 0.0, operation=1)
        with work.counting():
            assert REQUESTS[name](table)
    work.assert_flat()


def waiter(session: int, inode: int) -> Waiter:
    lock = RangeLock(LockOwner(session, inode, False), 0, 9, True)
    return Waiter(session, inode, inode, lock, finds_circles=True, in_turn=False)


def test_waiting_for_a_lock_and_ending_a_session_look_at_no_other_waiter() -> None:
    work = Work()
    for count in sizes(10):
        table = LockTable(shared_s=2.0)
        for inode in range(1, count + 1):
            table.ask(waiter(1, inode), wait=True)
            table.ask(waiter(2, inode), wait=True)
        with work.counting():
            assert table.ask(waiter(3, INODE), wait=True) is LockVerdict.WAITS
            table.end_session(3)
        assert len(table.all_waiters()) == count
    work.assert_flat()
