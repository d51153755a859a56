"""A transfer of a real share, up to the link: when it rests, and how it reads."""

import math
import os
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio
import trio.testing

from tests.unit.node.space_world import STRIPE_BYTES, space_world
from wormfs.core.errors import BusyError, ChunksOfflineError, DataLossError, NoSpaceError, NotMasterError
from wormfs.core.events import FileWritten, MirrorSet, PeerSet
from wormfs.core.model.mirrors import Mirror, MirrorPeer, MirrorRole
from wormfs.core.model.retention import Lock, Mode
from wormfs.core.retention.rules import decide_set_hold
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.node.admin import mirrors as admin
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer, LinkMessage
from wormfs.rpc.v1.mirrors_pb2 import MirrorRequest
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamRecord
from wormfs.rpc.v1.types_pb2 import Caller
from wormfs.workers.mirroring import roles, target
from wormfs.workers.mirroring import source as module
from wormfs.workers.mirroring.keeper import MirrorKeeper
from wormfs.workers.mirroring.kept_locks import is_stricter
from wormfs.workers.mirroring.old_data import space_limit_bytes
from wormfs.workers.mirroring.sealed_copies import have_same_bytes
from wormfs.workers.mirroring.site import MirrorProgress

SHARE = 1


def mock_connection():
    return Mock(has_message=False, send=AsyncMock(), send_packed=AsyncMock(), answer=AsyncMock())


def records_sent(connection):
    messages = [LinkMessage.FromString(*call.args) for call in connection.send_packed.call_args_list]
    return [each for message in messages for each in message.records.records]


@asynccontextmanager
async def mirrored(folder, count=3, encrypted=False, **settings):
    async with space_world(folder) as world, trio.open_nursery() as nursery:
        machine, master = world.node.machine, world.node.master
        top = await world.share(await world.directory(b"top", **settings), encrypted=encrypted)
        await world.make_many(count, top, size_bytes=30_000)
        await world.closed()
        keeper = MirrorKeeper(machine, world.node.nodes, master, SnapshotKeeper(machine, master), (), "")
        keeper.is_ready.set()
        site = keeper.site
        site.client = lambda: nullcontext(world.other)
        site.log(PeerSet(MirrorPeer("peer", b"")), MirrorSet(Mirror(SHARE, "a", "peer", MirrorRole.SOURCE)))
        site.pace.rest_s = Mock(return_value=0)
        source, link, new = keeper.source, keeper.peers.links["peer"], await site.take(SHARE)

        async def send():
            connection = mock_connection()
            await source._send(SHARE, connection, None, new, LinkAnswer())
            records = records_sent(connection)
            assert [each.content.data for each in records if each.content.data] == list(world.files.values())
            return connection.send_packed.call_count

        yield SimpleNamespace(world=world, keeper=keeper, site=site, link=link, send=send, nursery=nursery)
        nursery.cancel_scope.cancel()


async def look(it):
    """One step of the keeper, which starts no round."""
    it.keeper.peers.follow, it.keeper._look_at_peer = AsyncMock(), Mock()
    it.site.nursery, it.site.progress[SHARE].is_running = it.nursery, True
    await it.keeper._look()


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


@pytest.mark.parametrize(("factor", "stays"), [(11, True), (9, False)])
async def test_a_full_source_does_not_resend_its_share_to_free_a_little(tmp_path, factor, stays):
    async with mirrored(tmp_path) as it:
        size_bytes = len(it.world.files[inode := next(iter(it.world.files))])
        await it.world.truncate(inode, 0)
        await it.world.closed()
        it.site.update(SHARE, keep_bytes=factor * size_bytes)
        it.site.log(MirrorSet(Mirror(SHARE + 1, "b", "peer", MirrorRole.TARGET)))  # it takes no part of that
        it.world.node.nodes.available_bytes = Mock(return_value=0)
        await it.keeper.old_data.enforce(SHARE, progress := it.site.progress[SHARE])
        assert (len(it.site.instants(SHARE)), progress.kept_bytes) == ((1, size_bytes) if stays else (0, 0))


