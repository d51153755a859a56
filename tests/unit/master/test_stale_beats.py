"""Nodes that are back after they were cut off speak for nobody who took their place."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.unit.node.serving import open_machine
from wormfs.master.nodes import Nodes
from wormfs.rpc.v1 import cluster_pb2

pytestmark = pytest.mark.timeout(30)


class Clock:
    now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def nodes(tmp_path: Path, clock: Clock) -> Iterator[Nodes]:
    machine = open_machine(tmp_path)
    yield Nodes(machine, silent_after_s=3.0, clock_s=clock)
    machine.close()


def register(nodes: Nodes, name: str, uuid: str) -> cluster_pb2.RegisterNodeReply:
    request = cluster_pb2.RegisterNodeRequest(node=cluster_pb2.NodeInfo(name=name, addresses=[f"{name}:1"]))
    request.disks.add(uuid=uuid, path=f"/{name}", state=cluster_pb2.DISK_STATE_ONLINE, total_bytes=9)
    return nodes.register(request)


def beat(nodes: Nodes, registered: cluster_pb2.RegisterNodeReply) -> bool:
    """The heartbeat of a node that was answered so."""
    request = cluster_pb2.HeartbeatRequest(cluster_id=nodes.map().cluster_id, node=registered.node)
    request.disks.extend(registered.disks)
    return nodes.heartbeat(request)


def test_a_forgotten_node_cannot_beat_for_another(nodes: Nodes, clock: Clock) -> None:
    register(nodes, "one", "u1")
    old = register(nodes, "old", "u2")
    assert beat(nodes, old)
    clock.now_s += 10
    nodes.sweep()
    nodes.forget_disk(old.disks[0].number)
    new = register(nodes, "new", "u3")
    assert (new.node, new.disks[0].number) == (old.node + 1, old.disks[0].number + 1)
    assert beat(nodes, new)
    clock.now_s += 10
    nodes.sweep()  # the new one is silent
    assert not nodes.is_online(new.disks[0].number)
    assert not beat(nodes, old)  # it was never restarted: told to register anew
    assert not nodes.is_online(new.disks[0].number)
    assert beat(nodes, new)
    assert nodes.is_online(new.disks[0].number)


def test_a_node_does_not_speak_for_a_disk_that_was_moved_to_another(nodes: Nodes) -> None:
    """Its disk is in another server by now, and offline there."""
    old = register(nodes, "old", "u1")
    disk = old.disks[0].number

    def tells_that_it_is_away(node: int) -> None:
        away = cluster_pb2.HeartbeatRequest(cluster_id=nodes.map().cluster_id, node=node)
        away.disks.add(number=disk, uuid="u1", state=cluster_pb2.DISK_STATE_OFFLINE)
        assert nodes.heartbeat(away)
        assert not nodes.is_online(disk)

    tells_that_it_is_away(old.node)
    new = register(nodes, "new", "u1")
    assert (new.disks[0].number, new.node) == (disk, old.node + 1)
    tells_that_it_is_away(new.node)
    beat(nodes, old)
    assert not nodes.is_online(disk)


def test_a_pause_of_the_master_is_no_silence_of_the_nodes(nodes: Nodes, clock: Clock) -> None:
    one = register(nodes, "one", "u1")
    clock.now_s += 6
    nodes.excuse(5)
    nodes.sweep()
    assert nodes.is_up(one.node)
    clock.now_s += 2.5
    nodes.sweep()
    assert not nodes.is_up(one.node)
