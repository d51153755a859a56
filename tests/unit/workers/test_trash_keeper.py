"""The trash drops what is too old, and gives way before a writer lacks space."""

from functools import partial

import pytest
import trio

from tests.unit.master.trash_world import DAY_S, with_trash
from tests.unit.node.serving import FILE, join
from wormfs.core.errors import NoSpaceError
from wormfs.core.trash import keeping
from wormfs.core.trash.shortage import FREE_MIN_BYTES, DiskSpace, lowest_disk
from wormfs.metadata.operations.names import MAKE_NODE
from wormfs.metadata.space_keeper import SpaceKeeper
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md
from wormfs.workers import trash
from wormfs.workers.trash import TrashKeeper

DISKS = ["a", "b", "c", "d", "e", "f"]


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(trash, "EXPIRE_S", 0)
    monkeypatch.setattr(SpaceKeeper, "warning", "")  # whatever this machine has free
    return partial(with_trash, tmp_path, monkeypatch)


def keeper_of(t, *more):
    return TrashKeeper(t.machine, t.world.served.nodes, t.master, *more)


def set_free(t, free_bytes):
    nodes = t.world.served.nodes
    if not nodes.map().disks:
        join(nodes, "one", DISKS)
    beat = cluster_pb2.HeartbeatRequest(cluster_id=t.machine.cluster.id, node=1, disks=nodes.map().disks)
    for disk in beat.disks:
        disk.free_bytes = free_bytes
    assert nodes.heartbeat(beat)


async def test_entries_go_after_the_time_of_their_share(world):
    async with world() as t:
        keeper = keeper_of(t)
        await t.keep(3600, "photos")
        t.link("/secret", "/second")
        t.remove("/secret", "/photos/inside")
        t.wait(3590)
        t.remove("/second")
        for wait_s, left in ((0, 3), (10, 2), (DAY_S - 3600, 1), (3600, 0)):
            t.wait(wait_s)
            await keeper.look()
            assert (len(await t.listed()), await t.exists(t.world.outside)) == (left, left > 0)
        assert not await t.exists(t.world.inside)


async def test_an_open_file_outlives_its_entry(world):
    async with world() as t, t.world.served.mount() as mount:
        request = md.OpenFileRequest(inode=t.world.outside)
        request.caller.session_id = mount.session
        await mount.call(m.METADATA_OPEN_FILE, request)
        t.remove("/secret")
        assert await t.empty() == 1
        assert await t.exists(t.world.outside)


