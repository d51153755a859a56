"""Keeps shared mappings coherent: the kernel has pages of a mappable file only under its write lease.

The kernel tells a mount neither of mmap nor of a store into a mapped page, and it writes back whole pages. If
two kernels had the same page, one would overwrite the other's bytes. A writable shared mapping needs a handle
that is open for reading and writing. So while a file has such a handle:

- a read that fills the page cache takes the write lease first;
- before the write lease is returned, the kernel writes back and drops all pages.

Reads that arrive meanwhile wait for the next lease. They keep their empty pages locked, so the invalidation
must leave these out, and it starts again when one more read waits.

Mounts that only read(2) such a file would take the lease from each other all the time. So after a few
takeovers they read under read leases, unless there was a sign of a mapping, or a program has an exclusive
lock. A later store into such a *shared* page is not seen elsewhere until the kernel writes it back.

A lease can also end while the kernel has pages, as with shared pages, or when the mount is cut off. These
*leftovers* are dropped in the background, before any read is served. Like other dirty data they are written
only if no other mount has changed the file; else msync or close reports EIO.
"""

import logging
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial

import trio

from wormfs.client.content.entries import Handle, KernelCache, locked_for_writing
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.kernel_pages import KernelPages, LatePages
from wormfs.client.leases.file_locks import FileLocks
from wormfs.client.leases.write_leases import WriteLeases
from wormfs.core.errors import DataLossError, DeadlineError, UnavailableError, WormError
from wormfs.core.limits import RECALL_LIMIT_S

log = logging.getLogger(__name__)

TAKEOVERS = 3
"""After so many, a file without a sign of a mapping is read under a read lease."""
USE_S = 0.002
"""Programs get this long to use new pages before a recall drops them. Else two mounts could take the lease
from each other for ever, without any progress."""
TURN_S = 0.05
"""A recall waits at most this long while programs keep reading new pages."""
FILL_S = 2.0
"""The same for the first of these reads, which may have to wait for disks."""
DROP_S = RECALL_LIMIT_S / 2
"""Pages that the kernel has not dropped in this time become leftovers: the recall must be answered."""
LATE_POLL_S = 1.0


