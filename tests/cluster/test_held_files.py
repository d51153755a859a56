"""The mount, or the nodes that hold its closed files, are killed or stopped right after a close."""

import os
import signal
import subprocess
from pathlib import Path
from random import Random

import pytest

from tests.conftest import ClusterFactory
from tests.support.clusters.harness import Cluster, freeze, last_mount_pid, mount_pid, wait_until
from wormfs.system.durable import fsync_folder

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(600)]

SIZES_BYTES = (70_000, 1_000_000, 200_000)


class Album:
    """A folder that its mount holds. Each photo gets its name by a rename."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.files, self._random = folder, {}, Random(folder.name)
        folder.mkdir()
        self.add(3)
        fsync_folder(folder)

    def add(self, count: int) -> None:
        for number in range(len(self.files), len(self.files) + count):
            data = self.files[f"{number}.jpg"] = self._random.randbytes(SIZES_BYTES[number % 3])
            (self.folder / "new").write_bytes(data)
            (self.folder / "new").rename(self.folder / f"{number}.jpg")

    def check(self) -> None:
        found = {each.name: each.read_bytes() for each in self.folder.iterdir()}
        assert found.keys() == self.files.keys()
        assert [name for name in found if found[name] != self.files[name]] == []


def three_nodes(cluster: ClusterFactory) -> tuple[Cluster, list[int]]:
    """A cluster, and its holders."""
    made = cluster(nodes=3, disks=2, policy="4+2")
    return made, [node for node in (1, 2, 3) if node != made.master()]


@pytest.mark.parametrize("holders_hang", [False, True])
def test_closed_files_outlive_mount_and_supervisor(cluster: ClusterFactory, holders_hang: bool) -> None:
    """Holders that hang find the last file only in their sockets, when the mount is dead already."""
    made, holders = three_nodes(cluster)
    point, log = made.mount(), made.folder / f"node-{made.master()}" / "log"
    stopped = [made.pid(node) for node in holders if holders_hang]
    for number in range(10):
        mount, album = last_mount_pid(point), Album(point / f"album-{number}")
        album.add(3)
        for pid in stopped:
            freeze(pid)
        try:
            album.add(1)
            os.kill(mount, signal.SIGKILL)
        finally:
            for pid in stopped:
                os.kill(pid, signal.SIGCONT)
        subprocess.run(["umount", "-l", point], check=True, timeout=30)
        made.mount()
        album.check()
        if "holders have given the bytes" in log.read_text():
            break
    else:
        pytest.fail("the mount never died before its pack")
    made.fsck()


@pytest.mark.parametrize("engine", ["embedded", "etcd"])
def test_a_master_that_shuts_down_logs_the_files_of_a_dead_mount(cluster, engine):
    made = cluster(nodes=3, disks=2, policy="4+2", engine=engine)
    point, master = made.mount(), made.master()
    mount, node, album = last_mount_pid(point), made.pid(master), Album(point / "album")
    album.add(12)
    os.kill(mount, signal.SIGKILL)
    os.kill(node, signal.SIGTERM)
    subprocess.run(["umount", "-l", point], check=True, timeout=30)
    wait_until(lambda: not made.running(master), "it has stopped")
    made.start(master)
    made.mount()
    album.check()


def test_the_next_process_of_a_mount_needs_no_holder(cluster: ClusterFactory) -> None:
    made, holders = three_nodes(cluster)
    point = made.mount()
    mount, pids, album = mount_pid(point), [made.pid(node) for node in holders], Album(point / "album")
    album.add(3)
    for pid in (mount, *pids):
        os.kill(pid, signal.SIGKILL)
    for node in holders:
        made.stop(node, kill=True)
        made.start(node)
    fsync_folder(album.folder)
    made.remount(point)
    album.check()


@pytest.mark.parametrize(
    "fault", [signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM], ids=lambda each: each.name
)
def test_a_mount_loses_nothing_with_a_holder(cluster: ClusterFactory, fault: signal.Signals) -> None:
    made, holders = three_nodes(cluster)
    point = made.mount()
    for node in holders:  # they take turns
        pid, album = made.pid(node), Album(point / f"album-{node}")
        album.add(3)
        os.kill(pid, fault)
        try:
            album.add(12)
            fsync_folder(album.folder)
        finally:
            made.stop(node, kill=True)
        made.start(node)
        made.remount(point)
        album.check()
