"""Which disks `wormfs loss accept` takes when it is given no numbers."""

from pathlib import Path

from tests.unit.master.test_share_gate import ADMIN, shared
from tests.unit.node.serving import join
from wormfs.node.admin.loss import count_loss
from wormfs.rpc.v1 import cluster_pb2, loss_pb2


async def test_a_hosted_disk_is_given_up_only_by_its_number(tmp_path: Path) -> None:
    """Hosts are often switched off, and their disks cannot return once they are removed."""
    async with shared(tmp_path) as world:
        nodes = world.served.nodes
        for disk, name in enumerate(("server", "host/anna/box"), 1):
            beat = cluster_pb2.HeartbeatRequest(node=join(nodes, name, [f"disk-{disk}"]))
            beat.cluster_id = world.served.machine.cluster.id
            beat.disks.add(number=disk, state=cluster_pb2.DISK_STATE_OFFLINE)
            nodes.heartbeat(beat)
        assert list(nodes.offline()) == [1, 2]
        for named, taken in (([], [1]), ([2], [2])):
            counts = await count_loss(world.cluster, ADMIN, loss_pb2.LossRequest(disks=named))
            assert [each.number for each in counts.disks] == taken
