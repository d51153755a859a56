"""The Catalog service: the master stores chunks of the catalog on this node's disks.

No method reads the catalog: it has the names and small files of all shares. Only `wormfs rescue` needs it.
"""

from collections.abc import Sequence

from wormfs.core.errors import InvalidError, NotFoundError, WrongClusterError
from wormfs.node.chunks.service import header_from
from wormfs.rpc import methods as m
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.v1 import chunk_pb2, disk_care_pb2
from wormfs.store.buffer_pool import BufferPool, ChunkBuffer
from wormfs.store.catalog_folder import CatalogFolder
from wormfs.store.chunk_writer import Put
from wormfs.store.disk import Disk
from wormfs.store.disk_threads import DiskThreads


class CatalogService:
    """Handlers for the node's disks. `disks` may grow."""

    def __init__(self, disks: Sequence[Disk], pool: BufferPool) -> None:
        self._disks = disks
        self._pool = pool
        self._lanes: dict[int, tuple[CatalogFolder, DiskThreads]] = {}

    def register(self, registry: Registry) -> None:
        """Add the handlers; they answer nodes only."""
        registry.add(m.CATALOG_PUT_CATALOG_CHUNK, self._put, allocate=self._pool.acquire)
        registry.add(m.CATALOG_TRIM_CATALOG, self._trim)

    def _lane(self, number: int) -> tuple[CatalogFolder, DiskThreads]:
        if number not in self._lanes:
            disk = next((disk for disk in self._disks if number and disk.number == number), None)
            if disk is None:
                raise NotFoundError(f"this node has no disk {number}")
            self._lanes[number] = CatalogFolder(disk), DiskThreads(1)
        return self._lanes[number]

    async def _put(
        self, _: RequestContext, request: chunk_pb2.PutChunkRequest, data: DataBuffer | None
    ) -> chunk_pb2.PutChunkReply:
        if not isinstance(data, ChunkBuffer):
            raise InvalidError("a chunk of the catalog is never empty")
        try:
            folder, thread = self._lane(request.disk)
            if request.cluster_id != folder.disk.cluster_id:
                raise WrongClusterError(f"disk {request.disk} is not of cluster {request.cluster_id}")
            put = Put(header_from(request, data.length_bytes), data)
            try:
                await thread.run(folder.write_round, [put])
            except BaseException:
                data.disown()  # the thread may still write from it
                raise
        finally:
            data.release()
        if put.error is not None:
            raise put.error
        return chunk_pb2.PutChunkReply()

    async def _trim(
        self, _: RequestContext, request: disk_care_pb2.TrimCatalogRequest, __: DataBuffer | None
    ) -> disk_care_pb2.TrimCatalogReply:
        folder, thread = self._lane(request.disk)
        newest = await thread.run(folder.trim, request.series, request.number)
        return disk_care_pb2.TrimCatalogReply(newest_series=newest)