class PageLeases:
    """Ties the kernel's pages of mappable files to their write leases."""

    def __init__(
        self,
        leases: WriteLeases,
        locks: FileLocks,
        kernel: KernelCache,
        nursery: trio.Nursery,
        *,
        deadline_s: float,
    ) -> None:
        self._leases = leases
        self._locks = locks
        self._kernel = kernel
        self._nursery = nursery
        self._deadline_s = deadline_s
        self._cleaning: dict[KernelPages, InodeState] = {}

    def opened(self, handle: Handle) -> bool:
        """The kernel gets a new handle. Returns whether it may keep the pages that it has of the file."""
        if handle.flags & os.O_ACCMODE != os.O_RDWR:
            return handle.keep_cache
        state = handle.state
        if state.kernel_pages is None:
            state.kernel_pages = KernelPages(partial(self._start_cleaning, state))
        state.kernel_pages.add(handle)
        return handle.keep_cache and state.leases.can_write and not state.leases.recalls

    def may_fill(self, handle: Handle) -> bool:
        """Whether the kernel may get pages of the file now. False: read within `filling`."""
        state = handle.state
        pages = state.kernel_pages
        if pages is None:
            return True
        if state.leases.can_write and not (state.leases.recalls or pages.leftovers or pages.late):
            return True
        return not pages.may_be_mapped

    @asynccontextmanager
    async def filling(
        self,
        handle: Handle,
        offset_bytes: int,
        length_bytes: int,
        flags: int,
        maps_file: Callable[[], Awaitable[bool]],
    ) -> AsyncIterator[None]:
        """A block that reads pages for the kernel. `flags`: the open(2) flags that count for the read.

        `maps_file`: whether the program may read through a mapping.
        """
        state, pages = handle.state, handle.state.kernel_pages
        assert pages is not None  # else `may_fill`
        if flags & os.O_DIRECT:
            # Only page faults fill the cache through such a handle. Other reads lock no pages, and their
            # range may have dirty ones, which an invalidation must not leave out.
            await _look_for_mapping(pages, maps_file)
            if not self._may_share(state, pages):
                async with locked_for_writing(state):
                    await self._take_over(state, pages)
            pages.refilled = True
        else:
            with pages.waiting(offset_bytes, length_bytes):
                await _look_for_mapping(pages, maps_file)
                await self._wait_for_lease(state, pages)
        is_shared = not state.leases.can_write
        pages.shared |= is_shared
        pages.refill(offset_bytes, length_bytes)
        pages.fills += 1
        try:
            yield
        finally:
            pages.shared |= is_shared and not state.leases.can_write  # a recall may have come meanwhile
            pages.fills -= 1
            pages.filled_s = trio.current_time()

    async def _wait_for_lease(self, state: InodeState, pages: KernelPages) -> None:
        while True:
            await self._wait_dropped(state, pages)
            if self._may_share(state, pages):
                return
            async with locked_for_writing(state):
                if not (pages.returns or pages.leftovers):
                    await self._take_over(state, pages)
                if not (pages.returns or pages.leftovers):
                    return

    def _may_share(self, state: InodeState, pages: KernelPages) -> bool:
        if pages.is_mapped or pages.takeovers < TAKEOVERS or state.leases.can_write:
            return False
        return not self._locks.has_exclusive(state.inode)

    def has_unleased(self, handle: Handle) -> bool:
        """Whether the kernel may have mappable pages of the file that no write lease covers."""
        pages = handle.state.kernel_pages
        return pages is not None and bool(pages.shared or pages.leftovers)

    async def locked(self, handle: Handle) -> None:
        """A program got an exclusive lock, under which it may store into pages that are shared now."""
        state, pages = handle.state, handle.state.kernel_pages
        if pages is not None and self.has_unleased(handle):
            with suppress(UnavailableError):  # the pages become leftovers
                await self._wait_for_lease(state, pages)

    async def _take_over(self, state: InodeState, pages: KernelPages) -> None:
        pages.takeovers += not state.leases.can_write
        try:
            try:
                await self._leases.ensure(state)
            except DataLossError:  # dirty bytes were dropped; the next fsync or close reports that
                await self._leases.ensure(state)
        except UnavailableError:
            raise
        except WormError as error:  # the pages cannot be written back either, so they overwrite nothing
            log.debug("inode %d is read without its write lease: %s", state.inode, error.message)

    async def _wait_dropped(self, state: InodeState, pages: KernelPages) -> None:
        with trio.move_on_after(self._deadline_s):
            while pages.returns or pages.leftovers:
                await pages.next_change().wait()
            return
        raise DeadlineError.at(state.inode, "the kernel's changed pages cannot be written back")

    async def give_back(self, state: InodeState) -> bool:
        """Flush mapped pages and all bytes, and end the write lease. True if the kernel has no page left."""
        pages = state.kernel_pages
        if pages is None or not pages.may_be_mapped:
            await self._leases.give_back(state)
            return False
        async with state.gate.lock:  # a read that has just got the lease goes first
            pass
        await _wait_until_used(pages)
        pages.returns += 1
        try:
            if state.leases.can_write:
                pages.dropped = pages.refilled = False
                with trio.move_on_after(DROP_S):
                    await self._drop(state, pages)
                    pages.dropped = True
                pages.is_overdue = not pages.dropped or pages.late is not None
            await self._leases.give_back(state)
            return pages.dropped and not pages.leftovers
        finally:
            pages.returns -= 1
            pages.dropped = False
            pages.wake()

    async def write_back(self, state: InodeState) -> None:
        """Have the kernel write back what programs have stored into mapped pages."""
        pages = state.kernel_pages
        if pages is not None and pages.may_be_mapped:
            await self._invalidate(state.inode, pages)
            await self._kernel.wait_for_copies(state.inode)

    def with_leftovers(self) -> list[InodeState]:
        """The files for which `wait_for_leftovers` would wait."""
        return list(self._cleaning.values())

    async def wait_for_leftovers(self, state: InodeState) -> None:
        """Wait until the pages of a lease that has ended are written back, or refused."""
        pages = state.kernel_pages
        if pages is not None and pages.leftovers:
            await self._wait_dropped(state, pages)

    def _start_cleaning(self, state: InodeState, pages: KernelPages) -> None:
        self._cleaning[pages] = state
        self._nursery.start_soon(self._clean, state, pages)

    async def _clean(self, state: InodeState, pages: KernelPages) -> None:
        while leftovers := pages.leftovers:
            await self._drop(state, pages)
            pages.leftovers -= leftovers
        del self._cleaning[pages]
        pages.stale = False
        state.keep_lease()
        pages.wake()

    async def _drop(self, state: InodeState, pages: KernelPages) -> None:
        """Take all pages from the kernel. Those that it still writes back afterwards are known as late."""
        with pages.dropping() as late:
            await self._invalidate(state.inode, pages)
            has_all = await self._kernel.wait_for_copies(state.inode)
        if has_all:
            pages.late = None
        else:
            self._nursery.start_soon(self._outwait, state, pages, late)

    async def _outwait(self, state: InodeState, pages: KernelPages, late: LatePages) -> None:
        while pages.late is late:
            await trio.sleep(LATE_POLL_S)
            if pages.late is late:
                has_all = not pages.may_be_mapped or await self._kernel.wait_for_copies(state.inode)
                if has_all and pages.late is late:
                    pages.late = None
                    state.keep_lease()

    async def _invalidate(self, inode: int, pages: KernelPages) -> None:
        """Make the kernel write back and drop all pages, except those of waiting reads."""
        is_done = False
        while not is_done:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_cancel_at, pages.next_change(), nursery.cancel_scope)
                await self._kernel.write_pages(inode, pages.unlocked_ranges())
                is_done = True
                nursery.cancel_scope.cancel()


async def _look_for_mapping(pages: KernelPages, maps_file: Callable[[], Awaitable[bool]]) -> None:
    if not pages.is_mapped and await maps_file():
        pages.is_mapped = True


async def _wait_until_used(pages: KernelPages) -> None:
    """Give programs time to use the pages for which they waited."""
    began_s = trio.current_time()
    with trio.move_on_after(FILL_S):
        while pages.fills or trio.current_time() < pages.filled_s + USE_S:
            is_last = pages.filled_s > began_s and trio.current_time() > began_s + TURN_S
            await trio.sleep(USE_S)
            if is_last:
                return


async def _cancel_at(event: trio.Event, scope: trio.CancelScope) -> None:
    await event.wait()
    scope.cancel()
