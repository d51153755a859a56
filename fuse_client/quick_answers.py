"""Answers the kernel's most frequent requests at once, if the client knows the answer.

The reply is sent as soon as the request is read, without a task, a lock or a wait. If the client must ask the
cluster, pyfuse3's handlers get the request (fuse_client/handlers.py). The structs are those of linux/fuse.h.
"""

import errno
import struct
from typing import TYPE_CHECKING

from fuse_client import native
from fuse_client.attributes import ReplyPacker
from fuse_client.counters import traffic
from fuse_client.handlers import MountOperations
from fuse_client.kernel_tables import KernelTables
from fuse_client.listings import OpenDirectory
from fuse_client.raw_requests import Opcode, answers_at_once, flags_of_write
from fuse_client.set_id import mode_after_write
from fuse_client.tables import OpenFile
from wormfs.core.errors import WormError
from wormfs.core.model.inline_xattrs import CAPABILITY, INLINE_FIELDS
from wormfs.rpc.native_link import has_threads

if TYPE_CHECKING:
    from wormfs.client.filesystem import FileSystem

_FH = struct.Struct("=Q")  # the first field of requests about open files
_WRITE_IN = struct.Struct("=QQ")  # fh, offset; more follows
_WRITE_IN_BYTES = 40  # struct fuse_write_in; the bytes to write follow
_WRITE_OUT = struct.Struct("=II")  # number of bytes written, padding
_READ_IN_LOOP_MAX_BYTES = 512 << 10
"""For shorter writes the way through a thread saves the event loop little, and slows the writer down."""
_XATTR_SIZE = struct.Struct("=I4x")  # struct fuse_getxattr_in, which the name follows, and fuse_getxattr_out
_OPEN_IN = struct.Struct("=I")  # flags; more follows
OPEN_OUT = struct.Struct("=QII")  # fh, flags, padding
_KEEP_CACHE = 2  # FOPEN_KEEP_CACHE

_FORGET_IN = struct.Struct("=Q")  # the number of lookups to subtract
_FORGET_ONE = struct.Struct("=QQ")  # inode, number of lookups
_BATCH_FORGET_IN = struct.Struct("=II")  # the number of _FORGET_ONE that follow, padding

Answer = bytes | memoryview | int | None
"""The reply's body, an errno, True if the request needs no reply, or None if pyfuse3 must answer."""


