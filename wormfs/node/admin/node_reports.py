"""What `status` makes of the nodes' heartbeats: their metadata, their shortages and their S3 gateways."""

from collections.abc import Iterable, Iterator

from wormfs.core.alert_names import AlertName
from wormfs.master.nodes import Nodes
from wormfs.metadata.space import REMEDY
from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1.s3_gateways_pb2 import S3Gateway


def damaged_metadata(nodes: Nodes) -> Iterator[Problem]:
    """These are notes, because the servers repair the damage by themselves."""
    for node in nodes.trusted():
        if node.online and (found := nodes.metadata_damage.get(node.number)):
            text = f"{node.name} found damaged metadata within the last day ({found})"
            remedy = "it repairs that by itself; check the disk, and replace it if this recurs"
            yield Problem(Grade.NOTE, text, remedy, "MetadataDamaged", node.name)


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


def running_out(cluster: Cluster, reply: pb.StatusReply) -> Iterator[Problem]:
    """A note with an alert for each resource of an online node that is nearly used up."""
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
            alert: AlertName = "CertificateExpires" if each.is_certificate else "SpaceLow"
            yield Problem(Grade.NOTE, f"on {node.name}, {each.text}", each.remedy, alert, subject)


def online_gateways(nodes: Nodes) -> list[S3Gateway]:
    """Only those of trusted nodes: a hosted node could lead clients to a server of its own."""
    reports = (nodes.s3_gateways.get(node.number) for node in nodes.trusted() if node.online)
    return [report for report in reports if report is not None and report.endpoint]


def gateway_problems(gateways: Iterable[S3Gateway]) -> Iterator[Problem]:
    """These are notes, because no data is at risk."""
    for each in gateways:
        if each.problem:
            yield Problem(Grade.NOTE, f"on {each.node}, {each.problem}", each.remedy, "S3Failing", each.node)
