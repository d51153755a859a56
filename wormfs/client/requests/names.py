"""Names: looking them up, listing, making, moving and removing them."""

import stat
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from wormfs.client.caches.caches import Caches
from wormfs.client.content.entries import DirPage, Entry, Handle
from wormfs.client.delegated.operations import DelegatedOperations
from wormfs.client.leases.open_files import OpenFiles
from wormfs.client.master.delegated_commands import Place
from wormfs.client.requests.attributes import AttributeChanges
from wormfs.client.requests.known_answers import KnownAnswers
from wormfs.client.requests.known_listings import KnownListings, page_of
from wormfs.core.auth.acls import under_umask
from wormfs.core.auth.permissions import User
from wormfs.core.errors import NotFoundError, WormError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.records import Inode
from wormfs.core.namespace.conditions import Condition
from wormfs.core.namespace.paths import PathWalk
from wormfs.core.namespace.replacement import Destination
from wormfs.rpc import methods
from wormfs.rpc.condition_messages import from_condition
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2, types_pb2


async def resolve_entry(path: bytes, root: Entry, lookup: Callable[[int, bytes], Awaitable[Entry]]) -> Entry:
    """The entry at a path, without following symlinks. Raises as `lookup`."""
    walk, entries = PathWalk(path, root.attributes), {root.attributes.inode: root}
    while (name := walk.next_name()) is not None:
        entry = await lookup(walk.current.inode, name)
        entries[entry.attributes.inode] = entry
        walk.found(entry.attributes)
    return entries[walk.current.inode]


