"""Which disks are in a client's zone."""

from wormfs.core.placement.topology import Topology
from wormfs.rpc.v1 import cluster_pb2
from wormfs.system.machine import kernel_id, kernel_of


def near_disks(cluster: cluster_pb2.ClusterMap, zone: str) -> frozenset[int]:
    """The disks in `zone`. If that is empty: in the zone of the nodes on this machine, if they have one."""
    if not any(node.zone for node in cluster.nodes):
        return frozenset()
    topology = Topology.of(cluster)
    if not zone:
        here = [node for node in cluster.nodes if kernel_id() and kernel_of(node.machine_id) == kernel_id()]
        zones = {topology.zone_name(node.number) for node in here}
        zone = zones.pop() if len(zones) == 1 else ""
    return frozenset(disk.number for disk in cluster.disks if zone and topology.zone_name(disk.node) == zone)
