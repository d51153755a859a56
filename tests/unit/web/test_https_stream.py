"""The stream that anycorn gets for a client. anycorn logs any error but anyio's as a bug."""

import datetime
import random
import socket
from types import SimpleNamespace

import anyio
import pytest
import trio
import trio.testing

from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.identities import Kind
from wormfs.rpc import tls
from wormfs.security.ca import CertificateAuthority
from wormfs.web.http.server import _secured
from wormfs.web.http.tls_stream import TlsStream

pytestmark = pytest.mark.timeout(30)


@pytest.fixture
def node(tmp_path):
    authority = CertificateAuthority.form(CLUSTER, datetime.datetime.now(datetime.UTC))
    return make_machine(tmp_path, authority, Kind.NODE, "server-1")


@pytest.fixture(params=["compiled", "python"])
async def ends(request, monkeypatch, node):
    """The server's end of a connection, and the client's."""
    if request.param == "python":
        monkeypatch.setattr(tls, "native_records", None)
    made = {}

    async def shake(sock, context, server):
        sock.setblocking(False)
        made[server] = TlsStream(tls.TlsSocket(await tls.shake_hands(sock, context, server=server)), sock)

    one, other = socket.socketpair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(shake, one, node.server_context(), True)
        nursery.start_soon(shake, other, node.client_context(), False)
    async with made[True], made[False]:
        yield made[True], made[False]


async def test_both_ends_send_more_than_the_kernel_takes_and_all_arrives(ends):
    items = [random.Random(size).randbytes(size) for size in (1, 16_384, 16_385, 3 << 20, 1)]
    whole, received = b"".join(items), (bytearray(), bytearray())

    async def send(stream):
        for item in items:
            await stream.send(item)

    async def receive(stream, into):
        while len(into) < len(whole):
            into += await stream.receive(1 << 16)

    async with trio.open_nursery() as nursery:
        for stream, into in zip(ends, received, strict=True):
            nursery.start_soon(send, stream)
            nursery.start_soon(receive, stream, into)
    assert received == (whole, whole)


async def test_a_client_that_keeps_sending_does_not_block_the_loop(ends):
    server, client = ends
    await client.send(b"ab")
    with trio.testing.assert_checkpoints():
        assert await server.receive(1) == b"a"


async def test_a_client_that_has_left_ends_the_stream_and_breaks_sends(ends):
    server, client = ends
    await server.send(b"response")
    assert await client.receive() == b"response"
    await client.send(b"last")
    await client.aclose()
    assert await server.receive() == b"last"
    with pytest.raises(anyio.EndOfStream):
        await server.receive()
    with pytest.raises(anyio.BrokenResourceError):
        await server.send(b"the rest of a response")


async def test_closing_wakes_the_tasks_that_wait(ends):
    server, _ = ends

    async def refused(call, *arguments):
        for _ in range(2):
            with pytest.raises(anyio.ClosedResourceError):
                await call(*arguments)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(refused, server.receive)
        nursery.start_soon(refused, server.send, bytes(8 << 20))
        await trio.testing.wait_all_tasks_blocked()
        await server.aclose()


async def test_a_handshake_does_not_queue_for_a_thread(node):
    """During many uploads, the queue would use up a new client's time for its greeting."""
    tls._handshakes().total_tokens = 1
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname(), timeout=20)
        accepted, _ = listener.accept()
    accepted.setblocking(False)

    def greet():
        with tls.wrap(client, node.client_context(), server=False) as secured:
            secured.do_handshake()
            assert secured.recv(5) == b"hello"

    async with tls._handshakes(), trio.open_nursery() as nursery:
        nursery.start_soon(trio.to_thread.run_sync, greet)
        secured = await _secured(accepted, SimpleNamespace(context=node.server_context()))
        async with TlsStream(secured, accepted) as stream:
            await stream.send(b"hello")
