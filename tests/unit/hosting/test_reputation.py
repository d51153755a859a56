"""Honest disks keep their reputation through mishaps; cheats lose it within days."""

import pytest

from wormfs.core.model.records import HostedDay
from wormfs.hosting.reputation import reputation_of, reputations_of

GOOD = HostedDay(1, 0, passed=6000, looks=288, online_looks=288, replies=200, reply_ms=20_000)
"""A day of a disk with 1,000 chunks."""


def test_a_new_disk_and_a_good_one_have_the_full_reputation() -> None:
    assert reputation_of([]) == reputation_of([GOOD] * 30) == (1000, 1000, ())


@pytest.mark.parametrize(
    ("last_day", "score", "reason"),
    [
        (GOOD._replace(lost=1), 998, "1 chunk missing or damaged"),
        (GOOD._replace(lost=1000), 474, "1,000 chunks missing or damaged"),
        (GOOD._replace(wrong=200), 474, "200 chunks answered wrongly or forged"),
        (GOOD._replace(late=1000), 947, "1,000 proofs answered late"),
        (GOOD._replace(missed=1000), 947, "1,000 proofs not answered"),
    ],
)
def test_failures_cost_by_their_kind(last_day: HostedDay, score: int, reason: str) -> None:
    found = reputation_of([*[GOOD] * 29, last_day])
    assert (found.score, found.reasons, found.weight == 0) == (score, (reason,), score < 600)


def test_uptime_costs_only_below_95_percent() -> None:
    assert reputation_of([GOOD._replace(online_looks=275)] * 30).score == 1000
    assert reputation_of([GOOD._replace(online_looks=144)] * 30) == (528, 502, ("online 50.2 % of the time",))


def test_a_slow_disk_is_less_preferred_but_not_shunned() -> None:
    found = reputation_of([GOOD._replace(reply_ms=200 * 9000)])
    assert (found.score, found.reasons, round(found.weight, 3)) == (800, ("answers take 9.0 s",), 0.512)


def test_two_shunned_disks_cost_their_owner_the_new_start() -> None:
    bad, worse = GOOD._replace(wrong=10), GOOD._replace(wrong=30)
    looked_at = HostedDay(1, 0, looks=12, online_looks=12)
    days = {1: [bad], 2: [worse], 3: [GOOD], 4: [looked_at], 6: [worse]}
    owners = dict.fromkeys(range(1, 6), "eve") | {6: "anna", 7: "anna"}
    found = reputations_of(days, owners)
    scores = {disk: each.score for disk, each in found.items()}
    assert scores == {1: 390, 2: 175, 3: 1000, 4: 390, 5: 390, 6: 175, 7: 1000}
    assert found[5].reasons == ("it is new, and 2 other disks of eve are shunned",)
