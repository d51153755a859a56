"""Caches names and inodes that were fetched before the kernel asked for them, in pages of directories.

A page is valid until the read leases that came with it expire. Changes before that time must be removed from
the cache at once. The master recalls what other sessions change, but sends no recall for changes of this
session. Both kinds of changes also count for replies that have not arrived yet (`ask`, then `take`).

A page is added to the tables by name and by inode only when a search needs it. Many listings are never
searched, because the kernel gets the whole page.
"""

import stat
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

import trio

from wormfs.client.caches.scans import Use
from wormfs.rpc.v1 import filesystem_pb2

ENTRIES_MAX = 32_768
"""Limits the entries in memory. A page counts as one more entry."""
CHANGES_MAX = 100
"""A reply that has not arrived, or a page outside the tables, is dropped after more changes than this."""


class _Changes:
    """What changed since a request was sent."""

    __slots__ = ("inodes", "names", "too_many")

    def __init__(self) -> None:
        self.inodes: set[int] = set()
        self.names: set[tuple[int, bytes]] = set()  # (directory, name)
        self.too_many = False

    def add(self, inode: int, names: Sequence[bytes]) -> bool:
        """Note a change. False: there are too many."""
        if not self.too_many:
            self.inodes.add(inode)
            self.names.update([(inode, name) for name in names])
            self.too_many = len(self.inodes) + len(self.names) > CHANGES_MAX
        return not self.too_many


class Asked:
    """A request without a reply yet, for the names after `after` in these directories."""

    __slots__ = ("after", "answered", "changes", "directories", "is_listing")

    def __init__(self, directories: Sequence[int], after: bytes, is_listing: bool = False) -> None:
        self.is_listing = is_listing  # the reply leaves no name out
        self.directories = directories
        self.after = after
        self.changes = _Changes()
        self.answered = trio.Event()


class FetchedTree(NamedTuple):
    """Listings that came with one reply."""

    use: Use
    last: int  # the directory listed last


class FetchedPage:
    """Names of a directory in byte order."""

    __slots__ = ("after", "changes", "directory", "end", "entries", "size_bytes", "tree", "until_s", "use")

    def __init__(
        self, directory: int, reply: filesystem_pb2.ReadDirReply, changes: _Changes, until_s: float
    ) -> None:
        self.directory = directory
        self.after = b""  # the name that it follows
        self.entries = tuple(reply.entries[:])  # without the slice, iteration is slower
        self.end = reply.end  # nothing follows
        self.size_bytes = reply.ByteSize()
        self.changes: _Changes | None = changes  # None: the page is in the tables, which are updated
        self.until_s = until_s
        self.use = Use(directory, count=len(self.entries), judged=True)
        self.tree: FetchedTree | None = None  # that this page came with; None once the kernel has it


class Fetched(NamedTuple):
    """One entry of a page."""

    entry: filesystem_pb2.DirEntry
    page: FetchedPage


