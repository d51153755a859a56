"""The master compares the only disk of a server with the disks of the others."""

from contextlib import closing
from math import nan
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


@pytest.mark.parametrize(
    ("name", "figure", "trusted", "slow"),
    [
        pytest.param("host/anna/box", 0.01, [1, 1, 1], [], id="a host accuses"),
        pytest.param("host/anna/box", 1, [8, 8, 8], [], id="a host accuses a loaded cluster"),
        pytest.param("host/anna/box", 99, [1, 1, 12], [3], id="a host covers up"),
        pytest.param("d", 0.01, [1, 1, 1], [], id="too small"),
        pytest.param("d", -1, [1, 1, 1], [], id="negative"),
        pytest.param("d", nan, [1, 1, 12], [3], id="not a number"),
    ],
)
def test_figures_of_hosts_and_impossible_ones_decide_nothing(
    tmp_path: Path, name: str, figure: float, trusted: list[float], slow: list[int]
) -> None:
    with closing(open_machine(tmp_path)) as machine:
        nodes = Nodes(machine, silent_after_s=3.0, clock_s=float)

        def register(name: str, figures: list[float]) -> pb.RegisterNodeReply:
            request = pb.RegisterNodeRequest(node=pb.NodeInfo(name=name, addresses=[f"{name[-1]}:1"]))
            for index, slowness in enumerate(figures):
                disk = request.disks.add(path=f"/d{index}", state=pb.DISK_STATE_ONLINE, slowness=slowness)
                disk.uuid = disk.file_system = f"{name}{index}"
            return nodes.register(request)

        servers = [register(each, [slowness]) for each, slowness in zip("abc", trusted, strict=True)]
        register(name, [figure] * 3)
        for each in servers:
            nodes.heartbeat(pb.HeartbeatRequest(cluster_id=each.cluster_id, node=each.node, disks=each.disks))
        assert [disk.number for disk in nodes.map().disks if disk.slow] == slow
