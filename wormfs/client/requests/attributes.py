"""Attributes and extended attributes of inodes: asking for them and changing them."""

import logging
from contextlib import nullcontext
from functools import partial
from typing import Any

from wormfs.client.caches.caches import Caches
from wormfs.client.content.entries import Entry, locked_for_writing
from wormfs.client.content.inode_state import InodeState
from wormfs.client.delegated.operations import DelegatedOperations
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.requests.inline_xattrs import check_stored, setattr_fields
from wormfs.client.requests.known_answers import KnownAnswers
from wormfs.core.errors import DataLossError, NoXattrError, TooLargeError
from wormfs.core.limits import FILE_SIZE_MAX_BYTES, ROOT_INODE
from wormfs.core.model.inline_xattrs import INLINE_FIELDS
from wormfs.core.model.inode_flags import check_flags, check_writable
from wormfs.core.model.retention import seals_by_mode
from wormfs.core.model.totals import XATTR_PREFIX
from wormfs.rpc import methods
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import filesystem_pb2

log = logging.getLogger(__name__)


class AttributeChanges:
    """The operations on attributes and extended attributes, and statfs."""

    def __init__(
        self, files: OpenFiles, caches: Caches, known: KnownAnswers, delegated: DelegatedOperations
    ) -> None:
        self._session = files.session
        self._inodes = files.inodes
        self._directories = caches.directories
        self._access_times = caches.access_times
        self._known = known
        self._maps = files.maps
        self._leases = files.leases
        self._writer = files.writer
        self._delegated = delegated
        self._pages = files.pages

    async def getattr(self, inode: int) -> Entry:
        """Return an inode's attributes."""
        known = self._known.known_attributes(inode)
        if known is not None:
            return known
        state = self._inodes.states.get(inode)
        marks = state.leases.marks if state is not None else 0
        reply: CallReply[Any]
        if state is not None and self._renews_map(state):
            reply = await self._maps.page(state, state.last_index)
            self._maps.adopt(state, reply)
        else:
            is_kept = inode in self._directories and self._session.owner.has_kernel
            pending = self._directories.begin(inode) if is_kept else None
            request = filesystem_pb2.GetAttrRequest(inode=inode)
            reply = await self._session.query(methods.METADATA_GET_ATTR, request)
            if pending is not None:
                trusted_s = self._session.cacheable_s(reply.pushes_seen)
                self._directories.described(pending, reply.message.attributes, trusted_s)
        if state is not None:
            state.leases.attributes_answered(marks)
        return self._inodes.entry(reply.message.attributes, reply.pushes_seen)

    def _renews_map(self, state: InodeState) -> bool:
        """Whether to ask for an open file's attributes with its map: the kernel asks for them before a read.

        During a recall that request would pass a waiting writer, and in an outage it would wait longer.
        """
        is_recalled = state.leases.recalls or state.gate.map_recall_over is not None
        return not (state.leases.read or is_recalled) and self._session.link.is_connected

    async def setattr(
        self,
        inode: int,
        *,
        mode: int | None = None,
        uid: int | None = None,
        gid: int | None = None,
        size_bytes: int | None = None,
        atime_ns: int | None = None,
        mtime_ns: int | None = None,
        ctime_ns: int | None = None,
        flags: int | None = None,
        touch: bool = False,
        access_acl: bytes | None = None,
        default_acl: bytes | None = None,
        capability: bytes | None = None,
    ) -> Entry:
        """Change what is given; `size_bytes` truncates or extends.

        Times are packed (core.times). `touch`: the given times are the current time, which append-only
        files accept, too. `flags`: see core.model.inode_flags. An empty ACL or `capability` removes it.
        """
        if flags is not None:
            check_flags(flags)
            self._session.check_master("inode flags")
        self._access_times.forget(inode)
        if size_bytes is not None and not 0 <= size_bytes <= FILE_SIZE_MAX_BYTES:
            raise TooLargeError.at(inode, f"a size of {size_bytes} bytes is past the largest file")
        request = filesystem_pb2.SetAttrRequest(
            inode=inode,
            mode=mode,
            uid=uid,
            gid=gid,
            size_bytes=size_bytes,
            atime_ns=atime_ns,
            mtime_ns=mtime_ns,
            ctime_ns=ctime_ns,
            flags=flags,
            touch=touch,
            access_acl=access_acl,
            default_acl=default_acl,
            capability=capability,
        )
        if size_bytes is None and flags is None:
            change = partial(
                self._delegated.setattr, **{field.name: value for field, value in request.ListFields()}
            )
            if (state := self._inodes.states.get(inode)) is not None and state.has_dirty:
                await self._delegated.commit_long(state)  # `cp -p` sets the times before it closes a file
            if inode and (row := await self._delegated.attempt(change, inode=inode)):
                return self._delegated.entry(row, self._delegated.cache_s(inode))
        may_protect = flags or (access_acl if mode is None else seals_by_mode(mode))
        if may_protect and size_bytes is None and (state := self._inodes.states.get(inode)):
            await self._pages.write_back(state)  # the file would refuse them later
        entry = await self._set_after_writes(request, size_bytes)
        check_stored(request, entry.attributes)
        return entry

    async def _set_after_writes(
        self, request: filesystem_pb2.SetAttrRequest, size_bytes: int | None
    ) -> Entry:
        inode = request.inode
        request.caller.SetInParent()
        while (state := self._inodes.states.get(inode)) is not None:
            # Commit earlier writes first: their mtime must not replace the new one.
            async with locked_for_writing(state):
                if self._inodes.states.get(inode) is not state:
                    continue  # closed meanwhile, and perhaps opened anew
                cut = False
                if size_bytes is not None and size_bytes < state.size_bytes:
                    if state.has_dirty:  # the master's refusal would come after they are cut
                        check_writable(inode, state.attributes.flags, appends=False)
                    await self._writer.stored(state)
                    cut = self._writer.truncated(state, size_bytes)
                try:
                    await self._leases.flush(state)
                    entry = await self._set_attributes(request)
                except BaseException:
                    if cut:  # dirty bytes are gone, but the file may still have its old length
                        self._leases.drop_pages(state)
                        error = DataLossError.at(inode, "truncation failed, cut bytes are lost")
                        log.error("data is lost: %s", error.message)
                        self._inodes.note_lost(state, error)
                        state.adopt_attributes(state.attributes)
                    raise
                if size_bytes is not None:
                    state.size_bytes = entry.attributes.size_bytes
                return entry
        return await self._set_attributes(request)

    async def _set_attributes(self, request: filesystem_pb2.SetAttrRequest) -> Entry:
        resizes = request.HasField("size_bytes")
        with self._inodes.resizes.changing(request.inode) if resizes else nullcontext():
            try:
                reply = await self._session.command(methods.METADATA_SET_ATTR, request)
            except BaseException:  # it may have been done
                state = self._inodes.states.get(request.inode)
                if state is not None:
                    state.leases.read_ended()
                    state.leases.mark_stale()
                raise
        return self._inodes.entry(reply.message.attributes, reply.pushes_seen)

    async def getxattr(self, inode: int, name: bytes) -> bytes:
        """Return an extended attribute's value; NoXattrError when there is none."""
        known = None if name.startswith(XATTR_PREFIX) else self._known.known_xattrs(inode)
        if known is not None and name not in known:
            raise NoXattrError.about(inode, f"has no attribute {name!r}")
        request = filesystem_pb2.GetXattrRequest(inode=inode, name=name)
        return (await self._session.query(methods.METADATA_GET_XATTR, request)).message.value

    async def listxattrs(self, inode: int) -> list[bytes]:
        """Return the names of an inode's extended attributes."""
        if (known := self._known.known_xattrs(inode)) is not None:
            return sorted(known)
        request = filesystem_pb2.ListXattrsRequest(inode=inode)
        return list((await self._session.query(methods.METADATA_LIST_XATTRS, request)).message.names)

    async def setxattr(
        self, inode: int, name: bytes, value: bytes, flags: int = 0, *, beyond_limits: bool = False
    ) -> None:
        """Set an extended attribute; `flags`: 1 XATTR_CREATE, 2 XATTR_REPLACE.

        Raises NoSpaceError at the inode's limits, unless an operator copies an inode that is `beyond_limits`.
        """
        if name in INLINE_FIELDS:
            await self._set_inline(inode, name, value, flags)
            return
        request = filesystem_pb2.SetXattrRequest(
            inode=inode, name=name, value=value, flags=flags, beyond_limits=beyond_limits
        )
        request.caller.SetInParent()
        await self._session.command(methods.METADATA_SET_XATTR, request)
        await self._xattr_changed(inode)

    async def removexattr(self, inode: int, name: bytes) -> None:
        """Remove an extended attribute."""
        if name in INLINE_FIELDS:
            await self._set_inline(inode, name, b"")
            return
        request = filesystem_pb2.RemoveXattrRequest(inode=inode, name=name)
        request.caller.SetInParent()
        await self._session.command(methods.METADATA_REMOVE_XATTR, request)
        await self._xattr_changed(inode)

    async def _set_inline(self, inode: int, name: bytes, value: bytes, flags: int = 0) -> None:
        if fields := setattr_fields((await self.getattr(inode)).attributes, name, value, flags):
            await self.setattr(inode, **fields)

    async def _xattr_changed(self, inode: int) -> None:
        self._inodes.attributes_changed(inode)
        state = self._inodes.states.get(inode)
        if state is not None and state.leases.can_write:
            await self.getattr(inode)  # get `change`: after a failover it separates our changes from others'

    async def statfs(self, inode: int = ROOT_INODE) -> filesystem_pb2.StatFsReply:
        """Return total and free space, as far as the policy of this directory or file can use it."""
        request = filesystem_pb2.StatFsRequest(inode=inode)
        return (await self._session.query(methods.METADATA_STAT_FS, request)).message

    async def read_changes(
        self, inode: int, cursor: str, path: bytes = b""
    ) -> filesystem_pb2.ReadChangesReply:
        """Return the next page of a directory's change feed. `path`: as in ReadChangesRequest."""
        if not cursor:  # "now" is after all that this client has done
            await self._session.confirm_delegated()
        request = filesystem_pb2.ReadChangesRequest(inode=inode, cursor=cursor, path=path, root=ROOT_INODE)
        return (await self._session.query(methods.METADATA_READ_CHANGES, request)).message
