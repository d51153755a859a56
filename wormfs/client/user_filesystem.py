"""A file system that checks the permissions of one user (core/auth/permissions.py), as a kernel would.

Inode numbers can be guessed. So a user may name only inodes that the user has reached by name before, through
directories that may be searched. Requests for other inodes raise AccessDeniedError.
"""

import os
import stat
from typing import Any

from wormfs.client.content.entries import DirPage, Entry, Handle
from wormfs.client.content.pieces import Buffer
from wormfs.client.filesystem import FileSystem
from wormfs.client.requests.inline_xattrs import setattr_fields
from wormfs.client.requests.names import resolve_entry
from wormfs.core.auth import permissions as rules
from wormfs.core.auth.permissions import READ, SEARCH, WRITE, User
from wormfs.core.errors import (
    AccessDeniedError,
    ExistsError,
    IsADirectoryWormError,
    NotDirectoryError,
    NotFoundError,
    NotPermittedError,
    StaleError,
)
from wormfs.core.limits import ROOT_INODE
from wormfs.core.lru import LruDict
from wormfs.core.model.inline_xattrs import INLINE_FIELDS
from wormfs.core.namespace.conditions import Condition
from wormfs.core.namespace.renaming import RENAME_EXCHANGE
from wormfs.core.namespace.replacement import Destination, check_upload
from wormfs.rpc.changes import drop_hidden_side
from wormfs.rpc.v1 import types_pb2
from wormfs.rpc.v1.filesystem_pb2 import ChangedPath, ReadChangesReply, StatFsReply

REACHED_MAX = 100_000
"""Inodes that are remembered for each user; a user with more of them must look old ones up again."""
_ANYONE_MAKES = (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK, stat.S_IFIFO, stat.S_IFSOCK)


class Reached:
    """The inodes that one user has reached by name, those used last at the end."""

    def __init__(self) -> None:
        self._inodes = LruDict[int, None](REACHED_MAX)

    def add(self, inode: int) -> None:
        """The user reached an inode."""
        self._inodes.put(inode, None)

    def check(self, inode: int) -> None:
        """Raise AccessDeniedError for an inode that the user has not reached."""
        if inode == ROOT_INODE:
            return
        if inode not in self._inodes:
            raise AccessDeniedError(f"inode {inode}: look it up by name first")
        self._inodes.move_to_end(inode)


class _Unlimited(Reached):
    def add(self, inode: int) -> None:
        pass

    def check(self, inode: int) -> None:
        pass


