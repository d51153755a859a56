"""All chunks on a node's disks: the store's interface for trio.

Puts that arrive while a disk syncs share its next round (write_lane.py), so one thread hop and one set of
syncs serve many chunks. There is no index: a chunk's path follows from its key, and its header says which
chunk it is. The cache (open descriptors with parsed headers) can be dropped at any time.
"""

import logging
import resource
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import trio

from wormfs.codec.chunk_format import ChunkHeader
from wormfs.core.errors import (
    ChunkSizeError,
    InvalidError,
    NotFoundError,
    UnavailableError,
    WormError,
    WrongClusterError,
)
from wormfs.core.limits import LISTING_PAGE_DEFAULT
from wormfs.core.lru import LruDict
from wormfs.core.types import ChunkKey
from wormfs.native import library
from wormfs.store import chunk_listing, chunk_reader, chunk_writer, layout
from wormfs.store.buffer_pool import BufferPool, ChunkBuffer
from wormfs.store.catalog_folder import trim_catalog
from wormfs.store.chunk_listing import ChunkInfo, ChunkPage
from wormfs.store.chunk_reader import ChunkData, OpenChunk
from wormfs.store.chunk_writer import Put
from wormfs.store.disk import Disk, DiskStatus
from wormfs.store.read_lane import ReadLane
from wormfs.store.speed_watch import SpeedWatch
from wormfs.store.write_lane import WriteLane
from wormfs.system.worker import NodeWorker

logger = logging.getLogger(__name__)

_AMPLE_BYTES: Final = 16 << 30  # more than a burst writes
_DESCRIPTOR_SHARE: Final = 4
"""The cache has at most one chunk (two descriptors) for this many descriptors that the process may open."""
_Name = tuple[int, int, int, int]
"""A disk and the fields of a ChunkKey, whose own hash is slow."""


@dataclass(frozen=True, slots=True)
class StoreOptions:
    """What a node may tune."""

    health_interval_s: float = 2.0
    probe_every: int = 15  # health checks between two test writes
    disk_timeout_s: float = 30.0  # a disk that does not answer for so long is offline until it does
    cached_chunks: int = 1024  # up to two descriptors each; fewer where the process may open few
    readers_per_disk: int = 4  # threads of Python, and as many data threads; a hanging disk can hold no more


class _Lane:
    """One disk's queues and threads."""

    def __init__(self, disk: Disk, pool: BufferPool, options: StoreOptions) -> None:
        self.disk = disk
        self.writes = WriteLane(disk, options.disk_timeout_s)
        self.reads = ReadLane(disk, pool, options.readers_per_disk)
        self.others = trio.CapacityLimiter(2)  # deletes and lists, which must not wait for reads
        self.checks = trio.CapacityLimiter(1)  # health checks: a busy disk must not look like a hanging one
        self.catalog = trio.CapacityLimiter(1)  # its trims, which must not wait for lists
        self.deletes = 0  # count of delete calls: shows a read that its chunk may be gone

    def start(self, nursery: trio.Nursery) -> None:
        nursery.start_soon(self.writes.run)
        nursery.start_soon(self.reads.run)


