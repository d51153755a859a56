"""Early warnings for `status`: the metadata's space, inodes and descriptors, before writers are stopped."""

from collections.abc import Iterator

from wormfs.metadata.space_keeper import REMEDY
from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.v1 import cluster_pb2 as pb


def running_out(cluster: Cluster, reply: pb.StatusReply) -> Iterator[Problem]:
    """A note with the alert SpaceLow for each resource of an online node that is nearly used up."""
    keeper = cluster.machine.keeper
    warnings = {reply.master: "" if keeper.space.shortage else keeper.space.warning}  # else it is CannotWrite
    if cluster.replication is not None:
        warnings |= {name: each.warning for name, each in cluster.replication.low_followers().items()}
    for node in reply.map.nodes:
        found = list(cluster.nodes.shortages.get(node.number, ()))
        if warnings.get(node.name):
            found.append(pb.Shortage(subject="metadata", text=warnings[node.name], remedy=REMEDY))
        for each in found if node.online else ():
            subject = f"{each.subject} of {node.name}"
            yield Problem(Grade.NOTE, f"on {node.name}, {each.text}", each.remedy, "SpaceLow", subject)
