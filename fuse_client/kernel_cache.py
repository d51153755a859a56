"""Removes names, attributes and pages from the kernel's cache: the `KernelCache` of a mount.

Invalidations run in threads, because they may block on a lock of the kernel. The kernel may hold that lock
until this process answers a request. That request may wait for another mount, which may wait for this
invalidation. So nobody waits for an invalidation without a time limit.

- Names: the kernel needs the directory's lock to drop a name. If a request of this mount holds that lock, or
  if the lock is not free soon, programs wait at the directory until the name is dropped (stale_names.py).
- Pages: the kernel drops the attributes first, at once. So it asks for attributes before its next read(2),
  and drops the pages itself if the modification time changed (FUSE_AUTO_INVAL_DATA, on by default). Nobody
  needs to wait for an invalidation that the lock of a page blocks. But the invalidation must have begun:
  until then the kernel trusts its cache. A busy machine starts threads late.
"""

import logging
import threading
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from pathlib import Path

import trio

from fuse_client import interrupts, native, threads
from fuse_client.kernel_tables import KernelTables
from fuse_client.notify import KernelNotifier, can_expire
from fuse_client.stale_names import Invalidation
from fuse_client.threads import is_blocked
from fuse_client.used_inodes import UsedInodes
from wormfs.client.content.entries import WHOLE_FILE
from wormfs.rpc.v1.metadata_pb2 import WantedDirectory
from wormfs.system.mounts import write_back_pages

_log = logging.getLogger(__name__)
_LOCKED_WAIT_S = 0.1
_LOCKED_LOOK_S = 0.001
_HELD_PAGES_WAIT_S = 0.005  # a request here locks them: it may end soon, or wait for this recall
_PAGES_WAIT_S = 2.0  # no request of this mount locks the pages: they may have to be written back first
_BEGUN_LOOK_S = 0.0003  # about the time until a thread is blocked on a page
_THREADS = 64
_PAGE_THREADS = 256  # each read that waits for a lease may block one of them
# The kernel may not know an inode yet although the reply with the inode was sent: the program that asked must
# run first. So an invalidation is repeated after these pauses, 0.25 s in all.
_UNKNOWN_PAUSES_S = tuple(0.002 * 2**count for count in range(7))

_EXPIRE_S = 0.5
"""A directory may be locked for long. Then all are kept."""


_RETURNED_TICKS = 3
"""The kernel needs far less processor time than this to send the next piece."""


def _notified(notify: Callable[[], bool]) -> bool:
    """Send an invalidation. False if the kernel does not know the inode."""
    try:
        return notify()
    except OSError:
        _log.exception("the kernel refused an invalidation")
        return True


