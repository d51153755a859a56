"""Rules and quotas that the second site has above a target."""

import errno
import os

import pytest

from tests.cluster.trees import describe
from tests.mirrors.sites import MIB, Sites, link_to, write
from tests.support.clusters.harness import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def sites(module_cluster):
    a, b = module_cluster(nodes=1, disks=3, policy="2+1"), module_cluster(nodes=1, disks=3, policy="2+1")
    (at_b := b.mount() / "mirrors").mkdir()
    with link_to(b, "--path", "/mirrors") as (wan, token):
        yield Sites(a, b, a.mount(), at_b, wan, token)


def test_a_quota_does_not_stop_a_promotion(sites):
    here, there = sites.share("quota")
    write(here / "a-removed", os.urandom(8 * MIB))
    sites.add("quota", "--bandwidth", "2MB/s")
    sites.sync("quota")
    shown = describe(there)
    sites.wan.cut()
    (here / "a-removed").unlink()
    write(here / "z-lost", os.urandom(8 * MIB))
    sites.wan.mend(for_bytes=3 * MIB)
    wait_until(lambda: not sites.wan.is_up, "half of the transfer")
    sites.b.wormfs("quota set", "/mirrors", "--bytes", "1MiB")
    try:
        sites.b.wormfs("mirror promote", "quota")
    finally:
        sites.wan.mend()
        sites.b.wormfs("quota set", "/mirrors", "--bytes", "1GiB")
    assert describe(there) == shown


def test_a_rule_seals_files_only_after_the_promotion(sites):
    here, there = sites.share("rule")
    sites.b.wormfs(
        "retention set", "/mirrors", "--for", "1d", "--mode", "compliance", "--quiet-period", "1s", "--yes"
    )
    (here / "d").mkdir()
    for name in "d/idle", "program":
        write(here / name, b"content")
    (here / "second-name").hardlink_to(here / "program")
    (here / "program").chmod(0o4555)
    sites.add("rule")
    sites.sync("rule")
    write(sites.at_b / "later", b"of the second site")
    wait_until(lambda: "later" in sites.b.wormfs("retention list", "/mirrors"), "the quiet period is over")
    assert "idle" not in sites.b.wormfs("retention list", "/mirrors")
    sites.verify("rule")
    sites.b.wormfs("mirror promote", "rule")
    wait_until(lambda: "idle" in sites.b.wormfs("retention list", "/mirrors"), "the rule seals the file")
    with pytest.raises(OSError, match=os.strerror(errno.EPERM)):
        (there / "d/idle").unlink()
