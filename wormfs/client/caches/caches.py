"""What the client knows of inodes without asking the master, besides the states of open files."""

from typing import Any, NamedTuple

import trio

from wormfs.client.caches.access_times import AccessTimes
from wormfs.client.caches.fetched_ahead import FetchedAhead
from wormfs.client.caches.holdings import Holdings, places_of
from wormfs.client.caches.known_directories import KnownDirectories, PendingRequest
from wormfs.client.caches.misses import Misses
from wormfs.client.caches.scans import Scans
from wormfs.client.caches.sweeps import Sweeps
from wormfs.client.content.entries import KernelCache
from wormfs.client.master.lease import recalled_inodes
from wormfs.client.master.session import ClientSession
from wormfs.client.options import ClientOptions
from wormfs.core.namespace.renaming import RENAME_EXCHANGE, RENAME_WHITEOUT
from wormfs.core.state import Touch
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2


class PendingCommand(NamedTuple):
    """What the caches have noted of a command that is under way."""

    busy: set[int]  # as Holdings has them
    places: list[tuple[int, bytes]]
    directories: list[PendingRequest]


class Caches:
    """All metadata caches of a client, so that each change reaches all of them.

    Changes of other sessions come as recalls. For the session's own commands the master sends none.
    """

    def __init__(self, session: ClientSession, kernel: KernelCache, options: ClientOptions) -> None:
        self._cacheable_s = session.cacheable_s
        self.holdings = Holdings(session)
        self.directories = KnownDirectories(
            trio.current_time, self.holdings.changing, names=kernel.one_change_at_a_time
        )
        self.ahead = FetchedAhead(trio.current_time, options.ahead_bytes)
        self.scans = Scans()
        self.sweeps = Sweeps(options.ahead_bytes)
        self.misses = Misses(self.scans.was_listed)
        self.access_times = AccessTimes(session, kept=options.access_times)

    def place(self, inode: int) -> tuple[int, bytes] | None:
        """A directory and a name under which a program has found an inode lately. Only a hint."""
        found = self.ahead.by_inode(inode)
        return self.scans.place(inode) if found is None else (found.page.directory, found.entry.name)

    def recalled(self, recall: metadata_pb2.Recall) -> None:
        """Another mount changes what the recall names."""
        self.access_times.forget(recall.inode)
        if recall.exclusive_inodes:
            self.holdings.drop(inode for inode in recall.exclusive_inodes if inode)
        elif recall.exclusive:
            self.holdings.clear()
        elif recall.directories:
            self.ahead.clear()
            for inode in recalled_inodes(recall):
                self.directories.drop(inode)
        elif not recall.lock_right:
            if recall.names:
                self.misses.changed_by_other(recall.inode)
            if recall.names and not recall.data:
                self.directories.begin(recall.inode)  # the next GetAttr is worth keeping
                attributes = recall.new_attributes if recall.HasField("new_attributes") else None
                self.directories.changed(recall.inode, attributes)
                self.directories.add_names(recall.inode, recall.names)
            else:
                self.directories.drop(recall.inode)
            self.ahead.changed(recall.inode, recall.names)

    def changed(self, touch: Touch) -> None:
        """This mount has answered a change by itself."""
        self.directories.drop(touch.inode)
        self.ahead.changed(touch.inode, touch.names)

    def command_begins(self, request: Any) -> PendingCommand:
        """As SessionOwner."""
        places = places_of(request)
        directories = [self.directories.begin(inode) for inode in dict(places)]
        return PendingCommand(self.holdings.command_begins(request, places), places, directories)

    def command_ended(
        self, pending: PendingCommand, request: Any, reply: CallReply[Any] | None, *, refused: bool
    ) -> None:
        """As SessionOwner."""
        message = None if reply is None else reply.message
        self.holdings.command_ended(pending.busy, request, message, refused=refused)
        if refused:
            return
        has_parent = bool(pending.places) and message is not None and message.HasField("parent")
        if message is None or (isinstance(message, metadata_pb2.DirectoriesReply) and not has_parent):
            self.ahead.clear()  # it is not known which inodes have changed
            self.directories.clear()
            return
        for inode in (getattr(request, "inode", 0), *getattr(message, "touched", ())):
            self.ahead.changed(inode)
            self.directories.changed(inode)
        for inode, name in pending.places:
            self.ahead.changed(inode, (name,))
        removed = _removed_by(request) if has_parent else b""
        for field, each in zip(("parent", "new_parent"), pending.directories, strict=False):
            if reply is not None and message.HasField(field):
                trusted_s = self._cacheable_s(reply.pushes_seen)
                name = removed if field == "parent" else b""
                self.directories.described(each, getattr(message, field), trusted_s, name)
            else:
                self.directories.changed(each.inode)
        for inode, name in pending.places[bool(removed) :]:
            self.directories.add_names(inode, (name,))

    def clear(self) -> None:
        """No lease can be trusted any more."""
        self.directories.clear()
        self.ahead.clear()
        self.holdings.clear()


def _removed_by(request: Any) -> bytes:
    """The name that a command has removed from `parent`; empty for none."""
    if isinstance(request, filesystem_pb2.MakeNodeRequest | filesystem_pb2.LinkRequest):
        return b""
    return b"" if getattr(request, "flags", 0) & (RENAME_EXCHANGE | RENAME_WHITEOUT) else request.name
