"""Holes in files: allocating ranges, punching holes and finding them (rules: core/layout/holes.py)."""

from math import inf
from typing import Any

import trio

from wormfs.client.content.entries import Entry, Handle, locked_for_writing
from wormfs.client.content.inode_state import InodeState
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.options import ClientOptions
from wormfs.client.requests.writing import WriteRequests, check_open_for_writing
from wormfs.core.errors import BadHandleError, NoDataError, NoSpaceError, StaleError
from wormfs.core.layout.holes import (
    KEEP_SIZE,
    PUNCH_HOLE,
    ZERO_RANGE,
    check_allocation,
    first_data,
    whole_blocks,
)
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.inode_flags import check_writable
from wormfs.core.model.records import Span
from wormfs.rpc import methods
from wormfs.rpc.methods import Reply
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

LEASE_AGAIN_S = 0.05
"""The pause before a hole is punched again because the write lease was lost on the way."""
SPACE_AGAIN_S = 0.2


class SparseFiles:
    """The operations fallocate, SEEK_DATA and SEEK_HOLE."""

    def __init__(self, files: OpenFiles, writing: WriteRequests, options: ClientOptions) -> None:
        self._session = files.session
        self._inodes = files.inodes
        self._maps = files.maps
        self._leases = files.leases
        self._writer = files.writer
        self._writing = writing
        self._locks = files.locks
        self._deadline_s = options.deadline_s

    async def allocate(self, handle: Handle, mode: int, offset_bytes: int, length_bytes: int) -> Entry:
        """As fallocate(2): extend a file, or with PUNCH_HOLE or ZERO_RANGE have a range read as zeros.

        No space is reserved. Raises NoSpaceError if less is free now, BadHandleError, InvalidError,
        NotSupportedError, TooLargeError.
        """
        check_open_for_writing(handle)
        check_allocation(mode, offset_bytes, length_bytes)
        if not mode & PUNCH_HOLE:
            await self._check_space(handle.state, length_bytes)
        clears = mode & (PUNCH_HOLE | ZERO_RANGE)
        request = metadata_pb2.PunchHoleRequest(
            inode=handle.inode,
            offset_bytes=offset_bytes,
            length_bytes=length_bytes if clears else 0,
            size_bytes=0 if mode & KEEP_SIZE else offset_bytes + length_bytes,
        )
        self._locks.check(handle)
        return await self.change_range(handle.state, request)

    async def change_range(self, state: InodeState, request: metadata_pb2.PunchHoleRequest) -> Entry:
        """Punch a hole or change the size, after all earlier writes are committed."""
        self._session.check_master("allocating and punching")
        request.caller.SetInParent()
        deadline_s = inf  # from the first refusal on: a hard mount may have waited long for that
        while True:
            async with locked_for_writing(state):
                try:
                    return await self._punch(state, request)
                except StaleError:  # the write lease was lost on the way
                    deadline_s = min(deadline_s, trio.current_time() + self._deadline_s)
                    if trio.current_time() > deadline_s:
                        raise
                    state.write_lease_ended()
            await trio.sleep(LEASE_AGAIN_S)

    async def _check_space(self, state: InodeState, length_bytes: int) -> None:
        request = filesystem_pb2.StatFsRequest(inode=state.inode, without_quotas=True)
        request.wanted_bytes = max(0, length_bytes - state.local_attributes().allocated_bytes)
        until_s = trio.current_time() + self._deadline_s / 2
        while True:
            space = (await self._session.query(methods.METADATA_STAT_FS, request)).message
            if request.wanted_bytes <= space.free_bytes:
                return
            if not space.is_freeing or trio.current_time() >= until_s:
                raise NoSpaceError.at(
                    state.inode, f"{length_bytes} bytes cannot be allocated, {space.free_bytes} are free"
                )
            await trio.sleep(SPACE_AGAIN_S)

    async def _punch(self, state: InodeState, request: metadata_pb2.PunchHoleRequest) -> Entry:
        """Ask the master to remove whole blocks, and write zeros to partial blocks. The lock is held."""
        start, end = request.offset_bytes, request.offset_bytes + request.length_bytes
        await self._leases.ensure(state)  # so size and flags are current
        check_writable(state.inode, state.attributes.flags, appends=start == end)
        if start < end:
            hole = whole_blocks(start, end, state.size_bytes)
            await self._clear(state, start, min(hole.offset_bytes, end))
            await self._clear(state, hole.end_bytes, end)
        _, entry = await self.change_content(state, methods.METADATA_PUNCH_HOLE, request)
        return entry

    async def change_content(
        self, state: InodeState, method: methods.Method[Any, Reply], request: Any
    ) -> tuple[Reply, Entry]:
        """Have the master change a file's content after all earlier writes. The caller holds the lock.

        The reply's type has `attributes`. Raises StaleError when the write lease was lost on the way.
        """
        await self._leases.flush(state)
        await self._leases.ensure(state)
        state.leases.mark_stale()  # until the reply
        with self._inodes.resizes.changing(state.inode):
            reply: CallReply[Any] = await self._session.command(method, request)
        attributes = reply.message.attributes
        self._session.clock.changed(attributes.ctime_ns)
        return reply.message, self._inodes.entry(attributes, reply.pushes_seen)

    async def _clear(self, state: InodeState, start_bytes: int, end_bytes: int) -> None:
        """Write zeros over the data in a part of a block, if there is any. The lock is held."""
        end_bytes = min(end_bytes, state.size_bytes)
        if start_bytes >= end_bytes:
            return
        zeros = bytes(end_bytes - start_bytes)
        await self._writing.ready_to_take(state, start_bytes, zeros)
        indexes = start_bytes // state.stripe_size_bytes, (end_bytes - 1) // state.stripe_size_bytes + 1
        held = state.held_ranges(*indexes)
        if any(low < end_bytes and high > start_bytes for low, high in held):
            await self._writer.write(state, start_bytes, zeros)

    # --- finding holes --------------------------------------------------------------------------

    async def seek(self, handle: Handle, offset_bytes: int, *, hole: bool) -> int:
        """Find the next hole, or the next data if not `hole`, at or after an offset, as lseek(2).

        Data that is not committed yet counts. The file's end is a hole. Raises NoDataError.
        """
        if not handle.open:
            raise BadHandleError.about(handle.inode, "is not open")
        state = handle.state
        data = await self.next_data(state, offset_bytes)
        if offset_bytes >= state.size_bytes or (data is None and not hole):
            raise NoDataError.at(state.inode, f"no data at or after {offset_bytes}")
        if not hole:
            return max(offset_bytes, data.offset_bytes) if data is not None else 0
        position = offset_bytes
        while data is not None and data.offset_bytes <= position:
            position = data.end_bytes
            data = await self.next_data(state, position)
        return min(position, state.size_bytes)

    async def next_data(self, state: InodeState, position_bytes: int) -> Span | None:
        """The next range with data that ends after a position. More data may follow on the next map page."""
        index = position_bytes // state.stripe_size_bytes
        while True:
            await self._maps.ensure(state, index)
            if max(position_bytes, index * state.stripe_size_bytes) >= state.size_bytes:
                return None
            page_end = (index // FILE_MAP_PAGE_DEFAULT + 1) * FILE_MAP_PAGE_DEFAULT
            file_end = -(-state.size_bytes // state.stripe_size_bytes)
            data = first_data(state.held_ranges(index, min(page_end, file_end)), position_bytes)
            if data is not None:
                return data
            index = page_end
            if not state.has_map(index) and index * state.stripe_size_bytes < state.size_bytes:
                index = await self._skip_holes(state, index)

    async def _skip_holes(self, state: InodeState, index: int) -> int:
        """From `index` on, find the first stripe of a map page with data, or an index after the end."""
        request = metadata_pb2.GetFileMapRequest(
            inode=state.inode, first_index=index, count=FILE_MAP_PAGE_DEFAULT, skip_holes=True
        )
        reply = await self._session.query(methods.METADATA_GET_FILE_MAP, request)
        self._maps.adopt(state, reply)
        if reply.message.attributes.change < state.attributes.change:
            return index  # newer commits may have filled the holes in this reply
        found = [each for each in (*state.dirty, *state.storing) if each >= index]
        if reply.message.stripes or reply.message.extents:
            found.append(reply.message.first_index)
        return min(found, default=state.size_bytes // state.stripe_size_bytes + 1)
