"""The snapshots of one share leave all other shares alone."""

import pytest
import trio

from tests.support.waiting import until
from tests.unit.master.test_share_gate import ADMIN, FOLDER, shared
from wormfs.core.auth.access import Principal
from wormfs.core.auth.rights import ShareGrant
from wormfs.core.errors import (
    BusyError,
    InvalidError,
    NoSpaceError,
    NotFoundError,
    RefusedError,
    RetainedError,
    StaleError,
)
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.retention import Lock
from wormfs.core.model.snapshot_inodes import BY_TIME_NAME, LIST_NAME, REAL_END, SLOTS, number_in, slot_of
from wormfs.core.namespace.snapshots import Wanted, decide_delete, decide_purge, decide_take
from wormfs.metadata.state.restored import inode_step
from wormfs.node.admin import snapshots as admin
from wormfs.node.admin.paths import row_at
from wormfs.node.admin.shares import create_share, list_shares, remove_share
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import shares_pb2
from wormfs.rpc.v1 import snapshots_pb2 as pb


async def take(world, name, share="", asker=ADMIN):
    return await admin.create(world.cluster, asker, pb.CreateSnapshotRequest(name=name, share=share))


async def listed(world, asker=ADMIN, **fields):
    reply = await admin.list_all(world.cluster, asker, pb.ListSnapshotsRequest(**fields))
    return [(each.share, each.name) for each in reply.snapshots]


def names_at(world, path):
    state = world.served.machine.keeper.state
    return [name for name, _ in state.names.page(row_at(state, path).inode, b"", 100)]


async def test_a_share_shows_its_own_snapshots_and_the_clusters(tmp_path):
    async with shared(tmp_path) as world:
        await take(world, "both")
        world.make(world.photos, b"later")
        own = await take(world, "both", "photos")
        await take(world, "own", "photos")
        other = await take(world, "secret-name", "music")
        assert names_at(world, b"/.snapshots") == [b"both"]
        assert names_at(world, b"/music/.snapshots") == [b"both", b"secret-name"]
        assert names_at(world, b"/photos/.snapshots") == [b"both", b"own"]
        assert names_at(world, b"/photos/.snapshots/both") == [b"inside", b"later"]
        assert names_at(world, b"/.snapshots/both/photos") == [b"inside"]
        newest = names_at(world, b"/photos/%s/%s" % (LIST_NAME, BY_TIME_NAME))[-1]
        by_time = b"/photos/.snapshots/.by-time/" + newest
        assert names_at(world, by_time) == [b"inside", b"later"]
        assert newest in names_at(world, by_time + b"/..")

        assert slot_of(own.number) == slot_of(other.number)
        await world.grant("photos")
        async with world.client() as client:
            for inode in (world.music, world.outside, ROOT_INODE):
                with pytest.raises((RefusedError, StaleError)):
                    await client.call(
                        m.METADATA_GET_ATTR, fs.GetAttrRequest(inode=number_in(own.number, inode))
                    )

        tenant = Principal("a tenant", grants={1: ShareGrant(1)})
        assert await listed(world, tenant, all_shares=True) == [
            ("", "both"),
            ("photos", "both"),
            ("photos", "own"),
        ]
        with pytest.raises(RefusedError):
            await listed(world, tenant, share="music")
        with pytest.raises(RefusedError):
            await take(world, "x", "music", tenant)


async def test_a_locked_snapshot_keeps_nothing_of_another_share(tmp_path):
    async with shared(tmp_path) as world:
        song, machine = world.make(world.music, b"song"), world.served.machine
        await world.cluster.snapshots.take("held", lock=Lock(0, 0, True), wanted=Wanted(1))
        for parent, name in ((world.music, b"song"), (1, b"secret"), (world.photos, b"inside")):
            machine.execute(fs.UnlinkRequest(parent=parent, name=name))
        state = machine.keeper.state
        kept = state.connection.execute("SELECT inode FROM kept_inodes UNION SELECT parent FROM kept_entries")
        assert {inode for (inode,) in kept} == {world.photos, world.inside}
        assert [state.retention.last_locked_inode(share) for share in (0, 1, 2)] == [0, song, 0]
        with pytest.raises(RetainedError):
            await world.cluster.snapshots.delete("held", 1)


