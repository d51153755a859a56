"""What the master does as etcd fills, and which entries go under the alarm. On virtual time."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from wormfs.core.errors import UnavailableError
from wormfs.etcd.space import EtcdSpace, MemberSpace
from wormfs.etcd.types import EtcdStatus
from wormfs.metadata.etcd_trim import WAIT_S, QuotaGuard, TrimLimits
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.node.replica.etcd_alarm import AlarmClearer
from wormfs.rpc.v1 import replication_pb2

MIB = 1 << 20
KEYS = EtcdKeys("test")


class Etcd:
    """Three members with a quota of 100 MiB; sizes are in MiB."""

    def __init__(self):
        self.used, self.files, self.alarmed = 1, dict.fromkeys("abc", 1), False
        self.calls, self.silent = [], []

    async def status(self, timeout_s):
        alarms = ("alarm:NOSPACE",) if self.alarmed else ()
        return [EtcdStatus(name, problem="no answer") for name in self.silent] + [
            EtcdStatus(name, db_size_bytes=size * MIB, db_size_in_use_bytes=self.used * MIB, alarms=alarms)
            for name, size in self.files.items()
        ]

    async def quota_bytes(self, endpoint):
        return 100 * MIB

    async def range(self, key):
        head = replication_pb2.LogHead(sequence=90).SerializeToString()
        return SimpleNamespace(kvs=[SimpleNamespace(value=head)])

    async def delete_range(self, key, range_end, timeout_s):
        self.calls.append((key, range_end))

    async def compact(self, revision, physical, timeout_s):
        self.calls.append("compact")

    async def defragment(self, endpoint, timeout_s):
        self.calls.append(f"begin {endpoint}")
        await trio.sleep(1)
        self.files[endpoint] = self.used
        self.calls.append(f"end {endpoint}")

    async def disarm_no_space(self):
        self.alarmed = False


class Master:
    def __init__(self):
        self.etcd, self.refusal = Etcd(), ""
        space = EtcdSpace(self.etcd)
        self.trimmer = SimpleNamespace(
            limits=TrimLimits(),
            log_bytes=0,
            trimmed_bytes=0,
            hurry=lambda: None,
            touch=trio.lowlevel.checkpoint,
        )
        self.guard = QuotaGuard(
            space,
            self.trimmer,
            refuse=lambda why: setattr(self, "refusal", why),
            clear_alarm=space.clear_alarm,
        )


async def test_an_alert_comes_before_the_refusal_and_both_end():
    master, seen = Master(), []
    for master.etcd.used in (54, 55, 74, 75, 70, 69, 54):
        await master.guard.look()
        seen.append("refused" if master.refusal else "alert" if master.guard.low else "")
    assert seen == ["", "alert", "alert", "refused", "refused", "alert", ""]


async def test_etcd_is_compacted_by_the_bytes_that_were_trimmed():
    master = Master()
    for master.trimmer.trimmed_bytes, count in ((9 * MIB, 0), (10 * MIB, 1), (11 * MIB, 1)):
        await master.guard.look()
        assert master.etcd.calls.count("compact") == count


async def test_writers_wait_for_the_trimmer_but_not_for_one_that_is_stuck(autojump_clock):
    master = Master()
    master.etcd.used, master.trimmer.log_bytes = 40, 40 * MIB
    await master.guard.look()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(master.guard.run)
        began_s = trio.current_time()
        await master.guard.admit(100)
        assert trio.current_time() - began_s < WAIT_S / 2
        await master.guard.admit(MIB)
        assert trio.current_time() - began_s >= WAIT_S
        await master.guard.admit(MIB)
        assert trio.current_time() - began_s < 2 * WAIT_S
        nursery.cancel_scope.cancel()


async def test_an_alarm_is_disarmed_after_one_member_at_a_time_was_defragmented(autojump_clock):
    master = Master()
    master.etcd.files, master.etcd.alarmed = {"a": 100, "b": 20, "c": 99}, True
    await master.guard.look()
    assert master.etcd.calls == ["compact", "begin a", "end a", "begin c", "end c"]
    assert (master.etcd.alarmed, master.refusal) == (False, "")


async def test_an_alarm_stays_while_other_keys_fill_the_quota(autojump_clock):
    master = Master()
    master.etcd.used, master.etcd.files, master.etcd.alarmed = 101, dict.fromkeys("abc", 101), True
    with pytest.raises(UnavailableError, match="raise --quota-backend-bytes"):
        await master.guard.look()
    assert master.etcd.alarmed
    assert "101" in master.refusal


@pytest.mark.parametrize(
    ("durable", "first_kept"),
    [((90, 0, 0), 1), ((90, 40, 0), 41), ((90, 90, 10), 90), ((90, 80, 70, 0, 0), 71)],
)
async def test_only_entries_that_a_majority_holds_are_deleted_and_never_the_last(durable, first_kept):
    class Clearer(AlarmClearer):
        async def _durable_sequences(self):
            return dict(zip("abcde", durable, strict=False))

    etcd = Etcd()
    await Clearer("a", None, etcd, KEYS).clear()
    assert etcd.calls[0] == (KEYS.log, KEYS.batch(first_kept))


async def refused_status(timeout_s):
    return [EtcdStatus("a", problem="etcdserver: permission denied")]


async def test_writers_are_not_slowed_down_for_ever_by_an_etcd_that_hides_its_size(autojump_clock):
    master = Master()
    master.etcd.status = refused_status
    async with trio.open_nursery() as nursery:
        nursery.start_soon(master.guard.run)
        await trio.sleep(60)
        with trio.fail_after(WAIT_S):
            for _ in range(10):
                await master.guard.admit(MIB)
        nursery.cancel_scope.cancel()


async def test_a_node_that_cannot_see_the_alarm_tries_to_take_a_role_again(autojump_clock):
    etcd = Etcd()
    etcd.status = refused_status
    with trio.fail_after(60):
        await AlarmClearer("a", None, etcd, KEYS).outlast()


async def test_a_forgotten_server_does_not_count_when_the_alarm_is_cleared(monkeypatch):
    async def peers_of(*_):
        return [replication_pb2.ReplicaRecord(name=name) for name in ("forgotten", "replaced")]

    monkeypatch.setattr("wormfs.node.replica.etcd_alarm.peers_of", peers_of)
    state = SimpleNamespace(cluster=SimpleNamespace(nodes=lambda: [SimpleNamespace(name="a")]))
    keeper = SimpleNamespace(is_lost=False, read=lambda question: question(state))
    replica = SimpleNamespace(durable_sequence=50, keeper=keeper)
    etcd = Etcd()
    await AlarmClearer("a", replica, etcd, KEYS).clear()
    assert etcd.calls[0] == (KEYS.log, KEYS.batch(51))


async def test_a_file_that_stays_mostly_free_is_shrunk_far_below_the_quota(autojump_clock):
    etcd = Etcd()
    etcd.quota_bytes = AsyncMock(return_value=4096 * MIB)
    etcd.files, etcd.used, space = {"a": 300, "b": 20, "c": 300}, 10, EtcdSpace(etcd)
    for etcd.used, pause_s in ((10, 50), (100, 50), (10, 50), (10, 50)):
        await space.defragment(await space.measure())
        await trio.sleep(pause_s)
    assert etcd.calls == []
    await space.defragment(await space.measure())
    assert etcd.files == {"a": 10, "b": 20, "c": 300}
    await trio.sleep(10)
    await space.defragment(await space.measure())
    assert etcd.files == {"a": 10, "b": 20, "c": 10}


async def test_no_member_is_paused_for_shrinking_while_another_one_is_away(autojump_clock):
    etcd = Etcd()
    etcd.quota_bytes = AsyncMock(return_value=4096 * MIB)
    etcd.files, etcd.used, space = {"a": 300, "b": 300}, 10, EtcdSpace(etcd)
    for etcd.silent in (["c"], ["c"], ["c"], []):
        await space.defragment(await space.measure())
        await trio.sleep(100)
    assert etcd.calls == []
    await space.defragment(await space.measure())
    assert etcd.files == {"a": 10, "b": 300}


def test_the_sizes_that_a_real_idle_member_reports_are_worth_shrinking():
    assert MemberSpace("a", 95 * MIB, 43 * MIB, 4096 * MIB, 1, alarmed=False).is_mostly_free
