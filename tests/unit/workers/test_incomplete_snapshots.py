"""A snapshot for which a mount could not flush is taken, and says so."""

import os
from unittest.mock import patch

import pytest
import trio

from tests.unit.workers.mirror_world import SHARE, mirrored
from tests.unit.workers.test_mirror_full_source import NEW, with_dirty_data
from wormfs.core.errors import NoSpaceError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.snapshots import Wanted, decide_set_schedule
from wormfs.master import placing, recalls


def full():
    return patch.object(placing, "place", side_effect=NoSpaceError("full"))


async def is_incomplete(it, name, share=0):
    taken = await it.site.snapshots.take(name, wanted=Wanted(share))
    assert it.site.machine.keeper.identity.snapshots.by_number[taken.number] == taken
    return taken.is_incomplete


@pytest.mark.parametrize("closes", [False, True])
async def test_snapshots_are_incomplete_until_the_mount_has_flushed(tmp_path, caplog, closes):
    async with mirrored(tmp_path) as it:
        handle = await with_dirty_data(it)
        with full():
            assert await is_incomplete(it, "while-it-fails", SHARE)
            assert await is_incomplete(it, "before-it-tries-again")
        assert sum("could not flush" in each for each in caplog.messages) == 2
        await it.world.one.fsync(handle)
        if closes:
            await it.world.one.release(handle)
            await it.world.closed()
        assert not await is_incomplete(it, "flushed")


async def test_a_failed_flush_elsewhere_leaves_the_snapshot_of_a_share_complete(tmp_path):
    async with mirrored(tmp_path) as it:
        _, handle = await it.world.one.create(ROOT_INODE, b"outside", 0o644, 0, 0, os.O_WRONLY)
        await it.world.one.write(handle, 0, NEW)
        with full():
            assert await is_incomplete(it, "all")
            assert not await is_incomplete(it, "own", SHARE)
        await it.world.one.flush(handle)


async def test_a_scheduled_snapshot_is_marked(tmp_path):
    async with mirrored(tmp_path) as it:
        it.site.machine.change(lambda state: decide_set_schedule(state, "daily=1", 0))
        handle = await with_dirty_data(it)
        with full():
            await it.site.snapshots._follow_schedules()
        (taken,) = it.site.machine.keeper.identity.snapshots.of(0).in_order
        assert (taken.period, taken.is_incomplete) == ("daily", True)
        await it.world.one.flush(handle)


@pytest.mark.parametrize("lease", ["write", "exclusive", "none"])
async def test_a_silent_mount_counts_for_as_long_as_it_may_have_dirty_data(tmp_path, monkeypatch, lease):
    async with mirrored(tmp_path) as it:
        leases, inode = it.site.master.leases, next(iter(it.world.files))
        silent = leases.open_session(999, trio.current_time() - leases.lease_s)
        if lease == "exclusive":
            leases.exclusive.grant(999, [inode])
        else:
            leases.opened(999, inode)
        if lease == "write":
            silent.writes.add(inode)
            leases.writers[inode] = 999
        it.site.master.sessions._expire(trio.current_time())
        assert await is_incomplete(it, "soon") == (lease != "none")
        monkeypatch.setattr(recalls, "UNFLUSHED_S", 0)
        assert await is_incomplete(it, "later") == (lease == "write")
        it.site.master.sessions.end(999)
        assert not await is_incomplete(it, "ended")
