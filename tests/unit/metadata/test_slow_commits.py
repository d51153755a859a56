"""A master waits for a very slow etcd, and resigns if it cannot commit at all."""

from math import inf

import pytest
import trio

from wormfs.core.errors import DeadlineError, NotMasterError, UncertainError
from wormfs.etcd.types import EtcdTxn
from wormfs.metadata.log.election import LEASE_TTL_S, Mastership
from wormfs.metadata.log.etcd import STUCK_S, EtcdLog
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.replica import Replica


class SlowEtcd:
    def __init__(self, commit_s):
        self._commit_s = commit_s

    async def quick_txn(self, *_, timeout_s):
        await trio.sleep(min(timeout_s, self._commit_s))
        if timeout_s < self._commit_s:
            raise UncertainError("no answer")
        return EtcdTxn(True, 1, ())

    async def renew_lease(self, _, *, timeout_s):
        """It waits for commits under way. EtcdClient gives each of three members a third of the time."""
        is_late = timeout_s / 3 < self._commit_s
        await trio.sleep(timeout_s if is_late else self._commit_s)
        if is_late:
            raise DeadlineError("no answer")
        return LEASE_TTL_S


async def commit_one(folder, nursery, commit_s):
    replica, etcd = Replica.open([folder]), SlowEtcd(commit_s)
    log = EtcdLog(replica.log, etcd, EtcdKeys("c"), Mastership(etcd, 1, 1, inf, trio.current_time), b"")
    nursery.start_soon(log.run)
    log.append(1, b"entry")
    try:
        with trio.fail_after(2 * STUCK_S):
            await log.wait_durable(1)
    finally:
        replica.close()


async def test_commits_that_take_two_seconds_succeed(tmp_path, nursery, autojump_clock):
    await commit_one(tmp_path, nursery, 2.0)


async def test_a_master_with_a_lease_but_without_commits_resigns(tmp_path, nursery, autojump_clock):
    with pytest.raises(NotMasterError, match="etcd has taken no entry for 20 s"):
        await commit_one(tmp_path, nursery, inf)


@pytest.mark.parametrize(("renewal_s", "is_kept"), [(0.5, True), (0.9, True), (1.4, True), (inf, False)])
async def test_a_master_keeps_its_lease_while_all_members_are_slow(autojump_clock, renewal_s, is_kept):
    mastership = Mastership(SlowEtcd(renewal_s), 1, 1, trio.current_time() + LEASE_TTL_S, trio.current_time)
    with trio.move_on_after(60 if is_kept else 5):
        await mastership.keep()
    assert bool(mastership.ended) != is_kept
