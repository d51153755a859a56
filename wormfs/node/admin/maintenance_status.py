"""The nodes in maintenance, as the status shows them."""

from collections.abc import Sequence
from dataclasses import replace

from wormfs.client.stopping import members_in_maintenance
from wormfs.core.events import NodeMaintenanceSet
from wormfs.core.maintenance import in_maintenance
from wormfs.core.wording import human_time
from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.v1 import cluster_pb2
from wormfs.rpc.v1.maintenance_pb2 import MaintenanceStatus


def current_windows(cluster: Cluster) -> dict[str, NodeMaintenanceSet]:
    """The maintenance of each node that is in one, by the node's name."""
    windows = in_maintenance(cluster.machine.cluster.maintenance, cluster.machine.now_ns())
    return {node.name: windows[node.number] for node in cluster.nodes.map().nodes if node.number in windows}


def maintenance_statuses(cluster: Cluster) -> list[MaintenanceStatus]:
    """By the node's name."""
    return [
        MaintenanceStatus(node=name, until_ns=each.until_ns, by=each.by, automatic=each.automatic)
        for name, each in sorted(current_windows(cluster).items())
    ]


def explains_replicas(reply: cluster_pb2.StatusReply) -> bool:
    """Whether all would be well with the replicas if those in maintenance were up to date."""
    names = {each.node for each in reply.maintenance}
    others = [each for each in reply.replicas if each.name not in names]
    are_well = all(each.online and not each.lags for each in others)
    return are_well and reply.replicas_holding + len(reply.replicas) - len(others) >= reply.replicas_needed


def with_maintenance(
    cluster: Cluster, reply: cluster_pb2.StatusReply, problems: Sequence[Problem]
) -> list[Problem]:
    """Add the nodes in maintenance to the reply and to its problems. Their absence raises no other alert."""
    windows = current_windows(cluster)
    if not windows:
        return list(problems)
    reply.maintenance.extend(maintenance_statuses(cluster))
    reply.repair_held = cluster.repair.is_held
    planned = {("NodeOffline", name) for name in windows}
    planned |= {("DiskOffline", f"disk {disk}") for each in windows.values() for disk in each.disks}
    planned |= {("EtcdMemberDown", address) for address in members_in_maintenance(reply)}
    if explains_replicas(reply):
        planned.add(("ReplicaBehind", ""))
    found = [
        replace(each, alert="", remedy="") if (each.alert, each.subject) in planned else each
        for each in problems
    ]
    for name, each in sorted(windows.items()):
        left = human_time((each.until_ns - cluster.machine.now_ns()) / 1e9)
        text = f"{name} is in maintenance for {left} more, by {each.by}"
        if not reply.repair_held and not cluster.nodes.offline().keys().isdisjoint(each.disks):
            text += "; repair does not wait for it, because other disks are offline too"
        remedy = f"when the work is done, `wormfs node maintenance off {name}`"
        found.append(Problem(Grade.NOTE, text, remedy, "NodeInMaintenance", name))
    return found
