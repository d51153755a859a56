"""The year of `make sim-year`. Its checks are in wormfs/sim/year/story.py."""

import pytest

from wormfs.sim.year.story import CHEATS, HONEST
from wormfs.sim.year.world import simulate_year


@pytest.mark.timeout(1200)
@pytest.mark.unsampled
@pytest.mark.parametrize("days", [120, 365])
def test_no_byte_is_lost_and_cheats_earn_less(days: int) -> None:
    outcome = simulate_year(1, days)
    assert outcome.problems == []
    assert outcome.hours >= 24 * days
    assert min(outcome.proofs["lost"], outcome.proofs["wrong"]) >= 10
    earned = {owner: outcome.balances[f"user/{owner}"] for owner in (*CHEATS, *HONEST)}
    assert 2 * max(earned[each] for each in CHEATS) < min(earned[each] for each in HONEST)
