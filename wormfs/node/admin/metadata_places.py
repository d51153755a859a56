"""For `status`: where each node keeps its metadata, and why not on its fast disk."""

from collections.abc import Iterator

from wormfs.master.nodes import Nodes
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.v1 import cluster_pb2 as pb


def add_metadata_places(nodes: Nodes, reply: pb.StatusReply) -> Iterator[Problem]:
    """Add the last report of each node that is online, and return their problems."""
    for node in reply.map.nodes:
        reported = nodes.metadata_places.get(node.number)
        if not node.online or node.owner or reported is None or not reported.state_folder:
            continue
        place = reply.metadata_places.add()
        place.CopyFrom(reported)
        place.node = node.name
        if not place.problem:
            continue
        where = "" if place.is_fast else "the metadata lies on slower disks, because "
        text, subject = f"on {node.name}, {where}{place.problem}", f"fast disk of {node.name}"
        if place.has_failed:
            yield Problem(Grade.DEGRADED, text, place.remedy, "DiskOffline", subject)
        else:
            yield Problem(Grade.NOTE, text, place.remedy, "SpaceLow" if place.is_full else "", subject)
