"""With too few disks a write is refused at once or within seconds, and says what is missing."""

from pathlib import Path
from random import Random

import pytest
import trio
import trio.testing

from tests.unit.node.serving import POLICY, join, open_machine
from wormfs.core.errors import NoSpaceError, TooFewDisksError
from wormfs.master.nodes import Nodes
from wormfs.master.placing import PATIENCE_S, place
from wormfs.rpc.v1 import cluster_pb2, metadata_pb2

ONE = metadata_pb2.AllocateStripesRequest(inode=9, count=1)


def beat_of(nodes: Nodes, node: int, disk: int, *, online: bool) -> cluster_pb2.HeartbeatRequest:
    """The heartbeat of a node with one disk, which has much free space."""
    request = cluster_pb2.HeartbeatRequest(cluster_id=nodes.map().cluster_id, node=node)
    state = cluster_pb2.DISK_STATE_ONLINE if online else cluster_pb2.DISK_STATE_OFFLINE
    request.disks.add(number=disk, state=state, free_bytes=1 << 40)
    return request


async def test_disks_that_are_away_are_waited_for_and_not_for_long(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    machine = open_machine(tmp_path)
    nodes = Nodes(machine, silent_after_s=1e9)
    least = POLICY.m + 1
    join(nodes, "a", [f"u{number}" for number in range(POLICY.m)])
    begun_s = trio.current_time()
    with pytest.raises(
        NoSpaceError, match=f"needs {least} disks to write to, and the cluster has {POLICY.m}"
    ):
        await place(nodes, POLICY, ONE, Random(1))
    assert trio.current_time() == begun_s

    node = join(nodes, "b", ["late"])
    nodes.heartbeat(beat_of(nodes, node, least, online=False))
    with pytest.raises(
        TooFewDisksError, match=f"needs {least} disks to write to, and {POLICY.m} of {least} are"
    ):
        await place(nodes, POLICY, ONE, Random(1))
    assert PATIENCE_S <= trio.current_time() - begun_s < 2 * PATIENCE_S

    begun_s = trio.current_time()
    with pytest.raises(TooFewDisksError):  # the next write fails without waiting
        await place(nodes, POLICY, ONE, Random(1))
    assert trio.current_time() == begun_s

    nodes.heartbeat(beat_of(nodes, node, least, online=True))
    nodes.heartbeat(beat_of(nodes, node, least, online=False))
    async with trio.open_nursery() as nursery:
        placed = []

        async def write() -> None:
            placed.extend(await place(nodes, POLICY, ONE, Random(1)))

        nursery.start_soon(write)
        await trio.sleep(PATIENCE_S / 2)
        assert not placed
        nodes.heartbeat(beat_of(nodes, node, least, online=True))
    assert sorted(placed[0].disks) == list(range(1, least + 1))
    machine.close()


async def test_a_restarted_master_waits_for_nodes_that_have_not_reported_yet(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    machine = open_machine(tmp_path)
    own = [f"u{number}" for number in range(POLICY.m)]
    join(Nodes(machine, silent_after_s=1e9), "b", ["late"])
    restarted = Nodes(machine, silent_after_s=1e9)
    join(restarted, "a", own)
    with trio.move_on_after(PATIENCE_S / 2) as waiting:
        await place(restarted, POLICY, ONE, Random(1))
    assert waiting.cancelled_caught
    join(restarted, "b", ["late"])
    (stripe,) = await place(restarted, POLICY, ONE, Random(1))
    assert len(stripe.disks) == POLICY.m + 1
    machine.close()
