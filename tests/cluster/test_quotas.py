"""Totals and quotas through real mounts and commands."""

import errno
import json
import os
import shutil
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.conftest import ClusterFactory
from tests.support.clusters.harness import Cluster, run, run_well, wait_until
from tests.support.files.system_calls import copy_file_range

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(240)]

MIB = 1 << 20
BLOCK = os.urandom(4096) * 16


class Site(NamedTuple):
    """A cluster with two mounts."""

    cluster: Cluster
    one: Path
    two: Path

    def wormfs(self, *arguments: str) -> str:
        return run_well(*arguments, "--cluster", self.cluster.addresses)

    def limited(self, name: str, *limits: str) -> tuple[Path, Path]:
        (self.one / name).mkdir()
        self.wormfs("quota", "set", f"/{name}", *limits)
        return self.one / name, self.two / name

    def json(self, *arguments: str) -> Any:
        return json.loads(self.wormfs(*arguments, "--json"))


@pytest.fixture(scope="module")
def site(module_cluster: ClusterFactory) -> Site:
    cluster = module_cluster(nodes=1, disks=3, policy="2+1")
    return Site(cluster, cluster.mount("one"), cluster.mount("two"))


def total(folder: Path, figure: str) -> int:
    return int(os.getxattr(folder, f"wormfs.dir.{figure}"))


def assert_refused(change: Callable[[], object]) -> None:
    with pytest.raises(OSError, match=os.strerror(errno.EDQUOT)):
        change()


def fill(path: Path) -> int:
    """Write until EDQUOT; returns the bytes that were accepted. Only a write may fail."""
    descriptor, count = os.open(path, os.O_CREAT | os.O_WRONLY), 0

    def write_on() -> None:
        nonlocal count
        while count < 1 << 30:
            count += os.write(descriptor, BLOCK)

    assert_refused(write_on)
    os.fsync(descriptor)
    os.close(descriptor)
    return count


def test_totals_are_true_after_each_operation_on_both_mounts(site: Site) -> None:
    top, twin = site.one / "totals", site.two / "totals"
    (top / "a" / "b").mkdir(parents=True)
    with (top / "a" / "b" / "open").open("wb", buffering=0) as file:
        for number in range(1, 6):
            file.write(b"x" * 1000)
            (top / "a" / str(number)).write_bytes(b"y")
            for folder in (top, twin):
                assert (total(folder, "bytes"), total(folder, "files")) == (1001 * number, number + 1)
        lines = site.json("du", "-d", "2", str(top))
    assert [(line["path"], line["bytes"], line["directories"]) for line in lines] == [
        ("/totals", 5005, 2),
        ("/totals/a", 5005, 1),
        ("/totals/a/b", 5000, 0),
    ]
    shutil.rmtree(top / "a")
    assert (total(twin, "bytes"), total(twin, "changed_ns")) == (0, top.stat().st_ctime_ns)


@pytest.mark.parametrize("kills", [False, True])
def test_two_mounts_race_to_fill_one_quota(site: Site, kills: bool) -> None:
    folders = site.limited(f"race-{kills}", "--bytes", "48MiB")
    paths = [folders[number % 2] / str(number) for number in range(6)]
    with ThreadPoolExecutor(len(paths)) as pool:
        counts = pool.map(fill, paths)
        if kills:
            wait_until(lambda: total(folders[0], "bytes") > 0, "the first bytes")
            os.kill(site.cluster.pid(1), signal.SIGKILL)
            wait_until(lambda: not site.cluster.running(1), "the master is gone")
            site.cluster.start(1)
        accepted = list(counts)
    assert sum(accepted) == 48 * MIB
    assert [(folders[0] / path.name).stat().st_size for path in paths] == accepted
    assert paths[1].read_bytes() == BLOCK * (accepted[1] // len(BLOCK))
    assert shutil.disk_usage(folders[1]) == (48 * MIB, 48 * MIB, 0)
    largest = paths[accepted.index(max(accepted))]
    largest.unlink()
    assert fill(largest) == max(accepted)


def test_every_way_to_grow_meets_the_quota(site: Site, tmp_path: Path) -> None:
    folder, twin = site.limited("ways", "--bytes", "6MiB", "--files", "3")
    data, outside = os.urandom(4 * MIB), site.one / "outside"
    (folder / "first").write_bytes(data)
    outside.write_bytes(data)
    with (twin / "second").open("wb") as second:
        assert_refused(lambda: os.posix_fallocate(second.fileno(), 0, 4 * MIB))
        assert_refused(lambda: second.truncate(4 * MIB))
    with outside.open("rb") as source, (folder / "second").open("wb") as second:
        assert_refused(lambda: copy_file_range(source.fileno(), second.fileno(), 4 * MIB))
    assert_refused(lambda: outside.rename(folder / "third"))
    assert_refused(lambda: (folder / "third").hardlink_to(folder / "first"))
    (tmp_path / "local").write_bytes(data)
    put = run("put", tmp_path / "local", "/ways/third", "--config", site.cluster.config)
    assert (put.returncode, "the quota of 6.0 MiB has no space" in put.stderr) == (1, True), put.stderr
    clone = run("clone", "/outside", "/ways/third", "--config", site.cluster.config)
    assert (clone.returncode, "has no space" in clone.stderr) == (1, True), clone.stderr
    (twin / "third").mkdir()
    assert_refused((folder / "fourth").touch)
    outside.rename(folder / "first")
    (report,) = [each for each in site.json("quota", "list") if each["path"] == "/ways"]
    assert (report["used_bytes"], report["used_files"], os.statvfs(twin).f_ffree) == (4 * MIB, 3, 0)
    site.wormfs("quota", "unset", "/ways")
    (folder / "fourth").write_bytes(data)


def test_shares_and_users_have_quotas(site: Site) -> None:
    (site.one / "shared").mkdir()
    site.wormfs("share", "create", "/shared", "--name", "photos")
    site.wormfs("quota", "set", "--share", "photos", "--bytes", "1MiB")
    assert fill(site.two / "shared" / "file") == MIB
    site.wormfs("quota", "set", "--user", "4711", "--bytes", "1536KiB")
    os.chown(site.one / "shared" / "file", 4711, 0)
    (site.one / "of-user").touch()
    os.chown(site.one / "of-user", 4711, 0)
    assert fill(site.two / "of-user") == MIB // 2
    shown = site.wormfs("quota", "list")
    assert "/shared (share photos)" in shown
    assert shown.splitlines()[-1].split() == ["user", "4711", "1.5", "MiB", "1.5", "MiB", "2", "none"]
    site.cluster.fsck()


@pytest.mark.unsampled
def test_a_quota_stays_exact_when_another_node_becomes_master(cluster: ClusterFactory) -> None:
    nodes = cluster(nodes=3, disks=2, policy="2+2", engine="etcd")
    site = Site(nodes, nodes.mount("one"), nodes.mount("two"))
    one, two = site.limited("limited", "--bytes", "8MiB")
    with (one / "unsaved").open("wb", buffering=0) as unsaved:
        master = nodes.master()
        unsaved.write(BLOCK * 20)
        os.kill(nodes.pid(master), signal.SIGKILL)
        assert fill(two / "rest") == 8 * MIB - 20 * len(BLOCK)
        assert_refused(lambda: unsaved.write(b"x"))
    assert (two / "unsaved").read_bytes() == BLOCK * 20
    nodes.start(master)
    site.wormfs("metadata", "verify")
