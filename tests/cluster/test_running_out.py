"""Real clusters on small disks: an alert, then ENOSPC; reads, deletes and restarts work; space returns."""

import errno
import json
import os
import resource
import shutil
import socket
from contextlib import ExitStack, contextmanager
from itertools import count

import pytest

from tests.support.clusters.harness import run, wait_until
from tests.support.clusters.live_files import chunks_under, sizes_of
from tests.support.clusters.small_disks import (
    EXT4,
    XFS,
    cluster_on_small_disks,
    take_bytes,
    take_inodes,
    without_descriptors,
)
from wormfs.dev.layout import DevFolder

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.unsampled, pytest.mark.timeout(1200)]
PATIENCE_S = 180
IN_METADATA_BYTES = 60_000
SITES = {
    "three-nodes": (IN_METADATA_BYTES, {"nodes": 3, "sizes_mib": lambda _: [200, 200]}),
    "one-node": (IN_METADATA_BYTES, {"nodes": 1, "sizes_mib": lambda _: [176] * 3}),
    "packs": (50_000, {"nodes": 1, "sizes_mib": lambda _: [176] * 3}),
    "few-inodes": (70_000, {"nodes": 1, "sizes_mib": lambda _: [1024] * 3, "mkfs": (*EXT4, "-N512")}),
    "chunks-on-xfs": (4 << 20, {"nodes": 1, "sizes_mib": lambda _: [300] * 3, "mkfs": XFS}),
    # The master has the most room, and must stop for a follower.
    "etcd-on-xfs": (
        IN_METADATA_BYTES,
        {"nodes": 3, "sizes_mib": lambda _: [700], "mkfs": XFS, "engine": "etcd", "shares_etcd": True},
    ),
}


def status(cluster):
    return json.loads(cluster.wormfs("status", "--json"))


def alerts(cluster):
    return {each.get("alert") for each in status(cluster)["problems"]}


def has_space(cluster):
    return not alerts(cluster) & {"CannotWrite", "DiskFull"}


