"""The text of `wormfs status`: it begins with the failures that the cluster survives, and with problems."""

import pytest

from wormfs.cli.status_text import status_text
from wormfs.cli.terminal import Paint
from wormfs.client.status import survival_text
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1 import job_pb2, types_pb2

GIB = 1 << 30


def status(nodes: int = 3, **survival: int | str) -> pb.StatusReply:
    """A cluster of 4+2 with two disks on each node."""
    found = pb.ClusterMap(name="office", policy=types_pb2.Policy(k=4, m=2, chunk_size_bytes=1 << 20))
    for node in range(1, nodes + 1):
        address = f"10.0.0.{node}:7400"
        found.nodes.add(number=node, name=f"node-{node}", addresses=[address], online=True, master=node == 1)
        for disk in (2 * node - 1, 2 * node):
            found.disks.add(
                number=disk, node=node, state=pb.DISK_STATE_ONLINE, total_bytes=8 * GIB, free_bytes=GIB
            )
    given = {"disks": 2, "servers": 1, "writable_disks": 3, "writable_servers": 1} | survival
    return pb.StatusReply(
        map=found,
        master="node-1",
        health="healthy",
        room_bytes=3 * GIB,
        survival=pb.Survival(**given),  # type: ignore[arg-type]
    )


@pytest.mark.parametrize(
    ("nodes", "survival", "text"),
    [
        (3, {}, "the loss of any 1 server, or of any 2 disks"),
        (
            3,
            {"servers": 0, "servers_reason": "the metadata lies on node-1 alone"},
            "the loss of any 2 disks, but of no server: the metadata lies on node-1 alone",
        ),
        (1, {"servers": 0}, "the loss of any 2 disks"),
        (
            3,
            {"disks": 0, "disks_reason": "files would miss chunks"},
            "no loss: files would miss chunks",
        ),
        (
            3,
            {"writable_disks": 1, "writable_servers": 0},
            "the loss of any 1 server, or of any 2 disks; but writing needs 3 disks",
        ),
    ],
)
def test_what_may_still_fail(nodes: int, survival: dict[str, int | str], text: str) -> None:
    assert survival_text(status(nodes, **survival)) == text


def test_a_degraded_cluster_begins_with_what_matters() -> None:
    reply = status()
    reply.health = "degraded"
    reply.problems.add(text="node-3 is offline", remedy="start it")
    reply.problems.add(text="files are being repaired")
    reply.problems.add(text="a fast disk is not used", severity="note")
    assert status_text(reply).splitlines()[:7] == [
        "cluster    office: degraded",
        "survives   the loss of any 1 server, or of any 2 disks",
        "problem    node-3 is offline",
        "  remedy   start it",
        "problem    files are being repaired",
        "note       a fast disk is not used",
        "free space 3.0 GiB (policy 4+2; 6.0 GiB of 48.0 GiB on disks are free)",
    ]


def test_hosted_disks_are_room_for_encrypted_shares_only() -> None:
    reply = status()
    reply.encrypted_room_bytes = 4 * GIB
    assert "free space 3.0 GiB, in encrypted shares 4.0 GiB (policy 4+2;" in status_text(reply)


def test_a_master_of_an_older_program_is_shown_by_its_warnings() -> None:
    reply = status()
    reply.ClearField("survival")
    reply.warnings.append("node-3 is offline")
    assert status_text(reply).splitlines()[1] == "problem    node-3 is offline"


def test_long_lines_end_at_the_terminals_edge_and_colours_take_no_room() -> None:
    reply = status(servers=0, servers_reason="the metadata lies on node-1 alone")
    lines = status_text(reply, width=60).splitlines()
    assert lines[1:3] == [
        "survives   the loss of any 2 disks, but of no server: the",
        "           metadata lies on node-1 alone",
    ]
    painted = status_text(status(), paint=Paint(on=True), width=60).splitlines()
    assert painted[0] == "cluster    office: \x1b[32;1mhealthy\x1b[0m"
    assert "\x1b" not in status_text(status())


def test_nodes_tell_their_state_load_and_copy_of_the_metadata() -> None:
    reply = status()
    reply.map.nodes[0].load = 0.25
    reply.map.nodes[1].suspected = True
    reply.map.nodes[2].online = False
    reply.replicas.add(name="node-1", online=True)
    reply.replicas.add(name="node-2", online=True, lags=True)
    reply.replicas.add(name="node-3")
    text = status_text(reply)
    rows = [line.split() for line in text.splitlines() if line.startswith("node-")]
    assert rows == [
        ["node-1", "online", "master", "0.25", "10.0.0.1:7400"],
        ["node-2", "SUSPECTED", "behind", "0.00", "10.0.0.2:7400"],
        ["node-3", "OFFLINE", "silent", "10.0.0.3:7400"],
    ]
    assert "metadata   1 of 3 copies up to date; node-1 is master" in text
    reply.master = ""
    assert "0.25" not in status_text(reply)  # without a master, old load figures are left out


def test_several_policies_are_counted_one_by_one() -> None:
    reply = status()
    reply.policies.add(policy=types_pb2.Policy(k=4, m=2), stripe_count=1200)
    assert "policies" not in status_text(reply)
    reply.policies.add(
        policy=types_pb2.Policy(k=1, m=2), stripe_count=7, stripes_one_loss_from_loss=2, stripes_lost=1
    )
    line = next(line for line in status_text(reply).splitlines() if line.startswith("policies"))
    assert line == (
        "policies   4+2: 1,200 stripes; 1+2: 7 stripes, 2 of them survive no further loss, 1 cannot be read"
    )


def test_a_disk_is_called_drained_only_when_it_is_empty() -> None:
    reply = status(nodes=2)
    states = (job_pb2.JOB_STATE_RUNNING, job_pb2.JOB_STATE_DONE, job_pb2.JOB_STATE_CANCELLED)
    for disk, state in enumerate(states, 1):
        reply.jobs.add(job=job_pb2.Job(kind=job_pb2.JOB_KIND_DRAIN, state=state, disks=[disk]))
    rows = status_text(reply).splitlines()[-4:]
    assert [row.split()[2] for row in rows] == ["draining", "drained", "online", "online"]


def test_the_trash_has_a_line_of_its_own_and_is_no_repair() -> None:
    reply = status()
    reply.trash_bytes = 16 << 20
    lines = [line.split() for line in status_text(reply).splitlines()]
    assert ["trash", "16.0", "MiB"] in lines
    assert not [line for line in lines if line[:1] == ["repair"]]
