"""Answers changes as soon as they are read, if the mount may decide them by itself.

All other changes go to pyfuse3's handlers, which also ask for the leases. The structs are those of
linux/fuse.h. A name in a request ends with a NUL.
"""

import stat
import struct
from contextlib import suppress
from typing import TYPE_CHECKING

from fuse_client import native
from fuse_client.attributes import ReplyPacker
from fuse_client.handlers import MountOperations
from fuse_client.kernel_tables import KernelTables
from fuse_client.quick_answers import OPEN_OUT, Answer
from fuse_client.raw_requests import Opcode, answers_at_once
from fuse_client.tables import OpenFile
from wormfs.core.errors import WormError
from wormfs.core.model.records import Inode
from wormfs.core.times import pack_time

if TYPE_CHECKING:
    from wormfs.client.filesystem import FileSystem

_CREATE_IN = struct.Struct("=III4x")  # flags, mode, umask; the name follows
_MKDIR_IN = struct.Struct("=II")  # mode, umask; the name follows
_NUMBER = struct.Struct("=Q")  # the new directory of a rename, the inode of a link, the handle of a flush
_RENAME2_IN = struct.Struct("=QI4x")  # new directory, flags; both names follow
_SETATTR_IN = struct.Struct("=I28xqq8xII4xI4xII")  # what is set; atime, mtime: s, s, ns, ns; mode, uid, gid
_MODE, _UID, _GID, _ATIME, _MTIME, _FH, _ATIME_NOW, _MTIME_NOW = 1, 2, 4, 16, 32, 64, 128, 256  # FATTR_*
_SETTABLE = _MODE | _UID | _GID | _ATIME | _MTIME | _FH | _ATIME_NOW | _MTIME_NOW
_S_NS = 1_000_000_000


