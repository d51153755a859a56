"""The Chunks service: this node's disks, over streams and gRPC.

It also measures how much users read and write, so that background work can keep out of their way.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import trio

from wormfs.codec.chunk_format import ChunkHeader
from wormfs.core.auth import capabilities
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.auth.rights import CapabilityKey
from wormfs.core.errors import (
    ChunkError,
    InvalidError,
    NotFoundError,
    StaleError,
    UnavailableError,
    WormError,
    WrongClusterError,
)
from wormfs.core.lru import LruDict
from wormfs.core.types import ChunkKey
from wormfs.node.chunks.drain import Drain
from wormfs.node.chunks.native_chunks import NativeChunks
from wormfs.node.chunks.rebuilding import CHUNKS_MAX, READ_MAX_BYTES, ChunkRebuilder, answer_with
from wormfs.rpc import methods as m
from wormfs.rpc.chunk_ids import id_from, key_from
from wormfs.rpc.native_link import has_threads
from wormfs.rpc.registry import Answer, DataBuffer, ReceivedBuffer, Registry, RequestContext
from wormfs.rpc.v1 import chunk_pb2, rebuild_pb2
from wormfs.store.buffer_pool import HEADROOM_BYTES, BufferPool, ChunkBuffer
from wormfs.store.chunk_listing import ChunkInfo
from wormfs.store.chunk_store import ChunkStore
from wormfs.system.ticks import sleep_to_tick

WINDOW_S = 1.0
_REMEMBERED_DELETES = 200_000
_TICKETS_MAX = 1000
_LIST_MAX = 10_000
_DELETE_MAX = 10_000
_ECHO_MAX_BYTES = 64 << 10
_CHECKED_CLIENT = RequestContext(None, "stream", Principal("a client of PutStripe"))
"""It has no grants, so it needs no capability, and no permission to replace chunks or to use the reserve."""


class TrafficMeter:
    """Bytes of chunks moved for users. `clock_s`: seconds."""

    def __init__(self, clock_s: Callable[[], float] = trio.current_time) -> None:
        self._clock_s = clock_s
        self._began_s = float("-inf")
        self._bytes = 0
        self._last_bytes_s = 0.0

    def note(self, length_bytes: int) -> None:
        """Count bytes that a user read or wrote."""
        self._turn()
        self._bytes += length_bytes

    def bytes_s(self) -> int:
        """Bytes a second in the last second or two."""
        self._turn()
        return round(max(self._last_bytes_s, self._bytes / WINDOW_S))

    def _turn(self) -> None:
        now_s = self._clock_s()
        passed_s = now_s - self._began_s
        if passed_s >= WINDOW_S:
            self._last_bytes_s = self._bytes / passed_s if passed_s < 2 * WINDOW_S else 0.0
            self._began_s, self._bytes = now_s, 0


def header_from(request: chunk_pb2.PutChunkRequest, length_bytes: int) -> ChunkHeader:
    """The header for a chunk of that length."""
    return ChunkHeader(
        cluster_id=request.cluster_id,
        file=request.chunk.file,
        stripe_id=request.chunk.stripe_id,
        stripe_index=request.stripe_index,
        stripe_size_bytes=request.stripe_size_bytes,
        chunk_index=request.chunk.index,
        k=request.k,
        m=request.m,
        codec=request.codec,
        stripe_length_bytes=request.stripe_length_bytes,
        chunk_length_bytes=length_bytes,
        checksums=request.checksums,
        compressed=request.compressed,
    )


def as_chunk_buffer(data: DataBuffer | None) -> ChunkBuffer | None:
    """The raw data of a request, if the store can write it without a copy."""
    if isinstance(data, ReceivedBuffer):
        return ChunkBuffer(None, data.memory[data.start - HEADROOM_BYTES :], len(data.data))
    return data if isinstance(data, ChunkBuffer) else None


def joined(store: ChunkStore | None) -> ChunkStore:
    """A node's store. Raises UnavailableError while it has none."""
    if store is None:
        raise UnavailableError("this node has not joined its cluster yet; its log says why")
    return store


def _info_message(info: ChunkInfo) -> chunk_pb2.ChunkInfo:
    return chunk_pb2.ChunkInfo(
        chunk=id_from(info.key), length_bytes=info.length_bytes, path=info.path, problem=info.problem
    )


