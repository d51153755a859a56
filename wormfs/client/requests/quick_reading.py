"""Reads without a task: from memory, or a range of one chunk from a fast node or disk.

No other task runs during such a read. So no recall and no write can change the file's map under it. A mount
leaves the fetch and the answer to the data threads (content/read_plans.py); other callers wait in place.
"""

import os
from collections.abc import Callable
from functools import partial

from wormfs.client.content.chunk_calls import get_block_now
from wormfs.client.content.compressed_stripes import FrameReader
from wormfs.client.content.entries import Handle
from wormfs.client.content.fetch_plan import widened
from wormfs.client.content.inode_state import InodeState, MapSegment
from wormfs.client.content.local_blocks import LocalBlocks
from wormfs.client.content.read_ahead import Run
from wormfs.client.content.read_plans import Blocks, ReadPlans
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

    def __init__(self, files: OpenFiles, plans: ReadPlans, options: ClientOptions) -> None:
        self._plans = plans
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
        self,
        handle: Handle,
        offset_bytes: int,
        length_bytes: int,
        others_wait: Callable[[], bool] | None,
        unique: int = 0,
    ) -> bytes | memoryview | None:
        """Return bytes as `ReadRequests.read` does, valid until the next await. None: call that.

        `others_wait()`: whether the client has other requests. Their reads should then run side by side.
        Without `others_wait`, nothing is fetched.
        `unique`: the kernel's request. If it is in `plans` afterwards, the data threads answer it.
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
        # Before the readahead, which may give the bytes' buffer to another fetch.
        is_answered = bool(unique) and found is not None and self._plans.answer(unique, state, found)
        run = self._reader.begin(state, handle.pattern, offset_bytes, end - start)
        if found is None and others_wait and len(segments) == 1:
            found = self._fetch(state, run, offset_bytes, segments[0], others_wait, unique)
        if found is not None:
            self._reader.end(state, run, segments)
        return None if is_answered else found

    def _is_readable(self, handle: Handle, index: int) -> bool:
        """Whether the handle may read, and the map alone tells the content of a stripe's range."""
        state = handle.state
        if index in state.dirty or index in state.storing or state.gate.map_recall_over is not None:
            return False
        if not handle.open or handle.flags & os.O_WRONLY or self._locks.has_lost(handle):
            return False
        return state.has_map(index) and self._trusted_s(state) > 0

    def _fetch(
        self,
        state: InodeState,
        run: Run,
        offset_bytes: int,
        segment: MapSegment,
        others_wait: Callable[[], bool],
        unique: int,
    ) -> memoryview | None:
        """The bytes of a segment, if one chunk holds them, or a few blocks hold their frame."""
        _, length, stripe, start = segment
        if not isinstance(stripe, types_pb2.Stripe) or stripe.seal:
            return None
        inode, end = state.inode, start + length
        # The later reads of a run come side by side. Tasks serve them sooner than a wait in place, and they
        # fetch only what the cache lacks.
        is_first = run.start_bytes == offset_bytes
        cached = self._cache.find(stripe.stripe_id, start, end)
        if cached and (not is_first or any(each.fetching is not None for each in cached)):
            return None
        low, high = widened(stripe, start, end)
        data = None
        if not stripe.compressed_bytes:
            if (blocks := self._locate(stripe, start, end)) is None:
                return None
            data = self._read_local(inode, blocks)
            if data is None and unique and self._plans.fetch(unique, state, run, segment, blocks):
                run.missed(offset_bytes, high - low)
                return None
            if data is None and is_first:
                data = self._wait_for(inode, blocks, others_wait)
        elif is_first and length <= CHECKSUM_BLOCK_BYTES:
            data = self._frames.read_now(stripe, low, high, partial(self._copy, inode, stripe, others_wait))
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
            blocks = self._locate(stripe, at, at + 1)
            data = blocks and (self._read_local(inode, blocks) or self._wait_for(inode, blocks, others_wait))
            if data is None:
                return False
            found = memoryview(data)[at % stripe.chunk_length_bytes % CHECKSUM_BLOCK_BYTES :][: len(out)]
            out[: len(found)] = found
            out = out[len(found) :]
        return True

    def _locate(self, stripe: types_pb2.Stripe, start: int, end: int) -> Blocks | None:
        """The blocks with the bytes [start, end) of the data chunks, if they are in one healthy chunk."""
        chunk_bytes = stripe.chunk_length_bytes
        chunk, within = divmod(start, chunk_bytes)
        if end - start > min(RANGE_MAX_BYTES, chunk_bytes - within):
            return None
        chunk = self._peers.nearest_copy(stripe, chunk)
        link = self._peers.connection_of_disk(stripe.disks[chunk])
        if link is None:
            return None
        return Blocks(stripe, chunk, *block_range(within, within + end - start, chunk_bytes), link)

    def _read_local(self, inode: int, blocks: Blocks) -> bytearray | None:
        stripe, chunk, low, high, link = blocks
        if self._local is None or not link.opens_chunk_files or high - low > CHECKSUM_BLOCK_BYTES:
            return None
        path, block = self._peers.disk_paths[stripe.disks[chunk]], low // CHECKSUM_BLOCK_BYTES
        return self._local.read(path, self._peers.cluster_id, inode, stripe, chunk, block)

    def _wait_for(self, inode: int, blocks: Blocks, others_wait: Callable[[], bool]) -> bytearray | None:
        if not self._backoff.allows():
            return None
        stripe, chunk, low, high, link = blocks
        patience_ms = PATIENCE_MS + (high - low) // BYTES_PER_MS
        data = get_block_now(link, inode, stripe, chunk, low, high - low, patience_ms)
        # Block the event loop more rarely if that was in vain, or has delayed other requests.
        if data is None or others_wait():
            self._backoff.failed()
        else:
            self._backoff.worked()
        return data
