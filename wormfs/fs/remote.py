"""A backend that leaves all work to a node's FileSystem service.

The node checks permissions and talks to the disks. So it serves callers who may not hold a session, such as
ordinary users of a server, and a command that is killed leaves no lease behind.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, NoReturn

import trio

from wormfs.client.calls import master_of
from wormfs.client.content.entries import DirPage, Entry
from wormfs.client.master.peers import PeerTable
from wormfs.client.master.search import SEARCH_S, election_within
from wormfs.client.options import ClientOptions
from wormfs.client.requests.inline_xattrs import check_stored
from wormfs.core.auth.acls import under_umask
from wormfs.core.errors import NotSupportedError, UnavailableError, WormError
from wormfs.core.namespace.conditions import Condition
from wormfs.core.namespace.replacement import Destination
from wormfs.rpc import methods as m
from wormfs.rpc.condition_messages import from_condition
from wormfs.rpc.methods import Method, Reply, Request
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import filesystem_pb2 as pb
from wormfs.rpc.v1.cluster_pb2 import GetClusterMapRequest
from wormfs.system.nurseries import plain_nursery

DATA_TIMEOUT_S = 180.0
"""The time limit for one read or write, and for making all writes durable."""
KEEP_ALIVE_S = 60.0
"""A node closes a handle that was not used for five minutes."""


class RemoteBackend:
    """A Backend. Its handles are numbers of the node."""

    def __init__(self, peers: PeerTable, deadline_s: float) -> None:
        self._peers = peers
        self._deadline_s = deadline_s
        self._connection: StreamConnection | None = None
        self._connecting = trio.Lock()
        self._handles: set[int] = set()

    async def connect(self) -> StreamConnection:
        """The connection to the master's node. Other nodes would only forward requests to it."""
        if self._connection is None or self._connection.closed.is_set():
            async with self._connecting:
                if self._connection is None or self._connection.closed.is_set():
                    self._connection = await self._reach()
        return self._connection

    async def _reach(self) -> StreamConnection:
        election_s = election_within(self._deadline_s, SEARCH_S) if self._connection is None else 0.0
        return await self._peers.reach_master(election_s=election_s)

    async def call(self, method: Method[Request, Reply], request: Request, timeout_s: float = 0.0) -> Reply:
        """One request. It is not repeated after a lost connection, because it may have been done."""
        connection = await self.connect()
        return (await connection.call(method, request, timeout_s=timeout_s or self._deadline_s)).message

    async def keep_alive(self) -> NoReturn:
        """Keep open files open while the program does not use them, until cancelled."""
        while True:
            await trio.sleep(KEEP_ALIVE_S)
            for handle in list(self._handles):
                with suppress(WormError):  # also a refused read counts as a use
                    await self.read(handle, 0, 0)

    async def _entry(self, method: Method[Request, pb.AttrReply], request: Request, s: float = 0.0) -> Entry:
        return Entry((await self.call(method, request, s)).attributes, 0.0)

    # --- names and attributes -------------------------------------------------------------------

    async def lookup(self, parent: int, name: bytes) -> Entry:
        return await self._entry(m.FILESYSTEM_LOOKUP, pb.LookupRequest(parent=parent, name=name))

    async def getattr(self, inode: int) -> Entry:
        return await self._entry(m.FILESYSTEM_GET_ATTR, pb.GetAttrRequest(inode=inode))

    async def readdir(self, inode: int, after: bytes, limit: int) -> DirPage:
        request = pb.ReadDirRequest(inode=inode, after=after, limit=limit, want_attributes=True)
        reply = await self.call(m.FILESYSTEM_READ_DIR, request)
        return DirPage.of([(each.name, Entry(each.attributes, 0.0)) for each in reply.entries], reply.end)

    async def readlink(self, inode: int) -> bytes:
        return (await self.call(m.FILESYSTEM_READ_LINK, pb.ReadLinkRequest(inode=inode))).target

    async def statfs(self, inode: int) -> pb.StatFsReply:
        return await self.call(m.FILESYSTEM_STAT_FS, pb.StatFsRequest(inode=inode))

    async def read_changes(self, inode: int, cursor: str, path: bytes = b"") -> pb.ReadChangesReply:
        request = pb.ReadChangesRequest(inode=inode, cursor=cursor, path=path)
        return await self.call(m.FILESYSTEM_READ_CHANGES, request)

    async def make_node(
        self, parent: int, name: bytes, mode: int, uid: int, gid: int, *, target: bytes = b"", umask: int = 0
    ) -> Entry:
        request = pb.MakeNodeRequest(
            parent=parent,
            name=name,
            **under_umask(mode, umask),
            uid=uid,
            gid=gid,
            target=target,
            exclusive=True,
        )
        return await self._entry(m.FILESYSTEM_MAKE_NODE, request)

    async def link(self, inode: int, parent: int, name: bytes) -> Entry:
        return await self._entry(m.FILESYSTEM_LINK, pb.LinkRequest(inode=inode, parent=parent, name=name))

    async def unlink(self, parent: int, name: bytes, *, condition: Condition | None = None) -> None:
        _refuse(condition)
        await self.call(m.FILESYSTEM_UNLINK, pb.UnlinkRequest(parent=parent, name=name))

    async def rmdir(self, parent: int, name: bytes, *, condition: Condition | None = None) -> None:
        _refuse(condition)
        await self.call(m.FILESYSTEM_REMOVE_DIR, pb.RemoveDirRequest(parent=parent, name=name))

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
        _refuse(condition)
        request = pb.RenameRequest(
            parent=parent, name=name, new_parent=new_parent, new_name=new_name, flags=flags
        )
        await self.call(m.FILESYSTEM_RENAME, request)

    async def setattr(self, inode: int, **fields: Any) -> Entry:
        request = pb.SetAttrRequest(inode=inode, **fields)
        entry = await self._entry(m.FILESYSTEM_SET_ATTR, request, DATA_TIMEOUT_S)
        check_stored(request, entry.attributes)
        return entry

    async def getxattr(self, inode: int, name: bytes) -> bytes:
        return (await self.call(m.FILESYSTEM_GET_XATTR, pb.GetXattrRequest(inode=inode, name=name))).value

    async def listxattrs(self, inode: int) -> list[bytes]:
        return list((await self.call(m.FILESYSTEM_LIST_XATTRS, pb.ListXattrsRequest(inode=inode))).names)

    async def setxattr(self, inode: int, name: bytes, value: bytes, flags: int = 0) -> None:
        request = pb.SetXattrRequest(inode=inode, name=name, value=value, flags=flags)
        await self.call(m.FILESYSTEM_SET_XATTR, request)

    async def removexattr(self, inode: int, name: bytes) -> None:
        await self.call(m.FILESYSTEM_REMOVE_XATTR, pb.RemoveXattrRequest(inode=inode, name=name))

    # --- open files -----------------------------------------------------------------------------

    async def create(
        self, parent: int, name: bytes, mode: int, uid: int, gid: int, flags: int, *, umask: int = 0
    ) -> tuple[Entry, int]:
        request = pb.CreateRequest(
            parent=parent, name=name, **under_umask(mode, umask), uid=uid, gid=gid, flags=flags
        )
        return self._created(await self.call(m.FILESYSTEM_CREATE, request))

    async def make_unnamed(
        self, directory: int, mode: int, uid: int, gid: int, flags: int, *, umask: int = 0
    ) -> tuple[Entry, int]:
        request = pb.CreateRequest(
            parent=directory, **under_umask(mode, umask), uid=uid, gid=gid, flags=flags
        )
        return self._created(await self.call(m.FILESYSTEM_CREATE_UNNAMED, request))

    def _created(self, reply: pb.OpenReply) -> tuple[Entry, int]:
        self._handles.add(reply.handle)
        return Entry(reply.attributes, 0.0), reply.handle

    async def check_publish(self, to: Destination) -> None:
        await self.publish(0, to)

    async def publish(self, handle: int, to: Destination, source: tuple[int, bytes] | None = None) -> Entry:
        if source is not None:
            raise NotSupportedError("a node publishes only files that were made without a name")
        request = pb.PublishRequest(
            handle=handle,
            parent=to.parent,
            name=to.name,
            exclusive=to.is_exclusive,
            condition=from_condition(to.condition),
            preserve=to.preserves,
        )
        return await self._entry(m.FILESYSTEM_PUBLISH, request, DATA_TIMEOUT_S)

    async def open(self, inode: int, flags: int) -> int:
        handle = (await self.call(m.FILESYSTEM_OPEN, pb.OpenRequest(inode=inode, flags=flags))).handle
        self._handles.add(handle)
        return handle

    async def read(self, handle: int, offset_bytes: int, length_bytes: int) -> bytes:
        request = pb.ReadRequest(handle=handle, offset_bytes=offset_bytes, length_bytes=length_bytes)
        return (await self.call(m.FILESYSTEM_READ, request, DATA_TIMEOUT_S)).data

    async def write(self, handle: int, offset_bytes: int, data: bytes) -> int:
        request = pb.WriteRequest(handle=handle, offset_bytes=offset_bytes, data=data)
        return (await self.call(m.FILESYSTEM_WRITE, request, DATA_TIMEOUT_S)).written_bytes

    async def seek(self, handle: int, offset_bytes: int, *, hole: bool) -> int:
        request = pb.SeekRequest(handle=handle, offset_bytes=offset_bytes, hole=hole)
        return (await self.call(m.FILESYSTEM_SEEK, request)).offset_bytes

    async def copy_range(
        self, source: int, source_offset: int, target: int, target_offset: int, length_bytes: int
    ) -> int:
        request = pb.CopyRangeRequest(
            source=source,
            source_offset_bytes=source_offset,
            target=target,
            target_offset_bytes=target_offset,
            length_bytes=length_bytes,
        )
        return (await self.call(m.FILESYSTEM_COPY_RANGE, request, DATA_TIMEOUT_S)).copied_bytes

    async def flush(self, handle: int) -> None:
        await self.call(m.FILESYSTEM_FLUSH, pb.FlushRequest(handle=handle), DATA_TIMEOUT_S)

    async def fsync(self, handle: int) -> None:
        await self.call(m.FILESYSTEM_FSYNC, pb.FsyncRequest(handle=handle), DATA_TIMEOUT_S)

    async def release(self, handle: int) -> None:
        self._handles.discard(handle)
        await self.call(m.FILESYSTEM_RELEASE, pb.ReleaseRequest(handle=handle))

    async def sync(self) -> None:
        await self.call(m.FILESYSTEM_FSYNC, pb.FsyncRequest(handle=0))


