"""Clients and nodes on a slow network. The clock is fake, and so are the connections."""

import math
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

import pytest
import trio
from trio.abc import Clock

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES, StripeWriter
from wormfs.client.master import peers, search
from wormfs.client.master.outage import Outage
from wormfs.client.options import ClientOptions
from wormfs.core.errors import UnavailableError
from wormfs.node.registration import HEARTBEAT_S, NodeRegistration, NodeReport
from wormfs.rpc import methods as m
from wormfs.rpc import peer as rpc_peer
from wormfs.rpc.patience import Traffic
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import cluster_pb2, metadata_pb2, types_pb2

pytestmark = pytest.mark.timeout(20)
MAP = cluster_pb2.ClusterMap(version=1)
for _number in (1, 2, 3):
    MAP.nodes.add(number=_number, addresses=[f"node:{_number}"], master=_number == 1, online=True)
    MAP.disks.add(number=_number, node=_number)


class Network:
    """Makes all connections."""

    def __init__(self) -> None:
        self.connect_s = 0.0
        self.other_connect_s: dict[str, float] = {}  # by address; negative: it refuses at once
        self.call_s = {node.addresses[0]: 0.0 for node in MAP.nodes}
        self.is_relayed = False
        self.made: list[Connection] = []
        self.heartbeats_s: list[float] = []

    async def connect(
        self, _: trio.Nursery, addresses: Sequence[str], *, timeout_s: float, **__
    ) -> Connection:
        for address in addresses:
            needed_s, share_s = self.other_connect_s.get(address, self.connect_s), timeout_s / len(addresses)
            await trio.sleep(min(max(0, needed_s), share_s))
            if 0 <= needed_s <= share_s:
                self.made.append(Connection(self, address))
                return self.made[-1]
        raise UnavailableError(f"no connection: {'; '.join(addresses)}")


class Connection:
    def __init__(self, network: Network, address: str) -> None:
        self._network = network
        self.address = address
        self.is_relayed = network.is_relayed
        self.waits_for_device = False
        self.made_s = trio.current_time()
        self.closed = trio.Event()
        self.close = self.closed.set
        self.busy = 0
        self.traffic = Traffic()

    def start(self, *_, **__):
        """Each call gets a task."""

    async def call(self, method: m.Method[Any, Any], _: object, **__: object) -> CallReply[Any]:
        if method is m.CLUSTER_HEARTBEAT:
            self._network.heartbeats_s.append(trio.current_time())
        self.busy += 1
        await trio.sleep(self._network.call_s[self.address])
        self.busy -= 1
        assert not self.closed.is_set()
        reply = method.reply(known=True) if method is m.CLUSTER_HEARTBEAT else method.reply()
        return CallReply(MAP if method is m.CLUSTER_GET_CLUSTER_MAP else reply, 0, 0)


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> Network:
    made = Network()
    for module in (rpc_peer, search):
        monkeypatch.setattr(module, "connect", made.connect)
    return made


@pytest.mark.parametrize(("connect_s", "call_s", "is_found"), [(1.2, 2.4, True), (0.0, 2.1, False)])
async def test_a_far_master_has_more_time_to_answer(
    network: Network,
    nursery: trio.Nursery,
    autojump_clock: Clock,
    connect_s: float,
    call_s: float,
    is_found: bool,
) -> None:
    network.connect_s, network.call_s["node:1"] = connect_s, call_s
    found = search.MasterSearch(nursery, limit_s=2)
    await found.run([["node:1"]])
    assert (found.connection is not None, trio.current_time()) == (
        is_found,
        connect_s + call_s if is_found else 2,
    )


async def test_round_trips_do_not_delay_heartbeats(
    network: Network, nursery: trio.Nursery, autojump_clock: Clock
) -> None:
    network.call_s["node:1"] = 0.4
    registration = NodeRegistration(["node:1"], NodeReport(cluster_pb2.NodeInfo(), []))
    await registration.join(nursery)
    with trio.move_on_after(3.5 * HEARTBEAT_S):
        await registration.beat()
    assert [b - a for a, b in pairwise(network.heartbeats_s)] == pytest.approx([HEARTBEAT_S] * 3)


class Master:
    """Places each stripe on all three disks, except those that the writer suspects."""

    session_id, allocation_epoch, cluster_id = 1, 1, ""
    outage = Outage(no_quorum_s=5, no_answer_s=30)

    async def command(self, _: object, request: metadata_pb2.AllocateStripesRequest) -> CallReply[Any]:
        disks = [disk for disk in (1, 2, 3) if disk not in request.suspect_disks]
        stripe = types_pb2.Stripe(k=1, m=len(disks) - 1, disks=disks, codec=types_pb2.CODEC_ZFEC)
        return CallReply(metadata_pb2.AllocateStripesReply(stripes=[stripe]), 0, 0)