class QuickChanges:
    """The quick changes of one mount."""

    def __init__(self, filesystem: FileSystem, tables: KernelTables, operations: MountOperations) -> None:
        self._filesystem = filesystem
        self._delegated = filesystem.delegated
        self._commands = filesystem.session.delegated
        self._pack = ReplyPacker(filesystem.access_times)
        self._operations = operations
        self._tables = tables

    def _when_sent(self, body: bytes, looked_up: int = 0, opened: int = 0) -> Answer:
        """Reply when the command has left this process: now, unless the socket is full.

        `looked_up`, `opened`: the inode and the open file that the kernel gets with the reply; 0: none.
        """
        if self._commands.is_sent:
            return body
        self._filesystem.start_soon(self._answer_later, native.requests.asker()[0], body, looked_up, opened)
        return True

    async def _answer_later(self, unique: int, body: bytes, looked_up: int, opened: int) -> None:
        number = 0
        try:
            await self._filesystem.session.send_delegated()
        except WormError as error:
            number = error.errno
            self._operations.forget_now([(looked_up, 1)] if looked_up else [])
            if opened:
                await self._filesystem.release(self._tables.files.remove(opened).handle)
        with suppress(OSError):  # the mount has ended
            native.requests.answer(unique, number, body)

    def _cache_s(self) -> float:
        """A late reply must not be cached: a recall may come before it."""
        return self._filesystem.session.lease_left_s() if self._commands.is_sent else 0.0

    def _named(self, parent: int, row: Inode | None, opened: int = 0) -> Answer:
        """Reply with an inode that got a name."""
        if row is None:
            return None
        self._tables.changed((parent, row.inode))
        self._tables.lookups.add(row.inode)
        body = self._pack.entry(self._delegated.entry(row, self._cache_s()))
        return self._when_sent(body + OPEN_OUT.pack(opened, 0, 0) if opened else body, row.inode, opened)

    def _unnamed(self, row: Inode | None, *names: tuple[int, bytes]) -> Answer:
        """Reply to a change of these names."""
        if row is None:
            return None
        self._tables.changed((names[0][0], names[-1][0], row.inode), names)
        return self._when_sent(b"")

    @answers_at_once(Opcode.CREATE)
    def create(self, inode: int, body: bytes) -> Answer:
        """Make a regular file and open it."""
        flags, mode, umask = _CREATE_IN.unpack_from(body)
        _, uid, gid = native.requests.asker()
        handle = self._delegated.create(inode, body[_CREATE_IN.size : -1], mode, uid, gid, flags, umask)
        if handle is None:
            return None
        opened = OpenFile.opened_by(uid, handle)
        self._operations.keeps_cache(opened)
        row = self._filesystem.caches.holdings.row(handle.inode)
        return self._named(inode, row, self._tables.files.add(opened))

    def _make(self, parent: int, name: bytes, mode: int, target: bytes = b"", umask: int = 0) -> Answer:
        _, uid, gid = native.requests.asker()
        row = self._delegated.make_node(
            parent=parent, name=name, mode=mode, uid=uid, gid=gid, target=target, umask=umask
        )
        return self._named(parent, row)

    @answers_at_once(Opcode.MKDIR)
    def mkdir(self, inode: int, body: bytes) -> Answer:
        """Make a directory."""
        mode, umask = _MKDIR_IN.unpack_from(body)
        return self._make(inode, body[_MKDIR_IN.size : -1], stat.S_IFDIR | stat.S_IMODE(mode), umask=umask)

    @answers_at_once(Opcode.SYMLINK)
    def symlink(self, inode: int, body: bytes) -> Answer:
        """Make a symbolic link."""
        name, target, _ = body.split(b"\0", 2)
        return self._make(inode, name, stat.S_IFLNK | 0o777, target)

    @answers_at_once(Opcode.LINK)
    def link(self, inode: int, body: bytes) -> Answer:
        """Give an inode one more name."""
        (linked,) = _NUMBER.unpack_from(body)
        return self._named(inode, self._delegated.link(linked, inode, body[_NUMBER.size : -1]))

    @answers_at_once(Opcode.UNLINK)
    def unlink(self, inode: int, body: bytes) -> Answer:
        """Remove a name."""
        return self._unnamed(self._delegated.unlink(inode, body[:-1]), (inode, body[:-1]))

    @answers_at_once(Opcode.RMDIR)
    def rmdir(self, inode: int, body: bytes) -> Answer:
        """Remove an empty directory."""
        return self._unnamed(self._delegated.rmdir(inode, body[:-1]), (inode, body[:-1]))

    @answers_at_once(Opcode.RENAME)
    def rename(self, inode: int, body: bytes) -> Answer:
        """Move a name."""
        return self._rename(inode, body[_NUMBER.size :], *_NUMBER.unpack_from(body))

    @answers_at_once(Opcode.RENAME2)
    def rename_with_flags(self, inode: int, body: bytes) -> Answer:
        """Move a name, as renameat2(2)."""
        return self._rename(inode, body[_RENAME2_IN.size :], *_RENAME2_IN.unpack_from(body))

    def _rename(self, parent: int, names: bytes, new_parent: int, flags: int = 0) -> Answer:
        name, new_name, _ = names.split(b"\0", 2)
        row = self._delegated.rename(parent, name, new_parent, new_name, flags)
        return self._unnamed(row, (parent, name), (new_parent, new_name))

    @answers_at_once(Opcode.SETATTR)
    def setattr(self, inode: int, body: bytes) -> Answer:
        """Set mode, owner or times of an inode without set-id bits and flags."""
        valid, atime_s, mtime_s, atime_ns, mtime_ns, mode, uid, gid = _SETATTR_IN.unpack_from(body)
        row = self._filesystem.caches.holdings.row(inode)
        if row is None or valid & ~_SETTABLE or row.flags or row.mode & (stat.S_ISUID | stat.S_ISGID):
            return None
        if inode in self._tables.stale_names.barriers:
            return None
        now_ns = self._filesystem.now_ns() if valid & (_ATIME_NOW | _MTIME_NOW) else 0
        values = (
            (_MODE, "mode", stat.S_IMODE(mode)),
            (_UID, "uid", uid),
            (_GID, "gid", gid),
            (_ATIME, "atime_ns", now_ns if valid & _ATIME_NOW else pack_time(atime_s * _S_NS + atime_ns)),
            (_MTIME, "mtime_ns", now_ns if valid & _MTIME_NOW else pack_time(mtime_s * _S_NS + mtime_ns)),
        )
        row = self._delegated.setattr(inode, **{name: value for bit, name, value in values if valid & bit})
        if row is None:
            return None
        self._tables.changed((inode,))
        self._operations.sizes.attributes_set(inode)
        self._tables.acls.dropped(inode)
        return self._when_sent(self._pack.attributes(self._delegated.entry(row, self._cache_s())))

    @answers_at_once(Opcode.FLUSH)
    def flush(self, inode: int, body: bytes) -> Answer:
        """Handle close(2) of a descriptor, unless it must wait for the cluster or report an error."""
        opened = self._tables.files.get(*_NUMBER.unpack_from(body))
        handle = opened.handle
        if handle.writable and handle.state.dirty:
            self._delegated.commit(handle.state)
        if not self._filesystem.known_flush(handle) or not self._commands.is_sent:
            return None
        self._operations.reads.note_cached(opened)
        return b""
