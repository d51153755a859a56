"""Most etcd members are lost for good: `members recover` continues the cluster without them."""

import os
import signal
from pathlib import Path

import pytest

from tests.cluster.test_etcd_members import config_file, etcd_name, etcd_process, members, start_refused
from tests.cluster.test_etcd_quota import equal_replicas
from tests.conftest import ClusterFactory
from tests.support.clusters.harness import Cluster, run, run_well, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(180)]
BIG_BYTES = 300_000


def lose(made: Cluster, node: int) -> None:
    """Kill a node and its member of etcd."""
    process = etcd_process(made, node)
    made.stop(node, kill=True)
    process.send(signal.SIGKILL)
    wait_until(lambda: not process.arguments(), "its member is gone")


@pytest.mark.unsampled
def test_a_cluster_goes_on_from_one_server_of_three(cluster: ClusterFactory, tmp_path: Path) -> None:
    three = cluster(nodes=3, policy="1+2", engine="etcd")
    content = {"big": os.urandom(BIG_BYTES), "small": os.urandom(1000)}
    for name, data in content.items():
        (tmp_path / name).write_bytes(data)
        three.wormfs("put", tmp_path / name, f"/{name}")
    wait_until(lambda: equal_replicas(three) == 3, "all replicas follow the log")
    command = ("members", "recover", "--node-config", config_file(three, 1), "--confirm", three.folder.name)
    assert "stop it first" in run(*command).stderr  # the node still runs
    three.stop(1)
    refused = run(*command)
    assert refused.returncode == 2
    assert "nothing is lost: with this server's 3 of 3 etcd members are there" in refused.stderr
    lose(three, 2)
    assert "nothing is lost: with this server's 2 of 3" in run(*command).stderr
    lose(three, 3)
    wrong = run(*command[:-1], "another")
    assert wrong.returncode == 2
    assert "nothing was changed" in wrong.stderr

    done = run_well(*command)
    assert etcd_name(three, 2) in done
    three.start(1)
    listed = members(three, 1)
    assert (listed["healthy"], listed["voters"]) == (1, 1)
    for name, data in content.items():
        three.wormfs("get", f"/{name}", tmp_path / f"{name}-again")
        assert (tmp_path / f"{name}-again").read_bytes() == data
    three.wormfs("mkdir", "/since")

    code, line = start_refused(three, 2)  # the server comes back although it was given up
    assert (code, "taken out of the etcd cluster" in line) == (2, True), line
    assert "since" in three.wormfs("ls", "/")
