"""Notes what programs read, for access times. client/caches/access_times.py decides which reads count."""

import os
from collections.abc import Callable, Container
from typing import TYPE_CHECKING

from pyfuse3 import EntryAttributes

from fuse_client.attributes import to_kernel
from fuse_client.kernel_acls import KernelAcls
from fuse_client.tables import OpenFile

if TYPE_CHECKING:
    from wormfs.client.filesystem import Entry, FileSystem


class Reads:
    """`drop_attributes(inode)` drops cached attributes. After a READ the kernel does this by itself."""

    def __init__(
        self,
        filesystem: "FileSystem",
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

    def show(self, entry: "Entry") -> EntryAttributes:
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
        handle = opened.handle
        if not handle.flags & os.O_NOATIME:
            self._filesystem.access_times.read(handle.state.attributes)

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
