"""Logs the zones and servers of nodes, and the classes of disks (core/placement/topology.py).

Nothing is logged before `wormfs upgrade finalize`. A node whose heartbeat has other labels than
the log is told to register again.
"""

from collections.abc import Callable

from wormfs.core.errors import InvalidError
from wormfs.core.events import DiskLabelled, Event, NodeLabelled
from wormfs.core.features import Feature
from wormfs.core.placement.topology import found_machines
from wormfs.core.state import Decision
from wormfs.core.values.labels import LABEL_FORM, is_label
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.system.machine import kernel_of


def check_labels(request: pb.RegisterNodeRequest) -> None:
    """Raise InvalidError for a zone, a server or a class with a name that no setting can have."""
    node = request.node
    for label in (node.zone, node.server, *(disk.disk_class for disk in request.disks)):
        if label and not is_label(label):
            raise InvalidError(f"node {node.name}: the name of a zone, server or class has {LABEL_FORM}")


def has_new_labels(machine: Machine, request: pb.HeartbeatRequest) -> bool:
    """Whether a heartbeat has labels that a registration would log."""
    if not machine.cluster.has(Feature.TOPOLOGY):
        return False
    topology = machine.cluster.topology()
    known = topology.node(request.node)
    return (request.zone, request.server) != (known.zone, known.server) or any(
        disk.disk_class not in ("", place.disk_class)
        for disk in request.disks
        if disk.state == pb.DISK_STATE_ONLINE
        and (place := topology.places.get(disk.number))
        and place.node == request.node
    )


def log_labels(
    machine: Machine, node: pb.NodeInfo, registered: pb.RegisterNodeReply, is_up: Callable[[int], bool]
) -> None:
    """Log what has changed with a node's registration."""
    if not machine.cluster.has(Feature.TOPOLOGY):
        return
    nodes = [each for each in machine.cluster.nodes() if not each.owner]
    kernels = {each.number: kernel_of(each.machine_id) for each in nodes if is_up(each.number)}
    machines = {each.number: each.machine for each in nodes}
    if not machine.cluster.has(Feature.HARDWARE):  # else hardware.py finds them
        machines = found_machines(machines, kernels)
    events: list[Event] = []
    for known in nodes:
        told = node if known.number == registered.node else known
        if (told.zone, told.server, machines[known.number]) != (known.zone, known.server, known.machine):
            events.append(NodeLabelled(known.number, told.zone, told.server, machines[known.number]))
    classes = {disk.number: disk.disk_class for disk in machine.cluster.disks()}
    events += [
        DiskLabelled(disk.number, disk.disk_class)
        for disk in registered.disks
        if disk.number and disk.disk_class and disk.disk_class != classes[disk.number]
    ]
    if events:
        machine.change(lambda _: Decision(tuple(events)))
