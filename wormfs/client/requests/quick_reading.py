"""Reads stripes without a task: from the stripe cache, or a range of one chunk from a fast node or disk.

No other task runs during such a read. So no recall and no write can change the file's map under it.
"""

import os
from collections.abc import Callable
from functools import partial

from wormfs.client.content.chunk_calls import get_block_now
from wormfs.client.content.compressed_stripes import FrameReader
from wormfs.client.content.entries import Handle
from wormfs.client.content.file_reader import WHOLE_STRIPE_READ_BYTES
from wormfs.client.content.local_blocks import LocalBlocks
from wormfs.client.content.stripe_reader import block_range
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.options import ClientOptions
from wormfs.core.backoff import Backoff
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES, JOINED_PATCHES_MAX
from wormfs.core.model.patches import is_pack
from wormfs.rpc.v1 import types_pb2

PATIENCE_MS = 2
"""The event loop waits so long for a block at most. Slower nodes are then rarely asked in this way."""
BYTES_PER_MS = 64 << 10
"""A longer range gets another millisecond for so many bytes: half the speed of Gigabit Ethernet."""
RANGE_MAX_BYTES = 256 << 10
"""A task costs little beside a longer transfer."""
FRAMES_MAX_BYTES = 2 * CHECKSUM_BLOCK_BYTES
"""Longer compressed frames are left to a task, which fetches all their blocks with one request."""


