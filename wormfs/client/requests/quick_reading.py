"""Reads without a task: from memory, or a range of one chunk from a fast node or disk.

No other task runs during such a read. So no recall and no write can change the file's map under it.
"""

import os
from collections.abc import Callable
from functools import partial

from wormfs.client.content.chunk_calls import get_block_now
from wormfs.client.content.compressed_stripes import FrameReader
from wormfs.client.content.entries import Handle
from wormfs.client.content.fetch_plan import widened
from wormfs.client.content.local_blocks import LocalBlocks
from wormfs.client.content.stripe_reader import block_range
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.options import ClientOptions
from wormfs.core.backoff import Backoff
from wormfs.core.limits import CHECKSUM_BLOCK_BYTES, JOINED_PATCHES_MAX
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
        self._peers = files.session.peers
        self._trusted_s = files.maps.trusted_s
        self._cache = reader.stripes.cache
        self._frames = FrameReader(self._cache)
        self._locks = files.locks
        self._local = LocalBlocks(self._peers.meter) if options.local_reads else None
        self._backoff = Backoff()

    def known_read(self, handle: Handle, offset_bytes: int, length_bytes: int) -> bytes | None:
        """A copy of bytes that are in memory. Fewer than asked for only at the end of the file."""
        found = self.read_now(handle, offset_bytes, length_bytes, None)
        return None if found is None else bytes(found)

    def read_now(
        self, handle: Handle, offset_bytes: int, length_bytes: int, others_wait: Callable[[], bool] | None
    ) -> bytes | memoryview | None:
        """Return bytes as `ReadRequests.read` does, valid until the next await. None: call that.

        `others_wait()`: whether the client has other requests. Their reads should then run side by side.
        Without `others_wait`, nothing is fetched.
        """
        state = handle.state
        size = state.stripe_size_bytes
        index, start = divmod(offset_bytes, size)
        end = start + min(length_bytes, state.size_bytes - offset_bytes)
        if end > size or not self._is_readable(handle, index):
            return None
        if end <= start:
            return b""
        if state.patch_pages and state.patches(index).count > JOINED_PATCHES_MAX:
            return None  # so many are slow to resolve, and the task would do that again
        segments = state.segments(index, start, end)
        found = self._reader.in_memory(state, segments)
        if found is None and others_wait is None:
            return None
        run = self._reader.begin(state, handle.pattern, offset_bytes, end - start)
        # The later reads of a run come side by side, so tasks serve them sooner.
        if found is None and others_wait and len(segments) == 1 and run.start_bytes == offset_bytes:
            _, length, stripe, at = segments[0]
            if isinstance(stripe, types_pb2.Stripe):
                found = self._fetch(state.inode, stripe, at, at + length, others_wait)
        if found is not None:
            self._reader.end(state, run, segments)
        return found

    def _is_readable(self, handle: Handle, index: int) -> bool:
        """Whether the handle may read, and the map alone tells the content of a stripe's range."""
        state = handle.state
        if index in state.dirty or index in state.storing or state.gate.map_recall_over is not None:
            return False
        if not handle.open or handle.flags & os.O_WRONLY or self._locks.has_lost(handle):
            return False
        return state.has_map(index) and self._trusted_s(state) > 0

    def _fetch(
        self, inode: int, stripe: types_pb2.Stripe, start: int, end: int, others_wait: Callable[[], bool]
    ) -> memoryview | None:
        """Bytes [start, end) of a stripe, if one chunk holds them, or a few blocks hold their frame."""
        cached = self._cache.find(stripe.stripe_id, start, end)
        if stripe.seal or any(each.fetching is not None for each in cached):
            return None
        low, high = widened(stripe, start, end)
        if not stripe.compressed_bytes:
            data = self._blocks(inode, stripe, low, high, others_wait)
        elif end - start <= CHECKSUM_BLOCK_BYTES:
            data = self._frames.read_now(stripe, low, high, partial(self._copy, inode, stripe, others_wait))
        else:
            return None
        if data is None:
            return None
        self._reader.segments.keep(inode, stripe, low, data)
        return memoryview(data)[start - low : end - low]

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
            at = end - len(out)
            data = self._blocks(inode, stripe, at, at + 1, others_wait)
            if data is None:
                return False
            found = memoryview(data)[at % stripe.chunk_length_bytes % CHECKSUM_BLOCK_BYTES :][: len(out)]
            out[: len(found)] = found
            out = out[len(found) :]
        return True

    def _blocks(
        self, inode: int, stripe: types_pb2.Stripe, start: int, end: int, others_wait: Callable[[], bool]
    ) -> bytearray | None:
        """The checksum blocks with the bytes [start, end) of the data chunks, if they lie in one chunk."""
        peers, chunk_bytes = self._peers, stripe.chunk_length_bytes
        chunk, within = divmod(start, chunk_bytes)
        if end - start > min(RANGE_MAX_BYTES, chunk_bytes - within):
            return None
        chunk = peers.nearest_copy(stripe, chunk)
        disk = stripe.disks[chunk]
        link = peers.connection_of_disk(disk)
        if link is None or not self._backoff.allows():
            return None
        low, high = block_range(within, within + end - start, chunk_bytes)
        data = None
        if self._local is not None and link.opens_chunk_files and high - low <= CHECKSUM_BLOCK_BYTES:
            block = low // CHECKSUM_BLOCK_BYTES
            data = self._local.read(peers.disk_paths[disk], peers.cluster_id, inode, stripe, chunk, block)
        patience_ms = PATIENCE_MS + (high - low) // BYTES_PER_MS
        data = data or get_block_now(link, inode, stripe, chunk, low, high - low, patience_ms)
        # Block the event loop more rarely if that was in vain, or has delayed other requests.
        if data is None or others_wait():
            self._backoff.failed()
        else:
            self._backoff.worked()
        return data