async def test_a_share_at_its_limit_blocks_no_other_share_and_no_restore(tmp_path):
    async with shared(tmp_path) as world:
        await admin.set_limit(world.cluster, ADMIN, pb.SetSnapshotLimitRequest(share="photos", limit=2))
        for name in "ab":
            await take(world, name, "photos")
        with pytest.raises(NoSpaceError, match="photos has 2 snapshots, and its limit is 2"):
            await take(world, "c", "photos")
        with pytest.raises(InvalidError, match="keeps 3 snapshots"):
            await admin.set_schedule(
                world.cluster, ADMIN, pb.SetScheduleRequest(share="photos", schedule="1h=3")
            )
        await take(world, "c", "music")
        await take(world, "c")
        world.make(world.photos, b"newer")
        request = pb.RestoreRequest(name="a", path=b"/", share="photos")
        *_, last = [each async for each in admin.restore(world.cluster, ADMIN, request)]
        assert (last.end, names_at(world, b"/photos")) == (True, [b"inside"])
        assert (await listed(world, share="photos"))[-1] == ("photos", last.before)
        with pytest.raises(NotFoundError, match="add --share"):
            await world.cluster.snapshots.delete("a")


async def test_each_share_follows_its_own_schedule(tmp_path, monkeypatch):
    monkeypatch.setattr("wormfs.master.snapshots.keeper.LOOK_S", 0.01)
    async with shared(tmp_path) as world, trio.open_nursery() as nursery:
        machine, began_s, passed_s = world.served.machine, 4 * 10**9, 0
        machine._clock = machine._sequencer._clock = lambda: (began_s + passed_s) * 10**9
        for share, schedule in (("photos", "10s=3"), ("music", "20s=2")):
            await admin.set_schedule(
                world.cluster, ADMIN, pb.SetScheduleRequest(share=share, schedule=schedule)
            )
        nursery.start_soon(world.cluster.snapshots.run)

        def taken_at(share):
            own = machine.keeper.identity.snapshots.of(share).in_order
            return [each.taken_ns // 10**9 - began_s for each in own]

        for passed_s in range(0, 70, 10):
            wanted = list(range(0, passed_s + 1, 10))[-3:], list(range(0, passed_s + 1, 20))[-2:]
            await until(lambda wanted=wanted: (taken_at(1), taken_at(2)) == wanted, str(wanted))
        assert [share for share, _ in await listed(world, all_shares=True)] == ["photos"] * 3 + ["music"] * 2
        nursery.cancel_scope.cancel()


async def test_a_share_stays_while_it_has_snapshots(tmp_path):
    async with shared(tmp_path) as world:
        await world.grant("photos")
        await take(world, "a", "photos")
        with pytest.raises(BusyError, match="has 1 snapshot"):
            await remove_share(world.cluster, ADMIN, shares_pb2.RemoveShareRequest(name="photos"))
        await remove_share(
            world.cluster, ADMIN, shares_pb2.RemoveShareRequest(name="photos", keep_snapshots=True)
        )
        share = (await list_shares(world.cluster, ADMIN, shares_pb2.ListSharesRequest())).shares[0]
        assert (share.name, share.snapshot_count, list(share.users)) == ("removed-1", 1, [])
        await world.cluster.snapshots.delete("a", 1)
        async with world.cluster.snapshots.temporary(1):
            await remove_share(world.cluster, ADMIN, shares_pb2.RemoveShareRequest(name="removed-1"))
        machine = world.served.machine
        while machine.change(lambda state: decide_purge(state, 10)).events:
            pass
        assert list(machine.keeper.state.snapshots.sets) == [0]


async def test_a_file_does_not_change_to_another_share_under_a_snapshot(tmp_path):
    async with shared(tmp_path) as world:
        machine, late = world.served.machine, world.make(1, b"late", FOLDER)
        other = world.make(1, b"other", FOLDER)
        linked = world.make(late, b"linked")
        machine.execute(fs.LinkRequest(inode=linked, parent=other, name=b"linked"))
        await create_share(world.cluster, ADMIN, shares_pb2.CreateShareRequest(name="late", path=b"/late"))
        world.mark()
        await take(world, "a", "late")
        machine.execute(fs.UnlinkRequest(parent=late, name=b"linked"))
        await create_share(world.cluster, ADMIN, shares_pb2.CreateShareRequest(name="other", path=b"/other"))
        with pytest.raises(InvalidError, match="may be in snapshots of the share late"):
            world.mark()


async def test_a_slot_is_not_used_again_soon(tmp_path):
    async with shared(tmp_path) as world:
        machine, slots = world.served.machine, {0: [], 1: []}
        for share in [0, 1, 1, 0, 1, 0] * 5:
            machine.change(lambda state, share=share: decide_take(state, "s", wanted=Wanted(share)))
            slots[share].append(slot_of(machine.keeper.state.snapshots.last_number))
            machine.change(lambda state, share=share: decide_delete(state, "s", share))
            machine.change(lambda state: decide_purge(state, 10))
        assert slots == {0: list(range(1, 16)), 1: list(range(SLOTS // 2 + 1, SLOTS // 2 + 16))}


async def test_a_diff_looks_only_at_what_has_changed(tmp_path):
    async with shared(tmp_path) as world:
        machine, album = world.served.machine, world.make(world.photos, b"album", FOLDER)
        files = [world.make(album, b"%d" % number) for number in range(300)]
        await take(world, "a", "photos")
        machine.execute(fs.SetAttrRequest(inode=files[7], mode=0o600))
        machine.execute(
            fs.RenameRequest(parent=world.photos, name=b"album", new_parent=world.photos, new_name=b"moved")
        )
        request = pb.DiffRequest(old="a", share="photos", follow_moves=True)
        replies = [each async for each in admin.diff(world.cluster, ADMIN, request)]
        changes = [(each.path, each.old_path, each.moved) for reply in replies for each in reply.changes]
        assert changes == [
            (b"album", b"", album),
            (b"", b"", 0),
            (b"moved", b"album", album),
            (b"moved/7", b"album/7", 0),
        ]
        assert replies[-1].compared == 4


@pytest.mark.parametrize("for_mirror", [False, True])
async def test_only_mirrors_leave_out_the_directory_of_superseded_files(tmp_path, for_mirror):
    async with shared(tmp_path) as world:
        album = world.make(world.photos, b"album", FOLDER)
        aside = world.make(world.photos, b".wormfs-superseded", FOLDER)
        await take(world, "a", "photos")
        world.served.machine.execute(
            fs.RenameRequest(parent=world.photos, name=b"album", new_parent=aside, new_name=b"album")
        )
        request = pb.DiffRequest(old="a", share="photos", follow_moves=True, for_mirror=for_mirror)
        changes = [
            each async for reply in admin.diff(world.cluster, ADMIN, request) for each in reply.changes
        ]
        moves = [(each.old_path, each.path) for each in changes if each.moved == album]
        assert moves == ([] if for_mirror else [(b"", b"album"), (b"album", b".wormfs-superseded/album")])


def test_a_thousand_restores_leave_numbers_for_snapshots():
    next_inode = 2
    for _ in range(1500):
        assert inode_step(next_inode) > 100_000_000
        next_inode += inode_step(next_inode) + 1_000_000
    assert next_inode < REAL_END


async def test_a_diff_finds_the_changes_that_a_removed_share_has_recorded(tmp_path):
    async with shared(tmp_path) as world:
        await take(world, "whole")
        await take(world, "own", "photos")
        world.served.machine.execute(fs.UnlinkRequest(parent=world.photos, name=b"inside"))
        await world.cluster.snapshots.delete("own", 1)
        await remove_share(world.cluster, ADMIN, shares_pb2.RemoveShareRequest(name="photos"))
        await create_share(world.cluster, ADMIN, shares_pb2.CreateShareRequest(name="new", path=b"/photos"))
        world.mark()
        replies = admin.diff(world.cluster, ADMIN, pb.DiffRequest(old="whole", share="new"))
        assert [each.path async for reply in replies for each in reply.changes] == [b"", b"inside"]