class QuickReader:
    """The synchronous fast path of reads."""

    def __init__(self, files: OpenFiles, options: ClientOptions) -> None:
        self._reader = reader = files.maps.reader
        self._packs = reader.stripes.packs
        self._peers = files.session.peers
        self._trusted_s = files.maps.trusted_s
        self._in_memory = reader.segments.in_memory
        self._cache = reader.stripes.cache
        self._frames = FrameReader(self._cache)
        self._locks = files.locks
        self._local = LocalBlocks(self._peers.meter) if options.local_reads else None
        self._backoff = Backoff()

    def read_now(
        self, handle: Handle, offset_bytes: int, length_bytes: int, others_wait: Callable[[], bool]
    ) -> bytes | memoryview | None:
        """Return bytes as `ReadRequests.read` does, valid until the next await. None: call that.

        `others_wait()`: whether the client has other requests. Their reads should then run side by side.
        """
        state = handle.state
        size = state.stripe_size_bytes
        index, start = divmod(offset_bytes, size)
        end = start + min(length_bytes, state.size_bytes - offset_bytes)
        if not start < end <= size or not self._is_readable(handle, index):
            return None
        entry = self._cache.get(state.inode, index, state.map_version)
        found: bytes | memoryview | None
        if entry is not None:
            found = memoryview(entry.buffer)[start:end] if entry.buffer and end <= len(entry.buffer) else None
        else:
            is_whole, has_patches = end - start == state.size_bytes, bool(state.patch_pages)
            if has_patches and not is_whole and state.patches(index).count > JOINED_PATCHES_MAX:
                return None  # so many are slow to resolve, and the task would do that again
            segments = state.segments(index, start, end)
            if len(segments) > 1:
                return None
            found = self._in_memory(state.inode, segments[0]) if has_patches else None
            if found is None and isinstance(stripe := segments[0].source, types_pb2.Stripe):
                at = segments[0].source_offset_bytes
                if is_whole and is_pack(stripe.index):
                    found = self._from_pack(state.inode, stripe, at, end - start, others_wait)
                elif not handle.pattern.is_near(offset_bytes):
                    found = self._from_block(state.inode, stripe, at, at + end - start, others_wait)
            if is_whole:
                return found
        if found is not None and handle.pattern.note(offset_bytes, end - start):
            self._reader.read_ahead(state, index, handle.pattern)
        return found

    def _is_readable(self, handle: Handle, index: int) -> bool:
        """Whether the handle may read, and the map alone tells the content of a stripe's range."""
        state = handle.state
        if index in state.dirty or index in state.storing or state.gate.map_recall_over is not None:
            return False
        if not handle.open or handle.flags & os.O_WRONLY or self._locks.has_lost(handle):
            return False
        return state.has_map(index) and self._trusted_s(state) > 0

    def _from_pack(
        self, inode: int, pack: types_pb2.Stripe, at: int, size_bytes: int, others_wait: Callable[[], bool]
    ) -> memoryview | None:
        """A whole file, if one chunk has its plain bytes."""
        if pack.seal or pack.compressed_bytes or self._packs.is_due(pack.stripe_id, at):
            return None
        if pack.stripe_id in self._packs.prefetches:  # a task waits for it
            return None
        found = self._from_chunk(inode, pack, at, size_bytes, others_wait)
        if found is not None:
            self._packs.missed(pack, at, at + size_bytes)
        return found

    def _from_chunk(
        self,
        inode: int,
        stripe: types_pb2.Stripe,
        start: int,
        length_bytes: int,
        others_wait: Callable[[], bool],
    ) -> memoryview | None:
        """A range of one data chunk, past the block cache."""
        chunk_bytes = stripe.chunk_length_bytes
        chunk, within = divmod(start, chunk_bytes)
        if length_bytes > min(RANGE_MAX_BYTES, chunk_bytes - within):
            return None
        chunk = self._peers.nearest_copy(stripe, chunk)
        link = self._peers.connection_of_disk(stripe.disks[chunk])
        if link is None or not self._backoff.allows():
            return None
        low, high = block_range(within, within + length_bytes, chunk_bytes)
        patience_ms = PATIENCE_MS + length_bytes // BYTES_PER_MS
        data = get_block_now(link, inode, stripe, chunk, low, high - low, patience_ms)
        self._judge(data, others_wait)
        return None if data is None else memoryview(data)[within - low : within - low + length_bytes]

    def _judge(self, data: bytearray | None, others_wait: Callable[[], bool]) -> None:
        """Block the event loop more rarely if that was in vain, or has delayed other requests."""
        if data is None or others_wait():
            self._backoff.failed()
        else:
            self._backoff.worked()

    def _from_block(
        self, inode: int, stripe: types_pb2.Stripe, start: int, end: int, others_wait: Callable[[], bool]
    ) -> memoryview | None:
        """Bytes [start, end) of a stripe, if one chunk holds them, or a few blocks hold their frame."""
        if stripe.seal or stripe.length_bytes <= WHOLE_STRIPE_READ_BYTES:
            return None
        if stripe.compressed_bytes:
            if end - start > CHECKSUM_BLOCK_BYTES:
                return None
            return self._frames.read_now(stripe, start, end, partial(self._copy, inode, stripe, others_wait))
        if end - start > CHECKSUM_BLOCK_BYTES:
            return self._from_chunk(inode, stripe, start, end - start, others_wait)
        found = self._rest_of_block(inode, stripe, start, end - start, others_wait)
        return None if found is None else found[: end - start]

    def _copy(
        self,
        inode: int,
        stripe: types_pb2.Stripe,
        others_wait: Callable[[], bool],
        start: int,
        end: int,
        out: memoryview,
    ) -> bool:
        """Copy bytes [start, end) of the data chunks into `out`, block by block. False: use a task."""
        if end - start > FRAMES_MAX_BYTES:
            return False
        while out:
            found = self._rest_of_block(inode, stripe, end - len(out), 1, others_wait)
            if found is None:
                return False
            out[: len(found)] = found[: len(out)]
            out = out[len(found) :]
        return True

    def _rest_of_block(
        self,
        inode: int,
        stripe: types_pb2.Stripe,
        start: int,
        min_bytes: int,
        others_wait: Callable[[], bool],
    ) -> memoryview | None:
        """The data chunks from `start` to the end of a block, if these are at least `min_bytes`."""
        chunk_bytes = stripe.chunk_length_bytes
        chunk, within = divmod(start, chunk_bytes)
        block, low = divmod(within, CHECKSUM_BLOCK_BYTES)
        block_bytes = min(CHECKSUM_BLOCK_BYTES, chunk_bytes - within + low)
        if low + min_bytes > block_bytes:
            return None
        data = self._cache.get_block(stripe.stripe_id, chunk, block)
        if data is None:
            peers, copy = self._peers, self._peers.nearest_copy(stripe, chunk)
            disk = stripe.disks[copy]
            link = peers.connection_of_disk(disk)
            if link is None or not self._backoff.allows():
                return None
            if self._local is not None and link.opens_chunk_files:
                data = self._local.read(peers.disk_paths[disk], peers.cluster_id, inode, stripe, copy, block)
            data = data or get_block_now(link, inode, stripe, copy, within - low, block_bytes, PATIENCE_MS)
            self._judge(data, others_wait)
            if data is None:
                return None
            self._cache.put_block(stripe.stripe_id, chunk, block, data)
        return memoryview(data)[low:]
