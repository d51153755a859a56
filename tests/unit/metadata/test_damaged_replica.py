"""With etcd, a replica applies nothing that is damaged, and gets from others what it cannot repair."""

import errno
import shutil
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.unit.metadata.test_damaged_files import NAME, failing, flip_name
from tests.unit.metadata.test_etcd_log import client, keys, make, members, nodes  # noqa: F401
from wormfs.core.errors import NotMasterError, UnavailableError
from wormfs.etcd.types import prefix_end, put
from wormfs.metadata import keeper as keeper_module
from wormfs.metadata import upkeep
from wormfs.metadata.log import recovery
from wormfs.metadata.log.disks import checkpoint_path, state_path
from wormfs.metadata.log.etcd_keys import DamagedBatchError, pack_batch, read_batch
from wormfs.metadata.log.port import LogRecord
from wormfs.metadata.page_checksums import wal_path
from wormfs.metadata.replica import Replica, TrimmedError
from wormfs.node.offline.recovery import begin_anew
from wormfs.rpc.v1.replication_pb2 import LogBatch
from wormfs.settings.node import ClusterConfig, NodeConfig

pytestmark = pytest.mark.process


@pytest.fixture
async def pair(nodes):  # noqa: F811
    """A replica with a file and a checkpoint, and an empty one."""
    async with nodes[0].leading() as machine:
        make(machine, NAME.decode())
        await machine.keeper.checkpointer.store()
    return nodes[:2]


def checkpoint_of(node):
    return checkpoint_path(node.disks[0], node.replica.log.checkpoint.sequence)


def damage_state(node):
    node.replica.keeper.state.connection.execute("PRAGMA shrink_memory")
    flip_name(wal_path(state_path(node.disks[0])))