class MountKernelCache:
    """Drops what a lease allowed the kernel to keep. Nothing is cached before `attach`."""

    one_change_at_a_time = True  # the kernel holds a directory's lock from request to answer
    has_kernel = True
    can_expire = can_expire()

    def __init__(self, tables: KernelTables, point: Path) -> None:
        """`point`: the mount point."""
        self._tables = tables
        self._point = point
        self._notifier: KernelNotifier | None = None
        self._threads = trio.CapacityLimiter(_THREADS)
        self._page_threads = trio.CapacityLimiter(_PAGE_THREADS)
        self._size_threads = trio.CapacityLimiter(_THREADS)  # they may wait for those of a recall
        tables.drop_attributes = self.drop_attributes
        self._used = UsedInodes(tables.lookups, point, self._threads)

    def attach(self, notifier: KernelNotifier | None) -> None:
        """The kernel is connected. None: the mount has ended, and the kernel has dropped its cache."""
        before, self._notifier = self._notifier, notifier
        self._tables.copies.notifier = notifier
        limiters = (self._threads, self._page_threads, self._size_threads, self._tables.copies.threads)
        if before is not None and not any(each.borrowed_tokens for each in limiters):
            before.close()

    def note_max_background(self, count: int) -> None:
        """Learn the connection's limit, once it is set; 0 if it is unknown."""
        copies = self._tables.copies
        copies.max_background = count or copies.max_background

    def has_inode(self, inode: int) -> bool:
        """Ask the kernel whether it has an inode. This drops the inode's attributes."""
        notifier = self._notifier
        return notifier is not None and _notified(partial(notifier.invalidate_inode, inode, data=False))

    def is_heard(self) -> bool:
        """Whether the program whose request the current task handles still waits for the reply."""
        return interrupts.is_heard()

    def watch_writer(self) -> Callable[[], bool]:
        """As KernelCache."""
        return WriterWatch(interrupts.caller_thread()).is_writing

    def idle_until(self) -> int | None:
        """The FUSE device, if the current task handles the kernel's only request."""
        return native.requests.descriptor() if interrupts.is_alone() else None

    def drop_attributes(self, inode: int) -> None:
        """Drop an inode's attributes at once. Unlike other invalidations, this one cannot block on a lock."""
        if self._notifier is not None:
            self._notifier.invalidate_inode(inode, data=False)

    def invalidate_attributes(self, inode: int) -> bool:
        """As QuickKernelCache."""
        notify = self._prepare(inode, data=False)
        return notify is None or _notified(notify)

    def _prepare(self, inode: int, *, data: bool) -> Callable[[], bool] | None:
        """Mark an inode as stale in open listings. Returns its invalidation, if the kernel needs one."""
        for listing in self._tables.listings.with_pages():
            listing.note((inode,))
        self._tables.acls.dropped(inode)
        if self._notifier is None or inode not in self._tables.lookups:
            return None
        self._tables.invalidated.add(inode)
        return partial(self._notifier.invalidate_inode, inode, data=data)

    async def invalidate_inode(self, inode: int, data: bool) -> None:
        """Drop attributes, and pages if `data`. Returns when done, or when waiting longer gains nothing."""
        notify = self._prepare(inode, data=data)
        if notify is None:
            return
        for pause_s in _UNKNOWN_PAUSES_S:
            # Only pages can block an invalidation.
            is_known = (
                await self._begin(notify, partial(self._patience, inode)) if data else _notified(notify)
            )
            if is_known is not False:
                return
            await trio.sleep(pause_s)
            if inode not in self._tables.lookups:  # the kernel has forgotten the inode
                return

    async def write_pages(self, inode: int, ranges: Sequence[tuple[int, int]] = WHOLE_FILE) -> None:
        """Write back pages that programs changed through mmap, and drop all pages in these ranges."""
        notifier = self._notifier
        if notifier is None or inode not in self._tables.lookups:
            return

        def run() -> None:
            for start, end in ranges:
                notifier.invalidate_range(inode, start, end - start)

        try:
            await trio.to_thread.run_sync(run, abandon_on_cancel=True, limiter=self._page_threads)
        except OSError:
            _log.exception("the kernel refused an invalidation")

    async def wait_for_copies(self, inode: int) -> bool:
        """As KernelCache."""
        return await self._tables.copies.wait(inode)

    async def write_all_pages(self) -> None:
        """Write back the changed pages of all files. Raises OSError."""
        if len(self._tables.files):  # a mapping keeps its file open; opening the root may wait
            await trio.to_thread.run_sync(write_back_pages, self._point, abandon_on_cancel=True)
        await self._tables.copies.wait_all()

    async def invalidate_written(self, inode: int) -> None:
        """As `invalidate_inode`, from within a WRITE of the inode: returns once it is done or surely begun.

        An invalidation also drops attributes that the kernel requested before it began. So it must begin
        before the reply to the WRITE: else it could drop the attributes that the next reader needs. It may
        wait for the pages that this WRITE keeps locked: that does no harm.
        """
        notifier = self._notifier
        if notifier is None or inode not in self._tables.lookups:
            return
        await self._begin(partial(notifier.invalidate_inode, inode, data=True), trio.lowlevel.checkpoint)

    async def _patience(self, inode: int) -> None:
        """Return when the caller should stop waiting for an invalidation of the inode's pages."""
        with trio.move_on_after(_PAGES_WAIT_S):
            await self._tables.pages.wait_held(inode)
            await trio.sleep(_HELD_PAGES_WAIT_S)
            return
        _log.info("inode %d: the wait for the kernel to drop its pages timed out", inode)

    async def _begin(
        self, notify: Callable[[], bool], patience: Callable[[], Awaitable[None]]
    ) -> bool | None:
        """Run `notify` in a thread and return its result; None if it is still blocked after `patience`."""
        thread_ids: list[int] = []
        result: bool | None = None

        def run() -> bool:
            thread_ids.append(threading.get_native_id())
            return _notified(notify)

        async def leave_when_blocked(scope: trio.CancelScope) -> None:
            await patience()
            while not (thread_ids and is_blocked(thread_ids[0])):  # noqa: ASYNC110 - the kernel has no event
                await trio.sleep(_BEGUN_LOOK_S)
            scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(leave_when_blocked, nursery.cancel_scope)
            result = await trio.to_thread.run_sync(run, abandon_on_cancel=True, limiter=self._threads)
            nursery.cancel_scope.cancel()
        return result

    def store(self, inode: int, content: bytes) -> bool:
        """Store a whole file in the kernel's page cache, which has no page of it yet. False if it failed."""
        if self._notifier is None:
            return False
        try:
            return self._notifier.store(inode, content)
        except OSError as error:
            _log.info("the kernel did not take the content of inode %d: %s", inode, error.strerror)
            return False

    async def extend(self, inode: int, size_bytes: Callable[[], int], *, drop_pages: bool) -> None:
        """Raise the kernel's size of a file, if it is smaller. No recall may wait for this.

        `size_bytes` is called at the last moment, in a thread.
        """
        notifier = self._notifier
        if notifier is None:
            return

        def run() -> None:
            if drop_pages:
                notifier.invalidate_inode(inode, data=True)
            if wanted_bytes := size_bytes():
                notifier.extend(inode, wanted_bytes)

        try:
            await trio.to_thread.run_sync(run, abandon_on_cancel=True, limiter=self._size_threads)
        except OSError:
            _log.exception("the kernel did not take the size of inode %d", inode)

    async def invalidate_entry(self, parent: int, name: bytes) -> None:
        """Drop a name of a directory. No path that a program resolves afterwards uses the old entry."""
        tables = self._tables
        for listing in tables.listings.with_pages():
            if listing.inode == parent:
                listing.note((), (name,))
        notifier = self._notifier
        if notifier is None or parent not in tables.lookups:
            return
        invalidation = Invalidation()
        # A system task, because the invalidation may outlast the recall.
        trio.lowlevel.spawn_system_task(self._drop_name, notifier, parent, name, invalidation)
        with trio.move_on_after(_LOCKED_WAIT_S):
            while not (invalidation.done.is_set() or parent in tables.directories):
                with trio.move_on_after(_LOCKED_LOOK_S):
                    await invalidation.done.wait()
        if not invalidation.done.is_set():
            tables.stale_names.add(parent, invalidation)
            self.drop_attributes(parent)

    async def _drop_name(
        self, notifier: KernelNotifier, parent: int, name: bytes, invalidation: Invalidation
    ) -> None:
        def run() -> None:
            invalidation.thread = threading.get_native_id()
            notifier.invalidate_entry(parent, name)

        try:
            if notifier is self._notifier:  # else its descriptor is closed
                await trio.to_thread.run_sync(run, abandon_on_cancel=True, limiter=self._threads)
        except Exception:  # an error of a system task would end the mount
            _log.exception("the kernel refused an invalidation")
        finally:
            self._tables.stale_names.finish(parent, invalidation)

    async def expire(self, directories: Sequence[WantedDirectory]) -> Sequence[int]:
        """Make the kernel ask again for these names and attributes. Returns the inodes that stay cached."""
        if self._notifier is None:
            return ()
        return await expire(self._tables, self._notifier, directories, self._threads)

    def may_cache_old_entry(self, parent: int, name: bytes) -> bool:
        """Whether the kernel may still have an entry for a name that another mount has just created.

        The kernel caches no missing names. But it drops a name that this mount removed only after the reply.
        """
        return (parent, name) in self._tables.last_changed.get(parent, ())

    def may_cache_names_of(self, parent: int, inodes: Iterable[int]) -> bool:
        """Whether the kernel knows one of the inodes, or a request or an open listing may tell it of one."""
        tables = self._tables
        if parent in tables.directories or tables.listings.has_inode(parent):
            return True
        return any(inode in tables.lookups for inode in inodes)

    async def find_used(self, inodes: Sequence[int]) -> Sequence[int]:
        """Return the nameless inodes that programs may still use. Makes the kernel forget the others."""
        return () if self._notifier is None else await self._used.find(self._notifier, inodes)


