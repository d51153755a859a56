"""Converts the cluster's attributes for the kernel.

The kernel may keep an entry for as long as the client says: while its lease lasts, unless recalled.
"""

import stat
from functools import partial
from typing import TYPE_CHECKING

from pyfuse3 import EntryAttributes, StatvfsData

from fuse_client import native
from wormfs.client.caches.access_times import AccessTimes
from wormfs.core.limits import NAME_MAX_BYTES
from wormfs.core.model.records import Inode
from wormfs.core.times import unpack_time
from wormfs.rpc.v1.filesystem_pb2 import StatFsReply

if TYPE_CHECKING:
    from wormfs.client.filesystem import Entry

_IO_SIZE_BYTES = 1 << 20
_LISTING_BYTES = 1 << 17
_BLOCK_BYTES = 4096
ST_BLOCK_BYTES = 512
_S_NS = 1_000_000_000


def io_size_bytes(mode: int) -> int:
    """st_blksize, by which programs choose their buffers. For files it is the kernel's largest request.

    Directories get less: for each request of a listing, the kernel allocates a buffer like the program's.
    """
    return _LISTING_BYTES if stat.S_ISDIR(mode) else _IO_SIZE_BYTES


def to_kernel(entry: Entry, atime_ns: int) -> EntryAttributes:
    """Convert an entry for pyfuse3, with this access time."""
    source = entry.attributes
    made = EntryAttributes()
    made.st_ino = source.inode
    made.st_mode = source.mode
    made.st_nlink = source.nlink
    made.st_uid = source.uid
    made.st_gid = source.gid
    made.st_rdev = source.rdev
    made.st_size = source.size_bytes
    made.st_blksize = io_size_bytes(source.mode)
    made.st_blocks = -(-source.allocated_bytes // ST_BLOCK_BYTES)
    made.st_atime_ns = unpack_time(atime_ns)
    made.st_mtime_ns = unpack_time(source.mtime_ns)
    made.st_ctime_ns = unpack_time(source.ctime_ns)
    made.attr_timeout = made.entry_timeout = entry.cache_s
    return made


def split_time(time_s: float) -> tuple[int, int]:
    """Split a time into whole seconds and nanoseconds. Zeros for a lease that has just ended."""
    time_s = max(0.0, time_s)
    whole_s = int(time_s)
    return whole_s, int((time_s - whole_s) * _S_NS)


class ReplyPacker:
    """Packs replies, with the access times that this mount noted. Needs the compiled extension.

    The caller counts one more lookup of each inode in an `entry` or a `listing`.
    """

    def __init__(self, times: AccessTimes) -> None:
        native.requests.know_rows(Inode)
        self.entry = partial(native.requests.pack_entry, times.noted, times.of)
        self.attributes = partial(native.requests.pack_attributes, times.noted, times.of)
        self.listing = partial(native.requests.pack_listing, times.noted, times.of)


def to_statvfs(reply: StatFsReply) -> StatvfsData:
    """Space and inodes as statvfs(2) has them."""
    made = StatvfsData()
    made.f_bsize = made.f_frsize = _BLOCK_BYTES
    made.f_blocks = reply.total_bytes // _BLOCK_BYTES
    made.f_bfree = reply.free_bytes // _BLOCK_BYTES
    available_bytes = reply.room_bytes if reply.HasField("room_bytes") else reply.free_bytes
    made.f_bavail = min(available_bytes, reply.free_bytes) // _BLOCK_BYTES
    made.f_files = reply.inode_count + reply.free_inodes
    made.f_ffree = made.f_favail = reply.free_inodes
    made.f_namemax = NAME_MAX_BYTES
    return made
