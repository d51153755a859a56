"""The master logs shared drives and machines whenever a report changes, but not during an upgrade."""

import pytest

from tests.unit.node.serving import open_machine
from wormfs.core.features import Feature
from wormfs.core.placement.survival import Survival, survival
from wormfs.core.placement.topology import Topology
from wormfs.master.nodes import Nodes
from wormfs.metadata.state.cluster import SqliteFeatures
from wormfs.node.admin.hardware import MetadataDrives, add_findings, hardware_notes, unlogged_parts
from wormfs.rpc.v1 import cluster_pb2 as pb


@pytest.fixture
def machine(tmp_path):
    opened = open_machine(tmp_path)
    yield opened
    opened.close()


def on(drive):
    return pb.DiskHardware(drives=[drive], trial_drives=[drive], file_systems=[drive])


def register(nodes, name, boot_time_ns, *drives):
    """Returns the node's heartbeat."""
    node = pb.NodeInfo(name=name, addresses=[f"{name}:1"], machine_id=name)
    node.number = next((each.number for each in nodes.map().nodes if each.name == name), 0)
    kernel = pb.MachineHardware(boot_times_ns=[boot_time_ns])
    request = pb.RegisterNodeRequest(node=node, hardware=kernel)
    for at, drive in enumerate(drives):
        disk = request.disks.add(
            uuid=f"{name}{at}", path=f"/{at}", hardware=on(drive), file_system=f"{name}:{drive}"
        )
        disk.state, disk.total_bytes = pb.DISK_STATE_ONLINE, 100
    reply = nodes.register(request)
    return pb.HeartbeatRequest(
        cluster_id=reply.cluster_id, node=reply.node, disks=reply.disks, hardware=kernel
    )


def test_findings_follow_heartbeats_and_outlive_the_master(machine):
    nodes = Nodes(machine, silent_after_s=3, clock_s=lambda: 0)
    beats = [
        register(nodes, "a", 1, "sda", "sdb"),
        register(nodes, "b", 1, "sda"),
        register(nodes, "c", 2, "sda"),
    ]
    assert (nodes.topology.shared_drives(), nodes.topology.servers()) == ([[1, 3]], [1, 3])
    assert all(map(nodes.heartbeat, beats))
    assert nodes.space_bytes()[0] == 300  # the containers share a file system
    beats[0].disks[1].hardware.CopyFrom(on("sda"))
    assert nodes.heartbeat(beats[0])
    nodes.sweep()
    assert nodes.topology.shared_drives() == [[1, 2, 3]]
    sequence, seen = machine.sequence, nodes.map()
    nodes = Nodes(machine, silent_after_s=3, clock_s=lambda: 0)
    nodes.adopt(seen)
    for beat in beats:
        assert nodes.heartbeat(beat)
        nodes.sweep()
    assert (machine.sequence, nodes.topology.shared_drives()) == (sequence, [[1, 2, 3]])
    register(nodes, "b", 2, "sdx")
    assert (nodes.topology.shared_drives(), nodes.topology.nodes_on(2)) == ([[1, 2]], [2, 3])


def test_before_the_end_of_an_upgrade_the_findings_only_lower_the_promise(machine, monkeypatch):
    nodes = Nodes(machine, silent_after_s=3, clock_s=lambda: 0)
    with monkeypatch.context() as patch:
        patch.setattr(SqliteFeatures, "has", lambda _, feature: feature is not Feature.HARDWARE)
        register(nodes, "a", 1, "sda", "sda")
        register(nodes, "b", 1, "sdb")
        register(nodes, "c", 2, "sda")
        nodes.sweep()
        assert (nodes.topology.shared_drives(), nodes.topology.servers()) == ([], [1, 2, 3])
        found = nodes.hardware.survey().topology
        left = survival(unlogged_parts(nodes.topology, found, Survival(2, 1, 1, 1, "", "")))
        assert (left.disks, left.writable_disks, left.servers) == (1, 0, 0)
        notes = list(hardware_notes(nodes.map(), found))
        assert [each.text for each in notes] == [
            "disks 1 and 2 of a share a drive, and count as one disk",
            "a, b run on one machine, and count as one server",
        ]
        assert all("upgrade finalize" in each.remedy for each in notes)
        planned = pb.StatusReply(map=nodes.map()).map
        add_findings(planned, found)
        assert Topology.of(planned).places == found.places
    nodes.sweep()
    assert (nodes.topology.shared_drives(), nodes.topology.servers()) == ([[1, 2]], [1, 3])
    assert not unlogged_parts(nodes.topology, nodes.hardware.survey().topology, left)


@pytest.mark.parametrize(("fast", "count", "sharer"), [("nvme0", 2, 2), ("sda", 1, 2), ("sdb", 2, 1)])
def test_copies_of_the_metadata_count_by_their_drives(machine, fast, count, sharer):
    nodes = Nodes(machine, silent_after_s=3, clock_s=lambda: 0)
    nodes.own_node = 1
    register(nodes, "a", 1, "sda", "sda")
    register(nodes, "b", 1, "sdb")
    folders = ["/0", "/1", "/fast"]
    places = {
        1: pb.MetadataPlace(folders=folders, hardware=[pb.FolderHardware(path="/fast", hardware=on(fast))]),
        2: pb.MetadataPlace(folders=["/0"]),
    }
    drives = MetadataDrives(
        pb.StatusReply(map=nodes.map(), metadata_disks=folders), nodes.hardware.survey(), places
    )
    assert (drives.of_master, drives.first_sharer[2]) == (count, sharer)
