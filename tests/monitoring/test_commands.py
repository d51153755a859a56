"""Metrics, top, profile, bench and debug against one real node with a mount."""

import json
import os
import pty
import select
import subprocess
import sys
import tarfile
import termios
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.error import HTTPError

import pytest

from tests.monitoring.watched import ask, fetch, figure, free_address, metrics_address, prepared
from tests.support.clusters.harness import WORMFS, Cluster, run, run_well, wait_until
from wormfs.cli.main import main
from wormfs.dev.layout import DevSize
from wormfs.rpc import methods as m

pytestmark = [pytest.mark.cluster, pytest.mark.fuse]
MOUNT = free_address()
MIB = 1 << 20


@pytest.fixture(scope="module")
def one(short_folder: Callable[[], Path]) -> Iterator[Cluster]:
    alerts = {"webhook": f"http://anna:SECRET@{free_address()}/SECRET", "command": "true SECRET"}
    with prepared(short_folder(), DevSize(1, 3, 2, 1, "embedded"), alerts=alerts) as cluster:
        cluster.up().mount("holiday", "--metrics", MOUNT)
        yield cluster


def test_metrics_count_bytes_and_operations_exactly(one: Cluster) -> None:
    node, file = metrics_address(one, 1), one.mounts[0] / "diary"

    def figures() -> list[float]:
        return [
            figure(MOUNT, "wormfs_mount_written_bytes_total"),
            figure(MOUNT, "wormfs_mount_read_bytes_total"),
            figure(MOUNT, "wormfs_mount_operation_duration_seconds_count", operation="fsync"),
            figure(MOUNT, "wormfs_mount_operation_failures_total"),
            figure(node, "wormfs_node_written_bytes_total", purpose="files"),
            figure(node, "wormfs_node_request_duration_seconds_count", method="Chunks/PutChunk"),
        ]

    before = figures()
    assert not file.exists()
    with file.open("w+b", buffering=0) as opened:
        opened.write(os.urandom(4 * MIB))
        os.fsync(opened.fileno())
        os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        os.pread(opened.fileno(), 4 * MIB, 0)
    assert [now - then for now, then in zip(figures(), before, strict=True)] == [
        4 * MIB,
        4 * MIB,
        1,
        0,
        6 * MIB,
        6,
    ]
    assert figure(node, "wormfs_cluster_disk_online") == 3
    assert str(one.folder.parent) not in fetch(node) + fetch(MOUNT)


def test_metrics_count_chunks_and_inline_data_as_moved(one: Cluster) -> None:
    def moved(direction: str, work: Callable[[], object]) -> float:
        before = figure(MOUNT, f"wormfs_mount_{direction}_cluster_bytes_total")
        work()
        return figure(MOUNT, f"wormfs_mount_{direction}_cluster_bytes_total") - before

    def write(name: str, length_bytes: int) -> None:
        with (one.mounts[0] / name).open("wb", buffering=0) as file:
            file.write(os.urandom(length_bytes))
            os.fsync(file.fileno())

    assert 6 * MIB < moved("to", lambda: write("long", 4 * MIB)) < 6.5 * MIB
    assert 30_000 < moved("to", lambda: write("short", 30_000)) < 0.5 * MIB
    one.wormfs("put", one.mounts[0] / "long", "/not-cached")
    assert 4 * MIB < moved("from", (one.mounts[0] / "not-cached").read_bytes) < 4.5 * MIB


def test_the_port_of_a_mount_does_not_show_its_log(one: Cluster) -> None:
    with pytest.raises(HTTPError, match="404") as raised:
        fetch(MOUNT, "/report")
    raised.value.close()


def test_the_master_knows_what_a_mount_does(one: Cluster) -> None:
    for number in range(7):
        (one.mounts[0] / f"link-{number}").symlink_to("there")

    def counts() -> list[int]:
        mounts = ask(one, 1, m.MONITORING_GET_ACTIVITY).mounts
        return [each.count for mount in mounts for each in mount.operations if each.operation == "symlink"]

    wait_until(lambda: counts() == [7], "the mount has reported")


def test_top_shows_the_mount_and_gives_the_terminal_back(one: Cluster) -> None:
    ours, theirs = pty.openpty()
    before, shown = termios.tcgetattr(theirs), b""
    variables = os.environ | {"TERM": "xterm", "COLUMNS": "160"}
    command = [WORMFS, "top", "--cluster", one.addresses]
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, env=variables) as top:
        try:
            while b"statfs" not in shown:
                os.statvfs(one.mounts[0])
                assert select.select([ours], [], [], 30)[0], shown
                shown += os.read(ours, 1 << 16)
        finally:
            os.write(ours, b"q")
    assert (top.returncode, termios.tcgetattr(theirs)) == (0, before)
    assert b"1 of 1 node up, 1 mount" in shown
    assert b"c-holiday" in shown
    os.close(ours)
    os.close(theirs)


