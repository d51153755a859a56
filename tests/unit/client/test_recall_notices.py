"""Recalls of names and attributes are answered by notices. A lost notice is never taken for delivered."""

import pytest
import trio

from tests.unit.client.masters import masters
from tests.unit.client.test_delegated_operations import mkdir
from wormfs.client.master.lease import LEASE_MARGIN_S, LEASE_S, SessionLease
from wormfs.core.limits import RECALL_LIMIT_S, ROOT_INODE
from wormfs.rpc.methods import METADATA_RECALL_DONE
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.stream_server import ServerConnection

pytestmark = pytest.mark.timeout(60)


@pytest.mark.parametrize("case", ["delivered", "lost", "older master"])
async def test_a_change_is_seen_whatever_happens_to_the_notice(tmp_path, monkeypatch, case):
    notices, notify, push = [], StreamConnection.notify, ServerConnection.push

    def noted(connection, method, request):
        notices.append(method)
        if case == "lost" and len(notices) == 1:
            connection.close()
        else:
            notify(connection, method, request)

    def push_as_older(connection, recall):
        recall.takes_notice = False
        push(connection, recall)

    monkeypatch.setattr(StreamConnection, "notify", noted)
    if case == "older master":
        monkeypatch.setattr(ServerConnection, "push", push_as_older)
    async with (
        masters(tmp_path) as made,
        made.mount("one", own_answers=False) as one,
        made.mount("two") as two,
    ):
        assert (await two.fs.readdir(ROOT_INODE, b"", 10)).names == []
        folder = await mkdir(one.fs, ROOT_INODE, b"new")
        assert two.kernel.invalidated.is_set()
        assert (await two.fs.lookup(ROOT_INODE, b"new")).attributes.inode == folder
        assert made.asked["RecallDone"] == 1
        assert set(notices) == (set() if case == "older master" else {METADATA_RECALL_DONE})


async def test_only_a_renewal_behind_the_notice_shows_that_the_master_has_it(autojump_clock):
    lease, connection = SessionLease(), object()
    lease.renewed(0.0, connection)
    lease.owe(1, connection)
    await trio.sleep(RECALL_LIMIT_S - 2)
    lease.notified(1)
    lease.renewed(RECALL_LIMIT_S - 3, connection)
    assert lease.valid_until_s == RECALL_LIMIT_S - LEASE_MARGIN_S
    await trio.sleep(0.5)
    lease.renewed(trio.current_time(), connection)
    assert lease.left_s() == LEASE_S - LEASE_MARGIN_S
