"""Answers requests from the client's caches, without a request to the master and without waiting.

Each `known_...` method is synchronous and returns None if the master must be asked: then call the
asynchronous method for the same purpose. When a program goes through a directory in order (scans.py detects
this), the next entries are fetched ahead, so that these methods can answer.
"""

import os
from collections.abc import Iterable
from contextlib import suppress

import trio

from wormfs.client.caches.caches import Caches
from wormfs.client.caches.fetched_ahead import Fetched, FetchedPage
from wormfs.client.caches.next_files import NextFiles
from wormfs.client.caches.scans import CONTENT_BYTES, NAMES_MAX, FetchPlan
from wormfs.client.content.entries import Entry, Handle, held_entry
from wormfs.client.content.inode_state import InodeState
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.leases.open_inodes import only_appends
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NotFoundError, WormError
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, NAME_MAX_BYTES
from wormfs.core.model.mirrors import SET_ASIDE_LINK
from wormfs.core.model.records import InlineRange
from wormfs.core.model.snapshot_inodes import BY_TIME_NAME, LIST_NAME
from wormfs.core.namespace.changes import check_name
from wormfs.core.namespace.xattrs import inline_values
from wormfs.metadata.state.convert import attributes_message
from wormfs.rpc import methods
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2

DOTS = (b".", b"..")
_UNLISTED = frozenset((*DOTS, LIST_NAME, BY_TIME_NAME, SET_ASIDE_LINK))
PAGE_WAIT_S = 0.25
"""How long to wait for a requested page. The master may delay it until other sessions answer recalls."""
OPEN_LEFT_S = 1.0
"""The master must learn of an open before the read lease expires: no open begins with less time left."""


