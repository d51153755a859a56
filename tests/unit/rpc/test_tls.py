"""The stream protocol between machines with identities, and with those that have none."""

import datetime
import errno
import os
import random
import socket
import ssl
from collections import Counter
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.unit.rpc.conftest import ECHO, GET, PUT, Server, allocate, make_registry, pattern
from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.access import Permission
from wormfs.core.auth.identities import Kind
from wormfs.core.errors import NotPermittedError, UnavailableError
from wormfs.rpc import tls
from wormfs.rpc.admission import Admission
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.link import FrameLink, OutgoingFrame
from wormfs.rpc.native_link import NativeClientLink, NativeLink, in_threads, use_threads
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.tls import TlsSocket
from wormfs.rpc.v1 import chunk_pb2, filesystem_pb2
from wormfs.security import credentials
from wormfs.security.ca import CertificateAuthority
from wormfs.security.credentials import TlsCredentials

pytestmark = pytest.mark.timeout(30)
NOW = datetime.datetime.now(datetime.UTC)
LIMIT_S = 10.0
ASK = filesystem_pb2.GetAttrRequest(inode=7)


@pytest.fixture(params=["compiled", "python"])
def records(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both ways to send and receive records."""
    assert tls.native_records is not None, "the extension is not built: run `make setup`"
    if request.param == "python":
        monkeypatch.setattr(tls, "native_records", None)


@pytest.fixture
def authority() -> CertificateAuthority:
    return CertificateAuthority.form(CLUSTER, NOW)


@pytest.fixture
def node(tmp_path: Path, authority: CertificateAuthority) -> TlsCredentials:
    return make_machine(tmp_path, authority, Kind.NODE, "server-1")


@pytest.fixture
def laptop(tmp_path: Path, authority: CertificateAuthority) -> TlsCredentials:
    return make_machine(tmp_path, authority, Kind.CLIENT, "laptop")


@asynccontextmanager
async def serving(admission: Admission, registry: Registry | None = None) -> AsyncIterator[Server]:
    server = Server([])
    async with trio.open_nursery() as nursery:
        serve = partial(
            serve_streams,
            registry or make_registry(server),
            ["127.0.0.1:0"],
            admission=admission,
        )
        server.addresses = await nursery.start(serve)
        with trio.fail_after(20):
            yield server
        nursery.cancel_scope.cancel()


@pytest.mark.usefixtures("records", "links")
async def test_bytes_arrive_over_tls_and_the_server_knows_whose_they_are(
    node: TlsCredentials, laptop: TlsCredentials
) -> None:
    sizes = [1, 16_383, 16_384, 16_385, 100_000, 3 << 20]
    async with (
        serving(Admission(node)) as server,
        open_connection(server.addresses, timeout_s=LIMIT_S, tls=laptop.client_context()) as connection,
    ):
        assert (await connection.call(ECHO, ASK, timeout_s=LIMIT_S)).message.sequence == 7
        assert server.asked_by is not None
        assert server.asked_by.identity == f"wormfs://{CLUSTER}/client/laptop"
        assert server.asked_by.user is None

        async def put(size: int) -> None:
            data = [pattern(size, size)]
            await connection.call(PUT, chunk_pb2.PutChunkRequest(), timeout_s=LIMIT_S, data=data)

        async def get(size: int) -> None:
            into = bytearray(size)
            request = chunk_pb2.GetChunkRequest(offset_bytes=size, length_bytes=size)
            await connection.call(GET, request, timeout_s=LIMIT_S, into=[memoryview(into)])
            assert into == pattern(size, size)

        async with trio.open_nursery() as nursery:
            for size in sizes:
                nursery.start_soon(put, size)
                nursery.start_soon(get, size)
        assert sorted(server.put, key=len) == [pattern(size, size) for size in sizes]


async def test_a_connection_moves_to_the_threads_while_long_and_short_calls_go_on(node, laptop, monkeypatch):
    moved, start = Counter(), TlsSocket.__init__

    def counted(transfer, argument):
        count = transfer(argument)
        moved["by the event loop"] += count
        return count

    def start_counting(link, sock):
        start(link, sock)
        if sock.server_side:
            link.recv_into, link.sendmsg = partial(counted, link.recv_into), partial(counted, link.sendmsg)

    monkeypatch.setattr(TlsSocket, "__init__", start_counting)
    use_threads(2)
    sizes = [(1 << 20) + extra for extra in range(12)]
    async with (
        serving(Admission(node)) as server,
        open_connection(server.addresses, timeout_s=LIMIT_S, tls=laptop.client_context()) as connection,
    ):

        async def exchange(size: int) -> None:
            data, into = pattern(size, size), bytearray(size)
            await connection.call(PUT, chunk_pb2.PutChunkRequest(), timeout_s=LIMIT_S, data=[data])
            request = chunk_pb2.GetChunkRequest(offset_bytes=size, length_bytes=size)
            await connection.call(GET, request, timeout_s=LIMIT_S, into=[memoryview(into)])
            assert into == data

        async def chatter() -> None:
            while len(server.put) < 3 * len(sizes):
                assert (await connection.call(ECHO, ASK, timeout_s=LIMIT_S)).message.sequence == 7

        async with trio.open_nursery() as nursery:
            nursery.start_soon(chatter)
            for size in sizes:
                nursery.start_soon(repeat, partial(exchange, size), 3)
        assert sorted(server.put, key=len) == [pattern(size, size) for size in sizes for _ in range(3)]
    assert sizes[0] < moved["by the event loop"] < 2 * sizes[0]  # the first chunk


async def repeat(work, times: int) -> None:
    for _ in range(times):
        await work()


async def test_a_process_shows_its_own_identity(node: TlsCredentials) -> None:
    credentials.use(node)
    try:
        async with (
            serving(Admission()) as server,
            open_connection(server.addresses, timeout_s=LIMIT_S) as link,
        ):
            await link.call(ECHO, ASK, timeout_s=LIMIT_S)
            assert server.asked_by is not None
            assert server.asked_by.identity == str(node.identity)
    finally:
        credentials.use(None)


async def test_a_machine_without_an_identity_learns_that_it_needs_one(node: TlsCredentials) -> None:
    async with serving(Admission(node)) as server:
        async with open_connection(server.addresses, timeout_s=LIMIT_S) as connection:
            with pytest.raises(NotPermittedError, match="needs an identity: join it with"):
                await connection.call(ECHO, ASK, timeout_s=LIMIT_S)
            await connection.closed.wait()
        assert server.asked_by is None


async def test_an_open_cluster_takes_plain_connections_too(
    node: TlsCredentials, laptop: TlsCredentials
) -> None:
    async with serving(Admission(node, enforced=lambda: False)) as server:
        for context, identity in ((None, ""), (laptop.client_context(), str(laptop.identity))):
            async with open_connection(server.addresses, timeout_s=LIMIT_S, tls=context) as connection:
                await connection.call(ECHO, ASK, timeout_s=LIMIT_S)
            assert server.asked_by is not None
            assert server.asked_by.identity == identity


class _WithoutIdentity(Admission):
    """That of a node which has none, while this process has one."""

    @property
    def credentials(self) -> None:
        return None


async def test_only_while_a_cluster_is_open_nodes_without_tls_are_called(laptop: TlsCredentials) -> None:
    credentials.use(laptop)
    try:
        async with serving(_WithoutIdentity()) as server:
            for is_open in (False, True, False):
                laptop.allow_plain(is_open)
                assert TlsCredentials(laptop.folder).plain_allowed is is_open
                if is_open:
                    async with open_connection(server.addresses, timeout_s=LIMIT_S) as connection:
                        await connection.call(ECHO, ASK, timeout_s=LIMIT_S)
                else:
                    with pytest.raises(UnavailableError, match="closed the connection"):
                        async with open_connection(server.addresses, timeout_s=LIMIT_S):
                            pass
    finally:
        credentials.use(None)


async def test_a_machine_without_a_certificate_may_only_enroll(node: TlsCredentials) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(node.folder / "trusted.pem")
    server, registry = Server([]), Registry()
    registry.add(ECHO, server.echo, permission=Permission.ENROLL)
    registry.add(PUT, server.put_chunk, allocate=allocate, permission=Permission.CONNECT)
    async with (
        serving(Admission(node), registry) as served,
        open_connection(served.addresses, timeout_s=LIMIT_S, tls=context) as connection,
    ):
        with pytest.raises(NotPermittedError, match="needs an identity"):
            await connection.call(PUT, chunk_pb2.PutChunkRequest(), timeout_s=LIMIT_S, data=[b"x"])
        assert (await connection.call(ECHO, ASK, timeout_s=LIMIT_S)).message.sequence == 7


@pytest.mark.parametrize(
    ("who", "reason"),
    [
        ("client", "it is no node"),
        ("other cluster", "it belongs to another cluster"),
        ("late", "has expired"),
    ],
)
async def test_a_client_sends_nothing_to_a_server_that_is_no_node_of_its_cluster(
    tmp_path: Path, authority: CertificateAuthority, laptop: TlsCredentials, who: str, reason: str
) -> None:
    impostor = {
        "client": lambda: make_machine(tmp_path, authority, Kind.CLIENT, "x"),
        "other cluster": lambda: make_machine(
            tmp_path, CertificateAuthority.form(CLUSTER, NOW), Kind.NODE, "x"
        ),
        "late": lambda: make_machine(tmp_path, authority, Kind.NODE, "x", datetime.timedelta(minutes=-1)),
    }[who]()
    async with serving(Admission(impostor)) as server:
        with pytest.raises(UnavailableError, match=reason):
            async with open_connection(server.addresses, timeout_s=LIMIT_S, tls=laptop.client_context()):
                pass
        assert server.asked_by is None


@pytest.mark.usefixtures("links")
@pytest.mark.parametrize("valid_h", [24, -0.5])
async def test_a_server_refuses_certificates_that_are_not_valid(
    tmp_path: Path, authority: CertificateAuthority, node: TlsCredentials, valid_h: float, monkeypatch
) -> None:
    """One of another authority, and one that has expired. The data threads get the alert before the call."""

    async def start_late(link):
        await trio.testing.wait_all_tasks_blocked()  # the receiver must wait already
        await start(link)

    async def notice_late(link):
        await trio.lowlevel.wait_readable(link.native)
        alerted.set()
        await trio.testing.wait_all_tasks_blocked()
        await notice(link)

    notice, alerted = NativeLink._wait_for_signal, trio.Event()
    start = NativeClientLink.write_queued
    monkeypatch.setattr(NativeClientLink, "write_queued", start_late)
    monkeypatch.setattr(NativeClientLink, "_wait_for_signal", notice_late)
    issuer = authority if valid_h < 0 else CertificateAuthority.form(CLUSTER, NOW)
    valid = datetime.timedelta(hours=valid_h)
    stranger = make_machine(tmp_path, issuer, Kind.CLIENT, "stranger", valid).client_context()
    stranger.load_verify_locations(node.folder / "trusted.pem")
    async with serving(Admission(node)) as server:
        async with open_connection(server.addresses, timeout_s=LIMIT_S, tls=stranger) as connection:
            if isinstance(connection._link, NativeLink):
                await alerted.wait()
            with pytest.raises(UnavailableError, match=r"another cluster|has expired"):
                await connection.call(ECHO, ASK, timeout_s=LIMIT_S)
        assert server.asked_by is None


@pytest.mark.usefixtures("links")
async def test_connections_of_an_identity_are_cut(
    tmp_path: Path, authority: CertificateAuthority, node: TlsCredentials, laptop: TlsCredentials
) -> None:
    other = make_machine(tmp_path, authority, Kind.CLIENT, "desktop")
    admission = Admission(node)
    async with (
        serving(admission) as server,
        open_connection(server.addresses, timeout_s=LIMIT_S, tls=laptop.client_context()) as lost,
        open_connection(server.addresses, timeout_s=LIMIT_S, tls=other.client_context()) as kept,
    ):
        for connection in (lost, kept):
            await connection.call(ECHO, ASK, timeout_s=LIMIT_S)
        assert admission.cut(lambda principal: principal.identity == str(laptop.identity)) == 1
        await lost.closed.wait()
        assert (await kept.call(ECHO, ASK, timeout_s=LIMIT_S)).message.sequence == 7


def _pair(node: TlsCredentials, laptop: TlsCredentials) -> tuple[ssl.SSLSocket, ssl.SSLSocket]:
    """Both ends of a connection whose kernel buffers are small."""
    near, far = socket.socketpair()
    for end in (near, far):
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8192)
    with ThreadPoolExecutor(1) as thread:
        accepted = tls.wrap(far, node.server_context(), server=True)
        dialed = tls.wrap(near, laptop.client_context(), server=False)
        shaken = thread.submit(accepted.do_handshake)
        dialed.do_handshake()
        shaken.result()
    for end in (dialed, accepted):
        end.setblocking(False)
    return dialed, accepted


@pytest.mark.long
@pytest.mark.usefixtures("records", "links")
@pytest.mark.parametrize("seed", range(10))
async def test_frames_that_were_withdrawn_from_a_full_socket_leave_no_trace(
    node: TlsCredentials, laptop: TlsCredentials, seed: int, nursery: trio.Nursery
) -> None:
    """Random frames; some are withdrawn, at once or later. The receiver reads in random steps."""
    randomness = random.Random(seed)
    near, far = _pair(node, laptop)
    link, receiver = in_threads(FrameLink(TlsSocket(near)), is_server=False), TlsSocket(far)
    nursery.start_soon(link.write_queued)
    await trio.testing.wait_all_tasks_blocked()
    frames: list[tuple[OutgoingFrame, bytes]] = []
    received = bytearray()

    def receive() -> None:
        target = bytearray(randomness.choice([1, 100, 16_384, 100_000]))
        try:
            count = receiver.recv_into(memoryview(target))
        except BlockingIOError:
            return
        received.extend(target[:count])

    for number in range(200):
        head = bytes([number]) * randomness.choice([32, 33, 500])
        data = randomness.randbytes(randomness.choice([1, 16_383 - len(head), 16_383 - len(head), 70_000]))
        frames.append((link.send_data(head, [data]), head + data))
        if randomness.random() < 0.5:
            receive()
        if randomness.random() < 0.3:
            link.flush()
        if randomness.random() < 0.5:
            withdrawn = randomness.choice(frames[-3:])
            if not link.detach(withdrawn[0]):
                frames.remove(withdrawn)
    expected = b"".join(content for _, content in frames)
    while len(received) < len(expected):
        link.flush()
        receive()
    assert received == expected
    link.close()
    assert receiver.recv_into(memoryview(bytearray(1))) == 0
    receiver.close()


def _received(receiver: TlsSocket, size: int) -> bytes:
    target = bytearray(size)
    return bytes(target[: receiver.recv_into(memoryview(target))])


@pytest.mark.usefixtures("records")
def test_a_short_receive_leaves_no_bytes_behind_that_the_kernel_does_not_have(
    node: TlsCredentials, laptop: TlsCredentials
) -> None:
    """The receiver waits for the descriptor after a short receive, so it would never see such bytes."""
    sender, receiver = map(TlsSocket, _pair(node, laptop))
    for word in (b"one", b"two", b"three"):
        assert sender.send(word) == len(word)
    assert _received(receiver, 4) == b"onet"
    assert _received(receiver, 100) == b"wothree"
    with pytest.raises(BlockingIOError):
        _received(receiver, 100)
    sender.close()
    assert _received(receiver, 100) == b""
    receiver.close()


@pytest.mark.usefixtures("records")
def test_bytes_before_a_forged_record_arrive_and_then_the_connection_fails(
    node: TlsCredentials, laptop: TlsCredentials
) -> None:
    near, far = _pair(node, laptop)
    sender, receiver = TlsSocket(near), TlsSocket(far)
    sender.send(b"true")
    os.write(near.fileno(), b"\x17\x03\x03\x00\x20" + bytes(32))
    assert _received(receiver, 4) == b"true"
    with pytest.raises(OSError, match=r"TLS failed: (.*BAD_RECORD_MAC|RECORD_LAYER_FAILURE)") as failure:
        _received(receiver, 100)
    assert failure.value.errno == errno.EPROTO
    sender.close()
    receiver.close()


@pytest.mark.parametrize(("ticket_count", "received"), [(2, b"data"), (70, b"")])
async def test_a_flood_of_handshake_messages_ends_the_connection(node, laptop, ticket_count, received):
    """Session tickets stand for key updates, which Python cannot send."""
    context, ends = node.server_context(), {}
    context.num_tickets = ticket_count

    async def shake(sock, context, server):
        sock.setblocking(False)
        ends[server] = TlsSocket(await tls.shake_hands(sock, context, server=server))

    one, other = socket.socketpair()
    one.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(shake, one, context, True)
        nursery.start_soon(shake, other, laptop.client_context(), False)
    with closing(ends[True]) as sender, closing(ends[False]) as receiver:
        sender.send(b"data")
        buffer = bytearray(4)
        assert buffer[: receiver.recv_into(memoryview(buffer))] == received


async def test_a_refused_client_that_keeps_sending_does_not_block_the_loop():
    one, other = socket.socketpair()
    with one, other:
        one.setblocking(False)
        other.sendall(bytes(100_000))
        other.shutdown(socket.SHUT_WR)
        with trio.testing.assert_checkpoints():
            await tls.let_leave(one)


async def test_a_refused_handshake_that_is_cancelled_closes_its_socket(node, monkeypatch):
    async def let_leave(_):
        scope.cancel()
        await trio.sleep_forever()

    monkeypatch.setattr(tls, "let_leave", let_leave)
    monkeypatch.setattr(tls, "wrap", lambda *_, **__: secured)
    one, other = socket.socketpair()
    secured = node.server_context().wrap_socket(one, server_side=True, do_handshake_on_connect=False)
    with other, trio.CancelScope() as scope:
        other.sendall(b"this is no TLS")
        await tls.shake_hands(one, node.server_context(), server=True)
    assert (scope.cancelled_caught, secured.fileno()) == (True, -1)
