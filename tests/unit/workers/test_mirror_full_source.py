"""A mount flushes while only the mirror's old data keeps the source full."""

import math
import os
from contextlib import nullcontext, suppress
from functools import partial
from unittest.mock import AsyncMock, Mock, patch

import pytest
import trio
import trio.testing

from tests.unit.workers.mirror_world import SHARE, mirrored, mock_connection
from wormfs.cli.mirror_text import mirrors_text
from wormfs.client.content.kernel_pages import KernelPages
from wormfs.client.leases import page_leases
from wormfs.core.errors import BusyError, NoSpaceError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.mirrors import MirrorRole
from wormfs.core.model.snapshot_inodes import number_in
from wormfs.master import placing
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer
from wormfs.rpc.v1.mirrors_pb2 import ListMirrorsReply
from wormfs.workers.mirroring import roles

NEW = os.urandom(300_000)


async def fill_with_old_data(it, monkeypatch):
    """No stripe fits until the mirror's present snapshot is gone. Returns the note of that."""
    (note,), place = it.site.instants(SHARE), placing.place

    async def place_if_freed(*arguments, **options):
        if note in it.site.instants(SHARE):
            raise NoSpaceError("full")
        return await place(*arguments, **options)

    await it.world.truncate(next(iter(it.world.files)), 0)  # 15,000 to 30,000 bytes
    await it.world.closed()
    it.site.update(SHARE, keep_bytes=1000, synced_ns=it.site.machine.now_ns())
    it.world.node.nodes.available_bytes = Mock(return_value=0)
    monkeypatch.setattr(placing, "place", place_if_freed)
    return note


async def with_dirty_data(it, data=NEW):
    handle = await it.world.one.open(list(it.world.files)[1], os.O_WRONLY)
    await it.world.one.write(handle, 0, data)
    return handle


async def read(it, inode):
    return bytes(await it.world.other.read(await it.world.other.open(inode, os.O_RDONLY), 0, 400_000))


@pytest.mark.parametrize("is_counted_first", [True, False])
async def test_a_round_does_not_wait_for_a_flush_that_waits_for_its_end(
    tmp_path, monkeypatch, caplog, is_counted_first
):
    async with mirrored(tmp_path) as it:
        note, progress = await fill_with_old_data(it, monkeypatch), it.site.progress[SHARE]
        handle = await with_dirty_data(it)
        progress.failures = 1  # else the count alone makes the next round due
        progress.began_s = trio.current_time()
        if is_counted_first:
            await it.keeper.old_data.enforce(SHARE, progress)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(it.keeper.source._catch_up, SHARE, mock_connection(), LinkAnswer(instant=note))
            await trio.testing.wait_all_tasks_blocked()
            await it.keeper.old_data.enforce(SHARE, progress)
            await it.world.one.flush(handle)
        assert note not in it.site.instants(SHARE)
        assert "could not be written" not in caplog.text
        assert await read(it, handle.inode) == NEW
        assert progress.began_s == -math.inf  # the next round is due


@pytest.mark.parametrize(("kept_bytes", "goes_on"), [(10**6, True), (0, False)])
async def test_a_round_leaves_dirty_data_out_only_to_free_its_own_old_data(
    tmp_path, monkeypatch, kept_bytes, goes_on
):
    async with mirrored(tmp_path) as it:
        await fill_with_old_data(it, monkeypatch)
        await it.keeper.old_data.enforce(SHARE, progress := it.site.progress[SHARE])
        progress.kept_bytes = kept_bytes
        with it.keeper.old_data.until_writers_wait(SHARE) as scope:
            assert it.site.master.space_waits.expects_old_data_freed()
            await trio.lowlevel.checkpoint()
        assert scope.cancelled_caught == goes_on


async def switch(it):
    """The round of a switch, with a target that takes every stream."""

    async def ask(*_):
        return LinkAnswer(instant=list(it.site.instants(SHARE))[-1])

    it.keeper.source.ask, it.link.lane = ask, lambda: nullcontext(mock_connection())
    roles.make_read_only(it.site, SHARE, MirrorRole.FREEZING)
    await it.keeper.source.round(SHARE)


