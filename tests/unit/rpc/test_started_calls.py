"""Calls that report to a function, on a live connection and in a task that connects first."""

from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.rpc.conftest import ECHO, FAILS, GET, SLOW, pattern, running_server, unix_address
from wormfs.core.errors import DeadlineError, NotFoundError, UnavailableError
from wormfs.rpc.peer import Peer
from wormfs.settings.client import ClientOptions

pytestmark = pytest.mark.usefixtures("links")


@pytest.fixture(params=[True, False], ids=["connected", "not connected"])
def calling(request, tmp_path):
    @asynccontextmanager
    async def open_peer():
        async with running_server(unix_address(tmp_path)) as server, trio.open_nursery() as nursery:
            peer = Peer(server.addresses, nursery, ClientOptions(hedge_s=0.01))
            if request.param:
                await peer.connection()
            yield server, peer, nursery
            nursery.cancel_scope.cancel()

    return open_peer


async def test_each_result_is_reported_once_and_never_within_the_start(calling):
    results, out = [], bytearray(70_000)
    async with calling() as (_, peer, nursery):
        task_count, is_connected = len(nursery.child_tasks), peer.ready is not None
        cancel = peer.start(
            GET, GET.request(length_bytes=len(out)), results.append, timeout_s=9, into=[memoryview(out)]
        )
        peer.start(FAILS, FAILS.request(name=b"x"), results.append, timeout_s=9)
        assert (results, len(nursery.child_tasks) - task_count) == ([], 0 if is_connected else 2)
        await until(lambda: len(results) == 2, "both have ended")
        cancel()
        await peer.call(ECHO, ECHO.request(), timeout_s=9)
        assert (peer.reply_count, peer.suspect) == (2, False)
    reply, error = sorted(results, key=lambda each: isinstance(each, Exception))
    assert (reply.data_bytes, out, type(error)) == (len(out), pattern(len(out)), NotFoundError)


async def test_a_cancelled_call_reports_nothing_and_leaves_its_buffer_alone(calling):
    results, out = [], bytearray(70_000)
    async with calling() as (server, peer, _):
        request = GET.request(disk=1, length_bytes=len(out))
        cancel = peer.start(GET, request, results.append, timeout_s=9, into=[memoryview(out)])
        await server.entered.wait()
        server.release.set()
        cancel()
        await peer.call(ECHO, ECHO.request(), timeout_s=9)
    assert (results, out) == ([], bytes(len(out)))


async def test_a_call_without_an_answer_ends_at_its_deadline_and_makes_the_node_suspect(calling):
    results = []
    async with calling() as (_, peer, _):
        peer.start(SLOW, SLOW.request(), results.append, timeout_s=0.05)
        await until(lambda: results, "it has ended")
        assert ([type(each) for each in results], peer.suspect) == ([DeadlineError], True)


async def test_the_end_of_all_connections_is_reported(calling):
    results = []
    async with calling() as (server, peer, _):
        peer.start(SLOW, SLOW.request(), results.append, timeout_s=9)
        await server.entered.wait()
    assert [type(each) for each in results] == [UnavailableError]
    with pytest.raises(UnavailableError):
        peer.start(SLOW, SLOW.request(), results.append, timeout_s=9)
