"""What fails together: zones, servers, nodes, drives and disks. Pure, and the one place that works it out.

- A *server* is a machine. It runs one node, or several that name the same `server` or were found on one
  machine. It has the lowest number among its nodes.
- A *zone* is a rack or a room. Zones count once the servers name two different ones; a server that names
  none is then a zone of its own. A zone has the lowest number among its servers.
- A hosted node has an *owner*, and no zone: all disks of an owner fail together.
- A *drive* is the hardware under a disk. Several disks may share one.

hardware.py finds the nodes of one machine, and the disks of one drive.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

from wormfs.core.placement.hardware import connected, renumbered
from wormfs.core.wording import one_of


class NodeFacts(Protocol):
    """A node as it registered. NodeInfo of the cluster map is one."""

    @property
    def number(self) -> int:
        """Its number in the cluster."""

    @property
    def name(self) -> str:
        """Its name."""

    @property
    def owner(self) -> str:
        """Empty for a trusted node."""

    @property
    def zone(self) -> str:
        """Its setting `zone`, or empty."""

    @property
    def server(self) -> str:
        """Its setting `server`, or empty."""

    @property
    def machine(self) -> int:
        """Equal for the nodes that were found on one machine; 0 if it was found with no other."""


class DiskFacts(Protocol):
    """A disk as it registered. DiskInfo of the cluster map is one."""

    @property
    def number(self) -> int:
        """Its number in the cluster."""

    @property
    def node(self) -> int:
        """The number of its node."""

    @property
    def disk_class(self) -> str:
        """Such as "ssd" or "hdd"; empty if it is unknown."""

    @property
    def drive(self) -> int:
        """Equal for the disks that were found on one drive; 0 if it was found with no other."""


class Inventory(Protocol):
    """Nodes and disks. The cluster map is one."""

    @property
    def nodes(self) -> Iterable[NodeFacts]:
        """All that are registered."""

    @property
    def disks(self) -> Iterable[DiskFacts]:
        """All that are registered."""


class KnownNode(NamedTuple):
    """NodeFacts without a cluster map."""

    number: int
    name: str = ""
    owner: str = ""
    zone: str = ""
    server: str = ""
    machine: int = 0


class TopologyDisk(NamedTuple):
    """DiskFacts without a cluster map."""

    number: int
    node: int
    disk_class: str = ""
    drive: int = 0


class Place(NamedTuple):
    """Where a disk is. `zone` is 0 while zones do not count, and for hosted disks."""

    node: int
    server: int
    zone: int = 0
    disk_class: str = ""
    owner: str = ""
    drive: int = 0


class Topology:
    """The zones and servers of a cluster's nodes and disks, whether they are online or not."""

    def __init__(self, nodes: Iterable[NodeFacts] = (), disks: Iterable[DiskFacts] = ()) -> None:
        self._nodes = {node.number: node for node in sorted(nodes, key=lambda node: node.number)}
        self._servers = _servers(self._nodes.values())
        self._zone_names: dict[int, str] = {}  # by server; a machine cannot be in two zones
        for number, node in self._nodes.items():
            if node.zone and not node.owner:
                self._zone_names.setdefault(self._servers[number], node.zone)
        self.has_zones = len(set(self._zone_names.values())) > 1
        """Whether zones count."""
        self._zones: dict[int, int] = {}  # by server
        first: dict[str | int, int] = {}
        for number, server in self._servers.items():
            if self.has_zones and not self._nodes[number].owner:
                self._zones[server] = first.setdefault(self._zone_names.get(server, server), server)
        self.places: Mapping[int, Place] = {disk.number: self._place(disk) for disk in disks}
        """By disk."""
        self.disk_servers: Mapping[int, int] = {disk: each.server for disk, each in self.places.items()}
        """The server of each disk."""
        self.disk_zones: Mapping[int, int] = {
            disk: each.zone for disk, each in self.places.items() if each.zone
        }
        """The zone of each trusted disk; empty while zones do not count."""
        drives = Counter(each.drive for each in self.places.values())
        self.disk_drives: Mapping[int, int] = {
            disk: each.drive for disk, each in self.places.items() if each.drive and drives[each.drive] > 1
        }
        """The drive of each disk that shares one with other disks."""
        self.untrusted_disks = frozenset(disk for disk, each in self.places.items() if each.owner)
        """Those that have an owner. They may lie, and they come and go all the time."""

    @classmethod
    def of(cls, cluster: Inventory) -> Topology:
        """The topology of a cluster map."""
        return cls(cluster.nodes, cluster.disks)

    def _place(self, disk: DiskFacts) -> Place:
        node, owner = disk.node, self.node(disk.node).owner
        return Place(node, self.server_of(node), self.zone_of(node), disk.disk_class, owner, disk.drive)

    def node(self, number: int) -> NodeFacts:
        """A node as it registered."""
        return self._nodes.get(number) or KnownNode(number)

    def counts_like(self, other: Topology, disks: Collection[int]) -> bool:
        """Whether both divide these disks into the same drives, servers and zones, by whatever numbers."""
        pairs = [
            {(self.drive_of(disk), other.drive_of(disk)) for disk in disks},
            {(self.server_of_disk(disk), other.server_of_disk(disk)) for disk in disks},
            {(self.zone_of_disk(disk), other.zone_of_disk(disk)) for disk in disks},
        ]
        is_alike = all(len(each) == len(dict(each)) == len({new for _, new in each}) for each in pairs)
        return is_alike and (not disks or bool(self.disk_zones) == bool(other.disk_zones))

    def server_of(self, node: int) -> int:
        """The number of a node's server. An unknown node is a server of its own."""
        return self._servers.get(node, node)

    def zone_of(self, node: int) -> int:
        """The number of a node's zone; 0 while zones do not count, and for a hosted node."""
        return self._zones.get(self.server_of(node), 0)

    def server_of_disk(self, disk: int) -> int:
        """A forgotten disk is a server of its own."""
        return self.disk_servers.get(disk, -disk)

    def drive_of(self, disk: int) -> int:
        """A number that only the disks of one drive share."""
        return self.disk_drives.get(disk, -disk)

    def zone_of_disk(self, disk: int) -> int:
        """For a disk without a zone, its server."""
        return self.disk_zones.get(disk) or self.server_of_disk(disk)

    def zone_name(self, node: int) -> str:
        """The zone that a node's server names; empty if it names none."""
        return self._zone_names.get(self.server_of(node), "")

    def server_name(self, node: int) -> str:
        """What people call a node's server: its setting `server`, or the names of its nodes."""
        nodes = [self._nodes[each] for each in self.nodes_on(self.server_of(node))]
        names = [each.server for each in nodes if each.server] or [" + ".join(each.name for each in nodes)]
        return names[0] or f"node number {node}"

    def nodes_on(self, server: int) -> list[int]:
        """The nodes of a server."""
        return [node for node, each in self._servers.items() if each == server]

    def servers(self) -> list[int]:
        """The trusted servers."""
        return sorted({server for node, server in self._servers.items() if not self._nodes[node].owner})

    def servers_by_name(self) -> dict[str, int]:
        """The server of each node, by the node's name."""
        return {node.name: self._servers[number] for number, node in self._nodes.items()}

    def shared_drives(self) -> list[list[int]]:
        """The disks of each drive that has several."""
        return connected({disk: {drive} for disk, drive in self.disk_drives.items()})

    def sharing_text(self, disks: Sequence[int]) -> str:
        """Such as `disks 1 and 2 of a share a drive, and count as one disk`."""
        nodes = dict.fromkeys(self.node(self.places[disk].node).name for disk in disks)
        numbers, names = one_of([*map(str, disks)], "and"), one_of([*nodes], "and")
        return f"disks {numbers} of {names} share a drive, and count as one disk"

    def zones(self) -> list[int]:
        """The zones; none while they do not count."""
        return sorted(set(self._zones.values()))


def _servers(nodes: Iterable[NodeFacts]) -> dict[int, int]:
    """By node, its server. The setting `server` wins over what was found."""
    first: dict[tuple[str, str | int], int] = {}
    found = {}
    for node in nodes:
        key: tuple[str, str | int] = "node", node.number
        if not node.owner and (node.server or node.machine):
            key = ("named", node.server) if node.server else ("found", node.machine)
        found[node.number] = first.setdefault(key, node.number)
    return found


def found_machines(before: Mapping[int, int], kernels: Mapping[int, str]) -> dict[int, int]:
    """Findings.machines from boot ids alone, which is the rule until the feature `hardware` is enabled.

    `before`: the last result, for all nodes. `kernels`: the boot ids of the trusted nodes that are online.
    """
    groups = connected({node: {kernel} - {""} for node, kernel in kernels.items()})
    return renumbered(before, groups) if len(groups) > 1 else dict(before)
