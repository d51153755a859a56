"""The error messages for a cluster without a master."""

import pytest

from wormfs.client.master.search import explain_no_master, with_diagnoses
from wormfs.core.errors import NoQuorumError
from wormfs.rpc.v1 import cluster_pb2 as pb


def members(up: str, *, one_machine: bool = False) -> pb.LogMembersReply:
    """One etcd member for each character of `up`: `+` answers, `-` does not."""
    reply = pb.LogMembersReply(needed=len(up) // 2 + 1)
    for number, state in enumerate(up, 1):
        address = f"127.0.0.1:{2377 + 2 * number}" if one_machine else f"10.0.0.{number}:2379"
        reply.members.add(address=address, answers=state == "+", problem="no leader")
    return reply


@pytest.mark.parametrize(
    ("known", "text"),
    [
        (members("+--"), "No master: 1 of 3 servers answers, 2 are needed. Start 10.0.0.2 or 10.0.0.3."),
        (
            members("++---"),
            "No master: 2 of 5 servers answer, 3 are needed. Start 10.0.0.3, 10.0.0.4 or 10.0.0.5.",
        ),
        (
            members("+----"),
            "No master: 1 of 5 servers answers, 3 are needed. "
            "Start 2 of 10.0.0.2, 10.0.0.3, 10.0.0.4 or 10.0.0.5.",
        ),
        (members("+-"), "No master: 1 of 2 servers answers, 2 are needed. Start 10.0.0.2."),
        (
            members("+--", one_machine=True),
            "No master: 1 of 3 etcd members answers, 2 are needed. Start 127.0.0.1:2381 or 127.0.0.1:2383.",
        ),
    ],
)
def test_too_few_servers_are_counted_and_named(known: pb.LogMembersReply, text: str) -> None:
    error = explain_no_master(pb.ClusterMap(), known, {})
    assert isinstance(error, NoQuorumError)
    assert error.message == text


def test_nobody_is_told_to_start_a_node_that_runs() -> None:
    known = members("---")
    known.members[0].is_diagnosed, known.members[0].problem = True, "its log says why"
    assert explain_no_master(None, known, {}).message == (
        "No master: 0 of 3 etcd members answer, 2 are needed. Start 10.0.0.2 and 10.0.0.3. "
        "10.0.0.1:2379: its log says why."
    )
    tried = {"10.0.0.1:7400": "it has not joined"}
    assert explain_no_master(None, pb.LogMembersReply(), tried, tried).message == (
        "No master is known yet: 10.0.0.1:7400 (it has not joined). Start the cluster's other servers, if "
        "they are down."
    )


def test_a_node_that_runs_is_not_to_be_started_whichever_node_answers_last() -> None:
    first = members("--+")
    first.members[0].is_diagnosed, first.members[0].problem = True, "its disk is full"
    for last, earlier in (members("--+"), first), (first, members("--+")):
        assert explain_no_master(None, with_diagnoses(last, earlier), {}).message == (
            "No master: 1 of 3 etcd members answers, 2 are needed. Start 10.0.0.2. "
            "10.0.0.1:2379: its disk is full."
        )


def test_a_master_that_is_silent_is_named() -> None:
    found = pb.ClusterMap(
        nodes=[pb.NodeInfo(name="node-1", addresses=["unix:/run/x", "10.0.0.1:7400"], master=True)]
    )
    alone = explain_no_master(found, pb.LogMembersReply(), {})
    assert alone.message == (  # a cluster with etcd, too, if no node has reported its members in time
        "No master: node-1 (10.0.0.1:7400) does not answer. If it is down, start wormfs-node there."
    )
    followed = explain_no_master(found, members("+++"), {})
    assert followed.message.endswith("another one takes over within seconds.")


def test_who_was_tried_is_named_but_not_hundreds() -> None:
    tried = {f"10.0.0.{number}:7400": "Connection refused" for number in range(1, 31)}
    text = explain_no_master(None, pb.LogMembersReply(), tried).message
    assert text.startswith(
        "No server can be reached, or knows the master: 10.0.0.1:7400 (Connection refused), "
    )
    assert "10.0.0.6:7400 (Connection refused) and 24 more. Check that wormfs-node runs there" in text
