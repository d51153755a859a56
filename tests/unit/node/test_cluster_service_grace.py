"""What the Cluster service of a new master tells while sessions may yet hand over what they kept."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.master.test_kept_entries import MINE, OTHER, Kept, kept, mounts, resume
from tests.unit.node.serving import Served, cluster_parts, cluster_registry, serving
from wormfs.core.auth.access import Principal
from wormfs.core.errors import GracePeriodError, NotFoundError
from wormfs.core.events import NewFormatUsed
from wormfs.core.state import Decision
from wormfs.master.nodes import Nodes
from wormfs.node.admin import operations
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import Registry, RequestContext
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2 as pb

__all__ = ["kept"]
pytestmark = pytest.mark.timeout(30)


@dataclass
class ClusterCaller:
    """Asks the Cluster service."""

    connection: StreamConnection
    registry: Registry

    async def locate(self, path: bytes) -> pb.LocateReply:
        request = pb.LocateRequest(path=path)
        return (await self.connection.call(m.CLUSTER_LOCATE, request, timeout_s=10)).message

    async def forget_disk(self, disk: int) -> None:
        await self.connection.call(m.CLUSTER_FORGET_DISK, pb.ForgetDiskRequest(disk=disk), timeout_s=10)

    async def status(self, timeout_s: float) -> pb.StatusReply:
        answer = await self.connection.call(m.CLUSTER_GET_STATUS, pb.GetStatusRequest(), timeout_s=timeout_s)
        return answer.message

    async def fsck(self) -> list[pb.FsckReply]:
        entry = self.registry.named(m.CLUSTER_FSCK.name)  # over gRPC only, so not over the connection
        assert entry is not None
        context = RequestContext(None, "grpc", Principal("test"))
        return [reply async for reply in entry.handler(context, pb.FsckRequest())]


@asynccontextmanager
async def cluster_of(served: Served, folder: Path) -> AsyncIterator[ClusterCaller]:
    async with trio.open_nursery() as nursery:
        cluster = cluster_parts(served.machine, served.nodes, served.master, nursery)
        registry = cluster_registry(cluster)
        nursery.start_soon(cluster.health.run)
        (address,) = await nursery.start(serve_streams, registry, [f"unix:{folder}/cluster"])
        async with open_connection([address], timeout_s=5) as connection:
            yield ClusterCaller(connection, registry)
        nursery.cancel_scope.cancel()


async def test_a_file_is_located_once_it_was_handed_over(kept: Kept) -> None:
    async with (
        serving(kept.folder) as served,
        mounts(served) as (mine, other),
        cluster_of(served, kept.folder) as cluster,
    ):
        await resume(other, OTHER)
        found: list[pb.LocateReply] = []
        async with trio.open_nursery() as nursery:

            async def look() -> None:
                found.append(await cluster.locate(b"/two"))

            nursery.start_soon(look)
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert not found
            assert not (await resume(mine, MINE, kept.entries)).entries_lost
        assert [reply.attributes for reply in found] == [kept.told[1]]


async def test_no_worker_comes_before_the_kept_entries(kept: Kept) -> None:
    async with serving(kept.folder, confirmed=True) as served, mounts(served) as (mine, other):
        await resume(other, OTHER)
        with pytest.raises(GracePeriodError):
            served.machine.change(lambda _: Decision((NewFormatUsed(),)))
        assert not (await resume(mine, MINE, kept.entries)).entries_lost
        served.machine.change(lambda _: Decision((NewFormatUsed(),)))


async def test_disks_can_move_to_another_node_before_the_kept_entries(kept: Kept) -> None:
    def register(nodes, name):
        node = pb.NodeInfo(name=name, addresses=[f"{name}:1"])
        disk = pb.DiskInfo(uuid="moves", path="/disk", state=pb.DISK_STATE_ONLINE)
        nodes.register(pb.RegisterNodeRequest(node=node, disks=[disk]))

    async with serving(kept.folder, confirmed=True) as served, mounts(served) as (mine, other):
        register(Nodes(served.machine, silent_after_s=3), "dead")
        await resume(other, OTHER)
        register(served.nodes, "heir")
        served.nodes.sweep()
        assert not (await resume(mine, MINE, kept.entries)).entries_lost
        served.nodes.sweep()
        assert {each.name for each in served.nodes.map().nodes} & {"dead", "heir"} == {"heir"}


async def test_an_admin_who_comes_too_early_waits(kept: Kept, monkeypatch: pytest.MonkeyPatch) -> None:
    async def careless(cluster, *_):
        cluster.machine.change(lambda _: Decision((NewFormatUsed(),)))
        return pb.LocateReply()

    known, number = operations._all_operations(), m.CLUSTER_LOCATE.number
    monkeypatch.setitem(known, number, replace(known[number], function=careless))
    async with (
        serving(kept.folder, confirmed=True) as served,
        mounts(served) as (mine, other),
        cluster_of(served, kept.folder) as cluster,
    ):
        await resume(other, OTHER)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.locate, b"/")
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert not (await resume(mine, MINE, kept.entries)).entries_lost
        assert served.machine.keeper.state.content.new_format_used


async def test_the_check_begins_once_all_was_handed_over(kept: Kept) -> None:
    async with (
        serving(kept.folder) as served,
        mounts(served) as (mine, other),
        cluster_of(served, kept.folder) as cluster,
    ):
        await resume(other, OTHER)
        replies: list[pb.FsckReply] = []
        async with trio.open_nursery() as nursery:

            async def check() -> None:
                replies.extend(await cluster.fsck())

            nursery.start_soon(check)
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert not replies
            assert not (await resume(mine, MINE, kept.entries)).entries_lost
        assert [(reply.problem, reply.end) for reply in replies] == [("", True)]


@pytest.mark.parametrize("call", ["locate", "fsck", "forget"])
async def test_what_was_told_without_the_entries_is_not_overtaken_by_them(kept: Kept, call: str) -> None:
    """The wait ends with the lease of the session that is away: what it kept is lost, and it is told so."""
    async with (
        serving(kept.folder, lease_s=1.0) as served,
        mounts(served) as (mine, other),
        cluster_of(served, kept.folder) as cluster,
    ):
        await resume(other, OTHER)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(other.keep_alive)
            if call == "fsck":
                assert (await cluster.fsck())[-1].end
            else:
                with pytest.raises(NotFoundError):
                    await (cluster.locate(b"/two") if call == "locate" else cluster.forget_disk(77))
            nursery.cancel_scope.cancel()
        assert MINE in served.master.leases.expired_sessions
        assert (await resume(mine, MINE, kept.entries)).entries_lost


async def test_the_status_never_waits_for_sessions_and_costs_them_nothing(kept: Kept) -> None:
    async with (
        serving(kept.folder) as served,
        mounts(served) as (mine, other),
        cluster_of(served, kept.folder) as cluster,
    ):
        await resume(other, OTHER)
        before = served.machine.sequence
        reply = await cluster.status(timeout_s=2)
        assert (reply.inode_count, reply.session_count) == (served.machine.counts().inodes, 2)
        assert served.machine.sequence == before
        assert not (await resume(mine, MINE, kept.entries)).entries_lost


async def test_the_status_counts_no_mount_that_went_silent(kept: Kept) -> None:
    async with serving(kept.folder, lease_s=1.0) as served, cluster_of(served, kept.folder) as cluster:
        assert len(served.master.leases.sessions) == 2
        await until(
            lambda: served.master.leases.expired_sessions == {MINE, OTHER}, "both sessions are silent"
        )
        assert (await cluster.status(timeout_s=10)).session_count == 0
        assert len(served.master.leases.sessions) == 2  # the sessions are kept, because they may still resume
