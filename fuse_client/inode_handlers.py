"""Handlers for Linux features of inodes: O_TMPFILE files, birth times, and the flags of chattr(1).

The structs are those of linux/fuse.h, and of linux/fs.h for the ioctls.
"""

import errno
import os
import struct
from dataclasses import replace
from typing import TYPE_CHECKING

from pyfuse3 import FUSEError

from fuse_client.attributes import ST_BLOCK_BYTES, ReplyPacker, io_size_bytes, split_time, to_statvfs
from fuse_client.file_sizes import FileSizes
from fuse_client.kernel_tables import KernelTables
from fuse_client.raw_requests import Opcode, RawRequest, answers
from fuse_client.tables import OpenFile
from wormfs.core.model.inode_flags import APPEND_ONLY, IMMUTABLE, KEPT, NO_ATIME, NO_DUMP
from wormfs.core.times import unpack_time

if TYPE_CHECKING:
    from wormfs.client.filesystem import Entry, FileSystem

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


def _is_of_flags(body: bytes) -> bool:
    """Select ioctls for inode flags. Others are frequent: Python sends one for each file it opens."""
    return _IOCTL_IN.unpack_from(body)[2] in _COMMANDS


class InodeHandlers:
    """One mount's handlers."""

    def __init__(self, filesystem: "FileSystem", tables: KernelTables, sizes: FileSizes) -> None:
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


def _pack_statx(entry: "Entry", atime_ns: int) -> bytes:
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
