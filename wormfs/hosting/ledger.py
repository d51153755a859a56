"""The ledger of storage credits: who pays for stored chunks, and who earns for keeping them. Pure.

One *credit* pays for one GiB of chunks for 30 days. Chunks include parity, so a policy's overhead is paid.
Amounts are whole *units* of one KiB for one hour. Rules decide a booking, and `booked` applies it.

Invariant: the balances of all accounts sum to zero, because a booking's amounts do.

The ledger has no clock. It counts settlements, and the master makes one for each hour that it has run. So a
clock that jumps charges nobody, and an outage of the cluster shortens no grace period.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import NamedTuple

from wormfs.core.errors import ExistsError, InvalidError, QuotaError

CREDIT_UNITS = (1 << 20) * 30 * 24
PURCHASE_MAX_UNITS = 10**7 * CREDIT_UNITS
"""A thousand such purchases fit into the 63 bits of SQLite's integers."""
CLUSTER = "(cluster)"
"""Gets all charges, and pays all earnings. No identity can have this name, or the next."""
PROVIDER = "(provider)"
"""Its debt is the sum of all purchases."""
WHOLE = 1000
"""Reputation and uptime are thousandths."""
UPTIME_WANTED = 950
WARNING_HOURS = 7 * 24
"""An account is warned if its balance lasts no longer than this."""
READ_ONLY_HOURS = 7 * 24
"""After so many hours in debt an account becomes read-only."""
KEPT_HOURS = 90 * 24
"""After so many hours in debt an administrator may delete the account's files."""


class Kept(NamedTuple):
    """The chunks on one hosted disk during one hour."""

    host: str  # the account of the disk's owner
    chunk_bytes: int
    reputation: int  # thousandths; missed and failed proofs lower it
    uptime: int  # thousandths


class Booking(NamedTuple):
    """One change of the ledger, with every decision in it."""

    units: Mapping[str, int]  # what each account gains; the sum is zero
    is_settlement: bool = False
    receipt: str = ""  # of a purchase


class Ledger(NamedTuple):
    """All accounts. An account that is not named has nothing."""

    balances: Mapping[str, int]
    debt_hours: Mapping[str, int]  # settlements in a row that left the account in debt
    receipts: frozenset[str]


EMPTY = Ledger({}, {}, frozenset())


class Standing(Enum):
    """What an account may do."""

    GOOD = auto()
    WARNED = auto()
    READ_ONLY = auto()
    DELETABLE = auto()
    """Read-only, and an administrator may delete its files. Nothing deletes them by itself."""


def charge_units(chunk_bytes: int) -> int:
    """What these chunks cost for one hour; rounded up."""
    return -(-chunk_bytes // 1024)


def earned_units(kept: Kept) -> int:
    """What a disk earns for one hour; rounded down, so never more than its chunks cost.

    Each point of uptime below the wanted one costs two points of the pay.
    """
    uptime_share = max(0, WHOLE - 2 * max(0, UPTIME_WANTED - kept.uptime))
    return kept.chunk_bytes * min(kept.reputation, WHOLE) * uptime_share // (1024 * WHOLE * WHOLE)


def decide_settlement(stored_bytes: Mapping[str, int], disks: Iterable[Kept]) -> Booking:
    """One hour. `stored_bytes`: the bytes of each account's chunks."""
    units = Counter({account: -charge_units(chunk_bytes) for account, chunk_bytes in stored_bytes.items()})
    for kept in disks:
        units[kept.host] += earned_units(kept)
    units[CLUSTER] -= units.total()
    return Booking(units, is_settlement=True)


def decide_transfer(ledger: Ledger, giver: str, taker: str, units: int) -> Booking:
    """Raises InvalidError; QuotaError if the giver has less."""
    _check_payment(units, giver, taker)
    if giver == taker:
        raise InvalidError(f"{giver} cannot give credits to itself")
    if (has := ledger.balances.get(giver, 0)) < units:
        raise QuotaError(f"{giver} has only {has / CREDIT_UNITS:.3f} credits: give less, or buy more")
    return Booking({giver: -units, taker: units})


def decide_purchase(ledger: Ledger, buyer: str, units: int, receipt: str) -> Booking:
    """`receipt`: the provider's name of the payment. Raises InvalidError; ExistsError if it was booked."""
    _check_payment(units, buyer)
    if not receipt or units > PURCHASE_MAX_UNITS:
        most = PURCHASE_MAX_UNITS // CREDIT_UNITS
        raise InvalidError(f"a purchase needs a receipt, and buys {most:,} credits at most")
    if receipt in ledger.receipts:
        raise ExistsError(f"the payment {receipt} is booked already")
    return Booking({PROVIDER: -units, buyer: units}, receipt=receipt)


def _check_payment(units: int, *accounts: str) -> None:
    if units <= 0:
        raise InvalidError("the amount must be more than zero")
    if CLUSTER in accounts or PROVIDER in accounts:
        raise InvalidError(f"{CLUSTER} and {PROVIDER} belong to the ledger itself: name an identity")


def booked(ledger: Ledger, booking: Booking) -> Ledger:
    """The ledger after a booking."""
    balances = Counter(ledger.balances)
    balances.update(booking.units)
    debt_hours = {
        account: ledger.debt_hours.get(account, 0) + booking.is_settlement
        for account, units in balances.items()
        if units < 0
    }
    return Ledger(balances, debt_hours, ledger.receipts | {booking.receipt} - {""})


def standing(ledger: Ledger, account: str, hourly_units: int) -> Standing:
    """`hourly_units`: what the account gained at the last settlement; negative if it paid."""
    balance, debt_hours = ledger.balances.get(account, 0), ledger.debt_hours.get(account, 0)
    if debt_hours > KEPT_HOURS:
        return Standing.DELETABLE
    if debt_hours > READ_ONLY_HOURS:
        return Standing.READ_ONLY
    return Standing.WARNED if min(balance, balance + WARNING_HOURS * hourly_units) < 0 else Standing.GOOD
