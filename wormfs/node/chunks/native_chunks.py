"""Tells the data threads on which disks they may serve users' requests, and takes over what they count."""

import os
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from wormfs.codec.header_parity import generator_multiples
from wormfs.core.auth.rights import CapabilityKey
from wormfs.core.placement.slow_disks import BYTES_S, SEEK_S
from wormfs.core.timings import BOUNDS_S
from wormfs.native import library
from wormfs.rpc.methods import SERVED_IN_THREADS, Method
from wormfs.rpc.registry import Registry
from wormfs.store.chunk_reader import DIRECT_READ_MIN_BYTES
from wormfs.store.chunk_store import StoreOptions
from wormfs.store.disk import Disk


class NativeChunks:
    """What the threads do not know, they leave to ChunkService. So only a loss of rights is urgent here."""

    def __init__(self, registry: Registry, served: Callable[[Method[Any, Any], int, int], None]) -> None:
        """`served` gets a method, the number of its requests, and the bytes of their chunks."""
        self._timings = registry.timings
        self._served = served
        self.server = library.ChunkServer(
            methods=tuple(each.number for each in SERVED_IN_THREADS),
            readers_max=StoreOptions().readers_per_disk,
            long_bytes=DIRECT_READ_MIN_BYTES,
            seek_s=SEEK_S,
            bytes_s=BYTES_S,
            bounds_s=BOUNDS_S,
            parity=generator_multiples(),
        )

    def offer(self, disks: Sequence[Disk], keys: Sequence[CapabilityKey]) -> None:
        """Read from the disks until they fail, and check capabilities with these keys.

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
        for index, method in enumerate(SERVED_IN_THREADS):
            served_bytes, buckets, total_s = self.server.take_counts(index)
            if served_bytes:
                self._timings[method.short_name].add_all(buckets, total_s)
                self._served(method, sum(buckets), served_bytes)
