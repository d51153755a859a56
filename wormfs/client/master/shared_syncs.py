"""Lets the syncs that wait together share one request to the master, and one log entry.

Each commit keeps its own operation. So one that the master leaves out, or whose reply is lost, is sent again
by itself, as any other command.
"""

from dataclasses import dataclass, field
from typing import Any

import trio

from wormfs.client.master.link import SessionConnection, SessionLink
from wormfs.client.master.peers import PeerTable
from wormfs.core.errors import DeadlineError, UnavailableError, WormError
from wormfs.core.features import Feature
from wormfs.core.limits import SHARED_SYNCS_MAX
from wormfs.rpc.methods import METADATA_COMMIT_SYNCS, Method
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1.filesystem_pb2 import AttrReply
from wormfs.rpc.v1.metadata_pb2 import CommitSyncsRequest, CommitWriteRequest
from wormfs.system.alarms import Alarm

AT_ONCE = 3
"""Syncs gather while so many are under way. They would only wait at the master, for its transactions."""
WAIT_MAX_S = 0.02
"""They gather for at most so long, because those under way may be waiting for a recall."""
GROUP_MAX_BYTES = 512 << 10
"""Well below the limit of a log entry."""


@dataclass(slots=True)
class _Group:
    link: SessionConnection
    commits: dict[int, CommitWriteRequest] = field(default_factory=dict)  # by inode
    size_bytes: int = 0
    due: Alarm = field(default_factory=Alarm)
    asking: trio.CancelScope = field(default_factory=trio.CancelScope)  # a new one when the request leaves
    ended: trio.Event = field(default_factory=trio.Event)
    replies: dict[int, CallReply[AttrReply]] = field(default_factory=dict)  # by inode
    error: WormError | None = None  # it is not known whether the commits were done


class SharedSyncs:
    """A session's commits. The task of a group's first commit sends the request."""

    def __init__(self, link: SessionLink, peers: PeerTable) -> None:
        self._link = link
        self._peers = peers
        self._under_way = 0  # syncs
        self._open: _Group | None = None

    async def ask(
        self,
        link: SessionConnection,
        method: Method[Any, Any],
        commit: Any,
        deadline_s: float,
        *,
        remembered: bool,
    ) -> CallReply[Any]:
        """As SessionLink.ask, for a CommitWrite."""
        if remembered or not commit.sync or commit.stripes:
            return await self._link.ask(link, method, commit, deadline_s, remembered=remembered)
        is_crowded = self._open is not None or self._under_way >= AT_ONCE
        if is_crowded and (reply := await self._share(link, commit, deadline_s)) is not None:
            return reply
        self._under_way += 1
        try:
            return await self._link.ask(link, method, commit, deadline_s)
        finally:
            self._ended(1)

    def _ended(self, count: int) -> None:
        self._under_way -= count
        if self._open is not None and self._under_way < AT_ONCE:
            self._open.due.wake()

    async def _share(
        self, link: SessionConnection, commit: CommitWriteRequest, deadline_s: float
    ) -> CallReply[AttrReply] | None:
        """None: the master has not done the commit."""
        inode, size_bytes, group = commit.inode, commit.ByteSize(), self._open
        if group is None:
            if Feature.SHARED_SYNCS not in self._peers.map.features:
                return None
            await self._send(group := _Group(link, {inode: commit}, size_bytes), deadline_s)
        else:
            is_full = (
                len(group.commits) >= SHARED_SYNCS_MAX or group.size_bytes + size_bytes > GROUP_MAX_BYTES
            )
            if is_full or group.link is not link or inode in group.commits:
                return None
            group.commits[inode] = commit
            group.size_bytes += size_bytes
            try:
                await group.ended.wait()
            except trio.Cancelled:  # the master must not do this commit after later ones of its file
                del group.commits[inode]
                group.asking.cancel()
                raise
        if group.error is not None:
            raise group.error.copy() from group.error
        return group.replies.get(inode)

    async def _send(self, group: _Group, deadline_s: float) -> None:
        self._open = group
        try:
            try:
                await group.due.wait(trio.current_time() + WAIT_MAX_S)
            finally:
                self._open = None
            if len(group.commits) > 1:
                group.asking = trio.CancelScope()
                with group.asking:
                    await self._ask_for_all(group, deadline_s)
        finally:
            group.ended.set()

    async def _ask_for_all(self, group: _Group, deadline_s: float) -> None:
        request = CommitSyncsRequest(commits=group.commits.values())
        first = request.commits[0].caller
        request.caller.session_id, request.caller.acknowledged = first.session_id, first.acknowledged
        # After this kind of error each commit is repeated on the same connection.
        group.error = DeadlineError("a request with several syncs was refused or cancelled")
        self._under_way += len(request.commits)
        try:
            reply = await self._link.ask(group.link, METADATA_COMMIT_SYNCS, request, deadline_s)
        except WormError as error:
            group.error = error if isinstance(error, UnavailableError) else group.error
        else:
            group.error = None
            for each in reply.message.replies[:]:
                each.synced = True
                group.replies[each.attributes.inode] = CallReply(each, 0, reply.pushes_seen)
        finally:
            self._ended(len(request.commits))
