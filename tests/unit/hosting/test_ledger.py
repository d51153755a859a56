"""Prices, the way from a warning to read-only, and sums that hold after every booking."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from wormfs.core.errors import ExistsError, InvalidError, QuotaError
from wormfs.hosting.ledger import (
    CLUSTER,
    CREDIT_UNITS,
    EMPTY,
    PROVIDER,
    PURCHASE_MAX_UNITS,
    Kept,
    Standing,
    booked,
    decide_purchase,
    decide_settlement,
    decide_transfer,
    earned_units,
    standing,
)

GIB = 1 << 30
ACCOUNTS = st.sampled_from(["anna", "ben", "cem"])
THOUSANDTHS = st.integers(0, 1000)
UNITS = st.integers(1, 1 << 40)
HOLDINGS = st.lists(
    st.tuples(ACCOUNTS, st.builds(Kept, ACCOUNTS, UNITS, THOUSANDTHS, THOUSANDTHS)), max_size=4
)


@given(st.lists(st.tuples(ACCOUNTS, ACCOUNTS, UNITS, st.sampled_from("abc"), HOLDINGS), max_size=10))
def test_the_sums_hold_after_every_booking(
    steps: list[tuple[str, str, int, str, list[tuple[str, Kept]]]],
) -> None:
    ledger, paid = EMPTY, dict[str, int]()
    for one, other, units, receipt, holdings in steps:
        seen = []
        with suppress(InvalidError, QuotaError):
            seen.append(ledger := booked(ledger, decide_transfer(ledger, one, other, units)))
            assert ledger.balances[one] >= 0
        with suppress(ExistsError):
            seen.append(ledger := booked(ledger, decide_purchase(ledger, one, units, receipt)))
        paid.setdefault(receipt, units)
        stored_bytes = dict.fromkeys([payer for payer, _ in holdings], 0)
        for payer, kept in holdings:
            stored_bytes[payer] += kept.chunk_bytes
        seen.append(ledger := booked(ledger, decide_settlement(stored_bytes, [kept for _, kept in holdings])))
        for each in seen:
            assert sum(each.balances.values()) == 0
            assert each.balances.get(CLUSTER, 0) >= 0  # no credit comes from nothing
        assert ledger.balances[PROVIDER] == -sum(paid.values())


def test_a_month_of_two_gib_with_4_plus_2_costs_three_credits() -> None:
    ledger = EMPTY
    disks = [Kept("ben", 2 * GIB, 1000, 1000), Kept("cem", GIB, 500, 1000)]
    for _ in range(30 * 24):
        ledger = booked(ledger, decide_settlement({"anna": 3 * GIB}, disks))
    credits = {account: units / CREDIT_UNITS for account, units in ledger.balances.items()}
    assert credits == {"anna": -3, "ben": 2, "cem": 0.5, CLUSTER: 0.5}


@pytest.mark.parametrize(("uptime", "units"), [(1000, 1000), (950, 1000), (949, 998), (700, 500), (100, 0)])
def test_uptime_below_95_percent_earns_less(uptime: int, units: int) -> None:
    assert earned_units(Kept("ben", 1000 << 10, 1000, uptime)) == units


def test_who_runs_out_is_warned_then_read_only_and_keeps_the_files_for_90_days() -> None:
    ledger = booked(EMPTY, decide_purchase(EMPTY, "anna", CREDIT_UNITS, "first"))
    hour, first_hours = decide_settlement({"anna": GIB}, []), dict[Standing, int]()
    for number in range(1, 121 * 24):
        ledger = booked(ledger, hour)
        first_hours.setdefault(standing(ledger, "anna", hour.units["anna"]), number)
    assert {state: (number - 1) / 24 for state, number in first_hours.items()} == {
        Standing.GOOD: 0,
        Standing.WARNED: 23,
        Standing.READ_ONLY: 37,
        Standing.DELETABLE: 120,
    }
    ledger = booked(ledger, decide_purchase(ledger, "anna", 1, "a token payment"))
    assert standing(ledger, "anna", hour.units["anna"]) is Standing.DELETABLE
    ledger = booked(ledger, decide_purchase(ledger, "anna", 4 * CREDIT_UNITS, "enough"))
    assert standing(ledger, "anna", hour.units["anna"]) is Standing.GOOD


def test_only_settlements_count_as_hours_in_debt() -> None:
    ledger = booked(EMPTY, decide_settlement({"anna": GIB}, []))
    assert booked(ledger, decide_purchase(ledger, "ben", 5, "receipt")).debt_hours["anna"] == 1


@pytest.mark.parametrize(
    ("giver", "taker", "units"),
    [
        ("anna", "ben", 0),
        ("anna", "ben", -1),
        ("anna", "anna", 1),
        (CLUSTER, "anna", 1),
        ("anna", PROVIDER, 1),
    ],
)
def test_a_transfer_cannot_take_credits_from_others(giver: str, taker: str, units: int) -> None:
    ledger = booked(EMPTY, decide_purchase(EMPTY, "anna", 10, "receipt"))
    with pytest.raises(InvalidError):
        decide_transfer(ledger, giver, taker, units)


@pytest.mark.parametrize(("units", "receipt"), [(1, ""), (0, "receipt"), (PURCHASE_MAX_UNITS + 1, "receipt")])
def test_a_purchase_needs_a_receipt_and_a_sane_amount(units: int, receipt: str) -> None:
    with pytest.raises(InvalidError):
        decide_purchase(EMPTY, "anna", units, receipt)
