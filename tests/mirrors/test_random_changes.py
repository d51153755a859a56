"""Transfers of random changes that are cut off, repeated and taken back."""

import os
from random import Random

import pytest

from tests.cluster.trees import describe
from tests.mirrors.churn import Churn, without_times
from tests.mirrors.sites import write
from tests.support.clusters.harness import wait_until
from tests.support.run.sampling import rounds

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.long, pytest.mark.timeout(1800)]


def test_the_target_has_a_state_of_the_source_after_each_transfer_and_each_promotion(sites, tmp_path):
    here, there = sites.share("random")
    seed = int(os.environ.get("WORMFS_SEED", "1"))
    churn, random = Churn(here / "tree", tmp_path / "model", seed), Random(seed)
    sites.add("random")
    sites.sync("random")
    for number in range(4 * rounds(1, 40)):
        before = describe(here)
        sites.wan.cut()
        for _ in range(random.choice((5, 30, 120))):
            churn.step()
        write(here / "z", random.randbytes(200_000))  # comes last, so each transfer is long enough
        sites.wan.mend(for_bytes=random.randrange(30_000, 200_000))
        sites.a.wormfs("mirror set", "random")
        wait_until(lambda: not sites.wan.is_up, "a part of the transfer")
        if number % 2:
            sites.b.wormfs("mirror promote", "random")
            assert describe(there) == before
            (there / "written here").touch()
            sites.wan.mend()
            sites.b.wormfs("mirror failback", "random")
        sites.wan.mend()
        sites.sync("random")
        assert describe(there) == describe(here)
        assert without_times(there / "tree") == without_times(churn.model)
    sites.verify("random")
    sites.b.fsck(after_kills=True)
