"""Repair on request."""

from wormfs.core.auth.access import Permission, Principal
from wormfs.node.admin.operations import Cluster, operation
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2 as pb


@operation(m.CLUSTER_REPAIR_NOW, Permission.OPERATE)
async def repair_now(cluster: Cluster, _: Principal, __: pb.RepairNowRequest) -> pb.RepairNowReply:
    """Rebuild the chunks of offline disks without waiting for the disks."""
    return pb.RepairNowReply(disks=cluster.repair.start_now())
