"""A node goes on with its work while a member is replaced, a disk is frozen, or a probe is late."""

import os
import threading
from contextlib import nullcontext
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from tests.support.waiting import until
from tests.unit.etcd.test_etcd_member import free_endpoints, settings
from wormfs.core.errors import DataLossError
from wormfs.etcd import links, notices, queries
from wormfs.etcd.member import replacement
from wormfs.etcd.queries import Syncs
from wormfs.metadata import upkeep
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.node import own_files, replica_role
from wormfs.node.replica.etcd_health import EtcdHealth
from wormfs.system import spares


@pytest.mark.parametrize("is_replaced", [True, False])
async def test_an_error_is_forgiven_while_a_member_is_replaced(monkeypatch, autojump_clock, is_replaced):
    role = replica_role.ReplicaRole(MagicMock())
    role._own = AsyncMock()
    notice = replacement._NOTICE if is_replaced else links.LOSES_LARGE
    monkeypatch.setattr(notices, "read", AsyncMock(return_value={"other": notice}))
    monkeypatch.setattr(replica_role, "diverged", AsyncMock(return_value=set()))
    monkeypatch.setattr(replica_role, "refuse_other_history", AsyncMock(side_effect=DataLossError("wrong")))
    with (
        trio.move_on_after(1),
        nullcontext() if is_replaced else pytest.RaisesGroup(DataLossError, allow_unwrapped=True),
    ):
        await role._take_turns(MagicMock())


async def test_a_frozen_disk_holds_up_neither_the_scrub_nor_other_spares(tmp_path, monkeypatch):
    thawed, entered, keeper = threading.Event(), [], AsyncMock(copy_disks=list)

    def keep(path):
        entered.append(path.parent.name)
        if path.parent.name == "frozen":
            thawed.wait()

    monkeypatch.setattr(spares, "keep", keep)
    monkeypatch.setattr(upkeep, "scrub", keeper.scrub)
    monkeypatch.setattr(own_files, "KEEP_S", 0.1)
    monkeypatch.setattr(own_files, "_outside_disks", lambda _: ())
    disks = [MagicMock(path=tmp_path / name, spins=False) for name in ("frozen", "sound")]
    files = own_files.OwnFiles(MagicMock(), disks)
    files.add_replica(lambda: keeper)
    try:
        with trio.fail_after(10):
            for _ in range(3):
                await files._scrub(None, None, None)
        await until(lambda: {"frozen", "sound"} <= set(entered), "both disks are visited")
        assert (keeper.scrub.await_count, entered.count("frozen")) == (3, 1)
    finally:
        thawed.set()


async def test_a_spinning_disk_has_only_its_changed_files_read_at_once(tmp_path, monkeypatch):
    read, keep = [], spares.keep
    monkeypatch.setattr(spares, "keep", lambda path: keep(path) or read.append(path.name))
    monkeypatch.setattr(own_files, "_SPINNING_ROUNDS", 4)
    monkeypatch.setattr(own_files, "_outside_disks", lambda _: ())
    files, counts = own_files.OwnFiles(MagicMock(), [MagicMock(path=tmp_path, spins=True)]), []
    for step in range(5):
        if step == 1:
            (tmp_path / "wormfs-health.json").write_text("{}")
        elif step == 4:
            (tmp_path / "wormfs-health.json").unlink()
        await files._keep_spares()
        counts.append(len(read))
    assert (counts, read[0], os.listdir(tmp_path)) == ([0, 1, 1, 4, 5], "wormfs-health.json", [])


async def test_the_master_resigns_only_after_two_lost_probes_in_a_row(tmp_path, monkeypatch):
    health = EtcdHealth(settings(tmp_path, free_endpoints(3), 0), MagicMock(), EtcdKeys("test"), None)
    health.mastership = MagicMock(ended="")
    monkeypatch.setattr(links, "packet_bytes", AsyncMock(return_value=1500))
    monkeypatch.setattr(links.LinkProbe, "_prepare", AsyncMock())
    monkeypatch.setattr(links.LinkProbe, "small", AsyncMock())
    for outcome in ("LOST", "PASSED", "LOST", "LOST"):
        health.mastership.end.assert_not_called()
        monkeypatch.setattr(links, "race", AsyncMock(return_value=links.ProbeOutcome[outcome]))
        for link in health._links:
            await health._probe(link)
    health.mastership.end.assert_called_once()


