"""Stores a small file's content in the kernel's page cache before the open of the file is answered.

The program then reads from the page cache. This saves the READ request, and the GETATTR request that the
kernel sends after a READ to learn the access time. The content is stored only at the first open since the
kernel learned of the inode. Later, a READ may hold the lock of a page, and storing would block this thread.
"""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from fuse_client.counters import traffic
from wormfs.core.limits import INLINE_MAX_BYTES

if TYPE_CHECKING:
    from wormfs.client.filesystem import FileSystem, Handle


class FirstPages:
    """Fills the page cache with a small file when it is opened.

    `store(inode, content)` fills the inode's pages from offset 0; False if it failed.
    """

    def __init__(self, filesystem: "FileSystem", store: Callable[[int, bytes], bool]) -> None:
        self._filesystem = filesystem
        self._store = store
        self._opened: set[int] = set()  # inodes opened since the kernel learned of them

    def give(self, handle: "Handle") -> bool:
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