class UserFileSystem:
    """The methods of FileSystem, with the rules about users. Those for open handles have none."""

    def __init__(self, filesystem: FileSystem, user: User, reached: Reached | None) -> None:
        """`reached`: None if the user gives only paths, and so cannot name an inode by its number."""
        self._all = filesystem
        self._user = user
        self._reached = _Unlimited() if reached is None else reached

    async def _row(self, inode: int, wanted: int = 0) -> types_pb2.Attributes:
        """Attributes of an inode that the user has reached and may access as `wanted`."""
        self._reached.check(inode)
        found = (await self._all.getattr(inode)).attributes
        rules.check_access(self._user, found, wanted)
        return found

    async def _directory(self, inode: int, wanted: int = 0) -> types_pb2.Attributes:
        """As `_row`. Raises NotDirectoryError for other inodes."""
        found = await self._row(inode)
        if not stat.S_ISDIR(found.mode):
            raise NotDirectoryError(f"inode {inode} is not a directory")
        rules.check_access(self._user, found, wanted)
        return found

    def _shown(self, entry: Entry) -> Entry:
        self._reached.add(entry.attributes.inode)
        return entry

    # --- names ------------------------------------------------------------------------------------

    async def lookup(self, parent: int, name: bytes) -> Entry:
        """As FileSystem."""
        await self._directory(parent, SEARCH)
        return self._shown(await self._all.lookup(parent, name))

    async def resolve(self, path: bytes) -> Entry:
        """As FileSystem."""
        return await resolve_entry(path, await self._all.getattr(ROOT_INODE), self.lookup)

    async def readdir(self, inode: int, after: bytes, limit: int) -> DirPage:
        """As FileSystem. A listing shows attributes, so the user needs READ and SEARCH."""
        await self._directory(inode, READ | SEARCH)
        page = await self._all.readdir(inode, after, limit)
        for _, entry in page.entries:
            self._reached.add(entry.attributes.inode)
        return page

    async def make_node(
        self,
        parent: int,
        name: bytes,
        mode: int,
        uid: int,
        gid: int,
        *,
        rdev: int = 0,
        target: bytes = b"",
        umask: int = 0,
    ) -> Entry:
        """As FileSystem. The inode belongs to the user, whatever `uid` and `gid` say."""
        del uid, gid
        directory = await self._check_free(parent, name)
        rules.check_access(self._user, directory, WRITE)
        if stat.S_IFMT(mode) not in _ANYONE_MAKES:
            raise NotPermittedError("only root makes device nodes")
        made = await self._all.make_node(
            parent,
            name,
            self._new_mode(directory, mode),
            self._user.uid,
            self._user.gid,
            rdev=rdev,
            target=target,
            umask=umask,
        )
        return self._shown(made)

    async def _check_free(self, parent: int, name: bytes) -> types_pb2.Attributes:
        """The directory of a new name. Raises ExistsError, which comes before a lack of WRITE."""
        directory = await self._directory(parent, SEARCH)
        if await self._found(parent, name) is None:
            return directory
        raise ExistsError(f"{name!r} exists in directory {parent}")

    def _new_mode(self, directory: types_pb2.Attributes, mode: int) -> int:
        inherits = directory.mode & stat.S_ISGID and not stat.S_ISDIR(mode)
        group = directory.gid if inherits else self._user.gid
        return rules.mode_after_chmod(self._user, mode, group) if mode & stat.S_IXGRP else mode

    async def link(self, inode: int, parent: int, name: bytes) -> Entry:
        """As FileSystem."""
        found = await self._row(inode)
        directory = await self._check_free(parent, name)
        rules.check_link(self._user, found)
        rules.check_access(self._user, directory, WRITE)
        return self._shown(await self._all.link(inode, parent, name))

    async def unlink(self, parent: int, name: bytes, *, condition: Condition | None = None) -> None:
        """As FileSystem."""
        await self._check_remove(parent, name)
        await self._all.unlink(parent, name, condition=condition)

    async def rmdir(self, parent: int, name: bytes, *, condition: Condition | None = None) -> None:
        """As FileSystem."""
        await self._check_remove(parent, name)
        await self._all.rmdir(parent, name, condition=condition)

    async def _check_remove(self, parent: int, name: bytes) -> None:
        directory = await self._directory(parent, SEARCH)
        found = (await self._all.lookup(parent, name)).attributes
        rules.check_remove(self._user, directory, found)

    async def rename(
        self,
        parent: int,
        name: bytes,
        new_parent: int,
        new_name: bytes,
        flags: int,
        *,
        condition: Condition | None = None,
    ) -> None:
        """As FileSystem."""
        user = self._user
        old_directory = await self._directory(parent, SEARCH)
        new_directory = await self._directory(new_parent, SEARCH)
        found = (await self._all.lookup(parent, name)).attributes
        replaced = await self._found(new_parent, new_name)
        if replaced is not None and replaced.inode == found.inode and condition is None:
            return  # as rename(2): two names of one file stay
        rules.check_remove(user, old_directory, found)
        if replaced is None:
            rules.check_access(user, new_directory, WRITE)
        else:
            rules.check_remove(user, new_directory, replaced)
        exchanged = (replaced,) if replaced is not None and flags & RENAME_EXCHANGE else ()
        if replaced is not None and not exchanged and stat.S_ISDIR(found.mode) > stat.S_ISDIR(replaced.mode):
            raise NotDirectoryError(f"a directory cannot replace inode {replaced.inode}, which is none")
        for moved in (found, *exchanged):
            if parent != new_parent and stat.S_ISDIR(moved.mode):
                rules.check_access(user, moved, WRITE)  # its entry ".." changes
        await self._all.rename(parent, name, new_parent, new_name, flags, condition=condition)

    async def check_publish(self, to: Destination) -> None:
        """As FileSystem."""
        await self._check_upload(to)
        await self._all.check_publish(to, self._user)

    async def publish(
        self, handle: Handle, to: Destination, source: tuple[int, bytes] | None = None
    ) -> Entry:
        """As FileSystem."""
        await self._check_upload(to)
        return self._shown(await self._all.publish(handle, to, source, self._user))

    async def _check_upload(self, to: Destination) -> None:
        """The master checks this again, unless it is older, or shows one owner for all files."""
        directory = await self._directory(to.parent, SEARCH)
        check_upload(self._user, directory, await self._found(to.parent, to.name), to)

    async def _found(self, parent: int, name: bytes) -> types_pb2.Attributes | None:
        try:
            return (await self._all.lookup(parent, name)).attributes
        except NotFoundError:
            return None

    async def read_changes(self, inode: int, cursor: str, path: bytes = b"") -> ReadChangesReply:
        """As FileSystem, with only the paths that the user could find by listing directories now."""
        await self._directory(inode, READ | SEARCH)
        reply, listable = await self._all.read_changes(inode, cursor, path), dict[int, bool]()

        async def is_visible(place: ChangedPath) -> bool:
            for directory in place.directories:
                if directory not in listable:
                    listable[directory] = await self._may_list(directory)
            return all(listable[directory] for directory in place.directories)

        shown = ReadChangesReply(cursor=reply.cursor, is_current=reply.is_current)
        for change in reply.changes:
            new, old = await is_visible(change.at), change.HasField("old") and await is_visible(change.old)
            if new or old:
                drop_hidden_side(change, new=new, old=old)
                shown.changes.append(change)
        return shown

    async def _may_list(self, directory: int) -> bool:
        try:
            rules.check_access(self._user, (await self._all.getattr(directory)).attributes, READ | SEARCH)
        except AccessDeniedError, NotFoundError, NotPermittedError, StaleError:
            return False
        return True

    # --- attributes -------------------------------------------------------------------------------

    async def getattr(self, inode: int) -> Entry:
        """As FileSystem."""
        self._reached.check(inode)
        return await self._all.getattr(inode)

    async def readlink(self, inode: int) -> bytes:
        """As FileSystem."""
        self._reached.check(inode)
        return await self._all.readlink(inode)

    async def setattr(
        self,
        inode: int,
        *,
        mode: int | None = None,
        uid: int | None = None,
        gid: int | None = None,
        size_bytes: int | None = None,
        flags: int | None = None,
        touch: bool = False,
        **more: Any,
    ) -> Entry:
        """As FileSystem. `more`: times, ACLs and file capabilities."""
        user, found = self._user, await self._row(inode)
        times_ns = more.keys() - INLINE_FIELDS.values()
        inline = {field: more[field] for field in INLINE_FIELDS.values() if more.get(field) is not None}
        if inline:
            rules.check_new_inline(user, found, inline)
        if size_bytes is not None:
            if stat.S_ISDIR(found.mode):
                raise IsADirectoryWormError(f"inode {inode} is a directory")
            rules.check_access(user, found, WRITE)
        if flags is not None:
            rules.check_new_flags(user, found, flags)
        if uid is not None or gid is not None:
            rules.check_new_owner(user, found, uid, gid)
        if mode is not None:
            rules.check_owner(user, found)
            mode = rules.mode_after_chmod(user, mode, found.gid if gid is None else gid)
        elif size_bytes is not None or uid is not None or gid is not None:
            rule = rules.mode_after_write if uid is None and gid is None else rules.mode_after_chown
            changed = rule(user, found)
            mode = stat.S_IMODE(changed) if changed != found.mode else None
        if mode is None and "access_acl" in inline:
            mode = rules.mode_with_acl(user, found, inline["access_acl"])
        if "ctime_ns" in times_ns:
            raise NotPermittedError.at(inode, "only root sets the time of the last change")
        if times_ns and not (touch and found.uid != user.uid):
            rules.check_owner(user, found)
        elif times_ns:
            rules.check_access(user, found, WRITE)
        return await self._all.setattr(
            inode, mode=mode, uid=uid, gid=gid, size_bytes=size_bytes, flags=flags, touch=touch, **more
        )

    async def getxattr(self, inode: int, name: bytes) -> bytes:
        """As FileSystem."""
        rules.check_xattr(self._user, await self._row(inode), name, write=False)
        return await self._all.getxattr(inode, name)

    async def listxattrs(self, inode: int) -> list[bytes]:
        """As FileSystem, without the attributes that only root sees."""
        self._reached.check(inode)
        names = await self._all.listxattrs(inode)
        return [name for name in names if not name.startswith(b"trusted.")]

    async def setxattr(self, inode: int, name: bytes, value: bytes, flags: int = 0) -> None:
        """As FileSystem."""
        found = await self._row(inode)
        if name not in INLINE_FIELDS:
            rules.check_xattr(self._user, found, name, write=True)
            await self._all.setxattr(inode, name, value, flags)
        elif fields := setattr_fields(found, name, value, flags):
            await self.setattr(inode, **fields)

    async def removexattr(self, inode: int, name: bytes) -> None:
        """As FileSystem."""
        if name in INLINE_FIELDS:
            await self.setxattr(inode, name, b"")
            return
        rules.check_xattr(self._user, await self._row(inode), name, write=True)
        await self._all.removexattr(inode, name)

    # --- opening ----------------------------------------------------------------------------------

    async def create(
        self, parent: int, name: bytes, mode: int, uid: int, gid: int, flags: int, *, umask: int = 0
    ) -> tuple[Entry, Handle]:
        """As FileSystem. A new file belongs to the user, whatever `uid` and `gid` say."""
        del uid, gid
        directory = await self._directory(parent, SEARCH)
        while True:
            try:
                found = await self.lookup(parent, name)
            except NotFoundError:
                rules.check_access(self._user, directory, WRITE | SEARCH)
            else:
                if flags & os.O_EXCL:
                    raise ExistsError(f"{name!r} exists in directory {parent}")
                return found, await self.open(found.attributes.inode, flags)
            wanted = self._new_mode(directory, stat.S_IFREG | stat.S_IMODE(mode))
            owner = (self._user.uid, self._user.gid)
            try:
                entry, handle = await self._all.create(
                    parent, name, wanted, *owner, flags | os.O_EXCL, umask=umask
                )
            except ExistsError:  # somebody made it since the lookup
                continue
            return self._shown(entry), handle

    async def make_unnamed(
        self, directory: int, mode: int, uid: int, gid: int, flags: int, *, umask: int = 0
    ) -> tuple[Entry, Handle]:
        """As `create`."""
        del uid, gid
        wanted = self._new_mode(await self._directory(directory, WRITE | SEARCH), stat.S_IMODE(mode))
        owner = (self._user.uid, self._user.gid)
        entry, handle = await self._all.make_unnamed(directory, wanted, *owner, flags, umask=umask)
        return self._shown(entry), handle

    async def open(self, inode: int, flags: int) -> Handle:
        """As FileSystem."""
        access = flags & os.O_ACCMODE
        wanted = (READ if access != os.O_WRONLY else 0) | (WRITE if access != os.O_RDONLY else 0)
        found = await self._row(inode)
        if stat.S_ISDIR(found.mode):
            raise IsADirectoryWormError(f"inode {inode} is a directory")
        rules.check_access(self._user, found, wanted | (WRITE if flags & os.O_TRUNC else 0))
        if flags & os.O_NOATIME:
            rules.check_owner(self._user, found)
        mode = rules.mode_after_write(self._user, found)
        if (wanted & WRITE or flags & os.O_TRUNC) and mode != found.mode:
            await self._all.setattr(inode, mode=stat.S_IMODE(mode))
        return await self._all.open(inode, flags)

    # --- open files -------------------------------------------------------------------------------

    async def read(self, handle: Handle, offset_bytes: int, length_bytes: int) -> Buffer:
        """As FileSystem."""
        return await self._all.read(handle, offset_bytes, length_bytes)

    async def write(self, handle: Handle, offset_bytes: int, data: Buffer) -> int:
        """As FileSystem."""
        return await self._all.write(handle, offset_bytes, data)

    async def seek(self, handle: Handle, offset_bytes: int, *, hole: bool) -> int:
        """As FileSystem."""
        return await self._all.seek(handle, offset_bytes, hole=hole)

    async def copy_range(
        self, source: Handle, source_offset: int, target: Handle, target_offset: int, length_bytes: int
    ) -> int:
        """As FileSystem."""
        return await self._all.copy_range(source, source_offset, target, target_offset, length_bytes)

    async def flush(self, handle: Handle) -> None:
        """As FileSystem."""
        await self._all.flush(handle)

    async def fsync(self, handle: Handle) -> None:
        """As FileSystem."""
        await self._all.fsync(handle)

    async def release(self, handle: Handle) -> None:
        """As FileSystem."""
        await self._all.release(handle)

    async def sync(self) -> None:
        """As FileSystem."""
        await self._all.sync()

    async def statfs(self, inode: int) -> StatFsReply:
        """As FileSystem."""
        return await self._all.statfs(inode)