def _refuse(condition: Condition | None) -> None:
    if condition is not None:
        raise NotSupportedError("a conditional change needs an identity that may mount, or the REST API")


@asynccontextmanager
async def open_remote(
    addresses: Sequence[str], deadline_s: float, kind: type[RemoteBackend] = RemoteBackend
) -> AsyncIterator[RemoteBackend]:
    """Connect through any of `addresses`. Raises UnavailableError."""
    async with plain_nursery() as nursery:
        peers = PeerTable(addresses, nursery, ClientOptions(connect_s=min(SEARCH_S, deadline_s)))
        backend = kind(peers, deadline_s)
        try:
            await backend.connect()
            nursery.start_soon(backend.keep_alive)
            yield backend
        finally:
            nursery.cancel_scope.cancel()


FAILOVER_S = 30.0
"""How long a copy waits for the next master."""
STOPPING_S = 5.0
"""A node that stops refuses requests for a moment before it closes its connections."""
PROBE_S = 2.0
_PAUSE_S = 0.2


class FailoverBackend(RemoteBackend):
    """Lets a copy go on through the next master. `failover_count` rises whenever it connects to another node.

    The open files of a lost node are gone, so single requests cannot be repeated. Instead the caller repeats
    a whole step, such as the copy of one file. It may do so only if another node has become master. That
    needs etcd, and then every answered change is durable. A single server that restarts may have lost some.
    """

    def __init__(self, peers: PeerTable, deadline_s: float) -> None:
        super().__init__(peers, deadline_s)
        self.failover_count = 0
        self._node = 0
        self._given_up = ""  # why; from then on all fails at once, or each thread and step would wait again

    async def _reach(self) -> StreamConnection:
        if self._given_up:
            raise UnavailableError(self._given_up)
        connection = await super()._reach()
        node = master_of(self._peers.map).number
        self.failover_count += self._node not in (0, node)
        self._node = node
        return connection

    async def has_failed_over(self, count_before: int, error: WormError) -> bool:
        """After a step's error: wait for the next master if the node is lost. True: repeat the step."""
        connection = self._connection
        if connection is None or len(self._peers.map.nodes) < 2:
            return False
        if self.failover_count == count_before and isinstance(error, UnavailableError):
            with trio.move_on_after(STOPPING_S):
                await connection.closed.wait()
        with trio.move_on_after(FAILOVER_S) as waiting:
            while self.failover_count == count_before and not self._given_up:
                with suppress(UnavailableError):
                    await self.connect()
                    break
                await trio.sleep(_PAUSE_S)
        if waiting.cancelled_caught and self.failover_count == count_before:
            self._given_up = error.message
        return self.failover_count != count_before

    async def keep_alive(self) -> NoReturn:
        """Also watch the node: a server that loses its power closes no connection."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(super().keep_alive)
            while True:
                await trio.sleep(PROBE_S)
                with suppress(WormError):
                    await self._leave_if_replaced()

    async def _leave_if_replaced(self) -> None:
        connection, node = self._connection, self._node
        if connection is None or connection.closed.is_set():
            return
        try:
            await connection.call(m.CLUSTER_GET_CLUSTER_MAP, GetClusterMapRequest(), timeout_s=PROBE_S)
        except UnavailableError:  # on a slow link the probe waits behind data: so ask who is master
            (await self._peers.reach_master()).close()
            if master_of(self._peers.map).number != node:
                connection.close()
