"""Handlers for Linux features of files that pyfuse3 lacks.

These are O_TMPFILE files, birth times, the flags of chattr(1), fallocate(2), copy_file_range(2), and lseek(2)
for data and holes. The structs are those of linux/fuse.h, and of linux/fs.h for the ioctls.
"""

import errno
import os
import struct
from dataclasses import replace
from typing import TYPE_CHECKING

from pyfuse3 import FUSEError

from fuse_client.attributes import ST_BLOCK_BYTES, ReplyPacker, io_size_bytes, split_time, to_statvfs
from fuse_client.file_sizes import FileSizes
from fuse_client.kernel_cache import MountKernelCache
from fuse_client.kernel_tables import KernelTables
from fuse_client.raw_requests import Opcode, RawRequest, answers
from fuse_client.set_id import take_set_id
from fuse_client.tables import OpenFile
from wormfs.core.model.inode_flags import APPEND_ONLY, IMMUTABLE, KEPT, NO_ATIME, NO_DUMP
from wormfs.core.times import unpack_time

if TYPE_CHECKING:
    from wormfs.client.filesystem import Entry, FileSystem, Handle


_CREATE_IN = struct.Struct("=IIII")  # flags, mode, umask, open flags; the name follows
_STATFS_OUT = struct.Struct("=QQQQQIII28x")  # blocks, bfree, bavail, files, ffree, bsize, namelen, frsize
_OPEN_OUT = struct.Struct("=QII")  # fh, open flags, padding
_STATX_OUT = struct.Struct("=QII16x")  # timeout: s, ns; flags
_STATX = struct.Struct("=IIQIIIHHQQQQ")
_STATX_TIME = struct.Struct("=qIi")
_STATX_DEVICES = struct.Struct("=IIII112x")
_STATX_BASIC_AND_BIRTH = 0xFFF
_STATX_BASIC = 0x7FF
_STATX_FLAGS = IMMUTABLE | APPEND_ONLY | NO_DUMP  # STATX_ATTR_* have the same numbers
_IOCTL_IN = struct.Struct("=QIIQII")  # fh, flags, command, argument, input size, output size
_IOCTL_OUT = struct.Struct("=iIII")  # result, flags, 0, 0
_FLAGS = struct.Struct("=I")
_FSXATTR = struct.Struct("=IIIII8x")
_S_NS = 1_000_000_000

_GET_FLAGS, _SET_FLAGS = 0x80086601, 0x40086602  # FS_IOC_GETFLAGS, FS_IOC_SETFLAGS
_GET_FSXATTR, _SET_FSXATTR = 0x801C581F, 0x401C5820  # FS_IOC_FSGETXATTR, FS_IOC_FSSETXATTR
_COMMANDS = frozenset((_GET_FLAGS, _SET_FLAGS, _GET_FSXATTR, _SET_FSXATTR))
_XFLAGS = ((IMMUTABLE, 0x8), (APPEND_ONLY, 0x10), (NO_ATIME, 0x40), (NO_DUMP, 0x80))
_KNOWN_XFLAGS = sum(xflag for _, xflag in _XFLAGS)


_FALLOCATE_IN = struct.Struct("=QQQI4x")  # fh, offset, length, mode
_LSEEK_IN = struct.Struct("=QQI4x")  # fh, offset, whence
_LSEEK_OUT = struct.Struct("=Q")  # offset

_COPY_IN = struct.Struct("=QQQQQQQ")  # fh_in, off_in, nodeid_out, fh_out, off_out, len, flags
_COPY_OUT = struct.Struct("=I4x")  # size
_COPY_MAX_BYTES = 1 << 31
"""One request copies at most this much, for `size` has 32 bits. The kernel may ask for more."""


def _is_of_flags(body: bytes) -> bool:
    """Select ioctls for inode flags. Others are frequent: Python sends one for each file it opens."""
    return _IOCTL_IN.unpack_from(body)[2] in _COMMANDS


