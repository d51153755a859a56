"""What `status` says about disks that share a drive, and nodes that share a machine."""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping

from wormfs.core.features import Feature
from wormfs.core.placement.hardware import connected
from wormfs.core.placement.survival import Survival, SurvivalPart, servers_outlived
from wormfs.core.placement.topology import Topology
from wormfs.master.hardware import HardwareSurvey
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc.hardware_messages import hardware_record
from wormfs.rpc.v1 import cluster_pb2 as pb

TRIAL = "the whole cluster lies on one drive, and would be lost with it: it survives only simulated failures"
_AFTER_UPGRADE = "`wormfs upgrade finalize` makes placement follow this; stripes may then become narrower"


def hardware_notes(cluster: pb.ClusterMap, found: Topology) -> Iterator[Problem]:
    """The shared drives, and the shared machines that the map does not have yet."""
    is_enabled = Feature.HARDWARE in cluster.features
    for disks in found.shared_drives():
        remedy = (
            "give each disk a drive of its own: a stripe needs k+m drives to have its full width and safety"
        )
        yield Problem(Grade.NOTE, found.sharing_text(disks), remedy if is_enabled else _AFTER_UPGRADE)
    logged = Topology.of(cluster)
    for nodes in map(found.nodes_on, found.servers()):
        if len(set(map(logged.server_of, nodes))) > 1:
            names = ", ".join(found.node(number).name for number in nodes)
            text = f"{names} run on one machine, and count as one server"
            yield Problem(Grade.NOTE, text, "" if is_enabled else _AFTER_UPGRADE)


def add_findings(cluster: pb.ClusterMap, found: Topology) -> None:
    """Put the machines and drives into the map of a status, so that `wormfs plan` has them before the log."""
    for node in cluster.nodes:
        node.machine = found.node(node.number).machine
    for disk in cluster.disks:
        if place := found.places.get(disk.number):
            disk.drive = place.drive


def unlogged_parts(logged: Topology, found: Topology, promised: Survival) -> list[SurvivalPart]:
    """What is left of a promise that was worked out without the findings that the log still lacks."""
    if logged.counts_like(found, found.places):
        return []
    drives = {(logged.drive_of(disk), found.drive_of(disk)) for disk in found.places}
    servers = {(logged.server_of_disk(disk), found.server_of_disk(disk)) for disk in found.places}
    zones = {(logged.zone_of_disk(disk), found.zone_of_disk(disk)) for disk in found.places}

    def outlived(pairs: Iterable[tuple[int, int]], count: int) -> int:
        return servers_outlived(Counter(real for _, real in pairs).values(), count)

    why = "several of them share a drive or a machine"
    disks, writable_disks = outlived(drives, promised.disks), outlived(drives, promised.writable_disks)
    return [
        SurvivalPart(disks, outlived(servers, promised.servers), why, zones=outlived(zones, promised.zones)),
        SurvivalPart(
            writable_disks,
            outlived(servers, promised.writable_servers),
            why,
            writing_only=True,
            zones=outlived(zones, promised.writable_zones),
        ),
    ]


class MetadataDrives:
    """The drives that hold the metadata. `places`: by node, its last report."""

    def __init__(
        self, reply: pb.StatusReply, survey: HardwareSurvey, places: Mapping[int, pb.MetadataPlace]
    ) -> None:
        self._survey, self._places = survey, places
        self._disks = {(disk.node, disk.path): disk.number for disk in reply.map.disks}
        master = next((node.number for node in reply.map.nodes if node.master), 0)
        copies = {at: self._under(master, folder) for at, folder in enumerate(reply.metadata_disks)}
        self.of_master = len(connected(copies))
        """On how many drives the master has a copy."""
        online = [node.number for node in reply.map.nodes if node.online and node.number in places]
        used = {
            node: [key for each in places[node].folders for key in self._under(node, each)] for node in online
        }
        self.first_sharer = {node: group[0] for group in connected(used) for node in group}
        """By node, the first of the nodes whose copies share drives with its own."""

    def _under(self, node: int, folder: str) -> set[Hashable]:
        if disk := self._disks.get((node, folder)):
            return {self._survey.topology.drive_of(disk)}
        for each in self._places.get(node, pb.MetadataPlace()).hardware:
            if each.path == folder:
                return self._survey.drives_under(node, hardware_record(each.hardware))
        return {(node, folder)}
