"""What `wormfs credits` shows to people. All amounts are credits. Days count from 1, as on the page."""

from collections.abc import Sequence

from wormfs.cli.output import table
from wormfs.core.model.bookings import DAY_HOURS
from wormfs.core.wording import human_bytes
from wormfs.hosting.ledger import credits_text
from wormfs.hosting.standing import utc_minute_text
from wormfs.rpc.plain import enum_name
from wormfs.rpc.v1 import storage_credits_pb2 as pb

_MONTH_HOURS = 30 * DAY_HOURS


def _monthly(hourly_units: int) -> str:
    return credits_text(_MONTH_HOURS * hourly_units)


def _standing(balance: pb.Balance) -> str:
    return enum_name(pb.Standing.DESCRIPTOR, balance.standing).replace("_", "-")


def _kind(kind: int) -> str:
    return enum_name(pb.BookingKind.DESCRIPTOR, kind)


def accounts_text(balances: Sequence[pb.Balance]) -> str:
    """One line for each account, and then the warnings."""
    if not balances:
        return "No account has paid or earned yet. `wormfs credits payer SHARE USER` lets a user pay."
    rows = [
        [
            each.account,
            credits_text(each.units),
            _monthly(each.hourly_units) if each.shares or each.disks else "",
            str(len(each.shares) or ""),
            str(len(each.disks) or ""),
            _standing(each),
        ]
        for each in balances
    ]
    header = ["ACCOUNT", "CREDITS", "IN 30 DAYS", "SHARES", "DISKS", "STANDING"]
    warnings = [f"warning: {each.warning}" for each in balances if each.warning]
    return "\n".join([table(header, rows, right=frozenset(range(1, 5))), *warnings])


def account_text(balance: pb.Balance) -> str:
    """One account, with its shares and disks."""
    has, gains = credits_text(balance.units), _monthly(abs(balance.hourly_units))
    trend = f", and {'pays' if balance.hourly_units < 0 else 'earns'} {gains} in 30 days"
    parts = [f"{balance.account} has {has} credits{trend if balance.hourly_units else ''}."]
    if balance.warning:
        parts.append(f"warning: {balance.warning}")
    if balance.shares:
        rows = [
            [each.share, human_bytes(each.chunk_bytes), _monthly(each.hourly_units)]
            for each in balance.shares
        ]
        parts.append(table(["SHARE", "CHUNKS", "COSTS IN 30 DAYS"], rows, right=frozenset({1, 2})))
    if balance.disks:
        rows = [
            [
                each.node,
                str(each.disk),
                human_bytes(each.chunk_bytes),
                f"{each.reputation / 10:.1f}%",
                f"{each.uptime / 10:.1f}%",
                _monthly(each.hourly_units),
            ]
            for each in balance.disks
        ]
        header = ["NODE", "DISK", "CHUNKS", "REPUTATION", "UPTIME", "EARNS IN 30 DAYS"]
        parts.append(table(header, rows, right=frozenset(range(1, 6))))
    return "\n\n".join(parts)


def statements_text(reply: pb.ListStatementsReply) -> str:
    """Each day with all its lines; the oldest first."""
    parts = []
    for each in reversed(reply.statements):
        rows = [
            ["opening balance", "", credits_text(each.opening_units)],
            *[[_kind(line.kind), line.subject, credits_text(line.units)] for line in each.lines],
            ["closing balance", "", credits_text(each.closing_units)],
        ]
        title = f"{reply.account}, day {each.day + 1}, from {utc_minute_text(each.began_ns)}"
        parts.append(f"{title}\n{table(['BOOKING', 'FOR', 'CREDITS'], rows, right=frozenset({2}))}")
    return "\n\n".join(parts) or f"Nothing is booked for {reply.account}."


def history_text(days: pb.ListStatementsReply, paid: pb.ListPaymentsReply) -> str:
    """One line for each day, and one for each payment; the oldest first."""
    if not days.statements:
        return f"Nothing is booked for {days.account}."
    rows = []
    for each in reversed(days.statements):
        storing, keeping = (
            sum([line.units for line in each.lines if line.kind == kind])
            for kind in (pb.BOOKING_KIND_STORING, pb.BOOKING_KIND_KEEPING)
        )
        payments = each.closing_units - each.opening_units - storing - keeping
        figures = map(credits_text, (storing, keeping, payments, each.closing_units))
        rows.append([str(each.day + 1), utc_minute_text(each.began_ns), *figures])
    header = ["DAY", "FROM", "STORING", "KEEPING", "PAYMENTS", "BALANCE"]
    parts = [days.account, table(header, rows, right=frozenset({0, 2, 3, 4, 5}))]
    if paid.payments:
        lines = [
            f"{utc_minute_text(each.booked_ns)}  {payment_text(each)}" for each in reversed(paid.payments)
        ]
        parts.append("\n".join(lines))
    return "\n\n".join(parts)


def payment_text(payment: pb.Payment) -> str:
    """Such as `transfer 7: 2.5 credits from user/anna to user/ben (thanks)`."""
    amount = f"{credits_text(payment.units)} credits from {payment.giver} to {payment.taker}"
    return f"{_kind(payment.kind)} {payment.number}: {amount}" + (
        f" ({payment.note})" if payment.note else ""
    )
