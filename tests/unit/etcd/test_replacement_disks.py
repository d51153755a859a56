"""The replacement of a member on a disk that is full, or fails. No etcd runs."""

import errno
import logging
import os
import shutil
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from tests.unit.etcd.test_etcd_member import free_endpoints, settings
from wormfs.core.errors import DiskError
from wormfs.etcd.member import managed
from wormfs.etcd.member.managed import ManagedMember
from wormfs.etcd.member.replacement import Replacement


@pytest.fixture
def metadata(tmp_path):
    return settings(tmp_path, free_endpoints(3), 0)


@pytest.mark.parametrize(("free_mib", "is_kept"), [(100, False), (300, False), (600, True)])
def test_the_damaged_data_is_kept_only_if_the_new_member_fits(metadata, monkeypatch, free_mib, is_kept):
    old = metadata.folder / "data.damaged/member/snap/db"
    old.parent.mkdir(parents=True)
    old.touch()
    os.truncate(old, 300 << 20)
    monkeypatch.setattr(
        shutil, "disk_usage", lambda _: SimpleNamespace(free=free_mib + (0 if old.exists() else 300) << 20)
    )
    ManagedMember(metadata, cluster_name="test")._make_folder()
    assert old.exists() == is_kept


async def test_the_node_outlives_the_disk_of_its_member(metadata, monkeypatch, autojump_clock):
    member, real = ManagedMember(metadata, cluster_name="test"), os.stat

    def stat(path, **options):
        if str(path).startswith(str(metadata.folder)):
            raise OSError(errno.EIO, "Input/output error")
        return real(path, **options)

    start = AsyncMock(side_effect=DiskError("Input/output error"))
    with monkeypatch.context() as patch, trio.move_on_after(5):
        patch.setattr(os, "stat", stat)
        patch.setattr(member, "_start", start)
        async with trio.open_nursery() as nursery:
            await member._supervise(nursery)
    assert start.await_count == 2


async def test_a_wrong_member_that_cannot_be_replaced_raises_the_alert(
    metadata, monkeypatch, autojump_clock, caplog
):
    member = ManagedMember(metadata, cluster_name="test")
    member._process = MagicMock()
    monkeypatch.setattr(managed, "EtcdClient", MagicMock())
    monkeypatch.setattr(managed, "diverged", AsyncMock(return_value={metadata.member}))
    monkeypatch.setattr(Replacement, "begin", AsyncMock(side_effect=DiskError("No space left")))
    with trio.move_on_after(1000):
        await member._checker.run(member._compare, 100)
    assert "keys differ" in member._checker.alert
    assert [each.levelno for each in caplog.records if "No space left" in each.message] == [logging.ERROR]
