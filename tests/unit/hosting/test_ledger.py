"""Prices, payments, and the way from a warning to read-only."""

import pytest

from tests.unit.hosting.books import ANNA, BEN, CEM, GIB, HOUR_NS, Books
from wormfs.core import events as ev
from wormfs.core.errors import ExistsError, InvalidError, NotFoundError, PaymentError, WormError
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.bookings import CLUSTER, HISTORY_DAYS, PROVIDER, BookingKind, Payment
from wormfs.hosting import ledger
from wormfs.hosting.ledger import CREDIT_UNITS, PAYMENT_MAX_UNITS, Kept, credits_text, earned_units
from wormfs.hosting.standing import AccountStanding, outlooks
from wormfs.metadata.state.checks import check_namespace


@pytest.fixture
def books() -> Books:
    return Books()


def test_a_month_of_two_gib_with_4_plus_2_costs_three_credits(books: Books) -> None:
    books.settle({1: 3 * GIB}, [Kept(BEN, 2 * GIB, 1000, 1000, 1), Kept(CEM, GIB, 500, 1000, 2)], 30 * 24)
    found = [credits_text(books.units(account)) for account in (ANNA, BEN, CEM, CLUSTER)]
    assert found == ["-3", "2", "0.5", "0.5"]


def test_the_cluster_pays_for_a_share_without_a_payer(books: Books) -> None:
    books.log(ledger.decide_set_payer(books.state, 1, ""))
    books.settle({1: GIB}, [Kept(BEN, GIB, 1000, 1000, 1)])
    assert [books.units(account) for account in (ANNA, BEN, CLUSTER)] == [0, 1 << 20, -1 << 20]


@pytest.mark.parametrize(("uptime", "units"), [(1000, 1000), (950, 1000), (949, 998), (700, 500), (100, 0)])
def test_uptime_below_95_percent_earns_less(uptime: int, units: int) -> None:
    assert earned_units(Kept(BEN, 1000 << 10, 1000, uptime)) == units


