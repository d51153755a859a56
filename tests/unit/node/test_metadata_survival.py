"""`status` promises no more than the copies of the metadata that it knows of."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from tests.unit.node.test_policies import ADMIN, twelve_disks
from wormfs.core.placement.survival import ANY
from wormfs.metadata.log.replica_table import LAG_S, ReplicaTable
from wormfs.node.admin.status import _metadata_parts, get_status
from wormfs.node.replica.status import ReplicationStatus
from wormfs.rpc.v1 import cluster_pb2 as pb


@pytest.mark.parametrize("age_s", [0, 2 * LAG_S], ids=["new master", "old master"])
@pytest.mark.parametrize(("known", "reported", "servers"), [(1, 1, 0), (3, 1, 0), (3, 2, 1), (3, 3, 1)])
async def test_a_server_may_fail_only_if_another_has_the_metadata(tmp_path, age_s, known, reported, servers):
    async with twelve_disks(tmp_path) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(cluster.health.run)
        names, now_s = [node.name for node in cluster.nodes.map().nodes], [0.0]
        table = ReplicaTable(lambda: now_s[0])
        now_s[0] = age_s
        table.set_known(names[:known])
        for name in names[:reported]:
            table.acknowledge(name, applied=9, durable=9)
        replication = ReplicationStatus(table, SimpleNamespace(floor=0, log_bytes=0), lambda: 9)
        reply = await get_status(replace(cluster, replication=replication), ADMIN, pb.GetStatusRequest())
        nursery.cancel_scope.cancel()
    assert reply.survival.servers == servers
    assert servers or "metadata" in reply.survival.servers_reason


@pytest.mark.parametrize("others", [1, ANY])
def test_no_more_servers_may_fail_than_there_are(others):
    reply = pb.StatusReply(master="a", map=pb.ClusterMap(nodes=[{}, {}, {}]))
    parts = _metadata_parts(SimpleNamespace(replication=None), reply, others, SimpleNamespace(of_master=1))
    assert all(f"any {min(others, 2)} of the others" in each.next_loss for each in parts)
