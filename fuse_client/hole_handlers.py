"""Handlers of fallocate(2), copy_file_range(2), and lseek(2) for data and holes.

The structs are those of linux/fuse.h.
"""

import os
import struct
from typing import TYPE_CHECKING

from fuse_client.kernel_cache import MountKernelCache
from fuse_client.kernel_tables import KernelTables
from fuse_client.raw_requests import Opcode, RawRequest, answers
from fuse_client.set_id import take_set_id

if TYPE_CHECKING:
    from wormfs.client.filesystem import FileSystem

_FALLOCATE_IN = struct.Struct("=QQQI4x")  # fh, offset, length, mode
_LSEEK_IN = struct.Struct("=QQI4x")  # fh, offset, whence
_LSEEK_OUT = struct.Struct("=Q")  # offset

_COPY_IN = struct.Struct("=QQQQQQQ")  # fh_in, off_in, nodeid_out, fh_out, off_out, len, flags
_COPY_OUT = struct.Struct("=I4x")  # size
_COPY_MAX_BYTES = 1 << 31
"""One request copies at most this much, for `size` has 32 bits. The kernel may ask for more."""


class HoleHandlers:
    """One mount's handlers."""

    def __init__(self, filesystem: "FileSystem", tables: KernelTables, kernel: MountKernelCache) -> None:
        self._filesystem = filesystem
        self._tables = tables
        self._kernel = kernel

    @answers(Opcode.FALLOCATE)
    async def allocate(self, request: RawRequest) -> bytes:
        """fallocate(2). The kernel has written back its pages of the range and drops them after the reply."""
        number, offset, length, mode = _FALLOCATE_IN.unpack(request.body)
        opened = self._tables.files.get(number)
        await take_set_id(self._filesystem, opened.handle.inode, request)
        with self._tables.pages.hold(request.inode), self._tables.changing(request.inode):
            await self._filesystem.allocate(opened.handle, mode, offset, length)
        return b""

    @answers(Opcode.LSEEK)
    async def seek(self, request: RawRequest) -> bytes:
        """lseek(2) with SEEK_DATA or SEEK_HOLE. The kernel handles the other kinds by itself."""
        number, offset, whence = _LSEEK_IN.unpack(request.body)
        opened = self._tables.files.get(number)
        if offset != opened.sought_bytes and self._may_be_mapped(request.inode):
            await self._kernel.invalidate_inode(request.inode, data=True)  # writes back dirty pages first
        found = await self._filesystem.seek(opened.handle, offset, hole=whence == os.SEEK_HOLE)
        opened.sought_bytes = found
        return _LSEEK_OUT.pack(found)

    @answers(Opcode.COPY_FILE_RANGE)
    async def copy(self, request: RawRequest) -> bytes:
        """copy_file_range(2). Without this handler the kernel would read and write all bytes, even holes."""
        number, offset, _, target_number, target_offset, length, _ = _COPY_IN.unpack(request.body)
        source = self._tables.files.get(number).handle
        target = self._tables.files.get(target_number).handle
        await take_set_id(self._filesystem, target.inode, request)
        if self._may_be_mapped(source.inode):
            await self._kernel.invalidate_inode(source.inode, data=True)
        with self._tables.pages.hold(target.inode), self._tables.changing(target.inode):
            length = min(length, _COPY_MAX_BYTES)
            copied = await self._filesystem.copy_range(source, offset, target, target_offset, length)
        return _COPY_OUT.pack(copied)

    def _may_be_mapped(self, inode: int) -> bool:
        """Whether a program may have a writable mapping of the file: mmap(2) needs O_RDWR for that."""
        return any(
            opened.handle.inode == inode and opened.handle.flags & os.O_ACCMODE == os.O_RDWR
            for opened in self._tables.files
        )
