"""A client of three servers with two disks each, of which some do not answer. The clock is virtual."""

from collections.abc import Sequence
from math import inf
from random import Random
from typing import Any

import pytest
import trio
from trio.abc import Clock

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.stripe_reader import StripeReader
from wormfs.client.content.stripe_writer import STRIPE_SLACK_BYTES, StripeWriter
from wormfs.client.master import peers
from wormfs.client.master.outage import Outage
from wormfs.client.options import ClientOptions
from wormfs.core.errors import DeadlineError
from wormfs.core.placement.new_stripes import DiskView, place_stripes
from wormfs.core.types import Policy
from wormfs.rpc import methods as m
from wormfs.rpc import peer as rpc_peer
from wormfs.rpc.patience import Traffic
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import chunk_pb2, cluster_pb2, metadata_pb2, types_pb2

NODE_OF = {1: 1, 2: 1, 3: 2, 4: 2, 5: 3, 6: 3}
DATA = Random(1).randbytes(1 << 16)


class Cluster:
    """The servers, a master that takes them all for sound, and the client."""

    session_id, allocation_epoch, cluster_id = 1, 1, ""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.delays_s: dict[int, float] = {}  # by disk
        self.lost_over_bytes = inf  # on the way to server 3
        self.queued_bytes = 0  # with any, a megabyte leaves each second
        self.has_master_from_s = -inf
        self.link, self.outage = self, Outage(inf, inf)
        self.chunks: dict[bytes, tuple[bytes, bytes]] = {}
        self.abandoned: set[int] = set()
        self._stripe_count = self.get_count = 0
        self.map = cluster_pb2.ClusterMap(version=1)
        for node in (1, 2, 3):
            self.map.nodes.add(number=node, addresses=[f"node:{node}"], online=True)
        for disk, node in NODE_OF.items():
            self.map.disks.add(number=disk, node=node)
        options = ClientOptions(local_reads=False)
        self.peers = peers.PeerTable([], nursery, options)
        self.peers.learn(self.map)
        self._writer = StripeWriter(self.peers, self, BytesPool(0), options)
        self._reader = StripeReader(self.peers, BytesPool(0), options)

    async def connect(self, _: trio.Nursery, addresses: Sequence[str], **__: float) -> Connection:
        return Connection(self, addresses[0])

    async def command(self, _: object, request: metadata_pb2.AllocateStripesRequest) -> CallReply[Any]:
        await trio.sleep_until(self.has_master_from_s)
        self.abandoned.update(request.abandoned)
        views = [
            DiskView(*each, 1 << 40, suspect=each[0] in request.suspect_disks) for each in NODE_OF.items()
        ]
        reply = metadata_pb2.AllocateStripesReply()
        for placed in place_stripes(views, Policy(4, 2, 1 << 20), request.count, Random(1)):
            self._stripe_count += 1
            stripe = reply.stripes.add(stripe_id=self._stripe_count, codec=types_pb2.CODEC_ZFEC, file=1)
            stripe.k, stripe.m, stripe.disks[:] = placed.k, placed.m, sorted(placed.disks, reverse=True)
        return CallReply(reply, 0, 0)

    async def write(self) -> tuple[float, set[int]]:
        """Write the stripe of a new file; returns the time that it took, and its disks."""
        began_s, buffer = trio.current_time(), bytearray(DATA + bytes(STRIPE_SLACK_BYTES))
        self.stripe = await self._writer.store(self._stripe_count + 1, 0, 1 << 20, buffer, len(DATA))
        return round(trio.current_time() - began_s, 1), set(self.stripe.disks)

    async def read(self) -> float:
        """Read the last stripe; returns the time that it took."""
        began_s, out = trio.current_time(), bytearray(len(DATA))
        await self._reader.read_full(1, self.stripe, memoryview(out))
        assert out == DATA
        return round(trio.current_time() - began_s, 1)


