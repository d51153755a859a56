"""The short way to etcd, against real members."""

import socket
from contextlib import closing
from unittest.mock import Mock

import pytest
import trio

from tests.support.clusters.etcd_members import EtcdMembers, make_certificates
from tests.unit.rpc.test_etcd_client import options, shared_three, single, three, value_of  # noqa: F401
from wormfs.etcd.channel import STATUS, CallFailedError, EtcdEndpoint
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.direct import DirectLink, header_block
from wormfs.etcd.types import EtcdOptions, compare_absent, get, put
from wormfs.rpc.v1.etcd_pb2 import EtcdStatusRequest

pytestmark = pytest.mark.process
WINDOW_UPDATE_BYTES = 13


@pytest.fixture
def through_grpcio(monkeypatch):
    """The addresses of the transactions that grpcio carried."""
    asked, call = [], EtcdEndpoint.call

    async def noted(endpoint, method, *arguments, **named):
        if method.path.endswith("/Txn"):
            asked.append(endpoint.address)
        return await call(endpoint, method, *arguments, **named)

    monkeypatch.setattr(EtcdEndpoint, "call", noted)
    return asked


async def test_transactions_outlast_the_first_windows_of_both_sides(single, through_grpcio):  # noqa: F811
    async with EtcdClient(options(single)) as client:
        for number in range(60):
            value = b"%03d" % number * (1, 1500, 6000)[number % 3]
            done = await client.quick_txn([], [put(b"direct", value), get(b"direct")], [], timeout_s=20)
            assert done.ranges[0].kvs[0].value == value
        refused = await client.quick_txn([compare_absent(b"direct")], [put(b"direct", b"")], [], timeout_s=20)
        assert not refused.succeeded
    assert len(through_grpcio) <= 2


async def test_probes_fill_one_segment_whatever_the_connection_owes(single, monkeypatch):  # noqa: F811
    lengths, connect, send = [], DirectLink.connect, DirectLink._send

    async def over_ethernet(address, tls):
        link = await connect(address, tls)
        link._tcp = Mock(getsockopt=lambda *option: {(socket.IPPROTO_TCP, socket.TCP_MAXSEG): 1448}[option])
        return link

    async def noted(link, frames):
        lengths.append(len(frames) + 29 + 12)  # with the overhead of a TLS record, and a SACK option
        await send(link, frames)

    monkeypatch.setattr(DirectLink, "connect", over_ethernet)
    monkeypatch.setattr(DirectLink, "_send", noted)
    async with EtcdClient(options(single)) as client:
        await client.txn([], [put(b"probe", bytes(1220))])
        for _ in range(200):  # beyond the first windows
            assert await client.quick_has(b"probe", b"probe" + bytes(1000))
    assert lengths == [1448] * 200


async def test_long_requests_and_errors_go_through_grpcio(single, through_grpcio):  # noqa: F811
    async with EtcdClient(options(single)) as client:
        await client.quick_txn([], [put(b"long", bytes(100_000))], [], timeout_s=20)
        assert await value_of(client, b"long") == bytes(100_000)
        with pytest.raises(Exception, match="key is not provided"):
            await client.quick_txn([], [put(b"", b"x")], [], timeout_s=20)
    assert len(through_grpcio) == 2


async def test_transactions_go_to_the_leader(three, monkeypatch):  # noqa: F811
    asked, call = [], EtcdEndpoint.call_directly

    async def noted(endpoint, *arguments, **named):
        asked.append(endpoint.address)
        return await call(endpoint, *arguments, **named)

    monkeypatch.setattr(EtcdEndpoint, "call_directly", noted)
    for first in range(3):
        async with EtcdClient(options(three, first=first)) as client:
            (leader,) = [each.endpoint for each in await client.status() if each.leader == each.member_id]
            await client.quick_txn([], [put(b"led", b"x")], [], timeout_s=20)
            assert asked[-1] == leader


@pytest.mark.parametrize(("length", "prefix"), [(126, b"\x7e"), (127, b"\x7f\0"), (255, b"\x7f\x80\x01")])
def test_lengths_of_long_tokens_follow_hpack(length, prefix):
    assert header_block("a:1", "/p", "t" * length, secure=True).endswith(b"token" + prefix + b"t" * length)


