"""Long files are closed before their stripes are flushed. No kill right afterwards loses one."""

import os
import signal
import subprocess
from random import Random

import pytest

from tests.support.clusters import takeovers
from tests.support.clusters.harness import last_mount_pid

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(3600)]

SIZES_BYTES = (2_300_000, 1_500_000, 2 << 20, 4_200_000, 3_000_000)  # a stripe has 2 MiB


def sync(folder):
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def kill(cluster, point, victim, master):
    other = master % 3 + 1
    if victim == "process":
        takeovers.kill(point)
    if "mount" in victim:
        os.kill(last_mount_pid(point), signal.SIGKILL)
    if node := {"master": master, "node": other, "mount and node": other}.get(victim):
        cluster.stop(node, kill=True)
        cluster.start(node)
    if "mount" in victim:
        subprocess.run(["umount", "-l", point], check=True, timeout=30)
        cluster.mount()


@pytest.mark.parametrize("engine", ["embedded", pytest.param("etcd", marks=pytest.mark.unsampled)])
@pytest.mark.parametrize("holders", [True, False])
def test_no_kill_loses_a_closed_file(cluster, engine, holders, rounds, monkeypatch):
    monkeypatch.setenv("WORMFS_OPTIONS_HOLDERS", str(holders))
    victims = ["process", "mount", "node", "master"]
    if not holders:  # else that node may hold the tails (durability.md)
        victims.append("mount and node")
    made = cluster(nodes=3, disks=1 if engine == "etcd" else 2, policy="2+1", engine=engine)
    point, random, files = made.mount(), Random(1), {}
    for number, victim in enumerate(victims * rounds(1, 10)):
        folder, master = point / str(number), made.master()
        folder.mkdir()
        batch = {folder / str(at): random.randbytes(size) for at, size in enumerate(SIZES_BYTES)}
        for path, data in batch.items():
            path.write_bytes(data)
        kill(made, point, victim, master)
        sync(folder)
        files |= {path: hash(data) for path, data in batch.items()}
    made.remount(point)
    assert [path for path, digest in files.items() if hash(path.read_bytes()) != digest] == []
    made.fsck()
