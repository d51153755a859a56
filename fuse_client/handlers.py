"""The FUSE request handlers: each one converts its arguments, and calls the client's `FileSystem` once.

The kernel checks permissions (`default_permissions`), and caches under the leases that `FileSystem` holds.
The kernel leaves the umask to the mount, because a directory's default ACL overrides it.
"""

import errno
import logging
import os
import stat
from collections.abc import Collection, Sequence
from functools import partial
from typing import TYPE_CHECKING

import pyfuse3
import trio
from pyfuse3 import EntryAttributes, FileInfo, FUSEError, ReaddirToken, RequestContext, SetattrFields

from fuse_client import interrupts, threads
from fuse_client.attributes import to_statvfs
from fuse_client.counters import traffic
from fuse_client.errno_map import answers_errno
from fuse_client.file_sizes import FileSizes
from fuse_client.kernel_tables import KernelTables
from fuse_client.listings import FIRST_COOKIE, OpenDirectory
from fuse_client.raw_requests import flags_of_read, flags_of_write, times_set_to_now
from fuse_client.reads import FirstPages, Reads
from fuse_client.set_id import mode_after_setattr, mode_with_acl, take_set_id
from fuse_client.stale_names import leads_to_submount
from fuse_client.tables import OpenFile
from wormfs.client.requests.inline_xattrs import setattr_fields
from wormfs.core.errors import UnavailableError, WormError
from wormfs.core.limits import LISTING_PAGE_DEFAULT, ROOT_INODE
from wormfs.core.model.inline_xattrs import ACCESS_ACL, CAPABILITY, INLINE_FIELDS
from wormfs.core.objects.records import CONFIGURATION_XATTRS
from wormfs.core.times import pack_time
from wormfs.system.mounts import STATE_XATTR, MountState

if TYPE_CHECKING:
    from wormfs.client.filesystem import Entry, FileSystem, Handle

_log = logging.getLogger(__name__)
_PERMISSIONS = 0o7777
DOTS = (b".", b"..")
UNKNOWN_INODE = 0xFFFFFFFF  # as libfuse's FUSE_UNKNOWN_INO: nothing looks at the inode of ".."
_STACKTRACE = b"fuse_stacktrace"
FETCHED_ANEW_MAX = 3
"""How often one request for entries may fetch a page again, because its next entry was changed."""


