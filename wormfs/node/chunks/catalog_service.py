"""The Catalog service: the master stores chunks of the catalog on this node's disks.

No method reads the catalog: it has the names and small files of all shares. Only `wormfs rescue` needs it.
"""

from collections.abc import Callable

from wormfs.core.errors import InvalidError
from wormfs.node.chunks.service import as_chunk_buffer, header_from, joined
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import chunk_pb2, disk_care_pb2
from wormfs.store.buffer_pool import BufferPool
from wormfs.store.chunk_store import ChunkStore


class CatalogService:
    """Handlers for the node's disks. `store`: as for ChunkService."""

    def __init__(self, store: Callable[[], ChunkStore | None], pool: BufferPool) -> None:
        self._store = store
        self._pool = pool

    def register(self, registry: Registry) -> None:
        """Add the handlers; they answer nodes only."""
        registry.add(m.CATALOG_PUT_CATALOG_CHUNK, self._put, allocate=self._pool.acquire)
        registry.add(m.CATALOG_TRIM_CATALOG, self._trim)

    async def _put(
        self, _: RequestContext, request: chunk_pb2.PutChunkRequest, data: DataBuffer | None
    ) -> chunk_pb2.PutChunkReply:
        if (buffer := as_chunk_buffer(data)) is None:
            raise InvalidError("a chunk of the catalog is never empty")
        try:
            header = header_from(request, buffer.length_bytes)
            await joined(self._store()).put(request.disk, header, buffer, catalog=True)
        finally:
            buffer.release()
        return chunk_pb2.PutChunkReply()

    async def _trim(
        self, _: RequestContext, request: disk_care_pb2.TrimCatalogRequest, __: DataBuffer | None
    ) -> disk_care_pb2.TrimCatalogReply:
        newest = await joined(self._store()).trim_catalog(request.disk, request.series, request.number)
        return disk_care_pb2.TrimCatalogReply(newest_series=newest)
