"""Makes the parity of a stripe whose data a client has sent once, and gets each chunk to its disk.

The client learns only whether all chunks are stored (client/content/server_parity.py). The addresses of other
nodes come from this node's own cluster map, so a client cannot make it connect to anything else.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from math import inf

import trio

from wormfs.client.content.computing import compute_if_long
from wormfs.client.master.peers import PeerTable
from wormfs.client.options import ClientOptions
from wormfs.codec.erasure import StripeCodec, get_codec
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import DeadlineError, InvalidError, RefusedError, UnavailableError, WormError
from wormfs.core.limits import FORWARDED_STRIPE_MAX_BYTES
from wormfs.node.chunks.service import ChunkService
from wormfs.rpc.methods import CHUNKS_FORWARD_CHUNK, CHUNKS_PUT_STRIPE
from wormfs.rpc.registry import DataBuffer, HeapBuffer, Registry, RequestContext
from wormfs.rpc.v1 import chunk_pb2
from wormfs.store.buffer_pool import BufferPool
from wormfs.system.nurseries import plain_nursery

_OPTIONS = ClientOptions()
_STRIPES_MAX = 32
"""At one time. Each takes up to FORWARDED_STRIPE_MAX_BYTES for its parity."""


def _codec_of(request: chunk_pb2.PutStripeRequest, data_bytes: int) -> StripeCodec:
    """Raises InvalidError unless the request has one whole stripe."""
    first = request.chunks[0] if request.chunks else chunk_pb2.PutChunkRequest()
    codec = get_codec(first.codec, first.k, first.m)
    width = codec.k + codec.m
    if [put.chunk.index for put in request.chunks] != list(range(width)):
        raise InvalidError(f"a stripe of {codec.k}+{codec.m} needs its {width} chunks, in order")
    if not data_bytes or data_bytes % codec.k:
        raise InvalidError(f"{data_bytes} bytes are not {codec.k} data chunks of one length")
    if data_bytes // codec.k * width > FORWARDED_STRIPE_MAX_BYTES:
        raise InvalidError(f"a stripe of over {FORWARDED_STRIPE_MAX_BYTES} bytes must be put chunk by chunk")
    return codec


class StripeForwarder:
    """Serves PutStripe while `run` runs. `seeds`: addresses that answer with the cluster map."""

    def __init__(self, chunks: ChunkService, pool: BufferPool, seeds: Callable[[], Sequence[str]]) -> None:
        self._chunks = chunks
        self._pool = pool
        self._seeds = seeds
        self._peers: PeerTable | None = None
        self._failed = trio.Event()  # since the map was fetched, so it may be outdated
        self._stripes = trio.CapacityLimiter(_STRIPES_MAX)

    def register(self, registry: Registry) -> None:
        """Add the handler."""
        permission = Permission.MOUNT | Permission.WRITE
        registry.add(CHUNKS_PUT_STRIPE, self._put_stripe, permission=permission, allocate=HeapBuffer)

    async def run(self) -> None:
        """Keep the connections to other nodes and the cluster map, until cancelled."""
        async with trio.open_nursery() as nursery:
            peers = self._peers = PeerTable((), nursery, _OPTIONS)
            try:
                while True:  # stripes do not wait for this: the search for the master may take seconds
                    await self._failed.wait()
                    self._failed = trio.Event()
                    with suppress(WormError):
                        await peers.refresh()
            finally:
                self._peers = None

    async def _put_stripe(
        self, context: RequestContext, request: chunk_pb2.PutStripeRequest, data: DataBuffer | None
    ) -> chunk_pb2.PutStripeReply:
        content = memoryview(request.data) if data is None else data.data
        return await self.store(context.principal, request, len(content), lambda: nullcontext(content))

    async def store(
        self,
        principal: Principal,
        request: chunk_pb2.PutStripeRequest,
        data_bytes: int,
        data: Callable[[], AbstractContextManager[memoryview]],
    ) -> chunk_pb2.PutStripeReply:
        """Check and store a stripe. `data` lends its data chunks when its turn has come. Raises WormError."""
        codec = _codec_of(request, data_bytes)
        for put in request.chunks:
            self._chunks.check_capability(principal, put)
        limit_s = min(request.limit_ms / 1000 or inf, _OPTIONS.chunk_write_s)
        has_worked = False
        try:
            with trio.move_on_after(limit_s):
                async with self._stripes:
                    with data() as content:
                        tickets = await self._store_all(request.chunks, codec, content)
                has_worked = True
                return chunk_pb2.PutStripeReply(tickets=tickets)
            raise DeadlineError(f"not all chunks were stored within {limit_s:g} s")
        finally:
            if not has_worked:
                self._failed.set()

    async def _store_all(
        self, puts: Sequence[chunk_pb2.PutChunkRequest], codec: StripeCodec, content: memoryview
    ) -> list[int]:
        """Returns the tickets. The first error cancels the other puts."""
        peers = await self._knowing([put.disk for put in puts if not self._chunks.serves(put.disk)])
        parity = self._pool.acquire(codec.parity_bytes(len(content)))
        chunks, tickets = codec.chunks_in(content, parity.data), [0] * len(puts)

        async def store(index: int) -> None:
            tickets[index] = await self._store(peers, puts[index], chunks[index])

        try:
            async with plain_nursery(WormError) as nursery:
                for index in range(codec.k):  # they leave while the parity is made
                    nursery.start_soon(store, index)
                encode = partial(codec.complete, chunks)
                await compute_if_long(len(content), encode)
                for index in range(codec.k, len(puts)):
                    nursery.start_soon(store, index)
        finally:
            parity.release()
        return tickets

    async def _knowing(self, disks: Sequence[int]) -> PeerTable:
        if (peers := self._peers) is None:
            raise UnavailableError("this node begins or ends; try again")
        if not all(map(peers.knows_disk, disks)):
            peers.add_addresses(self._seeds())
            await peers.refresh()
        return peers

    async def _store(self, peers: PeerTable, put: chunk_pb2.PutChunkRequest, chunk: memoryview) -> int:
        try:
            if self._chunks.serves(put.disk):
                return (await self._chunks.put_for_client(put, HeapBuffer(chunk))).ticket
            peer = peers.peer_of_disk(put.disk)
            if peer.owner:
                raise RefusedError("it is on a hosted node, which gets its chunks from clients")
            reply = await peer.call(CHUNKS_FORWARD_CHUNK, put, timeout_s=_OPTIONS.chunk_write_s, data=[chunk])
        except WormError as error:
            raise type(error)(f"disk {put.disk}: {error.message}") from error
        return reply.message.ticket