@pytest.mark.parametrize(("others_s", "last_s", "disks"), [(7, 11, [1, 2, 3]), (0.1, 4.1, [1, 2])])
async def test_a_disk_is_a_straggler_only_if_it_is_much_slower_than_the_others(
    network: Network,
    nursery: trio.Nursery,
    autojump_clock: Clock,
    others_s: float,
    last_s: float,
    disks: list[int],
) -> None:
    network.call_s = {"node:1": others_s, "node:2": others_s, "node:3": last_s}
    table = peers.PeerTable([], nursery, ClientOptions())
    table.learn(MAP)
    master: Any = Master()
    master.link = master
    writer = StripeWriter(table, master, BytesPool(0), ClientOptions())
    stripe = await writer.store(7, 0, 4096, bytearray(4096 + STRIPE_SLACK_BYTES), 4096)
    assert list(stripe.disks) == disks


async def ask(peer: rpc_peer.Peer) -> None:
    await peer.call(m.CHUNKS_GET_CHUNK, m.CHUNKS_GET_CHUNK.request(), timeout_s=100)


async def test_a_link_to_a_hosted_node_may_lose_packets_while_it_is_made(
    network: Network, nursery: trio.Nursery, autojump_clock: Clock
) -> None:
    network.connect_s = 9 * 0.6 + 2 * 1.8  # nine round trips, and two packets that are sent again
    await ask(rpc_peer.Peer(["node:1"], nursery, ClientOptions(), "user/anna"))
    assert len(network.made) == 1


async def test_a_relayed_link_in_use_tries_ever_more_rarely_to_become_direct(
    network: Network, nursery: trio.Nursery, autojump_clock: Clock
) -> None:
    network.is_relayed, network.call_s["node:1"] = True, 10
    peer = rpc_peer.Peer(["node:1"], nursery, ClientOptions(), "user/anna")
    while trio.current_time() < 12_000:
        await ask(peer)
    await trio.sleep(20_000)  # an idle link tries nothing
    pauses_s = [b.made_s - a.made_s for a, b in pairwise(network.made)]
    assert pauses_s == [30, 60, 120, 240, 480, 960, 1920, 3600, 3600]
    assert [each for each in network.made if not each.closed.is_set()] == network.made[:1]


async def test_calls_on_a_relayed_link_end_well_when_a_direct_one_replaces_it(
    network: Network, nursery: trio.Nursery, autojump_clock: Clock
) -> None:
    network.is_relayed, network.call_s["node:1"] = True, 50
    peer = rpc_peer.Peer(["node:1"], nursery, ClientOptions(), "user/anna")
    await peer.connection()
    network.is_relayed, network.connect_s = False, 3
    async with trio.open_nursery() as calls:
        for _ in range(200):
            calls.start_soon(ask, peer)
            await trio.sleep(1)
    assert [(each.is_relayed, each.closed.is_set()) for each in network.made] == [
        (True, True),
        (False, False),
    ]


@pytest.mark.parametrize(
    ("own_s", "relayed_s", "used", "took_s"),
    [
        (0.4, 0.1, "node:1", 0.4),
        (math.inf, 0.1, "node:2", 0.6),
        (-1, 0.1, "node:2", 0.1),
        (6, math.inf, "node:1", 6),
        (1, 0.5, "", 1),
    ],
    ids=["near", "has another address now", "refuses", "far", "both at once"],
)
async def test_a_hosted_node_is_called_at_its_own_address_and_through_relays_side_by_side(
    network: Network,
    nursery: trio.Nursery,
    autojump_clock: Clock,
    own_s: float,
    relayed_s: float,
    used: str,
    took_s: float,
) -> None:
    network.other_connect_s = {"node:1": own_s, "node:2": relayed_s}
    connection = await rpc_peer.Peer(["node:1", "node:2"], nursery, ClientOptions(), "user/anna").connection()
    assert trio.current_time() == pytest.approx(took_s)
    await trio.sleep(60)
    assert [each.address for each in network.made if not each.closed.is_set()] == [used or connection.address]


async def test_a_hosted_node_that_is_not_reached_names_both_ways(
    network: Network, nursery: trio.Nursery, autojump_clock: Clock
) -> None:
    network.other_connect_s = {"node:1": -1, "node:2": math.inf}
    with pytest.raises(UnavailableError, match=r"^no connection: node:1; node:2$"):
        await rpc_peer.Peer(["node:1", "node:2"], nursery, ClientOptions(), "user/anna").connection()
    assert trio.current_time() == 10
