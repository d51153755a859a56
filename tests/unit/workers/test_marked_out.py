"""For how long repair waits for offline disks; with a real state machine and a fake clock."""

from pathlib import Path

from tests.unit.node.serving import join, open_machine
from tests.unit.node.test_members import Clock, beat
from wormfs.master.nodes import Nodes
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
