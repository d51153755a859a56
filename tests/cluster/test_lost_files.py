"""More disks are lost than files survive: the report, the acceptance, and disks that turn up after all."""

import errno
import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.cluster.test_etcd_members import config_file
from tests.cluster.test_etcd_quota import equal_replicas
from tests.cluster.test_moved_disks import disk, online
from tests.cluster.test_quorum_lost import lose
from tests.cluster.test_trash import with_trash
from tests.conftest import ClusterFactory
from tests.support.clusters.harness import Cluster, run, run_well, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(240)]
MIB = 1 << 20
STRIPE = 4 * MIB
LOCK = ("--for", "2555d", "--mode", "compliance", "--yes")


def status(made: Cluster) -> Any:
    return json.loads(made.wormfs("status", "--json"))


def is_repaired(made: Cluster) -> bool:
    found = status(made)
    return (found["health"], found["missing_chunk_count"]) == ("healthy", 0)


def lost(made: Cluster) -> dict[tuple[str, bool, str], list[tuple[int, int]]]:
    """The lost ranges by path, whether the file is like that now, and its snapshots."""
    done = run("loss", "list", "--json", "--cluster", made.addresses)
    found = json.loads(done.stdout)
    assert done.returncode == (not found["is_accepted"])
    return {
        (each["path"], each["is_current"], " ".join(each["snapshots"])): [
            (part["offset_bytes"], part["length_bytes"]) for part in each["ranges"]
        ]
        for each in found["files"]
    }


def read(path: Path, offset: int, length: int) -> bytes | None:
    """None: EIO. One read(2) would end short before the first lost chunk."""
    try:
        with path.open("rb") as file:
            file.seek(offset)
            return file.read(length)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return None


def write(path: Path, data: bytes, offset: int = 0) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT)
    os.pwrite(descriptor, data, offset)
    os.fsync(descriptor)
    os.close(descriptor)


def fill(one: Cluster, top: Path, data: bytes) -> None:
    """All stripes below /wide are on all five disks, and survive the loss of one."""
    wide = top / "wide"
    (wide / "before").mkdir(parents=True)
    one.wormfs("policy set", "/wide", "4+1")
    for path in (top / "safe", wide / "before/changed", wide / "removed", wide / "kept"):
        write(path, data)
    write(wide / "sparse", data[:STRIPE], 300 * STRIPE)
    (wide / "small").mkdir()
    for number in range(30):
        write(wide / f"small/{number}", data[number : number + 5000])
    one.remount(top)
    one.wormfs("pack", "/wide/small", "--watch")
    one.wormfs("snapshot create", "one")
    (wide / "before").rename(wide / "after")
    (wide / "removed").unlink()
    write(wide / "after/changed", b"new", 10)
    os.link(wide / "kept", wide / "link")
    one.wormfs("cp", "/wide/kept", "/wide/copy")
    one.wormfs("snapshot create", "two")
    one.wormfs("retention set", "--snapshot", "one", *LOCK)
    one.wormfs("retention hold", "/wide/copy")


def drain_a_disk(one: Cluster) -> None:
    """What is left of the lost stripes must move, too."""
    for number in (6, 7, 8):
        one.disk(1, number).mkdir()
    disk(one, 1, "add", one.disk(1, 6), one.disk(1, 7), one.disk(1, 8))
    one.wormfs("policy set", "/wide", "1+2", "--convert", "--watch")
    one.wormfs("disk drain", "3", "--watch")
    disk(one, 1, "detach", one.disk(1, 3))
    wait_until(lambda: len(online(one)) == 5, "the master misses the drained disk")
    one.wormfs("disk remove", "3")


