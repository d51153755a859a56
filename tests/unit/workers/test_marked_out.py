"""For how long repair waits for offline disks; with a real state machine and a fake clock."""

from pathlib import Path

from tests.unit.node.serving import join, open_machine
from tests.unit.node.test_members import Clock, beat
from wormfs.core.events import NodeLabelled, NodeMaintenanceSet
from wormfs.core.maintenance import in_maintenance
from wormfs.core.state import Decision
from wormfs.master.node_service import STOPPED
from wormfs.master.nodes import Nodes
from wormfs.node.admin.maintenance import awaited_disks
from wormfs.rpc.v1.cluster_pb2 import DiskInfo
from wormfs.workers.marked_out import MarkedOutDisks, PendingDisk

AFTER_S = 300.0


def test_the_wait_for_an_offline_disk_is_counted_down_and_may_be_cut_short(tmp_path: Path) -> None:
    machine, clock = open_machine(tmp_path), Clock()
    nodes = Nodes(machine, silent_after_s=1e9, clock_s=clock)
    given_up = MarkedOutDisks(nodes, AFTER_S, clock)
    join(nodes, "a", ["u1", "u2", "u3"])
    assert (given_up.pending(), given_up.give_up_now()) == ([], [])

    beat(nodes, 1, 1, online=False)
    clock.now_s += 60
    beat(nodes, 1, 2, online=False)
    assert given_up.pending() == [PendingDisk(1, AFTER_S - 60), PendingDisk(2, AFTER_S)]
    clock.now_s += AFTER_S - 60
    assert (set(given_up.disks()), given_up.pending()) == ({1}, [PendingDisk(2, 60)])

    assert given_up.give_up_now() == [2]
    assert (set(given_up.disks()), given_up.pending()) == ({1, 2}, [])

    beat(nodes, 1, 2)
    beat(nodes, 1, 2, online=False)  # the countdown starts again
    assert given_up.pending() == [PendingDisk(2, AFTER_S)]
    machine.close()


def test_a_maintenance_holds_back_repair_until_it_expires_or_another_server_has_a_fault(
    tmp_path: Path,
) -> None:
    machine, clock, empty = open_machine(tmp_path), Clock(), []
    nodes, end_s = Nodes(machine, silent_after_s=1e9, clock_s=clock), clock.now_s + 3600
    marked = MarkedOutDisks(
        nodes, AFTER_S, clock, planned=lambda: {1: end_s - clock.now_s}, empty=lambda: empty
    )
    join(nodes, "a", ["u1", "u2"])
    join(nodes, "b", ["u3"])
    beat(nodes, 1, 1, online=False)
    beat(nodes, 1, 2, online=False)  # it had failed before the maintenance
    clock.now_s += 600
    assert (marked.disks(), marked.pending()) == ({2}, [PendingDisk(1, 3000)])
    assert end_s in marked.deadlines_s()

    beat(nodes, 2, 3, online=False)
    assert (marked.disks(), marked.held()) == ({1, 2}, {})
    clock.now_s += 600
    empty.append(3)  # its chunks are rebuilt
    assert marked.disks() == {2, 3}

    clock.now_s = end_s
    assert marked.disks() == {1, 2, 3}
    machine.close()


def test_another_node_of_the_server_in_maintenance_is_no_second_fault(tmp_path: Path) -> None:
    machine, clock = open_machine(tmp_path), Clock()
    nodes = Nodes(machine, silent_after_s=1e9, clock_s=clock)
    marked = MarkedOutDisks(nodes, AFTER_S, clock, planned=lambda: {1: 3600})
    for name in "abc":
        join(nodes, name, [name])
    machine.change(lambda _: Decision((NodeLabelled(1, "", "big", 0), NodeLabelled(2, "", "big", 0))))
    nodes.touch()
    for node in (1, 2):
        beat(nodes, node, node, online=False)
    clock.now_s += 600
    assert marked.disks() == {2}
    beat(nodes, 3, 3, online=False)
    assert marked.disks() == {1, 2}
    machine.close()


def test_a_clock_that_is_set_back_does_not_prolong_a_maintenance() -> None:
    hour_ns = 3600 * 10**9
    window = NodeMaintenanceSet(1, since_ns=10 * hour_ns, until_ns=12 * hour_ns)
    assert [hour for hour in range(20) if in_maintenance([window], hour * hour_ns)] == [9, 10, 11]


def test_repair_never_waits_for_a_disk_that_had_failed_before_the_maintenance(tmp_path: Path) -> None:
    machine, clock = open_machine(tmp_path), Clock()
    nodes = Nodes(machine, silent_after_s=3, clock_s=clock)
    join(nodes, "a", ["u1", "u2"])
    join(nodes, "b", ["u3"])
    beat(nodes, 1, 1, online=False)
    beat(nodes, 2, 3, online=False)
    assert (awaited_disks(nodes, 1, None), awaited_disks(nodes, 2, None)) == ((2,), ())
    clock.now_s += 60
    beat(nodes, 1, 1, 2, online=False, problem=STOPPED)
    assert awaited_disks(nodes, 1, None) == (2,)
    clock.now_s += 60
    nodes.sweep()
    assert awaited_disks(nodes, 1, None) == (2,)
    successor = Nodes(machine, silent_after_s=3, clock_s=clock)
    successor.touch()
    assert awaited_disks(successor, 1, NodeMaintenanceSet(1, disks=(2,))) == (2,)  # it gets a new end
    machine.close()


def test_a_disk_that_moves_to_another_server_leaves_the_maintenance(tmp_path: Path) -> None:
    machine = open_machine(tmp_path)
    nodes = Nodes(machine, silent_after_s=3, clock_s=Clock())
    join(nodes, "a", ["u1", "u2"])
    other = join(nodes, "b", ["u3"])
    machine.change(lambda _: Decision((NodeMaintenanceSet(1, 1, 2, disks=(1, 2)),)))
    machine.cluster.register_disk(DiskInfo(uuid="u1", node=other, path="/moved"))
    assert [each.disks for each in machine.cluster.maintenance] == [(2,)]
    machine.close()