async def expire(
    tables: KernelTables,
    notifier: KernelNotifier,
    directories: Sequence[WantedDirectory],
    threads: trio.CapacityLimiter,
) -> list[int]:
    """Expire whole directories that another mount takes over, as KernelCache.expire.

    Nothing has changed yet, so the mount may keep any directory: the other mount then goes on without the
    lease.
    """
    kept: list[int] = []
    cached: list[tuple[int, list[tuple[bytes, int]]]] = []
    for each in directories:
        inodes = [each.inode, *each.inodes]
        # The kernel takes no lock to revalidate a name: a reply that it has not seen yet would renew it.
        if each.inode in tables.directories or tables.recent_lookups.has_any(each.inodes):
            kept += inodes
            continue
        for listing in tables.listings.with_pages():
            listing.note(inodes, each.names if listing.inode == each.inode else ())
        tables.acls.expired(inodes)
        entries = zip(each.names, each.inodes, strict=True)
        cached.append((each.inode, [entry for entry in entries if entry[1] in tables.lookups]))

    def run() -> None:
        for directory, entries in cached:
            for name, inode in entries:
                notifier.expire_entry(directory, name)
                notifier.invalidate_inode(inode, data=False)
            notifier.invalidate_inode(directory, data=False)

    try:
        with trio.move_on_after(_EXPIRE_S):
            await trio.to_thread.run_sync(run, abandon_on_cancel=True, limiter=threads)
            return kept
    except OSError:
        _log.exception("the kernel refused an invalidation")
    return [inode for each in directories for inode in (each.inode, *each.inodes)]


class WriterWatch:
    """Tells a program that is held up between two pieces of a write(2) from one whose call has returned.

    It watches the thread that has sent the WRITE; 0 stands for a hidden one.
    """

    def __init__(self, thread: int) -> None:
        self._thread = thread
        self._first_ticks: int | None = None

    def is_writing(self) -> bool:
        """False if the thread has ended, computes, or sleeps for something else than this mount."""
        if not self._thread:
            threads.note_hidden("other mounts wait longer for the end of an append")
            return True
        if not (fields := threads.stat_fields(self._thread)):
            return False
        state, ticks = fields[0], int(fields[11]) + int(fields[12])  # utime and stime
        if self._first_ticks is None:
            self._first_ticks = ticks
        if ticks >= self._first_ticks + _RETURNED_TICKS:
            return False
        # In this order: a thread queues its request before it sleeps.
        return state in (b"R", b"D") or interrupts.may_have_write(self._thread)