def test_a_loss_is_reported_accepted_and_undone(
    cluster: ClusterFactory, rounds: Callable[[int, int], int]
) -> None:
    one, data = cluster(nodes=1, disks=5, policy="1+2"), Random(1).randbytes(2 * STRIPE)
    top = one.mount()
    fill(one, top, data)
    assert "no further file is lost" in one.wormfs("loss accept")
    assert "disk 4 is online" in run("loss", "accept", "4", "--yes", "--cluster", one.addresses).stderr
    disk(one, 1, "detach", one.disk(1, 4), one.disk(1, 5), "--yes")
    wait_until(lambda: len(online(one)) == 3 and status(one)["health"] == "failed", "files are unreadable")

    whole = [(0, 2 * STRIPE)]
    expected = {
        ("/wide/after/changed", True, "two"): [(0, 10), (13, 2 * STRIPE - 13)],
        ("/wide/before/changed", False, "one"): whole,
        ("/wide/removed", False, "one"): whole,
        ("/wide/kept", True, "one two"): whole,
        ("/wide/link", True, "two"): whole,
        ("/wide/copy", True, "two"): whole,
        ("/wide/sparse", True, "one two"): [(300 * STRIPE, STRIPE)],
        **{(f"/wide/small/{number}", True, "one two"): [(0, 5000)] for number in range(30)},
    }
    assert lost(one) == expected
    assert "nothing was changed" in run("loss", "accept", "--cluster", one.addresses).stderr
    assert status(one)["health"] == "failed"

    assert "these disks are removed: 4, 5" in one.wormfs("loss accept", "--yes")
    assert "nothing was changed" in one.wormfs("loss accept", "4", "5", "--yes")
    wait_until(lambda: is_repaired(one), "the other files are repaired", 60)
    count = status(one)["stripes_accepted_lost"]
    assert f"accepted the loss of {count} stripes on disks of node-1" in one.wormfs("audit")
    assert "/wide/copy: all 8.0 MiB; retained; also in snapshot two; accepted\n" in one.wormfs("loss list")
    assert "all well" in one.wormfs("scrub", "--watch")
    one.wormfs("fsck", "--collect-unknown")

    write(top / "wide/kept", data[::-1][:STRIPE], STRIPE)
    one.unmount(top)
    top = one.mount("mnt", *["--hard"] * rounds(0, 1))  # it gives EIO only after a wait
    assert read(top / "wide/kept", 0, STRIPE) is read(top / ".snapshots/one/wide/removed", 0, STRIPE) is None
    assert read(top / "wide/kept", STRIPE, STRIPE) == data[::-1][:STRIPE]
    assert (top / "safe").read_bytes() == data
    assert lost(one)["/wide/kept", True, ""] == [(0, STRIPE)]

    if rounds(0, 1):
        drain_a_disk(one)
    assert "is disk 4, with its chunks" in disk(one, 1, "add", one.disk(1, 4))
    assert lost(one) == {}
    top = one.remount(top)
    assert (top / ".snapshots/one/wide/removed").read_bytes() == (top / "wide/copy").read_bytes() == data
    assert (top / "wide/small/2").read_bytes() == data[2:5002]


@pytest.mark.unsampled
def test_a_lost_file_in_the_trash_has_its_path(short_folder: Callable[[], Path]) -> None:
    with with_trash(short_folder()) as one:
        top = one.mount()
        (top / "a/b").mkdir(parents=True)
        write(top / "a/b/file", bytes(range(256)) * 4096)
        shutil.rmtree(top / "a/b")
        one.unmount(top)
        disk(one, 1, "detach", "--yes", *list(online(one))[1:])
        wait_until(lambda: len(online(one)) == 1, "the master misses the disks")
        said = run("loss", "list", "--cluster", one.addresses).stdout
        assert said == "/a/b/file: all 1.0 MiB; in the trash\n"


