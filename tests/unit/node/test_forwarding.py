"""A node makes the parity of a client's stripe, and gets the chunks to the disks of two nodes."""

from contextlib import suppress
from dataclasses import dataclass
from random import Random

import pytest
import trio

from tests.unit.store.samples import CLUSTER, open_disk
from wormfs.codec.checksums import block_checksums
from wormfs.codec.erasure import get_codec
from wormfs.core.auth.access import EVERYTHING, Principal
from wormfs.core.auth.capabilities import issue
from wormfs.core.auth.rights import CapabilityKey, ShareGrant
from wormfs.core.errors import (
    CapabilityError,
    ChunkError,
    DeadlineError,
    ExistsError,
    InvalidError,
    NotFoundError,
    RefusedError,
    WormError,
)
from wormfs.core.types import ChunkKey
from wormfs.node.chunks.drain import Drain
from wormfs.node.chunks.forwarding import StripeForwarder
from wormfs.node.chunks.service import ChunkService
from wormfs.rpc import methods as m
from wormfs.rpc.registry import HeapBuffer, Registry, RequestContext
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import chunk_pb2, cluster_pb2, types_pb2
from wormfs.store.chunk_store import ChunkStore

KEY = CapabilityKey(1, b"k" * 32)
FILE, SHARE, LENGTH = 70, 3, 40_000
WHOLE = Principal("10.0.0.1:1", "wormfs://c/client/server")
BOUND = Principal("10.0.0.2:1", "wormfs://c/client/laptop", grants={SHARE: ShareGrant(SHARE)})
NODE = Principal("10.0.0.3:1", "wormfs://c/node/three", permissions=EVERYTHING)


def stripe(k=2, parity=2, stripe_id=900, seed=1, **fields):
    """A request, and all its chunks. Chunk i goes to disk i + 1."""
    chunks = [Random(seed + index).randbytes(LENGTH) for index in range(k)]
    chunks += [bytearray(LENGTH) for _ in range(parity)]
    get_codec(types_pb2.CODEC_ZFEC, k, parity).encode(chunks[:k], chunks[k:])
    request = chunk_pb2.PutStripeRequest()
    for index, chunk in enumerate(chunks):
        request.chunks.add(
            cluster_id=CLUSTER,
            disk=index + 1,
            chunk=chunk_pb2.ChunkId(file=FILE, stripe_id=stripe_id, index=index),
            k=k,
            m=parity,
            codec=types_pb2.CODEC_ZFEC,
            stripe_size_bytes=1 << 20,
            stripe_length_bytes=k * LENGTH,
            checksums=block_checksums(chunk),
            **fields,
        )
    return request, list(map(bytes, chunks))


@dataclass
class Nodes:
    """The first node gets the stripes. It has the disks 1 and 3, and the second one has 2 and 4."""

    registry: Registry
    stores: list[ChunkStore]
    map: cluster_pb2.ClusterMap

    async def put(self, request, chunks, who=WHOLE):
        data = HeapBuffer(b"".join(chunks[: request.chunks[0].k] if request.chunks else chunks))
        handler = self.registry.by_number[m.CHUNKS_PUT_STRIPE.number].handler
        return list((await handler(RequestContext(None, "stream", who), request, data)).tickets)

    def store_of(self, disk):
        return self.stores[1 - disk % 2]

    async def stored(self, stripe_id=900):
        found = []
        for disk in (1, 2, 3, 4):
            try:
                chunk = await self.store_of(disk).get(disk, ChunkKey(FILE, stripe_id, disk - 1))
            except NotFoundError:
                continue
            found.append(bytes(chunk.data))
            chunk.release()
        return found


@pytest.fixture
async def nodes(tmp_path):
    cluster, stores, registries = cluster_pb2.ClusterMap(version=1), [], [Registry(), Registry()]

    async def cluster_map(*_):
        return cluster

    async with trio.open_nursery() as nursery:
        for number, registry in enumerate(registries, 1):
            disks = [open_disk(tmp_path / f"disk-{disk}", disk) for disk in (number, number + 2)]
            cluster.disks.extend(cluster_pb2.DiskInfo(number=disk.number, node=number) for disk in disks)
            stores.append(store := ChunkStore(disks, cluster_id=CLUSTER))
            chunks = ChunkService(lambda store=store: store, store.pool, Drain(), keys=lambda: [KEY])
            chunks.register(registry)
            registry.add(m.CLUSTER_GET_CLUSTER_MAP, cluster_map)
            forwarder = StripeForwarder(chunks, store.pool, lambda: cluster.nodes[0].addresses)
            forwarder.register(registry)
            nursery.start_soon(forwarder.run)
            await nursery.start(store.run)
            addresses = await nursery.start(serve_streams, registry, ["127.0.0.1:0"])
            cluster.nodes.add(number=number, addresses=addresses, online=True, master=number == 1)
        yield Nodes(registries[0], stores, cluster)
        nursery.cancel_scope.cancel()
    for store in stores:
        assert store.pool.used_bytes == 0
        store.close()


