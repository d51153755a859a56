"""Reads whole chunks straight from the chunk files of a node on this machine.

That saves the way through a socket, and the node's work. As local_blocks.py, it checks the header and all
checksums, and reports no failure: the caller then asks the node, which has the damage repaired.
It is not for spinning disks: there the node must put all reads in order.
"""

import os
from collections import Counter, defaultdict

import trio

from wormfs.codec.checksums import verify_blocks
from wormfs.codec.chunk_format import check_identity, header_bytes_for, parse_header
from wormfs.core.backoff import Backoff
from wormfs.core.errors import ChunkSizeError, WormError
from wormfs.core.types import ChunkKey
from wormfs.rpc.link_meter import LinkMeter
from wormfs.store import layout
from wormfs.store.buffer_pool import BufferPool, ChunkBuffer, round_up
from wormfs.store.chunk_reader import DIRECT_READ_MIN_BYTES, open_first

NODE_EVERY = 16
"""One of so many reads is left to the node. So it sees that users are busy, and how fast its disk is."""
DISK_READS_MAX = 16
"""Further reads of a disk go to the node. So a disk that hangs holds few threads."""
_FLAGS = os.O_RDONLY | os.O_CLOEXEC | os.O_DIRECT | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_NOCTTY


class LocalChunks:
    """A reader of whole chunks on this machine's disks."""

    def __init__(self, meter: LinkMeter | None = None) -> None:
        self._meter = meter or LinkMeter()
        self._pool = BufferPool(idle_max_bytes=32 << 20)
        self._threads = trio.CapacityLimiter(4 * DISK_READS_MAX)  # a disk that hangs blocks no other work
        self._backoffs: defaultdict[str, Backoff] = defaultdict(Backoff)  # by disk, as the next two
        self._counts = Counter[str]()
        self._running: defaultdict[str, set[ChunkBuffer]] = defaultdict(set)

    async def read(self, disk_path: str, cluster_id: str, key: ChunkKey, out: memoryview) -> bool:
        """Fill `out` with a whole chunk. False: ask the node. When cancelled, it leaves `out` alone."""
        backoff, running = self._backoffs[disk_path], self._running[disk_path]
        if len(out) < DIRECT_READ_MIN_BYTES or len(running) >= DISK_READS_MAX:
            return False
        self._counts[disk_path] += 1
        if not self._counts[disk_path] % NODE_EVERY or not backoff.allows():
            return False
        buffer = self._pool.acquire(len(out))

        def read_in_thread() -> None:
            running.add(buffer)
            try:
                _read_checked(disk_path, cluster_id, key, buffer)
            finally:
                running.discard(buffer)

        try:
            await trio.to_thread.run_sync(read_in_thread, abandon_on_cancel=True, limiter=self._threads)
            await trio.lowlevel.checkpoint_if_cancelled()  # the thread may have ended just before
        except OSError, WormError:
            backoff.failed()
            return False
        except BaseException:
            buffer.disown()
            raise
        else:
            out[:] = buffer.data
            self._meter.received_bytes += len(out)
            backoff.worked()
            return True
        finally:
            buffer.release()


def _read_checked(disk_path: str, cluster_id: str, key: ChunkKey, buffer: ChunkBuffer) -> None:
    """Raises OSError, ChunkError."""
    header_bytes = header_bytes_for(buffer.length_bytes)
    region = buffer.region(header_bytes, round_up(buffer.length_bytes))
    paths = layout.chunk_paths(f"{disk_path}/{layout.CHUNKS_NAME}", key)
    descriptor, path = open_first(paths, lambda path: os.open(path, _FLAGS))
    try:
        read_bytes = os.preadv(descriptor, [region], 0)
    finally:
        os.close(descriptor)
    if read_bytes != header_bytes + buffer.length_bytes:
        raise ChunkSizeError(f"{path}: {read_bytes} bytes")
    header = parse_header(region[:header_bytes]).header
    check_identity(header, key, cluster_id)
    verify_blocks(buffer.data, header.checksums)
