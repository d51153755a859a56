"""A target's alert, its sealed files, and a source that becomes a target."""

import math
import os
from unittest.mock import AsyncMock, Mock

import pytest
import trio
import trio.testing

from tests.unit.node.space_world import STRIPE_BYTES, space_world
from tests.unit.workers.mirror_world import SHARE, mirrored
from wormfs.core.errors import ChunksOfflineError, DataLossError, NoSpaceError
from wormfs.core.model.mirrors import MirrorRole
from wormfs.core.model.retention import Lock, Mode
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamRecord
from wormfs.workers.mirroring import roles, target
from wormfs.workers.mirroring.kept_locks import is_stricter
from wormfs.workers.mirroring.sealed_copies import have_same_bytes


async def test_a_resend_does_not_wait_for_ever_for_the_disks_of_a_sealed_file(tmp_path, monkeypatch):
    async with space_world(tmp_path) as world:
        data = os.urandom(STRIPE_BYTES)
        old, new = await world.make(data), await world.make(data)
        await world.closed()
        assert await have_same_bytes(world.node.machine, world.other, old, world.row(new), waits=True)
        error = DataLossError("unreadable")
        error.__cause__ = ChunksOfflineError("two disks are offline")
        monkeypatch.setattr(world.other, "read", AsyncMock(side_effect=error))
        with pytest.raises(DataLossError):
            await have_same_bytes(world.node.machine, world.other, old, world.row(new), waits=True)
        assert not await have_same_bytes(world.node.machine, world.other, old, world.row(new), waits=False)


async def test_a_sealed_file_and_its_clone_are_not_read_to_compare_them(tmp_path, monkeypatch):
    async with space_world(tmp_path) as world:
        fs, machine, length = world.one, world.node.machine, 2 * STRIPE_BYTES
        old, new = await world.make(os.urandom(length)), await world.make(b"")
        source, copy = await fs.open(old, os.O_RDONLY), await fs.open(new, os.O_WRONLY)
        assert await fs.copy_range(source, 0, copy, 0, length) == length
        for each in source, copy:
            await fs.release(each)
        await world.closed()
        monkeypatch.setattr(world.other, "read", read := AsyncMock(side_effect=world.other.read))
        assert await have_same_bytes(machine, world.other, old, world.row(new), waits=True)
        read.assert_not_called()
        await world.write(new, 5, b"changed")
        await world.closed()
        assert not await have_same_bytes(machine, world.other, old, world.row(new), waits=True)


async def test_a_failback_that_is_tried_again_keeps_one_snapshot(tmp_path, monkeypatch):
    monkeypatch.setattr(roles, "demote", AsyncMock(side_effect=NoSpaceError("full")))
    async with mirrored(tmp_path) as it:
        it.site.keep_for_admin = keep = AsyncMock(wraps=it.site.keep_for_admin)
        for _ in range(2):
            with pytest.raises(NoSpaceError):
                await roles.give_way(it.site, it.keeper.settings, SHARE)
        assert keep.call_count == 1
        it.site.update(SHARE, role=MirrorRole.SOURCE)  # cancelled: users may write again
        keep.side_effect = NoSpaceError("full")
        with pytest.raises(NoSpaceError):
            await roles.give_way(it.site, it.keeper.settings, SHARE)
        assert (keep.call_count, it.site.progress[SHARE].kept_as) == (2, None)


def test_a_lock_is_stricter_by_its_hold_date_or_mode():
    other = Lock(Mode.GOVERNANCE, 5)
    stricter = [Lock(legal_hold=True), Lock(Mode.GOVERNANCE, 6), Lock(Mode.COMPLIANCE, 4)]
    locks = [Lock(), other, Lock(Mode.GOVERNANCE, 4), *stricter]
    assert [each for each in locks if is_stricter(each, other)] == stricter


@pytest.mark.parametrize(
    ("received_s", "change", "is_failing"), [(200, 5, True), (400, 0, True), (400, 5, False)]
)
async def test_a_long_transfer_that_advances_ends_the_alert_of_its_target(
    tmp_path, monkeypatch, received_s, change, is_failing
):
    async def follow_stream(_writer, _read, _start, note, _adopt):
        monkeypatch.setattr(target, "trio", Mock(current_time=lambda: trio.current_time() + received_s))
        await note((change, 0))

    monkeypatch.setattr(target, "follow_stream", follow_stream)
    async with mirrored(tmp_path) as it:
        (progress := it.site.progress[SHARE]).failing_s = trio.current_time()
        records = Mock(read=AsyncMock(return_value=StreamRecord()))
        receiver = target.MirrorTarget(it.site, it.keeper.settings)
        await receiver._follow(SHARE, Mock(), records, 0, may_repeat=False)
        assert (progress.failing_s < math.inf) == is_failing
