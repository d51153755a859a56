"""The trash drops what is too old, and gives way before a writer lacks space."""

import datetime
from functools import partial

import pytest
import trio

from tests.unit.master.trash_world import DAY_S, with_trash
from tests.unit.node.serving import FILE, join
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.errors import NoSpaceError
from wormfs.core.namespace.snapshots import decide_delete
from wormfs.core.placement.new_stripes import DiskView
from wormfs.core.trash import keeping
from wormfs.core.trash.keeping import FREE_MIN_BYTES, INLINE, lacking_bytes
from wormfs.core.types import Policy
from wormfs.master.trash import space_search
from wormfs.metadata.operations.names import MAKE_NODE
from wormfs.metadata.space_keeper import SpaceKeeper
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md
from wormfs.rpc.v1.replication_pb2 import ReplicaSpace
from wormfs.security.ca import CertificateAuthority
from wormfs.security.credentials import use
from wormfs.security.offline import give_identity
from wormfs.workers import trash
from wormfs.workers.trash import TrashKeeper

DISKS = ["a", "b", "c", "d", "e", "f"]
AMPLE = 1 << 40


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


def set_servers(t, **free_bytes):
    """Servers with a free space for each of their disks, which are numbered in this order."""
    nodes, number = t.world.served.nodes, 0
    for node, (name, frees) in enumerate(free_bytes.items(), 1):
        if len(nodes.map().nodes) < node:
            join(nodes, name, [f"{name}-{at}" for at in range(len(frees))])
        beat = cluster_pb2.HeartbeatRequest(cluster_id=t.machine.cluster.id, node=node)
        for each in frees:
            number += 1
            beat.disks.add(number=number, state=cluster_pb2.DISK_STATE_ONLINE, free_bytes=each)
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


async def test_a_clock_that_jumps_by_years_expires_nothing(world, tmp_path):
    now = datetime.datetime.now(datetime.UTC)
    ca = CertificateAuthority.form("c", now)
    async with world() as t:
        t.remove("/secret")
        t.wait(20 * 365 * DAY_S)
        use(give_identity(tmp_path / "security", ca, Identity("c", Kind.NODE, "one"), now))
        try:
            await keeper_of(t).look()
        finally:
            use(None)
        assert len(await t.listed()) == 1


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
        keeper.hurry_compactor = lambda: woken.append(True)
        t.make("/small", size=1000)
        t.remove("/small")
        await keeper.look()
        assert not woken
        set_free(t, 1 << 20)
        await keeper.look()
        await keeper.look()  # the trash is empty, but the collector frees its files only now
        assert woken


@pytest.mark.parametrize(
    ("layout", "disk_class", "lacking"),
    [
        ("Hhhh hhhh", "", set()),
        ("HH hh hh", "", set()),  # the others take stripes that survive a server
        ("HH Hhh", "", {1, 2}),  # here they do not, and space on disk 3 would not change that
        ("Hh", "", {1, INLINE}),  # fewer than m+1 are left
        ("Shh Shh Shh", "", set()),  # no policy wants this class
        ("Shh Shh SHh", "ssd", {1, 4, 7}),
        ("Shh shh shh", "ssd", set()),
        ("FF FF hh hh", "", {1, 2, 3, 4, INLINE}),  # all disks together are low
        ("hh hh O O O O O O", "", set()),
        ("Hh o o o", "", {1, INLINE}),  # plain files cannot go to hosts
        ("h O O", "", {2, 3, INLINE}),
        ("H", "", {1, INLINE}),
    ],
)
def test_space_lacks_only_where_it_would_help_writers(layout, disk_class, lacking):
    """A word is a server. s: SSD, o: hosted; in upper case a disk is low, and F is full."""
    kinds = [(node, kind) for node, word in enumerate(layout.split(), 1) for kind in word]
    disks = [
        DiskView(
            number,
            node,
            (20 if kind.islower() else 0 if kind in "FO" else 11) << 30,
            owner=f"owner {node}" * (kind in "oO"),
            disk_class="ssd" if kind in "sS" else "hdd",
        )
        for number, (node, kind) in enumerate(kinds, 1)
    ]
    policies = [Policy(2, 1, 65536, disk_class=disk_class)]
    totals = {disk.number: 100 << 30 for disk in disks}
    assert lacking_bytes(disks, totals, policies, 12).keys() == lacking