def test_all_mirrors_of_a_full_source_together_keep_at_most_one_gibibyte():
    assert 100 * space_limit_bytes(1 << 40, 0, 100) <= 1 << 30 == space_limit_bytes(1 << 40, 0, 1)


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


@pytest.mark.parametrize(("part_of_limit", "ends"), [(0.4, False), (0.6, True), (2, True)])
@pytest.mark.parametrize("lag_s", [0, 70])
async def test_much_old_data_ends_a_rest_and_is_not_discarded(tmp_path, part_of_limit, ends, lag_s):
    async def send():
        await it.send()
        sent.set()

    async with mirrored(tmp_path) as it:
        progress, sent = it.site.progress[SHARE], trio.Event()
        size_bytes = len(it.world.files[inode := next(iter(it.world.files))])
        synced_ns = it.site.machine.now_ns() - lag_s * 10**9
        it.site.update(SHARE, keep_bytes=int(size_bytes / part_of_limit), synced_ns=synced_ns)
        it.site.pace.rest_s.return_value = 3600
        it.nursery.start_soon(send)
        with trio.fail_after(60):
            while progress.rested_s < 0:  # noqa: ASYNC110
                await trio.sleep(0.01)
            await it.world.write(inode, 0, it.world.files[inode])
            await it.world.closed()
            while not progress.kept_bytes:
                await look(it)
                await trio.sleep(0.01)
            assert (progress.kept_bytes, len(it.site.instants(SHARE))) == (size_bytes, 1)
            assert it.keeper.source._is_urgent(*it.site.instants(SHARE).values()) == ends
            if ends:
                await sent.wait()


@pytest.mark.parametrize(
    ("failing_s", "max_lag_s", "free_bytes", "stays"),
    [
        (-math.inf, 60, 10**9, True),  # it is only behind, as after a failover
        (50, 60, 10**9, True),
        (70, 60, 10**9, False),
        (290, 3600, 10**9, True),
        (310, 3600, 10**9, False),
        (-math.inf, 60, 5000, False),
    ],
)
@pytest.mark.parametrize("is_refused", [False, True])
async def test_old_data_beyond_keep_stays_unless_the_target_is_absent_or_space_is_short(
    tmp_path, failing_s, max_lag_s, free_bytes, stays, is_refused
):
    async with mirrored(tmp_path) as it:
        await it.world.truncate(next(iter(it.world.files)), 0)  # 15,000 to 30,000 bytes
        await it.world.closed()
        it.site.update(SHARE, keep_bytes=10_000, lag_limit_s=max_lag_s)
        it.world.node.nodes.available_bytes = Mock(return_value=free_bytes)
        progress = it.site.progress[SHARE]
        progress.absent_s, progress.is_transferring = trio.current_time() - failing_s, True
        await it.keeper.old_data.enforce(SHARE, progress)
        assert len(it.site.instants(SHARE)) == (free_bytes > 5000)
        progress.is_transferring, progress.refusals = is_refused, int(is_refused)
        await it.keeper.old_data.enforce(SHARE, progress)
        assert len(it.site.instants(SHARE)) == stays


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


def test_a_round_that_succeeds_ends_the_absence():
    progress = MirrorProgress(absent_s=1, too_much_s=1, refusals=1)
    progress.succeed()
    assert (progress.absent_s, progress.too_much_s, progress.refusals) == (math.inf, math.inf, 0)


async def test_each_server_of_a_rolling_reboot_gets_its_own_time(tmp_path):
    async with mirrored(tmp_path) as it:
        it.site.update(SHARE, keep_bytes=1000)
        progress = it.site.progress[SHARE]
        progress.kept_bytes, progress.too_much_s = 500, 1
        for free_bytes, too_much_s in (0, 1), (10**9, math.inf):
            it.world.node.nodes.available_bytes = Mock(return_value=free_bytes)
            it.keeper.old_data.claim_count(it.site.mirror(SHARE), is_resting=False)
            assert progress.too_much_s == too_much_s