def test_every_flip_and_cut_of_a_batch_is_noticed():
    value = pack_batch([LogRecord(7, b"one"), LogRecord(8, b"two")])
    older = LogBatch(first_sequence=7, entries=[b"one", b"two"])
    assert read_batch(value).entries == read_batch(older.SerializeToString()).entries == older.entries
    for bit in range(8 * len(value)):
        for damaged in ((int.from_bytes(value) ^ 1 << bit).to_bytes(len(value)), value[: bit // 8]):
            with pytest.raises(DamagedBatchError):
                read_batch(damaged)


async def test_a_batch_that_one_member_has_damaged_is_read_from_another(pair, monkeypatch):
    one, two = pair
    sound_range = two.client.range

    async def damaged_range(*arguments, **options):
        page = await sound_range(*arguments, **options)
        return replace(page, kvs=[replace(kv, value=kv.value.replace(NAME, NAME.title())) for kv in page.kvs])

    monkeypatch.setattr(two.client, "range", damaged_range)
    await two.catch_up()
    assert (two.names(), two.digest()) == ([NAME], one.digest())


async def test_a_batch_that_all_members_have_damaged_is_never_applied(pair):
    _, two = pair
    for kv in (await two.client.range(two.keys.log, prefix_end(two.keys.log))).kvs:
        await two.client.txn([], [put(kv.key, kv.value.replace(NAME, NAME.title()))])
    with pytest.raises(TrimmedError, match="damaged in etcd"):
        await two.catch_up()


async def test_a_master_with_a_damaged_state_steps_down(pair):
    one, _ = pair
    async with one.leading() as machine:
        await machine.keeper.commit_when_settled()
        damage_state(one)
        with pytest.raises(UnavailableError, match="damaged"):
            one.names()
        with pytest.raises(NotMasterError):
            await machine.log.confirm()
    await upkeep.care(one.replica.keeper)
    assert one.names() == [NAME]


async def test_further_scrubs_do_not_put_off_the_repair_of_a_master(pair, monkeypatch):
    one, _ = pair
    now_s = time.monotonic()
    monkeypatch.setattr(keeper_module, "time", SimpleNamespace(monotonic=lambda: now_s))
    async with one.leading() as machine:
        await machine.keeper.commit_when_settled()
        damage_state(one)
        for _ in range(2):
            await upkeep.scrub(machine.keeper)
            assert machine.keeper.is_about_to_step_down
            now_s += 0.6 * keeper_module.REPORT_S
        await upkeep.scrub(machine.keeper)
        with pytest.raises(UnavailableError, match="damaged"):
            await upkeep.care(machine.keeper)
    await upkeep.care(one.replica.keeper)
    assert (one.names(), one.replica.keeper.is_about_to_step_down) == ([NAME], False)


@pytest.mark.parametrize("moment", ["running", "stopped"])
async def test_a_replica_without_a_sound_state_or_checkpoint_gets_them_from_others(pair, moment):
    one, two = pair
    two.replica.close()
    two.replica = Replica.open(two.disks, has_peers=True)
    await two.catch_up()
    await two.replica.keeper.checkpointer.store()
    flip_name(checkpoint_of(two))
    damage_state(two)
    if moment == "stopped":
        two.replica.close()
        two.replica = Replica.open(two.disks, has_peers=True)
        assert list(two.disks[0].glob("metadata/damaged/*.snapshot"))
    else:
        with pytest.raises(UnavailableError):
            two.names()
        with pytest.raises(TrimmedError):
            await two.catch_up()
        await two.replica.install(shutil.copy(checkpoint_of(one), two.replica.incoming()))
    await two.catch_up()
    assert (two.names(), two.digest()) == ([NAME], one.digest())
    assert not (two.disks[0] / "metadata" / "damaged").exists()


async def test_a_replica_on_a_full_disk_keeps_its_damaged_files_until_there_is_space(pair, monkeypatch):
    _, two = pair
    await two.catch_up()
    await two.replica.keeper.checkpointer.store()
    checkpoint = checkpoint_of(two)
    flip_name(checkpoint)
    damage_state(two)
    two.replica.close()
    before = checkpoint.read_bytes()
    with monkeypatch.context() as patch:
        patch.setattr(recovery, "set_aside", failing(errno.ENOSPC))
        patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=len(before) - 1))
        with pytest.raises(recovery.RepairNeedsSpaceError, match=f"free .*iB on {two.disks[0]}"):
            Replica.open(two.disks, has_peers=True)
        assert not recovery.has_space_for_repair(two.disks)
    assert (checkpoint.read_bytes(), recovery.has_space_for_repair(two.disks)) == (before, True)
    two.replica = Replica.open(two.disks, has_peers=True)
    await two.catch_up()
    assert two.names() == [NAME]


async def test_a_recovery_reports_all_entries_behind_a_damaged_batch_as_lost(pair):
    one, two = pair
    await two.catch_up()
    async with one.leading() as machine:
        for name in ("damaged", "second", "third"):
            make(machine, name)
            await machine.log.confirm()
    for kv in (await two.client.range(two.keys.log, prefix_end(two.keys.log))).kvs:
        await two.client.txn([], [put(kv.key, kv.value.replace(b"damaged", b"Damaged"))])
    two.replica.close()
    cluster = ClusterConfig(name=two.keys.cluster_name)
    config = NodeConfig(disks=tuple(two.disks), home=None, name=two.name, cluster=cluster)
    recovered = await begin_anew(config, two.disks, two.client)
    assert recovered.lacking == one.replica.sequence >= recovered.sequence + 3


async def test_a_replica_recovers_alone_from_a_transient_read_error(pair, monkeypatch):
    one, two = pair
    await two.catch_up()
    keeper = two.replica.keeper
    keeper.has_peers = True
    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_bytes", failing(errno.EIO))
        with pytest.raises(UnavailableError):
            keeper.rebuild_state("test")
    assert keeper.needs_peer  # the error may last
    keeper._rebuild_pause.end()
    await upkeep.care(keeper)
    await two.catch_up()
    assert two.names() == [NAME]
    await two.replica.install(shutil.copy(checkpoint_of(one), two.replica.incoming()))  # it was on its way
    assert two.names() == [NAME]
