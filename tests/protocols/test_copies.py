"""Random steps with a mirror and clones of a bucket: a copy never has wider rights than its original.

WORMFS_SEED and WORMFS_STEPS work as in test_mixed_protocols.py.
"""

import os
from contextlib import ExitStack

import httpx
import pytest

from tests.mirrors.sites import link_to
from tests.protocols import copy_steps
from tests.protocols.run import seeds
from tests.s3.clusters import s3_cluster
from tests.support.run.sampling import rounds, runs_unsampled

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(900)]
STEPS = int(os.environ.get("WORMFS_STEPS", "60" if runs_unsampled() else "12"))


@pytest.fixture(scope="module")
def two_sites(short_folder):
    with ExitStack() as stack:
        folder, client = short_folder(), stack.enter_context(httpx.Client(timeout=100, trust_env=False))
        clusters = {name: stack.enter_context(s3_cluster(folder / name)) for name in "AB"}
        sites = {name: copy_steps.Site(s3, client, s3.cluster.mount()) for name, s3 in clusters.items()}
        link = link_to(clusters["B"].cluster, "--users", "--prefix", copy_steps.PREFIX)
        yield sites, *stack.enter_context(link), folder
        assert "Traceback" not in "".join(each.log() for each in clusters.values())


def _steps(run):
    try:
        copy_steps.begin(run)
        copy_steps.check(run)
        while run.number < STEPS:
            run.number += 1
            logged = len(run.lines)
            while len(run.lines) == logged:  # a step does nothing if it lacks what it needs
                is_change = run.random.random() < 0.5
                weights = copy_steps.CHANGES if is_change else copy_steps.MIRROR_STEPS[run.model.state]
                run.random.choices(list(weights), list(weights.values()))[0](run)
            copy_steps.check(run)
    finally:
        copy_steps.end(run)


@pytest.mark.parametrize("seed", seeds(642, rounds(1, 20)))
def test_mirrors_and_clones_keep_the_rights_of_their_original(two_sites, seed):
    copy_steps.CopyRun(*two_sites, seed).play(_steps)
