"""Replies that wait without a task: their release, their limit, and their end with call or connection."""

import errno
from contextlib import asynccontextmanager

import pytest
import trio

from tests.unit.rpc.conftest import ECHO, SLOW, WAITS, Server, unix_address
from wormfs.core.errors import DeadlineError, NoSpaceError, UnavailableError, WormError
from wormfs.rpc import stream_server
from wormfs.rpc.deferred import DeferredReply
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import Registry
from wormfs.rpc.v1 import filesystem_pb2 as pb
from wormfs.rpc.v1 import metadata_pb2

pytestmark = [pytest.mark.timeout(60), pytest.mark.usefixtures("links")]
LIMIT_S = 20.0


class Site:
    """SLOW is deferred at once, and WAITS after a task switch. The test releases them."""

    def __init__(self):
        self.waiting, self.results, self.is_prompt = [], {}, False
        self.registry = Registry()
        self.registry.add(SLOW, self._slow)
        self.registry.add(WAITS, self._waits)
        self.registry.add(ECHO, Server([]).echo)

    def add(self, release):
        release(None) if self.is_prompt else self.waiting.append(release)

    def remove(self, release):
        self.waiting.remove(release)

    async def _slow(self, context, request, _):
        self.served = context.connection
        return DeferredReply(pb.ReadLinkReply(target=b"%d" % request.inode), self)

    async def _waits(self, _context, request, _):
        await trio.lowlevel.checkpoint()
        return DeferredReply(pb.AttrReply(sequence=request.parent), self)

    async def ask(self, number, timeout_s=LIMIT_S):
        try:
            reply = await self.connection.call(SLOW, pb.ReadLinkRequest(inode=number), timeout_s=timeout_s)
            self.results[number] = reply.message.target
            self.pushes_seen = reply.pushes_seen
        except WormError as error:
            self.results[number] = error

    async def until_waiting(self, count):
        while len(self.waiting) != count:  # noqa: ASYNC110
            await trio.sleep(0.001)


@asynccontextmanager
async def serving(tmp_path):
    site, address = Site(), unix_address(tmp_path)
    async with trio.open_nursery() as site.nursery:
        with trio.fail_after(LIMIT_S):
            await site.nursery.start(stream_server.serve_streams, site.registry, [address])
            async with open_connection([address], timeout_s=LIMIT_S) as site.connection:
                yield site
        site.nursery.cancel_scope.cancel()


async def test_each_gets_its_own_reply_or_error_while_others_are_served(tmp_path):
    async with serving(tmp_path) as site, trio.open_nursery() as calls:
        for number in range(3):
            calls.start_soon(site.ask, number)
            await site.until_waiting(number + 1)
        await site.connection.call(ECHO, pb.GetAttrRequest(), timeout_s=LIMIT_S)
        assert site.results == {}
        for error in (None, NoSpaceError("full"), None):
            site.waiting.pop()(error)
    assert (site.results[0], site.results[1].errno, site.results[2]) == (b"0", errno.ENOSPC, b"2")
    assert site.registry.timings[SLOW.short_name].count == 3


async def test_a_handler_may_have_waited_and_the_release_may_come_at_once(tmp_path):
    async with serving(tmp_path) as site:
        site.is_prompt = True
        for number in range(3):
            await site.ask(number)
            reply = await site.connection.call(WAITS, pb.LookupRequest(parent=number), timeout_s=LIMIT_S)
            assert (site.results[number], reply.message.sequence) == (b"%d" % number, number)


async def test_a_recall_that_overtakes_the_reply_counts_as_newer(tmp_path):
    async with serving(tmp_path) as site, trio.open_nursery() as calls:
        calls.start_soon(site.ask, 1)
        await site.until_waiting(1)
        site.served.push(metadata_pb2.Recall(recall_id=1))
        site.waiting.pop()(None)
    assert (site.pushes_seen, site.connection.pushes_seen) == (0, 1)


async def test_a_call_that_is_given_up_waits_no_more(tmp_path):
    async with serving(tmp_path) as site:
        await site.ask(1, timeout_s=0.05)
        await site.connection.call(ECHO, pb.GetAttrRequest(), timeout_s=LIMIT_S)
        assert (type(site.results[1]), site.waiting) == (DeadlineError, [])


async def test_the_end_of_the_connection_drops_them(tmp_path):
    async with serving(tmp_path) as site, trio.open_nursery() as calls:
        for number in range(3):
            calls.start_soon(site.ask, number)
        await site.until_waiting(3)
        site.served.end()
        await site.until_waiting(0)
    assert [type(each) for each in site.results.values()] == [UnavailableError] * 3


async def test_a_client_gets_no_more_of_them_than_of_other_requests(tmp_path, monkeypatch):
    monkeypatch.setattr(stream_server, "_IN_FLIGHT_MAX", 4)
    async with serving(tmp_path) as site, trio.open_nursery() as calls:
        for number in range(10):
            calls.start_soon(site.ask, number)
        for left in range(10, 0, -1):
            await site.until_waiting(min(left, 4))
            await trio.sleep(0.01)
            assert len(site.waiting) == min(left, 4)
            site.waiting.pop(0)(None)
    assert site.results == {number: b"%d" % number for number in range(10)}


async def test_a_client_that_has_stopped_reading_does_not_fail_the_releaser(tmp_path, monkeypatch):
    def refuse(*_, **__):
        raise UnavailableError("the peer has stopped reading")

    async with serving(tmp_path) as site, trio.open_nursery() as calls:
        calls.start_soon(site.ask, 1)
        await site.until_waiting(1)
        monkeypatch.setattr(site.served._link, "send", refuse)
        site.waiting.pop()(None)
    assert type(site.results[1]) is UnavailableError
