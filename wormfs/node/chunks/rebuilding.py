"""Computes lost chunks on the node that is to hold them, so that their bytes do not pass through the master.

The node fetches k other chunks of each stripe with one request for each disk, checks them, decodes the lost
chunk alone, and stores it as any put does. The master decides before and after (workers/rebuilder.py).
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field

import trio

from wormfs.codec.checksums import block_checksums, verify_blocks
from wormfs.codec.erasure import get_codec
from wormfs.core.errors import ChunkError, ChunkSizeError, InvalidError, UnavailableError, WormError
from wormfs.core.pacing import BatchLimit, batches
from wormfs.rpc.cluster_map import usable_addresses
from wormfs.rpc.dialing import connect
from wormfs.rpc.methods import REBUILDS_READ_CHUNKS
from wormfs.rpc.registry import Answer
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import chunk_pb2
from wormfs.rpc.v1 import rebuild_pb2 as pb
from wormfs.store.buffer_pool import BufferPool, ChunkBuffer
from wormfs.store.chunk_reader import ChunkData

CHUNKS_MAX = 256
"""Of one request."""
READ_MAX_BYTES = 32 << 20
SLICE_BYTES = 8 << 20
"""The node fetches about so much at a time. It holds no more, besides the chunks that it has computed."""
CONNECT_S = 5.0
READ_TIMEOUT_S = 10.0

Put = Callable[[chunk_pb2.PutChunkRequest, ChunkBuffer], Awaitable[object]]
"""Stores a chunk, and releases its buffer. Raises WormError."""


@dataclass(slots=True, eq=False)
class _Job:
    """One chunk. `sources`: the bytes of other chunks, by their index."""

    rebuild: pb.Rebuild
    sources: dict[int, memoryview] = field(default_factory=dict)
    problem: str = ""


class ChunkRebuilder:
    """The work for one RebuildChunks request."""

    def __init__(self, request: pb.RebuildChunksRequest, pool: BufferPool, put: Put) -> None:
        """Raises InvalidError."""
        if len(request.rebuilds) > CHUNKS_MAX:
            raise InvalidError(f"at most {CHUNKS_MAX} chunks can be rebuilt at once")
        self._jobs = [_Job(rebuild) for rebuild in request.rebuilds]
        self._addresses = {node.number: usable_addresses(node) for node in request.nodes}
        self._pool = pool
        self._put = put
        self._links: dict[int, StreamConnection] = {}
        self._unreachable: dict[int, str] = {}  # by node: it is not asked again
        self._users_bytes_s = 0

    async def run(self) -> pb.RebuildChunksReply:
        """Rebuild what can be rebuilt; the reply says why the others failed."""
        async with trio.open_nursery() as links:
            async with trio.open_nursery() as connecting:
                for node in self._addresses:
                    connecting.start_soon(self._connect, node, links)
            async with trio.open_nursery() as puts:
                for jobs in batches(self._jobs, _fetched_bytes, BatchLimit(CHUNKS_MAX, SLICE_BYTES)):
                    await self._compute(jobs, puts)
            links.cancel_scope.cancel()
        return pb.RebuildChunksReply(
            problems=[job.problem for job in self._jobs], users_bytes_s=self._users_bytes_s
        )

    async def _connect(self, node: int, nursery: trio.Nursery) -> None:
        try:
            self._links[node] = await connect(
                nursery, self._addresses[node], timeout_s=CONNECT_S, for_chunks=True
            )
        except WormError as error:
            self._unreachable[node] = error.message

    async def _compute(self, jobs: Sequence[_Job], puts: trio.Nursery) -> None:
        """Fetch the sources of some chunks, decode these chunks, and begin to store them."""
        wanted: defaultdict[tuple[int, int], list[tuple[_Job, int]]] = defaultdict(list)
        for job in jobs:
            for source in job.rebuild.sources:
                wanted[source.node, source.disk].append((job, source.index))
        with ExitStack() as buffers:
            async with trio.open_nursery() as reads:
                for (node, disk), chunks in wanted.items():
                    reads.start_soon(self._fetch, node, disk, chunks, buffers)
            for job in jobs:
                if not job.problem and (made := self._decode(job)) is not None:
                    puts.start_soon(self._store, job, made)
                await trio.lowlevel.checkpoint()  # this node serves users, too

    async def _fetch(
        self, node: int, disk: int, chunks: Sequence[tuple[_Job, int]], buffers: ExitStack
    ) -> None:
        request, places = pb.ReadChunksRequest(disk=disk), []
        try:
            for job, index in chunks:
                name = job.rebuild.put.chunk
                request.chunks.add(file=name.file, stripe_id=name.stripe_id, index=index)
                request.lengths_bytes.append(job.rebuild.length_bytes)
                buffer = self._pool.acquire(job.rebuild.length_bytes)
                buffers.callback(buffer.release)
                places.append(buffer.data)
            reply = await self._read(node, request, places)
        except WormError as error:
            for job, _ in chunks:
                job.problem = f"disk {disk}: {error.message}"
            return
        self._users_bytes_s = max(self._users_bytes_s, reply.users_bytes_s)
        for (job, index), place, checksums, problem in zip(
            chunks, places, reply.checksums, reply.problems, strict=True
        ):
            try:
                verify_blocks(place, checksums)
            except ChunkError as error:
                job.problem = f"disk {disk}: {problem or error.message}"
            else:
                job.sources[index] = place

    async def _read(
        self, node: int, request: pb.ReadChunksRequest, places: Sequence[memoryview]
    ) -> pb.ReadChunksReply:
        if node in self._unreachable or node not in self._links:
            raise UnavailableError(self._unreachable.get(node, f"node number {node} has no address"))
        try:
            reply = await self._links[node].call(
                REBUILDS_READ_CHUNKS, request, timeout_s=READ_TIMEOUT_S, into=places
            )
        except UnavailableError as error:
            self._unreachable[node] = error.message
            raise
        counts = {len(places), len(reply.message.checksums), len(reply.message.problems)}
        if len(counts) > 1 or reply.data_bytes != sum(request.lengths_bytes):
            raise ChunkSizeError("the node has sent other chunks than were asked for")
        return reply.message

    def _decode(self, job: _Job) -> ChunkBuffer | None:
        put, made = job.rebuild.put, None
        try:
            made = self._pool.acquire(job.rebuild.length_bytes)
            get_codec(put.codec, put.k, put.m).decode(job.sources, [put.chunk.index], [made.data])
        except WormError as error:
            job.problem = error.message
            if made is not None:
                made.release()
            return None
        put.checksums = block_checksums(made.data)
        return made

    async def _store(self, job: _Job, made: ChunkBuffer) -> None:
        try:
            await self._put(job.rebuild.put, made)
        except WormError as error:
            job.problem = error.message


def answer_with(
    found: Sequence[ChunkData | WormError], lengths_bytes: Sequence[int], users_bytes_s: int
) -> Answer[pb.ReadChunksReply]:
    """The answer to ReadChunks. It releases the chunks when they are sent."""
    reply = pb.ReadChunksReply(users_bytes_s=users_bytes_s)
    data: list[bytes | memoryview] = []
    held = ExitStack()
    for each, length_bytes in zip(found, lengths_bytes, strict=True):
        if isinstance(each, ChunkData):
            held.callback(each.release)
        if isinstance(each, ChunkData) and len(each.data) == length_bytes:
            data.append(each.data)
            reply.checksums.append(each.checksums)
            reply.problems.append("")
        else:
            data.append(bytes(length_bytes))
            reply.checksums.append(b"")
            reply.problems.append(each.message if isinstance(each, WormError) else "it has another length")
    return Answer(reply, data, held.close)


def _fetched_bytes(job: _Job) -> int:
    return job.rebuild.length_bytes * len(job.rebuild.sources)
