"""Tells the data threads from which disks they may serve users' reads, and takes over what they count."""

import os
from collections.abc import Callable, Sequence
from functools import partial

from wormfs.core.auth.rights import CapabilityKey
from wormfs.core.placement.slow_disks import BYTES_S, SEEK_S
from wormfs.core.timings import BOUNDS_S, Timing
from wormfs.native import library
from wormfs.rpc.methods import CHUNKS_GET_CHUNK
from wormfs.store.chunk_reader import DIRECT_READ_MIN_BYTES
from wormfs.store.chunk_store import StoreOptions
from wormfs.store.disk import Disk


class NativeReads:
    """What the threads do not know, they leave to ChunkService. So only a loss of rights is urgent here."""

    def __init__(self, timing: Timing, served: Callable[[int], None]) -> None:
        """`timing`: of GetChunk. `served` gets the bytes that users have read."""
        self._timing = timing
        self._served = served
        self.server = library.ChunkServer(
            method=CHUNKS_GET_CHUNK.number,
            readers_max=StoreOptions().readers_per_disk,
            long_bytes=DIRECT_READ_MIN_BYTES,
            seek_s=SEEK_S,
            bytes_s=BYTES_S,
            bounds_s=BOUNDS_S,
        )

    def offer(self, disks: Sequence[Disk], keys: Sequence[CapabilityKey]) -> None:
        """Serve the disks until they fail, and check capabilities with these keys.

        Spinning disks stay with Python, which sorts their reads. Their seeks cost far more than Python does.
        """
        self.server.set_keys([(key.number, key.secret) for key in keys])
        for disk in disks:
            if disk.online and not disk.spins:
                disk.after_failure = partial(self.server.stop_disk, disk.number)
                disk.reads.take_others = partial(self.server.take_usage, disk.number)
                self.server.serve_disk(
                    disk.number, os.fsencode(disk.chunks_path), disk.cluster_id, disk.direct
                )
            if disk.spins or not disk.online:  # another thread may have failed it just now
                self.server.stop_disk(disk.number)

    def collect(self) -> None:
        """Add what the threads have served since the last call to the node's figures."""
        served_bytes, buckets, total_s = self.server.take_counts()
        if served_bytes:
            self._timing.add_all(buckets, total_s)
            self._served(served_bytes)
