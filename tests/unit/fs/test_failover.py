"""How long a copy waits for the next master; with a fake clock."""

from types import SimpleNamespace

import pytest
import trio
import trio.testing

from wormfs.client.master.search import SEARCH_S
from wormfs.core.errors import UnavailableError
from wormfs.fs.remote import FAILOVER_S, FailoverBackend
from wormfs.rpc.v1.cluster_pb2 import ClusterMap, NodeInfo


class Peers:
    """Has a master until its connection is closed."""

    def __init__(self) -> None:
        self.map = ClusterMap(nodes=[NodeInfo(number=1, master=True), NodeInfo(number=2)])
        self.connection = SimpleNamespace(closed=trio.Event())

    async def reach_master(self, **_) -> SimpleNamespace:
        if self.connection.closed.is_set():
            await trio.sleep(SEARCH_S)
            raise UnavailableError("no master")
        return self.connection


def test_all_threads_and_steps_of_a_copy_share_one_wait() -> None:
    async def upload(backend: FailoverBackend) -> None:
        for _ in range(2):  # a request, and the copy of the file around it
            assert not await backend.has_failed_over(0, UnavailableError("the node is lost"))
        with pytest.raises(UnavailableError, match="the node is lost"):  # the thread's next file
            await backend.connect()

    async def copy() -> float:
        backend = FailoverBackend(peers := Peers(), 30)
        await backend.connect()
        peers.connection.closed.set()
        began_s = trio.current_time()
        async with trio.open_nursery() as nursery:
            for _ in range(64):
                nursery.start_soon(upload, backend)
        return trio.current_time() - began_s

    assert trio.run(copy, clock=trio.testing.MockClock(autojump_threshold=0)) <= FAILOVER_S + SEARCH_S