class InodeHandlers:
    """One mount's handlers."""

    def __init__(self, filesystem: FileSystem, tables: KernelTables, sizes: FileSizes) -> None:
        self._filesystem = filesystem
        self._tables = tables
        self._sizes = sizes

    @answers(Opcode.STATFS)
    async def statfs(self, request: RawRequest) -> bytes:
        """statvfs(2), df. The result depends on the directory, which pyfuse3 does not pass to its handler."""
        made = to_statvfs(await self._filesystem.statfs(request.inode))
        return _STATFS_OUT.pack(
            made.f_blocks,
            made.f_bfree,
            made.f_bavail,
            made.f_files,
            made.f_ffree,
            made.f_bsize,
            made.f_namemax,
            made.f_frsize,
        )

    @answers(Opcode.TMPFILE)
    async def make_unnamed(self, request: RawRequest) -> bytes:
        """O_TMPFILE: a file that is open and has no name; link(2) may give it one."""
        flags, mode, umask, _ = _CREATE_IN.unpack_from(request.body)
        entry, handle = await self._filesystem.make_unnamed(
            request.inode, mode, request.uid, request.gid, flags & ~os.O_EXCL, umask=umask
        )
        self._tables.lookups.add(handle.inode)
        self._filesystem.pages.opened(handle)
        self._sizes.opened(handle.inode)
        number = self._tables.files.add(OpenFile(handle, request.uid != 0))
        return ReplyPacker(self._filesystem.access_times).entry(entry) + _OPEN_OUT.pack(number, 0, 0)

    @answers(Opcode.STATX)
    async def statx(self, request: RawRequest) -> bytes:
        """The kernel sends STATX instead of GETATTR when a program asks for the birth time."""
        entry = await self._sizes.getattr(request.inode)
        if request.inode in self._tables.stale_names.barriers or self._tables.acls.are_outdated(
            entry.attributes
        ):
            entry = replace(entry, cache_s=0.0)
        return _pack_statx(entry, self._filesystem.access_times.of(entry.attributes))

    @answers(Opcode.IOCTL, only=_is_of_flags)
    async def ioctl(self, request: RawRequest) -> bytes:
        """Read or set the flags of an inode. The kernel has already checked the caller's permission."""
        _, _, command, _, _, answer_bytes = _IOCTL_IN.unpack_from(request.body)
        given = request.body[_IOCTL_IN.size :]
        answer = b""
        if command == _SET_FLAGS:
            await self._set(request.inode, _FLAGS.unpack_from(given)[0])
        elif command == _SET_FSXATTR:
            xflags = _FSXATTR.unpack_from(given)[0]
            if xflags & ~_KNOWN_XFLAGS:
                raise FUSEError(errno.EOPNOTSUPP)
            await self._set(request.inode, sum(flag for flag, xflag in _XFLAGS if xflags & xflag))
        else:
            flags = (await self._filesystem.getattr(request.inode)).attributes.flags & KEPT
            if command == _GET_FLAGS:
                answer = _FLAGS.pack(flags)
            else:
                answer = _FSXATTR.pack(sum(xflag for flag, xflag in _XFLAGS if flags & flag), 0, 0, 0, 0)
        return _IOCTL_OUT.pack(0, 0, 0, 0) + answer.ljust(answer_bytes, b"\0")

    async def _set(self, inode: int, flags: int) -> None:
        if flags & ~KEPT:
            raise FUSEError(errno.EOPNOTSUPP)
        with self._tables.changing(inode):
            await self._filesystem.setattr(inode, flags=flags)


def _pack_statx(entry: Entry, atime_ns: int) -> bytes:
    has = entry.attributes
    left_s, left_ns = split_time(entry.cache_s)
    return b"".join(
        (
            _STATX_OUT.pack(left_s, left_ns, 0),
            _STATX.pack(
                _STATX_BASIC_AND_BIRTH if has.birth_ns else _STATX_BASIC,
                io_size_bytes(has.mode),
                has.flags & _STATX_FLAGS,
                has.nlink,
                has.uid,
                has.gid,
                has.mode,
                0,
                has.inode,
                has.size_bytes,
                -(-has.allocated_bytes // ST_BLOCK_BYTES),
                _STATX_FLAGS,
            ),
            *(
                _STATX_TIME.pack(time_ns // _S_NS, time_ns % _S_NS, 0)
                for time_ns in map(unpack_time, (atime_ns, has.birth_ns, has.ctime_ns, has.mtime_ns))
            ),
            _STATX_DEVICES.pack(os.major(has.rdev), os.minor(has.rdev), 0, 0),
        )
    )


class HoleHandlers:
    """One mount's handlers."""

    def __init__(self, filesystem: FileSystem, tables: KernelTables, kernel: MountKernelCache) -> None:
        self._filesystem = filesystem
        self._tables = tables
        self._kernel = kernel
        self._sizes = FileSizes(filesystem, tables, kernel)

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
        if offset != opened.sought_bytes and self._may_be_mapped(opened.handle):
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
        if self._may_be_mapped(source):
            await self._kernel.invalidate_inode(source.inode, data=True)
        with self._tables.pages.hold(target.inode), self._tables.changing(target.inode):
            length = min(length, _COPY_MAX_BYTES)
            copied = await self._filesystem.copy_range(source, offset, target, target_offset, length)
        # The kernel has cut the length at its own size without asking, and would do so again.
        await self._sizes.extend(source.state, drop_pages=True)
        return _COPY_OUT.pack(copied)

    def _may_be_mapped(self, handle: Handle) -> bool:
        """Whether a program may have a writable mapping of the file: mmap(2) needs O_RDWR for that."""
        pages = handle.state.kernel_pages
        return pages is not None and pages.may_be_mapped
