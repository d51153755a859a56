"""Keeps the kernel's size of an open file (i_size) at least as large as the size that programs are told.

The kernel discards a reply's attributes if the inode was invalidated or written since the request began
(`attr_version` in fs/fuse/inode.c), and does not ask again. stat(2) still returns the reply's size, but page
faults, write-back and read(2) use the old one: a program that maps the file gets SIGBUS.

A mount cannot tell which replies are discarded. So when a file has grown, it extends i_size by a notification
before it replies. The kernel then always discards that reply, and asks again at the next call.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from fuse_client.kernel_cache import MountKernelCache
from fuse_client.kernel_tables import KernelTables
from wormfs.client.content.inode_state import InodeState
from wormfs.client.content.kernel_pages import KernelAttributes

if TYPE_CHECKING:
    from wormfs.client.filesystem import Entry, FileSystem


class FileSizes:
    """Tells the kernel of open files that have grown."""

    def __init__(self, filesystem: FileSystem, tables: KernelTables, kernel: MountKernelCache) -> None:
        self._filesystem = filesystem
        self._states = filesystem.inodes.states
        self._invalidated = tables.invalidated
        self._kernel = kernel

    def opened(self, inode: int) -> None:
        """The kernel gets a handle: note the file's changes from now on."""
        state = self._states.get(inode)
        if state is not None and state.kernel_attributes is None:
            state.kernel_attributes = KernelAttributes(grew=inode in self._invalidated)
            self._invalidated.discard(inode)

    def may_open(self, inode: int) -> bool:
        """Whether the kernel may get a handle at once. False: call `prepare_open`."""
        state = self._states.get(inode)
        if state is None or state.kernel_attributes is None:
            return inode not in self._invalidated
        return not state.kernel_attributes.grew

    async def prepare_open(self, inode: int) -> None:
        """Let the program use a size that stat(2) returned before the open."""
        state = self._states.get(inode)
        if state is not None:
            is_first = state.kernel_attributes is None  # then the open itself drops old pages
            self.opened(inode)
            await self.extend(state, drop_pages=not is_first)

    def attributes_set(self, inode: int) -> None:
        """The kernel gets a reply to SETATTR, which it never discards."""
        state = self._states.get(inode)
        if state is not None and (known := state.kernel_attributes) is not None:
            known.shrank = known.permissions_changed = False

    def is_current(self, inode: int) -> bool:
        """Whether the kernel may get the inode's attributes at once. False: call `getattr`."""
        state = self._states.get(inode)
        return state is None or state.kernel_attributes is None or state.kernel_attributes.are_current

    async def getattr(self, inode: int) -> Entry:
        """Return attributes for a reply, when the kernel lets programs use their size."""
        entry = await self._filesystem.getattr(inode)
        state = self._states.get(inode)
        if state is None or (known := state.kernel_attributes) is None:
            return entry
        # Only a reply can change permissions, and the kernel may be checking them: it must not discard that.
        if known.permissions_changed or not known.grew:
            if entry.cache_s > 0:  # no recall has overtaken the reply
                known.shrank = known.permissions_changed = False
            return entry
        await self.extend(state, drop_pages=True)
        known.shrank &= state.size_bytes < entry.attributes.size_bytes
        return replace(entry, cache_s=0.0)

    async def extend(self, state: InodeState, *, drop_pages: bool) -> None:
        """Raise the kernel's size of a file that has grown. The current request must not lock its pages.

        `drop_pages`: the kernel may have the old last page, whose zeros must not become part of the file.
        The kernel would wait for the same pages if it took a reply with a new size.
        """
        known = state.kernel_attributes
        if known is None or not known.grew:
            return
        known.extending = known.extending or trio.Lock()
        async with known.extending:
            if not known.grew:
                return
            size_bytes = state.size_bytes
            await self._kernel.extend(
                state.inode,
                lambda: min(size_bytes, state.size_bytes),  # it may be truncated meanwhile
                # Only a reply corrects a size that is too large, and an invalidation would discard it.
                drop_pages=drop_pages and not known.shrank,
            )
            known.grew = state.size_bytes > size_bytes