async def test_a_full_server_costs_no_entry_while_writers_have_others(world):
    """Its metadata is low then, too."""
    async with world() as t:
        keeper = keeper_of(t, lambda: {"small": ReplicaSpace(warning="low")})
        set_servers(t, small=[0], second=[AMPLE], third=[AMPLE])
        t.store("/stored", [1, 2, 3])
        t.make("/inline", size=1000)
        t.remove("/stored", "/inline", "/secret")
        await keeper.look()
        assert (keeper.shortage, len(await t.listed())) == ("", 3)


async def test_only_files_go_that_free_space_where_it_lacks(world, monkeypatch):
    async with world() as t:
        monkeypatch.setattr(space_search, "PAGE", 2)
        keeper = keeper_of(t)
        set_servers(t, small=[FREE_MIN_BYTES - 3500], large=[AMPLE] * 3)
        t.store("/in-snapshot", [1, 2, 3])
        await t.cluster.snapshots.take("monday")
        t.store("/elsewhere", [2, 3, 4])
        t.make("/inline", size=1000)
        gone = [t.store("/long", [1, 2, 3], stripes=3), t.store("/linked", [1, 3, 4])]
        t.link("/linked", "/link")
        t.store("/newest", [1, 2, 3])
        t.remove("/secret", "/in-snapshot", "/elsewhere", "/inline", "/long", "/link", "/linked", "/newest")
        for _ in range(3):
            await keeper.look()
        stay = ["/inline", "/elsewhere", "/in-snapshot", "/secret"]
        assert await t.listed() == ["/newest", *stay]
        assert [await t.exists(each) for each in gone] == [False, False]
        set_servers(t, small=[0], large=[AMPLE] * 3)
        await keeper.look()
        assert await t.listed() == stay

        monkeypatch.setattr(space_search, "AGAIN_PART", 0)
        keeper = keeper_of(t)
        await keeper.look()
        t.machine.change(lambda state: decide_delete(state, "monday"))
        await keeper.look()
        assert await t.listed() == ["/inline", "/elsewhere", "/secret"]


async def test_a_writer_waits_for_one_search_if_the_trash_has_nothing_for_it(world, monkeypatch):
    async with world() as t:
        monkeypatch.setattr(trash, "LOOK_S", 3600)
        keeper = keeper_of(t)
        set_free(t, 0)
        t.remove("/secret")
        assert keeper.hurry()
        await keeper.look()
        assert (keeper.hurry(), await t.listed()) == (False, ["/secret"])
        t.store("/stored", [1, 2, 3])
        t.remove("/stored")
        assert keeper.hurry()


async def test_a_low_replica_and_the_limit_of_entries_drop_entries(world, monkeypatch):
    async with world() as t:
        monkeypatch.setattr(trash, "SLIGHT_ENTRIES", 1)
        monkeypatch.setattr(trash, "SLIGHT_INLINE_BYTES", 1000)
        low = {"node-2": ReplicaSpace(warning="something else has filled it", is_short=True)}
        keeper = keeper_of(t, lambda: low)
        t.make("/a", "/b", size=1000)
        t.remove("/secret", "/a", "/b")
        await keeper.look()
        assert len(await t.listed()) == 3
        low["node-2"].is_short = False
        assert keeper.shortage == "the metadata on node-2 is low on space"
        for _ in range(3):
            await keeper.look()
        assert await t.listed() == ["/b"]
        low.clear()
        monkeypatch.setattr(trash, "TRASH_ENTRIES_MAX", 1)
        t.remove("/photos/inside")
        await keeper.look()
        assert len(await t.listed()) == 1


async def test_full_metadata_gets_the_space_of_the_newest_files_in_the_first_round(world, monkeypatch):
    """A writer does not wait for long. Older entries that free nothing there go last."""
    async with world() as t:
        keeper, empty = keeper_of(t), [f"/{number}" for number in range(20)]
        set_servers(t, small=[0], second=[AMPLE], third=[AMPLE, AMPLE])
        t.world.served.nodes.own_node = 1
        t.make(*empty)
        t.store("/elsewhere", [2, 3, 4])
        t.store("/beside", [1, 2, 3])
        t.make("/inline", size=1000)
        t.remove(*empty, "/elsewhere", "/beside", "/inline")
        for name in ("warning", "shortage"):
            monkeypatch.setattr(SpaceKeeper, name, "full")
        await keeper.look()
        assert await t.listed() == ["/elsewhere", *empty[::-1]]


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
