"""What the Cluster service answers when the mastership ends; over a real machine above a real etcd."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import pytest
import trio
import trio.testing

from tests.support.clusters.etcd_members import EtcdMembers
from tests.unit.metadata.test_etcd_log import Node
from tests.unit.node.serving import cluster_parts, cluster_registry, join
from wormfs.core.auth.access import Principal
from wormfs.core.errors import NotFoundError, NotMasterError
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import EtcdOptions
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.log import spare_disks
from wormfs.metadata.log.election import Mastership
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import Registry, RequestContext
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import types_pb2

pytestmark = [pytest.mark.timeout(60), pytest.mark.process]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdMembers]:
    with EtcdMembers(tmp_path_factory.mktemp("etcd")) as started:
        yield started


@pytest.fixture
async def client(nodes: EtcdMembers) -> AsyncIterator[EtcdClient]:
    async with EtcdClient(EtcdOptions(nodes.endpoints)) as made:
        yield made


@dataclass
class Deposable:
    """A Cluster service whose mastership the test may end; `registry` serves it at `address`."""

    machine: Machine
    mastership: Mastership
    registry: Registry
    address: str
    node: int
    master: MasterService


@asynccontextmanager
async def deposable(folder: Path, client: EtcdClient, keys: EtcdKeys) -> AsyncIterator[Deposable]:
    node = Node(folder / "node-1", client, keys)
    mastership = await node.campaign()
    assert mastership is not None
    async with trio.open_nursery() as nursery:
        async with node.writing(mastership) as machine:
            nodes = Nodes(machine, silent_after_s=3.0)
            number = join(nodes, "node-1", ["disk"])
            master = MasterService(machine, nodes, lease_s=6.0, random=Random(1))
            cluster = cluster_parts(machine, nodes, master, nursery)
            registry = cluster_registry(cluster)
            nursery.start_soon(cluster.health.run)
            address = (await nursery.start(serve_streams, registry, [f"unix:{folder}/s"]))[0]
            nursery.start_soon(mastership.keep)
            yield Deposable(machine, mastership, registry, address, number, master)
        await mastership.resign()
        nursery.cancel_scope.cancel()
    node.replica.close()


async def test_who_is_master_no_more_says_so_to_everything(tmp_path: Path, client: EtcdClient) -> None:
    """Answers and errors alike: what they tell may have been taken back, and the next one is to be asked."""
    async with deposable(tmp_path, client, EtcdKeys("deposed")) as served:
        machine = served.machine
        policy = types_pb2.Policy(k=1, m=0, chunk_size_bytes=1 << 20, codec=types_pb2.CODEC_ZFEC)
        beat = pb.HeartbeatRequest(cluster_id=machine.cluster.id, node=served.node)
        again = pb.RegisterNodeRequest(
            cluster_id=machine.cluster.id,
            node=pb.NodeInfo(number=served.node, name="node-1", addresses=["x:1"]),
            disks=[pb.DiskInfo(uuid="disk", path="/disk", state=pb.DISK_STATE_ONLINE)],
        )
        asked: list[tuple[m.Method[Any, Any], Any]] = [
            (m.CLUSTER_GET_CLUSTER_MAP, pb.GetClusterMapRequest()),
            (m.CLUSTER_HEARTBEAT, beat),
            (m.CLUSTER_REGISTER_NODE, again),
            (m.CLUSTER_GET_POLICY, pb.GetPolicyRequest()),
            (m.CLUSTER_SET_POLICY, pb.SetPolicyRequest(policy=policy)),
            (m.CLUSTER_GET_STATUS, pb.GetStatusRequest()),
            (m.CLUSTER_REPAIR_NOW, pb.RepairNowRequest()),
        ]
        failing: list[tuple[m.Method[Any, Any], Any]] = [
            (m.CLUSTER_LOCATE, pb.LocateRequest(path=b"/nothing")),
            (m.CLUSTER_FORGET_DISK, pb.ForgetDiskRequest(disk=77)),
        ]
        async with open_connection([served.address], timeout_s=5) as connection:
            for method, request in asked:
                await connection.call(method, request, timeout_s=10)
            for method, request in failing:
                with pytest.raises(NotFoundError):
                    await connection.call(method, request, timeout_s=10)
            served.mastership.end("the test says so")
            for method, request in asked + failing:
                with pytest.raises(NotMasterError, match="the test says so"):
                    await connection.call(method, request, timeout_s=10)


async def test_status_says_that_the_metadatas_disk_is_full(
    tmp_path: Path, client: EtcdClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every create fails with ENOSPC then, however much room the other disks have."""
    async with deposable(tmp_path, client, EtcdKeys("full")) as served:
        monkeypatch.setattr(spare_disks, "RESERVE_SEGMENTS", 1 << 40)  # no disk has so much
        served.machine.keeper.has_space = False  # it gave way before, and was elected again
        await served.machine.keeper.space.mind()
        async with open_connection([served.address], timeout_s=5) as connection:
            reply = (await connection.call(m.CLUSTER_GET_STATUS, pb.GetStatusRequest(), timeout_s=10)).message
        assert any(
            "is nearly full, and nothing new can be written: free some space" in line
            for line in reply.warnings
        )
        assert (reply.health, reply.room_bytes) == ("failed", 0)


async def test_who_waits_for_a_grace_that_the_mastership_does_not_outlive_is_told(
    tmp_path: Path, client: EtcdClient
) -> None:
    async with deposable(tmp_path, client, EtcdKeys("grace")) as served, trio.open_nursery() as mastership:
        session = served.machine.sessions.open("away")
        await mastership.start(served.master.run)
        assert served.master.leases.must_wait(0)
        told: list[str] = []

        async def locate() -> None:
            request = pb.LocateRequest(path=b"/nothing")
            with pytest.raises(NotMasterError, match="the test says so"):
                await connection.call(m.CLUSTER_LOCATE, request, timeout_s=10)
            told.append("locate")

        async def fsck() -> None:
            entry = served.registry.named(m.CLUSTER_FSCK.name)
            assert entry is not None
            with pytest.raises(NotMasterError, match="no longer the metadata master"):
                await anext(entry.handler(RequestContext(None, "grpc", Principal("test")), pb.FsckRequest()))
            told.append("fsck")

        async with open_connection([served.address], timeout_s=5) as connection:
            with trio.fail_after(5):  # the session's lease would end later
                async with trio.open_nursery() as asking:
                    asking.start_soon(locate)
                    asking.start_soon(fsck)
                    await trio.testing.wait_all_tasks_blocked(0.02)
                    assert not told
                    served.mastership.end("the test says so")
                    mastership.cancel_scope.cancel()
        assert sorted(told) == ["fsck", "locate"]
        assert session not in served.master.leases.expired_sessions
