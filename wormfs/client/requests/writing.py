"""Writing to open files: bytes are taken into memory under the write lease, and committed later."""

import logging
import os
from typing import NoReturn

from wormfs.client.content.entries import Handle, check_heard, locked_for_writing
from wormfs.client.content.inode_gate import rest_may_follow
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.pieces import Buffer
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.options import ClientOptions
from wormfs.core.errors import BadHandleError, DataLossError, NotPermittedError, TooLargeError, WormError
from wormfs.core.limits import FILE_SIZE_MAX_BYTES
from wormfs.core.model.inode_flags import check_writable

log = logging.getLogger(__name__)

DIRTY_CHECKS = 64
"""Writers check for too many dirty data once per `dirty_bytes` / DIRTY_CHECKS written bytes, and not at
each write, because a check goes through all dirty stripes."""

_FLAGS_THAT_WAIT = os.O_SYNC | os.O_DSYNC | os.O_APPEND


def check_open_for_writing(handle: Handle) -> None:
    """Raise BadHandleError unless bytes may be written through a handle."""
    if not handle.open or not handle.writable:
        raise BadHandleError.about(handle.inode, "is not open for writing")


def _note_pages(state: InodeState, offset_bytes: int, length_bytes: int, *, written_back: bool) -> None:
    """Note that write(2) may have put pages into the kernel's cache. Raises DataLossError for stale pages."""
    pages = state.kernel_pages
    if pages is None:
        return
    if not written_back:
        pages.refilled = True
        pages.refill(offset_bytes, length_bytes)
        return
    pages.is_mapped = True
    if pages.refuses(offset_bytes, length_bytes):
        raise DataLossError.at(
            state.inode,
            "the write lease was lost while mapped pages were dirty, "
            "and the file has changed since; these pages are dropped",
        )