def test_profile_names_the_call_of_a_change_that_waits_for_the_master(one: Cluster) -> None:
    point = one.mounts[0]
    found = json.loads(
        run_well("profile", point, "--json", "--run", f"cd {point} && truncate -s 1 a b c d e")
    )
    (change,) = (each for each in found["operations"] if each["operation"] == "setattr")
    (call,) = change["calls"]
    assert (change["count"], call["method"], call["count"]) == (5, "Metadata/SetAttr", 5)
    parts_us = change["mount_us"], call["transit_us"], call["server_us"]
    assert min(parts_us) > 0
    assert sum(parts_us) == pytest.approx(change["mean_us"])


def test_profile_has_the_time_of_the_server_for_a_refusal_too(one: Cluster) -> None:
    point = one.mounts[0]
    (point / "full/inner").mkdir(parents=True)
    found = json.loads(run_well("profile", point, "--json", "--run", f"! rmdir {point}/full"))
    (rmdir,) = (each for each in found["operations"] if each["operation"] == "rmdir")
    assert rmdir["calls"][0]["server_us"] > 0


def test_bench_does_its_work_and_leaves_nothing(one: Cluster) -> None:
    point = one.mounts[0]
    before = sorted(point.iterdir())
    found = json.loads(
        run_well("bench", point, "--json", "--size", "4MiB", "--files", "10", "--threads", "2")
    )
    assert found["wormfs"]
    assert [each["operations"] for each in found["results"]] == [4, 4, 10, 10, 10, 10, 12, 10, 10]
    assert sorted(point.iterdir()) == before


def test_bench_notices_wrong_bytes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(os, "pread", lambda _, length, __: bytes(length))
    assert main(["bench", str(tmp_path), "--size", "1MiB"]) == 1
    assert "has other bytes at 0" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


def test_a_test_alert_names_the_receiver_that_failed(one: Cluster) -> None:
    done = run("alerts", "test", "--cluster", one.addresses)
    _, webhook, command = done.stdout.splitlines()
    assert done.returncode == 1
    assert webhook.endswith("Connection refused")
    assert command.endswith("delivered")
    assert "SECRET" not in done.stdout


def test_the_status_has_the_last_backup(one: Cluster, tmp_path: Path) -> None:
    assert ask(one, 1, m.CLUSTER_GET_STATUS).backup_ns == 0
    began_ns = time.time_ns()
    run_well("metadata", "backup", "--cluster", one.addresses, tmp_path / "backup")
    assert began_ns < ask(one, 1, m.CLUSTER_GET_STATUS).backup_ns < time.time_ns()


def _unpacked(file: Path, *arguments: str) -> str:
    run_well("debug", file, *arguments)
    assert file.stat().st_mode & 0o077 == 0
    with tarfile.open(file) as archive:
        opened = ((each.name, archive.extractfile(each)) for each in archive)
        return "\n".join(f"{name}\n{content.read().decode()}" for name, content in opened if content)


def test_debug_has_no_secrets_and_on_request_no_names(one: Cluster, tmp_path: Path) -> None:
    named = _unpacked(tmp_path / "named", "--cluster", one.addresses)
    nameless = _unpacked(tmp_path / "nameless", "--cluster", one.addresses, "--no-names")
    for text in (named, nameless):
        assert "SECRET" not in text
        for wanted in ("has joined with", "is mounted from", "wormfs_cluster_health 0", " _keep_alive"):
            assert wanted in text
    for name in ("holiday", "node-1", "127.0.", "disk-2", str(one.folder.parent)):
        assert name in named
        assert name not in nameless


@pytest.mark.unsampled
def test_debug_works_without_a_cluster(tmp_path: Path) -> None:
    text = _unpacked(tmp_path / "archive", "--cluster", free_address())
    assert "Connection refused" in text
    assert '"kernel"' in text


def test_nodes_and_mounts_start_without_the_slow_imports() -> None:
    code = "import sys, fuse_client.__main__, wormfs.cli.node_process; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert not {"prometheus_client", "h11", "smtplib", "urllib.request"} & set(loaded.split())
