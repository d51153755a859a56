"""The rows of the ledger of storage credits, and its port. wormfs/hosting/ledger.py has the rules.

Storage credits have nothing to do with the credits of quotas (core/quotas/reservations.py). Amounts are whole
*units*.

There are two kinds of *booking*: a settled hour, and a payment. Each is a list of *postings* that sum to
zero, and only postings change balances. So the balances of all accounts sum to zero, too.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import NamedTuple, Protocol

CLUSTER = "(cluster)"
"""The account that gets all charges, and pays all earnings. No identity has brackets in its name."""
PROVIDER = "(provider)"
"""The account that all purchases come from. Its debt is their sum."""
DAY_HOURS = 24
HISTORY_DAYS = 400
"""The ledger forgets older statements and payments, except purchases."""


class BookingKind(IntEnum):
    """Why credits came or went; as in proto/wormfs/v1/storage_credits.proto."""

    STORING = 1
    KEEPING = 2
    TRANSFER = 3
    PURCHASE = 4
    GIFT = 5
    CLOSING = 6


class Balance(NamedTuple):
    """What an account has."""

    units: int = 0  # negative: its debt
    debt_hours: int = 0  # settled hours in a row that left it in debt
    kept_until_ns: int = 0  # none of its files is deleted before; 0: no hour has left it in debt


class HourItem(NamedTuple):
    """What one share cost in one hour, or one hosted disk earned."""

    account: str
    kind: int  # STORING or KEEPING
    number: int  # of the share or disk
    name: str  # of the share, or of the disk's node
    chunk_bytes: int
    units: int  # what the account gains; negative for a share
    reputation: int = 0  # of a disk, in thousandths
    uptime: int = 0  # of a disk, in thousandths


class Payment(NamedTuple):
    """Credits that went from one account to another."""

    kind: int  # TRANSFER, PURCHASE, GIFT or CLOSING
    giver: str
    taker: str
    units: int  # more than zero
    request_id: str = ""  # the caller's name for the payment
    note: str = ""  # of a purchase: the provider's receipt
    number: int = 0  # from 1 on; 0: not booked yet
    booked_ns: int = 0  # since 1970 UTC; 0: not booked yet

    @property
    def owner(self) -> str:
        """The account that the request id belongs to. Each kind of payment has its own request ids."""
        return self.giver if self.kind == BookingKind.TRANSFER else self.taker


class Posting(NamedTuple):
    """What one account gains. A line of a daily statement is the sum of a day's postings."""

    account: str
    kind: int
    subject: str  # a share, a disk or the other account; empty: all of this kind
    units: int


def postings_of_hour(items: Sequence[HourItem]) -> list[Posting]:
    """The cluster's own account is the other side of every item."""
    postings, sums = [], Counter[int]()
    for item in items:
        if item.units:
            subject = item.name if item.kind == BookingKind.STORING else f"{item.name} disk {item.number}"
            postings.append(Posting(item.account, item.kind, subject, item.units))
            sums[item.kind] -= item.units
    return postings + [Posting(CLUSTER, kind, "", units) for kind, units in sums.items()]


def postings_of_payment(payment: Payment) -> list[Posting]:
    """The subject of each posting is the other account."""
    kind, giver, taker, units = payment[:4]
    return [Posting(giver, kind, taker, -units), Posting(taker, kind, giver, units)]


class LedgerView(Protocol):
    """The ledger, as `decide` may see it."""

    @property
    def balances(self) -> Mapping[str, Balance]:
        """By account. An account without an entry has no credits."""

    @property
    def payers(self) -> Mapping[int, str]:
        """The account that pays for a share, by the share's number."""

    @property
    def last_items(self) -> Sequence[HourItem]:
        """Of the last settled hour."""

    @property
    def settled_hours(self) -> int:
        """How many hours are booked."""

    @property
    def hour_began_ns(self) -> int:
        """When the hour began that is not settled yet; 0: none has begun."""

    def asked_for(self, payment: Payment) -> Payment | None:
        """The booked payment with the same owner, kind and request id."""

    def count_today(self, payment: Payment) -> int:
        """How many payments with the same owner and kind this day has."""

    def has_receipt(self, receipt: str) -> bool:
        """Whether a purchase has this receipt."""


class Ledger(LedgerView, Protocol):
    """The ledger, as `apply` may change it. Times are nanoseconds since 1970 UTC."""

    def set_payer(self, share: int, account: str) -> None:
        """Empty: nobody pays for the share."""

    def begin_hour(self, now_ns: int) -> None:
        """Let the running hour begin at `now_ns`."""

    def settle(self, items: Sequence[HourItem], kept_until_ns: int, now_ns: int) -> None:
        """Book an hour, and begin the next. `kept_until_ns`: for accounts whose debt begins."""

    def pay(self, payment: Payment, now_ns: int) -> None:
        """Book a payment under the next number."""

    def close_account(self, account: str, now_ns: int) -> None:
        """Give balance or debt to the cluster. A later account of this name inherits nothing."""
