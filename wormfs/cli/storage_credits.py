"""`wormfs credits`: balances, statements and payments of storage credits.

All amounts that people see are credits. Days count from 1, as on the page.
"""

import argparse
import re
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from fractions import Fraction
from typing import Any, Protocol

from wormfs.cli.connection import add_cluster_options, target_of
from wormfs.cli.habits import report
from wormfs.cli.output import print_json, table
from wormfs.cli.parsing import Subparsers, command, positive_int
from wormfs.cli.rest import add_user_options, as_user, is_for_user
from wormfs.client.calls import call_master
from wormfs.core.errors import ConfigError, UnavailableError
from wormfs.core.model.bookings import DAY_HOURS, HISTORY_DAYS
from wormfs.core.wording import human_bytes
from wormfs.hosting.ledger import CREDIT_UNITS, PAYMENT_MAX_UNITS, credits_text
from wormfs.hosting.standing import utc_minute_text
from wormfs.rpc import methods as m
from wormfs.rpc.methods import Method, Reply, Request
from wormfs.rpc.plain import enum_name, to_plain
from wormfs.rpc.v1 import storage_credits_pb2 as pb

_ACCOUNT = "a user such as anna, or host/NAME; for administrators"
ROUTES: Mapping[str, str] = {
    m.STORAGECREDITS_GET_BALANCE.name: "GET /credits",
    m.STORAGECREDITS_LIST_BALANCES.name: "GET /credits/accounts",
    m.STORAGECREDITS_LIST_STATEMENTS.name: "GET /credits/statements",
    m.STORAGECREDITS_LIST_PAYMENTS.name: "GET /credits/payments",
    m.STORAGECREDITS_TRANSFER.name: "POST /credits/transfers",
    m.STORAGECREDITS_PURCHASE.name: "POST /credits/purchases",
    m.STORAGECREDITS_GIVE.name: "POST /credits/gifts",
    m.STORAGECREDITS_SET_PAYER.name: "PUT /shares/{share}/payer",
}
"""Of the REST API, by the name of the method."""


class _Ask(Protocol):
    def __call__(self, method: Method[Request, Reply], request: Request, /) -> Reply: ...


@contextmanager
def _asking(arguments: argparse.Namespace) -> Iterator[_Ask]:
    """Asks as the user whom the options name, or else as this machine."""
    if is_for_user(arguments):
        with as_user(arguments) as client:
            yield lambda method, request: client.call(ROUTES[method.name], method, request)
    else:
        target = target_of(arguments)
        yield lambda method, request: call_master(target, method, request)


def add_parsers(subparsers: Subparsers) -> None:
    """Add `credits`, and its actions `statement`, `transfer`, `buy`, `give` and `payer`."""
    examples = [
        "wormfs credits                    # all accounts",
        "wormfs credits --account anna     # what anna pays for each share, and earns with each disk",
        "wormfs credits --account anna --history",
        "wormfs credits --url https://10.0.0.1:7443 --ca trusted.pem --login anna   # as anna herself",
    ]
    top = command(subparsers, "credits", _show, examples=examples)
    top.add_argument("--history", action="store_true", help="the last 31 days, and the last 100 payments")
    actions = top.add_subparsers(metavar="ACTION")
    statement, transfer, buy, give, payer = _add_actions(actions)
    for parser in (top, statement, transfer, buy, give, payer):
        if parser is not top:
            parser.argument_default = argparse.SUPPRESS  # else options before the action would be lost
        if parser not in (give, payer):
            parser.add_argument("--account", metavar="USER", help=_ACCOUNT)
        add_cluster_options(parser)
        add_user_options(parser)
        parser.add_argument("--json", action="store_true", help="for programs; see docs/hosting/credits.md")


def _add_actions(actions: Subparsers) -> tuple[argparse.ArgumentParser, ...]:
    text, examples = "show daily statements", ["wormfs credits statement --account anna --days 7"]
    statement = command(actions, "statement", _statement, text, examples=examples)
    statement.add_argument(
        "--days", type=positive_int(HISTORY_DAYS), default=2, help="so many of the newest, with today (2)"
    )
    text, examples = "give credits to another account", ["wormfs credits transfer ben 2.5 --account anna"]
    transfer = command(actions, "transfer", _transfer, text, examples=examples)
    text, examples = "buy credits from the payment provider", ["wormfs credits buy 100 --account anna"]
    buy = command(actions, "buy", _buy, text, examples=examples)
    buy.add_argument("--card", default="", metavar="TOKEN", help="the provider's name for a means of payment")
    text, examples = "give credits from the cluster's own account", ["wormfs credits give anna 100"]
    give = command(actions, "give", _give, text, examples=examples)
    for parser in (transfer, give):
        parser.add_argument("to", metavar="USER", help="who gets the credits")
        parser.add_argument("--note", default="", help="one line, for both accounts")
    for parser in (transfer, buy, give):
        parser.add_argument("units", metavar="CREDITS", type=_units, help="such as 100 or 2.5")
        parser.add_argument(
            "--request-id", metavar="ID", help="a command with the same id pays only once (a new one)"
        )
    examples = ["wormfs credits payer photos anna", "wormfs credits payer photos --nobody"]
    payer = command(actions, "payer", _payer, "say who pays for a share", examples=examples)
    payer.add_argument("share", metavar="SHARE", help="as `wormfs share list` shows it")
    who = payer.add_mutually_exclusive_group(required=True)
    who.add_argument("payer", nargs="?", metavar="USER", help="pays from the next booked hour on")
    who.add_argument("--nobody", action="store_true", help="the cluster's own account bears the cost")
    return statement, transfer, buy, give, payer


