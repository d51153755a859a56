"""A client reads the copy in its own zone. The clock is virtual."""

import pytest
import trio
from trio.abc import Clock

from tests.unit.client.test_sick_servers import DATA, Cluster
from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.stripe_reader import StripeReader
from wormfs.client.master import peers
from wormfs.client.master.peers import near_disks
from wormfs.client.options import ClientOptions
from wormfs.codec.checksums import block_checksums
from wormfs.rpc import peer as rpc_peer
from wormfs.rpc.v1 import chunk_pb2, cluster_pb2, types_pb2
from wormfs.system.machine import machine_id

COPIES = types_pb2.Stripe(
    stripe_id=1,
    codec=types_pb2.CODEC_ZFEC,
    k=1,
    m=2,
    disks=[1, 3, 5],
    length_bytes=len(DATA),
    chunk_length_bytes=len(DATA),
)


async def test_the_near_copy_is_read_and_a_far_one_when_it_hangs(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, autojump_clock: Clock
) -> None:
    cluster, options = Cluster(nursery), ClientOptions(local_reads=False, zone="zone-3")
    monkeypatch.setattr(rpc_peer, "connect", cluster.connect)
    for index, node in enumerate(cluster.map.nodes):
        node.zone = f"zone-{node.number}"
        key = chunk_pb2.ChunkId(file=1, stripe_id=1, index=index).SerializeToString()
        cluster.chunks[key] = DATA, block_checksums(DATA)
    table = peers.PeerTable([], nursery, options)
    table.learn(cluster.map)
    reader = StripeReader(table, BytesPool(0), options)

    async def read_s() -> float:
        began_s, out = trio.current_time(), bytearray(len(DATA))
        await reader.read_full(1, COPIES, memoryview(out))
        part = bytearray(len(DATA))
        await reader.read_range(1, COPIES, 0, len(DATA), memoryview(part))
        assert out == part == DATA
        return round(trio.current_time() - began_s, 2)

    cluster.delays_s = {1: 0.1, 3: 0.1}
    assert await read_s() == 0
    cluster.delays_s = {5: 1000}
    assert 0 < await read_s() < 1


def test_a_client_on_a_server_has_its_zone() -> None:
    found = cluster_pb2.ClusterMap()
    for number, machine in ((1, "elsewhere"), (2, machine_id())):
        found.nodes.add(number=number, zone=f"zone-{number}", machine_id=machine)
        found.disks.add(number=10 * number, node=number)
    assert [near_disks(found, zone) for zone in ("", "zone-1", "unknown")] == [{20}, {10}, set()]
