"""All that a mount knows of the kernel's state, in one object."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from fuse_client.kernel_acls import KernelAcls
from fuse_client.listings import Cookies
from fuse_client.lookups import LookupCounts, RecentLookups
from fuse_client.page_copies import PageCopies
from fuse_client.stale_names import StaleNames
from fuse_client.tables import HeldInodes, OpenFile, OpenListings, OpenTable


class KernelTables:
    """What a mount knows of the kernel's state. Handlers and invalidations share it."""

    def __init__(self) -> None:
        self.lookups = LookupCounts()
        self.recent_lookups = RecentLookups()
        self.files: OpenTable[OpenFile] = OpenTable()
        self.listings = OpenListings()
        self.cookies = Cookies()
        self.directories = HeldInodes()
        self.pages = HeldInodes()
        self.copies = PageCopies(self.pages)
        self.stale_names = StaleNames(self.directories)
        self.last_changed: dict[int, Sequence[tuple[int, bytes]]] = {}
        """By directory: the names of this mount's last removal or rename there."""
        self.invalidated: set[int] = set()
        """Known inodes whose size in the kernel may be old at their next open (file_sizes.py)."""
        self.drop_attributes: Callable[[int], None] = lambda _: None  # from the kernel's cache, at once
        self.acls = KernelAcls(lambda inode: self.drop_attributes(inode))  # noqa: PLW0108 - it is set later

    @contextmanager
    def changing(self, *inodes: int, names: Sequence[tuple[int, bytes]] = ()) -> Iterator[None]:
        """A block in which this mount changes inodes and names: open listings drop older entries of them.

        The master sends no recall for this mount's own changes, and the kernel would take a listing's entries
        for newer than the changes.
        """
        for parent, _ in names:
            self.last_changed[parent] = names
        try:
            yield
        finally:
            self.changed(inodes, names)

    def changed(self, inodes: Sequence[int], names: Sequence[tuple[int, bytes]] = ()) -> None:
        """As `changing`, right after a change that no other task could interrupt."""
        for parent, _ in names:
            self.last_changed[parent] = names
        for listing in self.listings.with_pages():
            listing.note(inodes, [name for parent, name in names if parent == listing.inode])
