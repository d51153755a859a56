"""Disks that are moved or forgotten while a node, or a master's map, still speaks of them as they were."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random

import pytest

from tests.unit.node.serving import POLICY, join, open_machine
from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.core.model.records import Stripe
from wormfs.core.placement.new_stripes import place_stripes
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import cluster_pb2 as pb

ROOM_BYTES = 1 << 40


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    made = open_machine(tmp_path)
    yield made
    made.close()


@pytest.fixture
def clock() -> list[float]:
    return [100.0]


@pytest.fixture
def nodes(machine: Machine, clock: list[float]) -> Nodes:
    return Nodes(machine, silent_after_s=3.0, clock_s=lambda: clock[0])


def beat(nodes: Nodes, node: int, online: Sequence[int], offline: Sequence[int] = (), uuid: str = "") -> bool:
    """A heartbeat; whether the node and its disks are known."""
    request = pb.HeartbeatRequest(cluster_id=nodes.map().cluster_id, node=node)
    for number in online:
        request.disks.add(number=number, uuid=uuid, state=pb.DISK_STATE_ONLINE, free_bytes=ROOM_BYTES)
    for number in offline:
        request.disks.add(number=number, uuid=uuid, state=pb.DISK_STATE_OFFLINE, problem="reading: gone")
    return nodes.heartbeat(request)


def restart(
    nodes: Nodes, node: int, name: str, disks: dict[int, str], address: str = "x:1"
) -> pb.RegisterNodeReply:
    """The node registers again, with these disks (number: uuid)."""
    request = pb.RegisterNodeRequest(
        cluster_id=nodes.map().cluster_id, node=pb.NodeInfo(number=node, name=name, addresses=[address])
    )
    for number, uuid in disks.items():
        request.disks.add(
            number=number,
            uuid=uuid,
            path=f"/{uuid}",
            state=pb.DISK_STATE_ONLINE,
            free_bytes=ROOM_BYTES,
        )
    return nodes.register(request)


def test_the_node_that_a_disk_left_does_not_speak_for_it(nodes: Nodes) -> None:
    """It runs on, and says that it cannot read the disk; that is no change of the map, either."""
    old, new = join(nodes, "old", ["one", "two"]), join(nodes, "new", ["three"])
    assert beat(nodes, old, [1], [2])  # disk 2 is pulled out
    assert not nodes.is_online(2)
    restart(nodes, new, "new", {3: "three", 2: "two"})
    assert (nodes.node_of(2), nodes.is_online(2)) == (new, True)
    changes: list[bool] = []
    nodes.listen(lambda: changes.append(nodes.is_online(2)))
    for _ in range(3):
        assert beat(nodes, old, [1], [2])
        assert nodes.is_online(2)
        assert beat(nodes, new, [3, 2])
        assert nodes.is_online(2)
    assert changes == []
    assert beat(nodes, new, [3], [2])
    assert changes == [False]  # its own node is heard


def test_a_copied_disk_does_not_take_its_nodes_place(nodes: Nodes, clock: list[float]) -> None:
    """The folder that was copied has the node's number too; its own node must stay what the map says."""
    one = join(nodes, "one", ["a", "b"])
    copy = pb.RegisterNodeRequest(
        cluster_id=nodes.map().cluster_id, node=pb.NodeInfo(number=one, name="two", addresses=["y:1"])
    )
    copy.disks.add(number=1, uuid="a", path="/copy", state=pb.DISK_STATE_ONLINE)
    before = nodes.map()
    with pytest.raises(UnavailableError, match=r"/copy is disk 1, which one serves at /a"):
        nodes.register(copy)
    assert nodes.map() == before
    clock[0] += 10  # the server came back under another address and name, and the old process is gone
    nodes.sweep()
    copy.disks.add(number=2, uuid="b", path="/b", state=pb.DISK_STATE_ONLINE)
    assert [disk.number for disk in nodes.register(copy).disks] == [1, 2]
    assert [(node.name, list(node.addresses)) for node in nodes.map().nodes] == [("two", ["y:1"])]


def test_a_copied_disk_beside_others_is_left_out_until_it_is_pulled_out(nodes: Nodes) -> None:
    old, new = join(nodes, "old", ["one", "two"]), join(nodes, "new", ["three"])
    _, copy = restart(nodes, new, "new", {3: "three", 2: "two"}).disks
    assert (copy.node, nodes.node_of(2)) == (old, old)
    assert "/two is disk 2, which old serves at /two" in copy.problem
    assert beat(nodes, new, [2], uuid="two")
    assert beat(nodes, old, [1], [2])
    assert not beat(nodes, new, [2], uuid="two")  # it is to register again
    restart(nodes, new, "new", {3: "three", 2: "two"})
    assert nodes.node_of(2) == new


@pytest.mark.parametrize("own", [False, True], ids=["a follower", "the master"])
def test_the_node_that_misses_a_disk_does_not_take_it_back(nodes: Nodes, own: bool) -> None:
    """It registers with each new master, and names its offline disks, too."""
    old, new = join(nodes, "old", ["one", "two"]), join(nodes, "new", ["three"])
    assert beat(nodes, old, [1], [2])
    restart(nodes, new, "new", {3: "three", 2: "two"})
    request = pb.RegisterNodeRequest(node=pb.NodeInfo(number=old, name="old", addresses=["x:1"]))
    request.disks.add(number=1, uuid="one", state=pb.DISK_STATE_ONLINE)
    request.disks.add(number=2, uuid="two", state=pb.DISK_STATE_OFFLINE)
    assert nodes.register(request, own=own).node == old
    assert (nodes.node_of(2), nodes.is_online(2), nodes.is_online(1)) == (new, True, True)


