"""The tables of the ledger of storage credits. Balances, payers and the last hour are in memory, too.

Hours leave no rows of their own: their postings are added to the lines of the day. So the tables grow with
accounts, shares and disks, but not with time.
"""

import sqlite3
from collections.abc import Sequence
from typing import NamedTuple

from wormfs.core.model.bookings import (
    CLUSTER,
    DAY_HOURS,
    HISTORY_DAYS,
    Balance,
    BookingKind,
    HourItem,
    Payment,
    Posting,
    postings_of_hour,
    postings_of_payment,
)
from wormfs.metadata.state.head import StateHead

_PAYMENTS = f"SELECT {', '.join(Payment._fields)} FROM ledger_payments"


class AccountDay(NamedTuple):
    """One day of one account."""

    day: int
    began_ns: int
    lines: list[Posting]


class LedgerRows:
    """Implements wormfs.core.model.bookings.Ledger."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._execute_many = connection.executemany
        self._head = head
        self.balances: dict[str, Balance] = {}
        self.payers: dict[int, str] = {}
        self.last_items: Sequence[HourItem] = ()

    def load(self) -> None:
        """Read what is kept in memory."""
        rows = self._execute("SELECT * FROM ledger_balances")
        self.balances = {account: Balance(*values) for account, *values in rows}
        self.payers = dict(self._execute("SELECT * FROM ledger_payers").fetchall())
        rows = self._execute("SELECT * FROM ledger_last_hour ORDER BY kind, number")
        self.last_items = list(map(HourItem._make, rows))

    # --- reading ------------------------------------------------------------------------------

    @property
    def settled_hours(self) -> int:
        """As LedgerView."""
        return self._head.numbers["settled_hours"]

    @property
    def hour_began_ns(self) -> int:
        """As LedgerView."""
        return self._head.numbers["hour_began_ns"]

    @property
    def _today(self) -> int:
        return self.settled_hours // DAY_HOURS

    def asked_for(self, payment: Payment) -> Payment | None:
        """As LedgerView."""
        query = f"{_PAYMENTS} WHERE owner = ? AND kind = ? AND request_id = ?"
        row = self._execute(query, (payment.owner, payment.kind, payment.request_id)).fetchone()
        return None if row is None else Payment._make(row)

    def count_today(self, payment: Payment) -> int:
        """As LedgerView."""
        query = "SELECT count(*) FROM ledger_payments WHERE day = ? AND owner = ? AND kind = ?"
        return int(self._execute(query, (self._today, payment.owner, payment.kind)).fetchone()[0])

    def has_receipt(self, receipt: str) -> bool:
        """As LedgerView."""
        query = f"SELECT 1 FROM ledger_payments WHERE kind = {BookingKind.PURCHASE:d} AND note = ?"
        return self._execute(query, (receipt,)).fetchone() is not None

    def payments(self, account: str, before: int, limit: int) -> list[Payment]:
        """From and to an account, with numbers below `before`; the newest first."""
        sides = [f"{_PAYMENTS} WHERE {side} = ?1 AND number < ?2" for side in ("giver", "taker")]
        query = f"{' UNION ALL '.join(sides)} ORDER BY number DESC LIMIT ?3"
        return list(map(Payment._make, self._execute(query, (account, before, limit))))

    def days(self, account: str, count: int) -> list[AccountDay]:
        """The newest days on which an account has postings; the newest first."""
        found: list[AccountDay] = []
        query = "SELECT account, kind, subject, units FROM ledger_lines WHERE day = ? AND account = ?"
        for day, began_ns in self._execute("SELECT * FROM ledger_days ORDER BY day DESC").fetchall():
            if len(found) == count:
                break
            if lines := sorted(map(Posting._make, self._execute(query, (day, account)))):
                found.append(AccountDay(day, began_ns, lines))
        return found

    # --- changing -----------------------------------------------------------------------------

    def set_payer(self, share: int, account: str) -> None:
        """As Ledger."""
        if account:
            self._execute("INSERT OR REPLACE INTO ledger_payers VALUES (?, ?)", (share, account))
            self.payers[share] = account
        elif self.payers.pop(share, None):
            self._execute("DELETE FROM ledger_payers WHERE share = ?", (share,))

    def begin_hour(self, now_ns: int) -> None:
        """As Ledger."""
        self._head.set_number("hour_began_ns", now_ns)

    def settle(self, items: Sequence[HourItem], kept_until_ns: int, now_ns: int) -> None:
        """As Ledger."""
        self._post(postings_of_hour(items), now_ns)
        self._put(
            {
                account: Balance(each.units, each.debt_hours + 1, each.kept_until_ns or kept_until_ns)
                for account, each in self.balances.items()
                if each.units < 0
            }
        )
        self._set_last_items(items)
        self._head.count("settled_hours", 1)
        self.begin_hour(now_ns)
        if self.settled_hours % DAY_HOURS == 0:
            self._forget_days_before(self._today - HISTORY_DAYS)

    def _forget_days_before(self, day: int) -> None:
        """Purchases stay. Else an old request would get its old receipt, and the credits a second time."""
        for table in ("ledger_days", "ledger_lines"):
            self._execute(f"DELETE FROM {table} WHERE day < ?", (day,))
        self._execute("DELETE FROM ledger_payments WHERE day < ? AND kind != ?", (day, BookingKind.PURCHASE))

    def pay(self, payment: Payment, now_ns: int) -> None:
        """As Ledger."""
        self._head.count("last_payment", 1)
        booked = payment._replace(number=self._head.numbers["last_payment"], booked_ns=now_ns)
        query = "INSERT INTO ledger_payments VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
        self._execute(query, (*booked, booked.owner, self._today))
        self._post(postings_of_payment(booked), now_ns)

    def close_account(self, account: str, now_ns: int) -> None:
        """As Ledger. The account's history stays, under a name that no identity can have."""
        for share in [share for share, payer in self.payers.items() if payer == account]:
            self.set_payer(share, "")
        self._set_last_items([item for item in self.last_items if item.account != account])
        if account not in self.balances:
            return
        self._head.count("closed_accounts", 1)
        closed = f"{account} (removed {self._head.numbers['closed_accounts']})"
        names = (closed, account)
        for column in ("giver", "taker", "owner"):
            self._execute(f"UPDATE ledger_payments SET {column} = ? WHERE {column} = ?", names)
        self._execute("UPDATE ledger_lines SET account = ? WHERE account = ?", names)
        self._execute("UPDATE ledger_lines SET subject = ? WHERE subject = ?", names)
        self.balances[closed] = self.balances.pop(account)
        if units := self.balances[closed].units:
            giver, taker = (closed, CLUSTER) if units > 0 else (CLUSTER, closed)
            self.pay(Payment(BookingKind.CLOSING, giver, taker, abs(units)), now_ns)
        del self.balances[closed]
        self._execute("DELETE FROM ledger_balances WHERE account IN (?, ?)", names)

    def _set_last_items(self, items: Sequence[HourItem]) -> None:
        ordered = sorted(items, key=lambda item: (item.kind, item.number))
        if ordered != self.last_items:
            self._execute("DELETE FROM ledger_last_hour")
            self._execute_many("INSERT INTO ledger_last_hour VALUES (?, ?, ?, ?, ?, ?, ?, ?)", ordered)
            self.last_items = ordered

    def _post(self, postings: Sequence[Posting], now_ns: int) -> None:
        """Add postings to the lines of the day, and to the balances. A debt ends when it is paid in full."""
        today = self._today
        self._execute(
            "INSERT OR IGNORE INTO ledger_days VALUES (?, ?)", (today, self.hour_began_ns or now_ns)
        )
        self._execute_many(
            "INSERT INTO ledger_lines VALUES (?, ?, ?, ?, ?) "
            "ON CONFLICT (day, account, kind, subject) DO UPDATE SET units = units + excluded.units",
            [(today, *posting) for posting in postings],
        )
        changed: dict[str, Balance] = {}
        for account, _, _, units in postings:
            had = changed.get(account) or self.balances.get(account, Balance())
            changed[account] = had._replace(units=had.units + units)
        self._put({name: each if each.units < 0 else Balance(each.units) for name, each in changed.items()})

    def _put(self, balances: dict[str, Balance]) -> None:
        rows = [(account, *balance) for account, balance in balances.items()]
        self._execute_many("INSERT OR REPLACE INTO ledger_balances VALUES (?, ?, ?, ?)", rows)
        self.balances.update(balances)
