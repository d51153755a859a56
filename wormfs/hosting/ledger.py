"""The rules of the ledger of storage credits: who pays for stored chunks, and who earns for keeping them.

Pure: a rule checks the state, and returns events. core/model/bookings.py has the rows,
docs/hosting/credits.md the prices.

One *credit* pays for one GiB of chunks for 30 days. Chunks include parity, so a policy's overhead is paid.
Amounts are whole *units* of one KiB for one hour.

No sum passes 63 bits. Balances sum to zero, so none is further from zero than the *circulation*, the sum of
all positive balances, and the rules keep that below CIRCULATION_MAX_UNITS. A line of a statement sums up a
limited number of limited bookings.
"""

import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from wormfs.core.auth.identities import Kind
from wormfs.core.errors import ExistsError, InvalidError, NotFoundError, PaymentError
from wormfs.core.events import Event, HourBegun, HourSettled, NewFormatUsed, PayerSet, PaymentBooked
from wormfs.core.model.bookings import CLUSTER, DAY_HOURS, PROVIDER, Balance, BookingKind, HourItem, Payment
from wormfs.core.state import Decision, StateView

CREDIT_UNITS = (1 << 20) * 30 * DAY_HOURS
PAYMENT_MAX_UNITS = 10**7 * CREDIT_UNITS
DAILY_PAYMENTS_MAX = 200
"""Of one account and kind. So nobody can fill the metadata with payments."""
CIRCULATION_MAX_UNITS = 1 << 62
"""Purchases and gifts stop at half of it, so that they never stop the settlements."""
HOUR_MAX_UNITS = 1 << 56
"""All items of one hour: 64 EiB of chunks."""
NOTE_MAX = 200
WHOLE = 1000
"""Reputation and uptime are thousandths."""
UPTIME_WANTED = 950
KEPT_HOURS = 90 * DAY_HOURS
"""The files of an account are kept for at least so many hours in debt."""
_REQUEST_ID = re.compile(r"[A-Za-z0-9_.:-]{1,64}")


class Kept(NamedTuple):
    """The chunks on one hosted disk during one hour."""

    host: str  # the account of the disk's owner
    chunk_bytes: int
    reputation: int  # thousandths; missed and failed proofs lower it
    uptime: int  # thousandths
    disk: int = 0  # its number
    node: str = ""  # the name of its node


