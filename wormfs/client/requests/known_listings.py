"""Fetches listings of directories ahead, for programs that go through whole trees (`find`, `du`, `tar`).

Such a program lists a directory, and then each directory in it. When the client detects this, one request
fetches the listings that the program needs next: of all directories below, then of those that follow.
"""

import stat
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import cast

import trio

from wormfs.client.caches.caches import Caches
from wormfs.client.caches.fetched_ahead import FetchedTree
from wormfs.client.caches.scans import TREES, FetchPlan, Use
from wormfs.client.content.entries import DirPage
from wormfs.client.content.inode_state import InodeState
from wormfs.client.master.session import ClientSession
from wormfs.client.requests.known_answers import PAGE_WAIT_S, KnownAnswers
from wormfs.core.errors import WormError
from wormfs.core.limits import LISTING_PAGE_DEFAULT, SMALL_DIRECTORY_MAX
from wormfs.rpc import methods
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2

_DIRECTORIES = 128
"""One request names up to this many directories that follow the first one."""
_LOOKED_THROUGH = 1_000
_ENTRIES = 4
"""A request for trees fetches this many times the entries of a request for one directory."""
_ENTRIES_MAX = 512


class KnownListings:
    """Prefetches directory listings, and answers from them."""

    def __init__(
        self,
        session: ClientSession,
        states: dict[int, InodeState],
        caches: Caches,
        known: KnownAnswers,
        nursery: trio.Nursery,
    ) -> None:
        self._session = session
        self._states = states
        self._ahead = caches.ahead
        self._scans = caches.scans
        self._holdings = caches.holdings
        self._misses = caches.misses
        self._known = known
        self._nursery = nursery

    def known_listing(self, inode: int, after: bytes = b"") -> DirPage | None:
        """The page of a directory that follows a name; None when the master must be asked."""
        page = self._ahead.listing(inode, after)
        if page is None:
            return None if after else self._held_listing(inode)
        left_s = self._known.cache_s(page)
        found = page_of(page.entries, left_s, end=page.end)
        for position in self.positions_with_state(page.entries):
            known = self._known.state_entry(self._states[page.entries[position].inode])
            if known is None:
                return None
            found.attributes[position], found.cache_s[position] = known.attributes, min(left_s, known.cache_s)
        tree, page.tree = page.tree, None
        if tree is not None:
            plan = self._scans.answered(tree.use)
            if plan is not None:
                self._nursery.start_soon(
                    self._fetch_trees, [*islice(self._behind(tree.last), _DIRECTORIES)], plan
                )
        if not after:
            self._scans.listed(inode)
        self.given(inode, found)
        return found

    def given(self, inode: int, page: DirPage) -> None:
        """A program gets a page. The master prepares the next one meanwhile."""
        self._misses.listed(inode, len(page.names), trio.current_time())
        if not page.end and len(page.names) >= LISTING_PAGE_DEFAULT and self._session.owner.has_kernel:
            self._nursery.start_soon(self._fetch_next, inode, page.names[-1])

    async def _fetch_next(self, inode: int, after: bytes) -> None:
        if self._ahead.listing(inode, after) or self._ahead.on_its_way(inode, after + b"\0"):
            return
        request = filesystem_pb2.ReadDirRequest(
            inode=inode, after=after, want_attributes=True, content_bytes=self._scans.listing_content_bytes()
        )
        await self._known.prefetch(request, is_listing=True)

    def positions_with_state(self, entries: Sequence[filesystem_pb2.DirEntry]) -> list[int]:
        """Where open files are among these entries: their states may be newer."""
        states = self._states
        return [at for at, each in enumerate(entries) if each.inode in states] if states else []

    def _held_listing(self, inode: int) -> DirPage | None:
        """All of a held directory. None if programs read the files: the master's page has their bytes."""
        holdings, left_s = self._holdings, self._session.lease_left_s()
        held, rows = holdings.directory(inode), holdings.state.rows
        if held is None or not held.is_whole or len(held.names) > SMALL_DIRECTORY_MAX or left_s <= 0:
            return None
        if held.names and self._scans.wants_content(inode):
            return None
        inodes, states = held.names.values(), self._states
        if holdings.changing and not holdings.changing.keys().isdisjoint(inodes):
            return None
        if states and any(states[inode].has_dirty for inode in states.keys() & inodes):
            return None
        names = sorted(held.names)
        try:
            found = list(map(rows.__getitem__, map(held.names.__getitem__, names)))
        except KeyError:  # another mount uses one of the files
            return None
        self._scans.listed(inode)
        return DirPage(names, cast("list[types_pb2.Attributes]", found), [left_s] * len(names), end=True)

    async def missed(self, inode: int, after: bytes = b"") -> bool:
        """Note that a listing is not cached. True if it may be there now: look again."""
        asked = self._ahead.on_its_way(inode, after + b"\0")
        if asked is not None:
            with trio.move_on_after(PAGE_WAIT_S):
                await asked.answered.wait()
            return True
        if after or self._ahead.by_inode(inode) is None:  # or its parent was not listed lately
            return False
        plan = self._scans.missed(TREES)
        if plan is None:
            return False
        await self._fetch_trees([inode, *islice(self._following(inode), _DIRECTORIES)], plan)
        return True

    def _behind(self, inode: int) -> Iterator[int]:
        """The directories that a program lists after this one: those in it, then those that follow."""
        page = self._ahead.listing(inode)
        if page is not None:
            yield from _directories_of(page.entries)
        yield from self._following(inode)

    def _following(self, inode: int) -> Iterator[int]:
        """The directories that a program lists after this one and everything below it."""
        found = self._ahead.by_inode(inode)
        while found is not None:
            page = found.page
            self._ahead.keep(page)
            behind = bisect_right(page.entries, found.entry.name, key=_name_of)
            yield from _directories_of(islice(page.entries, behind, behind + _LOOKED_THROUGH))
            found = self._ahead.by_inode(page.directory)

    async def _fetch_trees(self, inodes: list[int], plan: FetchPlan) -> None:
        inodes = [inode for inode in inodes if self._ahead.listing(inode) is None]
        if not inodes or self._ahead.on_its_way(inodes[0], b"\0"):
            return
        request = metadata_pb2.ReadTreeRequest(
            inodes=inodes,
            limit=min(_ENTRIES * plan.names, _ENTRIES_MAX),
            content_bytes=self._scans.listing_content_bytes(),
        )
        with suppress(WormError), self._ahead.ask(inodes) as asked:  # a program's listing gets the error
            reply = await self._session.query(methods.METADATA_READ_TREE, request)
            trusted_s = self._session.leased_s(reply.pushes_seen)
            listings = reply.message.listings
            if not listings:
                return
            tree = FetchedTree(Use(TREES, count=len(listings)), listings[-1].inode)
            for listing in listings:
                page = self._ahead.take(asked, listing.inode, listing.page, trusted_s)
                if page is not None:
                    page.tree = tree
            self._scans.fetched(tree.use)


def page_of(entries: Sequence[filesystem_pb2.DirEntry], cache_s: float, *, end: bool) -> DirPage:
    """Make a page of the master's entries."""
    names = [each.name for each in entries]
    return DirPage(names, [each.attributes for each in entries], [cache_s] * len(names), end)


def _directories_of(entries: Iterable[filesystem_pb2.DirEntry]) -> Iterator[int]:
    return (entry.inode for entry in entries if stat.S_ISDIR(entry.mode))


def _name_of(entry: filesystem_pb2.DirEntry) -> bytes:
    return entry.name
