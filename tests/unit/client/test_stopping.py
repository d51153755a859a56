"""Whether nodes may stop, from a status."""

import pytest

from wormfs.client.stopping import judge_stop
from wormfs.etcd.slow_disks import IS_SLOW
from wormfs.rpc.v1 import cluster_pb2 as pb


def cluster(count: int = 5, members: int = 3, host: str = "10.0.0.{}") -> pb.StatusReply:
    status = pb.StatusReply(master="s1", health="healthy", write_disks_needed=2, write_disks_usable=count)
    for number in range(1, count + 1):
        at = host.format(number)
        status.map.nodes.add(number=number, name=f"s{number}", online=True, addresses=[f"{at}:740{number}"])
        status.map.disks.add(number=number, node=number, state=pb.DISK_STATE_ONLINE, free_bytes=1 << 40)
        if number <= members:
            status.replicas.add(name=f"s{number}", online=True)
            status.log_members.members.add(address=f"{at}:237{number}", answers=True)
            status.log_members.needed = members // 2 + 1
    return status


def reasons(status: pb.StatusReply, *names: str) -> str:
    verdict = judge_stop(status, names, 0)
    assert verdict.ok == (not verdict.reasons)
    return "; ".join(verdict.reasons)


@pytest.mark.parametrize("host", ["10.0.0.{}", "127.0.0.1"])
def test_etcd_keeps_its_quorum(host: str) -> None:
    status = cluster(host=host)
    assert reasons(status, "s1", "s4", "s5") == ""
    assert (
        reasons(status, "s2", "s3") == "etcd would lose its quorum: it needs 2 members, and 1 would be left"
    )
    status.log_members.members[2].problem = f"{IS_SLOW}: it still votes"
    assert reasons(status, "s2") == ""
    status.log_members.members[2].answers = False
    assert "quorum" in reasons(status, "s2")
    assert reasons(status, "s4") == ""
    assert ("quorum" in reasons(status, "s3")) == (host == "127.0.0.1")  # there it may have a sound member


def test_members_with_other_host_names_are_not_overlooked() -> None:
    status = cluster()
    for number, member in enumerate(status.log_members.members):
        member.address = f"name-{number}:2379"
    assert (reasons(status, "s2"), "quorum" in reasons(status, "s2", "s3")) == ("", True)
    del status.log_members.members[:]
    assert reasons(status, "s2") == "the state of etcd's members is not known"


def test_a_node_in_maintenance_counts_as_stopped() -> None:
    status = cluster()
    status.maintenance.add(node="s3")
    assert reasons(status, "s3") == ""
    assert reasons(status, "s2").endswith("1 would be left; s3 is in maintenance")
    assert judge_stop(status, ["s2"], 0).is_temporary


def test_the_master_needs_a_successor_with_the_newest_metadata() -> None:
    status = cluster()
    status.replicas[1].lags, status.replicas[2].online = True, False
    assert reasons(status, "s1") == "the cluster would stop, because no other server has the newest metadata"
    assert judge_stop(status, ["s1"], 0).is_temporary
    alone = cluster(members=0)
    alone.health = "degraded"
    assert (reasons(alone, "s2"), judge_stop(alone, ["s1"], 0).is_temporary) == ("", False)
    assert "no other server has the metadata" in reasons(alone, "s1")


def test_files_stay_readable_and_writable() -> None:
    status = cluster(3, members=0)
    assert (
        reasons(status, "s2", "s3") == "writing would stop: it needs 2 disks with space, and 1 would be left"
    )
    assert judge_stop(status, ["s2"], 7).reasons == ["7 stripes of files could not be read"]
    status.map.nodes[1].online = False
    assert judge_stop(status, ["s2"], 0).ok


def test_the_member_of_a_crashed_node_counts() -> None:
    status = cluster()
    status.map.nodes[1].online = False
    assert reasons(status, "s2") == ""
    status.log_members.members[2].answers = False
    assert reasons(status, "s2") == "etcd would lose its quorum: it needs 2 members, and 1 would be left"
    status.log_members.members[2].answers = True
    status.maintenance.add(node="s2")
    assert reasons(status, "s3").endswith("1 would be left; s2 is in maintenance")


def test_waiting_does_not_help_the_only_server_with_replicas() -> None:
    status = cluster(members=1)
    status.health = "degraded"
    verdict = judge_stop(status, ["s1"], 0)
    assert (verdict.ok, verdict.is_temporary) == (False, False)
    status.log_members.members.add(address="10.0.0.2:2379", answers=True)  # its replica will follow
    assert judge_stop(status, ["s1"], 0).is_temporary
