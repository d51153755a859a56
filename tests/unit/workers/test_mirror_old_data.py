"""The limit of the old data that a source keeps for its target."""

import math
from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock, patch

import pytest
import trio
import trio.testing

from tests.unit.workers.mirror_world import SHARE, look, mirrored, mock_connection
from wormfs.core.errors import NoSpaceError
from wormfs.core.events import MirrorSet, PeerSet
from wormfs.core.model.mirrors import Mirror, MirrorRole
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer
from wormfs.rpc.v1.types_pb2 import Caller
from wormfs.workers.mirroring.old_data import space_limit_bytes
from wormfs.workers.mirroring.site import MirrorProgress


async def count_for_writer(it):
    """Refuse a writer, and make the count that it then waits for."""
    with patch("wormfs.workers.mirroring.old_data.SETTLE_S", 0):
        assert it.site.master.space_waits.expects_old_data_freed()
    await it.keeper.old_data.enforce(SHARE, progress := it.site.progress[SHARE])
    return progress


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
        progress = await count_for_writer(it)
        assert len(it.site.instants(SHARE)) == stays
        assert it.site.master.space_waits.expects_old_data_freed() != stays
        if stays:
            progress.is_transferring = True
            await it.keeper.old_data.enforce(SHARE, progress)
            assert it.site.master.space_waits.expects_old_data_freed()
        progress.too_much_s -= 310  # the disk has come and gone all the while
        await it.keeper.old_data.enforce(SHARE, progress)
        assert not it.site.instants(SHARE)


@pytest.mark.parametrize(("lag_s", "is_counted"), [(10, False), (70, True)])
async def test_old_data_is_counted_during_a_long_interval(tmp_path, lag_s, is_counted):
    async with mirrored(tmp_path) as it:
        it.site.update(SHARE, every_s=3600, synced_ns=it.site.machine.now_ns() - lag_s * 10**9)
        it.world.node.nodes.available_bytes = Mock(return_value=1 << 40)
        assert it.keeper.old_data.claim_count(it.site.mirror(SHARE), is_resting=False) == is_counted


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


async def test_old_data_is_counted_whenever_space_is_low(tmp_path):
    async with mirrored(tmp_path) as it:
        it.site.update(SHARE, synced_ns=it.site.machine.now_ns())
        for free_bytes, is_counted in (5 << 30, False), (3 << 30, True):
            it.world.node.nodes.available_bytes = Mock(return_value=free_bytes)
            assert it.keeper.old_data.claim_count(it.site.mirror(SHARE), is_resting=False) == is_counted


@pytest.mark.parametrize(("keep_bytes", "waits"), [(1000, True), (10**9, False)])
async def test_a_writer_waits_for_much_old_data_to_be_freed(tmp_path, keep_bytes, waits):
    async with mirrored(tmp_path) as it:
        await it.world.truncate(next(iter(it.world.files)), 0)  # 15,000 to 30,000 bytes
        await it.world.closed()
        it.site.update(SHARE, keep_bytes=keep_bytes, synced_ns=it.site.machine.now_ns())
        it.world.node.nodes.available_bytes = Mock(return_value=0)
        await count_for_writer(it)
        attempt = AsyncMock(side_effect=[NoSpaceError("full"), "placed"])
        with nullcontext() if waits else pytest.raises(NoSpaceError):
            assert await it.site.master.space_waits.for_disks(attempt, Caller()) == "placed"


@pytest.mark.parametrize(
    ("is_changed", "keep_bytes", "waits"), [(True, 1000, True), (True, 10**9, False), (False, 1000, False)]
)
async def test_a_writer_that_fills_the_source_between_two_counts_waits_for_the_next(
    tmp_path, monkeypatch, is_changed, keep_bytes, waits
):
    monkeypatch.setattr("wormfs.workers.mirroring.old_data.SETTLE_S", 0.05)
    async with mirrored(tmp_path) as it:
        progress, expects = it.site.progress[SHARE], it.site.master.space_waits.expects_old_data_freed
        it.site.update(SHARE, keep_bytes=keep_bytes, synced_ns=it.site.machine.now_ns())
        it.world.node.nodes.available_bytes = Mock(return_value=0)
        it.keeper.source.is_unchanged = Mock(return_value=not is_changed)
        await it.keeper.old_data.enforce(SHARE, progress)  # before the writer's commit
        progress.count_s = trio.current_time() + 3600
        if is_changed:
            await it.world.truncate(next(iter(it.world.files)), 0)  # 15,000 to 30,000 bytes
            await it.world.closed()
        assert expects()
        with trio.fail_after(60):
            while expects() and not progress.kept_bytes:
                await look(it)
                await trio.sleep(0.01)
        assert (expects(), progress.kept_bytes > 0) == (waits, is_changed)


