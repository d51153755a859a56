"""Random writes in overlays, on real nodes: crashes, lost nodes, background work, backups, folding."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.cluster.files import scatter
from tests.conftest import ClusterFactory
from tests.support.clusters.harness import Cluster, last_mount_pid, run, run_well, wait_until
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]


class Table:
    """A file with overlays, and its content."""

    def __init__(self, cluster: Cluster, *, encrypted: bool = False) -> None:
        self.cluster, self.mount, self.random = cluster, cluster.mount(), Random(1)
        self.path = self.mount / "db" / "table"
        self.path.parent.mkdir()
        if encrypted:
            self.ask("share", "create", "/db", "--encrypted")
        self.content = bytearray(self.random.randbytes(16 << 20))
        self.path.write_bytes(self.content)
        self.scatter()
        assert self.overlays()

    def ask(self, *command: str | Path) -> str:
        return run_well(*command, "--cluster", self.cluster.addresses)

    def scatter(self, count: int = 100) -> None:
        scatter(self.path, self.content, self.random, count)

    def overlays(self) -> list[dict[str, Any]]:
        stripes = json.loads(self.ask("locate", "--json", "/db/table"))["stripes"]
        return [each for each in stripes if int(each["index"]) >= OVERLAY_FIRST_INDEX]

    def nodes(self) -> set[str]:
        return {chunk["node"] for each in self.overlays() for chunk in each["chunks"]}

    def check(self) -> None:
        self.cluster.remount(self.mount)
        assert self.path.read_bytes() == self.content


def test_overlays_survive_sigkill_and_are_folded_when_cold(cluster: ClusterFactory) -> None:
    one = cluster(nodes=1, disks=6)
    table = Table(one, encrypted=True)
    for _ in range(7):  # then each new stripe frees more than a quarter of its length
        table.scatter()
    table.scatter(1)  # an inline range over the patches
    chunks = [Path(chunk["path"]) for chunk in table.overlays()[0]["chunks"]]
    before = table.path.stat()
    os.kill(last_mount_pid(table.mount), signal.SIGKILL)
    one.stop(1, kill=True)
    subprocess.run(["umount", "--lazy", table.mount], check=True, timeout=20)
    for chunk in chunks[:2]:
        chunk.unlink()
    with (one.folder / "node-1" / "node.yaml").open("a") as config:
        config.write("fold_after: 1s\nlease: 1s\n")
    one.start(1)
    one.mount()
    assert table.path.read_bytes() == table.content
    wait_until(lambda: not table.overlays() and not any(map(Path.exists, chunks)), "the overlay is gone")
    table.check()
    after = table.path.stat()
    assert (after.st_mtime_ns, after.st_ctime_ns) == (before.st_mtime_ns, before.st_ctime_ns)
    assert after.st_blocks * 512 == len(table.content)
    one.fsck()


def test_overlays_through_lost_nodes_repair_scrub_conversion_and_drain(cluster: ClusterFactory) -> None:
    six = cluster(nodes=6, policy="4+2")
    table = Table(six)
    copy, copied = table.path.with_name("copy"), bytes(table.content)
    table.ask("cp", "/db/table", "/db/copy")
    assert "overlay" in table.ask("locate", "/db/copy")
    lost = [chunk["node"] for chunk in table.overlays()[0]["chunks"] if chunk["node"] != "node-1"][:2]
    for name in lost:
        six.stop(int(name[-1]), kill=True)
    table.scatter()
    table.check()
    assert len(table.overlays()) == 2

    def is_repaired() -> bool:
        run("repair", "now", "--cluster", six.addresses)
        return table.nodes().isdisjoint(lost)

    wait_until(is_repaired, "no overlay needs the lost nodes", 60)
    table.ask("policy", "set", "/", "2+1", "--convert")
    wait_until(lambda: {len(each["chunks"]) for each in table.overlays()} == {3}, "they are converted", 60)
    for name in lost:
        six.start(int(name[-1]))

    damaged = table.overlays()[0]
    Path(damaged["chunks"][0]["path"]).unlink()
    run("scrub", "/db/table", "--watch", "--cluster", six.addresses)
    wait_until(lambda: table.overlays()[0] != damaged, "the scrub has the overlay rebuilt")

    drained = max(table.nodes())
    table.ask("node", "drain", drained, "--watch")
    assert drained not in table.nodes()
    table.check()
    assert copy.read_bytes() == copied
    table.ask("fsck", "--verify-data")

    for chunk in table.overlays()[0]["chunks"][:2]:
        Path(chunk["path"]).unlink()
    found = json.loads(run("fsck", "--json", "--cluster", six.addresses).stdout)["problems"]
    assert {each["problem"].split()[0] for each in found if each["kind"] == "lost-file"} == {
        "/db/table",
        "/db/copy",
    }


def test_a_backup_has_the_patches(cluster: ClusterFactory, tmp_path: Path) -> None:
    one = cluster(nodes=1, disks=6)
    table = Table(one)
    one.unmount(table.mount)
    table.ask("metadata", "backup", tmp_path / "backup")
    one.stop(1)
    for folder in one.folder.glob("node-1/disk-*/metadata"):
        shutil.rmtree(folder)
    run_well("metadata", "restore", tmp_path / "backup", "--node-config", one.folder / "node-1" / "node.yaml")
    one.start(1)
    one.mount()
    table.scatter()
    table.check()
    one.fsck()


def test_synced_writes_leave_the_metadata_and_survive_a_failover(cluster: ClusterFactory) -> None:
    three = cluster(nodes=3, disks=2, engine="etcd")
    table = Table(three)
    for _ in range(80):
        table.scatter(4)
    assert len(table.overlays()) > 1
    assert int(json.loads(table.ask("locate", "--json", "/db/table"))["inline_bytes"]) < 1 << 20
    table.ask("metadata", "verify")
    three.stop(three.master(), kill=True)
    table.scatter()
    table.check()
