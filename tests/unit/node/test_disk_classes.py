"""The setting `disk_classes` of a node."""

from dataclasses import replace
from pathlib import Path

import pytest

from wormfs.node.chunks.disks import DiskList, NodeDisks
from wormfs.node.chunks.own_disks import OwnDisksService
from wormfs.settings.node import NodeConfig


async def test_a_folder_without_a_disk_is_reported_and_an_added_disk_gets_its_class(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    old, new, typo = (tmp_path / "disks" / name for name in ("old", "new", "odl"))
    for path in (old, new):
        path.mkdir(parents=True)
    classes = ((old.parent, "slow"), (typo, "fast"))
    config = NodeConfig(disks=(old,), home=tmp_path / "home", mounted_disks=False, disk_classes=classes)
    edited = replace(config, disks=(old, new), disk_classes=(*classes, (new, "nvme")))
    disks = NodeDisks(config, DiskList(config, lambda: edited))
    (problem,) = disks.check()
    assert problem.startswith(f"{typo} in `disk_classes`")
    await disks.open()
    try:
        assert problem in caplog.messages
        assert await OwnDisksService(disks, None)._is_listed(new)
        await disks.add(new)
        assert [disk.disk_class for disk in disks.disks] == ["slow", "nvme"]
        assert disks.listed.applied(config) == edited
    finally:
        disks.close()
