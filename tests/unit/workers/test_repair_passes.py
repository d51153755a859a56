"""What repair reports of a stripe that has failed once."""

from unittest.mock import AsyncMock, Mock

from wormfs.core.errors import StaleError
from wormfs.core.placement.repair import Need
from wormfs.workers.repair_passes import RepairPasses
from wormfs.workers.survey import Damage


def survey(count):
    return Mock(needs=dict.fromkeys(Need, 0) | {Need.REBUILD_NOW: count}, work_bytes=count)


async def test_a_failure_is_no_problem_once_its_stripe_needs_no_work():
    """A file was removed during the rewrite, and a snapshot kept the stripe, for a while."""
    mover = Mock(rewrite=AsyncMock(side_effect=StaleError("inode 7 does not exist any more")))
    passes = RepairPasses(Mock(), Mock(), Mock(), mover, AsyncMock(), Damage(), Mock())
    await passes._rewrite(Mock(), Need.REBUILD_NOW)
    found = []
    for count in 1, 0:
        passes.begin_survey()
        passes.report(survey(count))
        found.append((passes.progress.stuck, passes.progress.stuck_reason))
    assert found == [(1, "inode 7 does not exist any more"), (0, "")]
