"""A real share with a mirror, up to the link."""

from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import trio
import trio.testing

from tests.unit.node.space_world import space_world
from wormfs.core.events import MirrorSet, PeerSet
from wormfs.core.model.mirrors import Mirror, MirrorPeer, MirrorRole
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer, LinkMessage
from wormfs.workers.mirroring.keeper import MirrorKeeper

SHARE = 1


def mock_connection():
    return Mock(has_message=False, send=AsyncMock(), send_packed=AsyncMock(), answer=AsyncMock())


def records_sent(connection):
    messages = [LinkMessage.FromString(*call.args) for call in connection.send_packed.call_args_list]
    return [each for message in messages for each in message.records.records]


@asynccontextmanager
async def mirrored(folder, count=3, encrypted=False, **settings):
    async with space_world(folder) as world, trio.open_nursery() as nursery:
        machine, master = world.node.machine, world.node.master
        top = await world.share(await world.directory(b"top", **settings), encrypted=encrypted)
        await world.make_many(count, top, size_bytes=30_000)
        await world.closed()
        keeper = MirrorKeeper(machine, world.node.nodes, master, SnapshotKeeper(machine, master), (), "")
        keeper.is_ready.set()
        site = keeper.site
        site.client = lambda: nullcontext(world.other)
        site.log(PeerSet(MirrorPeer("peer", b"")), MirrorSet(Mirror(SHARE, "a", "peer", MirrorRole.SOURCE)))
        site.pace.rest_s = Mock(return_value=0)
        source, link, new = keeper.source, keeper.peers.links["peer"], await site.take(SHARE)

        async def send():
            connection = mock_connection()
            await source._send(SHARE, connection, None, new, LinkAnswer())
            records = records_sent(connection)
            assert [each.content.data for each in records if each.content.data] == list(world.files.values())
            return connection.send_packed.call_count

        yield SimpleNamespace(world=world, keeper=keeper, site=site, link=link, send=send, nursery=nursery)
        nursery.cancel_scope.cancel()


async def look(it):
    """One step of the keeper, which starts no round."""
    it.keeper.peers.follow, it.keeper._look_at_peer = AsyncMock(), Mock()
    it.site.nursery, it.site.progress[SHARE].is_running = it.nursery, True
    await it.keeper._look()
