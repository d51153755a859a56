"""Notes what programs read, for access times, and saves the reads of small files.

client/caches/access_times.py decides which reads count.

A small file's content is stored in the kernel's page cache before its open is answered. This saves the READ
request, and the GETATTR request that the kernel sends after a READ to learn the access time. The content is
stored only at the first open since the kernel learned of the inode. Later, a READ may hold the lock of a
page, and storing would block this thread.
"""

import os
from collections.abc import Callable, Container, Iterable
from time import monotonic
from typing import TYPE_CHECKING

from pyfuse3 import EntryAttributes

from fuse_client.attributes import to_kernel
from fuse_client.counters import traffic
from fuse_client.kernel_acls import KernelAcls
from fuse_client.tables import OpenFile
from wormfs.core.limits import INLINE_MAX_BYTES

if TYPE_CHECKING:
    from wormfs.client.filesystem import Entry, FileSystem, Handle

_SAME_READ_S = 1.0
"""Reads of an unchanged file through one handle count as one for so long."""


class Reads:
    """`drop_attributes(inode)` drops cached attributes. After a READ the kernel does this by itself."""

    def __init__(
        self,
        filesystem: FileSystem,
        drop_attributes: Callable[[int], None],
        uncached: Container[int],
        acls: KernelAcls,
        *,
        of_directories: bool = True,
    ) -> None:
        """`uncached`: the inodes whose attributes the kernel may not cache now.

        `of_directories=False` works as the mount option nodiratime.
        """
        self._of_directories = of_directories
        self._uncached = uncached
        self._acls = acls
        self._filesystem = filesystem
        self._drop_attributes = drop_attributes

    def show(self, entry: Entry) -> EntryAttributes:
        """Convert an entry for the kernel. The access time includes reads not reported to the master yet."""
        shown = to_kernel(entry, self._filesystem.access_times.of(entry.attributes))
        self._acls.shown(entry)
        if self._acls.are_outdated(entry.attributes):
            shown.attr_timeout = shown.entry_timeout = 0
        elif entry.attributes.inode in self._uncached:
            shown.attr_timeout = 0
        return shown

    def note(self, opened: OpenFile) -> None:
        """Note that the kernel sent a READ for an open file."""
        opened.was_read = True
        handle, now_s = opened.handle, monotonic()
        attributes = handle.state.attributes
        if attributes is opened.read_with and now_s < opened.read_at_s + _SAME_READ_S:
            return
        opened.read_with, opened.read_at_s = attributes, now_s
        if not handle.flags & os.O_NOATIME:
            self._filesystem.access_times.read(attributes)

    def note_cached(self, opened: OpenFile) -> None:
        """Note at close that a file was read from the kernel's page cache, which sends no READ."""
        handle = opened.handle
        if not opened.was_cached or opened.was_read or handle.writable or handle.flags & os.O_NOATIME:
            return
        opened.was_read = True
        if self._filesystem.access_times.read(handle.state.attributes):
            self._drop_attributes(handle.inode)

    def note_listing(self, inode: int) -> None:
        """Note that a directory was listed."""
        if self._of_directories:
            self.note_inode(inode)

    def note_inode(self, inode: int) -> None:
        """Note that a directory or symlink was read."""
        known = self._filesystem.known_attributes(inode)
        if known is None:
            self._filesystem.access_times.read_unknown(inode)
        else:
            self._filesystem.access_times.read(known.attributes)


class FirstPages:
    """Fills the page cache with a small file when it is opened.

    `store(inode, content)` fills the inode's pages from offset 0; False if it failed.
    """

    def __init__(self, filesystem: FileSystem, store: Callable[[int, bytes], bool]) -> None:
        self._filesystem = filesystem
        self._store = store
        self._opened: set[int] = set()  # inodes opened since the kernel learned of them

    def give(self, handle: Handle) -> bool:
        """Store the content of a file that was just opened, if possible. True if the kernel has all of it."""
        inode = handle.inode
        if inode in self._opened:
            return False
        self._opened.add(inode)
        if handle.writable or not 0 < handle.state.size_bytes <= INLINE_MAX_BYTES:
            return False
        if handle.state.leases.open_count > 1:  # an O_TMPFILE file, open since it was made
            return False
        content = self._filesystem.known_read(handle, 0, INLINE_MAX_BYTES)
        if content is None or not self._store(inode, content):
            return False
        traffic.read_bytes += len(content)
        return True

    def forget(self, inodes: Iterable[int]) -> None:
        """The kernel forgot these inodes and dropped their pages."""
        self._opened.difference_update(inodes)
