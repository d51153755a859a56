"""What an unfinished transfer leaves in snapshots of the cluster, in the trash, and after a promotion."""

from contextlib import aclosing
from functools import partial
from random import Random
from unittest.mock import patch

import pytest

from tests.property.test_mirror_streams import change, described
from tests.support.run.sampling import rounds
from tests.unit.node.space_world import OPTIONS
from tests.unit.workers.two_sites import SHARE, OneSite, two_sites
from wormfs.client.filesystem import open_filesystem
from wormfs.core.events import ShareRemoved, SnapshotLockSet, TrashSet
from wormfs.core.limits import NUMBER_MAX, ROOT_INODE
from wormfs.core.model.inode_flags import IMMUTABLE, SEALED
from wormfs.core.model.mirrors import COMPANION
from wormfs.core.model.retention import NO_LOCK, Lock, Mode, Rule
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.namespace.snapshots import deleted_with
from wormfs.core.namespace.space_settings import decide_set_settings
from wormfs.core.retention.rules import decide_set_rule
from wormfs.core.state import Decision
from wormfs.core.trash.keeping import totals
from wormfs.master.snapshots.tree_copy import TreeCopy
from wormfs.metadata.state.undo_records import TABLES

PATHS = "kept", "kept/inner", "moved", "moved/inner", "removed"


async def first_state(a):
    for path in PATHS:
        await a.mkdir(path)
        await a.write(f"{path}/file", path.encode())


async def second_state(a):
    await a.rename("moved", "kept/arrived")
    await a.rename("kept/inner", "moved")
    await a.remove("removed/file")
    await a.remove("removed")
    await a.rename("kept/file", "kept/renamed")
    await a.write("moved/file", b"other bytes")
    await a.write("new", b"new")


async def interrupted(a, b, records):
    """Returns the tree that the target shows."""
    await first_state(a)
    await a.send(b)
    shown = await a.tree()
    await second_state(a)
    assert await a.send(b, records) is None
    return shown