@pytest.mark.parametrize(("k", "parity"), [(2, 2), (3, 1), (1, 3), (1, 1)])
async def test_each_disk_gets_its_chunk_durably(nodes, k, parity):
    request, chunks = stripe(k, parity)
    assert await nodes.put(request, chunks) == [0] * (k + parity)
    assert await nodes.stored() == chunks


async def test_the_tickets_of_deferred_chunks_are_good_at_their_own_nodes(nodes):
    tickets = await nodes.put(*stripe(defer_flush=True))
    assert all(tickets)
    for disk, ticket in enumerate(tickets, 1):
        await nodes.store_of(disk).flush(disk, [ticket])


@pytest.mark.parametrize("index", [2, 3])
async def test_parity_that_lacks_the_clients_checksums_is_not_stored(nodes, index):
    request, chunks = stripe()
    request.chunks[index].checksums = block_checksums(bytes(LENGTH))
    with pytest.raises(ChunkError, match=f"disk {index + 1}"):
        await nodes.put(request, chunks)
    assert chunks[index] not in await nodes.stored()


@pytest.mark.parametrize("who", [WHOLE, NODE])
async def test_no_chunk_is_replaced_although_a_node_sends_it(nodes, who):
    request, chunks = stripe()
    await nodes.put(request, chunks)
    for disk in (1, 2):
        other, other_chunks = stripe(1, 0, seed=7)
        other.chunks[0].disk, other.chunks[0].chunk.stripe_id = disk, 901
        await nodes.put(other, other_chunks, who)
        other.chunks[0].checksums = block_checksums(chunks[0])
        with pytest.raises(ExistsError):
            await nodes.put(other, chunks, who)
        kept = await nodes.store_of(disk).get(disk, ChunkKey(FILE, 901, 0))
        assert kept.data == other_chunks[0]
        kept.release()


async def test_a_bound_client_needs_the_right_to_each_disk(nodes):
    request, chunks = stripe(capability=issue(KEY, BOUND.short, SHARE, FILE, 900, disks=[1, 2, 3, 4]))
    request.chunks[3].disk = 2
    with pytest.raises(CapabilityError):
        await nodes.put(request, chunks, BOUND)
    assert await nodes.stored() == []
    request.chunks[3].disk = 4
    await nodes.put(request, chunks, BOUND)
    assert await nodes.stored() == chunks


async def test_no_chunk_goes_to_a_hosted_node(nodes):
    nodes.map.nodes[1].owner = "anna"
    request, chunks = stripe()
    with pytest.raises(RefusedError, match="hosted"):
        await nodes.put(request, chunks)
    assert not {chunks[1], chunks[3]} & set(await nodes.stored())


@pytest.mark.parametrize("node", [0, 1])
async def test_a_disk_that_hangs_fails_the_stripe_at_its_limit(nodes, monkeypatch, node):
    async def hang(*_, **__):
        await trio.sleep_forever()

    monkeypatch.setattr(nodes.stores[node], "put", hang)
    request, chunks = stripe()
    request.limit_ms = 50
    with pytest.raises(DeadlineError, match=r"within 0\.05 s"):
        await nodes.put(request, chunks)


async def test_the_map_is_fetched_again_after_a_failure(nodes):
    nodes.map.disks[2].node = 1  # disk 2
    with pytest.raises(NotFoundError):
        await nodes.put(*stripe())
    nodes.map.disks[2].node = 2
    nodes.map.version += 1
    request, chunks = stripe(stripe_id=901)
    with trio.fail_after(60):
        while True:
            with suppress(NotFoundError):
                await nodes.put(request, chunks)
                break
            await trio.sleep(0.1)
    assert await nodes.stored(901) == chunks


@pytest.mark.parametrize(
    "spoil",
    [
        lambda request, _: request.ClearField("chunks"),
        lambda request, _: request.chunks.pop(),
        lambda request, _: request.chunks.reverse(),
        lambda request, _: setattr(request.chunks[0], "codec", 0),
        lambda _, chunks: chunks.clear(),
        lambda _, chunks: chunks.insert(0, b"x"),
        lambda _, chunks: chunks.insert(0, bytes(16 << 20)),
    ],
)
async def test_a_request_that_is_no_whole_stripe_stores_nothing(nodes, spoil):
    request, chunks = stripe()
    spoil(request, chunks)
    with pytest.raises(InvalidError):
        await nodes.put(request, chunks)
    assert await nodes.stored() == []


async def test_a_disk_of_no_node_fails_the_stripe(nodes):
    request, chunks = stripe()
    request.chunks[1].disk = 9
    with pytest.raises(WormError, match="disk 9 is not in the cluster map"):
        await nodes.put(request, chunks)
