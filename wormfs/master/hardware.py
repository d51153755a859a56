"""Keeps what the nodes report of their hardware, and logs which of them share a machine or a drive.

The rules are in core/placement/hardware.py. Nothing is logged before `wormfs upgrade finalize`, because
stripes are then written anew to follow the findings. `wormfs status` shows them at once.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping
from contextlib import suppress
from copy import copy
from typing import NamedTuple

from wormfs.core.errors import NoSpaceError, UnavailableError
from wormfs.core.events import DriveFound, Event, NodeLabelled
from wormfs.core.features import Feature
from wormfs.core.placement.hardware import Counting, DiskHardware, Findings, NodeHardware, find_shared
from wormfs.core.placement.topology import KnownNode, Topology, TopologyDisk
from wormfs.core.state import Decision
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.hardware_messages import hardware_record
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.system.machine import kernel_of


class HardwareSurvey(NamedTuple):
    """The hardware of a cluster, for `wormfs status`."""

    topology: Topology
    has_stand_ins: bool
    """Folders, image files or nodes count as independent, because the cluster is a trial."""
    counting: Counting
    disks: Mapping[int, Mapping[int, DiskHardware]]
    """By node, the reports of its disks that are online."""

    def drives_under(self, node: int, folder: DiskHardware) -> set[Hashable]:
        """Keys for the drives under a folder of a node; Topology.drive_of for those with disks on them."""
        server, names = self.topology.server_of(node), self.counting.drives_of(folder)
        near = (
            each for other in self.topology.nodes_on(server) for each in self.disks.get(other, {}).items()
        )
        sharing = [disk for disk, each in near if names & self.counting.drives_of(each)]
        return {*map(self.topology.drive_of, sharing), *((server, name) for name in names)}


class HardwareReports:
    """Of one mastership."""

    def __init__(self, machine: Machine, is_up: Callable[[int], bool]) -> None:
        self._machine = machine
        self._is_up = is_up
        self._machines: dict[int, pb.MachineHardware] = {}
        self._disks: dict[int, dict[int, DiskHardware]] = {}  # by node: of its disks that are online
        self._is_logged = False
        self._has_stand_ins = False

    def hear(self, node: int, machine: pb.MachineHardware, disks: Iterable[pb.DiskInfo]) -> None:
        """Take the report of a registration or a heartbeat."""
        online = (disk for disk in disks if disk.state == pb.DISK_STATE_ONLINE)
        found = {disk.number: hardware_record(disk.hardware) for disk in online}
        if (machine, found) != (self._machines.get(node), self._disks.get(node)):
            self._machines[node], self._disks[node] = copy(machine), found
            self.note_change()

    def note_change(self) -> None:
        """Nodes or disks have come or gone."""
        self._is_logged = False

    def log_findings(self) -> bool:
        """Log what has changed; True if something has. What cannot be logged now waits for the next call."""
        if self._is_logged or not self._machine.cluster.has(Feature.HARDWARE):
            return False
        found, known = self._findings(), self._machine.cluster.topology()
        events: list[Event] = [
            NodeLabelled(number, node.zone, node.server, machine)
            for number, machine in found.machines.items()
            if (node := known.node(number)).machine != machine
        ]
        events += [
            DriveFound(*each) for each in found.drives.items() if each[1] != known.places[each[0]].drive
        ]
        with suppress(UnavailableError, NoSpaceError):
            if events:
                self._machine.change(lambda _: Decision(tuple(events)))
            self._is_logged = True
        return self._is_logged and bool(events)

    def _findings(self) -> Findings:
        known = self._machine.cluster.topology()
        nodes = [node for node in self._machine.cluster.nodes() if not node.owner]
        drives = {disk: place.drive for disk, place in known.places.items() if not place.owner}
        heard = {
            node.number: NodeHardware(
                kernel_of(node.machine_id), frozenset(told.boot_times_ns), told.is_simulated, told.container
            )
            for node in nodes
            if self._is_up(node.number) and (told := self._machines.get(node.number)) is not None
        }
        disks = {
            node: {
                disk: each
                for disk, each in self._disks[node].items()
                if disk in drives and known.places[disk].node == node
            }
            for node in heard
        }
        found = find_shared({node.number: node.machine for node in nodes}, drives, heard, disks)
        is_complete = sum(map(len, disks.values())) == len(drives)
        if is_complete or not found.counting.is_trial:  # else the rest may be real
            self._has_stand_ins = found.has_stand_ins
        return found

    def survey(self) -> HardwareSurvey:
        """The hardware as it is, also if the log does not have that yet."""
        found, known = self._findings(), self._machine.cluster.topology()
        nodes = [
            KnownNode(
                node.number, node.name, node.owner, node.zone, node.server, found.machines.get(node.number, 0)
            )
            for node in self._machine.cluster.nodes()
        ]
        disks = [
            TopologyDisk(disk, place.node, place.disk_class, found.drives.get(disk, 0))
            for disk, place in known.places.items()
        ]
        return HardwareSurvey(Topology(nodes, disks), self._has_stand_ins, found.counting, self._disks)
