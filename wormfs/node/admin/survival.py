"""What `status` says about failures: which servers, disks and zones must not fail, and what is survived."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence

from wormfs.client.stopping import member_nodes, members_of
from wormfs.core.placement.danger import Danger
from wormfs.core.placement.survival import ANY, SurvivalPart, servers_outlived
from wormfs.core.placement.topology import Topology
from wormfs.core.wording import counted
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.v1 import cluster_pb2 as pb


def weak_points(
    reply: pb.StatusReply, danger: Danger, spare: int = ANY, drive_spare: int = ANY
) -> Iterator[pb.WeakPoint]:
    """All of them, each with the worst result of its loss. `reply` has all other figures already.

    `spare`: a server with more disks than this gets more chunks of a new stripe than the stripe may lose.
    `drive_spare`: the same for a drive.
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
            sharing = [
                each for each in online if topology.drive_of(each.number) == topology.drive_of(disk.number)
            ]
            text = _of_files(reply, stripe_count, len(sharing), drive_spare if len(sharing) > 1 else spare)
            paths = {each.path for each in sharing if each.node == node.number}
            if (
                node.master
                and not reply.replicas
                and reply.metadata_disks
                and paths.issuperset(reply.metadata_disks)
            ):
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


def replicas_part(
    reply: pb.StatusReply, disks: int, holding: int, why: str, first_sharer: Mapping[int, int] | None = None
) -> SurvivalPart:
    """What the newest metadata survives. `holding` of the replicas that are online have it.

    `disks`: what the master's own copies survive. `first_sharer`: as in MetadataDrives.
    """
    topology, numbers = Topology.of(reply.map), {node.name: node.number for node in reply.map.nodes}
    online = [numbers.get(each.name, -at) for at, each in enumerate(reply.replicas) if each.online]

    def outlived(domain_of: Callable[[int], int]) -> int:
        return min(holding - 1, servers_outlived(Counter(map(domain_of, online)).values(), holding - 1))

    disks = max(disks, outlived(lambda node: (first_sharer or {}).get(node, node)))
    return SurvivalPart(disks, outlived(topology.server_of), why, zones=outlived(topology.zone_of))


def members_part(reply: pb.StatusReply) -> SurvivalPart:
    """What etcd's majority survives. A member of no known node counts as a server and zone of its own."""
    topology, voters, needed = Topology.of(reply.map), reply.log_members.members, reply.log_members.needed
    known = member_nodes(reply)
    nodes = [known[each.address] for each in voters if not each.problem]

    def outlived(domain_of: Callable[[int], int]) -> int:
        found = [set(map(domain_of, each)) for each in nodes]
        counts = Counter(each.pop() if len(each) == 1 else -at - 1 for at, each in enumerate(found))
        return servers_outlived(counts.values(), len(nodes) - needed) if nodes else 0

    why = f"{len(nodes)} of {len(voters)} members of etcd are up, and {needed} must be"
    return SurvivalPart(ANY, outlived(topology.server_of), why, zones=outlived(topology.zone_of))


def member_notes(reply: pb.StatusReply) -> Iterator[Problem]:
    """Where `members_part` has guessed, and may promise a zone too many."""
    unknown = [address for address, nodes in member_nodes(reply).items() if not nodes]
    if unknown and Topology.of(reply.map).has_zones:
        text = f"no node runs etcd at {', '.join(unknown)}: each such member counts as a zone of its own"
        yield Problem(Grade.NOTE, text, "make sure that a majority of the members is outside of each zone")


def topology_notes(cluster: pb.ClusterMap) -> Iterator[Problem]:
    """Where the topology may differ from what the admin has meant."""
    topology = Topology.of(cluster)
    nodes = [node for node in cluster.nodes if not node.owner]
    unnamed = [node.name for node in nodes if not topology.zone_name(node.number)]
    if topology.has_zones and unnamed:
        text = f"no zone is set for {', '.join(unnamed)}: each such server counts as a zone of its own"
        yield Problem(Grade.NOTE, text, "set `zone` in its node.yaml, and restart its node")
    for server in topology.servers():
        together = [topology.node(number) for number in topology.nodes_on(server)]
        names = ", ".join(node.name for node in together)
        if len({node.zone for node in together} - {""}) > 1:
            text = f"{names} are one server, but name different zones: {topology.zone_name(server)} counts"
            yield Problem(Grade.NOTE, text, "give them the same `zone`")
        elif len(together) > 1 and not together[0].server:
            text = f"{names} run on one machine, and count as one server"
            yield Problem(Grade.NOTE, text, "to confirm this, give them the same `server` in node.yaml")