@pytest.mark.unsampled
def test_a_snapshot_of_an_undeleted_file_has_its_path(short_folder: Callable[[], Path]) -> None:
    with with_trash(short_folder()) as one:
        top = one.mount()
        (top / "a").mkdir()
        write(top / "a/file", bytes(range(256)) * 4096)
        one.wormfs("snapshot create", "monday")
        shutil.rmtree(top / "a")
        one.unmount(top)
        one.wormfs("undelete", "/a")
        disk(one, 1, "detach", "--yes", *list(online(one))[1:])
        wait_until(lambda: len(online(one)) == 1, "the master misses the disks")
        said = run("loss", "list", "--cluster", one.addresses).stdout
        assert said == "/a/file: all 1.0 MiB; also in snapshot monday\n"


@pytest.mark.unsampled
def test_a_loss_spares_a_server_in_maintenance_and_holds_up_no_removal(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    three = cluster(nodes=3, disks=2, policy="4+2")
    (tmp_path / "file").write_bytes(Random(1).randbytes(STRIPE))
    three.wormfs("put", tmp_path / "file", "/file")
    before = online(three)
    three.wormfs("node maintenance on", "node-3", "--for", "1h")
    three.stop(3)
    disk(three, 2, "detach", three.disk(2, 2), "--yes")
    wait_until(lambda: len(online(three)) == 3, "the file is unreadable")
    assert "nothing was changed" in three.wormfs("loss accept", "--yes")

    missing = [str(before[path][1]) for path in before.keys() - online(three).keys()]
    assert "the loss of 1 stripe is accepted" in three.wormfs("loss accept", *missing, "--yes")
    more = [three.disk(1, number) for number in range(3, 7)]
    for path in more:
        path.mkdir()
    disk(three, 1, "add", *more)
    three.stop(2)  # with one of the stripe's last chunks
    wait_until(lambda: len(online(three)) == 6, "node-2 is missed")
    three.wormfs("node remove", "node-2", "--yes", "--no-wait")
    wait_until(lambda: [node["name"] for node in status(three)["nodes"]] == ["node-1"], "it is removed")


@pytest.mark.unsampled
def test_two_of_three_servers_are_lost_for_good(cluster: ClusterFactory, tmp_path: Path) -> None:
    three, data = cluster(nodes=3, disks=2, engine="etcd"), Random(1).randbytes(STRIPE)
    for name, content in (("large", data), ("tiny", data[:100])):
        (tmp_path / name).write_bytes(content)
        three.wormfs("put", tmp_path / name, f"/{name}")
    three.wormfs("snapshot create", "monday")
    three.wormfs("retention set", "--snapshot", "monday", *LOCK)
    wait_until(lambda: equal_replicas(three) == 3, "all replicas follow the log")
    three.stop(1)
    lose(three, 2)
    lose(three, 3)

    said = run_well("members", "recover", "--node-config", config_file(three, 1), "--yes")
    assert "1 FILE CANNOT BE READ WHOLE without the 4 disks of node-" in said
    assert "\n  /large: all 4.0 MiB; also in snapshot monday\n" in said
    three.start(1)
    assert lost(three) == {("/large", True, "monday"): [(0, STRIPE)]}
    three.wormfs("loss accept", "--yes")
    three.disk(1, 3).mkdir()
    disk(three, 1, "add", three.disk(1, 3))  # writing needs three
    wait_until(lambda: is_repaired(three), "nothing is left to do", 60)
    assert [node["name"] for node in status(three)["nodes"]] == ["node-1"]
    assert run("get", "/large", tmp_path / "again", "--cluster", three.addresses).returncode == 1
    three.wormfs("put", tmp_path / "large", "/new")
    three.fsck()
    three.wormfs("metadata backup", tmp_path / "backup")
    run_well("metadata", "check", tmp_path / "backup")

    disk(three, 1, "add", three.disk(2, 1), three.disk(3, 2))
    for name in ("/.snapshots/monday/large", "/new"):
        three.wormfs("get", name, tmp_path / "again")
        assert (tmp_path / "again").read_bytes() == data
    wait_until(lambda: is_repaired(three), "the file is repaired", 60)
    assert status(three)["stripes_accepted_lost"] == 0
