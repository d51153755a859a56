"""Built-in alerts while real nodes die: each message is sent once, also without a master."""

import os
import signal
import socket
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.monitoring.watched import QUICK, ask, prepared, settings_of, told
from tests.support.clusters.harness import Cluster, freeze, run, spawn, wait_until
from tests.support.clusters.servers import NODE
from wormfs.dev.layout import DevSize
from wormfs.rpc import methods as m

pytestmark = pytest.mark.cluster
NO_MASTER = "reaches no metadata master"


def _wait_told(cluster: Cluster, node: int, file: Path, message: str) -> None:
    """Wait for a message, and then for some more rounds, in which it could be sent again."""
    wait_until(lambda: message in told(file), message, 90)
    later_ns = time.time_ns() + 15 * 10**8
    wait_until(lambda: ask(cluster, node, m.MONITORING_LIST_ALERTS).checked_ns > later_ns, "more rounds", 60)


def _about(file: Path, name: str) -> list[str]:
    return [each.split()[0] for each in told(file) if name in each]


def test_the_loss_of_the_master_is_told_once_beside_a_receiver_that_hangs(
    short_folder: Callable[[], Path],
) -> None:
    folder = short_folder()
    file = folder / "told"
    with socket.create_server(("127.0.0.1", 0)) as silent:
        alerts = QUICK | {
            "command": f"tee -a {file}",
            "webhook": f"http://127.0.0.1:{silent.getsockname()[1]}/",
        }
        with prepared(folder, DevSize(3, 1, 1, 1, "embedded"), alerts=alerts) as cluster:
            cluster.up()
            wait_until(
                lambda: all(len(ask(cluster, node, m.CLUSTER_GET_CLUSTER_MAP).nodes) == 3 for node in (2, 3)),
                "the new nodes know each other",
            )
            ask(cluster, 2, m.MONITORING_NOTE_BACKUP)
            os.kill(cluster.pid(1), signal.SIGKILL)
            _wait_told(cluster, 3, file, "firing NoMaster")
            assert told(file) == ["firing NoMaster"]
            listed = run("alerts", "--cluster", cluster.addresses)
            assert listed.returncode == 5
            assert any(f"node-{node} {NO_MASTER}" in listed.stdout for node in (2, 3))
            assert [each.problem for each in ask(cluster, 2, m.MONITORING_GET_ACTIVITY).nodes][1:] == ["", ""]

            (cluster.folder / "node-1/audit/monitoring").write_bytes(b"\xff damaged")
            cluster.start(1)
            _wait_told(cluster, 1, file, "resolved NoMaster")
            assert _about(file, "NoMaster") == ["firing", "resolved"]
            assert ask(cluster, 1, m.CLUSTER_GET_STATUS).backup_ns


@pytest.mark.unsampled
@pytest.mark.timeout(600)
def test_nothing_is_told_twice_when_the_checking_node_freezes_or_all_restart(
    short_folder: Callable[[], Path],
) -> None:
    folder = short_folder()
    file, only = folder / "told", folder / "only"
    alerts = QUICK | {"after": "3s", "command": f"tee -a {file}"}
    with prepared(folder, DevSize(5, 1, 2, 1, "etcd"), alerts=alerts, repair_after="1h") as cluster:
        settings_of(cluster, 4, alerts=alerts | {"command": f"tee -a {only}"})
        cluster.up()
        cluster.stop(5, kill=True)
        _wait_told(cluster, 1, file, "firing NodeOffline node-5")

        checker = int(ask(cluster, 1, m.MONITORING_LIST_ALERTS).checked_by.removeprefix("node-"))
        freeze(cluster.pid(checker))
        try:
            _wait_told(cluster, checker % 3 + 1, file, f"firing NodeOffline node-{checker}")
        finally:
            os.kill(cluster.pid(checker), signal.SIGCONT)
        _wait_told(cluster, 1, file, f"resolved NodeOffline node-{checker}")
        assert _about(file, f"node-{checker}") == ["firing", "resolved"]

        before = len(_about(file, "NoMaster"))
        cluster.stop(1)
        cluster.stop(2)
        wait_until(lambda: len(_about(file, "NoMaster")) > before, "the lost quorum is told", 90)
        _wait_told(cluster, 3, file, "firing NoMaster")
        cluster.tear_down()
        cluster.up()
        for each in (file, only):
            _wait_told(cluster, 1, each, "resolved NodeOffline node-5")
            assert _about(each, "node-5") == ["firing", "resolved"]
        assert _about(file, "NoMaster")[before:] == ["firing", "resolved"]


@pytest.mark.unsampled
@pytest.mark.parametrize("engine", ["embedded", "etcd"])
def test_a_removed_node_does_not_report_that_there_is_no_master(short_folder, engine):
    folder = short_folder()
    file, alerts = folder / "told", QUICK | {"command": f"tee -a {folder / 'told'}"}
    with prepared(folder, DevSize(3, 1, 1, 1, engine), alerts=alerts) as cluster:
        cluster.up()
        master = cluster.master()
        gone = 2 if master == 3 else 3
        cluster.stop(gone)
        cluster.wormfs("node remove", f"node-{gone}", "--yes")
        home = cluster.folder / f"node-{gone}"

        def has_reported():
            """The others report the cluster's first election, if that takes longer than a second."""
            return file.exists() and f"node-{gone} {NO_MASTER}" in file.read_text()

        with (home / "log").open("wb") as log:
            node = spawn([NODE, "--config", str(home / "node.yaml")], stderr=log)
        try:
            has_looked = lambda: "alerts are not checked" in (home / "log").read_text()  # noqa: E731
            wait_until(lambda: has_looked() or has_reported() or node.poll(), "a round", 90)
        finally:
            node.terminate()
            node.wait(60)
        assert not has_reported()
