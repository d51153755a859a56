"""Random steps through mounts, the library, REST and S3, with a model of what each user may do.

WORMFS_SEED=7 or 10-19 chooses the seeds, and WORMFS_STEPS their length. A seed that fails prints its steps.
"""

import os

import pytest

from tests.protocols import admin_steps, file_steps, name_steps
from tests.protocols.checks import Checks
from tests.protocols.run import Run, seeds
from tests.protocols.ways import Ways
from tests.s3.clusters import s3_cluster
from tests.support.run.sampling import rounds, runs_unsampled

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(900)]
STEPS = int(os.environ.get("WORMFS_STEPS", "200" if runs_unsampled() else "30"))
FILE_LIFE = (
    (file_steps.upload, file_steps.upload, file_steps.write),
    (file_steps.set_rights, file_steps.lock_version, admin_steps.snapshot, name_steps.link),
    (file_steps.set_rights, admin_steps.snapshot),
    (*[file_steps.upload, file_steps.delete] * 3, name_steps.rename, name_steps.rename_directory),
    (admin_steps.restore, admin_steps.copy_with_cp, admin_steps.undelete, file_steps.delete_version),
    (file_steps.write, file_steps.write, file_steps.truncate, file_steps.delete),
)
"""A key's life: it is made, guarded twice, displaced, brought back, and changed.

Bugs need several steps that work on one key in such an order, which independent choices seldom give.
"""
DIRECTORY_LIFE = (
    (file_steps.upload,),
    (file_steps.set_directory_rights,),
    (file_steps.delete, file_steps.delete, file_steps.delete_version),
    (file_steps.upload, admin_steps.restore),
)
"""That of a key's directory: it is made, guarded, emptied, and filled again."""


@pytest.fixture(scope="module")
def ways(short_folder, request):
    """Of a cluster with so many servers. One at a time: the library has one identity in a process."""
    size = {"nodes": request.param, "tls": request.param > 1, "policy": (4, 2)}
    with s3_cluster(short_folder() / "c", admin=True, lifecycle_day="1s", **size) as s3:
        with Ways(s3) as made:
            yield made
        s3.cluster.fsck()
        assert "Traceback" not in "\n".join(s3.cluster.log_tails(100_000))


def _steps(run):
    """Each seed prefers other kinds of steps, and follows the life of a key more or less closely."""
    checks, random = Checks(run), run.random
    weights = file_steps.WEIGHTS | name_steps.WEIGHTS | admin_steps.WEIGHTS
    kinds, shares = list(weights), [each * random.choice((0.3, 1, 1, 2)) for each in weights.values()]
    closeness, life, stage = random.choice((0.2, 0.5, 0.7)), FILE_LIFE, 0
    for name in ("plain", "secret"):
        bucket = admin_steps.make_bucket(run, f"{name}-{run.name}", is_encrypted=name == "secret")
        run.buckets.append(bucket)
        checks.after_step(bucket)
    while run.number < STEPS:
        run.number += 1
        if stage == len(life) or random.random() < 0.3 * (1 - closeness) ** 2:
            bucket, run.key, stage = random.choice(run.buckets), random.choice(run.keys), 0
            life = DIRECTORY_LIFE if "/" in run.key and random.random() < 0.5 else FILE_LIFE
        logged, run.was_refused = len(run.lines), False
        while len(run.lines) == logged:  # a step does nothing if it lacks what it needs
            follows = random.random() < closeness
            step = random.choice(life[stage]) if follows else random.choices(kinds, shares)[0]
            if bucket.quota and random.random() < 0.05:  # a full bucket allows few steps
                step = admin_steps.set_quota
            step(run, bucket)
        stage += step in life[stage] and not run.was_refused
        checks.after_step(bucket, is_wide=step in admin_steps.WEIGHTS)
    admin_steps.delete_snapshots(run)
    for bucket in run.buckets:
        checks.after_step(bucket)
        run.admin.call(f"DELETE /shares/{bucket.name}")
    checks.disks()


@pytest.mark.parametrize("seed", seeds(3, rounds(1, 40)))
@pytest.mark.parametrize("ways", [1], indirect=True)
def test_one_server_keeps_its_promises(ways, seed):
    Run(ways, seed).play(_steps)


@pytest.mark.unsampled
@pytest.mark.parametrize("seed", seeds(1000, rounds(1, 10)))
@pytest.mark.parametrize("ways", [3], indirect=True)
def test_three_servers_keep_their_promises(ways, seed):
    Run(ways, seed).play(_steps)