async def test_the_free_space_is_computed_again_when_disks_come_or_go(tmp_path, monkeypatch):
    async with mirrored(tmp_path) as it:
        nodes = it.world.node.nodes
        nodes.available_bytes()
        monkeypatch.setattr("wormfs.master.nodes.available_bytes", Mock(return_value=77))
        nodes.touch()
        assert nodes.available_bytes() == 77


@pytest.mark.parametrize(("free_gib", "limit_gib"), [(0, 0.5), (2, 2), (4, 4), (6, 20), (104, 1000)])
def test_old_data_leaves_a_reserve_of_free_space(free_gib, limit_gib):
    assert space_limit_bytes(5 << 30, free_gib << 30, 1) == limit_gib * 2**30


async def test_old_data_is_counted_early_if_the_free_space_has_halved(tmp_path):
    async with mirrored(tmp_path) as it:
        limit, progress = it.keeper.old_data, it.site.progress[SHARE]
        it.world.node.nodes.available_bytes = free = Mock(return_value=1000)
        await limit.enforce(SHARE, progress)
        later_s = trio.current_time() + 3600
        for count_s, free_bytes, is_due in (
            (later_s, 501, False),
            (later_s, 499, True),
            (math.inf, 499, False),
            (0, 1000, True),
        ):
            progress.count_s, free.return_value = count_s, free_bytes
            assert limit.claim_count(it.site.mirror(SHARE), is_resting=False) == is_due
        assert not limit.claim_count(it.site.mirror(SHARE), is_resting=False)  # the last one still runs


@pytest.mark.parametrize(("survivor", "kept_bytes"), [(0, 7), (1, 0)])
async def test_old_data_that_is_freed_during_its_count_causes_no_resend(
    tmp_path, monkeypatch, survivor, kept_bytes
):
    async def count(_machine, _pacer, *numbers):
        if len(numbers) == 1:
            return 7
        await it.site.keep_only(SHARE, list(it.site.instants(SHARE).values())[survivor])
        return 1 << 60

    monkeypatch.setattr("wormfs.workers.mirroring.old_data.freed_bytes", count)
    async with mirrored(tmp_path) as it:
        await it.site.take(SHARE)
        it.site.update(SHARE, keep_bytes=1000)
        await it.keeper.old_data.enforce(SHARE, progress := it.site.progress[SHARE])
        assert (len(it.site.instants(SHARE)), progress.kept_bytes, progress.dropped) == (1, kept_bytes, "")


@pytest.mark.parametrize(("offline_s", "stays"), [(290, True), (310, False)])
async def test_the_free_space_during_a_reboot_causes_no_resend(tmp_path, offline_s, stays):
    async with mirrored(tmp_path) as it:
        await it.world.truncate(next(iter(it.world.files)), 0)  # 15,000 to 30,000 bytes
        await it.world.closed()
        nodes = it.world.node.nodes
        nodes.available_bytes = Mock(return_value=0)
        nodes.offline = lambda for_s=0: {1: 0} if offline_s >= for_s else {}
        await it.keeper.old_data.enforce(SHARE, progress := it.site.progress[SHARE])
        assert len(it.site.instants(SHARE)) == stays
        assert it.site.master.space_waits.expects_old_data_freed() != stays
        progress.too_much_s -= 310  # the disk has come and gone all the while
        await it.keeper.old_data.enforce(SHARE, progress)
        assert not it.site.instants(SHARE)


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


@pytest.mark.parametrize(("lag_s", "is_counted"), [(10, False), (70, True)])
async def test_old_data_is_counted_during_a_long_interval(tmp_path, lag_s, is_counted):
    async with mirrored(tmp_path) as it:
        it.site.update(SHARE, every_s=3600, synced_ns=it.site.machine.now_ns() - lag_s * 10**9)
        it.world.node.nodes.available_bytes = Mock(return_value=1 << 40)
        assert it.keeper.old_data.claim_count(it.site.mirror(SHARE), is_resting=False) == is_counted


