"""A server gathers the notices of a client that streams them, and delays no client that waits for replies."""

import socket
from contextlib import asynccontextmanager

import trio

from wormfs.core.auth.access import EVERYTHING, Principal
from wormfs.rpc import stream_server
from wormfs.rpc.link import FrameLink
from wormfs.rpc.methods import METADATA_SYNC, METADATA_TELL_OWN
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.stream_server import Registry, ServerConnection
from wormfs.rpc.v1 import metadata_pb2, types_pb2


@asynccontextmanager
async def connected(batches):
    async def tell(_context, request, _data):
        batches.append([command.operation for command in request.commands])
        return types_pb2.Empty()

    async def sync(*_):
        return types_pb2.Empty()

    registry = Registry()
    registry.add(METADATA_TELL_OWN, tell)
    registry.add(METADATA_SYNC, sync)
    ours, theirs = socket.socketpair()
    for sock in (ours, theirs):
        sock.setblocking(False)
    client = StreamConnection(ours, "test", None)
    async with trio.open_nursery() as nursery:
        server = ServerConnection(FrameLink(theirs), registry, Principal("test", permissions=EVERYTHING))
        nursery.start_soon(server.run)
        await nursery.start(client.run)
        yield client
        nursery.cancel_scope.cancel()


def notify(client, number):
    request = metadata_pb2.TellOwnRequest(commands=[{"operation": number}])
    client.notify(METADATA_TELL_OWN, request.SerializeToString())


async def test_a_stream_of_notices_is_served_in_batches_and_in_order(autojump_clock):
    batches = []
    async with connected(batches) as client:
        for number in range(200):
            notify(client, number)
            await trio.sleep(0.0002)
        await client.call(METADATA_SYNC, metadata_pb2.SyncRequest(), timeout_s=1)
    assert [number for batch in batches for number in batch] == list(range(200))
    assert len(batches) < 40


async def test_notices_that_come_slowly_are_rarely_awaited_with_a_pause(autojump_clock, monkeypatch):
    async def wait(alarm, until_s):
        pauses.append(until_s)
        await trio.sleep_until(until_s)

    batches, pauses = [], []
    monkeypatch.setattr(stream_server.Alarm, "wait", wait)
    async with connected(batches) as client:
        for number in range(200):
            notify(client, number)
            await trio.sleep(0.005)
    assert (len(batches), len(pauses)) == (200, 200 // 17)


async def test_a_client_that_syncs_after_few_notices_never_waits(autojump_clock):
    async with connected([]) as client:
        for number in range(100):
            for _ in range(3):
                notify(client, number)
                await trio.sleep(0.0002)
            began_s = trio.current_time()
            await client.call(METADATA_SYNC, metadata_pb2.SyncRequest(), timeout_s=1)
            assert trio.current_time() == began_s


async def test_a_backlog_of_notices_is_served_in_short_turns(autojump_clock):
    batches = []
    async with connected(batches) as client:
        for number in range(200):
            notify(client, number)
        await client.call(METADATA_SYNC, metadata_pb2.SyncRequest(), timeout_s=1)
    assert [number for batch in batches for number in batch] == list(range(200))
    assert max(map(len, batches)) == 16
