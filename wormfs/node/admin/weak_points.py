"""Which single servers and disks must not fail now, and what their loss would do."""

from collections.abc import Iterator, Sequence

from wormfs.client.stopping import members_of
from wormfs.core.placement.danger import Danger
from wormfs.core.placement.survival import ANY
from wormfs.core.placement.topology import Topology
from wormfs.core.wording import counted
from wormfs.rpc.v1 import cluster_pb2 as pb


def weak_points(reply: pb.StatusReply, danger: Danger, spare: int = ANY) -> Iterator[pb.WeakPoint]:
    """All of them, each with the worst result of its loss. `reply` has all other figures already.

    `spare`: a server with more disks than this gets more chunks of a new stripe than the stripe may lose.
    """
    online = [disk for disk in reply.map.disks if disk.state == pb.DISK_STATE_ONLINE]
    topology = Topology.of(reply.map)
    for node in reply.map.nodes:
        server = topology.server_of(node.number)
        together = [each for each in reply.map.nodes if topology.server_of(each.number) == server]
        disk_count = sum(topology.server_of(disk.node) == server for disk in online)
        disks = [disk for disk in online if disk.node == node.number]
        stripe_count = danger.needed_servers[server]
        if node.online and (
            text := _of_metadata(reply, together) or _of_files(reply, stripe_count, disk_count, spare)
        ):
            yield pb.WeakPoint(node=node.number, text=text, stripe_count=stripe_count)
        for disk in disks:
            stripe_count = danger.needed_disks[disk.number]
            text = _of_files(reply, stripe_count, 1, spare)
            if node.master and not reply.replicas and list(reply.metadata_disks) == [disk.path]:
                text = "the only copy of the metadata would be lost"
            if text:
                yield pb.WeakPoint(node=node.number, disk=disk.number, text=text, stripe_count=stripe_count)


def _of_metadata(reply: pb.StatusReply, nodes: Sequence[pb.NodeInfo]) -> str:
    """`nodes`: those of one server."""
    names = {node.name for node in nodes}
    has_successor = any(each.online and each.name not in names for each in reply.replicas)
    if any(node.master for node in nodes) and not has_successor:
        return "the cluster would stop, because no other server has the metadata"
    healthy = {member.address for member in reply.log_members.members if not member.problem}
    own = members_of(reply, nodes)
    lost = len(own & healthy) if own else sum(each.name in names for each in reply.replicas)
    if healthy and lost and len(healthy) - lost < reply.log_members.needed:
        return "the cluster could stop, because etcd has no member to spare"
    return ""


def _of_files(reply: pb.StatusReply, stripe_count: int, disk_count: int, spare: int) -> str:
    if stripe_count:
        return f"{counted(stripe_count, 'stripe')} of files could not be read"
    if disk_count > spare:  # they are not counted yet
        return "new files could not be read"
    if reply.write_disks_usable >= reply.write_disks_needed > reply.write_disks_usable - disk_count:
        return f"writing would stop, because it needs {counted(reply.write_disks_needed, 'disk')}"
    return ""
