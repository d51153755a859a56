"""A target of three servers."""

import os

import pytest

from tests.cluster.trees import change_tree, describe, make_tree
from tests.mirrors.sites import MIB, Sites, link_to, write
from tests.support.clusters.harness import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.unsampled, pytest.mark.timeout(600)]


def test_the_next_master_of_the_target_shows_the_same_instant_and_resumes(cluster):
    a, b = cluster(nodes=1, disks=3, policy="2+1"), cluster(nodes=3, disks=2, engine="etcd")
    with link_to(b) as (wan, token):
        sites = Sites(a, b, a.mount(), b.mount("m", "--hard"), wan, token)
        here, there = sites.share("data", "--encrypted")
        make_tree(here / "tree")
        sites.add("data")
        sites.sync("data")
        last = describe(here)
        assert describe(there) == last
        wan.cut()
        change_tree(here / "tree")
        write(here / "z-long", os.urandom(16 * MIB))
        a.wormfs("mirror set", "data", "--bandwidth", "2MB/s")
        before = wan.moved_bytes
        wan.mend(for_bytes=12 * MIB)
        wait_until(lambda: not wan.is_up, "most of the transfer", 60)
        b.stop(b.master(), kill=True)
        assert describe(there) == last
        wan.mend()
        sites.sync("data")
        assert wan.moved_bytes - before < 24 * MIB
        assert describe(there) == describe(here)
        sites.verify("data")
