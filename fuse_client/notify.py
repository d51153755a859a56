"""Notifications to the kernel, written straight to the FUSE device.

Format: struct fuse_out_header with unique 0 and the code in `error`, then the notification
(linux/fuse.h). pyfuse3's own calls are not used: they need libfuse's session, which must not be
freed while a call is stuck in the kernel, and they know no FUSE_NOTIFY_PRUNE.
"""

import contextlib
import errno
import mmap
import os
import re
import struct
from collections.abc import Sequence

from wormfs.system.mount_channel import is_connected

_INVAL_INODE = 2
_INVAL_ENTRY = 3
_STORE = 4
_PRUNE = 9  # Linux 6.18: drops the unused dentries of inodes, and then the inodes
_EXPIRE_ONLY = 1
_EXPIRE_ONLY_FROM = (6, 2)  # older kernels ignore the flag, and drop the name

_HEADER = struct.Struct("=IiQ")  # length, code, unique
_INODE = struct.Struct("=Qqq")  # inode, offset, length; length 0 to the end, offset -1 attributes only
_CONTENT = struct.Struct("=QQII")  # inode, offset, length, 0; the bytes follow
_INODES = struct.Struct("=IIQ")  # count, 0, 0; the inodes follow
_ENTRY = struct.Struct("=QII")  # parent, name length, flags
_UNREADABLE_BYTE = mmap.mmap(-1, 1, mmap.MAP_PRIVATE, prot=0)

# The kernel does not know the inode or name (ENOENT, ENOTDIR), or the mount is gone: nothing is cached.
_NOTHING_CACHED = frozenset(
    (errno.ENOENT, errno.ENOTDIR, errno.ENOTCONN, errno.ENODEV, errno.EPERM, errno.EBADF)
)


def kernel_version() -> tuple[int, ...]:
    """The first two numbers of the kernel's release."""
    return tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))


def can_expire() -> bool:
    """Whether this kernel can mark a name as expired without dropping it."""
    return kernel_version() >= _EXPIRE_ONLY_FROM


class KernelNotifier:
    """Writes notifications. Every method may block while it waits for locks of the kernel."""

    def __init__(self, fuse_descriptor: int) -> None:
        self._descriptor = os.dup(fuse_descriptor)
        self._has_prune = True

    def fileno(self) -> int:
        """The FUSE device."""
        return self._descriptor

    def close(self) -> None:
        """No notification may be under way."""
        os.close(self._descriptor)

    def invalidate_inode(self, inode: int, *, data: bool) -> bool:
        """Drop an inode's attributes, and its pages if `data`; False when the kernel does not know it.

        Blocks while one of the pages is being read, or must be written back after a change through mmap.
        """
        return self._send(_INVAL_INODE, _INODE.pack(inode, 0 if data else -1, 0))

    def invalidate_range(self, inode: int, offset_bytes: int, length_bytes: int) -> bool:
        """As `invalidate_inode` with `data`, for the pages of a range."""
        return self._send(_INVAL_INODE, _INODE.pack(inode, offset_bytes, length_bytes))

    def store(self, inode: int, content: bytes) -> bool:
        """Store a file's content in the kernel's page cache; False if the kernel does not know the inode.

        Blocks while a READ holds the lock of one of the file's pages.
        """
        return self._send(_STORE, _CONTENT.pack(inode, 0, len(content), 0), content)

    def extend(self, inode: int, size_bytes: int) -> None:
        """Raise the kernel's size of a file, if it is smaller. Blocks while the last page is locked.

        Only a store of at least one byte does that, and a real byte could overwrite a program's newer one.
        The kernel sets the size before it copies (fuse_notify_store), so it gets a byte that it cannot read.
        """
        try:
            self._send(_STORE, _CONTENT.pack(inode, size_bytes - 1, 1, 0), _UNREADABLE_BYTE)
        except OSError as error:
            if error.errno != errno.EFAULT:
                raise

    def invalidate_entry(self, parent: int, name: bytes) -> bool:
        """Drop a name; False when the kernel does not know it. Blocks while the directory is locked."""
        return self._send(_INVAL_ENTRY, _ENTRY.pack(parent, len(name), 0) + name + b"\0")

    def pass_lock(self, file: int) -> None:
        """Take and release the lock of a file's inode.

        The kernel locks the parent of a dropped name before it checks its type (fuse_reverse_inval_entry).
        """
        self.invalidate_entry(file, b"-")

    def expire_entry(self, parent: int, name: bytes) -> bool:
        """As `invalidate_entry`, but submounts and working directories stay. Needs `can_expire`."""
        return self._send(_INVAL_ENTRY, _ENTRY.pack(parent, len(name), _EXPIRE_ONLY) + name + b"\0")

    def forget_unused(self, inodes: Sequence[int]) -> bool:
        """Make the kernel forget the inodes that no program uses. False if the kernel is too old."""
        if self._has_prune:
            body = _INODES.pack(len(inodes), 0, 0) + struct.pack(f"={len(inodes)}Q", *inodes)
            try:
                self._send(_PRUNE, body)
            except OSError as error:
                if error.errno != errno.EINVAL:
                    raise
                self._has_prune = False
        return self._has_prune

    def _send(self, code: int, body: bytes, content: bytes | mmap.mmap = b"") -> bool:
        header = _HEADER.pack(_HEADER.size + len(body) + len(content), code, 0)
        try:
            os.writev(self._descriptor, (header, body, content))
        except OSError as error:
            # Newer kernels answer EINVAL when the mount has ended.
            if error.errno in _NOTHING_CACHED or not is_connected(self._descriptor):
                return False
            raise
        return True


def find_fuse_descriptor() -> int:
    """This process's descriptor of /dev/fuse; pyfuse3 hides it. Raises OSError when there is none."""
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):  # the listing's own descriptor is closed by now
            if os.readlink(f"/proc/self/fd/{name}") == "/dev/fuse":
                return int(name)
    raise OSError(errno.ENODEV, "no FUSE device is open")
