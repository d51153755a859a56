"""The main job on the newest Python. `make test-python` installs the wheel there, and runs this file."""

import os
from pathlib import Path

import pytest

from tests.release.installed import NEW, ROOT, Release, cluster_in, logged_in
from tests.release.load import Load

NEWEST = Release(NEW.version, ROOT / "build/newest-python/venv")


def test_this_python_has_every_name_that_the_source_takes_from_the_standard_library():
    assert NEWEST.run("python", Path(__file__).with_name("missing_names.py")) == ""


@pytest.mark.timeout(400)
def test_files_survive_a_killed_master(short_folder):
    size = ("--nodes", "3", "--disks", "2", "--policy", "4+2", "--engine", "etcd")
    load = Load()
    with cluster_in(short_folder()) as cluster:
        NEWEST.run("wormfs", "dev", "up", "--dir", cluster.folder, *size)
        one, other = NEWEST.mount(cluster, "one"), NEWEST.mount(cluster, "other")
        with load.running(one, other):
            load.goes_on()
            master = NEWEST.status(cluster)["master"][-1]
            NEWEST.run("wormfs", "dev", "stop", "--kill", "--dir", cluster.folder, "--node", master)
            load.goes_on()
        load.check(NEWEST.mount(cluster, "cold"))
        os.close(os.open(one, os.O_TMPFILE | os.O_RDWR))  # only the compiled extension answers this

        NEWEST.run("wormfs", "dev", "start", "--dir", cluster.folder, "--node", master)
        NEWEST.ask(cluster, "node", "ready", "--wait", "120")
        with logged_in(cluster, NEWEST) as client:
            assert client.get("/api/v1/files/content?path=/journal").content == (one / "journal").read_bytes()
        assert len(list(cluster.folder.glob("*/*/metadata/state/state.db-sums"))) == 3
        NEWEST.ask(cluster, "fsck", "--verify-data")
        NEWEST.run("wormfs", "dev", "stop", "--dir", cluster.folder, "--node", master)  # signals its etcd
        assert not [line for line in cluster.log_tails(100_000) if "Traceback" in line or "Warning:" in line]
