"""When a connection to the master is given up, and when it is only slow."""

from typing import Any, cast

import pytest
import trio
from trio.testing import MockClock

from wormfs.client.master.link_watch import LinkWatch
from wormfs.client.master.peers import PeerTable
from wormfs.core.errors import UnavailableError
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import cluster_pb2


class Connection:
    """Answers after `delay_s`."""

    def __init__(self, address: str, delay_s: float) -> None:
        self.address = address
        self.is_relayed = False
        self.closed = trio.Event()
        self._delay_s = delay_s
        self.calls = 0

    async def call(self, *_: object, timeout_s: float) -> Any:
        self.calls += 1
        with trio.move_on_after(timeout_s):
            await trio.sleep(self._delay_s)
            return type("Reply", (), {"message": cluster_pb2.ClusterMap()})
        raise UnavailableError("no answer")

    def close(self) -> None:
        self.closed.set()


class Peers:
    """Finds a master at `address` after `search_s`."""

    def __init__(self, address: str, search_s: float) -> None:
        self._address = address
        self._search_s = search_s
        self.probe_count = 0

    def probe_master(self) -> None:
        self.probe_count += 1

    async def reach_master(self) -> Connection:
        await trio.sleep(self._search_s)
        return Connection(self._address, 0.0)

    def names_as_master(self, _: object, address: str) -> bool:
        return address == "master:1"


@pytest.mark.parametrize(
    ("answers_after_s", "found_at", "given_up"),
    [(1.0, "master:1", False), (5.0, "master:1", True), (1.0, "other:1", True)],
)
async def test_a_slow_connection_is_kept_and_a_dead_one_is_not(
    autojump_clock: MockClock, nursery: trio.Nursery, answers_after_s: float, found_at: str, given_up: bool
) -> None:
    peers = Peers(found_at, search_s=0.3)
    watch = LinkWatch(cast("PeerTable", peers))
    connection = Connection("master:1", answers_after_s)
    nursery.start_soon(watch.run)
    watch.begin(cast("StreamConnection", connection))
    await trio.sleep(4.0)
    assert connection.closed.is_set() == given_up
    assert (watch.take_found() is not None) == given_up
    assert peers.probe_count
    nursery.cancel_scope.cancel()


async def test_a_master_that_keeps_a_call_waiting_is_asked_once_a_second(
    autojump_clock: MockClock, nursery: trio.Nursery
) -> None:
    peers = Peers("master:1", search_s=0.3)
    watch = LinkWatch(cast("PeerTable", peers))
    connection = Connection("master:1", 0.01)
    nursery.start_soon(watch.run)
    watch.begin(cast("StreamConnection", connection))
    await trio.sleep(5.0)
    assert (connection.calls, peers.probe_count) == (5, 0)
    nursery.cancel_scope.cancel()