async def test_transactions_at_the_same_time_get_their_own_replies(single, through_grpcio):  # noqa: F811
    async def write(key):
        for number in range(20):
            done = await client.quick_txn([], [put(key, b"%d" % number), get(key)], [], timeout_s=20)
            assert [(kv.key, kv.value) for kv in done.ranges[0].kvs] == [(key, b"%d" % number)]

    async with EtcdClient(options(single)) as client, trio.open_nursery() as nursery:
        for key in (b"one", b"two"):
            nursery.start_soon(write, key)
    assert through_grpcio == []


async def test_with_tls_a_lone_window_update_wakes_no_call(tmp_path, through_grpcio, monkeypatch):
    """With TLS, etcd opens its window after each request of 4 KiB. An error must still wake the call."""
    tls, reads, receive = make_certificates(tmp_path / "tls"), [], DirectLink._receive

    async def noted(link, least_bytes):
        before = len(link._unread)
        await receive(link, least_bytes)
        reads[-1].append(len(link._unread) - before)

    monkeypatch.setattr(DirectLink, "_receive", noted)
    with EtcdMembers(tmp_path / "etcd", tls=tls) as members:
        async with EtcdClient(EtcdOptions(members.endpoints, tls, timeout_s=20)) as client:
            await client.range(b"ready")
            for length_bytes in [0, 4096, 50_000] * 10:
                reads.append([])
                await client.quick_txn([], [put(b"short", bytes(length_bytes))], [], timeout_s=20)
            assert through_grpcio == []
            assert WINDOW_UPDATE_BYTES not in [of_call[0] for of_call in reads]
            with pytest.raises(Exception, match="key is not provided"):
                await client.quick_txn([], [put(b"", b"x")], [], timeout_s=20)


async def test_polls_avoid_grpcio_while_they_succeed(tmp_path, monkeypatch):
    paths, call = [], EtcdEndpoint._call_once

    async def noted(endpoint, method, *arguments):
        paths.append(method.path.rpartition("/")[2])
        return await call(endpoint, method, *arguments)

    with EtcdMembers(tmp_path) as members:
        client = EtcdClient(options(members))
        lease = await client.grant_lease(60, timeout_s=20)
        monkeypatch.setattr(EtcdEndpoint, "_call_once", noted)
        for _ in range(5):
            assert await client.renew_lease(lease.id, timeout_s=20) == 60
            assert not (await client.status(timeout_s=20))[0].problem
        assert await client.renew_lease(lease.id + 1, timeout_s=20) == 0
        assert paths == ["LeaseKeepAlive", "Status"]
    async with client:
        assert (await client.status(timeout_s=20))[0].problem
    assert paths[2:] == ["Status"]


@pytest.mark.parametrize("request_bytes", [1, 60_000], ids=["no-reply", "not-read"])
async def test_a_call_to_a_silent_peer_ends_at_its_deadline(request_bytes):
    ours, theirs = socket.socketpair()
    with ours, theirs, trio.move_on_after(20) as hung:
        ours.setblocking(False)
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        with pytest.raises(trio.TooSlowError):
            await DirectLink(ours).call(b"", bytes(request_bytes), until_s=trio.current_time() + 0.05)
    assert not hung.cancel_called


@pytest.mark.parametrize("has_tls", [False, True], ids=["no-reply", "no-handshake"])
async def test_an_endpoint_gives_up_a_silent_member(tmp_path, has_tls):
    with socket.create_server(("127.0.0.1", 0)) as silent, trio.move_on_after(20) as hung:
        tls = make_certificates(tmp_path) if has_tls else None
        endpoint = EtcdEndpoint(f"127.0.0.1:{silent.getsockname()[1]}", tls, 1)
        with closing(endpoint), pytest.raises(CallFailedError, match="Deadline Exceeded"):
            await endpoint.call_directly(STATUS, EtcdStatusRequest(), timeout_s=0.1, token="")
    assert not hung.cancel_called
