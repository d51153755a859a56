"""Problems, their remedies and the resulting health, for various figures of a status."""

from collections.abc import Callable

import pytest

from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES
from wormfs.node.admin.problems import find_problems, judge
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import types_pb2

GIB = 1 << 30


def well(nodes: int = 3) -> pb.StatusReply:
    """The status of a healthy cluster: policy 2+1, two disks on each server, three etcd members."""
    found = pb.ClusterMap(policy=types_pb2.Policy(k=2, m=1, chunk_size_bytes=1 << 20), closed=True)
    for node in range(1, nodes + 1):
        found.nodes.add(number=node, name=f"node-{node}", addresses=[f"10.0.0.{node}:7400"], online=True)
        for disk in (2 * node - 1, 2 * node):
            found.disks.add(
                number=disk, node=node, path=f"/disk-{disk}", state=pb.DISK_STATE_ONLINE, free_bytes=GIB
            )
    reply = pb.StatusReply(map=found, master="node-1", metadata_disks=["/a", "/b"], metadata_copies_wanted=2)
    for node in range(1, 4):
        reply.log_members.members.add(address=f"10.0.0.{node}:2379", answers=True)
    reply.log_members.needed = 2
    return reply


def offline_node(reply: pb.StatusReply) -> None:
    reply.map.nodes[2].online = False
    for disk in reply.map.disks[4:]:
        disk.state = pb.DISK_STATE_OFFLINE


def offline_host(reply: pb.StatusReply) -> None:
    offline_node(reply)
    node = reply.map.nodes[2]
    node.name, node.owner, node.addresses[:] = "host/anna/box", "user/anna", ["box@via/10.0.0.1:7400"]


def offline_disk(reply: pb.StatusReply) -> None:
    reply.map.disks[4].state = pb.DISK_STATE_OFFLINE
    reply.map.disks[4].problem = "Input/output error"


def waiting_disk(reply: pb.StatusReply) -> None:
    offline_disk(reply)
    reply.repair.pending.add(disk=5, starts_in_s=231)


def lost_disk_without_use(reply: pb.StatusReply) -> None:
    offline_disk(reply)
    reply.repair.empty_disks.append(5)


def dead_member(reply: pb.StatusReply) -> None:
    reply.log_members.members[1].answers = False
    reply.log_members.members[1].problem = "refused"


def member_of_a_silent_node(reply: pb.StatusReply) -> None:
    dead_member(reply)
    reply.map.nodes[1].suspected = True


def replaced_member(reply: pb.StatusReply) -> None:
    reply.log_members.joining.add(address=reply.log_members.members.pop().address, problem="damaged")


def lost_server(reply: pb.StatusReply) -> None:
    offline_node(reply)
    reply.log_members.members[2].answers = False
    reply.log_members.members[2].problem = "refused"


def one_full_disk(reply: pb.StatusReply) -> None:
    reply.map.disks[1].free_bytes = 0


def full_disks(reply: pb.StatusReply) -> None:
    for disk in reply.map.disks:
        disk.free_bytes = FREE_RESERVE_BYTES


def lost_stripe(reply: pb.StatusReply) -> None:
    reply.stripes_lost = 1


def one_copy(reply: pb.StatusReply) -> None:
    del reply.metadata_disks[1]


def repairs(reply: pb.StatusReply) -> None:
    reply.repair.waiting_stripes, reply.repair.waiting_bytes = 1000, 3 << 30


def opened(reply: pb.StatusReply) -> None:
    reply.map.closed = False