async def _echo(
    _: RequestContext, request: chunk_pb2.EchoMessage, __: DataBuffer | None
) -> chunk_pb2.EchoMessage:
    return chunk_pb2.EchoMessage(padding=request.padding[:_ECHO_MAX_BYTES])


@dataclass(slots=True)
class ChunkCounts:
    """What a node has done with chunks. Bytes are counted by purpose: [for files, for maintenance]."""

    read_bytes: list[int] = field(default_factory=lambda: [0, 0])
    written_bytes: list[int] = field(default_factory=lambda: [0, 0])
    written: int = 0
    deleted: int = 0
    damaged: int = 0
    refresh: Callable[[], object] = bool
    """Adds what the data threads have served. Call it before reading counts, or the timings of requests."""


class ChunkService:
    """Handlers over a ChunkStore.

    A deleted chunk is never accepted again: stripe ids are never used twice, so a put after the delete is a
    late one, of a stripe that was given up. Its chunk would stay as a leftover. `store` is called at each
    request, and returns None until the node has joined its cluster.

    An identity that is bound to shares needs a capability for each stripe, and cannot replace chunks: other
    files may share the stripe with the one that it was written for.
    """

    def __init__(
        self,
        store: Callable[[], ChunkStore | None],
        pool: BufferPool,
        drain: Drain,
        found_damaged: Callable[[int, ChunkKey], None] = lambda _disk, _key: None,
        keys: Callable[[], Sequence[CapabilityKey]] = lambda: (),
    ) -> None:
        self._get_store = store
        self._pool = pool
        self._drain = drain
        self._found_damaged = found_damaged  # called with chunks that should be there and cannot be read
        self._keys = keys  # of capabilities, as this node knows them now
        self._users = TrafficMeter()
        self._is_trusted = True
        self.counts = ChunkCounts()
        self._deleted = LruDict[tuple[int, ChunkKey], None](_REMEMBERED_DELETES)
        self._fence: Callable[[int], object] = bool  # leaves the puts of stripes up to this id to `_put`

    def register(self, registry: Registry, *, rebuilds: bool = True) -> None:
        """Add the handlers. `rebuilds=False`: for a hosted node, which may not read from other nodes.

        Such a node also flushes each put: nobody sends FlushChunks to it (rpc/hosted_rules.py).
        """
        self._is_trusted = rebuilds
        registry.add(
            m.CHUNKS_PUT_CHUNK,
            self._put,
            permission=Permission.MOUNT | Permission.WRITE,
            allocate=self._pool.acquire,
        )
        registry.add(m.CHUNKS_GET_CHUNK, self._get, permission=Permission.MOUNT | Permission.READ)
        registry.add(m.CHUNKS_FLUSH_CHUNKS, self._flush, permission=Permission.MOUNT | Permission.WRITE)
        registry.add(m.CHUNKS_DELETE_CHUNKS, self._delete)
        registry.add(m.CHUNKS_LIST_CHUNKS, self._list)
        registry.add(m.CHUNKS_CHECK_CHUNKS, self._check)
        if rebuilds:
            registry.add(m.CHUNKS_ECHO, _echo, permission=Permission.MOUNT)
            registry.add(m.CHUNKS_FORWARD_CHUNK, self._forwarded, allocate=self._pool.acquire)
            registry.add(m.REBUILDS_REBUILD_CHUNKS, self._rebuild)
            registry.add(m.REBUILDS_READ_CHUNKS, self._read_whole)

    async def serve_in_threads(self, registry: Registry) -> None:
        """Let the data threads answer users' reads and puts where they can, until cancelled."""
        if not has_threads():
            return
        threads = NativeChunks(registry, self._note_served)
        registry.chunk_server, self.counts.refresh = threads.server, threads.collect
        self._fence = threads.server.fence
        self._fence(max((key.stripe_id for _, key in self._deleted), default=0))
        while True:
            store = self._get_store()
            threads.offer(store.served_disks() if store else (), self._keys())
            if store and not self._drain.stopping:
                store.let_threads_write(threads.server, defers=self._is_trusted)
                self._drain.on_stop = store.end_threads_puts
            threads.collect()
            await sleep_to_tick(WINDOW_S)

    def _note_served(self, method: m.Method[Any, Any], count: int, length_bytes: int) -> None:
        if method is m.CHUNKS_GET_CHUNK:
            self._note_read(length_bytes)
        else:
            self.counts.written += count
            self.counts.written_bytes[False] += length_bytes
            self._users.note(length_bytes)

    def _note_read(self, length_bytes: int) -> None:
        self.counts.read_bytes[False] += length_bytes
        self._users.note(length_bytes)

    def _users_bytes_s(self) -> int:
        self.counts.refresh()
        return self._users.bytes_s()

    def _store(self) -> ChunkStore:
        return joined(self._get_store())

    def serves(self, disk: int) -> bool:
        """Whether the disk is one of this node's. Raises UnavailableError before the node has joined."""
        return self._store().serves(disk)

    def check_capability(
        self,
        principal: Principal,
        request: chunk_pb2.PutChunkRequest | chunk_pb2.GetChunkRequest,
    ) -> None:
        """Raise CapabilityError if the caller is bound to shares, and may not use this chunk so."""
        if principal.grants is not None:
            chunk = request.chunk
            writes = isinstance(request, chunk_pb2.PutChunkRequest)
            capabilities.check(
                self._keys(),
                principal.short,
                principal.grants,
                chunk.file,
                chunk.stripe_id,
                request.capability,
                write=(chunk.index, request.disk) if writes else None,
            )

    async def _put(
        self, context: RequestContext, request: chunk_pb2.PutChunkRequest, data: DataBuffer | None
    ) -> chunk_pb2.PutChunkReply:
        buffer = self._buffer(request, data)
        try:
            self.check_capability(context.principal, request)
            store = self._store()
            if request.cluster_id != store.cluster_id:
                raise WrongClusterError(
                    f"the chunk is for cluster {request.cluster_id}, this node belongs to {store.cluster_id}"
                )
            header = header_from(request, buffer.length_bytes)
            name, ticket = (request.disk, header.key), 0
            if name not in self._deleted:
                with self._drain.work():
                    # A client that could replace chunks could change sealed files and snapshots.
                    replace = Permission.SERVE in context.principal.permissions
                    defer = request.defer_flush and self._is_trusted
                    ticket = await store.put(
                        request.disk,
                        header,
                        buffer,
                        replace=replace,
                        defer=defer,
                        upkeep=request.upkeep,
                        frees_space=request.frees_space and replace and self._is_trusted,
                    )
            if name in self._deleted:  # before, or while it was written
                await store.delete(request.disk, [header.key])
                raise StaleError(f"stripe {header.stripe_id} was given up before its chunk arrived")
        finally:
            buffer.release()
        self.counts.written += 1
        self.counts.written_bytes[request.upkeep] += header.chunk_length_bytes
        if request.upkeep:
            return chunk_pb2.PutChunkReply(users_bytes_s=self._users_bytes_s(), ticket=ticket)
        self._users.note(header.chunk_length_bytes)
        return chunk_pb2.PutChunkReply(ticket=ticket)

    async def put_for_client(
        self, request: chunk_pb2.PutChunkRequest, data: DataBuffer | None
    ) -> chunk_pb2.PutChunkReply:
        """Store a chunk of a PutStripe, whose capabilities are checked. It has no right of a node."""
        return await self._put(_CHECKED_CLIENT, request, data)

    async def _forwarded(
        self, _: RequestContext, request: chunk_pb2.PutChunkRequest, data: DataBuffer | None
    ) -> chunk_pb2.PutChunkReply:
        return await self.put_for_client(request, data)

    async def _flush(
        self, _: RequestContext, request: chunk_pb2.FlushChunksRequest, __: DataBuffer | None
    ) -> chunk_pb2.FlushChunksReply:
        if len(request.tickets) > _TICKETS_MAX:
            raise InvalidError(f"at most {_TICKETS_MAX} tickets can be flushed at once")
        await self._store().flush(request.disk, request.tickets)
        return chunk_pb2.FlushChunksReply()

    def _buffer(self, request: chunk_pb2.PutChunkRequest, data: DataBuffer | None) -> ChunkBuffer:
        if (buffer := as_chunk_buffer(data)) is not None:
            return buffer
        plain = data.data if data is not None else request.data
        buffer = self._pool.acquire(len(plain))
        buffer.data[:] = plain
        if data is not None:
            data.release()
        return buffer

    async def _get(
        self, context: RequestContext, request: chunk_pb2.GetChunkRequest, __: DataBuffer | None
    ) -> Answer[chunk_pb2.GetChunkReply]:
        self.check_capability(context.principal, request)
        key = key_from(request.chunk)
        get = partial(self._store().get, upkeep=True) if request.upkeep else self._store().get
        try:
            found = await get(request.disk, key, request.offset_bytes, request.length_bytes)
        except ChunkError, NotFoundError:
            self._note_unreadable(request.disk, key)
            raise
        reply = chunk_pb2.GetChunkReply(offset_bytes=found.offset_bytes, checksums=found.checksums)
        if request.upkeep:
            self.counts.read_bytes[True] += len(found.data)
            reply.users_bytes_s = self._users_bytes_s()
        else:
            self._note_read(len(found.data))
        return Answer(reply, (found.data,), found.release)

    def _note_unreadable(self, disk: int, key: ChunkKey) -> None:
        # A client with an old map may ask for a disk that another node serves now: that is no damage.
        if (disk, key) not in self._deleted and self.serves(disk):
            self.counts.damaged += 1
            self._found_damaged(disk, key)

    async def _rebuild(
        self, context: RequestContext, request: rebuild_pb2.RebuildChunksRequest, _: DataBuffer | None
    ) -> rebuild_pb2.RebuildChunksReply:
        return await ChunkRebuilder(request, self._pool, partial(self._put, context)).run()

    async def _read_whole(
        self, _: RequestContext, request: rebuild_pb2.ReadChunksRequest, __: DataBuffer | None
    ) -> Answer[rebuild_pb2.ReadChunksReply]:
        keys, lengths = [key_from(chunk) for chunk in request.chunks], request.lengths_bytes
        if len(keys) != len(lengths) or len(keys) > CHUNKS_MAX or sum(lengths) > READ_MAX_BYTES:
            raise InvalidError(
                f"ask for at most {CHUNKS_MAX} chunks and {READ_MAX_BYTES} bytes, with lengths"
            )
        found = await self._store().get_whole(request.disk, keys)
        for key, each in zip(keys, found, strict=True):
            if isinstance(each, ChunkError | NotFoundError):
                self._note_unreadable(request.disk, key)
            elif not isinstance(each, WormError):
                self.counts.read_bytes[True] += len(each.data)
        return answer_with(found, lengths, self._users_bytes_s())

    async def _delete(
        self, _: RequestContext, request: chunk_pb2.DeleteChunksRequest, __: DataBuffer | None
    ) -> chunk_pb2.DeleteChunksReply:
        if len(request.chunks) > _DELETE_MAX:
            raise InvalidError(f"at most {_DELETE_MAX} chunks can be deleted at once")
        keys = [key_from(chunk) for chunk in request.chunks]
        for key in keys:
            self._deleted.put((request.disk, key), None)
            self._fence(key.stripe_id)
        await self._store().let_writers_pass(request.disk)
        failed = await self._store().delete(request.disk, keys)
        self.counts.deleted += len(keys) - len(failed)
        return chunk_pb2.DeleteChunksReply(failed=[id_from(key) for key in failed])

    async def _list(
        self, _: RequestContext, request: chunk_pb2.ListChunksRequest, __: DataBuffer | None
    ) -> chunk_pb2.ListChunksReply:
        page = await self._store().list(
            request.disk, request.after, min(request.limit, _LIST_MAX), request.verify
        )
        return chunk_pb2.ListChunksReply(chunks=map(_info_message, page.chunks), next=page.next)

    async def _check(
        self, _: RequestContext, request: chunk_pb2.CheckChunksRequest, __: DataBuffer | None
    ) -> chunk_pb2.CheckChunksReply:
        if len(request.chunks) > _LIST_MAX:
            raise InvalidError(f"at most {_LIST_MAX} chunks can be checked at once")
        keys = [key_from(chunk) for chunk in request.chunks]
        if request.only_layouts:
            return chunk_pb2.CheckChunksReply(layouts=await self._store().layouts(request.disk, keys))
        damaged = await self._store().check(request.disk, keys, verify=request.verify)
        self.counts.damaged += len(damaged)
        return chunk_pb2.CheckChunksReply(
            damaged=map(_info_message, damaged), users_bytes_s=self._users_bytes_s()
        )