async def test_a_switch_frees_old_data_for_the_last_flush(tmp_path, monkeypatch):
    async with mirrored(tmp_path) as it:
        await fill_with_old_data(it, monkeypatch)
        await it.keeper.old_data.enforce(SHARE, it.site.progress[SHARE])
        handle = await with_dirty_data(it)
        await switch(it)
        assert it.site.mirror(SHARE).role == MirrorRole.TARGET
        assert await read(it, number_in(it.site.shown(SHARE).number, handle.inode)) == NEW


@pytest.mark.parametrize("change", ["switch", "failback"])
@pytest.mark.parametrize("has_failed_before", [False, True])
async def test_a_mount_that_cannot_flush_cancels_a_change_of_roles(tmp_path, change, has_failed_before):
    async with mirrored(tmp_path) as it:
        begin = partial(roles.give_way, it.site, it.keeper.settings, SHARE)
        begin = partial(switch, it) if change == "switch" else begin
        with patch.object(placing, "place", side_effect=NoSpaceError("full")):
            handle = await with_dirty_data(it)
            if has_failed_before:
                await it.site.master.admit_to_content(SHARE)
            with pytest.raises(BusyError, match="could not flush"):
                await begin()
        (status,) = it.keeper.statuses(lambda _: True)
        assert status.role == "source"
        assert "could not flush" in mirrors_text(ListMirrorsReply(mirrors=[status]))
        with suppress(NoSpaceError):  # of an earlier attempt
            await it.world.one.flush(handle)
        await it.world.one.flush(handle)
        await begin()
        assert (it.site.mirror(SHARE).role, it.site.progress[SHARE].cancelled) == (MirrorRole.TARGET, "")
        assert await read(it, number_in(it.site.shown(SHARE).number, handle.inode)) == NEW


@pytest.mark.parametrize(("is_frozen", "goes_on"), [(True, False), (False, True)])
async def test_a_failed_flush_is_not_forgotten_while_its_mount_cannot_try_again(
    tmp_path, monkeypatch, is_frozen, goes_on
):
    async with mirrored(tmp_path) as it:
        if is_frozen:
            roles.make_read_only(it.site, SHARE, MirrorRole.FREEZING)
        it.site.master.recalls.note_flush(list(it.world.files)[2], has_failed=True)
        later = Mock(return_value=trio.current_time() + 3600)
        monkeypatch.setattr(roles, "trio", Mock(current_time=later))
        with nullcontext() if goes_on else pytest.raises(BusyError, match="could not flush"):
            await switch(it)
        assert it.site.mirror(SHARE).role == (MirrorRole.TARGET if goes_on else MirrorRole.SOURCE)


async def test_a_mount_that_is_fenced_in_its_flush_cancels_a_switch(tmp_path):
    async def stall(*arguments, **options):
        await goes_on.wait()
        return await place(*arguments, **options)

    goes_on, place = trio.Event(), placing.place
    async with mirrored(tmp_path) as it:
        it.site.master.leases.recall_limit_s = 0.1
        with patch.object(placing, "place", stall):
            handle = await with_dirty_data(it)
            with pytest.raises(BusyError, match="could not flush"):
                await switch(it)
            goes_on.set()
        await it.world.one.flush(handle)
        assert await read(it, handle.inode) == NEW


@pytest.mark.parametrize("lease", ["write", "exclusive", "none"])
async def test_a_mount_whose_leases_have_just_expired_cancels_a_switch(tmp_path, lease):
    async with mirrored(tmp_path) as it:
        leases, inode = it.site.master.leases, next(iter(it.world.files))
        silent = leases.open_session(999, trio.current_time() - leases.lease_s)
        if lease == "write":
            silent.writes.add(inode)
            leases.writers[inode] = 999
        if lease == "exclusive":
            leases.exclusive.grant(999, [inode])
        it.site.master.sessions._expire(trio.current_time())
        with nullcontext() if lease == "none" else pytest.raises(BusyError, match="did not answer"):
            await switch(it)
        assert it.site.mirror(SHARE).role == (MirrorRole.TARGET if lease == "none" else MirrorRole.SOURCE)