class ChunkStore:
    """Chunks of one cluster on the disks given, by disk number. Puts and deletes need run()."""

    def __init__(
        self,
        disks: Iterable[Disk] = (),
        *,
        cluster_id: str,
        pool: BufferPool | None = None,
        options: StoreOptions | None = None,
    ) -> None:
        self.cluster_id = cluster_id
        self.pool = pool or BufferPool()
        self.expects: Callable[[int], bool] = lambda _: False
        """Whether the disk with this number is about to be added. Its requests may be repeated."""
        self._options = options or StoreOptions()
        soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._opened_max = max(1, min(self._options.cached_chunks, soft_limit // _DESCRIPTOR_SHARE))
        self._lanes: dict[int, _Lane] = {}
        self._opened = LruDict[_Name, OpenChunk](self._opened_max)
        self._nursery: trio.Nursery | None = None
        for disk in disks:
            self.add_disk(disk)

    def add_disk(self, disk: Disk) -> None:
        """Serve one more disk, assigned to this cluster and numbered.

        Raises WrongClusterError, or InvalidError when its number is 0, or that of a disk that is online.
        """
        if disk.cluster_id != self.cluster_id:
            raise WrongClusterError(
                f"{disk.path}: disk of cluster {disk.cluster_id!r}, not {self.cluster_id!r}"
            )
        if disk.number < 1 or (disk.number in self._lanes and self._lanes[disk.number].disk.online):
            raise InvalidError(f"{disk.path}: disk number {disk.number} is not free")
        if disk.number in self._lanes:
            self._lanes[disk.number].writes.stop()
        lane = self._lanes[disk.number] = _Lane(disk, self.pool, self._options)
        if self._nursery is not None:
            lane.start(self._nursery)

    def has(self, disk: Disk) -> bool:
        """Whether this very disk was added. One that was released and opened again is another."""
        return disk.number in self._lanes and self._lanes[disk.number].disk is disk

    async def release(self, disk: Disk, problem: str) -> None:
        """Flush a disk, and stop using it. Its requests fail as those of an offline disk from then on."""
        if self.has(disk):
            with trio.move_on_after(self._options.disk_timeout_s), suppress(WormError):
                await self.flush(disk.number)
            disk.fail(problem)
            self._forget_disk(disk.number)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Write and watch disks until cancelled. Then waiting puts fail, and deferred ones are flushed."""
        if self._nursery is not None:
            raise InvalidError("the chunk store is running already")
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                for lane in self._lanes.values():
                    lane.start(nursery)
                nursery.start_soon(self._watch_disks, nursery)
                nursery.start_soon(SpeedWatch(self.served_disks).run)
                task_status.started()
        finally:
            self._nursery = None
            for lane in self._lanes.values():
                lane.writes.fail_waiting(UnavailableError("the node is stopping"))
            self._opened.clear()

    def close(self) -> None:
        """Release the disks. Call this after run() has ended."""
        self._opened.clear()
        for lane in self._lanes.values():
            lane.disk.close()

    # --- disks

    def disks(self) -> list[DiskStatus]:
        """Return every disk as last seen, by number."""
        return [self._lanes[number].disk.status() for number in sorted(self._lanes)]

    def served_disks(self) -> list[Disk]:
        """Return the disks themselves, also those that are offline."""
        return [lane.disk for lane in self._lanes.values()]

    def chunk_path(self, disk: int, chunk: ChunkKey) -> Path:
        """Return where a chunk lies, or would. Blocks. Raises NotFoundError when there is no such disk."""
        return Path(self._lane(disk).disk.find(chunk))

    async def check_disks(self, *, probe: bool = True) -> None:
        """Check every disk now; a failed or silent one is taken offline."""
        async with trio.open_nursery() as nursery:
            for lane in self._lanes.values():
                nursery.start_soon(self._check_disk, lane, probe)

    def let_threads_write(self, server: library.ChunkServer, *, defers: bool) -> None:
        """Have the data threads write users' chunks on the present disks. `defers`: they may give tickets."""
        for number, lane in self._lanes.items():
            lane.writes.let_threads_write(server, partial(self.forget, number), defers=defers)

    async def end_threads_puts(self) -> None:
        """Leave all further puts to `put`, and wait until the threads have answered theirs."""
        for lane, tickets in [(lane, lane.writes.end_threads_puts()) for lane in self._lanes.values()]:
            if tickets:
                with suppress(WormError):
                    await lane.writes.flush(tickets)

    def serves(self, disk: int) -> bool:
        """Whether the disk is one of this node's."""
        return disk in self._lanes

    # --- chunks

    async def put(
        self,
        disk: int,
        header: ChunkHeader,
        buffer: ChunkBuffer,
        *,
        replace: bool = True,
        defer: bool = False,
        upkeep: bool = False,
        catalog: bool = False,
        frees_space: bool = False,
    ) -> int:
        """Store a chunk; it is durable on return. A repeated put of the same chunk is harmless.

        `replace=False`: raises ExistsError if the disk has this chunk already, with other bytes.
        `defer`: return once the file system has it, with a ticket for flush(); else the ticket is 0.
        `upkeep`: users' puts go first. `catalog`: the same, and the chunk is one of the catalog.
        `frees_space`: see Disk.take_space.

        The buffer still belongs to the caller, who must not change it meanwhile. After a cancellation the
        chunk may be stored, or not.

        Raises NotFoundError (no such disk), DiskError, NoSpaceError, WrongClusterError,
        ChunkSizeError, ChunkCorruptError (the data does not match the header's checksums),
        InvalidError or UnavailableError (stopping).
        """
        lane = self._lane(disk)
        lane.disk.require_online()
        if header.cluster_id != self.cluster_id:
            raise WrongClusterError(f"chunk of cluster {header.cluster_id!r}, not {self.cluster_id!r}")
        if buffer.length_bytes != header.chunk_length_bytes:
            raise ChunkSizeError(f"{buffer.length_bytes} bytes for a chunk of {header.chunk_length_bytes}")
        put = Put(header, buffer, replace, defer, upkeep, catalog, frees_space)
        if put.is_short_catalog:
            await lane.reads.let_readers_pass()
        if self._nursery is None:
            raise UnavailableError("the chunk store is not running")
        try:
            return await lane.writes.put(put)
        finally:
            self.forget(disk, header.key)

    async def flush(self, disk: int, tickets: Sequence[int] = ()) -> None:
        """Make deferred puts durable: those with these tickets, or all.

        Raises StaleError if some may be lost, NotFoundError (no such disk).
        """
        await self._lane(disk).writes.flush(tickets)

    async def get(
        self,
        disk: int,
        chunk: ChunkKey,
        offset_bytes: int = 0,
        length_bytes: int = 0,
        *,
        upkeep: bool = False,
    ) -> ChunkData:
        """Read a range of a chunk's data, widened to whole 16 KiB blocks; length 0: to the end.

        Every byte was checked. The caller must release() the result. If the kernel has the data cached, or a
        fast disk delivers it soon, there is no trio checkpoint.

        Raises NotFoundError, ChunkCorruptError, ChunkSizeError, WrongChunkError, DiskError or
        InvalidError (the range starts after the data).
        """
        lane = self._lane(disk)
        lane.disk.require_online()
        name = (disk, chunk.file, chunk.stripe_id, chunk.index)
        opened = self._opened.get(name)
        if opened is not None:
            self._opened.move_to_end(name)
            if (soon := lane.reads.read_soon(opened, offset_bytes, length_bytes)) is not None:
                return soon
        deletes = lane.deletes
        found, data = await lane.reads.read(chunk, opened, offset_bytes, length_bytes, upkeep=upkeep)
        if opened is None and lane.deletes == deletes:
            self._opened.put(name, found)
        return data

    async def get_whole(self, disk: int, chunks: Sequence[ChunkKey]) -> Sequence[ChunkData | WormError]:
        """For each chunk what `get` returns or raises; the cache stays as it is. Raises NotFoundError."""
        lane = self._lane(disk)
        return await lane.reads.background.run(
            chunk_reader.read_each, lane.disk, chunks, self.pool, lane.reads.pauses()
        )

    async def let_writers_pass(self, disk: int) -> None:
        """Wait some seconds at most for a burst of writes, unless space is short. Raises NotFoundError."""
        lane = self._lane(disk)
        if lane.disk.usable_bytes > _AMPLE_BYTES:
            await lane.writes.burst.wait()

    async def delete(self, disk: int, chunks: Sequence[ChunkKey]) -> list[ChunkKey]:
        """Delete chunks durably; return those that failed (all of them when the disk is offline).

        Absent chunks count as deleted, but not while they are being written: a put that was cancelled would
        leave its chunk behind. Raises NotFoundError when there is no such disk.
        """
        lane = self._lane(disk)
        for key in chunks:
            self.forget(disk, key)
        lane.deletes += 1
        unfinished = lane.writes.unfinished()
        try:
            removal = await trio.to_thread.run_sync(
                chunk_writer.delete_chunks,
                lane.disk,
                [key for key in chunks if key not in unfinished],
                limiter=lane.others,
                abandon_on_cancel=True,
            )
        finally:
            lane.deletes += 1
        if removal.folders:
            await lane.writes.sync_removal(removal)
        return [key for key in chunks if removal.error is not None or key in unfinished]

    async def trim_catalog(self, disk: int, series: int, number: int) -> int:
        """As catalog_folder.trim_catalog(). Raises NotFoundError, too."""
        lane = self._lane(disk)
        return await trio.to_thread.run_sync(
            trim_catalog, lane.disk, series, number, limiter=lane.catalog, abandon_on_cancel=True
        )

    async def list(self, disk: int, after: bytes = b"", limit: int = 0, verify: bool = False) -> ChunkPage:
        """Return a page of the disk's chunks in path order, after the cursor `after`; limit 0: 1,000.

        Raises NotFoundError (no such disk), InvalidError (bad cursor) or DiskError.
        """
        lane = self._lane(disk)
        if not after:  # callers compare the list with later reads, which must see the disk, too
            self._forget_disk(disk)
        return await trio.to_thread.run_sync(
            chunk_listing.list_page,
            lane.disk,
            after,
            limit or LISTING_PAGE_DEFAULT,
            verify,
            self.pool,
            lane.reads.pauses(),
            limiter=lane.others,
            abandon_on_cancel=True,
        )

    async def check(self, disk: int, chunks: Sequence[ChunkKey], *, verify: bool) -> Sequence[ChunkInfo]:
        """Those of the chunks that are missing or damaged; with `verify` all bytes are read.

        Raises NotFoundError (no such disk) or DiskError.
        """
        lane = self._lane(disk)
        for key in chunks:  # check the disk, not the cache
            self.forget(disk, key)
        return await trio.to_thread.run_sync(
            chunk_listing.check_chunks,
            lane.disk,
            chunks,
            verify,
            self.pool,
            lane.reads.pauses(),
            limiter=lane.others,
            abandon_on_cancel=True,
        )

    async def layouts(self, disk: int, chunks: Sequence[ChunkKey]) -> Sequence[layout.FolderLayout]:
        """As chunk_listing.layouts_of(). Raises NotFoundError, too."""
        lane = self._lane(disk)
        return await lane.reads.threads.run(chunk_listing.layouts_of, lane.disk, chunks)

    def forget(self, disk: int, key: ChunkKey) -> None:
        """Let the next read look for the chunk's file. A cached descriptor also reads a deleted file."""
        self._opened.pop((disk, key.file, key.stripe_id, key.index), None)

    def forget_all(self) -> None:
        """Drop every cached descriptor and header."""
        self._opened.clear()

    # --- inside

    def _lane(self, disk: int) -> _Lane:
        lane = self._lanes.get(disk)
        if lane is None and self.expects(disk):
            raise UnavailableError(f"disk {disk} has just appeared, and is not served yet")
        if lane is None:
            raise NotFoundError(f"this node has no disk {disk}")
        return lane

    def _forget_disk(self, disk: int) -> None:
        for name in [name for name in self._opened if name[0] == disk]:
            del self._opened[name]

    async def _watch_disks(self, nursery: trio.Nursery) -> None:
        def check() -> None:
            rare = (worker.round_count + 1) % self._options.probe_every == 0
            for lane in self._lanes.values():
                if lane.checks.available_tokens:  # a disk that hangs must not delay the checks of the others
                    nursery.start_soon(self._check_disk, lane, rare)
            if rare:
                self.pool.trim()

        worker = NodeWorker("disk-checks", "probes the disks", logger, level=logging.WARNING)
        await worker.run(check, self._options.health_interval_s)  # open() has just checked them

    async def _check_disk(self, lane: _Lane, probe: bool) -> None:
        with trio.move_on_after(self._options.disk_timeout_s) as patience:
            await trio.to_thread.run_sync(
                lambda: lane.disk.check(probe=probe), limiter=lane.checks, abandon_on_cancel=True
            )
        if patience.cancelled_caught:
            lane.disk.fail(f"no answer within {self._options.disk_timeout_s:g} s", may_return=True)
        if not lane.disk.online:
            self._forget_disk(lane.disk.number)
