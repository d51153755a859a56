"""Ordinary programs need few requests for a tree that another mount has made, and both mounts agree."""

import os
import subprocess
from collections import Counter

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.monitoring.watched import fetch, metrics_address, prepared
from wormfs.dev.layout import DevSize

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(180)]

AWAITED = {
    *("Lookup", "GetAttr", "GetXattr", "ListXattrs", "ReadDir", "ReadTree", "OpenFile", "GetFileMap"),
    *("MakeNode", "Link", "Unlink", "RemoveDir", "Rename", "SetAttr", "TakeExclusive"),
}
FOLDERS, FILES = 30, 20


@pytest.fixture(scope="module")
def site(short_folder):
    with prepared(short_folder(), DevSize(1, 3, 2, 1, "embedded")) as cluster:
        cluster.up()
        yield metrics_address(cluster, 1), cluster.mount("maker"), cluster.mount("other")


def counts(address):
    found = Counter()
    for family in text_string_to_metric_families(fetch(address)):
        for name, labels, value, *_ in family.samples:
            if name == "wormfs_recalls_total":
                found["recalls"] += value
            elif name == "wormfs_node_request_duration_seconds_count":
                method = labels["method"].replace(".", "/").rpartition("/")[2]
                found[method] += value * (method in AWAITED)
    return found


def listing(top):
    """All that these programs change."""
    return sorted(subprocess.check_output(["find", top, "-printf", "%P %m %n %T@ %C@\n"]).splitlines())


@pytest.mark.parametrize(
    "command",
    [
        "chmod -R g+w tree",
        "find tree -type f -exec touch {} +",
        "ls -lR tree",
        "cp -al tree copy",
        "cp -al tree copy && rm -r copy",
        "rm -r tree",
    ],
)
def test_a_program_needs_far_fewer_requests_than_the_tree_has_files(site, tmp_path, command):
    address, maker, other = site
    for folder in range(FOLDERS):
        (path := maker / tmp_path.name / "tree" / str(folder)).mkdir(parents=True)
        for file in range(FILES):
            (path / str(file)).write_bytes(b"x")
    os.fsync(descriptor := os.open(maker, os.O_RDONLY))
    os.close(descriptor)
    before = counts(address)
    subprocess.run(["sh", "-c", command], cwd=other / tmp_path.name, check=True, stdout=subprocess.DEVNULL)
    spent = counts(address) - before
    print(spent)
    assert 0 < spent.total() <= FOLDERS * FILES // 6, spent
    assert listing(maker / tmp_path.name) == listing(other / tmp_path.name)
