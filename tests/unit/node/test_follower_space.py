"""When the master stops the writers for a follower, and what a node does without descriptors."""

import errno

import pytest
import trio

from wormfs.core.errors import DiskError
from wormfs.metadata.log.replica_table import FRESH_S
from wormfs.node import node
from wormfs.node.replica.space import FollowerSpace
from wormfs.rpc.v1.replication_pb2 import ReplicaSpace

LOW = ReplicaSpace(warning="low")
FILLED = ReplicaSpace(warning="full", is_short=True)
OUTGROWN = ReplicaSpace(warning="full", is_short=True, is_outgrown=True)


@pytest.mark.parametrize(
    ("reports", "is_refused"),
    [([LOW, LOW], False), ([FILLED, LOW], False), ([FILLED, FILLED], True), ([OUTGROWN], True)],
)
def test_writers_stop_for_one_outgrown_follower_or_for_a_majority(reports, is_refused):
    now_s = 0.0
    space = FollowerSpace(lambda: now_s, lambda: 3)
    for name, report in zip("ab", reports, strict=False):
        space.note(name, report)
    assert space.refusal() == ("on a, full: free some space" if is_refused else "")
    space.note("a", ReplicaSpace())
    assert space.refusal() == ""
    space.note("a", OUTGROWN)
    now_s += FRESH_S + 1
    assert (space.refusal(), space.low()) == ("", {})


async def test_a_node_starts_again_only_after_a_shortage_of_descriptors(monkeypatch, autojump_clock):
    wrapped = DiskError("no identity")
    wrapped.__cause__ = OSError(errno.ENFILE, "")
    errors = [ExceptionGroup("", [OSError(errno.EMFILE, "")]), wrapped, OSError(errno.EIO, "broken")]

    async def fail(*_):
        await trio.lowlevel.checkpoint()
        raise errors.pop(0)

    monkeypatch.setattr(node, "_run_once", fail)
    with pytest.raises(OSError, match="broken"):
        await node.run_node(None)