class QuickAnswers:
    """The quick answers of one mount."""

    def __init__(self, filesystem: FileSystem, tables: KernelTables, operations: MountOperations) -> None:
        self._filesystem = filesystem
        self._pack = ReplyPacker(filesystem.access_times)
        self._lacks = filesystem.known_missing
        self._keeps_cache = operations.keeps_cache
        self._write_backs = tables.copies.counts
        self._is_current = operations.sizes.is_current
        self._may_open = operations.sizes.may_open
        self._forget = operations.forget_now
        self._lookups = tables.lookups
        self._note_lookup = tables.recent_lookups.add
        self._files = tables.files
        self._listings = tables.listings
        self._changed = tables.changed
        self._acls = tables.acls
        self._inline_names = INLINE_FIELDS if operations.enable_acl else (CAPABILITY,)
        self._barriers = tables.stale_names.barriers
        filesystem.next_write.stop_filling = native.requests.stop_thread

    @answers_at_once(Opcode.LOOKUP)
    def lookup(self, inode: int, body: bytes) -> Answer:
        """Find a name; ENOENT if the client knows that it does not exist."""
        if self._lacks(inode, body[:-1]):
            return errno.ENOENT
        try:
            entry = self._filesystem.known_entry(inode, body[:-1])
        except WormError as error:
            return error.errno
        if (
            entry is None
            or entry.attributes.inode in self._barriers
            or self._acls.are_outdated(entry.attributes)
        ):
            return None
        self._lookups.add(entry.attributes.inode)
        self._note_lookup(entry.attributes.inode)
        return self._pack.entry(entry)

    @answers_at_once(Opcode.GETATTR)
    def getattr(self, inode: int, body: bytes) -> Answer:
        """Return an inode's attributes."""
        entry = self._filesystem.known_attributes(inode)
        if entry is None or inode in self._barriers or not self._is_current(inode):
            return None
        return None if self._acls.are_outdated(entry.attributes) else self._pack.attributes(entry)

    @answers_at_once(Opcode.OPEN)
    def open(self, inode: int, body: bytes) -> Answer:
        """Open a file for reading or appending."""
        if not self._may_open(inode):
            return None
        handle = self._filesystem.known_open(inode, *_OPEN_IN.unpack_from(body))
        if handle is None:
            return None
        opened = OpenFile.opened_by(native.requests.asker()[1], handle)
        flags = _KEEP_CACHE if self._keeps_cache(opened) else 0
        return OPEN_OUT.pack(self._files.add(opened), flags, 0)

    @answers_at_once(Opcode.WRITE)
    def write(self, inode: int, body: bytes) -> Answer:
        """Take bytes to be written if the client has the write lease and space for them."""
        number, offset_bytes = _WRITE_IN.unpack_from(body)
        opened = self._files.get(number)
        flags = flags_of_write()
        if opened.take_set_id and (known := self._filesystem.known_attributes(inode)):
            opened.take_set_id = mode_after_write(known.attributes) is not None
        if opened.take_set_id or flags is None:
            return None
        is_long = len(body) == _WRITE_IN_BYTES
        data = native.requests.data_of_write() if is_long else memoryview(body)[_WRITE_IN_BYTES:]
        if not self._filesystem.known_write(opened.handle, offset_bytes, data, flags):
            return None
        if is_long:
            uses_thread = len(data) > _READ_IN_LOOP_MAX_BYTES and has_threads()
            native.requests.expect_write(self._filesystem.next_write.target, uses_thread)
        self._changed((inode,))
        if not flags:
            self._write_backs[inode] += 1
        traffic.written_bytes += len(data)
        return _WRITE_OUT.pack(len(data), 0)

    @answers_at_once(Opcode.GETXATTR)
    def getxattr(self, inode: int, body: bytes) -> Answer:
        """Return an ACL or file capabilities: the kernel asks in permission checks, and before each write."""
        name = body[_XATTR_SIZE.size : -1]
        value = self._acls.known_value(self._filesystem, inode, name) if name in self._inline_names else None
        if not value:
            return None if value is None else errno.ENODATA
        (space_bytes,) = _XATTR_SIZE.unpack_from(body)
        if not space_bytes:
            return _XATTR_SIZE.pack(len(value))
        return value if len(value) <= space_bytes else errno.ERANGE

    @answers_at_once(Opcode.RELEASE)
    def release(self, inode: int, body: bytes) -> Answer:
        """Handle the last close of a file without dirty data."""
        (number,) = _FH.unpack_from(body)
        if not self._filesystem.known_release(self._files.get(number).handle):
            return None
        self._files.remove(number)
        return b""

    @answers_at_once(Opcode.OPENDIR)
    def opendir(self, inode: int, body: bytes) -> Answer:
        """Start a listing."""
        return OPEN_OUT.pack(self._listings.add(OpenDirectory(inode)), 0, 0)

    @answers_at_once(Opcode.RELEASEDIR)
    def releasedir(self, inode: int, body: bytes) -> Answer:
        """End a listing."""
        self._listings.remove(*_FH.unpack_from(body))
        return b""

    @answers_at_once(Opcode.FORGET)
    def forget(self, inode: int, body: bytes) -> Answer:
        """The kernel dropped an inode."""
        self._forget(((inode, _FORGET_IN.unpack_from(body)[0]),))
        return True

    @answers_at_once(Opcode.BATCH_FORGET)
    def forget_many(self, inode: int, body: bytes) -> Answer:
        """The kernel dropped several inodes."""
        count, _ = _BATCH_FORGET_IN.unpack_from(body)
        start = _BATCH_FORGET_IN.size
        self._forget([*_FORGET_ONE.iter_unpack(body[start : start + count * _FORGET_ONE.size])])
        return True