class NameRequests:
    """The operations on names. Answers from the caches where they can; else the master decides.

    The master checks each `condition`. Raises ConditionError, or ProtocolError if the master is too old.
    """

    def __init__(
        self,
        files: OpenFiles,
        caches: Caches,
        known: KnownAnswers,
        listings: KnownListings,
        attributes: AttributeChanges,
        delegated: DelegatedOperations,
    ) -> None:
        self._session = files.session
        self._inodes = files.inodes
        self._ahead = caches.ahead
        self._scans = caches.scans
        self._directories = caches.directories
        self._held_rows = caches.holdings.state.rows
        self._known = known
        self._listings = listings
        self._getattr = attributes.getattr
        self._losses = files.losses
        self._delegated = delegated

    async def lookup(self, parent: int, name: bytes) -> Entry:
        """Find a name in a directory; NotFoundError when it is not there."""
        known = self._known.known_entry(parent, name)
        if known is None and await self._known.missed(parent, name):
            known = self._known.known_entry(parent, name)
        if known is not None:
            return known
        try:
            with self._delegated.watching() as changed:
                reply = await self._look_up(parent, name)
        except NotFoundError:
            if count := self._directories.not_found(parent):  # with all names, each create saves a lookup
                with suppress(WormError):
                    await self._list(filesystem_pb2.ReadDirRequest(inode=parent, limit=count))
            raise
        if parent in changed and reply.message.attributes.inode in changed:
            return await self.lookup(parent, name)  # a delegated operation may have removed the name
        self._known.looked_up(reply.message.attributes.inode, parent, name)
        return self._found(reply.message.attributes, reply.pushes_seen, parent, changed)

    async def _look_up(self, parent: int, name: bytes) -> CallReply[filesystem_pb2.AttrReply]:
        """Ask the master. While programs read files, the reply also has what an open would ask for."""
        request = filesystem_pb2.LookupRequest(parent=parent, name=name)
        if not self._scans.files_are_read or not self._session.owner.has_kernel:
            return await self._session.query(methods.METADATA_LOOKUP, request)
        request.with_content = True
        with self._ahead.ask((), is_listing=False) as asked:
            reply = await self._session.query(methods.METADATA_LOOKUP, request)
            if reply.message.HasField("page"):
                self._ahead.take(asked, parent, reply.message.page, self._session.leased_s(reply.pushes_seen))
        return reply

    async def _list(self, request: filesystem_pb2.ReadDirRequest) -> CallReply[filesystem_pb2.ReadDirReply]:
        """Ask for a page of a directory. If it has all names, the client knows which ones are missing."""
        pending = None if request.after else self._directories.begin(request.inode, lists=True)
        reply = await self._session.query(methods.METADATA_READ_DIR, request)
        if pending is not None and reply.message.end:
            names = [each.name for each in reply.message.entries]
            self._directories.listed(pending, names, self._session.cacheable_s(reply.pushes_seen))
        return reply

    def _found(
        self, attributes: types_pb2.Attributes, pushes_seen: int, parent: int, changed: dict[int, Inode]
    ) -> Entry:
        """The entry for a reply, unless a delegated operation has `changed` the inode since the request."""
        if changed and attributes.inode in changed:
            return self._delegated.entry(changed[attributes.inode], 0.0)
        return self._inodes.entry(attributes, pushes_seen, parent)

    async def resolve(self, path: bytes) -> Entry:
        """Walk a path from the root, not following symlinks."""
        return await resolve_entry(path, await self._getattr(ROOT_INODE), self.lookup)

    async def readdir(self, inode: int, after: bytes, limit: int) -> DirPage:
        """List the names that follow `after`, with their attributes."""
        known = self._listings.known_listing(inode, after)
        if known is None and await self._listings.missed(inode, after):
            known = self._listings.known_listing(inode, after)
        if known is not None and len(known.names) <= limit:
            return known
        if known is None and not after:
            self._scans.listed(inode)
        request = filesystem_pb2.ReadDirRequest(
            inode=inode,
            after=after,
            limit=limit,
            want_attributes=True,
            content_bytes=self._scans.listing_content_bytes(),
        )
        with self._delegated.watching() as changed, self._ahead.ask((inode,), after) as asked:
            reply = await self._list(request)
            self._ahead.take(asked, inode, reply.message, self._session.leased_s(reply.pushes_seen))
        page = self._page(reply, inode, changed)
        self._listings.given(inode, page)
        return page

    def _page(
        self, reply: CallReply[filesystem_pb2.ReadDirReply], inode: int, changed: dict[int, Inode]
    ) -> DirPage:
        """Make a page of a reply. Most entries need no look of their own."""
        entries, seen = reply.message.entries[:], reply.pushes_seen
        page = page_of(entries, self._session.cacheable_s(seen, inode), end=reply.message.end)
        is_calm = not changed and self._session.recalls.last <= seen
        for position in self._listings.positions_with_state(entries) if is_calm else range(len(entries)):
            entry = self._found(page.attributes[position], seen, inode, changed)
            page.attributes[position], page.cache_s[position] = entry.attributes, entry.cache_s
        return page

    async def readlink(self, inode: int) -> bytes:
        """Return a symlink's target."""
        request = filesystem_pb2.ReadLinkRequest(inode=inode)
        return (await self._session.query(methods.METADATA_READ_LINK, request)).message.target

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
        """Make a directory, symlink, device node or closed file; ExistsError when the name is taken."""
        make = partial(
            self._delegated.make_node,
            parent=parent,
            name=name,
            mode=mode,
            uid=uid,
            gid=gid,
            rdev=rdev,
            target=target,
            umask=umask,
        )
        if row := await self._delegated.attempt(make, (parent, name), makes=True):
            return self._delegated.entry(row, self._delegated.cache_s(parent, row.inode))
        request = filesystem_pb2.MakeNodeRequest(
            parent=parent,
            name=name,
            uid=uid,
            gid=gid,
            rdev=rdev,
            target=target,
            exclusive=True,
            **under_umask(mode, umask),
        )
        request.caller.SetInParent()
        reply = await self.make(request)
        if stat.S_ISDIR(mode):
            made = reply.message.attributes.inode
            self._directories.made(made, self._session.cacheable_s(reply.pushes_seen, made))
        return self._inodes.entry(reply.message.attributes, reply.pushes_seen, parent)

    async def make(self, request: filesystem_pb2.MakeNodeRequest) -> CallReply[metadata_pb2.FileMapReply]:
        """Have the master make an inode with a name, or return the inode that has the name already."""
        reply = await self._session.command(methods.METADATA_MAKE_NODE, request)
        if reply.message.HasField("parent"):  # not when the name was there before
            self._losses.made(reply.message.attributes.inode)
            self._session.clock.changed(reply.message.attributes.ctime_ns)
        return reply

    async def link(self, inode: int, parent: int, name: bytes) -> Entry:
        """Give an inode another name."""
        link = partial(self._delegated.link, inode, parent, name)
        # The inode's lease comes first: without it, that of the directory would end with this request.
        row = None if inode in self._held_rows else await self._delegated.attempt(link, inode=inode)
        if row is None and inode in self._held_rows:
            row = await self._delegated.attempt(link, (parent, name))
        if row is not None:
            return self._delegated.entry(row, self._delegated.cache_s(parent, row.inode))
        request = filesystem_pb2.LinkRequest(inode=inode, parent=parent, name=name)
        request.caller.SetInParent()
        reply = await self._session.command(methods.METADATA_LINK, request)
        return self._inodes.entry(reply.message.attributes, reply.pushes_seen, parent)

    async def unlink(self, parent: int, name: bytes, *, condition: Condition | None = None) -> None:
        """Remove a name; the content stays while it is open or has other names."""
        if await self._done_here(condition, partial(self._delegated.unlink, parent, name), (parent, name)):
            return
        request = filesystem_pb2.UnlinkRequest(parent=parent, name=name, condition=from_condition(condition))
        method = methods.METADATA_UNLINK if condition is None else methods.METADATA_UNLINK_IF
        await self._change_names(method, request)

    async def rmdir(self, parent: int, name: bytes, *, condition: Condition | None = None) -> None:
        """Remove an empty directory."""
        if await self._done_here(condition, partial(self._delegated.rmdir, parent, name), (parent, name)):
            return
        request = filesystem_pb2.RemoveDirRequest(
            parent=parent, name=name, condition=from_condition(condition)
        )
        method = methods.METADATA_REMOVE_DIR if condition is None else methods.METADATA_REMOVE_DIR_IF
        await self._change_names(method, request)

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
        """Rename, replacing what `new_name` was, if that meets the `condition`; `flags` as renameat2(2)."""
        rename = partial(self._delegated.rename, parent, name, new_parent, new_name, flags)
        if await self._done_here(condition, rename, (parent, name), (new_parent, new_name)):
            return
        await self._inodes.reports.hurry()  # a rename often hands over a file that was just closed
        request = filesystem_pb2.RenameRequest(
            parent=parent,
            name=name,
            new_parent=new_parent,
            new_name=new_name,
            flags=flags,
            condition=from_condition(condition),
        )
        method = methods.METADATA_RENAME if condition is None else methods.METADATA_RENAME_IF
        await self._change_names(method, request)

    async def check_publish(self, to: Destination, user: User | None = None) -> None:
        """Raise what `publish` would raise now."""
        request = self._publish_request(to, user)
        request.only_check = True
        await self._session.command(methods.METADATA_PUBLISH, request)

    async def publish(
        self, handle: Handle, to: Destination, source: Place | None = None, user: User | None = None
    ) -> Entry:
        """Give a flushed upload its name. `source`: the name that it has now, if any."""
        request = self._publish_request(to, user)
        request.inode = handle.inode
        if source is not None:
            request.parent, request.name = source
        reply = await self._change_names(methods.METADATA_PUBLISH, request)
        return Entry(reply.published, 0.0)

    def _publish_request(self, to: Destination, user: User | None) -> metadata_pb2.PublishFileRequest:
        request = metadata_pb2.PublishFileRequest(
            parent=to.parent,
            new_parent=to.parent,
            new_name=to.name,
            exclusive=to.is_exclusive,
            condition=from_condition(to.condition),
            preserve=to.preserves,
        )
        request.caller.SetInParent()
        if user is not None and not self._session.root.hides_owners:
            request.uid, request.groups[:] = user.uid, user.groups
        return request

    async def _done_here(
        self, condition: Condition | None, change: Callable[[], Inode | None], *places: Place
    ) -> bool:
        """Try a delegated operation. A change with a condition is left to the master."""
        return condition is None and await self._delegated.attempt(change, *places) is not None

    async def _change_names(
        self, method: methods.Method[Any, metadata_pb2.DirectoriesReply], request: Any
    ) -> metadata_pb2.DirectoriesReply:
        """Have the master move or remove a name, and tell the open files whose attributes this changes."""
        request.caller.SetInParent()
        reply = (await self._session.command(method, request)).message
        for inode in reply.touched:
            self._inodes.attributes_changed(inode, reply.parent.change)  # one entry changed them all
        if not reply.HasField("parent"):
            for state in self._inodes.states.values():
                state.leases.mark_stale()
        return reply
