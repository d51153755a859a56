"""Reading from open files."""

import os
from collections.abc import Container
from functools import partial

import trio

from wormfs.client.content.entries import Handle
from wormfs.client.content.file_reader import LOCKED_TRIES, OPTIMISTIC_TRIES
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.pieces import Buffer
from wormfs.client.leases.open_files import OpenFiles
from wormfs.core.errors import (
    BadHandleError,
    ChunksRefusedError,
    DataLossError,
    TooFewChunksError,
    UnavailableError,
)
from wormfs.core.model.stripes import split_range

RECALLED_WAIT_S = 0.1
"""A new read waits this long at most for a recall to end: the recall may need pages that the read locks."""
READ_TRIES = 4
"""How often a read is tried when others, such as repair, replace its stripes meanwhile."""
REFUSED_PAUSES_S = (0.0, 0.5, 1.0, 2.0)
"""Before each try, after nodes refused chunks. They learn of new rights within two seconds."""


def check_open_for_reading(handle: Handle) -> None:
    """Raise BadHandleError unless bytes may be read through a handle."""
    if not handle.open or handle.flags & os.O_ACCMODE == os.O_WRONLY:
        raise BadHandleError.about(handle.inode, "is not open for reading")


class ReadRequests:
    """Reads ranges of files, again if others change or replace them meanwhile."""

    def __init__(self, files: OpenFiles) -> None:
        self._session = files.session
        self._peers = files.session.peers
        self._maps = files.maps
        self._reader = files.maps.reader
        self._locks = files.locks

    async def read(self, handle: Handle, offset_bytes: int, length_bytes: int) -> Buffer:
        """Return up to `length_bytes`; fewer only at the end of the file.

        The answer may be a view that is valid only until the caller's next await: copy it to keep
        it. Raises DataLossError (EIO) when the bytes cannot be rebuilt.
        """
        check_open_for_reading(handle)
        state = handle.state
        if state.kernel_pages is None or not state.leases.can_write:  # else a recall waits for this read
            await state.gate.wait_map_recalls(RECALLED_WAIT_S)
        await self._maps.ensure(state, offset_bytes // state.stripe_size_bytes)
        if length_bytes == 0 or offset_bytes >= state.size_bytes:
            return b""
        failures: list[float] = []
        while True:
            try:
                return await self._read_range(handle, offset_bytes, length_bytes)
            except DataLossError as error:
                lacks_chunks = isinstance(error.__cause__, TooFewChunksError)
                if not (
                    lacks_chunks and await self._session.outage.pause_for_disks(error.__cause__, failures)
                ):
                    raise
                self._session.owner.check_heard()

    async def _read_range(self, handle: Handle, offset_bytes: int, length_bytes: int) -> Buffer:
        """Read a range that began within the file a moment ago."""
        state = handle.state
        read = partial(self._read_parts, handle, offset_bytes, length_bytes)
        refused = False
        for attempt in range(READ_TRIES):
            if refused:
                await trio.sleep(REFUSED_PAUSES_S[attempt])
                state.leases.read_ended()  # so that the map is fetched again, with capabilities of now
            entered, known = state.gate.enter_read(state.map_version), self._peers.disk_paths
            try:
                out = await read(tries=OPTIMISTIC_TRIES)
                if out is None:  # writers keep changing the range: hold the lock
                    # Do not count as a reader here: a recall waits for readers, and the lock's holder may
                    # wait for the recall.
                    state.gate.leave_read(entered)
                    try:
                        await state.gate.lock.acquire()
                    finally:
                        entered = state.gate.enter_read(state.map_version)
                    try:
                        out = await read(tries=LOCKED_TRIES)
                    finally:
                        state.gate.lock.release()
                if out is None:
                    raise UnavailableError.at(
                        state.inode, "its stripes are replaced faster than they can be read"
                    )
                left_bytes = max(0, state.size_bytes - offset_bytes)
                if len(out) > left_bytes:  # the file was truncated meanwhile
                    out = out[:left_bytes]
            except TooFewChunksError as error:
                refused = isinstance(error, ChunksRefusedError)
                # Another client may have replaced the stripes and their chunks are collected.
                if attempt == READ_TRIES - 1 or not (refused or await self._map_moved(state, entered, known)):
                    raise DataLossError.at(state.inode, error.message) from error
            else:
                self._locks.check(handle)
                return out
            finally:
                state.gate.leave_read(entered)
        raise AssertionError("unreachable")

    async def _read_parts(
        self, handle: Handle, offset_bytes: int, length_bytes: int, *, tries: int
    ) -> Buffer | None:
        """Return the range up to the end of the file; None if the file changed too often meanwhile."""
        state, out = handle.state, bytearray()
        for part in split_range(offset_bytes, length_bytes, state.stripe_size_bytes):
            answer = await self._reader.read_part(state, part, handle.pattern, self._maps.ensure, tries=tries)
            if answer is None:
                return None
            is_last = len(out) + len(answer) >= min(length_bytes, state.size_bytes - offset_bytes)
            if is_last and not out:
                return answer
            out += answer
            if is_last or len(answer) < part.length_bytes:
                break
        return out

    async def _map_moved(self, state: InodeState, entered: int, known: Container[int]) -> bool:
        """Fetch the map again. True if another attempt to read may succeed.

        `known`: the cluster's disks when the read began. Another read may have learned of more since.
        """
        attempts = self._session.link.attempts
        if state.map_version != entered:
            return True
        disks = {disk for stripe in state.all_stripes() for disk in stripe.disks}
        unknown = {disk for disk in disks if disk not in known}
        if unknown:
            await self._peers.refresh()
            if any(map(self._peers.knows_disk, unknown)):  # they joined a moment ago
                return True
        before = {stripe.index: stripe.stripe_id for stripe in state.all_stripes()}
        state.leases.read_ended()
        await self._maps.ensure(state, 0)
        moved = before != {stripe.index: stripe.stripe_id for stripe in state.all_stripes()}
        # A new link to the master may mean that servers were restarted: their chunks may be back.
        return moved or self._session.link.attempts != attempts