def _units(text: str) -> int:
    """An argument type: whole units, from credits. Rounds down."""
    is_number = re.fullmatch(r"[0-9]{1,12}(\.[0-9]{1,12})?", text)
    units = int(Fraction(text) * CREDIT_UNITS) if is_number else 0
    if not 0 < units <= PAYMENT_MAX_UNITS:
        most = PAYMENT_MAX_UNITS // CREDIT_UNITS
        raise argparse.ArgumentTypeError(f"expected credits such as 2.5, and {most} at most; not {text!r}")
    return units


def _show(arguments: argparse.Namespace) -> int:
    if arguments.history:
        return _history(arguments)
    with _asking(arguments) as ask:
        if arguments.account:
            balances = [ask(m.STORAGECREDITS_GET_BALANCE, pb.GetBalanceRequest(account=arguments.account))]
        else:
            balances = list(ask(m.STORAGECREDITS_LIST_BALANCES, pb.ListBalancesRequest()).balances)
    if arguments.json:
        print_json([to_plain(balance) for balance in balances])
    else:
        print(account_text(balances[0]) if len(balances) == 1 else accounts_text(balances))
    return 0


def _history(arguments: argparse.Namespace) -> int:
    with _asking(arguments) as ask:
        days = ask(m.STORAGECREDITS_LIST_STATEMENTS, pb.ListStatementsRequest(account=arguments.account))
        paid = ask(m.STORAGECREDITS_LIST_PAYMENTS, pb.ListPaymentsRequest(account=arguments.account))
    if arguments.json:
        print_json(to_plain(days) | to_plain(paid))
    else:
        print(history_text(days, paid))
    return 0


def _statement(arguments: argparse.Namespace) -> int:
    request = pb.ListStatementsRequest(account=arguments.account, days=arguments.days)
    with _asking(arguments) as ask:
        reply = ask(m.STORAGECREDITS_LIST_STATEMENTS, request)
    if arguments.json:
        print_json(to_plain(reply))
    else:
        print(statements_text(reply))
    return 0


def _transfer(arguments: argparse.Namespace) -> int:
    fields = {"account": arguments.account, "to": arguments.to, "note": arguments.note}
    return _pay(arguments, m.STORAGECREDITS_TRANSFER, fields)


def _buy(arguments: argparse.Namespace) -> int:
    fields = {"account": arguments.account, "card_token": arguments.card}
    return _pay(arguments, m.STORAGECREDITS_PURCHASE, fields)


def _give(arguments: argparse.Namespace) -> int:
    if arguments.account:
        raise ConfigError("a gift comes from the cluster's own account: use `transfer` with --account")
    return _pay(arguments, m.STORAGECREDITS_GIVE, {"to": arguments.to, "note": arguments.note})


def _pay(arguments: argparse.Namespace, method: Method[Request, pb.Payment], fields: dict[str, str]) -> int:
    request_id = arguments.request_id or str(uuid.uuid4())
    values: dict[str, Any] = {"units": arguments.units, "request_id": request_id, **fields}
    request = method.request(**values)
    with _asking(arguments) as ask:
        try:
            payment = ask(method, request)
        except UnavailableError as error:
            again = f"the payment may be booked or not: run the command again with --request-id {request_id}"
            raise UnavailableError(f"{error.message}; {again}") from error
    if arguments.json:
        print_json(to_plain(payment))
    else:
        print(payment_text(payment))
    return 0


def _payer(arguments: argparse.Namespace) -> int:
    request = pb.SetPayerRequest(share=arguments.share, payer=arguments.payer)
    with _asking(arguments) as ask:
        reply = ask(m.STORAGECREDITS_SET_PAYER, request)
    return report(arguments, to_plain(reply), f"{reply.payer or 'nobody'} pays for the share {reply.share}")


# --- text for people ------------------------------------------------------------------------------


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
