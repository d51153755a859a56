"""A hard mount that starts before its cluster, on a machine that was off until its certificate expired."""

import subprocess
from pathlib import Path

import pytest

from tests.security.aging import YEAR, age
from tests.security.test_expiry import PHOTO, cluster, joined, put_photo  # noqa: F401
from tests.support.clusters.harness import SLOWDOWN, Cluster, run_well, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.unsampled, pytest.mark.timeout(300)]


def late_mount(cluster: Cluster, machine: Path, years: int) -> Path:  # noqa: F811
    """Stop the cluster, let years pass, and mount it."""
    cluster.tear_down()
    age(cluster.folder, years * YEAR)
    (point := cluster.folder.with_name("late")).mkdir()
    run_well("mount", point, "--hard", "--config", machine, "--log-file", cluster.folder / "late.log")
    cluster.mounts.append(point)
    return point


@pytest.mark.parametrize("years", [2, 11], ids=["its own", "also that of the CA"])
def test_it_renews_its_certificate_and_its_callers_wait(cluster: Cluster, years: int) -> None:  # noqa: F811
    cluster.up(nodes=1, disks=2, policy="1+1")
    put_photo(cluster)
    laptop = joined(cluster, "laptop")
    point = late_mount(cluster, laptop, years)
    with subprocess.Popen(["cat", point / "photo"], stdout=subprocess.PIPE) as reader:
        try:
            cluster.up()
            assert reader.communicate(timeout=60 * SLOWDOWN)[0] == PHOTO
        finally:
            reader.kill()


def test_its_log_says_that_the_machine_was_shut_out(cluster: Cluster) -> None:  # noqa: F811
    cluster.up(nodes=1, disks=2, policy="1+1")
    laptop = joined(cluster, "laptop")
    cluster.wormfs("security remove", "client/laptop")
    late_mount(cluster, laptop, 2)
    cluster.up()
    log = cluster.folder / "late.log"
    wait_until(lambda: "client/laptop was shut out" in log.read_text(), "the log has the cause")