class KnownAnswers:
    """The synchronous fast path of lookups, attributes and opens."""

    def __init__(
        self, files: OpenFiles, caches: Caches, nursery: trio.Nursery, options: ClientOptions
    ) -> None:
        self._session = files.session
        self._inodes = files.inodes
        self._states = files.inodes.states
        self._trusted_s = files.maps.trusted_s
        self._decrypted = files.maps.decrypted
        self._directories = caches.directories
        self._ahead = caches.ahead
        self._holdings = caches.holdings
        self._place = caches.place
        self._scans = caches.scans
        self._sweeps = caches.sweeps
        self._locks = files.locks
        self._kernel = files.kernel
        self._reservations = files.reservations
        self._nursery = nursery
        reader = files.maps.reader
        self._next_files = NextFiles(reader.stripes.packs, reader.segments.expect, options.ahead_bytes // 2)

    # --- answers ----------------------------------------------------------------------------------

    def known_missing(self, parent: int, name: bytes) -> bool:
        """Whether a directory certainly has no such name, although it could have."""
        held = self._holdings.directory(parent)
        if held is None or not held.knows(name):
            is_missing = self._directories.lacks(parent, name)
        else:
            is_missing = name not in held.names and self._session.lease_left_s() > 0
        return is_missing and name not in _UNLISTED and len(name) <= NAME_MAX_BYTES

    def known_entry(self, parent: int, name: bytes) -> Entry | None:
        """Find a name in a directory. Raises NotFoundError if the name certainly does not exist."""
        if name in DOTS:
            return None
        held = self._holdings.directory(parent)
        if held is not None and self._holdings.row(inode := held.names.get(name, 0)) is not None:
            return self.known_attributes(inode)
        if self.known_missing(parent, name):
            check_name(name)
            raise NotFoundError(f"no entry {name!r} in directory {parent}")
        found = self._ahead.by_name(parent, name)
        return None if found is None else self._answer(found)

    def known_attributes(self, inode: int) -> Entry | None:
        """An inode's attributes."""
        state = self._states.get(inode)
        if state is not None:
            return self.state_entry(state)
        row = self._holdings.row(inode)
        if row is not None and (left_s := self._session.lease_left_s()) > 0:
            return held_entry(row, left_s)
        known = self._directories.attributes(inode)
        if known is not None:
            return known
        found = self._ahead.by_inode(inode)
        return None if found is None else Entry(found.entry.attributes, self.cache_s(found.page))

    def known_xattrs(self, inode: int) -> dict[bytes, bytes] | None:
        """All extended attributes of an inode, if it has none but ACLs and file capabilities."""
        if inode in self._holdings.state.without_xattrs:
            row = self._holdings.row(inode)
            return inline_values(row) if row is not None and self._session.lease_left_s() > 0 else None
        found = self._ahead.by_inode(inode) if self._kernel.has_kernel else None  # S3 sets them by keys
        return inline_values(found.entry.attributes) if found and found.entry.lacks_xattrs else None

    def cache_s(self, page: FetchedPage) -> float:
        """How long the kernel may cache what a page says."""
        return min(page.until_s - trio.current_time(), self._session.lease_left_s())

    def state_entry(self, state: InodeState) -> Entry | None:
        """The attributes of a file with a state."""
        left_s = 0.0 if state.leases.attributes_stale else self._trusted_s(state)
        return Entry(state.local_attributes(), left_s) if left_s > 0 else None

    def _answer(self, found: Fetched) -> Entry | None:
        entry = self.known_attributes(found.entry.inode)
        if entry is not None:
            left_s = found.page.until_s - trio.current_time()
            if left_s < entry.cache_s:
                entry = Entry(entry.attributes, left_s)
            self._used(found)
        return entry

    def known_open(self, inode: int, flags: int) -> Handle | None:
        """Open a file whose leases allow that. The master learns of it later."""
        reads = flags & (os.O_ACCMODE | os.O_TRUNC) == os.O_RDONLY
        # Without a kernel, the master would free a removed file without asking here.
        if inode in self._inodes.resizes or not self._kernel.has_kernel:
            return None
        state = self._states.get(inode)
        if state is not None:
            if not (reads or _may_append(state, flags)):
                return None
            if state.leases.attributes_stale or self._trusted_s(state) < OPEN_LEFT_S:
                return None
            keep_cache = True
        elif inode in self._inodes.returns:
            return None
        elif (state := self._held_state(inode, flags, reads=reads)) is not None:
            self._states[inode], keep_cache = state, False
        else:
            found = self._ahead.by_inode(inode) if reads else None
            if found is None or not (found.entry.has_content or found.entry.patches):
                return None
            if found.page.until_s - trio.current_time() < OPEN_LEFT_S:
                return None
            inline = self._decrypted(found.entry.attributes, found.entry.extents)
            if inline is None:
                return None
            state = self._states[inode] = _state_of(found, inline)
            keep_cache = self._inodes.page_changes.get(inode) == state.attributes.change
            self._used(found, opening=True)
            if not keep_cache:
                self._next_files.opened(found)
        state.leases.opened()
        self._inodes.reports.opened(state)
        return Handle(state, flags, keep_cache=keep_cache)

    def _held_state(self, inode: int, flags: int, *, reads: bool) -> InodeState | None:
        """The state of a held file, if its map is not needed yet, or if asking would cut a pack short."""
        delegated = self._session.delegated
        row, left_s = self._holdings.row(inode), self._session.lease.valid_s()
        if row is None or not row.is_file or left_s < OPEN_LEFT_S:
            return None
        data = delegated.contents.get(inode)
        if reads:
            is_wanted = data is not None or delegated.has_just_changed(inode)
        elif self._reservations.are_needed:  # a quota counts a removed file only if its open was known
            return None
        else:  # as by touch(1); a write gets the map with its lease
            is_wanted = flags & (os.O_ACCMODE | os.O_TRUNC | os.O_APPEND) == os.O_WRONLY and not row.flags
        if not is_wanted or (data is None and self._holdings.is_busy([inode])):
            return None
        if data is None:  # the first read fetches the map; rsync opens its files only for fchmod(2)
            state = InodeState(attributes_message(row))
            state.leases.read_granted_unopened(trio.current_time() + left_s)
            return state
        shown = metadata_pb2.FileMapReply(attributes=attributes_message(row), count=FILE_MAP_PAGE_DEFAULT)
        return _unopened_state(shown, [InlineRange(0, data)], trio.current_time() + left_s)

    def known_flush(self, handle: Handle) -> bool:
        """Whether closing a descriptor needs no work: no byte is dirty, and no error must be reported."""
        state = handle.state
        if state.has_dirty or state.lost is not None or not self._locks.is_reported:
            return False
        if state.has_refused_pages or state.inode in self._locks.damaged.writers:
            return False
        state.end_append(handle)
        return True

    def known_release(self, handle: Handle) -> bool:
        """Close a handle of a clean file. False: `release` must close it."""
        state = handle.state
        if not handle.open or state.has_dirty:
            return False
        handle.open = False
        self._locks.released(handle)
        state.end_append(handle)
        self._inodes.closed(handle)
        return True

    # --- fetching ahead ---------------------------------------------------------------------------

    def _used(self, found: Fetched, *, opening: bool = False) -> None:
        plan = self._scans.answered(found.page.use, opening=opening)
        if plan is not None and not found.page.end:
            self._fetch(found.page.directory, found.page.entries[-1].name, plan)

    async def missed(self, directory: int, name: bytes, *, opening: bool = False) -> bool:
        """Note that a name is not cached. True if a page that may have it was on its way: look again."""
        if name in DOTS:
            return False
        asked = self._ahead.on_its_way(directory, name)
        if asked is not None:
            with trio.move_on_after(PAGE_WAIT_S):
                await asked.answered.wait()
            return True
        plan = self._scans.missed(directory, opening=opening)
        if plan is not None:
            self._fetch(directory, name, plan)
        return False

    async def missed_open(self, inode: int) -> bool:
        """As `missed`, for a file that a program opens for reading."""
        if not self._kernel.has_kernel:  # `known_open` could not use the content
            return False
        place = self._place(inode) or self._holdings.state.place(inode)
        return place is not None and await self.missed(*place, opening=True)

    def looked_up(self, inode: int, directory: int, name: bytes) -> None:
        """Note that the master was asked for a name, and answered with this inode."""
        if name in DOTS:
            return
        plan = FetchPlan(NAMES_MAX, CONTENT_BYTES if self._scans.files_are_read else 0)
        self._scans.looked_up(inode, directory, name)
        after = self._sweeps.missed(directory, trio.current_time())
        if after is not None:
            self._nursery.start_soon(self._sweep, directory, after, plan)

    async def _sweep(self, directory: int, after: bytes, plan: FetchPlan) -> None:
        page = await self._fetch_page(directory, after, plan)
        if page is not None:
            self._sweeps.fetched(after, page)

    def _fetch(self, directory: int, after: bytes, plan: FetchPlan) -> None:
        self._nursery.start_soon(self._fetch_ahead, directory, after, plan)

    async def _fetch_ahead(self, directory: int, after: bytes, plan: FetchPlan) -> None:
        page = await self._fetch_page(directory, after, plan)
        if page is not None:
            page.use.judged = False
            self._scans.fetched(page.use)

    async def _fetch_page(self, directory: int, after: bytes, plan: FetchPlan) -> FetchedPage | None:
        if self._ahead.on_its_way(directory, after + b"\0"):
            return None
        request = filesystem_pb2.ReadDirRequest(
            inode=directory,
            after=after,
            limit=plan.names,
            want_attributes=True,
            content_bytes=plan.content_bytes,
            ahead=True,
        )
        return await self.prefetch(request, is_listing=False)

    async def prefetch(
        self, request: filesystem_pb2.ReadDirRequest, *, is_listing: bool
    ) -> FetchedPage | None:
        """Fetch a page into the cache. Never fails. `is_listing`: as for FetchedAhead.ask."""
        asking = self._ahead.ask((request.inode,), request.after, is_listing=is_listing)
        with suppress(WormError), asking as asked:  # a program that needs an entry gets the error
            reply = await self._session.query(methods.METADATA_READ_DIR, request)
            trusted_s = self._session.leased_s(reply.pushes_seen)
            return self._ahead.take(asked, request.inode, reply.message, trusted_s)
        return None


def _may_append(state: InodeState, flags: int) -> bool:
    leases = state.leases
    return only_appends(flags) and not state.attributes.flags and leases.can_write and not leases.recalls


def _state_of(found: Fetched, inline: Iterable[types_pb2.Extent | InlineRange]) -> InodeState:
    """Make the state of a file from its entry. Copies the data: a reference would keep the page in memory."""
    entry = found.entry
    shown = metadata_pb2.FileMapReply(
        attributes=entry.attributes, count=FILE_MAP_PAGE_DEFAULT, stripes=entry.stripes
    )
    if entry.patches:
        shown.patches.add(packed=entry.patches)
    return _unopened_state(shown, inline, found.page.until_s)


def _unopened_state(
    shown: metadata_pb2.FileMapReply, inline: Iterable[types_pb2.Extent | InlineRange], until_s: float
) -> InodeState:
    """The state of a file whose open the master does not know of. Its read lease lasts until `until_s`."""
    state = InodeState.of_map(shown, inline)  # not through `shown`: that would copy the content twice
    state.leases.read_granted_unopened(until_s)
    return state
