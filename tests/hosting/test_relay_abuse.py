"""Strangers, hosts and clients try to abuse a real relay."""

import contextlib
import os
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import pytest
import trio

from tests.hosting.hosted_cluster import HostedCluster, hosted_cluster
from tests.security.by_hand import connected
from tests.support.waiting import until
from wormfs.client.joining import Joiner, join
from wormfs.client.options import ClientOptions
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import parse_token
from wormfs.core.errors import (
    BusyError,
    InvalidError,
    NotFoundError,
    NotPermittedError,
    RefusedError,
    UnavailableError,
)
from wormfs.hosting.network.relay import LINKS_OF_PAIR_MAX, REQUESTS_AT_ONCE
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.meeting import MEET_S, meet, pack_greeting, receive_exactly
from wormfs.rpc.peer import Peer
from wormfs.rpc.sockets import TcpAddress, parse_address
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.tls import receive_some
from wormfs.rpc.v1 import relay_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Empty
from wormfs.security.ca import hosted_dns_name
from wormfs.security.credentials import TlsCredentials, unauthenticated_context, use

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]
HONEST = hosted_dns_name("host/anna/box-1")
RATE_BYTES = 2 << 20


@pytest.fixture(scope="module")
def cluster(short_folder: Callable[[], Path]) -> Iterator[HostedCluster]:
    with hosted_cluster(short_folder() / "c", ["anna"], settings={"hosting.relay_rate": RATE_BYTES}) as made:
        yield made
        assert "Traceback" not in made.server.log.read_text("utf-8") + made.hosts["host/anna/box-1"].log


def relay_of(cluster: HostedCluster) -> TcpAddress:
    address = parse_address(cluster.server.streams)
    assert isinstance(address, TcpAddress)
    return address


async def reach_honest(cluster: HostedCluster, caller: TlsCredentials) -> None:
    """The honest node answers through the relay: it gives no such chunk."""
    async with connected(f"{HONEST}@via/{cluster.server.streams}", caller.client_context()) as node:
        with pytest.raises((NotFoundError, RefusedError)):
            await node.call(m.CHUNKS_GET_CHUNK, m.CHUNKS_GET_CHUNK.request(disk=99))


async def joined(cluster: HostedCluster, identity: str) -> None:
    """Let a machine join with a token: the cluster revokes only machines that it knows."""
    kind, _, name = identity.partition("/")
    token = parse_token(cluster.wormfs("token", "create", "--role", kind).split()[0])
    joiner = Joiner(token, Kind.CLIENT if kind == Kind.CLIENT else Kind.NODE, name)
    await join(joiner, [cluster.server.streams], cluster.server.folder / f"joined-{name}")


@contextlib.asynccontextmanager
async def stream_of(cluster: HostedCluster, kind: Kind, name: str) -> AsyncIterator[StreamConnection]:
    tls = cluster.server.machine(kind, name).client_context()
    async with open_connection([cluster.server.streams], timeout_s=10, tls=tls) as stream:
        yield stream


@contextlib.asynccontextmanager
async def own_link(cluster: HostedCluster, host: str, client: str) -> AsyncIterator[list[socket.socket]]:
    """Both ends of a relayed link between a host and a client that work together."""
    tickets: list[bytes] = []
    ends: list[socket.socket] = []

    async def come(ticket: bytes) -> None:
        ends.append((await meet(relay_of(cluster), ticket)).sock)

    async with stream_of(cluster, Kind.HOST, host) as node, stream_of(cluster, Kind.CLIENT, client) as caller:
        node.on_push = lambda ticket: tickets.append(
            pb.RelayTicket.FromString(ticket.SerializeToString()).secret
        )
        await node.call(m.RELAYS_ATTACH, Empty(), timeout_s=10)
        request = pb.ReachRequest(name=hosted_dns_name(f"host/{host}"))
        own = (await caller.call(m.RELAYS_REACH, request, timeout_s=10)).message.secret
        await until(lambda: tickets, "the host has its ticket")
    async with trio.open_nursery() as nursery:
        for ticket in (own, *tickets):
            nursery.start_soon(come, ticket)
    with ends[0], ends[1]:
        for ticket in (own, *tickets):
            with pytest.raises(ConnectionError):  # it is valid once
                await come(ticket)
        yield ends


