"""A transfer of a real share, up to the link: when it begins and rests, how it reads, and its status."""

import math
import os
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio
import trio.testing

from tests.unit.node.space_world import STRIPE_BYTES
from tests.unit.workers.mirror_world import SHARE, look, mirrored
from wormfs.core.errors import BusyError, DataLossError, NotMasterError
from wormfs.core.events import FileWritten, PeerSet
from wormfs.core.model.mirrors import MirrorRole
from wormfs.core.retention.rules import decide_set_hold
from wormfs.node.admin import mirrors as admin
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer
from wormfs.rpc.v1.mirrors_pb2 import MirrorRequest
from wormfs.workers.mirroring import source as module


async def test_a_transfer_rests_while_it_compares_and_before_each_message(tmp_path, monkeypatch):
    monkeypatch.setattr("wormfs.master.pacer.WORK_S", 0)
    async with mirrored(tmp_path, 20) as it:
        it.site.machine.log.confirm = AsyncMock()
        messages = await it.send()
        it.site.machine.log.confirm.assert_not_called()
        assert messages > 1
        assert it.site.pace.rest_s.call_count == messages + 20 + 2  # the top directory comes twice


async def test_a_lock_is_durable_before_it_is_sent(tmp_path):
    async with mirrored(tmp_path) as it:
        machine, inode = it.site.machine, next(iter(it.world.files))
        machine.change(lambda view: decide_set_hold(view, machine.next_place(), inode=inode, on=True))
        new, connection = await it.site.take(SHARE), AsyncMock()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(machine.log, "wait_durable", AsyncMock(side_effect=NotMasterError("deposed")))
            with pytest.raises(NotMasterError):
                await it.keeper.source._send(SHARE, connection, None, new, LinkAnswer())
        connection.send.assert_not_called()


@pytest.mark.parametrize("reason", ["an old first copy", "a refused switch", "a request waits"])
async def test_an_urgent_transfer_does_not_rest(tmp_path, reason):
    async def request(link):
        async with link.lane():
            pass

    async with mirrored(tmp_path) as it:
        if reason == "an old first copy":
            later_ns = it.site.machine.now_ns() + 200 * 10**9
            it.site.machine._clock = lambda: later_ns
        elif reason == "a refused switch":
            cluster = SimpleNamespace(machine=it.site.machine, master=it.site.master, mirrors=it.keeper)
            with pytest.raises(BusyError, match="too far behind"):
                await admin.switch(cluster, None, MirrorRequest(share=it.site.share(SHARE).name))
        else:
            it.link.connections.add(Mock())
            it.nursery.start_soon(request, it.link)
            await trio.testing.wait_all_tasks_blocked()
        await it.send()
        it.site.pace.rest_s.assert_not_called()


async def test_a_switch_ends_a_rest(tmp_path):
    async def switch():
        while not it.site.pace.rest_s.called:  # noqa: ASYNC110
            await trio.sleep(0.01)
        it.site.update(SHARE, role=MirrorRole.FREEZING)

    async with mirrored(tmp_path) as it:
        it.site.pace.rest_s.return_value = 3600
        it.nursery.start_soon(switch)
        with trio.fail_after(60):
            await it.send()
        it.site.pace.rest_s.assert_called_once()


@pytest.mark.parametrize(
    ("sent_s", "is_absent", "is_failing"), [(20, True, True), (200, False, True), (400, False, False)]
)
async def test_a_long_transfer_ends_an_absence_and_later_the_alert(
    tmp_path, monkeypatch, sent_s, is_absent, is_failing
):
    async def pace(*_):
        later = Mock(wraps=trio, current_time=lambda: trio.current_time() + sent_s)
        monkeypatch.setattr(module, "trio", later)

    async with mirrored(tmp_path) as it:
        with pytest.raises(BusyError), it.site.noting(SHARE):
            raise BusyError("no link")
        it.link.pace = pace
        await it.send()
        progress = it.site.progress[SHARE]
        assert (progress.absent_s < math.inf) == is_absent
        assert (progress.failing_s < math.inf) == bool(progress.problem) == is_failing


async def test_the_pace_gets_the_bytes_of_large_writes_only(tmp_path):
    async with mirrored(tmp_path) as it:
        it.site.pace.sample = Mock()
        inode = await it.world.make(os.urandom(3 * STRIPE_BYTES))
        await it.world.closed()
        pack = it.site.machine.read(lambda state: state.content.stripe(inode, 0))
        it.site.machine._sequencer._count_written([FileWritten(inode, (pack,), (), 1, 0, patches=(Mock(),))])
        await look(it)
        assert it.site.pace.sample.call_args.args[1].written_bytes == 3 * STRIPE_BYTES


async def test_what_a_target_receives_is_not_written_by_users(tmp_path, monkeypatch):
    monkeypatch.setattr("wormfs.metadata.machine.sequencer.is_following", lambda _, share: share == SHARE)
    async with mirrored(tmp_path) as it:
        await it.world.write(next(iter(it.world.files)), 0, os.urandom(3 * STRIPE_BYTES))
        await it.world.closed()
        assert it.site.machine.written_bytes == 0


async def test_a_short_file_is_opened_if_its_map_is_out_of_date(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "read_by_map", failing := AsyncMock(side_effect=DataLossError("moved")))
    async with mirrored(tmp_path) as it:
        await it.send()
        assert failing.call_count == 3


@pytest.mark.parametrize(
    ("role", "is_equal", "idle_s", "lag_s"),
    [
        (MirrorRole.SOURCE, True, 3600, 0),
        (MirrorRole.SOURCE, True, 100, 100),
        (MirrorRole.SOURCE, False, 100, 0),
        (MirrorRole.TARGET, False, 3600, 0),
        (MirrorRole.TARGET, False, 100, 100),
    ],
)
async def test_the_next_master_counts_little_idle_time_as_lag(tmp_path, role, is_equal, idle_s, lag_s):
    async with mirrored(tmp_path) as it:
        now_ns = it.site.progress[SHARE].equal_ns = it.site.machine.now_ns()
        it.site.update(SHARE, role=role, synced_ns=now_ns - idle_s * 10**9)
        it.keeper.source.is_unchanged = Mock(return_value=is_equal)
        await look(it)
        it.site.progress.clear()
        assert it.site.lag_s(it.site.mirror(SHARE)) == pytest.approx(lag_s, abs=45)


@pytest.mark.parametrize(("took_s", "wakes"), [(0, False), (3600, True)])
async def test_a_round_that_outlasts_the_interval_is_followed_at_once(tmp_path, took_s, wakes):
    async with mirrored(tmp_path) as it:
        it.site.update(SHARE, every_s=600)
        it.keeper.source.round, it.site.worker.wake = AsyncMock(), Mock()
        (progress := it.site.progress[SHARE]).began_s = trio.current_time() - took_s
        await it.keeper._round(SHARE, progress)
        assert it.site.worker.wake.called == wakes


async def test_a_running_transfer_shows_a_problem_as_an_earlier_one(tmp_path):
    async with mirrored(tmp_path) as it:
        progress = it.site.progress[SHARE]
        it.site.log(PeerSet(it.site.mirrors.peers["peer"]._replace(cluster_id="b")))
        progress.problem = "no link"
        for progress.is_transferring, shown in (False, ""), (True, "an earlier attempt failed: "):
            assert it.keeper.statuses(bool)[0].problem == shown + "no link"
