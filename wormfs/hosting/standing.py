"""What happens to an account that runs out of storage credits, and when (docs/hosting/credits.md). Pure.

Days of grace are counted in settled hours. So a clock that jumps, or an outage of the cluster, shortens none.
"""

from collections import defaultdict
from datetime import UTC, datetime
from enum import IntEnum
from typing import NamedTuple

from wormfs.core.model.bookings import (
    CLUSTER,
    DAY_HOURS,
    PROVIDER,
    Balance,
    BookingKind,
    HourItem,
    LedgerView,
)
from wormfs.hosting.ledger import KEPT_HOURS

WARNING_HOURS = 7 * DAY_HOURS
"""An account is warned if its balance lasts less than this."""
READ_ONLY_HOURS = 7 * DAY_HOURS
"""After so many hours in debt an account's shares become read-only."""
REMEDY = "add credits by a purchase, a transfer or an administrator's gift"


class AccountStanding(IntEnum):
    """What an account may do; as in proto/wormfs/v1/storage_credits.proto."""

    GOOD = 1
    WARNED = 2
    READ_ONLY = 3
    DELETABLE = 4
    """Read-only, and an administrator may delete its files. Nothing deletes them by itself."""


class Outlook(NamedTuple):
    """An account, and its future if each hour costs and earns as much as the last one."""

    account: str
    units: int
    hourly_units: int
    items: list[HourItem]  # of the last hour, without shares that it pays for no more
    standing: AccountStanding = AccountStanding.GOOD
    read_only_ns: int = 0  # its shares become read-only at this time or later; 0: not in sight, or they are
    kept_until_ns: int = 0  # no file is deleted before this time; 0: the account is not in debt

    @property
    def warning(self) -> str:
        """What happens when, without amounts; empty if the standing is good."""
        kept = f"no file is deleted before {utc_minute_text(self.kept_until_ns)}"
        soon = f"its shares become read-only on {utc_minute_text(self.read_only_ns)} at the earliest"
        match self.standing:
            case AccountStanding.GOOD:
                return ""
            case AccountStanding.WARNED if not self.kept_until_ns:
                return f"{self.account} runs out of storage credits within seven days, and {soon}"
            case AccountStanding.WARNED:
                return f"{self.account} is in debt: {soon}, and {kept}"
            case AccountStanding.READ_ONLY:
                return f"{self.account} is in debt: its shares are read-only, and {kept}"
        deletable = "an administrator may delete its files"
        return f"{self.account} is in debt: its shares are read-only, and {deletable}"


def utc_minute_text(time_ns: int) -> str:
    """Such as `2027-03-26 04:53 UTC`. Seconds are cut off, so the text never names a later time."""
    return datetime.fromtimestamp(time_ns // 10**9, UTC).strftime("%Y-%m-%d %H:%M UTC")


def is_read_only(balance: Balance) -> bool:
    """Whether the shares of an account with this balance are read-only."""
    return balance.debt_hours > READ_ONLY_HOURS


def outlooks(ledger: LedgerView, *, now_ns: int, hour_ns: int, only: str = "") -> list[Outlook]:
    """Of all accounts that have a balance or pay for a share, by name; or `only` of this one."""
    items = defaultdict[str, list[HourItem]](list)
    for item in ledger.last_items:
        if item.kind == BookingKind.KEEPING or ledger.payers.get(item.number) == item.account:
            items[item.account].append(item)
    accounts = [only] if only else sorted({*ledger.balances, *ledger.payers.values(), *items})
    return [_outlook(ledger, account, items[account], now_ns, hour_ns) for account in accounts]


def _outlook(ledger: LedgerView, account: str, items: list[HourItem], now_ns: int, hour_ns: int) -> Outlook:
    balance = ledger.balances.get(account, Balance())
    hourly_units = sum([item.units for item in items])
    good = Outlook(account, balance.units, hourly_units, items)
    if (
        account in (CLUSTER, PROVIDER)
        or min(balance.units, balance.units + WARNING_HOURS * hourly_units) >= 0
    ):
        return good
    if is_read_only(balance):
        is_over = balance.debt_hours > KEPT_HOURS and now_ns >= balance.kept_until_ns
        standing = AccountStanding.DELETABLE if is_over else AccountStanding.READ_ONLY
        return good._replace(standing=standing, kept_until_ns=balance.kept_until_ns)
    paid_hours = 0 if balance.units < 0 else balance.units // -hourly_units
    left_hours = paid_hours + READ_ONLY_HOURS + 1 - balance.debt_hours
    read_only_ns = ledger.hour_began_ns + left_hours * hour_ns
    return good._replace(
        standing=AccountStanding.WARNED, read_only_ns=read_only_ns, kept_until_ns=balance.kept_until_ns
    )