async def test_a_relay_dials_only_the_master_which_asks_for_an_identity_itself(
    cluster: HostedCluster,
) -> None:
    async with stream_of(cluster, Kind.CLIENT, "laptop") as caller:
        with socket.create_server(("127.0.0.1", 0)) as other:
            request = pb.ReachRequest(master=f"127.0.0.1:{other.getsockname()[1]}")
            with pytest.raises(UnavailableError, match="knows no master at that address"):
                await caller.call(m.RELAYS_REACH, request, timeout_s=10)
        ticket = await caller.call(
            m.RELAYS_REACH, pb.ReachRequest(master=cluster.server.streams), timeout_s=10
        )
    plain = StreamConnection((await meet(relay_of(cluster), ticket.message.secret)).sock, "master", None)
    async with trio.open_nursery() as nursery:
        await nursery.start(plain.run)
        with pytest.raises(NotPermittedError, match="identity"):
            await plain.call(m.CLUSTER_GET_STATUS, m.CLUSTER_GET_STATUS.request(), timeout_s=10)
        plain.close()


async def test_a_caller_that_gives_up_early_leaves_a_link_for_the_next(
    cluster: HostedCluster, nursery: trio.Nursery
) -> None:
    """So it is with a hedged read on a slow network."""
    peer = Peer([f"{HONEST}@via/{cluster.server.streams}"], nursery, ClientOptions(), "user/anna")
    use(cluster.server.machine(Kind.CLIENT, "laptop"))
    try:
        with trio.move_on_after(0):
            await peer.connection()
        await until(lambda: peer.ready, "the link is there", timeout_s=10)
    finally:
        use(None)


async def test_strangers_get_no_link_and_keep_nobody_out(cluster: HostedCluster) -> None:
    relay, laptop = relay_of(cluster), cluster.server.machine(Kind.CLIENT, "laptop")
    await reach_honest(cluster, laptop)
    async with connected(cluster.server.streams, unauthenticated_context(None)) as stranger:
        for method in (m.RELAYS_REACH, m.RELAYS_ATTACH, m.RELAYS_DIAL_BACK):
            with pytest.raises(RefusedError):
                await stranger.call(method, method.request())
    with pytest.raises(ConnectionError):
        await meet(relay, os.urandom(16))
    before = cluster.server.descriptors()
    with contextlib.ExitStack() as stack:
        for _ in range(500):
            sock = stack.enter_context(socket.create_connection((relay.host, relay.port)))
            sock.send(pack_greeting(os.urandom(16), relay)[:-1])
        await reach_honest(cluster, laptop)
        assert cluster.server.descriptors() < before + 300
    await until(lambda: cluster.server.descriptors() < before + 10, "the relay has closed them")


async def test_a_host_cannot_take_another_nodes_place_or_reach_it(cluster: HostedCluster) -> None:
    laptop, tickets = cluster.server.machine(Kind.CLIENT, "laptop"), list[object]()
    async with stream_of(cluster, Kind.HOST, "box-1") as thief:
        thief.on_push = tickets.append
        await thief.call(m.RELAYS_ATTACH, Empty(), timeout_s=10)
        await reach_honest(cluster, laptop)
        with pytest.raises(RefusedError, match="may only keep chunks"):
            await thief.call(m.RELAYS_REACH, pb.ReachRequest(name=HONEST), timeout_s=10)
    assert not tickets
    for kind, refusal in ((Kind.CLIENT, RefusedError), (Kind.NODE, InvalidError)):
        async with stream_of(cluster, kind, "box-1") as other:
            with pytest.raises(refusal):
                await other.call(m.RELAYS_ATTACH, Empty(), timeout_s=10)


