"""A connection between two sites, over real sockets, with both kinds of TLS records."""

import os
from contextlib import asynccontextmanager
from functools import partial
from random import Random
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from wormfs.core.errors import RefusedError, UnavailableError
from wormfs.rpc import tls
from wormfs.rpc.v1.mirror_link_pb2 import LinkMessage
from wormfs.workers.mirroring import link


@pytest.fixture(autouse=True, params=["native", "python"])
def records(request, monkeypatch):
    if request.param == "python":
        monkeypatch.setattr(tls, "native_records", None)


def message_of(length_bytes):
    return LinkMessage(records={"records": [{"content": {"data": Random(1).randbytes(length_bytes)}}]})


@asynccontextmanager
async def greeted(secret=b"secret"):
    """Gives the two ends, or their errors."""
    server, ends = link.LinkServer(link.Greeter("b", "b", lambda _: b"secret", Mock())), {}

    async def greet(side, call):
        try:
            ends[side] = await call()
        except (RefusedError, UnavailableError) as error:
            ends[side] = error

    async def accept():
        return (await server.greet(await listener.accept()))[0]

    async with (await trio.open_tcp_listeners(0, host="127.0.0.1"))[0] as listener:
        tcp = await trio.testing.open_stream_to_socket_listener(listener)
        greeter = link.Greeter("a", "a", lambda _: secret, Mock())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(greet, "a", partial(link.greet_server, tcp, greeter, "peer", sends=True))
            nursery.start_soon(greet, "b", accept)
    try:
        yield ends["a"], ends["b"]
    finally:
        for each in ends.values():
            if isinstance(each, link.LinkConnection):
                each.close()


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
        with trio.move_on_after(0.1) as waited:
            await a.send(message_of(15 << 20))  # nobody reads yet
        assert waited.cancelled_caught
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
    monkeypatch.setattr(link, "SILENCE_S", 0.05)
    async with greeted() as (a, _):
        await a.run()
        with pytest.raises(UnavailableError, match="does not answer"):
            await a.receive()


async def test_a_refused_greeting_leaves_no_descriptor():
    before = set(os.listdir("/proc/self/fd"))
    async with greeted(b"another") as (a, b):
        assert (type(a), type(b)) == (RefusedError, UnavailableError)
        assert set(os.listdir("/proc/self/fd")) <= before