def content(number, size_bytes):
    return number.to_bytes(4) * (size_bytes // 4)


def fill(cluster, folder, size_bytes):
    """Write until ENOSPC; returns how many files are whole, and whether an alert was raised before."""
    folder.mkdir()
    was_warned = False
    for number in count():
        try:
            (folder / str(number)).write_bytes(content(number, size_bytes))
        except OSError as error:
            assert error.errno == errno.ENOSPC, error  # noqa: PT017
            return number, was_warned
        if not was_warned and number % (25 if size_bytes < 1 << 20 else 2) == 0:
            was_warned = "SpaceLow" in alerts(cluster)


def chunk_bytes(cluster):
    return sum(sizes_of(chunks_under(cluster.folder, "**/wormfs")).values())


def restart(cluster, mount, nodes):
    cluster.unmount(mount)
    for node in range(1, nodes + 1):
        cluster.stop(node, kill=node == 1)
    return cluster.up().mount()


@pytest.mark.parametrize("name", SITES)
def test_a_full_cluster_comes_back(short_folder, request, name):
    size_bytes, site = SITES[name]
    if size_bytes == IN_METADATA_BYTES:
        request.getfixturevalue("without_packs")
    with cluster_on_small_disks(short_folder(), **site) as cluster:
        mount = cluster.up().mount()
        if site.get("shares_etcd"):
            follower = cluster.master() % 3 + 1
            with (cluster.disk(follower) / "other").open("wb") as other:
                os.posix_fallocate(other.fileno(), 0, 150 << 20)
        cluster.wormfs("snapshot create", "empty")
        first, was_warned = fill(cluster, mount / "first", size_bytes)
        print(f"{first} files;", status(cluster)["warnings"])
        assert was_warned
        mount = restart(cluster, mount, site["nodes"])
        for number in range(first):
            assert (mount / "first" / str(number)).read_bytes() == content(number, size_bytes)
        cluster.wormfs("snapshot delete", "empty")
        shutil.rmtree(mount / "first")
        wait_until(lambda: status(cluster)["garbage_chunk_count"] == 0, "the chunks are deleted", PATIENCE_S)
        wait_until(lambda: has_space(cluster), "there is space again", PATIENCE_S)
        refilled = []

        def is_full_again():  # a fast writer meets ENOSPC until a checkpoint without the old files is written
            if has_space(cluster):
                refilled.append(fill(cluster, mount / f"again-{len(refilled)}", size_bytes)[0])
            return sum(refilled) > 0.6 * first

        wait_until(is_full_again, "the freed space is used again", PATIENCE_S)
        print(f"{refilled} files;", status(cluster)["warnings"])
        cluster.fsck()
        dropped = [line for line in cluster.log_tails(10_000) if "copy on" in line]
        # A copy of the log moves to the third disk, if that one is emptied first. No copy may fail.
        assert [line for line in dropped if "has taken its place" not in line] == []


@pytest.mark.parametrize(("nodes", "disks", "left_mib"), [(1, 3, 0), (1, 3, 28), (3, 2, 0)])
def test_a_full_cluster_gets_back_the_space_of_half_deleted_packs(short_folder, nodes, disks, left_mib):
    # Checkpoints and log segments may take 35 MiB more of a disk meanwhile: the merges must free far more.
    size_bytes, sizes_mib = 100_000, [320] * disks
    with cluster_on_small_disks(short_folder(), nodes=nodes, sizes_mib=lambda _: sizes_mib) as cluster:
        for node in DevFolder(cluster.folder).nodes():
            node.config.write_text(node.config.read_text() + "pack_after: 2s\n")  # shortens the rounds
        mount = cluster.up().mount()
        first, _ = fill(cluster, mount / "first", size_bytes)
        before_bytes = chunk_bytes(cluster)
        for number in range(1, first, 2):
            (mount / "first" / str(number)).unlink()
        if left_mib:  # as if the log had begun a new segment on the full disk
            ballast = cluster.disk(1, 1) / "segment"
            with ballast.open("wb") as file:
                taken_bytes = shutil.disk_usage(ballast).free - (left_mib << 20)
                os.posix_fallocate(file.fileno(), 0, max(1, taken_bytes))  # the log may really have done so
        wait_until(lambda: chunk_bytes(cluster) < 0.65 * before_bytes, "the packs are merged", PATIENCE_S)
        if left_mib:
            ballast.unlink()
        refilled = []

        def is_full_again():  # less than half: placements made ahead took 16 MiB more of each disk at first
            if "CannotWrite" not in alerts(cluster):
                refilled.append(fill(cluster, mount / f"again-{len(refilled)}", size_bytes)[0])
            return sum(refilled) > 0.2 * first

        wait_until(is_full_again, "the freed space is used again", PATIENCE_S)
        print(f"{first} files, then {refilled}")
        mount = cluster.remount(mount)
        for number in range(0, first, 2):
            assert (mount / "first" / str(number)).read_bytes() == content(number, size_bytes)
        cluster.fsck()
        assert "Traceback" not in str(cluster.log_tails(10_000))


def wait_for_log(log, after_bytes, texts):
    wait_until(lambda: any(text in log.read_bytes()[after_bytes:] for text in texts), str(texts), PATIENCE_S)


@contextmanager
def short_of(resource_name, cluster, node):
    if resource_name == "descriptors":
        with without_descriptors(cluster.pid(node)):
            yield
        return
    taken = (take_bytes if resource_name == "bytes" else take_inodes)(cluster.disk(node))
    yield
    (shutil.rmtree if taken.is_dir() else os.unlink)(taken)


def test_three_servers_go_on_while_something_else_exhausts_the_master(short_folder):
    site = {"nodes": 3, "sizes_mib": lambda _: [400], "mkfs": (*EXT4, "-m0", "-N2048"), "engine": "etcd"}
    with cluster_on_small_disks(short_folder(), **site) as cluster:
        mount = cluster.up().mount()
        for number, name in enumerate(("bytes", "inodes", "descriptors")):
            (mount / "old").write_bytes(content(9, 1 << 20))
            node = cluster.master()
            log = cluster.folder / f"node-{node}" / "log"
            log_bytes = log.stat().st_size
            with short_of(name, cluster, node):
                said = (
                    (b"is not kept now", b"starts again") if name == "descriptors" else (b"no longer master",)
                )
                wait_for_log(log, log_bytes, said)
                assert (mount / "old").read_bytes() == content(9, 1 << 20)
                (mount / "old").unlink()
                (mount / name).write_bytes(content(number, 1 << 20))
                cluster.stop(node)
                assert "message=stopped" in log.read_text().splitlines()[-1]
                cluster.start(node)
            wait_until(lambda: status(cluster)["health"] == "healthy", "it is healthy", PATIENCE_S)
            assert (mount / name).read_bytes() == content(number, 1 << 20)
        cluster.wormfs("metadata verify")
        assert "Traceback" not in str(cluster.log_tails(10_000))


def test_a_node_short_of_descriptors_warns_refuses_connections_and_goes_on(cluster):
    made = cluster(nodes=1, disks=3, policy="2+1")
    mount, pid = made.mount(), made.pid(1)
    (mount / "before").write_bytes(content(1, 1 << 20))
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (128, 128))
    path = DevFolder(made.folder).node(1).addresses().streams.removeprefix("unix:")

    def connect(until_count):
        for _ in range(until_count - len(os.listdir(f"/proc/{pid}/fd"))):
            stack.enter_context(socket.socket(socket.AF_UNIX)).connect(path)

    with ExitStack() as stack:
        connect(100)
        wait_until(lambda: "file descriptors" in str(status(made)["warnings"]), "status warns")
        connect(200)
        wait_until(lambda: "kept for the disks" in str(made.log_tails()), "connections are refused")
        (mount / "during").write_bytes(content(2, 1 << 20))
        (mount / "before").unlink()
    with without_descriptors(pid):
        (mount / "small").write_bytes(b"small")
        assert run("status", "--cluster", made.addresses).returncode != 0
        (mount / "small").unlink()
    assert (made.remount(mount) / "during").read_bytes() == content(2, 1 << 20)
    assert len(status(made)["metadata_disks"]) == 2
    assert "Traceback" not in str(made.log_tails(10_000))