class WriteRequests:
    """The write operation."""

    def __init__(self, files: OpenFiles, options: ClientOptions) -> None:
        self._session = files.session
        self._maps = files.maps
        self._leases = files.leases
        self._writer = files.writer
        self._write_back = files.write_back
        self._locks = files.locks
        self._losses = files.losses
        self._reservations = files.reservations
        self._kernel = files.kernel
        self._check_bytes = options.dirty_bytes // DIRTY_CHECKS
        self._unchecked_bytes = 0  # written since the last check for too many dirty data

    async def write(self, handle: Handle, offset_bytes: int, data: Buffer, flags: int | None = None) -> int:
        """Take bytes; they are committed by flush, fsync, or when a stripe is full.

        `flags`: the open(2) flags that count for this write; None: those of the handle.
        """
        try:
            return await self._write(handle, offset_bytes, data, flags)
        except WormError as error:
            if flags == 0:  # the kernel does not write these pages again, and no program waits for the reply
                self._note_refused_pages(handle.state, error)
            elif error is handle.state.lost and self._kernel.is_heard() and not handle.flags & os.O_APPEND:
                self._losses.forget_dropped(handle.inode)  # for appends, see `_refuse_rest`
            if flags:  # the kernel has copied the bytes into its pages already
                await self._kernel.invalidate_written(handle.inode)
            raise

    def _note_refused_pages(self, state: InodeState, error: WormError) -> None:
        """Record the loss of mapped pages. One line in the log stands for all until the next report."""
        if not state.has_refused_pages:
            log.error("data is lost: mapped pages of inode %d were refused: %s", state.inode, error.message)
        state.has_refused_pages = True
        self._losses.add_dropped(state.inode)

    async def _write(self, handle: Handle, offset_bytes: int, data: Buffer, flags: int | None) -> int:
        check_open_for_writing(handle)
        if offset_bytes + len(data) > FILE_SIZE_MAX_BYTES:
            raise TooLargeError.at(handle.inode, "a write past the largest file size")
        if len(data) == 0:
            return 0
        self._unchecked_bytes += len(data)
        if self._unchecked_bytes >= self._check_bytes and not handle.state.gate.append_rest.expected:
            self._unchecked_bytes = 0
            await self._write_back.make_space(handle.state)
        if flags is None:
            flags = handle.flags
        synced = bool(flags & (os.O_SYNC | os.O_DSYNC))
        if flags & os.O_APPEND:
            needs_sync = await self._append(handle, offset_bytes, data, synced)
        else:
            async with locked_for_writing(handle.state):
                await self.ready_to_take(handle.state, offset_bytes, data)
                check_open_for_writing(handle)  # may be closed by now if the program was killed
                self._locks.check(handle)
                _note_pages(handle.state, offset_bytes, len(data), written_back=not flags)
                needs_sync = await self._take(handle.state, offset_bytes, data, synced)
        if needs_sync:  # without the lock: the master may have to recall the lease, and replace a stripe
            await self._session.sync(handle.inode)
        return len(data)

    def known_write(self, handle: Handle, offset_bytes: int, data: Buffer, flags: int) -> bool:
        """Take bytes to be written, if `write` would neither wait nor fail. False: call `write`.

        `data` is not used after this call. `flags`: the open(2) flags that count for this write.
        """
        state, gate = handle.state, handle.state.gate
        if flags & _FLAGS_THAT_WAIT or not handle.open or not handle.writable or state.attributes.flags:
            return False
        if gate.lock.locked() or gate.returning is not None or not state.leases.can_write:
            return False
        if state.kernel_pages is not None and not state.kernel_pages.is_settled:
            return False
        if not self._maps.trusted(state) or not state.has_map(offset_bytes // state.stripe_size_bytes):
            return False
        if offset_bytes + len(data) > FILE_SIZE_MAX_BYTES or self._locks.has_lost(handle):
            return False
        if self._reservations.are_needed and not self._reservations.cover(state, offset_bytes + len(data)):
            return False
        unchecked_bytes = self._unchecked_bytes + len(data)
        if unchecked_bytes >= self._check_bytes:
            if not self._write_back.has_space():
                return False
            unchecked_bytes = 0
        if not self._writer.write_at_once(state, offset_bytes, data):
            return False
        self._unchecked_bytes = unchecked_bytes
        return True

    async def _append(self, handle: Handle, kernel_offset_bytes: int, data: Buffer, synced: bool) -> bool:
        """Append bytes at the file's end, which the kernel may expect elsewhere. Returns as `_take`."""
        state = handle.state
        due_bytes = state.gate.append_rest.unleased_offset_bytes
        has_rest = rest_may_follow(kernel_offset_bytes, len(data))
        async with locked_for_writing(state, handle, kernel_offset_bytes):
            try:
                end_bytes = await self.ready_to_take(state, -1, data)
                check_open_for_writing(handle)
                self._locks.check(handle)
                _note_pages(state, kernel_offset_bytes, len(data), written_back=False)
                if due_bytes not in (0, end_bytes):
                    self._refuse_rest(state)
                if has_rest:
                    state.keep_rest(end_bytes + len(data))
                needs_sync = await self._take(state, end_bytes, data, synced, appends=True)
                if not has_rest:
                    state.keep_rest(0)
                if end_bytes != kernel_offset_bytes:
                    # The kernel's pages have the bytes at the wrong offset: drop these pages before the
                    # reply. A later invalidation would drop newer attributes, too, and a read would end at
                    # the old size.
                    await self._kernel.invalidate_written(state.inode)
            except BaseException:
                state.end_append()
                raise
            is_writing = self._kernel.watch_writer() if has_rest else bool
            state.gate.append_rest.taken(handle, kernel_offset_bytes, len(data), is_writing)
        return needs_sync

    def _refuse_rest(self, state: InodeState) -> NoReturn:
        """Fail the rest of an append. write(2) only returns a short count, so close reports it, too."""
        error = DataLossError.at(
            state.inode,
            "an append is incomplete: the mount's process ended in the middle of it, "
            "and another mount changed the file before the takeover",
        )
        log.error("data is lost: %s", error.message)
        self._leases.note_lost(state, error)
        raise error

    async def ready_to_take(self, state: InodeState, offset_bytes: int, data: Buffer) -> int:
        """Get the write lease, and the map for the range. Returns the offset; -1 stands for the file's end.

        The lock is held. There is no await after the last check of the lease: bytes taken without a lease
        could overwrite newer bytes of others. So could bytes of a killed program (CallerGoneError).
        Raises QuotaError if the file may not grow so far, and NotPermittedError if its flags forbid the
        write. They may have been set since the file was opened or mapped.
        """
        while True:
            try:
                await self._leases.ensure(state)
                start = state.size_bytes if offset_bytes < 0 else offset_bytes
                check_writable(state.inode, state.attributes.flags, appends=start >= state.size_bytes)
            except NotPermittedError:
                self._leases.drop_pages(state)  # those of a mapping hold the refused bytes
                raise
            for at in (start, start + len(data) - 1):
                await self._maps.ensure(state, at // state.stripe_size_bytes)
            moved = offset_bytes < 0 and state.size_bytes != start
            if state.leases.can_write and self._maps.trusted(state) and not moved:
                check_heard(self._kernel)
                if self._reservations.cover(state, start + len(data)):
                    return start
                await self._reservations.ask(state, start + len(data))

    async def _take(
        self, state: InodeState, offset_bytes: int, data: Buffer, synced: bool, *, appends: bool = False
    ) -> bool:
        """Take bytes, and commit them if `synced`; the lock and the write lease are held.

        Returns True if the commit is not durable yet.
        """
        state.taking_bytes = offset_bytes + len(data)
        try:
            await self._writer.write(state, offset_bytes, data, appends=appends)
        finally:
            state.taking_bytes = 0
        return synced and not await self._leases.flush_durably(state)
