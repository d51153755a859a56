"""The states that `make bench-scale` fills, and its tables."""

from pathlib import Path

from benches.scale import report, stopped
from tests.unit.node.one_node import CHUNK_BYTES, one_node
from wormfs.rpc.v1 import filesystem_pb2


async def test_a_filled_state_is_sound(tmp_path: Path) -> None:
    async with one_node(tmp_path) as world:
        machine, model = world.machine, stopped.MODEL.encode()
        await world.write_file(bytes(2 * CHUNK_BYTES), [1, 2, 3])
        machine.execute(filesystem_pb2.MakeNodeRequest(parent=1, name=model, mode=0o40755))
        state = machine.keeper.state
        folder = state.names.get(1, model)
        machine.execute(
            filesystem_pb2.RenameRequest(parent=1, name=b"file", new_parent=folder, new_name=model)
        )
        stopped.fill(state, 3, 40)
        assert list(machine.check_namespace()) == []
        assert len(machine.content.stripes_page().stripes) == machine.counts().stripes == 121
        last = state.names.get(1, b"album-00002")
        assert last is not None
        assert state.names.get(last, b"IMG_00000119.jpg") is not None


def test_a_figure_that_a_point_lacks_leaves_a_gap() -> None:
    points = {3000: {"rate, 1/s": 1234.4, "failover, s": 2.14}, 1: {"rate, 1/s": 20.0}}
    assert report.table("nodes", points).splitlines()[2:] == [
        "| rate, 1/s | 20 | 1,234 |",
        "| failover, s |  | 2.1 |",
    ]