async def test_a_caller_refuses_a_link_that_ends_at_another_machine(cluster: HostedCluster) -> None:
    """The host hands its caller on to the honest node, as a false relay could."""
    honest = parse_address(cluster.hosts["host/anna/box-1"].address)
    assert isinstance(honest, TcpAddress)

    async def hand_on(ticket: bytes) -> None:
        with (await meet(relay_of(cluster), ticket)).sock as link:
            async with await trio.open_tcp_stream(honest.host, honest.port) as other:
                await other.send_all(await receive_some(link, 1 << 16))
                async for answer in other:
                    link.send(answer)

    tls = cluster.server.machine(Kind.CLIENT, "laptop").client_context()
    async with stream_of(cluster, Kind.HOST, "liar") as liar, trio.open_nursery() as nursery:
        liar.on_push = lambda ticket: nursery.start_soon(hand_on, ticket.secret)  # type: ignore[attr-defined]
        await liar.call(m.RELAYS_ATTACH, Empty(), timeout_s=10)
        with pytest.raises(UnavailableError, match="not the one that was dialed"):
            async with connected(f"{hosted_dns_name('host/liar')}@via/{cluster.server.streams}", tls):
                pass
        nursery.cancel_scope.cancel()


async def test_a_flood_of_one_client_keeps_no_other_out(cluster: HostedCluster) -> None:
    tickets, reasons = [], set[str]()

    async def ask() -> None:
        try:
            tickets.append(await flooder.call(m.RELAYS_REACH, pb.ReachRequest(name=HONEST), timeout_s=60))
        except BusyError as error:
            reasons.add(error.message.partition(":")[0])

    async with stream_of(cluster, Kind.CLIENT, "flooder") as flooder, trio.open_nursery() as nursery:
        began_s = trio.current_time()
        for _ in range(3 * REQUESTS_AT_ONCE):
            nursery.start_soon(ask)
    expiries = (trio.current_time() - began_s) // MEET_S  # unused tickets then give way to new ones
    assert LINKS_OF_PAIR_MAX <= len(tickets) <= LINKS_OF_PAIR_MAX * (1 + expiries)
    assert reasons == {
        "client/flooder has too many links through this relay",
        "client/flooder asks this relay too often",
    }
    await reach_honest(cluster, cluster.server.machine(Kind.CLIENT, "laptop"))


async def test_a_host_cannot_scan_ports_with_the_relay(cluster: HostedCluster) -> None:
    async with stream_of(cluster, Kind.HOST, "scanner") as scanner:
        problems = set()
        for port in (1, 2, 3, 4, relay_of(cluster).port):
            reply = await scanner.call(m.RELAYS_DIAL_BACK, pb.DialBackRequest(port=port), timeout_s=10)
            problems.add(reply.message.problem)
        assert problems == {"this node does not answer there"}
        with pytest.raises(BusyError):
            await scanner.call(m.RELAYS_DIAL_BACK, pb.DialBackRequest(port=5), timeout_s=10)


@pytest.mark.parametrize("revoked", ["host/friend-1", "client/friend-2"])
async def test_a_link_keeps_to_the_rate_and_ends_when_a_side_is_revoked(
    cluster: HostedCluster, revoked: str
) -> None:
    name, content = revoked.partition("/")[2], os.urandom(RATE_BYTES // 2)
    await joined(cluster, revoked)
    async with own_link(cluster, name, name) as (one, other):
        began_s = trio.current_time()
        assert one.send(content) == len(content)
        assert await receive_exactly(other, len(content)) == content
        assert trio.current_time() - began_s > 0.4
        cluster.wormfs("security", "revoke", revoked)
        with trio.fail_after(10):
            assert (await receive_some(one, 1), await receive_some(other, 1)) == (b"", b"")
