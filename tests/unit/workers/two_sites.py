"""Two real clusters in one process, with a mirror whose transfers a test can stop after any record."""

import os
import stat
from contextlib import asynccontextmanager, suppress
from unittest.mock import AsyncMock, Mock

import trio

from tests.unit.node.space_world import space_world
from wormfs.client.filesystem import open_filesystem
from wormfs.core.errors import UnavailableError, WormError
from wormfs.core.events import MirrorSet, PeerSet
from wormfs.core.model.mirrors import Mirror, MirrorPeer, MirrorRole
from wormfs.core.model.retention import Lock
from wormfs.core.retention.rules import decide_follow_lock
from wormfs.fs.namespace import DirectoryReader
from wormfs.fs.reading import read_fully
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.rpc.v1.mirror_link_pb2 import LinkMessage
from wormfs.workers.mirroring import roles
from wormfs.workers.mirroring.keeper import _OPTIONS, MirrorKeeper
from wormfs.workers.mirroring.link import checked
from wormfs.workers.mirroring.target import MirrorTarget
from wormfs.workers.mirroring.verifying import verify

SHARE = 1


class Connection:
    """One end of a link. Records cross it one by one, and it breaks after `records_left` of them."""

    def __init__(self, outgoing, incoming):
        self._outgoing, self._incoming = outgoing, incoming
        self.records_left = float("inf")
        self.data_bytes = 0

    @property
    def has_message(self):
        return self._incoming.statistics().current_buffer_used > 0

    async def send(self, message):
        with suppress(trio.BrokenResourceError):
            await self._outgoing.send(message)

    async def send_packed(self, packed):
        for record in LinkMessage.FromString(packed).records.records:
            if not self.records_left:
                raise UnavailableError("the link is cut")
            self.records_left -= 1
            self.data_bytes += len(record.content.data)
            await self.send(LinkMessage(records={"records": [record]}))

    async def receive(self):
        try:
            return await self._incoming.receive()
        except trio.EndOfChannel:
            raise UnavailableError("the link is cut") from None

    async def answer(self):
        return checked((await self.receive()).answer)


class OneSite:
    """Paths are below the share `top`. `fs` is a client of root."""

    def __init__(self, world, nursery):
        self.world, self.fs = world, world.one
        self.machine, self.master = machine, master = world.node.machine, world.node.master
        self.snapshots = SnapshotKeeper(machine, master)
        self.keeper = MirrorKeeper(machine, world.node.nodes, master, self.snapshots, (), "")
        self.site = self.keeper.site
        self.site.client = lambda: open_filesystem(world.addresses, label="mirror", options=_OPTIONS)
        self.site.nursery, self.site.pace.rest_s = nursery, Mock(return_value=0)
        self.target = MirrorTarget(self.site, self.keeper.settings)
        self.site.log(PeerSet(MirrorPeer("peer", b"", "other", path=b"/")))

    @property
    def path(self):
        return b"/" + self.site.share(SHARE).name.encode()

    async def stat(self, path=""):
        return (await self.fs.resolve(self.path + b"/" + path.encode())).attributes

    async def inode(self, path=""):
        return (await self.stat(path)).inode

    async def place(self, path):
        above, name = os.path.split(path)
        return await self.inode(above), name.encode()

    async def mkdir(self, path, mode=0o755):
        await self.fs.make_node(*await self.place(path), stat.S_IFDIR | mode, 0, 0)

    async def write(self, path, data, mode=0o644, offset=0):
        _, handle = await self.fs.create(*await self.place(path), mode, 0, 0, os.O_WRONLY)
        await self.fs.write(handle, offset, data)
        await self.fs.flush(handle)
        await self.fs.release(handle)

    async def read(self, path, offset=0, length=1 << 20):
        handle = await self.fs.open(await self.inode(path), os.O_RDONLY)
        try:
            return await read_fully(self.fs, handle, offset, length)
        finally:
            await self.fs.release(handle)

    async def setattr(self, path, **values):
        await self.fs.setattr(await self.inode(path), **values)

    async def rename(self, old, new):
        await self.fs.rename(*await self.place(old), *await self.place(new), 0)

    async def remove(self, path):
        is_dir = stat.S_ISDIR((await self.stat(path)).mode)
        await (self.fs.rmdir if is_dir else self.fs.unlink)(*await self.place(path))

    async def names(self, path=""):
        pages = DirectoryReader(self.fs, await self.inode(path))
        return [name.decode() async for page in pages for name, _ in page]

    async def tree(self, path=""):
        """The mode, owner, mtime and bytes of each path, from `path` on."""
        has = await self.stat(path)
        data = await self.read(path) if stat.S_ISREG(has.mode) else None
        found = {"": (has.mode, has.uid, has.gid, has.mtime_ns, data)}
        for name in await self.names(path) if stat.S_ISDIR(has.mode) else ():
            below = await self.tree(os.path.join(path, name))
            found |= {f"/{name}{each}": value for each, value in below.items()}
        return found

    async def change(self, decide):
        await self.world.closed()
        await self.master.recall(self.machine.change(decide).touched)

    async def lock(self, path, **lock):
        inode = path if isinstance(path, int) else await self.inode(path)
        await self.change(
            lambda state: decide_follow_lock(state, self.machine.next_place(), inode=inode, lock=Lock(**lock))
        )

    async def promote(self):
        await roles.promote(self.site, self.keeper.settings, SHARE)

    @asynccontextmanager
    async def link_to(self, other):
        there, back = trio.open_memory_channel(2), trio.open_memory_channel(float("inf"))

        async def serve():
            with there[1], suppress(WormError):
                await other.target.serve("peer", Connection(back[0], there[1]))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve)
            with there[0]:
                yield Connection(there[0], back[1])

    async def send(self, other, records=float("inf")):
        """One round. Returns its connection, or None if it was cut after so many records."""
        await self.world.closed()
        failure = None
        async with self.link_to(other) as connection:
            connection.records_left = records
            lane = Mock(__aenter__=AsyncMock(return_value=connection), __aexit__=AsyncMock(return_value=None))
            self.keeper.peers.links["peer"].lane = lambda: lane
            try:
                async with self.site.alone(SHARE):
                    with self.site.noting(SHARE):
                        await self.keeper.source.round(SHARE)
            except WormError as error:
                failure = error
        if failure is not None and connection.records_left:
            raise failure
        return None if failure else connection

    async def switch(self, other):
        roles.make_read_only(self.site, SHARE, MirrorRole.FREEZING)
        await self.send(other)

    async def differences(self, other):
        async with self.link_to(other) as connection:
            return [
                each async for reply in verify(self.site, SHARE, connection) for each in reply.differences
            ]


@asynccontextmanager
async def two_sites(folder):
    """A source with an empty share, and the site of its target."""
    for name in "ab":
        (folder / name).mkdir()
    async with space_world(folder / "a") as a, space_world(folder / "b") as b, trio.open_nursery() as nursery:
        await a.share(top := await a.directory(b"top"))
        await a.one.rename(1, b"top", 1, b"share-%d" % top, 0)
        source, target = OneSite(a, nursery), OneSite(b, nursery)
        source.site.log(MirrorSet(Mirror(SHARE, "a", "peer", MirrorRole.SOURCE)))
        yield source, target
        nursery.cancel_scope.cancel()
