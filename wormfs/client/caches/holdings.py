"""Keeps the held state correct while this mount also sends ordinary requests.

The master recalls nothing for a session's own requests. So the inodes of each ordinary request are *busy*
until its reply has updated them. A request is *blind* if the mount cannot tell which inode a name means:
then all inodes are busy.
"""

from collections import Counter
from collections.abc import Iterable
from functools import cache
from typing import Any

import trio

from wormfs.client.caches.held_state import HeldDirectory, HeldState, row_of
from wormfs.client.master.session import ClientSession
from wormfs.core.model.records import Inode
from wormfs.core.namespace.access_times import takes_access_time
from wormfs.core.namespace.renaming import RENAME_NOREPLACE
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md

BLIND = 0
"""Stands for all inodes."""
_ASKS_FOR_FILE = (fs.GetAttrRequest, md.OpenFileRequest, md.GetFileMapRequest, md.AcquireWriteLeaseRequest)
_CHANGES_NAMES = (fs.MakeNodeRequest, fs.UnlinkRequest, fs.RemoveDirRequest, fs.RenameRequest)


class Holdings:
    """Guards the held state against ordinary requests that are under way."""

    def __init__(self, session: ClientSession) -> None:
        self._session = session
        self.state = HeldState()
        self.changing: Counter[int] = Counter()
        """Ordinary commands under way, by inode: the held state of these inodes may be old."""
        self.asked: Counter[int] = Counter()
        """Queries under way, by inode: the reply would undo a delegated change of an open file."""
        self.disturbed: set[int] | None = None
        """While a request for leases is under way: the inodes of which its reply may be old."""
        self._overlapped: set[int] = set()  # inodes that had several commands under way
        self._sighted: trio.Event | None = None

    # --- asking ---------------------------------------------------------------------------------

    def row(self, inode: int) -> Inode | None:
        """An inode's current attributes, if it is held. They are valid as long as the session's lease."""
        if self.changing and (inode in self.changing or BLIND in self.changing):
            return None
        return self.state.rows.get(inode)

    def directory(self, inode: int) -> HeldDirectory | None:
        """As `row`, for a directory's known names."""
        if self.changing and (inode in self.changing or BLIND in self.changing):
            return None
        return self.state.directories.get(inode)

    def is_busy(self, inodes: Iterable[int]) -> bool:
        """Whether an ordinary request forbids a delegated change of these inodes now."""
        changing, asked = self.changing, self.asked
        if not changing and not asked:
            return False
        return BLIND in changing or any(inode in changing or inode in asked for inode in inodes)

    async def wait_sighted(self) -> None:
        """Wait until no blind request is under way."""
        while BLIND in self.changing:
            if self._sighted is None:
                self._sighted = trio.Event()
            await self._sighted.wait()

    # --- giving up ------------------------------------------------------------------------------

    def drop(self, inodes: Iterable[int]) -> None:
        """Give up these inodes."""
        for inode in inodes:
            self.state.drop(inode)
            if self.disturbed is not None:
                self.disturbed.add(inode)

    def clear(self) -> None:
        """Give up all inodes."""
        self.drop([BLIND, *self.state.rows, *self.state.numbers])
        self.state.inodes.inline_xattrs_used = False

    # --- ordinary requests ----------------------------------------------------------------------

    def query_begins(self, request: Any) -> None:
        """As SessionOwner."""
        if isinstance(request, _ASKS_FOR_FILE):
            self.asked[request.inode] += 1
        elif isinstance(request, md.TellReadsRequest):
            rows = self.state.rows
            for inode, atime_ns in zip(request.inodes, request.atimes_ns, strict=True):
                if inode in rows and takes_access_time(rows[inode], atime_ns):
                    rows[inode] = rows[inode]._replace(atime_ns=atime_ns)

    def query_ended(self, request: Any) -> None:
        """As SessionOwner."""
        if isinstance(request, _ASKS_FOR_FILE):
            _count_down(self.asked, request.inode)

    def command_begins(self, request: Any, places: Iterable[tuple[int, bytes]]) -> set[int]:
        """A command is about to be sent. Returns the inodes that it may change, for `command_ended`."""
        if isinstance(request, md.AllocateStripesRequest):
            return set()
        fields = _fields_of(request.DESCRIPTOR)
        inodes = {request.inode} if "inode" in fields else set()
        needs_new_name = isinstance(request, fs.LinkRequest) or ("exclusive" in fields and request.exclusive)
        for inode, name in places:
            inodes.add(inode)
            if not needs_new_name:
                directory = self.directory(inode)
                inodes.add(directory.names.get(name, inode) if directory and directory.knows(name) else BLIND)
        for inode in inodes:
            self._session.delegated.contents.pop(inode, None)
            if count := self.changing.get(inode, 0):
                self._overlapped.add(inode)
            self.changing[inode] = count + 1
        return inodes

    def command_ended(self, inodes: set[int], request: Any, reply: Any, *, refused: bool) -> None:
        """As SessionOwner."""
        if inodes and not refused and (self.state.rows or self.disturbed is not None):
            self._learn(inodes - {BLIND}, request, reply)
        for inode in inodes:
            if not _count_down(self.changing, inode):
                self._overlapped.discard(inode)
        if self._sighted is not None and BLIND not in self.changing:
            self._sighted.set()
            self._sighted = None

    def _learn(self, inodes: set[int], request: Any, reply: Any) -> None:
        """Update the inodes that the reply describes, and drop the others."""
        if self.disturbed is not None:
            self.disturbed |= inodes
        if reply is None or (isinstance(reply, md.DirectoriesReply) and not reply.HasField("parent")):
            self.clear()
            return
        described = []
        if isinstance(request, _CHANGES_NAMES):
            inodes.update(getattr(reply, "touched", ()))
            if reply.HasField("parent") and self._follow_names(request, reply):
                described = [reply.parent, getattr(reply, "new_parent", reply.parent)]
        elif isinstance(request, md.PublishFileRequest):
            inodes.update(reply.touched)
        elif hasattr(reply, "attributes"):
            described = [reply.attributes]
        delegated = self._session.delegated
        for attributes in described:
            if attributes.inline_xattrs:
                self.state.inodes.inline_xattrs_used = True
            row = self.state.rows.get(attributes.inode)
            if row is not None and attributes.change > row.change:
                self.state.rows[row.inode] = row_of(attributes)
                delegated.seen_sequence = max(delegated.seen_sequence, attributes.change)
            inodes.discard(attributes.inode)
        self.drop(inodes)

    def _follow_names(self, request: Any, reply: Any) -> bool:
        """Repeat the master's change of names in held directories. False if its effect is not certain."""
        parents = request.parent, getattr(request, "new_parent", request.parent)
        source, target = map(self.state.directories.get, parents)
        if source is None or not self._overlapped.isdisjoint(parents):
            return False
        self.state.names.estimate += 1
        if isinstance(request, fs.MakeNodeRequest):
            if source.knows(request.name):
                source.names[request.name] = reply.attributes.inode
            return True
        if getattr(request, "flags", 0) & ~RENAME_NOREPLACE:
            return False
        if source.knows(request.name) and source.names.pop(request.name, None) is None:
            return False
        if isinstance(request, fs.RenameRequest) and target is not None and target.knows(request.new_name):
            target.names[request.new_name] = reply.touched[0]
        return True


def places_of(request: Any) -> list[tuple[int, bytes]]:
    """The directories and names that a command changes. Of a rename, the source comes first."""
    fields = _fields_of(request.DESCRIPTOR)
    places = [(request.parent, request.name)] if "parent" in fields else []
    return [*places, (request.new_parent, request.new_name)] if "new_parent" in fields else places


@cache
def _fields_of(message: Any) -> frozenset[str]:
    """The names of a kind of message's fields. `hasattr` is slow for a field that is missing."""
    return frozenset(message.fields_by_name)


def _count_down(counts: Counter[int], inode: int) -> int:
    left = counts.pop(inode) - 1
    if left:
        counts[inode] = left
    return left