class Connection:
    is_relayed = busy = False

    def __init__(self, cluster: Cluster, address: str) -> None:
        self._cluster, self._address = cluster, address
        self.closed = trio.Event()
        self.close = self.closed.set

    @property
    def queued_bytes(self) -> int:
        return self._cluster.queued_bytes

    @property
    def traffic(self) -> Traffic:
        return Traffic(int(trio.current_time() * 1e6) if self.queued_bytes else 0)

    def start(self, *_, **__):
        """Each call gets a task."""

    async def call(self, method, request, *, timeout_s, data=(), into=(), **_) -> CallReply[Any]:
        cluster, length = self._cluster, request.ByteSize() + sum(map(len, [*data, *into]))
        cluster.get_count += method is m.CHUNKS_GET_CHUNK
        is_lost = self._address == "node:3" and length > cluster.lost_over_bytes
        needed_s = inf if is_lost else cluster.delays_s.get(getattr(request, "disk", 0), 0)
        await trio.sleep(min(needed_s, timeout_s))
        if needed_s > timeout_s:
            raise DeadlineError("no answer")
        if method is m.CHUNKS_PUT_CHUNK:
            cluster.chunks[request.chunk.SerializeToString()] = bytes(data[0]), request.checksums
        elif method is m.CHUNKS_GET_CHUNK:
            into[0][:], checksums = cluster.chunks[request.chunk.SerializeToString()]
            return CallReply(chunk_pb2.GetChunkReply(checksums=checksums), len(into[0]), 0)
        return CallReply(method.reply(), 0, 0)


@pytest.fixture
async def sick(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    cluster = Cluster(nursery)
    monkeypatch.setattr(rpc_peer, "connect", cluster.connect)
    return cluster


@pytest.mark.parametrize("lost_over_bytes", [0, 1000, 8000])
async def test_a_silent_server_delays_one_write_and_is_taken_back(
    sick: Cluster, autojump_clock: Clock, lost_over_bytes: int
) -> None:
    sick.lost_over_bytes = lost_over_bytes
    assert await sick.write() == (2, {1, 2, 3, 4})
    assert sick.abandoned == {1}
    for _ in range(30):
        assert await sick.write() == (0, {1, 2, 3, 4})
        await trio.sleep(1)
    sick.lost_over_bytes = inf
    await trio.sleep(3)
    assert await sick.write() == (0, set(NODE_OF))


async def test_a_stripe_is_not_tried_again_on_another_disk_of_a_silent_server(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, autojump_clock: Clock
) -> None:
    for disk in range(7, 13):
        monkeypatch.setitem(NODE_OF, disk, 3)
    sick = Cluster(nursery)
    monkeypatch.setattr(rpc_peer, "connect", sick.connect)
    sick.lost_over_bytes = 0
    assert await sick.write() == (2, {1, 2, 3, 4})


@pytest.mark.parametrize(("lost_over_bytes", "disks"), [(1000, {1, 2, 3, 4}), (inf, set(NODE_OF))])
async def test_the_wait_for_a_failover_also_shows_whether_the_old_master_takes_chunks(
    sick: Cluster, autojump_clock: Clock, lost_over_bytes: float, disks: set[int]
) -> None:
    def elect(node: int) -> None:
        newer = cluster_pb2.ClusterMap(
            version=sick.peers.map.version + 1, nodes=sick.map.nodes, disks=sick.map.disks
        )
        newer.nodes[node - 1].master = True
        sick.peers.learn(newer)

    elect(3)
    sick.lost_over_bytes = lost_over_bytes
    sick.peers.probe_master()
    await trio.sleep(0.5)
    elect(1)
    assert await sick.write() == (0, disks)


async def test_a_reader_stops_asking_a_silent_server(sick: Cluster, autojump_clock: Clock) -> None:
    await sick.write()
    sick.lost_over_bytes = 1000
    assert await sick.read() == 0.3
    await trio.sleep(3)
    assert await sick.read() == 0


@pytest.mark.parametrize("paused", [{6}, {1, 3, 5}])
async def test_a_writer_avoids_paused_disks_but_not_their_servers(
    sick: Cluster, autojump_clock: Clock, paused: set[int]
) -> None:
    sick.delays_s = dict.fromkeys(paused, 40)
    assert await sick.write() == (2, set(NODE_OF) - paused)
    assert await sick.write() == (0, set(NODE_OF) - paused)


async def test_the_waits_for_one_stripe_stay_below_five_seconds(sick: Cluster, autojump_clock: Clock) -> None:
    async def pause_in_turn() -> None:
        for disk, after_s in ((3, 1), (5, 1.5)):
            await trio.sleep(after_s)
            sick.delays_s[disk] = 40

    sick.delays_s[1] = 40
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pause_in_turn)
        assert await sick.write() == (pytest.approx(4, abs=0.2), {2, 4, 6})


