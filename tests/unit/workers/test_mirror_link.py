"""A connection between two sites, over real sockets."""

from contextlib import asynccontextmanager, closing
from random import Random
from unittest.mock import AsyncMock, Mock

import pytest
import trio
import trio.testing

from wormfs.core.errors import UnavailableError
from wormfs.rpc.v1.mirror_link_pb2 import LinkMessage
from wormfs.workers.mirroring import link


def message_of(length_bytes):
    return LinkMessage(records={"records": [{"content": {"data": Random(1).randbytes(length_bytes)}}]})


@asynccontextmanager
async def greeted():
    server, ends = link.LinkServer(link.Greeter("b", "b", lambda _: b"secret", Mock())), {}

    async def accept():
        ends["b"], _ = await server.greet(await listener.accept())

    async with (await trio.open_tcp_listeners(0, host="127.0.0.1"))[0] as listener:
        tcp = await trio.testing.open_stream_to_socket_listener(listener)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept)
            greeter = link.Greeter("a", "a", lambda _: b"secret", Mock())
            ends["a"] = await link.greet_server(tcp, greeter, "peer", sends=True)
    with closing(ends["a"]), closing(ends["b"]):
        yield ends["a"], ends["b"]


async def test_messages_of_all_lengths_cross_both_ways_at_once():
    messages = [message_of(each) for each in (1, 16_370, 16_384, 16_385, 12 << 20, 0, 300_000)]

    async def send(end):
        for each in messages:
            await end.send(each)

    async with greeted() as ends, trio.open_nursery() as nursery:
        for end in ends:
            nursery.start_soon(end.run)
            nursery.start_soon(send, end)
        for each in messages:
            assert [await end.receive() == each for end in ends] == [True, True]
        ends[0].close()
        with pytest.raises(UnavailableError):
            await ends[1].receive()


async def test_nothing_follows_a_message_that_was_sent_in_part():
    async with greeted() as (a, b), trio.open_nursery() as nursery:
        async with trio.open_nursery() as sending:
            sending.start_soon(a.send, message_of(15 << 20))  # nobody reads yet
            await trio.testing.wait_all_tasks_blocked()
            sending.cancel_scope.cancel()
        nursery.start_soon(b.run)
        with pytest.raises(UnavailableError):
            await a.send(message_of(1))
        a.close()


async def test_closing_wakes_a_sender_that_waits():
    async def send():
        with pytest.raises(UnavailableError):
            await a.send(message_of(15 << 20))

    async with greeted() as (a, _), trio.open_nursery() as nursery:
        nursery.start_soon(send)
        await trio.testing.wait_all_tasks_blocked()
        a.close()


async def test_a_silent_connection_ends(monkeypatch):
    async with greeted() as (a, _):
        monkeypatch.setattr(link, "SILENCE_S", 0.05)
        await a.run()
        with pytest.raises(UnavailableError, match="does not answer"):
            await a.receive()


async def test_one_read_takes_several_records():
    async with greeted() as (a, b):
        await a.send(message := message_of(20_000))
        b._stream.receive_some = receive = AsyncMock(wraps=b._stream.receive_some)
        assert await b.read(LinkMessage, 1 << 20) == message
        assert receive.await_count == 1


async def test_only_an_authenticated_peer_gets_long_reads(monkeypatch):
    asked, receive_some = [], trio.SocketStream.receive_some

    async def noting(stream, max_bytes=None):
        asked.append(max_bytes)
        return await receive_some(stream, max_bytes)

    monkeypatch.setattr(trio.SocketStream, "receive_some", noting)
    async with greeted() as (a, b), trio.open_nursery() as nursery:
        assert set(asked) == {16 << 10}
        asked.clear()
        nursery.start_soon(b.run)
        await a.send(message := message_of(20_000))
        assert await b.receive() == message
        assert set(asked) == {256 << 10}
        b.close()


async def test_a_client_gets_no_session_ticket():
    async with greeted() as (a, _):
        assert not a._stream.session.has_ticket