@pytest.mark.parametrize("name", ["new", "newest"])
@pytest.mark.parametrize("is_dead", [False, True])
def test_a_moved_disk_does_not_give_its_new_server_the_old_ones_number(
    nodes: Nodes, clock: list[float], name: str, is_dead: bool
) -> None:
    old = join(nodes, "old", ["one", "two"])
    new = restart(nodes, 0, "new", {0: "three"}, "y:1").node
    assert beat(nodes, old, [1], [2])
    clock[0] += 10 * is_dead
    nodes.sweep()
    own = {3: "three"} if name == "new" else {}
    number = restart(nodes, old, name, {2: "two"} | own, "y:1" if own else "z:1").node
    assert number == (new if own else 3)
    assert [nodes.node_of(disk) for disk in (1, 2)] == [old, number]
    assert nodes.map().nodes[0].name == "old"


@pytest.mark.parametrize("name", ["other", "host/anna/box"])
def test_a_removed_disk_that_files_need_returns_but_not_to_a_host(
    machine: Machine, nodes: Nodes, name: str
) -> None:
    """A host could claim any number, and forge the chunks of plain files."""
    assert beat(nodes, join(nodes, "old", ["one", "two"]), [1], [2])
    machine.keeper.state.begin()
    machine.keeper.state.content.put_stripe(99, Stripe(0, 1, 0, 2, 0, 64, 9, 9, (1, 2)))
    nodes.forget_disk(2)
    disks = restart(nodes, 0, name, {2: "two", 0: "new"}, "y:1").disks
    assert [disk.number for disk in disks] == [2 if name == "other" else 0, 3]


def test_a_renamed_node_keeps_its_number_but_takes_no_other_nodes_name(nodes: Nodes) -> None:
    one = join(nodes, "one", ["a"])
    restart(nodes, 0, "two", {0: "b"}, "y:1")
    assert restart(nodes, one, "first", {1: "a"}).node == one
    with pytest.raises(InvalidError, match="give this one another name"):
        restart(nodes, one, "two", {1: "a"})


def test_a_node_killed_and_started_again_at_once_is_no_copy(nodes: Nodes) -> None:
    one = join(nodes, "one", ["a"])
    restart(nodes, one, "one", {1: "a"})
    assert nodes.is_online(1)


def test_a_new_master_takes_no_forgotten_disk_from_an_older_map(machine: Machine, nodes: Nodes) -> None:
    """Every placement would fail for the disk that no node has."""
    join(nodes, "first", ["a", "b", "c"])
    second = join(nodes, "second", ["d"])
    assert beat(nodes, second, [], [4])
    seen = pb.ClusterMap()
    seen.CopyFrom(nodes.map())  # what a follower fetched a second ago
    nodes.forget_disk(4)
    elected = Nodes(machine, silent_after_s=3.0, clock_s=lambda: 100.0)
    elected.adopt(seen)
    assert [(view.number, view.online) for view in elected.views()] == [(1, True), (2, True), (3, True)]
    assert [node.name for node in elected.map().nodes if node.online] == ["first"]
    assert beat(elected, 1, [1, 2, 3])
    (placement,) = place_stripes(elected.views(), POLICY, 1, Random(1))
    assert set(placement.disks) == {1, 2, 3}
    assert not beat(elected, second, [4])  # it is to register again,
    assert not beat(elected, second, [])  # whatever it says: with its last disk it was forgotten, too


def test_a_disk_whose_number_is_anothers_now_is_to_register(nodes: Nodes) -> None:
    """An older master gave the numbers of forgotten disks out again."""
    node = join(nodes, "node", ["a", "b"])
    assert beat(nodes, node, [2], uuid="b")
    assert not beat(nodes, node, [2], uuid="forgotten")
    assert nodes.is_online(2)


def test_a_failed_disk_may_be_forgotten_while_its_node_runs(machine: Machine, nodes: Nodes) -> None:
    """The node still reports the failed disk. The master accepts its other disks, also after a restart."""
    node = join(nodes, "a", ["u1", "u2"])
    assert beat(nodes, node, [1], offline=[2])
    nodes.forget_disk(2)
    assert beat(nodes, node, [1], offline=[2])
    request = pb.RegisterNodeRequest(node=pb.NodeInfo(number=node, name="a", addresses=["x:1"]))
    request.disks.add(number=1, uuid="u1", state=pb.DISK_STATE_ONLINE)
    request.disks.add(number=2, uuid="u2", state=pb.DISK_STATE_OFFLINE)
    assert [disk.number for disk in nodes.register(request).disks] == [1, 0]
    assert [disk.uuid for disk in machine.cluster.disks()] == ["u1"]
    request.disks[1].state = pb.DISK_STATE_ONLINE
    one, two = nodes.register(request).disks  # a forgotten disk that comes back does not block the others
    assert (one.number, two.number) == (1, 0)
    assert "was disk 2 and has been forgotten" in two.problem