async def test_low_disks_take_the_oldest_entries_of_the_share_that_has_most(world):
    async with world() as t:
        keeper = keeper_of(t)
        t.make("/music/song", size=1000)
        t.make("/photos/a/")
        t.make(*[f"/photos/a/{number}" for number in range(5)], size=1000)
        t.remove("/music/song", "/photos/a")
        set_free(t, FREE_MIN_BYTES)
        await keeper.look()
        assert (keeper.shortage, len(await t.listed("/photos/a"))) == ("", 6)
        set_free(t, FREE_MIN_BYTES - 1500 // len(DISKS))
        for _ in range(3):  # the disks do not show yet what was dropped
            await keeper.look()
        assert keeper.shortage == "disk 1 is low on space"
        assert (await t.undelete("/photos/a")).partial
        assert list(t.tree("/photos/a")) == ["/photos/a/2", "/photos/a/3", "/photos/a/4", "/photos/a"]
        assert await t.listed() == ["/music/song"]


async def test_a_file_that_was_written_after_its_removal_gives_way(world):
    async with world() as t:
        inode = t.make("/temporary")
        t.remove("/temporary")
        t.write(inode, bytes(1000))
        set_free(t, 1 << 20)
        await keeper_of(t).look()
        assert not await t.exists(inode)


async def test_a_long_expiry_does_not_keep_the_trash_from_giving_way(world, monkeypatch):
    async with world() as t:
        monkeypatch.setattr(keeping, "PAGE", 1)
        monkeypatch.setattr(trash, "EXPIRE_S", 3600)
        monkeypatch.setattr(trash, "LOOK_S", 0)
        keeper = keeper_of(t)
        t.make("/a", "/b", "/c")
        t.remove("/a", "/b", "/c")
        t.wait(DAY_S)
        t.make("/photos/large", size=1000)
        t.remove("/photos/large")
        await keeper.look()
        set_free(t, 1 << 20)
        await keeper.look()
        assert await t.listed() == ["/c"]


async def test_packs_are_merged_at_once_while_the_trash_gives_way(world):
    async with world() as t:
        keeper, woken = keeper_of(t), []
        keeper.hurry_repacker = lambda: woken.append(True)
        t.make("/small", size=1000)
        t.remove("/small")
        await keeper.look()
        assert not woken
        set_free(t, 1 << 20)
        await keeper.look()
        await keeper.look()  # the trash is empty, but the collector frees its files only now
        assert woken


@pytest.mark.parametrize(
    ("groups", "low", "gives_way"),
    [
        ("aaaabbbb", {0}, False),
        ("aaaabbbb", {0, 1}, True),
        ("aabbcc", {5}, True),
        ("aaa", {0}, True),  # fewer than m+1 are left
        ("aaa---", {3, 4, 5}, False),  # hosted
        ("a", set(), False),
    ],
)
def test_a_few_full_disks_do_not_empty_the_trash(groups, low, gives_way):
    disks = [
        DiskSpace(at, None if group == "-" else group, 100 << 30, (12 << 30) - (at in low))
        for at, group in enumerate(groups)
    ]
    assert (lowest_disk(disks, 2) is not None) == gives_way


async def test_a_low_replica_and_the_limit_of_entries_drop_entries(world, monkeypatch):
    async with world() as t:
        low = []
        keeper = keeper_of(t, lambda: low)
        t.remove("/secret")
        await keeper.look()
        assert await t.listed() == ["/secret"]
        low.append("node-2")
        await keeper.look()
        assert (keeper.shortage, await t.listed()) == ("the metadata on node-2 is low on space", [])
        low.clear()
        monkeypatch.setattr(trash, "TRASH_ENTRIES_MAX", 0)
        t.remove("/photos/inside")
        await keeper.look()
        assert await t.listed() == []


async def test_a_writer_that_outruns_the_trash_waits_for_its_space(world):
    async with world() as t, t.world.served.mount() as mount, trio.open_nursery() as nursery:
        keeper, old = keeper_of(t), t.make("/old", size=1000)
        request = md.AllocateStripesRequest(inode=t.world.outside, count=1)
        request.caller.session_id = mount.session
        set_free(t, 1 << 20)
        with pytest.raises(NoSpaceError):
            await mount.call(m.METADATA_ALLOCATE_STRIPES, request)
        t.remove("/old")
        shown = await mount.call(m.METADATA_STAT_FS, fs.StatFsRequest())
        for_fallocate = await mount.call(m.METADATA_STAT_FS, fs.StatFsRequest(without_quotas=True))
        assert for_fallocate.free_bytes == shown.free_bytes + 1000

        async def give_way():
            while not keeper._worker.is_woken:
                await trio.lowlevel.checkpoint()
            await keeper.look()
            assert not await t.exists(old)
            set_free(t, 1 << 40)

        nursery.start_soon(give_way)
        assert len((await mount.call(m.METADATA_ALLOCATE_STRIPES, request)).stripes) == 1


async def test_a_request_waits_while_the_trash_frees_metadata(world, monkeypatch):
    async with world() as t, trio.open_nursery() as nursery:
        keeper = keeper_of(t)
        t.remove("/secret")
        is_full = property(lambda _: "full" * bool(t.machine.keeper.state.trash.get(1)))
        monkeypatch.setattr(SpaceKeeper, "warning", is_full)
        monkeypatch.setattr(SpaceKeeper, "shortage", is_full)
        nursery.start_soon(keeper.run)
        await t.master.perform(MAKE_NODE, fs.MakeNodeRequest(parent=1, name=b"new", mode=FILE))
        assert await t.listed() == []
        nursery.cancel_scope.cancel()