@pytest.mark.parametrize(("took_s", "wakes"), [(0, False), (3600, True)])
async def test_a_round_that_outlasts_the_interval_is_followed_at_once(tmp_path, took_s, wakes):
    async with mirrored(tmp_path) as it:
        it.site.update(SHARE, every_s=600)
        it.keeper.source.round, it.site.worker.wake = AsyncMock(), Mock()
        (progress := it.site.progress[SHARE]).began_s = trio.current_time() - took_s
        await it.keeper._round(SHARE, progress)
        assert it.site.worker.wake.called == wakes


def test_a_lock_is_stricter_by_its_hold_date_or_mode():
    other = Lock(Mode.GOVERNANCE, 5)
    stricter = [Lock(legal_hold=True), Lock(Mode.GOVERNANCE, 6), Lock(Mode.COMPLIANCE, 4)]
    locks = [Lock(), other, Lock(Mode.GOVERNANCE, 4), *stricter]
    assert [each for each in locks if is_stricter(each, other)] == stricter


@pytest.mark.parametrize(("free_bytes", "is_due"), [(10**9, False), (20_000, True)])
async def test_old_data_that_nears_a_limit_begins_a_round_early(tmp_path, free_bytes, is_due):
    async with mirrored(tmp_path) as it:
        await it.world.truncate(next(iter(it.world.files)), 0)  # 15,000 to 30,000 bytes
        await it.world.closed()
        it.site.log(PeerSet(it.site.mirrors.peers["peer"]._replace(cluster_id="b")))
        it.site.update(SHARE, every_s=3600, keep_bytes=10**9, synced_ns=it.site.machine.now_ns())
        it.world.node.nodes.available_bytes = Mock(return_value=free_bytes)
        (progress := it.site.progress[SHARE]).began_s = trio.current_time()
        await it.keeper.old_data.enforce(SHARE, progress)
        due_s = it.keeper._due_s(it.site.mirror(SHARE), progress, is_equal=False)
        assert (due_s <= trio.current_time()) == is_due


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


async def test_a_running_transfer_shows_a_problem_as_an_earlier_one(tmp_path):
    async with mirrored(tmp_path) as it:
        progress = it.site.progress[SHARE]
        it.site.log(PeerSet(it.site.mirrors.peers["peer"]._replace(cluster_id="b")))
        progress.problem = "no link"
        for progress.is_transferring, shown in (False, ""), (True, "an earlier attempt failed: "):
            assert it.keeper.statuses(bool)[0].problem == shown + "no link"


@pytest.mark.parametrize(("keep_bytes", "waits"), [(1000, True), (10**9, False)])
async def test_a_writer_waits_for_much_old_data_to_be_freed(tmp_path, keep_bytes, waits):
    async with mirrored(tmp_path) as it:
        await it.world.truncate(next(iter(it.world.files)), 0)  # 15,000 to 30,000 bytes
        await it.world.closed()
        it.site.update(SHARE, keep_bytes=keep_bytes, synced_ns=it.site.machine.now_ns())
        limit, mirror = it.keeper.old_data, it.site.mirror(SHARE)
        for free_bytes, is_counted in (5 << 30, False), (3 << 30, True):
            it.world.node.nodes.available_bytes = Mock(return_value=free_bytes)
            assert limit.claim_count(mirror, is_resting=False) == is_counted
        await limit.enforce(SHARE, it.site.progress[SHARE])
        attempt = AsyncMock(side_effect=[NoSpaceError("full"), "placed"])
        with nullcontext() if waits else pytest.raises(NoSpaceError):
            assert await it.site.master.space_waits.for_disks(attempt, Caller()) == "placed"
