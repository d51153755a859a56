"""Disks that hang or fail while a node starts, and what it does when they come."""

import errno
import os
import threading
from contextlib import closing
from dataclasses import replace

import pytest
import trio

from tests.support.waiting import until
from tests.unit.node.test_disks import config_of, number, opened
from wormfs.core.errors import DiskError, InvalidError, NotFoundError, UnavailableError
from wormfs.core.types import ChunkKey
from wormfs.metadata.log import pointers
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.node.chunks import disk_calls
from wormfs.node.chunks import disks as disks_module
from wormfs.node.chunks.disks import NodeDisks
from wormfs.node.registration import NodeRegistration, NodeReport
from wormfs.rpc import methods as m
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2
from wormfs.store.chunk_store import ChunkStore
from wormfs.store.disk import Disk

pytestmark = pytest.mark.timeout(60)


@pytest.fixture
def config(tmp_path):
    """Three disks of cluster c1, of which the node has no records."""
    made = config_of(tmp_path, 3, mounted_disks=False)
    disks = [Disk.open(path) for path in made.disks]
    number(disks, "c1")
    for disk in disks:
        disk.close()
    return made


def freeze(monkeypatch, path):
    """Opening this disk takes until the event is set."""
    thawed, real = threading.Event(), Disk.open

    def frozen(opened_path, **given):
        assert opened_path != path or thawed.wait(50)
        return real(opened_path, **given)

    monkeypatch.setattr(Disk, "open", frozen)
    monkeypatch.setattr(disk_calls, "ANSWER_S", 0.3)
    return thawed


def make_read_only(monkeypatch, path):
    real = Disk.open

    def read_only(opened_path, **given):
        if opened_path == path:
            raise DiskError(f"{path}: cannot be used as a disk: Read-only file system")
        return real(opened_path, **given)

    monkeypatch.setattr(Disk, "open", read_only)


def leave_newest_on_first(config):
    with closing(EmbeddedLog.open(config.disks, copies=3)) as log:
        log.drop(config.disks[1:], "the test says so")
        log.append(1, b"only on the first disk")


async def test_a_master_waits_for_a_frozen_disk_with_the_only_current_copy(config, monkeypatch, caplog):
    leave_newest_on_first(config)
    thawed = freeze(monkeypatch, config.disks[0])
    with closing(NodeDisks(config)) as disks:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(disks.open)
            await until(lambda: "its newest metadata may be on them" in caplog.text, "the node waits")
            thawed.set()
        assert config.disks[0] in [disk.path for disk in disks.disks]


async def test_a_server_that_is_moving_its_metadata_to_etcd_waits_as_a_master_does(config, monkeypatch):
    leave_newest_on_first(config)
    make_read_only(monkeypatch, config.disks[0])
    monkeypatch.setattr(disks_module, "ANSWER_S", 0.0)
    on_etcd = replace(config, metadata=replace(config.metadata, engine="etcd", endpoints=("127.0.0.1:1",)))
    with closing(NodeDisks(on_etcd)) as disks:
        with pytest.raises(DiskError, match="its newest metadata may be on them"):
            await disks.open(is_seeding=True)
        await disks.open()


async def test_a_master_does_not_start_without_a_read_only_disk_that_has_the_only_current_copy(
    config, monkeypatch
):
    leave_newest_on_first(config)
    make_read_only(monkeypatch, config.disks[0])
    monkeypatch.setattr(disks_module, "WAIT_S", 0.0)
    with pytest.raises(DiskError, match=r"1 of 3 disks of cluster c1 are not here \(.*disk-1\)"):
        await opened(config)


async def test_requests_for_a_disk_that_has_just_come_may_be_repeated(config, monkeypatch):
    thawed = freeze(monkeypatch, config.disks[2])
    with closing(await opened(config)) as disks:
        assert "no answer" in disks.missing[config.disks[2]]
        store = ChunkStore(cluster_id="c1")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(disks.watch, lambda: store)
            with pytest.raises(NotFoundError):
                await store.get(3, ChunkKey(1, 1, 0))
            thawed.set()
            await until(lambda: len(disks.disks) == 3 and not disks.missing, "the disk is open")
            with pytest.raises(UnavailableError, match="not served yet"):
                await store.get(3, ChunkKey(1, 1, 0))
            nursery.cancel_scope.cancel()


async def test_a_node_is_not_refused_for_good_while_some_of_its_disks_are_missing(tmp_path, nursery):
    missing, refusals = {tmp_path / "late": "it is not mounted"}, []

    async def refuse(*_):
        refusals.append(bool(missing))
        if len(refusals) == 3:
            missing.clear()
        raise InvalidError("its only disk has been forgotten")

    registry = Registry()
    registry.add(m.CLUSTER_REGISTER_NODE, refuse)
    addresses = await nursery.start(serve_streams, registry, [f"unix:{tmp_path}/master"])
    report = NodeReport(cluster_pb2.NodeInfo(), [], missing=lambda: missing)
    with pytest.raises(InvalidError):
        await NodeRegistration(addresses, report).join(nursery)
    assert len(refusals) == 3


@pytest.mark.parametrize("is_same_log", [False, True], ids=["begun anew", "from an old copy"])
def test_a_replica_is_opened_on_the_longest_of_two_logs(config, is_same_log):
    late, other = list(config.disks[:2]), config.disks[2]
    with closing(EmbeddedLog.open(config.disks, copies=2 + is_same_log)) as log:
        log.drop([other], "the test says so")
        for sequence in (1, 2, 3):
            log.append(sequence, b"entry")
    with closing(EmbeddedLog.open([other], copies=1)) as log:
        log.append(1, b"entry")
    with closing(EmbeddedLog.open(pointers.replica_folders((), config.disks), copies=2)) as log:
        assert (log.copy_disks(), log.last_sequence) == (late, 3)


def test_a_thin_volume_offers_no_space_until_a_write_succeeds(tmp_path, monkeypatch):
    def full(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    with closing(Disk.open(tmp_path / "thin")) as disk:
        with monkeypatch.context() as patched:
            patched.setattr(os, "fsync", full)
            disk.check(probe=True)
            disk.check(probe=False)
        assert (disk.online, disk.status().free_bytes) == (True, 0)
        disk.check(probe=False)
        assert disk.status().free_bytes > 0
