"""A mount flushes while only the mirror's old data keeps the source full."""

import os
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from tests.unit.workers.mirror_world import SHARE, mirrored, mock_connection
from wormfs.core.errors import NoSpaceError
from wormfs.core.model.mirrors import MirrorRole
from wormfs.master import placing
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer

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


async def with_dirty_data(it):
    handle = await it.world.one.open(list(it.world.files)[1], os.O_WRONLY)
    await it.world.one.write(handle, 0, NEW)
    return handle


@pytest.mark.parametrize("is_counted_first", [True, False])
async def test_a_round_does_not_wait_for_a_flush_that_waits_for_its_end(
    tmp_path, monkeypatch, caplog, is_counted_first
):
    async with mirrored(tmp_path) as it:
        note, progress = await fill_with_old_data(it, monkeypatch), it.site.progress[SHARE]
        handle = await with_dirty_data(it)
        if is_counted_first:
            await it.keeper.old_data.enforce(SHARE, progress)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(it.keeper.source._catch_up, SHARE, mock_connection(), LinkAnswer(instant=note))
            await trio.testing.wait_all_tasks_blocked()
            await it.keeper.old_data.enforce(SHARE, progress)
            await it.world.one.flush(handle)
        assert note not in it.site.instants(SHARE)
        assert "could not be written" not in caplog.text
        reader = await it.world.other.open(handle.inode, os.O_RDONLY)
        assert bytes(await it.world.other.read(reader, 0, 400_000)) == NEW


@pytest.mark.parametrize(
    ("kept_bytes", "role", "goes_on"),
    [(10**6, MirrorRole.SOURCE, True), (0, MirrorRole.SOURCE, False), (10**6, MirrorRole.FREEZING, False)],
)
async def test_a_round_leaves_dirty_data_out_only_to_free_its_own_old_data(
    tmp_path, monkeypatch, kept_bytes, role, goes_on
):
    async with mirrored(tmp_path) as it:
        await fill_with_old_data(it, monkeypatch)
        await it.keeper.old_data.enforce(SHARE, progress := it.site.progress[SHARE])
        progress.kept_bytes = kept_bytes
        it.site.update(SHARE, role=role)
        with it.keeper.old_data.until_writers_wait(SHARE) as scope:
            assert it.site.master.space_waits.expects_old_data_freed()
            await trio.lowlevel.checkpoint()
        assert scope.cancelled_caught == goes_on


async def test_a_round_has_the_dirty_data_while_no_writer_waits(tmp_path):
    async with mirrored(tmp_path) as it:
        (note,), handle = it.site.instants(SHARE), await with_dirty_data(it)
        new = await it.keeper.source._catch_up(SHARE, mock_connection(), LinkAnswer(instant=note))
        assert it.world.row(handle.inode).size_bytes == len(NEW)
        assert it.keeper.source.is_unchanged(SHARE, new.number)


@pytest.mark.parametrize(
    ("freed_bytes", "passed_s", "stays"), [(10**6, 0, True), (10**6, 31, False), (2000, 0, False)]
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