@pytest.mark.parametrize(
    ("happened", "health", "text", "remedy"),
    [
        (
            offline_node,
            "degraded",
            "node-3 is offline, with 2 disks",
            "start its wormfs-node, on 10.0.0.3; "
            "if it runs, `systemctl status wormfs-node` there says what it waits for",
        ),
        (
            offline_host,
            "degraded",
            "host/anna/box is offline, with 2 disks",
            "ask user/anna to start its wormfs-node",
        ),
        (offline_disk, "degraded", "disk 5 (/disk-5 of node-3) is offline: Input/output error", ""),
        (
            waiting_disk,
            "degraded",
            "disk 5 (/disk-5 of node-3) is offline: Input/output error; rebuilding starts in 4 min",
            "bring it back, or start now: `wormfs repair now`",
        ),
        (
            lost_disk_without_use,
            "healthy",
            "disk 5 is lost, and nothing on it is needed any more",
            "if it will not come back, `wormfs disk remove 5`",
        ),
        (
            dead_member,
            "degraded",
            "the etcd member 10.0.0.2:2379 does not answer: with one more gone nothing works",
            "wormfs-node runs there: see its log, and check the network",
        ),
        (
            member_of_a_silent_node,
            "degraded",
            "the etcd member 10.0.0.2:2379 does not answer: with one more gone nothing works",
            "start wormfs-node there; if its server is lost, `wormfs members remove 10.0.0.2:2379`",
        ),
        (
            replaced_member,
            "degraded",
            "the etcd member 10.0.0.3:2379 has no vote now (damaged): with one more gone nothing works",
            "",
        ),
        (
            lost_server,
            "degraded",
            "node-3 is offline, with 2 disks and an etcd member: with one more gone nothing works",
            "start its wormfs-node, on 10.0.0.3; if it is lost, `wormfs members remove 10.0.0.3:2379`",
        ),
        (
            one_full_disk,
            "degraded",
            "disk 2 is full: what is written goes to the other 5",
            "add disks, or delete files",
        ),
        (
            full_disks,
            "failed",
            "the disks are full: 0 of 6 have more than the 65 MiB that are kept free, and writing needs 2",
            "delete files, or add disks",
        ),
        (
            lost_stripe,
            "failed",
            "1 stripe of files cannot be read: too many disks are offline",
            "bring disks back; if they are lost for good, `wormfs loss list`, then `wormfs loss accept`",
        ),
        (
            one_copy,
            "degraded",
            "node-1 keeps the metadata on 1 disk, and 2 are wanted",
            "bring its other disks back or free space on them, or give node-1 more disks",
        ),
        (repairs, "degraded", "files are being repaired: 1,000 stripes (3.0 GiB) left", ""),
        (
            opened,
            "healthy",
            "everybody who reaches this cluster over the network may read, change and delete everything",
            "close it while it runs: `wormfs security enforce`",
        ),
    ],
)
def test_each_problem_is_told_with_its_remedy(
    happened: Callable[[pb.StatusReply], None], health: str, text: str, remedy: str
) -> None:
    reply = well()
    assert find_problems(reply, disk_count=2, metadata_full="", replication=None) == []
    happened(reply)
    found = find_problems(reply, disk_count=2, metadata_full="", replication=None)
    assert [(problem.text, problem.remedy) for problem in found] == [(text, remedy)]
    assert judge(found) == health


def test_an_open_cluster_on_one_machine_is_fine() -> None:
    reply = well()
    opened(reply)
    for node in reply.map.nodes:
        node.addresses[:] = ["unix:/run/wormfs/node.sock", f"127.0.0.1:{7400 + node.number}"]
    assert find_problems(reply, disk_count=2, metadata_full="", replication=None) == []


def test_the_worst_comes_first() -> None:
    reply = well()
    repairs(reply)
    lost_disk_without_use(reply)
    lost_stripe(reply)
    found = find_problems(reply, disk_count=2, metadata_full="", replication=None)
    assert [problem.grade.name for problem in found] == ["FAILED", "DEGRADED", "NOTE"]


def test_a_server_set_up_with_one_disk_is_not_degraded_for_that() -> None:
    reply = well()
    one_copy(reply)
    found = find_problems(reply, disk_count=1, metadata_full="", replication=None)
    assert len(found) == 1
    assert judge(found) == "healthy"


def test_a_full_metadata_disk_stops_writing() -> None:
    reason = "the disk of the metadata, /a, is nearly full: free some space"
    found = find_problems(well(), disk_count=2, metadata_full=reason, replication=None)
    assert judge(found) == "failed"
    assert found[0].remedy == "free some space"


def test_a_node_whose_etcd_member_is_replaced_need_not_be_started() -> None:
    reply = well()
    offline_node(reply)
    reply.log_members.joining.append(reply.log_members.members.pop())
    problems = find_problems(reply, disk_count=2, metadata_full="", replication=None)
    remedies = [each.remedy for each in problems if each.alert == "NodeOffline"]
    assert remedies == ["it starts after its etcd member; if this lasts, see its log on 10.0.0.3"]