async def test_a_switch_recalls_a_write_lease_that_came_back_during_its_round(tmp_path):
    async with mirrored(tmp_path) as it:
        catch_up, handles = it.keeper.source._catch_up, []

        async def with_a_new_writer(*arguments):
            if not handles:
                it.site.update(SHARE, role=MirrorRole.SOURCE)
                handles.append(await with_dirty_data(it, NEW[:100]))
                it.site.update(SHARE, role=MirrorRole.FREEZING)
                with patch.object(it.site.master, "admit_to_content", AsyncMock()):
                    return await catch_up(*arguments)
            return await catch_up(*arguments)

        it.keeper.source._catch_up = with_a_new_writer
        await switch(it)
        assert (await read(it, number_in(it.site.shown(SHARE).number, handles[0].inode)))[:100] == NEW[:100]


@pytest.mark.parametrize("is_in_time", [True, False])
async def test_mapped_pages_that_the_kernel_keeps_too_long_cancel_a_switch(tmp_path, monkeypatch, is_in_time):
    async def invalidate(*_):
        await trio.sleep(0 if is_in_time else math.inf)

    monkeypatch.setattr(page_leases.PageLeases, "_invalidate", invalidate)
    monkeypatch.setattr(page_leases, "DROP_S", 10 if is_in_time else 0.05)
    async with mirrored(tmp_path) as it:
        handle = await with_dirty_data(it)
        handle.state.kernel_pages = KernelPages(lambda _: None)
        handle.state.kernel_pages.add(handle)
        with nullcontext() if is_in_time else pytest.raises(BusyError, match="switch was cancelled"):
            await switch(it)
        assert it.site.mirror(SHARE).role == (MirrorRole.TARGET if is_in_time else MirrorRole.SOURCE)
        handle.state.kernel_pages = None


async def test_a_failed_flush_in_another_share_does_not_cancel_a_switch(tmp_path):
    async with mirrored(tmp_path) as it:
        with patch.object(placing, "place", side_effect=NoSpaceError("full")):
            _, handle = await it.world.one.create(ROOT_INODE, b"outside", 0o644, 0, 0, os.O_WRONLY)
            await it.world.one.write(handle, 0, NEW)
            await it.site.master.admit_to_content()
            assert it.site.master.recalls.unflushed(trio.current_time()) == [handle.inode]
            await switch(it)
        assert it.site.mirror(SHARE).role == MirrorRole.TARGET


async def test_a_round_has_the_dirty_data_while_no_writer_waits(tmp_path):
    async with mirrored(tmp_path) as it:
        (note,), handle = it.site.instants(SHARE), await with_dirty_data(it)
        new = await it.keeper.source._catch_up(SHARE, mock_connection(), LinkAnswer(instant=note))
        assert it.world.row(handle.inode).size_bytes == len(NEW)
        assert it.keeper.source.is_unchanged(SHARE, new.number)


@pytest.mark.parametrize(
    ("freed_bytes", "passed_s", "stays"), [(10**6, 0, True), (10**6, 11, False), (2000, 0, False)]
)
async def test_the_space_that_a_slow_transfer_has_just_freed_prevents_a_resend(
    tmp_path, monkeypatch, freed_bytes, passed_s, stays
):
    async def count(*_):
        return counts.pop(0)

    counts = [freed_bytes, 20_000]
    monkeypatch.setattr("wormfs.workers.mirroring.old_data.freed_bytes", count)
    async with mirrored(tmp_path) as it:
        (note,), new = it.site.instants(SHARE), await it.site.take(SHARE)
        it.site.update(SHARE, keep_bytes=1000)
        it.world.node.nodes.available_bytes = Mock(return_value=0)  # the purge has not begun
        it.site.lag_s = Mock(return_value=70)
        answer = LinkAnswer(instant=note, receiving=new.note)
        await it.keeper.source._catch_up(SHARE, mock_connection(), answer)
        clock = Mock(return_value=trio.current_time() + passed_s)
        monkeypatch.setattr("wormfs.workers.mirroring.old_data.trio", Mock(current_time=clock))
        await it.keeper.old_data.enforce(SHARE, it.site.progress[SHARE])
        assert list(it.site.instants(SHARE).values()) == [new] * stays
