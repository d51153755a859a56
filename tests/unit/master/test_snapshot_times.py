"""NFS and SMB clients keep a listing of `.snapshots` for as long as its times stay."""

from itertools import pairwise

import pytest

from tests.unit.master.test_share_gate import ADMIN, FOLDER, shared
from tests.unit.master.test_share_snapshots import take
from wormfs.node.admin import snapshots as admin
from wormfs.node.admin.paths import row_at
from wormfs.node.admin.shares import create_share, remove_share
from wormfs.rpc.v1 import shares_pb2
from wormfs.rpc.v1 import snapshots_pb2 as pb


def time_at(world, path):
    row = row_at(world.served.machine.keeper.state, path)
    assert row.mtime_ns == row.ctime_ns
    return row.mtime_ns


@pytest.mark.parametrize("clock_is_back", [False, True])
@pytest.mark.parametrize("path", [b"/photos/.snapshots", b"/photos/.snapshots/.by-time"])
async def test_each_snapshot_that_comes_or_goes_raises_the_times(tmp_path, monkeypatch, path, clock_is_back):
    async with shared(tmp_path) as world:
        await take(world, "first")
        if clock_is_back:
            monkeypatch.setattr(world.served.machine._sequencer, "_clock", lambda: 10**18)
        times = [time_at(world, path)]
        for share in ("photos", "", "photos"):
            await take(world, "new", share)
            times.append(time_at(world, path))
            await admin.delete(world.cluster, ADMIN, pb.DeleteSnapshotRequest(name="new", share=share))
            times.append(time_at(world, path))
        assert all(old < new for old, new in pairwise(times))


async def test_snapshots_that_a_directory_does_not_list_leave_its_times(tmp_path):
    async with shared(tmp_path) as world:
        await take(world, "first")
        paths = b"/.snapshots", b"/music/.snapshots"
        before = [time_at(world, path) for path in paths]
        await take(world, "own", "photos")
        async with world.cluster.snapshots.temporary():
            assert [time_at(world, path) for path in paths] == before


async def test_a_share_hides_older_snapshots_and_so_raises_the_times_when_it_comes_or_goes(tmp_path):
    async with shared(tmp_path) as world:
        world.make(1, b"later", FOLDER)
        await take(world, "first")
        before = time_at(world, b"/later/.snapshots")
        await create_share(world.cluster, ADMIN, shares_pb2.CreateShareRequest(name="later", path=b"/later"))
        made = time_at(world, b"/later/.snapshots")
        await remove_share(world.cluster, ADMIN, shares_pb2.RemoveShareRequest(name="later"))
        assert before < made < time_at(world, b"/later/.snapshots")
