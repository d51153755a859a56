"""What a node's disks let an identity do that is bound to shares."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.unit.store.samples import CLUSTER, open_disk
from wormfs.codec.checksums import block_checksums
from wormfs.core.auth.access import EVERYTHING, Principal
from wormfs.core.auth.capabilities import issue
from wormfs.core.auth.rights import CapabilityKey, ShareGrant
from wormfs.core.errors import CapabilityError, ExistsError, InvalidError, StaleError
from wormfs.node.chunks.drain import Drain
from wormfs.node.chunks.service import ChunkService
from wormfs.rpc import methods as m
from wormfs.rpc.registry import HeapBuffer, Registry, RequestContext
from wormfs.rpc.v1 import chunk_pb2, types_pb2
from wormfs.store.chunk_store import ChunkStore

KEY = CapabilityKey(1, b"k" * 32)
LAPTOP = "client/laptop"
FILE, STRIPE, SHARE = 70, 900, 3
OLD, NEW = b"old!" * 64, b"new!" * 64


@dataclass
class Node:
    registry: Registry

    async def call(self, method: m.Method[Any, Any], request: Any, who: Principal, data: bytes = b"") -> Any:
        handler = self.registry.by_number[method.number].handler
        buffer = HeapBuffer(bytearray(data)) if data else None
        return await handler(RequestContext(None, "stream", who), request, buffer)

    async def put(
        self, who: Principal, data: bytes, capability: bytes = b"", index: int = 0, **more: Any
    ) -> Any:
        request = chunk_pb2.PutChunkRequest(
            cluster_id=CLUSTER,
            disk=1,
            chunk=chunk_pb2.ChunkId(file=FILE, stripe_id=STRIPE, index=index),
            k=1,
            m=1,
            codec=types_pb2.CODEC_ZFEC,
            stripe_size_bytes=1 << 20,
            stripe_length_bytes=len(data),
            checksums=block_checksums(data),
            capability=capability,
            **more,
        )
        return await self.call(m.CHUNKS_PUT_CHUNK, request, who, data)

    async def get(self, who: Principal, capability: bytes = b"") -> bytes:
        chunk = chunk_pb2.ChunkId(file=FILE, stripe_id=STRIPE, index=0)
        request = chunk_pb2.GetChunkRequest(disk=1, chunk=chunk, capability=capability)
        answer = await self.call(m.CHUNKS_GET_CHUNK, request, who)
        found = b"".join(answer.data)
        answer.release()
        return found


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    store = ChunkStore([open_disk(tmp_path / "disk")], cluster_id=CLUSTER)
    registry = Registry()
    ChunkService(lambda: store, store.pool, Drain(), keys=lambda: [KEY]).register(registry)
    async with trio.open_nursery() as nursery:
        await nursery.start(store.run)
        yield Node(registry)
        nursery.cancel_scope.cancel()
    assert store.pool.used_bytes == 0
    store.close()


WHOLE = Principal("10.0.0.1:1", "wormfs://c/client/server")
BOUND = Principal("10.0.0.2:1", f"wormfs://c/{LAPTOP}", grants={SHARE: ShareGrant(SHARE)})


async def test_who_may_use_all_files_needs_no_capability(node: Node) -> None:
    await node.put(WHOLE, OLD)
    assert await node.get(WHOLE) == OLD


async def test_only_a_deferred_put_gets_a_ticket(node: Node) -> None:
    async def flush(*tickets: int) -> None:
        await node.call(m.CHUNKS_FLUSH_CHUNKS, chunk_pb2.FlushChunksRequest(disk=1, tickets=tickets), BOUND)

    assert (await node.put(WHOLE, OLD, index=1)).ticket == 0
    ticket = (await node.put(WHOLE, OLD, defer_flush=True)).ticket
    await flush(ticket)
    with pytest.raises(StaleError):
        await flush(ticket + 1)
    with pytest.raises(InvalidError):
        await flush(*[ticket] * 1001)


async def test_only_nodes_replace_a_chunk_with_other_bytes(node: Node) -> None:
    await node.put(WHOLE, OLD)
    await node.put(WHOLE, OLD)
    with pytest.raises(ExistsError):
        await node.put(WHOLE, NEW)
    assert await node.get(WHOLE) == OLD
    await node.put(Principal("10.0.0.3:1", "wormfs://c/node/two", permissions=EVERYTHING), NEW)
    assert await node.get(WHOLE) == NEW


async def test_who_is_bound_to_shares_reads_nothing_without_a_capability(node: Node) -> None:
    await node.put(WHOLE, OLD)
    for file, stripe, name in (
        (FILE + 1, STRIPE, LAPTOP),
        (FILE, STRIPE + 1, LAPTOP),
        (FILE, STRIPE, "other"),
    ):
        with pytest.raises(CapabilityError, match="may not read"):
            await node.get(BOUND, issue(KEY, name, SHARE, file, stripe, disks=[1]))
    with pytest.raises(CapabilityError):
        await node.get(BOUND)
    assert await node.get(BOUND, issue(KEY, LAPTOP, SHARE, FILE, STRIPE)) == OLD


async def test_who_is_bound_to_shares_adds_chunks_and_replaces_none(node: Node) -> None:
    """Another file, outside the share, may have the same stripe by now: a copy."""
    may_read = issue(KEY, LAPTOP, SHARE, FILE, STRIPE)
    may_write = issue(KEY, LAPTOP, SHARE, FILE, STRIPE, disks=[1])
    with pytest.raises(CapabilityError, match="may not write"):
        await node.put(BOUND, OLD, may_read)
    await node.put(BOUND, OLD, may_write)
    with pytest.raises(ExistsError):
        await node.put(BOUND, NEW, may_write)
    assert await node.get(BOUND, may_write) == OLD


async def test_chunks_are_written_only_where_the_master_placed_them(node: Node) -> None:
    """Nobody would know of others, and delete them."""
    for capability, index in (
        (issue(KEY, LAPTOP, SHARE, FILE, STRIPE, disks=[1, 2]), 1),
        (issue(KEY, LAPTOP, SHARE, FILE, STRIPE, disks=[2, 1]), 0),
    ):
        with pytest.raises(CapabilityError, match=f"may not write chunk {index} on disk 1"):
            await node.put(BOUND, OLD, capability, index)