async def test_a_snapshot_of_the_cluster_has_the_shown_instant(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        shown = await interrupted(a, b, 18)
        await b.snapshots.take("whole")
        for _ in range(2):
            assert await b.tree(".snapshots/whole") == shown
            assert await b.tree(f"../.snapshots/whole{b.path.decode()}") == shown
            assert await b.names("kept/.snapshots/whole") == ["file", "inner"]
            await a.send(b)
            await b.snapshots._purge()
        assert await b.names(".snapshots") == ["whole"]
        assert await b.tree() == await a.tree()
        await b.snapshots.delete("whole")
        assert COMPANION not in {
            each.period for each in b.machine.keeper.identity.snapshots.by_number.values()
        }
        await b.snapshots._purge()
        assert await b.world.node.fsck() == []


async def test_a_clone_from_a_snapshot_of_the_cluster_has_the_shown_instant(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        shown = await interrupted(a, b, 18)
        await b.snapshots.take("whole")
        await a.send(b)
        await b.snapshots._purge()
        copy = TreeCopy(b.machine, b.master, ROOT_INODE, b"/copy", is_restore=False)
        async with aclosing(copy.run(None, b.world.row(await b.inode(".snapshots/whole")))) as run:
            assert [each async for report in run for each in report.problems] == []
        assert await b.tree("../copy") == shown


async def test_a_snapshot_of_the_cluster_has_nothing_of_a_first_copy(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await first_state(a)
        assert await a.send(b, 12) is None
        await b.snapshots.take("whole")
        await a.send(b)
        assert await b.names(".snapshots/whole") == await b.names("kept/.snapshots") == []


@pytest.mark.parametrize("becomes_share", [False, True])
async def test_a_snapshot_of_the_cluster_stays_as_it_is_when_the_share_is_removed(tmp_path, becomes_share):
    async with two_sites(tmp_path) as (a, b):
        shown = await interrupted(a, b, 5)
        await b.snapshots.take("first")
        assert await a.send(b, 8) is None
        await b.snapshots.take("second", lock=Lock(legal_hold=True))
        await a.send(b)
        await b.promote()
        share, path = b.site.share(SHARE), b.path
        await b.change(lambda state: Decision((*deleted_with(state, share), ShareRemoved(SHARE))))
        if becomes_share:
            await b.world.share(share.inode)
        await b.snapshots.delete("first")
        await b.snapshots._purge()

        async def check():
            async with open_filesystem(b.world.addresses, label="new", options=OPTIONS) as b.fs:
                with patch.object(OneSite, "path", b"/.snapshots/second" + path):
                    assert await b.tree() == shown

        await check()
        snapshots = b.machine.keeper.state.snapshots
        snapshots._changed_at = NUMBER_MAX  # as at a start
        snapshots.load()
        await check()
        b.site.log(SnapshotLockSet(snapshots.by_name["second"].number, *NO_LOCK, 0))
        await b.snapshots.delete("second")
        await b.snapshots._purge()
        assert (snapshots.by_number, snapshots.deleted, SHARE in snapshots.sets) == ({}, [], False)
        execute = b.machine.keeper.state.connection.execute
        assert [row for table in TABLES for row in execute(f"SELECT * FROM kept_{table.name}")] == []
        assert await b.world.node.fsck() == []


async def test_the_space_of_a_snapshot_of_the_cluster_includes_the_shown_instant(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await a.write("large", Random(1).randbytes(1 << 20))
        await a.send(b)
        await a.remove("large")
        await first_state(a)
        assert await a.send(b, 3) is None
        number = (await b.snapshots.take("whole")).number
        await a.send(b)
        await b.world.closed()
        for inode in b.machine.garbage.orphans():
            b.machine.garbage.free_orphan(inode)
        await b.snapshots._purge()
        b.site.nursery.start_soon(b.snapshots.space.run)
        assert (await b.snapshots.space.of([number]))[number].size_bytes >= 1 << 20


async def test_neither_a_transfer_nor_a_promotion_fills_the_trash(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        b.site.log(TrashSet(0, 86400, inherits=False))
        await interrupted(a, b, 18)
        await a.send(b)
        await a.write("half", b"data")
        await a.remove("new")
        assert await a.send(b, 5) is None
        await b.promote()
        assert b.machine.read(totals).entries == 0
        await b.remove("new")
        await b.world.closed()
        assert b.machine.read(totals).entries == 1


async def directories(site):
    """For each directory of the first state: its own policy, settings and retention rule."""
    state, found = site.machine.keeper.state, {}
    for path in PATHS:
        inode = await site.inode(path)
        found[path] = (
            state.inodes.get(inode).policy,
            state.space_settings.own(inode),
            state.retention.rules.get(inode),
            state.quotas.all.get(inode),
        )
    return found


@pytest.mark.parametrize("records", [2, 5, 9, 14, 18])
async def test_a_promotion_in_mid_transfer_gives_the_shown_instant_with_all_settings(tmp_path, records):
    async with two_sites(tmp_path) as (a, b):
        await first_state(a)
        await a.send(b)
        await a.switch(b)
        for number, path in enumerate(PATHS, 1):
            await b.master.quotas.set_quota(await b.inode(path), number << 30, 0)
        rule = Rule(Mode.GOVERNANCE, 60, 3600)
        inode = await b.inode("kept")
        await b.change(partial(decide_set_rule, at=b.machine.next_place(), inode=inode, rule=rule))
        await b.switch(a)
        for path in PATHS:
            row = a.world.row(await a.inode(path))
            await a.change(partial(decide_set_settings, row=row, changes={"compression": "zstd"}))
        shown, settings = await a.tree(), await directories(a)
        assert [quota.bytes >> 30 for *_, quota in settings.values()] == [1, 2, 3, 4, 5]
        moved = await a.inode("moved/inner/file")
        await a.switch(b)
        await second_state(b)
        assert await b.send(a, records) is None
        for inode in a.machine.garbage.orphans():
            a.machine.garbage.free_orphan(inode)
        await a.promote()
        assert await a.tree() == shown
        assert await directories(a) == settings
        assert await a.inode("moved/inner/file") == moved
        assert list(a.machine.check_namespace()) == []


async def test_quotas_belong_to_the_instant_although_the_source_has_moved_on(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await first_state(a)
        await a.master.quotas.set_quota(await a.inode("moved"), 1 << 30, 0)
        assert await a.send(b, 5) is None
        await a.rename("moved", "elsewhere")
        await a.send(b)  # the rest of the first transfer
        await b.promote()
        assert list(b.machine.keeper.state.quotas.all) == [await b.inode("moved")]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(rounds(2, 60)))
async def test_a_transfer_of_random_changes_can_be_taken_back_anywhere(tmp_path, seed):
    random = Random(seed)
    async with two_sites(tmp_path) as (a, b):
        for _ in range(2):
            for _ in range(40):
                await change(a.fs, await a.inode(), random)
            await a.send(b)
        shown = await described(a.fs, await a.inode())
        for _ in range(40):
            await change(a.fs, await a.inode(), random)
        if await a.send(b, random.randrange(1, 25)):
            shown = await described(a.fs, await a.inode())
        await b.snapshots.take("whole")
        await b.promote()
        for path in "", ".snapshots/whole":
            assert await described(b.fs, await b.inode(path)) == shown
        assert list(b.machine.check_namespace()) == []


async def test_a_directory_with_flags_and_sealed_files_moves_back_as_it_is(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await first_state(a)
        await a.lock("moved/inner/file", legal_hold=True)
        await a.setattr("moved", flags=IMMUTABLE)
        await a.send(b)
        shown, held = await a.tree(), await b.inode("moved/inner/file")
        await a.lock("moved/inner/file")
        await a.setattr("moved", flags=0)
        await a.rename("moved", "kept/arrived")
        await a.write("new", b"new")
        assert await a.send(b, 6) is None
        await b.promote()
        assert await b.tree() == shown
        assert await b.inode("moved/inner/file") == real_inode(held)
        assert (await b.stat("moved")).flags == IMMUTABLE
        assert (await b.stat("moved/inner/file")).flags & SEALED