@pytest.mark.parametrize(("sound_s", "joins_s"), [(18, 18 + links.RECOVERY_S), (40, 13 + 15)])
async def test_a_server_that_loses_large_packets_joins_the_next_master_late(
    tmp_path, monkeypatch, autojump_clock, sound_s, joins_s
):
    async def read_large(_):
        await trio.sleep(60 if 10 < trio.current_time() < sound_s else 0.002)

    async def join(_):
        joined_s.append(trio.current_time())

    role, joined_s = replica_role.ReplicaRole(MagicMock()), []
    health = EtcdHealth(settings(tmp_path, free_endpoints(3), 0), MagicMock(), EtcdKeys("test"), None)
    role._own, role._nursery = AsyncMock(health=health), None
    monkeypatch.setattr(health, "_sample", AsyncMock())
    monkeypatch.setattr(links, "packet_bytes", AsyncMock(return_value=1500))
    monkeypatch.setattr(links.LinkProbe, "_prepare", AsyncMock())
    monkeypatch.setattr(links.LinkProbe, "small", AsyncMock())
    monkeypatch.setattr(links.LinkProbe, "_read_large", read_large)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(health.run)
        for at_s in (5, 13, 50):
            await trio.sleep_until(at_s)
            await role._belong(AsyncMock(join=join), AsyncMock())
        nursery.cancel_scope.cancel()
    assert joined_s == [5, pytest.approx(joins_s, abs=1.5), 50]


@pytest.mark.parametrize("fault_s", [10.0, 10.15, 10.3, 10.45, 10.6])
async def test_links_are_probed_in_turns_and_all_at_once_when_one_is_late(
    tmp_path, monkeypatch, autojump_clock, fault_s
):
    async def read_large(link):
        probed.append((trio.current_time(), link.endpoint))
        await trio.sleep(0.002 if trio.current_time() < fault_s else 60)

    probed, ended_s = [], []
    health = EtcdHealth(settings(tmp_path, free_endpoints(3), 0), MagicMock(), EtcdKeys("test"), None)
    health.mastership = MagicMock(ended="", end=lambda *_, **__: ended_s.append(trio.current_time()))
    monkeypatch.setattr(health, "_sample", AsyncMock())
    monkeypatch.setattr(links, "packet_bytes", AsyncMock(return_value=1500))
    monkeypatch.setattr(links.LinkProbe, "_prepare", AsyncMock())
    monkeypatch.setattr(links.LinkProbe, "small", AsyncMock())
    monkeypatch.setattr(links.LinkProbe, "_read_large", read_large)
    with trio.move_on_at(15):
        await health.run()
    calm = [endpoint for at_s, endpoint in probed if 1.1 < at_s < 9.1]
    assert (len(calm), len(set(calm[::2])), len(set(calm))) == (8 / links.PROBE_S, 1, 2)
    assert ended_s[0] - fault_s < links.PROBE_S + 1.35  # two races of 0.6 s, and the first sign of lateness


@pytest.mark.parametrize("follows", [True, False])
async def test_a_follower_leaves_the_sampling_of_etcd_s_disks_to_the_master(tmp_path, follows):
    client = MagicMock(syncs=AsyncMock(return_value={}))
    health = EtcdHealth(settings(tmp_path, free_endpoints(3), 0), client, EtcdKeys("test"), None)
    health.follows = follows
    health._be_alert(2.0)
    await health._sample()
    assert client.syncs.await_count == (0 if follows else 1)


@pytest.mark.parametrize(
    ("answers_s", "pause_s"), [((0.02, 0.02, 1.9), 0.3), ((0.5, 1.0, 1.0), 2.0), ((1.9,), 5.0), ((), 5.0)]
)
async def test_samples_leave_an_overloaded_etcd_time_to_recover(
    tmp_path, monkeypatch, autojump_clock, answers_s, pause_s
):
    async def syncs():
        sampled_s.append(trio.current_time())
        health._be_alert(2.0)
        return {f"member-{at}": Syncs(1, 0.0, took_s=took_s) for at, took_s in enumerate(answers_s)}

    sampled_s = []
    health = EtcdHealth(settings(tmp_path, free_endpoints(3), 0), MagicMock(syncs=syncs), EtcdKeys("t"), None)
    health.mastership = MagicMock()
    monkeypatch.setattr(links, "packet_bytes", AsyncMock(return_value=0))
    with trio.move_on_at(40):
        await health.run()
    assert sampled_s[-1] - sampled_s[-2] == pytest.approx(pause_s)


async def test_a_sample_says_how_long_its_member_took(monkeypatch, autojump_clock):
    async def get(*_):
        await trio.sleep(0.5)
        return b"\netcd_disk_wal_fsync_duration_seconds_count 7\n"

    monkeypatch.setattr(queries, "_get", get)
    assert await queries.syncs("member", None, timeout_s=2) == Syncs(7, 0.0, False, 0.5)
