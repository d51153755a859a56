"""Every admin operation is served, to whom may ask for it."""

import os
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from tests.unit.audit.noted import Noted
from tests.unit.node.serving import cluster_parts, cluster_registry, serving
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import NotPermittedError, WormError
from wormfs.node.admin.metadata import mark_differing
from wormfs.node.registration import NodeRegistration, NodeReport
from wormfs.rpc import methods as m
from wormfs.rpc import stream_server
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import job_pb2, types_pb2

pytestmark = pytest.mark.timeout(30)


async def test_an_operation_is_refused_to_whom_lacks_its_permission(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[tuple[int, Permission]] = []

    def allow_views(principal: Principal, permission: Permission) -> None:
        asked.append((principal.pid, permission))
        if permission is not Permission.VIEW:
            raise NotPermittedError(f"{principal} may only look")

    monkeypatch.setattr(stream_server, "authorize", allow_views)
    async with serving(tmp_path) as served, trio.open_nursery() as nursery:
        registry = cluster_registry(cluster_parts(served.machine, served.nodes, served.master, nursery))
        (address,) = await nursery.start(serve_streams, registry, [f"unix:{tmp_path}/cluster"])
        async with open_connection([address], timeout_s=5) as connection:
            await connection.call(m.CLUSTER_GET_POLICY, pb.GetPolicyRequest(), timeout_s=10)
            with pytest.raises(NotPermittedError, match=f"pid {os.getpid()} uid .* may only look"):
                await connection.call(m.CLUSTER_REPAIR_NOW, pb.RepairNowRequest(), timeout_s=10)
        nursery.cancel_scope.cancel()
    assert asked == [(os.getpid(), Permission.VIEW), (os.getpid(), Permission.OPERATE)]


async def test_the_audit_trail_has_admin_operations_with_their_results_and_refusals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def allow_repair(_: Principal, permission: Permission) -> None:
        if permission is Permission.ADMINISTER:
            raise NotPermittedError("not you")

    monkeypatch.setattr(stream_server, "authorize", allow_repair)
    trail = Noted()
    async with serving(tmp_path) as served, trio.open_nursery() as nursery:
        parts = cluster_parts(served.machine, served.nodes, served.master, nursery)
        registry = cluster_registry(replace(parts, trail=trail))
        registry.trail = trail
        (address,) = await nursery.start(serve_streams, registry, [f"unix:{tmp_path}/cluster"])
        async with open_connection([address], timeout_s=5) as connection:
            await connection.call(m.CLUSTER_GET_POLICY, pb.GetPolicyRequest(), timeout_s=10)
            await connection.call(m.CLUSTER_REPAIR_NOW, pb.RepairNowRequest(), timeout_s=10)
            drain = pb.StartJobRequest(kind=job_pb2.JOB_KIND_DRAIN, node="gone")
            with pytest.raises(WormError) as failed:
                await connection.call(m.CLUSTER_START_JOB, drain, timeout_s=10)
            policy = pb.SetPolicyRequest(path=b"/a", policy=types_pb2.Policy(k=2, m=1))
            with pytest.raises(NotPermittedError):
                await connection.call(m.CLUSTER_SET_POLICY, policy, timeout_s=10)
        nursery.cancel_scope.cancel()
    assert {who for _, who, _, _ in trail.records} == {f"uid {os.getuid()}"}
    assert [(kind, what, result) for kind, _, what, result in trail.records] == [
        ("admin", "Cluster/RepairNow", ""),
        ("admin", "Cluster/StartJob kind=job_kind_drain node=gone", failed.value.message),
        ("refusal", "Cluster/SetPolicy", "not you"),
    ]


def test_a_node_forwards_only_for_whom_the_master_would_serve() -> None:
    registry = Registry()
    NodeRegistration([], NodeReport(pb.NodeInfo(), [])).register(registry)
    needed = {entry.method: entry.permission for entry in registry.by_number.values()}
    assert needed[m.CLUSTER_SET_POLICY] is Permission.ADMINISTER
    assert needed[m.CLUSTER_GET_STATUS] is Permission.VIEW
    assert needed[m.CLUSTER_HEARTBEAT] is Permission.SERVE


def test_the_replica_differs_whose_state_most_others_do_not_have() -> None:
    def differing(**digests: str) -> list[str]:
        replicas = [pb.ReplicaDigest(name=name, digest=digest) for name, digest in digests.items()]
        replicas.append(pb.ReplicaDigest(name="silent", problem="it does not answer"))
        mark_differing(replicas, master="b")
        return [replica.name for replica in replicas if replica.differs]

    assert differing(a="1", b="1", c="1") == []
    assert differing(a="1", b="2", c="1") == ["b"]
    assert differing(a="1", b="2") == ["a"]  # of a tie the master is right


async def test_the_master_serves_all_of_the_cluster_service(tmp_path: Path) -> None:
    async with serving(tmp_path) as served, trio.open_nursery() as nursery:
        registry = cluster_registry(cluster_parts(served.machine, served.nodes, served.master, nursery))
    methods = {each for each in m.METHODS if each.name.startswith("wormfs.v1.Cluster/")}
    assert methods - {entry.method for entry in registry.by_number.values()} == {m.CLUSTER_GET_LOG_MEMBERS}
