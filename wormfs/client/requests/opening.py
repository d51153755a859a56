"""Opening and closing files, and making new ones that are open."""

import os
import stat
from contextlib import nullcontext
from functools import partial

import trio

from wormfs.client.content.entries import Entry, Handle, locked_for_writing
from wormfs.client.delegated.operations import DelegatedOperations
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.requests.attributes import AttributeChanges
from wormfs.client.requests.flushing import UploadPacks
from wormfs.client.requests.known_answers import KnownAnswers
from wormfs.client.requests.names import NameRequests
from wormfs.core.auth.acls import under_umask
from wormfs.core.errors import IsADirectoryWormError, WormError
from wormfs.core.model.inode_flags import check_writable
from wormfs.rpc import methods
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2


class OpenRequests:
    """The operations open, create and release."""

    def __init__(
        self,
        files: OpenFiles,
        names: NameRequests,
        attributes: AttributeChanges,
        known: KnownAnswers,
        delegated: DelegatedOperations,
        uploads: UploadPacks,
        nursery: trio.Nursery,
    ) -> None:
        self._session = files.session
        self._inodes = files.inodes
        self._maps = files.maps
        self._names = names
        self._setattr = attributes.setattr
        self._known = known
        self._leases = files.leases
        self._writer = files.writer
        self._locks = files.locks
        self._losses = files.losses
        self._delegated = delegated
        self._reservations = files.reservations
        self._uploads = uploads
        self._nursery = nursery

    async def create(
        self, parent: int, name: bytes, mode: int, uid: int, gid: int, flags: int, *, umask: int = 0
    ) -> tuple[Entry, Handle]:
        """Make a regular file and open it; an existing one is opened unless O_EXCL is given."""
        create = partial(self._delegated.create, parent, name, mode, uid, gid, flags, umask)
        if made := await self._delegated.attempt(
            create, (parent, name), makes=True, undo=self._known.known_release
        ):
            return Entry(made.state.attributes, self._delegated.cache_s(parent, made.inode)), made
        request = filesystem_pb2.MakeNodeRequest(
            parent=parent,
            name=name,
            **under_umask(stat.S_IFREG | stat.S_IMODE(mode), umask),
            uid=uid,
            gid=gid,
            exclusive=bool(flags & os.O_EXCL),
            open=True,
        )
        request.caller.SetInParent()
        returned = self._inodes.returns.count
        reply = await self._names.make(request)
        handle = await self._resized(self._inodes.opened(reply, flags, returned))
        if self._reservations.are_needed:
            self._reservations.adopt(handle.state, reply.message.credit)
        if reply.message.created:
            self._uploads.begin(handle.state, reply.message)
        else:
            try:
                if handle.writable:
                    found = handle.state.attributes
                    check_writable(handle.inode, found.flags, appends=bool(flags & os.O_APPEND))
                if flags & os.O_TRUNC:
                    await self._setattr(handle.inode, size_bytes=0)
            except BaseException:
                await self.release(handle)
                raise
        return self._inodes.entry(handle.state.attributes, reply.pushes_seen, parent), handle

    async def make_unnamed(
        self, directory: int, mode: int, uid: int, gid: int, flags: int, *, umask: int = 0, cold: bool = False
    ) -> tuple[Entry, Handle]:
        """Make a regular file without a name (O_TMPFILE) and open it; `link` may give it one.

        `cold`: it gets the directory's policy for cold files, if there is one.
        """
        self._session.check_master("files without a name")
        request = filesystem_pb2.MakeNodeRequest(
            parent=directory,
            **under_umask(stat.S_IMODE(mode), umask),
            uid=uid,
            gid=gid,
            open=True,
            unnamed=True,
            cold=cold,
        )
        request.caller.SetInParent()
        returned = self._inodes.returns.count
        reply = await self._session.command(methods.METADATA_MAKE_NODE, request)
        self._losses.made(reply.message.attributes.inode)
        handle = self._inodes.opened(reply, flags, returned)
        self._uploads.begin(handle.state, reply.message)
        return self._inodes.entry(handle.state.attributes, reply.pushes_seen), handle

    async def open(self, inode: int, flags: int) -> Handle:
        """Open a file; `flags` as open(2). O_APPEND and O_TRUNC are honoured."""
        truncates = bool(flags & os.O_TRUNC)
        if truncates and inode in self._inodes.states:  # after the dirty bytes are committed
            await self._setattr(inode, size_bytes=0)
            truncates = False
        if truncates and flags & os.O_ACCMODE != os.O_RDONLY:
            truncate = partial(self._open_truncated, inode, flags)
            if handle := await self._delegated.attempt(truncate, inode=inode, undo=self._known.known_release):
                return handle
        known = self._known.known_open(inode, flags)
        if (
            known is None
            and flags & (os.O_ACCMODE | os.O_TRUNC) == os.O_RDONLY
            and await self._known.missed_open(inode)
        ):
            known = self._known.known_open(inode, flags)
        if known is not None:
            return known
        request = metadata_pb2.OpenFileRequest(
            inode=inode,
            write=flags & os.O_ACCMODE != os.O_RDONLY,
            truncate=truncates,
            append=bool(flags & os.O_APPEND),
        )
        request.caller.SetInParent()
        ask = self._session.command if truncates else self._maps.query  # a plain open is not logged
        returned = self._inodes.returns.count
        with self._inodes.resizes.changing(inode) if truncates else nullcontext():
            reply = await ask(methods.METADATA_OPEN_FILE, request)
        if stat.S_ISDIR(reply.message.attributes.mode):
            raise IsADirectoryWormError(f"inode {inode} is a directory")
        return await self._resized(self._inodes.opened(reply, flags, returned))

    def _open_truncated(self, inode: int, flags: int) -> Handle | None:
        return None if inode in self._inodes.returns else self._delegated.open_truncated(inode, flags)

    async def _resized(self, handle: Handle) -> Handle:
        """Return a new handle after the size changes that were under way at its open have ended."""
        if handle.inode in self._inodes.resizes:
            try:
                await self._inodes.resizes.wait(handle.inode)
            except BaseException:
                await self.release(handle)
                raise
        return handle

    async def release(self, handle: Handle) -> None:
        """Close a handle. The last one drops bytes that could not be written, and logs the loss."""
        if not handle.open:
            return
        handle.open = False
        self._locks.released(handle)
        self._uploads.end(handle.state)
        handle.state.end_append(handle)
        try:
            await self._close(handle)
        except trio.Cancelled:
            self._nursery.start_soon(self._close, handle)  # finish the close although the caller is gone
            raise

    async def _close(self, handle: Handle) -> None:
        state = handle.state
        if state.leases.open_count == 1 and state.has_dirty:
            async with locked_for_writing(state):
                try:
                    await self._leases.flush(state)
                except WormError as error:
                    await self._writer.stored(state)
                    if state.leases.open_count == 1:
                        if state.failure is None:  # no close has failed, as with the pages of a mapping
                            self._losses.add_dropped(state.inode)
                        self._writer.discard(state, error)
                        state.leases.read_ended()  # so that the kernel's pages of dropped bytes are not kept
        self._inodes.closed(handle)
