"""Copying ranges between open files, with their holes, as copy_file_range(2) does.

Where it can, a copy shares the source's stripes: the master changes the target's map, and no data moves.
"""

import os
from collections.abc import Sequence

from wormfs.client.content.entries import Handle, locked_for_writing
from wormfs.client.content.inode_state import InodeState
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.requests.reading import ReadRequests, check_open_for_reading
from wormfs.client.requests.sparse_files import SparseFiles
from wormfs.client.requests.writing import WriteRequests, check_open_for_writing
from wormfs.core.content.copying import COPY_MAX_STRIPES, shareable_bytes
from wormfs.core.errors import (
    InvalidError,
    NotFoundError,
    NotSupportedError,
    RefusedError,
    StaleError,
    WormError,
)
from wormfs.core.layout.slices import Slice
from wormfs.core.limits import INLINE_MAX_BYTES
from wormfs.core.model.records import Span
from wormfs.rpc import methods
from wormfs.rpc.v1 import metadata_pb2, slices_pb2

LEASE_TRIES = 4


COPY_MAX_BYTES = 64 << 20
"""One request copies at most this much, so that ^C can end a long copy. The kernel requests the rest."""
COPY_PIECE_BYTES = 1 << 20


class CopyRequests:
    """The operation copy_file_range, and the joining of slices."""

    def __init__(
        self, files: OpenFiles, reading: ReadRequests, writing: WriteRequests, sparse: SparseFiles
    ) -> None:
        self._session = files.session
        self._inodes = files.inodes
        self._maps = files.maps
        self._leases = files.leases
        self._locks = files.locks
        self._reading = reading
        self._writing = writing
        self._sparse = sparse

    async def copy_range(
        self, source: Handle, source_offset: int, target: Handle, target_offset: int, length_bytes: int
    ) -> int:
        """As copy_file_range(2): copy bytes and holes. Returns the number of bytes, which may be smaller.

        Whole stripes are shared where that is possible (core/content/copying.py): their bytes are not read.
        Returns 0 at the end of the source. Raises InvalidError for ranges of one file that overlap, and the
        errors of `read` and `write`, unless something was copied before.
        """
        if source.inode == target.inode and abs(source_offset - target_offset) < length_bytes:
            raise InvalidError.at(source.inode, "it cannot be copied over itself")
        await self._maps.ensure(source.state, source_offset // source.state.stripe_size_bytes)
        length = max(0, min(length_bytes, source.state.size_bytes - source_offset))
        copied = shared = 0
        try:
            while copied < length:
                places = source, source_offset + copied, target, target_offset + copied, length - copied
                count = await self._copy_long_hole(*places) or await self._share(*places)
                shared += count
                if not count and (shared or copied >= COPY_MAX_BYTES):
                    break  # the next request begins at the border of a stripe, and perhaps shares more
                count = count or await self._copy_part(*places)
                if not count:  # the source was truncated
                    break
                copied += count
        except WormError:
            if not copied:
                raise
        return copied

    async def _copy_long_hole(
        self, source: Handle, source_offset: int, target: Handle, target_offset: int, length_bytes: int
    ) -> int:
        """Copy a hole that one request to share stripes would not cover, up to a stripe's border. Else 0."""
        size = source.state.stripe_size_bytes
        if length_bytes <= COPY_MAX_STRIPES * size:
            return 0
        check_open_for_reading(source)
        check_open_for_writing(target)
        data, end = await self._sparse.next_data(source.state, source_offset), source_offset + length_bytes
        end = min(end, source.state.size_bytes if data is None else data.offset_bytes // size * size)
        if (hole_bytes := end - source_offset) <= COPY_MAX_STRIPES * size:
            return 0
        await self._copy_hole(target.state, target_offset, hole_bytes, last=True)
        return hole_bytes

    async def _copy_part(
        self, source: Handle, source_offset: int, target: Handle, target_offset: int, length_bytes: int
    ) -> int:
        """Copy the hole or the data at `source_offset`, or some of it."""
        data = await self._sparse.next_data(source.state, source_offset)
        if data is None or data.offset_bytes > source_offset:
            hole_bytes = (
                length_bytes if data is None else min(length_bytes, data.offset_bytes - source_offset)
            )
            await self._copy_hole(target.state, target_offset, hole_bytes, last=hole_bytes == length_bytes)
            return hole_bytes
        to_border = source.state.stripe_size_bytes - source_offset % source.state.stripe_size_bytes
        count = min(length_bytes, data.end_bytes - source_offset, COPY_PIECE_BYTES, to_border)
        piece = bytes(await self._reading.read(source, source_offset, count))
        return await self._writing.write(target, target_offset, piece, target.flags & ~os.O_APPEND)

    async def _copy_hole(
        self, state: InodeState, offset_bytes: int, length_bytes: int, *, last: bool
    ) -> None:
        """Make a range a hole. Only the `last` hole extends a shorter file; else the next write does."""
        end = offset_bytes + length_bytes
        data = await self._sparse.next_data(state, offset_bytes)
        if (data is not None and data.offset_bytes < end) or (last and state.size_bytes < end):
            await self._sparse.change_range(
                state,
                metadata_pb2.PunchHoleRequest(
                    inode=state.inode, offset_bytes=offset_bytes, length_bytes=length_bytes, size_bytes=end
                ),
            )

    # --- sharing stripes ------------------------------------------------------------------------

    async def _share(
        self, source: Handle, source_offset: int, target: Handle, target_offset: int, length_bytes: int
    ) -> int:
        """Copy whole stripes without moving data. Returns the bytes copied; 0: the caller must copy them."""
        check_open_for_reading(source)
        check_open_for_writing(target)
        state = target.state
        size = state.stripe_size_bytes
        if size != source.state.stripe_size_bytes or source_offset % size or target_offset % size:
            return 0
        await self._flush_source(source.inode)
        request = metadata_pb2.ShareRangeRequest(
            inode=state.inode,
            offset_bytes=target_offset,
            source=source.inode,
            source_offset_bytes=source_offset,
            length_bytes=length_bytes,
        )
        request.caller.SetInParent()
        async with locked_for_writing(state):
            await self._leases.ensure(state)  # so its size is current
            left = source.state.size_bytes - source_offset, state.size_bytes - target_offset
            whole_bytes = shareable_bytes(size, source_offset, target_offset, length_bytes, *left)
            if whole_bytes < min(size, INLINE_MAX_BYTES):  # it may be in memory: its copy stays there
                return 0
            self._locks.check(source)
            self._locks.check(target)
            try:
                reply, _ = await self._sparse.change_content(state, methods.METADATA_SHARE_RANGE, request)
            except StaleError:  # the write lease was lost on the way
                state.write_lease_ended()
                return 0
            except NotSupportedError:
                return 0
        if target.flags & (os.O_SYNC | os.O_DSYNC):
            await self._session.sync(target.inode)
        return reply.length_bytes

    async def share_slices(
        self, target: Handle, offset_bytes: int, slices: Sequence[Slice]
    ) -> tuple[int, list[Span]] | None:
        """Append the beginning of these slices to a file of `offset_bytes`, in one request.

        Returns the file's new size, and the gaps that the caller must fill. None: the caller must copy all.
        Raises StaleError if a source is gone, and as core.content.joining.decide_append.
        """
        check_open_for_writing(target)
        state = target.state
        request = slices_pb2.AppendSlicesRequest(inode=state.inode, offset_bytes=offset_bytes)
        request.caller.SetInParent()
        for each in slices:
            await self._flush_source(each.inode)
            request.sources.append(each.inode)
            request.offsets_bytes.append(each.offset_bytes)
            request.lengths_bytes.append(each.length_bytes)
        for _attempt in range(LEASE_TRIES):
            async with locked_for_writing(state):
                self._locks.check(target)
                try:
                    reply, _ = await self._sparse.change_content(
                        state, methods.METADATA_APPEND_SLICES, request
                    )
                except StaleError:  # the write lease was lost on the way
                    state.write_lease_ended()
                    continue
                except NotFoundError as error:
                    raise StaleError(error.message) from error
                except NotSupportedError, RefusedError:  # older programs, or a source in a foreign share
                    return None
            gaps = [Span(gap.offset_bytes, gap.length_bytes) for gap in reply.gaps]
            return reply.attributes.size_bytes, gaps
        return None

    async def _flush_source(self, inode: int) -> None:
        """Call this before taking the target's lock: a copy in the other direction would deadlock."""
        state = self._inodes.states.get(inode)
        if state is not None and state.has_dirty:
            async with locked_for_writing(state):
                await self._leases.flush(state)
