"""The master compares the only disk of a server with the disks of the others."""

from contextlib import closing
from pathlib import Path

import pytest

from tests.unit.node.serving import open_machine
from wormfs.master.nodes import Nodes
from wormfs.rpc.v1 import cluster_pb2 as pb


@pytest.mark.parametrize(("others", "load", "slow"), [(1.5, 0.5, [3]), (8, 0.5, []), (1.5, 5, [])])
def test_a_slow_disk_is_avoided_until_it_recovers(
    tmp_path: Path, others: float, load: float, slow: list[int]
) -> None:
    with closing(open_machine(tmp_path)) as machine:
        nodes = Nodes(machine, silent_after_s=3.0, clock_s=float)
        for name in "abc":
            request = pb.RegisterNodeRequest(node=pb.NodeInfo(name=name, addresses=[f"{name}:1"]))
            request.disks.add(
                uuid=name, path="/d", state=pb.DISK_STATE_ONLINE, file_system=name, slowness=others
            )
            last = nodes.register(request)
        beat = pb.HeartbeatRequest(cluster_id=last.cluster_id, node=last.node, disks=last.disks, load=load)
        for slowness, expected in ((12, slow), (5, slow), (2, [])):
            beat.disks[0].slowness = slowness
            assert nodes.heartbeat(beat)
            assert [disk.number for disk in nodes.map().disks if disk.slow] == expected
            assert [disk.number for disk in nodes.views() if disk.suspect] == expected