class MountOperations(pyfuse3.Operations):
    """One mount's handlers."""

    supports_dot_lookup = True
    enable_writeback_cache = False  # the kernel would ignore sizes changed by other mounts

    def __init__(
        self,
        filesystem: FileSystem,
        tables: KernelTables,
        sizes: FileSizes,
        first_pages: FirstPages | None = None,
        flags: Collection[str] = (),
    ) -> None:
        """`flags`: the options of mount(8)."""
        self.syncs_names = "dirsync" in flags or "sync" in flags  # the kernel leaves that to the file system
        self.enable_acl = "noacl" not in flags
        self._filesystem = filesystem
        self.sizes = sizes
        self._first_pages = first_pages
        self._changing = tables.changing
        self._lookups = tables.lookups
        self._note_lookup = tables.recent_lookups.add
        self._files = tables.files
        self._listings = tables.listings
        self._cookies = tables.cookies
        self._directories = tables.directories
        self._pages = tables.pages
        self._copies = tables.copies
        self._acls = tables.acls
        self._stale_names = tables.stale_names
        self._invalidated = tables.invalidated
        self._last_changed = tables.last_changed
        self.reads = Reads(
            filesystem,
            tables.drop_attributes,
            tables.stale_names.barriers,
            tables.acls,
            of_directories="nodiratime" not in flags,
        )
        self.entries_at_once = LISTING_PAGE_DEFAULT
        """A reply to READDIRPLUS has no more entries, even if it has space for many pages."""

    def _given(self, entry: Entry) -> EntryAttributes:
        """Convert an entry for a reply that counts as one more lookup of the inode."""
        interrupts.check_heard()
        self._lookups.add(entry.attributes.inode)
        return self.reads.show(entry)

    async def _named(self, entry: Entry) -> EntryAttributes:
        """As `_given`, for an inode that has just got a name."""
        await self._sync_names()
        return self._given(entry)

    async def _sync_names(self) -> None:
        if self.syncs_names:
            await self._filesystem.session.sync()

    # --- names

    @answers_errno
    async def lookup(self, parent_inode: int, name: bytes, ctx: RequestContext) -> EntryAttributes:
        """Find a name."""
        with self._directories.hold(parent_inode):
            try:
                entry = await self._filesystem.lookup(parent_inode, name)
            except UnavailableError:
                # The kernel drops a name whose lookup fails, and detaches all below it, except after EINTR.
                if await leads_to_submount(name):
                    raise FUSEError(errno.EINTR) from None
                raise
            self._note_lookup(entry.attributes.inode)
            return self._given(entry)

    async def forget(self, inode_list: Sequence[tuple[int, int]]) -> None:
        """The kernel dropped inodes from its cache. Never fails."""
        self.forget_now(inode_list)

    def forget_now(self, inodes: Sequence[tuple[int, int]]) -> None:
        """As `forget`, but synchronous. `inodes`: pairs of an inode and the number of lookups to subtract."""
        gone = self._lookups.subtract(inodes)
        if gone:
            self._invalidated.difference_update(gone)
            for inode in self._acls.told.keys() & gone:
                self._acls.dropped(inode)
            for inode in self._last_changed.keys() & gone:
                del self._last_changed[inode]
            for inode in self._copies.counts.keys() & gone:
                del self._copies.counts[inode]
            if self._first_pages is not None:
                self._first_pages.forget(gone)
            try:
                self._filesystem.forget(gone)
            except Exception:
                _log.exception("forget: a bug in WormFS")

    @answers_errno
    async def mknod(
        self, parent_inode: int, name: bytes, mode: int, rdev: int, ctx: RequestContext
    ) -> EntryAttributes:
        """Make a closed file, a device node, a fifo or a socket."""
        with self._directories.hold(parent_inode), self._changing(parent_inode):
            made = await self._filesystem.make_node(
                parent_inode, name, mode, ctx.uid, ctx.gid, rdev=rdev, umask=ctx.umask
            )
            return await self._named(made)

    @answers_errno
    async def mkdir(self, parent_inode: int, name: bytes, mode: int, ctx: RequestContext) -> EntryAttributes:
        """Make a directory."""
        wanted = stat.S_IFDIR | (mode & _PERMISSIONS)
        with self._directories.hold(parent_inode), self._changing(parent_inode):
            made = await self._filesystem.make_node(
                parent_inode, name, wanted, ctx.uid, ctx.gid, umask=ctx.umask
            )
            return await self._named(made)

    @answers_errno
    async def symlink(
        self, parent_inode: int, name: bytes, target: bytes, ctx: RequestContext
    ) -> EntryAttributes:
        """Make a symbolic link."""
        with self._directories.hold(parent_inode), self._changing(parent_inode):
            made = await self._filesystem.make_node(
                parent_inode, name, stat.S_IFLNK | 0o777, ctx.uid, ctx.gid, target=target
            )
            return await self._named(made)

    @answers_errno
    async def link(
        self, inode: int, new_parent_inode: int, new_name: bytes, ctx: RequestContext
    ) -> EntryAttributes:
        """Give an inode one more name."""
        with self._directories.hold(new_parent_inode), self._changing(inode, new_parent_inode):
            return await self._named(await self._filesystem.link(inode, new_parent_inode, new_name))

    @answers_errno
    async def unlink(self, parent_inode: int, name: bytes, ctx: RequestContext) -> None:
        """Remove a name; the inode lives on while it is open."""
        removed = ((parent_inode, name),)
        with self._directories.hold(parent_inode), self._changing(parent_inode, names=removed):
            await self._filesystem.unlink(parent_inode, name)
            await self._sync_names()

    @answers_errno
    async def rmdir(self, parent_inode: int, name: bytes, ctx: RequestContext) -> None:
        """Remove an empty directory."""
        removed = ((parent_inode, name),)
        with self._directories.hold(parent_inode), self._changing(parent_inode, names=removed):
            await self._filesystem.rmdir(parent_inode, name)
            await self._sync_names()

    @answers_errno
    async def rename(
        self,
        parent_inode_old: int,
        name_old: bytes,
        parent_inode_new: int,
        name_new: bytes,
        flags: int,
        ctx: RequestContext,
    ) -> None:
        """Move a name, and replace an existing one. Passes on the flags of renameat2(2)."""
        parents = (parent_inode_old, parent_inode_new)
        moved = ((parent_inode_old, name_old), (parent_inode_new, name_new))
        with self._directories.hold(*parents), self._changing(*parents, names=moved):
            await self._filesystem.rename(parent_inode_old, name_old, parent_inode_new, name_new, flags)
            await self._sync_names()

    @answers_errno
    async def readlink(self, inode: int, ctx: RequestContext) -> bytes:
        """A symbolic link's target."""
        self.reads.note_inode(inode)
        return await self._filesystem.readlink(inode)

    # --- attributes

    @answers_errno
    async def getattr(self, inode: int, ctx: RequestContext) -> EntryAttributes:
        """An inode's attributes."""
        if inode in self._stale_names.barriers:
            await self._stale_names.wait(inode, ctx.pid)
        return self.reads.show(await self.sizes.getattr(inode))

    @answers_errno
    async def setattr(
        self, inode: int, attr: EntryAttributes, fields: SetattrFields, fh: int | None, ctx: RequestContext
    ) -> EntryAttributes:
        """Change attributes; truncate and extend."""
        atime_is_now, mtime_is_now = times_set_to_now()
        if atime_is_now:  # by the master's clock, which dates all changes
            attr.st_atime_ns = self._filesystem.now_ns()
        if mtime_is_now:
            attr.st_mtime_ns = self._filesystem.now_ns()
        dated = (fields.update_atime and not atime_is_now) or (fields.update_mtime and not mtime_is_now)
        with self._changing(inode):
            return await self._set_attributes(inode, attr, fields, ctx, touch=not dated)

    async def _set_attributes(
        self, inode: int, attr: EntryAttributes, fields: SetattrFields, ctx: RequestContext, *, touch: bool
    ) -> EntryAttributes:
        mode = attr.st_mode & _PERMISSIONS if fields.update_mode else None
        sets_owner = fields.update_uid or fields.update_gid
        sets_times = fields.update_atime or fields.update_mtime or fields.update_ctime
        if mode is None:
            may_lose_bits = sets_owner or (ctx.uid != 0 and (fields.update_size or not sets_times))
        else:
            may_lose_bits = bool(mode & stat.S_ISGID) and ctx.uid != 0
        if may_lose_bits:
            found = (await self._filesystem.getattr(inode)).attributes
            mode = mode_after_setattr(found, ctx, mode, sets_owner=sets_owner, sets_size=fields.update_size)
        entry = await self._filesystem.setattr(
            inode,
            mode=mode,
            uid=attr.st_uid if fields.update_uid else None,
            gid=attr.st_gid if fields.update_gid else None,
            size_bytes=attr.st_size if fields.update_size else None,
            atime_ns=pack_time(attr.st_atime_ns) if fields.update_atime else None,
            mtime_ns=pack_time(attr.st_mtime_ns) if fields.update_mtime else None,
            ctime_ns=pack_time(attr.st_ctime_ns) if fields.update_ctime else None,
            touch=touch,
        )
        self.sizes.attributes_set(inode)
        self._acls.dropped(inode)
        return self.reads.show(entry)

    @answers_errno
    async def access(self, inode: int, mode: int, ctx: RequestContext) -> bool:
        """Never called under default_permissions, where the kernel checks by itself."""
        return True

    @answers_errno
    async def statfs(self, ctx: RequestContext) -> pyfuse3.StatvfsData:
        """Space and inodes."""
        return to_statvfs(await self._filesystem.statfs())

    # --- open files

    def _opened(self, opened: OpenFile) -> FileInfo:
        """Number the handle."""
        keep = self.keeps_cache(opened)
        return FileInfo(fh=self._files.add(opened), direct_io=opened.is_direct, keep_cache=keep)

    def keeps_cache(self, opened: OpenFile) -> bool:
        """Whether the kernel may keep its pages of an opened file. May first fill them for a small file."""
        handle = opened.handle
        keeps = self._filesystem.pages.opened(handle)
        given = self._first_pages is not None and self._first_pages.give(handle)
        self.sizes.opened(handle.inode)
        opened.was_cached = given or keeps
        return opened.was_cached

    async def _close_unheard(self, handle: Handle) -> None:
        """Close a file that was opened for a caller that a signal interrupted before the reply."""
        if not interrupts.is_heard():
            await self._filesystem.release(handle)
            interrupts.check_heard()

    @answers_errno
    async def open(self, inode: int, flags: int, ctx: RequestContext) -> FileInfo:
        """Open an inode; O_TRUNC and O_APPEND are passed on."""
        with self._changing(*((inode,) if flags & os.O_TRUNC else ())):
            if flags & os.O_TRUNC:
                await take_set_id(self._filesystem, inode, ctx)
            handle = await self._filesystem.open(inode, flags)
        await self.sizes.prepare_open(inode)
        await self._close_unheard(handle)
        return self._opened(OpenFile.opened_by(ctx.uid, handle))

    @answers_errno
    async def create(
        self, parent_inode: int, name: bytes, mode: int, flags: int, ctx: RequestContext
    ) -> tuple[FileInfo, EntryAttributes]:
        """Make a regular file and open it."""
        wanted = mode & _PERMISSIONS
        named = ((parent_inode, name),)  # it may have been there, and be truncated
        with self._directories.hold(parent_inode), self._changing(parent_inode, names=named):
            entry, handle = await self._filesystem.create(
                parent_inode, name, wanted, ctx.uid, ctx.gid, flags, umask=ctx.umask
            )
            try:
                await self._sync_names()
            except WormError:
                await self._filesystem.release(handle)
                raise
            await self._close_unheard(handle)
            return self._opened(OpenFile.opened_by(ctx.uid, handle)), self._given(entry)

    @answers_errno
    async def read(self, fh: int, off: int, size: int) -> bytes:
        """Return file bytes, fewer only at the end. The result may be any kind of buffer."""
        opened = self._files.get(fh)
        handle, pages = opened.handle, self._filesystem.pages
        self.reads.note(opened)
        with self._pages.hold(handle.inode):
            if pages.may_fill(handle):
                content = await self._filesystem.read(handle, off, size)
            else:
                maps_file = partial(threads.may_map, interrupts.caller_thread(), handle.inode)
                flags = (flags_of_read() or handle.flags) | opened.is_direct * os.O_DIRECT
                async with pages.filling(handle, off, size, flags, maps_file):
                    content = await self._filesystem.read(handle, off, size)
        traffic.read_bytes += len(content)
        return content  # type: ignore[return-value]

    @answers_errno
    async def write(self, fh: int, off: int, buf: bytes) -> int:
        """Write all of `buf`."""
        flags = flags_of_write()
        opened = self._files.get(fh)
        if flags and (flags & os.O_DIRECT or opened.is_direct):
            interrupts.note_direct_write()
        inode = opened.handle.inode
        with self._pages.hold(inode), self._changing(inode), self._copies.handling(inode, flags):
            if opened.take_set_id:
                await take_set_id(self._filesystem, inode)
                opened.take_set_id = False
            written_bytes = await self._filesystem.write(opened.handle, off, buf, flags)
        traffic.written_bytes += written_bytes
        return written_bytes

    @answers_errno
    async def flush(self, fh: int) -> None:
        """close(2) of one descriptor: commits what was written, and reports errors."""
        opened = self._files.get(fh)
        self.reads.note_cached(opened)
        await self._filesystem.flush(opened.handle)

    @answers_errno
    async def fsync(self, fh: int, datasync: bool) -> None:
        """Everything written is durable on return."""
        await self._filesystem.fsync(self._files.get(fh).handle, datasync)

    @answers_errno
    async def release(self, fh: int) -> None:
        """The last descriptor is closed. No program sees an error of this handler."""
        await self._filesystem.release(self._files.remove(fh).handle)

    # --- open directories

    @answers_errno
    async def opendir(self, inode: int, ctx: RequestContext) -> int:
        """Start a listing; nothing is fetched yet."""
        # pyfuse3 does not pass the flags (listings.py), but an NFS server is root.
        return self._listings.add(OpenDirectory(inode, gives_cookies=ctx.uid == 0))

    @answers_errno
    async def readdir(self, fh: int, start_id: int, token: ReaddirToken) -> None:
        """Fill one reply with entries and their attributes. "." and ".." are not counted as lookups."""
        listing = self._listings.get(fh)
        if start_id == 0:
            self.reads.note_listing(listing.inode)
        with self._directories.hold(listing.inode):
            for number in range(start_id, len(DOTS)):
                if not _give_dot(token, listing.inode, number):
                    return
            given: list[int] = []
            try:
                if start_id >= FIRST_COOKIE:
                    listing.seek_name(await self._cookies.find(start_id, listing, self._filesystem))
                else:
                    listing.seek(max(0, start_id - len(DOTS)), anew=start_id == 0)
                await self._give_entries(listing, token, given)
            finally:
                if not interrupts.is_heard():
                    self._lookups.subtract([(inode, 1) for inode in given])

    async def _give_entries(self, listing: OpenDirectory, token: ReaddirToken, given: list[int]) -> None:
        now_s = trio.current_time()
        fetched_anew = 0
        while len(given) < self.entries_at_once:
            if listing.used_up:
                if listing.page.end:
                    return
                listing.forget_page()  # changes from here on are noted, so that old entries are not cached
                listing.fetching = True
                try:
                    page = await self._filesystem.readdir(listing.inode, listing.cursor, LISTING_PAGE_DEFAULT)
                except WormError:
                    if given:  # the kernel gets these entries now, and the error with its next request
                        return
                    raise
                finally:
                    listing.fetching = False
                now_s = trio.current_time()
                listing.load(page, now_s)
                continue
            if not listing.count_fresh(1) and fetched_anew < FETCHED_ANEW_MAX:
                # Do not send it, even with a timeout of 0: the kernel would take the entry for newer than the
                # change.
                fetched_anew += 1
                listing.forget_page()
                continue
            name = listing.page.names[listing.position]
            entry = listing.page.entry(listing.position)
            entry.cache_s = listing.cache_s(now_s)
            made = self.reads.show(entry)
            offset = self._cookies.give(name) if listing.gives_cookies else listing.next_offset() + len(DOTS)
            if not pyfuse3.readdir_reply(token, name, made, offset):
                return
            self._lookups.add(made.st_ino)
            listing.advance(name)
            given.append(made.st_ino)

    @answers_errno
    async def releasedir(self, fh: int) -> None:
        """The listing ends."""
        self._listings.remove(fh)

    @answers_errno
    async def fsyncdir(self, fh: int, datasync: bool) -> None:
        """Every change of names answered so far is durable on return."""
        inode = self._listings.get(fh).inode
        if inode == ROOT_INODE:  # as by `wormfs mount --flush`, after its syncfs(2)
            await self._copies.wait_all()
        await self._filesystem.fsync_directory(inode)

    # --- extended attributes

    @answers_errno
    async def getxattr(self, inode: int, name: bytes, ctx: RequestContext) -> bytes:
        """One extended attribute, or the mount's state for commands. That never waits."""
        if name == STATE_XATTR:
            session = self._filesystem.session
            root, waits_for = session.root, session.outage.why if session.link.awaits_first_session else ""
            return MountState(root.name, waits_for, root.mounted.root if root.mounted else 0).encode()
        if name not in INLINE_FIELDS:
            return await self._filesystem.getxattr(inode, name)
        if not self.enable_acl:
            raise FUSEError(errno.ENODATA if name == CAPABILITY else errno.EOPNOTSUPP)
        value = self._acls.known_value(self._filesystem, inode, name)
        if value is None:
            entry = await self._filesystem.getattr(inode)
            self._acls.shown(entry)
            value = self._acls.value(entry.attributes, name, entry.cache_s)
        if not value:
            raise FUSEError(errno.ENODATA)
        return value

    @answers_errno
    async def setxattr(self, inode: int, name: bytes, value: bytes, ctx: RequestContext) -> None:
        """Set one; pyfuse3 has checked XATTR_CREATE and XATTR_REPLACE by a getxattr."""
        if name == _STACKTRACE and inode == ROOT_INODE:
            self.stacktrace()
        elif name in INLINE_FIELDS:
            await self._set_inline(inode, name, value, ctx)
        else:
            await self._filesystem.setxattr(inode, name, value)

    async def _set_inline(self, inode: int, name: bytes, value: bytes, ctx: RequestContext) -> None:
        if not self.enable_acl:
            raise FUSEError(errno.EOPNOTSUPP)
        found = (await self._filesystem.getattr(inode)).attributes
        fields = setattr_fields(found, name, value)
        if name == ACCESS_ACL and (mode := mode_with_acl(found, ctx, value)) is not None:
            fields["mode"] = fields.get("mode", mode) & ~stat.S_ISGID
        if not fields:
            return
        # The kernel has checked the owner that it cached, even if a chown elsewhere has invalidated that.
        is_owner = ctx.uid in (0, found.uid) or threads.overrides_owner(ctx.pid, found.uid)
        if name != CAPABILITY and not is_owner:
            raise FUSEError(errno.EPERM)
        if not (value or found.inline_xattrs or found.flags):  # as `cp -p` does for each directory
            return
        try:
            with self._changing(inode):
                entry = await self._filesystem.setattr(inode, **fields)
        finally:
            self._acls.expired((inode,))
        if name != CAPABILITY:
            self._acls.dropped(inode)
        self._acls.shown(entry)

    @answers_errno
    async def listxattr(self, inode: int, ctx: RequestContext) -> Sequence[bytes]:
        """Without a bucket's configuration: else `cp -a` of a snapshot would bring back an old policy."""
        return [name for name in await self._filesystem.listxattrs(inode) if name not in CONFIGURATION_XATTRS]

    @answers_errno
    async def removexattr(self, inode: int, name: bytes, ctx: RequestContext) -> None:
        """Remove one."""
        if name in INLINE_FIELDS:
            await self._set_inline(inode, name, b"", ctx)
        else:
            await self._filesystem.removexattr(inode, name)


def _give_dot(token: ReaddirToken, inode: int, number: int) -> bool:
    made = EntryAttributes()
    made.st_ino = inode if number == 0 else UNKNOWN_INODE
    made.st_mode = stat.S_IFDIR | 0o755
    made.attr_timeout = made.entry_timeout = 0
    return pyfuse3.readdir_reply(token, DOTS[number], made, number + 1)