def credits_text(units: int) -> str:
    """An amount in credits, such as `-12.5`. Rounded to six decimals, or to the first two that count."""
    for decimals in range(6, 11):
        scaled = (abs(units) * 10**decimals + CREDIT_UNITS // 2) // CREDIT_UNITS
        if scaled >= 10:
            break
    whole, part = divmod(scaled, 10**decimals)
    return f"{'-' * (units < 0)}{whole}.{part:0{decimals}}".rstrip("0").rstrip(".")


def charge_units(chunk_bytes: int) -> int:
    """What these chunks cost for one hour; rounded up."""
    return -(-chunk_bytes // 1024)


def earned_units(kept: Kept) -> int:
    """What a disk earns for one hour; rounded down, so never more than its chunks cost.

    Each point of uptime below the wanted one costs two points of the pay.
    """
    uptime_share = max(0, WHOLE - 2 * max(0, UPTIME_WANTED - kept.uptime))
    return kept.chunk_bytes * min(kept.reputation, WHOLE) * uptime_share // (1024 * WHOLE * WHOLE)


def account_named(text: str) -> str:
    """`user/anna`, which people may type as `anna`. Other accounts have a slash or brackets."""
    return text if "/" in text or text in (CLUSTER, PROVIDER) else f"{Kind.USER}/{text}"


def check_account(view: StateView, account: str) -> None:
    """Check that an account is a user's, or a host's that has earned. Raises InvalidError, NotFoundError."""
    if account in (CLUSTER, PROVIDER):
        raise InvalidError(f"{account} belongs to the ledger itself: name the account of a user")
    if account not in view.ledger.balances and not _is_user(view, account):
        raise NotFoundError(f"there is no account {account[:80]!r}: check the name of the user")


def _is_user(view: StateView, account: str) -> bool:
    kind, _, name = account.partition("/")
    return kind == Kind.USER and view.accounts.get(name) is not None


def decide_begin_hour(view: StateView, now_ns: int) -> Decision:
    """Begin the ledger's first hour. Begin an hour anew if the clock now shows a time before its start."""
    return Decision(()) if 0 < view.ledger.hour_began_ns <= now_ns else _logged(view, HourBegun())


def decide_settlement(
    view: StateView, share_bytes: Mapping[int, int], disks: Iterable[Kept], *, now_ns: int, hour_ns: int
) -> Decision:
    """Book one hour. `share_bytes`: the bytes of each share's chunks, by its number.

    Nobody is charged for a share without a payer. The disks of a removed user earn nothing.
    Items that would pass the limits of the sums are left out.
    """
    items = []
    for share, payer in sorted(view.ledger.payers.items()):
        if size_bytes := share_bytes.get(share, 0):
            name, units = view.shares.all[share].name, -charge_units(size_bytes)
            items.append(HourItem(payer, BookingKind.STORING, share, name, size_bytes, units))
    for kept in disks:
        if kept.host.startswith(f"{Kind.HOST}/") or _is_user(view, kept.host):
            figures = kept.chunk_bytes, earned_units(kept), kept.reputation, kept.uptime
            items.append(HourItem(kept.host, BookingKind.KEEPING, kept.disk, kept.node, *figures))
    space_units = min(HOUR_MAX_UNITS, CIRCULATION_MAX_UNITS - _circulation_units(view))
    fitting = []
    for item in items:
        if abs(item.units) <= space_units and item.chunk_bytes < 1 << 63:
            space_units -= abs(item.units)
            fitting.append(item)
    return _logged(view, HourSettled(tuple(fitting), now_ns + KEPT_HOURS * hour_ns))


def decide_set_payer(view: StateView, share: int, payer: str) -> Decision:
    """`payer`: an account; empty: nobody.

    Raises InvalidError, NotFoundError; PaymentError if the payer is in debt: the share would lose days of
    grace, and could be read-only or deletable at once.
    """
    if view.ledger.payers.get(share, "") == payer:
        return Decision(())
    if payer:
        check_account(view, payer)
        if view.ledger.balances.get(payer, Balance()).units < 0:
            raise PaymentError(f"{payer} is in debt, and cannot pay for another share: add credits first")
    return _logged(view, PayerSet(share, payer))


def is_repeated(view: StateView, payment: Payment) -> bool:
    """Whether this very payment is booked already. Raises ExistsError if another one has its request id."""
    booked = view.ledger.asked_for(payment)
    if booked is not None and (booked.taker, booked.units) != (payment.taker, payment.units):
        raise ExistsError(f"payment {booked.number} has the request id {booked.request_id}: choose a new id")
    return booked is not None


def decide_payment(view: StateView, payment: Payment) -> Decision:
    """Book a transfer, a purchase or a gift. No events: the request is a repeated one.

    Raises InvalidError, NotFoundError, ExistsError; PaymentError at a limit, or for too few credits.
    """
    _check_form(payment)
    if is_repeated(view, payment):
        return Decision(())
    check_account(view, payment.taker)
    if payment.kind == BookingKind.TRANSFER:
        _check_giver(view, payment)
    elif _circulation_units(view) + payment.units > CIRCULATION_MAX_UNITS // 2:
        raise PaymentError("the ledger has no space for so many more credits: ask for less")
    if payment.kind == BookingKind.PURCHASE and view.ledger.has_receipt(payment.note):
        raise ExistsError(f"the provider's payment {payment.note} is booked already: choose a new request id")
    if view.ledger.count_today(payment) >= DAILY_PAYMENTS_MAX:
        raise PaymentError(f"{payment.owner} has had {DAILY_PAYMENTS_MAX} such payments today: try tomorrow")
    return _logged(view, PaymentBooked(*payment[:6]))


def _check_form(payment: Payment) -> None:
    if not 0 < payment.units <= PAYMENT_MAX_UNITS:
        most = PAYMENT_MAX_UNITS // CREDIT_UNITS
        raise InvalidError(f"the amount must be more than zero, and {most:,} credits at most")
    if not _REQUEST_ID.fullmatch(payment.request_id):
        raise InvalidError("a payment needs a request id: use 1 to 64 letters, digits and _ . : -")
    if len(payment.note) > NOTE_MAX or not payment.note.isprintable():
        raise InvalidError(f"a note must be one line of {NOTE_MAX} printable characters at most")


def _check_giver(view: StateView, payment: Payment) -> None:
    giver = payment.giver
    check_account(view, giver)
    if giver == payment.taker:
        raise InvalidError(f"{giver} cannot give credits to itself")
    if (has := view.ledger.balances.get(giver, Balance()).units) < payment.units:
        raise PaymentError(f"{giver} has only {credits_text(has)} credits: give less")


def _circulation_units(view: StateView) -> int:
    return sum([max(0, balance.units) for balance in view.ledger.balances.values()])


def _logged(view: StateView, event: Event) -> Decision:
    """NewFormatUsed is logged only once: it would keep sessions from replaying their entries."""
    return Decision((event,) if view.content.new_format_used else (NewFormatUsed(), event))