@pytest.mark.parametrize(
    ("units", "text"),
    [(0, "0"), (-1, "-0.0000000013"), (CREDIT_UNITS // 100, "0.01"), (10 * CREDIT_UNITS, "10")],
)
def test_no_amount_is_shown_as_nothing(units: int, text: str) -> None:
    assert credits_text(units) == text


def test_who_runs_out_is_warned_then_read_only_at_the_stated_times(books: Books) -> None:
    books.pay(PROVIDER, ANNA, CREDIT_UNITS)
    first_hours, times_ns, read_only_ns, kept_ns = dict[AccountStanding, int](), {}, set(), set()
    for hour in range(121 * 24):
        books.settle({1: GIB})
        outlook = books.outlook(ANNA)
        first_hours.setdefault(outlook.standing, hour)
        times_ns[hour] = books.at.time_ns
        read_only_ns.add(outlook.read_only_ns)
        kept_ns.add(outlook.kept_until_ns)
    days = {standing: hour / 24 for standing, hour in first_hours.items()}
    assert days == {
        AccountStanding.GOOD: 0,
        AccountStanding.WARNED: 23,
        AccountStanding.READ_ONLY: 37,
        AccountStanding.DELETABLE: 120,
    }
    assert (read_only_ns, kept_ns) == ({0, times_ns[37 * 24]}, {0, times_ns[120 * 24]})
    books.pay(PROVIDER, ANNA, 1)
    assert books.outlook(ANNA).standing is AccountStanding.DELETABLE
    books.pay(PROVIDER, ANNA, 4 * CREDIT_UNITS)
    assert books.outlook(ANNA)[4:] == (AccountStanding.GOOD, 0, 0)


def test_deletion_needs_both_the_hours_and_the_stated_time(books: Books) -> None:
    def standing_at(now_ns: int) -> AccountStanding:
        return outlooks(books.state.ledger, now_ns=now_ns, hour_ns=HOUR_NS, only=ANNA)[0].standing

    books.settle({1: GIB}, hours=90 * 24)
    stated_ns = books.outlook(ANNA).kept_until_ns
    assert standing_at(10 * stated_ns) is AccountStanding.READ_ONLY
    books.settle({1: GIB})
    assert [standing_at(stated_ns - 1), standing_at(stated_ns)] == [
        AccountStanding.READ_ONLY,
        AccountStanding.DELETABLE,
    ]


def test_a_share_does_not_inherit_the_days_in_debt_of_a_new_payer(books: Books) -> None:
    books.settle({1: 1024})
    with pytest.raises(PaymentError, match="user/anna is in debt"):
        ledger.decide_set_payer(books.state, 2, ANNA)
    assert not ledger.decide_set_payer(books.state, 1, ANNA).events
    books.pay(CLUSTER, ANNA, 1)
    books.log(ledger.decide_set_payer(books.state, 2, ANNA))
    assert books.state.ledger.payers[2] == ANNA


@pytest.mark.parametrize(
    ("payment", "error"),
    [
        ((ANNA, BEN, 0, "id"), InvalidError),
        ((ANNA, BEN, -1, "id"), InvalidError),
        ((ANNA, BEN, PAYMENT_MAX_UNITS + 1, "id"), InvalidError),
        ((ANNA, ANNA, 1, "id"), InvalidError),
        ((CLUSTER, ANNA, 1, "id"), InvalidError),
        ((ANNA, PROVIDER, 1, "id"), InvalidError),
        ((ANNA, BEN, 1, ""), InvalidError),
        ((ANNA, BEN, 1, "id", "clears your terminal\x1b[2J"), InvalidError),
        ((ANNA, "user/nobody", 1, "id"), NotFoundError),
        ((ANNA, "client/ben", 1, "id"), NotFoundError),
        ((ANNA, BEN, 11, "id"), PaymentError),
    ],
)
def test_wrong_transfers_are_refused(
    books: Books, payment: tuple[str, str, int, str], error: type[WormError]
) -> None:
    books.pay(PROVIDER, ANNA, 10)
    with pytest.raises(error):
        ledger.decide_payment(books.state, Payment(BookingKind.TRANSFER, *payment))


def test_a_request_id_pays_once_and_belongs_to_one_account(books: Books) -> None:
    books.pay(CLUSTER, ANNA, 10, "same")
    for _ in range(2):
        books.pay(ANNA, BEN, 10, "same")
    books.pay(BEN, CEM, 3, "same")
    assert [books.units(account) for account in (ANNA, BEN, CEM)] == [0, 7, 3]
    with pytest.raises(ExistsError):
        books.pay(BEN, CEM, 4, "same")


def test_nobody_fills_the_metadata_with_payments(books: Books) -> None:
    books.pay(CLUSTER, ANNA, 1000)
    for _ in range(200):
        books.pay(ANNA, BEN, 1)
    with pytest.raises(PaymentError, match="tomorrow"):
        books.pay(ANNA, BEN, 1)
    books.pay(BEN, ANNA, 1)
    books.settle({}, hours=24)
    books.pay(ANNA, BEN, 1)


@pytest.mark.long
def test_history_ends_after_400_days_but_no_receipt_pays_twice(books: Books) -> None:
    books.pay(CLUSTER, ANNA, 1)
    books.pay(PROVIDER, BEN, 5, "order")
    books.settle({1: 1024}, hours=(HISTORY_DAYS + 2) * 24)
    days = books.state.ledger.days(ANNA, 1000)
    assert [(day.day, *[line.units for line in day.lines]) for day in days] == [
        (day, -24) for day in range(HISTORY_DAYS + 1, 1, -1)
    ]
    assert books.state.ledger.payments(ANNA, NUMBER_MAX, 10) == []
    books.pay(PROVIDER, BEN, 5, "order")  # the provider takes nothing, and returns the old receipt
    assert books.units(BEN) == 5


def test_a_new_user_inherits_nothing_from_a_removed_one_of_the_same_name(books: Books) -> None:
    books.pay(CLUSTER, ANNA, 100, "welcome", "private")
    books.pay(ANNA, BEN, 30)
    books.settle({1: 1024})
    books.apply(ev.AccountRemoved("anna"))
    books.add_user(ANNA)
    rows = books.state.ledger
    assert (books.units(ANNA), rows.payments(ANNA, NUMBER_MAX, 10), rows.days(ANNA, 10)) == (0, [], [])
    assert (rows.payers.get(1), books.outlook(ANNA).items, books.units(CLUSTER)) == (None, [], -30)
    assert rows.payments(BEN, NUMBER_MAX, 10)[0].giver == "user/anna (removed 1)"
    books.pay(CLUSTER, ANNA, 5, "welcome")
    assert books.units(ANNA) == 5


def test_the_disks_of_a_removed_user_earn_nothing(books: Books) -> None:
    disks = [Kept(ANNA, GIB, 1000, 1000, 1), Kept("host/nas", GIB, 1000, 1000, 2)]
    books.apply(ev.AccountRemoved("anna"))
    books.settle({}, disks)
    assert [item.account for item in books.state.ledger.last_items] == ["host/nas"]
    books.add_user(ANNA)
    assert books.units(ANNA) == 0


def test_no_sum_passes_63_bits(books: Books) -> None:
    books.settle({1: 1 << 62, 2: 1 << 70}, hours=1100)
    assert (books.units(ANNA), books.units(BEN)) == (-ledger.CIRCULATION_MAX_UNITS, 0)
    with pytest.raises(PaymentError, match="no space"):
        books.pay(PROVIDER, CEM, 1)


def test_fsck_finds_balances_that_do_not_sum_to_zero(books: Books) -> None:
    books.pay(CLUSTER, ANNA, 10)
    books.state.connection.execute("UPDATE ledger_balances SET units = 11 WHERE units = 10")
    assert list(check_namespace(books.state)) == [
        "the balances of storage credits sum to 1 units, not to zero"
    ]