@pytest.mark.parametrize(("delay_s", "expected"), [(3.5, (3.5, set(NODE_OF))), (40, (4, {1, 2, 3, 4}))])
async def test_a_server_that_answers_other_calls_is_not_taken_for_silent(
    sick: Cluster, autojump_clock: Clock, nursery: trio.Nursery, delay_s: float, expected: object
) -> None:
    async def call_often() -> None:
        while True:
            await trio.sleep(0.4)
            await server.call(m.CHUNKS_ECHO, chunk_pb2.EchoMessage(), timeout_s=1)

    sick.delays_s, server = {5: delay_s, 6: delay_s}, sick.peers.peer_of_disk(5)
    nursery.start_soon(call_often)
    assert await sick.write() == expected
    with pytest.raises(DeadlineError):
        await server.call(m.CHUNKS_GET_CHUNK, chunk_pb2.GetChunkRequest(disk=5), timeout_s=2)
    assert not server.suspect


async def test_a_writer_waits_for_a_server_behind_a_slow_link(sick: Cluster, autojump_clock: Clock) -> None:
    sick.delays_s, sick.queued_bytes = {5: 7, 6: 7}, 6_500_000
    assert await sick.write() == (7, set(NODE_OF))


async def test_the_traffic_of_later_stripes_is_no_reason_to_wait(
    sick: Cluster, autojump_clock: Clock
) -> None:
    sick.delays_s, sick.queued_bytes = dict.fromkeys((1, 3, 5), 40), 1000
    assert await sick.write() == (3, {2, 4, 6})


async def test_stripes_under_way_leave_a_disk_that_another_stripe_has_given_up(
    sick: Cluster, autojump_clock: Clock, nursery: trio.Nursery
) -> None:
    sick.delays_s = {6: 40}
    nursery.start_soon(sick.write)
    await trio.sleep(1.8)
    assert await sick.write() == (0.5, {1, 2, 3, 4, 5})


async def test_a_placement_that_was_asked_for_before_a_disk_was_given_up_is_not_used(
    sick: Cluster, autojump_clock: Clock, nursery: trio.Nursery
) -> None:
    sick.delays_s = {6: 40}
    nursery.start_soon(sick.write)
    await trio.sleep(1)
    sick.has_master_from_s = trio.current_time() + 3
    assert await sick.write() == (3, {1, 2, 3, 4, 5})


async def test_a_writer_waits_for_disks_that_are_all_slow(sick: Cluster, autojump_clock: Clock) -> None:
    sick.delays_s = {disk: 1.0 + disk for disk in NODE_OF}
    assert await sick.write() == (7, set(NODE_OF))


@pytest.mark.parametrize(
    ("delays_s", "took_s", "count"),
    [((0.7, 0.8, 0.9, 1.0), 1.0, 4), ((0.2, 0.2, 0.2, 0.35), 0.3, 4), ((0.2, 0.2, 0.2, 9), 0.4, 5)],
)
async def test_a_chunk_is_hedged_only_if_it_is_late_beside_the_others(
    sick, autojump_clock, delays_s, took_s, count
):
    await sick.write()
    sick.delays_s = dict(zip(sick.stripe.disks, delays_s, strict=False))
    assert await sick.read() == pytest.approx(took_s, abs=0.11)
    assert sick.get_count == count


async def test_a_slow_disk_is_read_only_if_it_is_needed(sick: Cluster, autojump_clock: Clock) -> None:
    await sick.write()
    sick.delays_s = {6: 0.2}
    newer = cluster_pb2.ClusterMap(version=2, nodes=sick.map.nodes, disks=sick.map.disks)
    newer.disks[-1].slow = True
    sick.peers.learn(newer)
    assert await sick.read() == 0
    sick.delays_s |= {1: 40, 2: 40}
    assert await sick.read() < 1