@pytest.mark.parametrize("count_s", [10, 40])
async def test_writers_cannot_make_slow_counts_run_all_the_time(tmp_path, monkeypatch, count_s):
    async def count(*_):
        it.site.progress[SHARE].count_s = math.inf  # as `claim_count` leaves it
        clock.return_value += count_s
        assert it.site.master.space_waits.expects_old_data_freed()
        return 0

    monkeypatch.setattr("wormfs.workers.mirroring.old_data.freed_bytes", count)
    async with mirrored(tmp_path) as it:
        it.world.node.nodes.available_bytes = Mock(return_value=0)
        clock = Mock(return_value=trio.current_time())
        monkeypatch.setattr("wormfs.workers.mirroring.old_data.trio", Mock(current_time=clock))
        await count_for_writer(it)
        for passed_s, waits in (19 * count_s, False), (2 * count_s, True):
            clock.return_value += passed_s
            assert it.site.master.space_waits.expects_old_data_freed() == waits


@pytest.mark.parametrize(("keep_bytes", "waits"), [(1000, True), (10**9, False)])
async def test_a_writer_waits_for_the_old_data_that_the_end_of_a_transfer_frees(tmp_path, keep_bytes, waits):
    async with mirrored(tmp_path) as it:
        (since,) = it.site.instants(SHARE)
        await it.world.truncate(next(iter(it.world.files)), 0)  # 15,000 to 30,000 bytes
        await it.world.closed()
        it.site.update(SHARE, keep_bytes=keep_bytes)
        it.world.node.nodes.available_bytes = Mock(return_value=0)
        await it.keeper.source._catch_up(SHARE, mock_connection(), LinkAnswer(instant=since))
        assert (await count_for_writer(it)).kept_bytes == 0
        assert it.site.master.space_waits.expects_old_data_freed() == waits


async def test_a_writer_waits_on_if_a_transfer_ends_during_its_count(tmp_path, monkeypatch):
    async def count(*_):
        await it.site.keep_only(SHARE, new)
        return 0

    monkeypatch.setattr("wormfs.workers.mirroring.old_data.freed_bytes", count)
    async with mirrored(tmp_path) as it:
        new = await it.site.take(SHARE)
        it.world.node.nodes.available_bytes = Mock(return_value=0)
        progress, expects = await count_for_writer(it), it.site.master.space_waits.expects_old_data_freed
        assert expects()  # the new snapshot may hold old data, too
        assert it.keeper.old_data.claim_count(it.site.mirror(SHARE), is_resting=False)
        await it.keeper.old_data.enforce(SHARE, progress)
        assert not expects()


async def test_a_count_at_the_end_of_a_transfer_causes_no_resend(tmp_path, monkeypatch):
    async def count(_machine, _pacer, *numbers):
        if len(numbers) == 1:  # the count of what the transfer frees, which the regular one overtakes
            await it.keeper.old_data.enforce(SHARE, progress)
        return 1 << 60

    monkeypatch.setattr("wormfs.workers.mirroring.old_data.freed_bytes", count)
    async with mirrored(tmp_path) as it:
        (since,), progress = it.site.instants(SHARE), it.site.progress[SHARE]
        progress.problem = "the link was down"
        it.world.node.nodes.available_bytes = Mock(return_value=0)
        new = await it.keeper.source._catch_up(SHARE, mock_connection(), LinkAnswer(instant=since))
        assert (list(it.site.instants(SHARE).values()), progress.dropped) == ([new], "")