class FetchedAhead:
    """A cache of prefetched directory pages. Times are in seconds of `clock_s`."""

    def __init__(self, clock_s: Callable[[], float], limit_bytes: int) -> None:
        self._clock_s = clock_s
        self._limit_bytes = limit_bytes
        self._asked: list[Asked] = []
        self._pages: OrderedDict[FetchedPage, None] = OrderedDict()  # least recently used first
        self._loose: OrderedDict[FetchedPage, None] = OrderedDict()  # pages that are not in the tables yet
        self._names: dict[int, dict[bytes, Fetched]] = {}  # by directory
        self._inodes: dict[int, Fetched] = {}
        # By directory and `after`, while no name has changed.
        self._listings: dict[int, dict[bytes, FetchedPage]] = {}
        self.size_bytes = 0
        """Of all pages. Only methods change it."""
        self.entry_count = 0
        """Of all pages, as `ENTRIES_MAX` counts them. Only methods change it."""

    # --- learning -------------------------------------------------------------------------------

    @contextmanager
    def ask(
        self, directories: Sequence[int], after: bytes = b"", *, is_listing: bool = True
    ) -> Iterator[Asked]:
        """A block around a request. `is_listing=False`: the reply may leave names out."""
        asked = Asked(directories, after, is_listing)
        self._asked.append(asked)
        try:
            yield asked
        finally:
            self._asked.remove(asked)
            asked.answered.set()

    def take(
        self, asked: Asked, directory: int, reply: filesystem_pb2.ReadDirReply, trusted_s: float
    ) -> FetchedPage | None:
        """Keep a page that came with the reply. Its leases are valid for `trusted_s`."""
        if trusted_s <= 0 or asked.changes.too_many:
            return None
        changes = _Changes()
        changes.inodes |= asked.changes.inodes
        changes.names |= asked.changes.names
        page = FetchedPage(directory, reply, changes, self._clock_s() + trusted_s)
        self._pages[page] = self._loose[page] = None
        page.after = asked.after
        if asked.is_listing and not any(directory == changed for changed, _ in changes.names):
            self._listings.setdefault(directory, {})[page.after] = page
        self.size_bytes += page.size_bytes
        self.entry_count += len(page.entries) + 1
        self._limit()
        return page

    def _limit(self) -> None:
        now_s = self._clock_s()
        while self._pages:
            oldest = next(iter(self._pages))
            if (
                self.size_bytes <= self._limit_bytes
                and self.entry_count <= ENTRIES_MAX
                and oldest.until_s > now_s
            ):
                return
            self._drop_page(oldest)

    # --- asking ---------------------------------------------------------------------------------

    def on_its_way(self, directory: int, name: bytes) -> Asked | None:
        """Return a request without a reply yet that may bring the name."""
        for asked in self._asked:
            if directory in asked.directories and asked.after < name:
                return asked
        return None

    def by_name(self, directory: int, name: bytes) -> Fetched | None:
        """Find the entry of a name in a directory; None if it is not cached."""
        if self._loose:
            self._tabulate(directory)
        names = self._names.get(directory)
        found = self._alive(names.get(name)) if names else None
        return None if found is None else self._alive(self._inodes.get(found.entry.inode))

    def by_inode(self, inode: int) -> Fetched | None:
        """Find an entry of an inode; None if it is not cached."""
        if self._loose:
            # A walk asks for each directory, and for no file. A newer page may add a file's content.
            found = self._alive(self._inodes.get(inode))
            if found is not None and stat.S_ISDIR(found.entry.mode):
                return found
            self._tabulate()
        return self._alive(self._inodes.get(inode))

    def keep(self, page: FetchedPage) -> None:
        """A program is still in this directory: drop other pages first."""
        self._pages.move_to_end(page)

    def listing(self, directory: int, after: bytes = b"") -> FetchedPage | None:
        """Return the page that follows a name, if all its names and attributes are still correct."""
        pages = self._listings.get(directory)
        page = pages.get(after) if pages else None
        if page is None or (page.changes is None and not self._renew(page)):
            return None
        if page.until_s <= self._clock_s():
            self._drop_page(page)
            return None
        changed = page.changes.inodes if page.changes is not None else ()
        unchanged = not changed or all(entry.inode not in changed for entry in page.entries)
        return page if unchanged else None

    def _renew(self, page: FetchedPage) -> bool:
        """Take newer entries of the same names from later pages. False if any entry may have changed."""
        entries = []
        until_s = page.until_s
        for entry in page.entries:
            found = self._inodes.get(entry.inode)
            if found is None:
                return False
            if found.page is page:
                entries.append(entry)
            elif found.entry.name == entry.name and found.page.directory == page.directory:
                entries.append(found.entry)
                until_s = min(until_s, found.page.until_s)
            else:  # another name of the same file
                return False
        page.entries = tuple(entries)
        page.until_s = until_s
        return True

    def _alive(self, found: Fetched | None) -> Fetched | None:
        if found is not None and found.page.until_s <= self._clock_s():
            self._drop_page(found.page)
            return None
        return found

    def _tabulate(self, directory: int = 0) -> None:
        """Put loose pages, of one directory or of all, into the tables."""
        for page in [page for page in self._loose if not directory or page.directory == directory]:
            del self._loose[page]
            changes, page.changes = page.changes, None
            names = self._names.setdefault(page.directory, {})
            for entry in page.entries:
                if changes is None or entry.inode not in changes.inodes:
                    found = self._inodes[entry.inode] = Fetched(entry, page)
                    if changes is None or (page.directory, entry.name) not in changes.names:
                        names[entry.name] = found

    # --- changes --------------------------------------------------------------------------------

    def changed(self, inode: int, names: Sequence[bytes] = ()) -> None:
        """An inode has changed, or may have. `names`: those that were made, moved or removed in it."""
        if not self._pages and not self._asked:
            return
        self._inodes.pop(inode, None)
        for name in names:
            self._listings.pop(inode, None)
            self._names.get(inode, {}).pop(name, None)
        for asked in self._asked:
            asked.changes.add(inode, names)
        for page in list(self._loose):
            if page.changes is not None and not page.changes.add(inode, names):
                self._drop_page(page)

    def clear(self) -> None:
        """Drop everything, including replies that have not arrived yet."""
        for asked in self._asked:
            asked.changes.too_many = True
        for page in list(self._pages):
            self._drop_page(page)

    def _drop_page(self, page: FetchedPage) -> None:
        del self._pages[page]
        self.size_bytes -= page.size_bytes
        self.entry_count -= len(page.entries) + 1
        pages = self._listings.get(page.directory, {})
        if pages.get(page.after) is page:
            del pages[page.after]
            if not pages:
                del self._listings[page.directory]
        if page.changes is not None:
            del self._loose[page]
            return
        names = self._names.get(page.directory, {})
        for entry in page.entries:
            found = self._inodes.get(entry.inode)
            if found is not None and found.page is page:
                del self._inodes[entry.inode]
            found = names.get(entry.name)
            if found is not None and found.page is page:
                del names[entry.name]
        if not names:
            self._names.pop(page.directory, None)
