"""Storage credits: balances, statements and payments (docs/hosting/credits.md).

Every identity may call most of these operations. `_account` is the one check of whose account it may use.
"""

from collections.abc import Iterator
from functools import partial

from wormfs.audit.records import RecordKind
from wormfs.core.alert_names import AlertName
from wormfs.core.auth.access import Permission, Principal, authorize
from wormfs.core.auth.accounts import check_whole_account, key_of
from wormfs.core.auth.identities import owner_of
from wormfs.core.errors import RefusedError
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.bookings import CLUSTER, HISTORY_DAYS, PROVIDER, Balance, BookingKind, Payment
from wormfs.core.shares.membership import share_named
from wormfs.core.wording import counted
from wormfs.hosting.admin.parts import bookkeeper_of
from wormfs.hosting.bookkeeper import Bookkeeper
from wormfs.hosting.ledger import CREDIT_UNITS, account_named, check_account, credits_text, decide_set_payer
from wormfs.hosting.standing import REMEDY, AccountStanding, Outlook
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.admin.operations import Cluster, operation
from wormfs.node.admin.problems import Grade, Problem
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import storage_credits_pb2 as pb

DAYS_DEFAULT = 31
PAYMENTS_DEFAULT, PAYMENTS_MAX = 100, 1000
PROBLEMS_MAX = 10
"""`wormfs status` names so many accounts, and counts the others."""


def _account(cluster: Cluster, principal: Principal, text: str, *, pays: bool = False) -> str:
    """The account that a request names, if the caller may use it. `pays`: it wants to transfer or buy.

    Raises RefusedError, also for an account that does not exist; for administrators NotFoundError.
    """
    check_whole_account(principal.short, cluster.access.table)
    own = _own_account(principal)
    if not own:
        try:
            authorize(principal, Permission.ADMINISTER)
        except RefusedError as error:
            raise RefusedError(f"{error.message}; for a user's account, add --url and --login") from None
    account = account_named(text) if text else own or CLUSTER
    if account != own or (pays and not principal.account):
        authorize(principal, Permission.ADMINISTER)
    key = key_of(principal.short, cluster.access.table)
    if pays and key is not None and key.read_only:
        raise RefusedError(f"{principal.short} may not do this: use an API key without limits to pay")
    bookkeeper_of(cluster)
    if account not in (CLUSTER, PROVIDER, own):
        cluster.machine.read(lambda state: check_account(state, account))
    return account


def _own_account(principal: Principal) -> str:
    """Of a user, or of a hosted node that is its own owner; else empty.

    The node of a user does not get this user's account: a stolen node would show shares and payments.
    """
    return principal.account or (principal.short if owner_of(principal.short) == principal.short else "")


@operation(m.STORAGECREDITS_GET_BALANCE, Permission.CONNECT)
async def get_balance(cluster: Cluster, principal: Principal, request: pb.GetBalanceRequest) -> pb.Balance:
    """One account; for an administrator without an account of its own, the cluster's. Raises RefusedError."""
    (balance,) = _balances(cluster, _account(cluster, principal, request.account))
    return balance


@operation(m.STORAGECREDITS_LIST_BALANCES, Permission.CONNECT)
async def list_balances(
    cluster: Cluster, principal: Principal, _: pb.ListBalancesRequest
) -> pb.ListBalancesReply:
    """All accounts for an administrator, else the caller's own. Raises RefusedError."""
    own = _account(cluster, principal, "")
    balances = _balances(cluster, "" if Permission.ADMINISTER in principal.permissions else own)
    hours = cluster.machine.read(lambda state: state.ledger.settled_hours)
    return pb.ListBalancesReply(balances=balances, settled_hours=hours)


def _balances(cluster: Cluster, only: str) -> list[pb.Balance]:
    bookkeeper = bookkeeper_of(cluster)
    provider = bookkeeper.provider.name if bookkeeper.provider is not None else ""
    outlooks = bookkeeper.outlooks(only)
    found = {each.account: _balance_message(each, provider) for each in outlooks}
    items = {
        item.number: item for each in outlooks for item in each.items if item.kind == BookingKind.STORING
    }

    def add_shares(state: SqliteState) -> None:
        for share in sorted(state.shares.all.values(), key=lambda share: share.name):
            if (balance := found.get(state.ledger.payers.get(share.number, ""))) is not None:
                cost = balance.shares.add(share=share.name)
                if item := items.get(share.number):
                    cost.chunk_bytes, cost.hourly_units = item.chunk_bytes, -item.units

    cluster.machine.read(add_shares)
    return list(found.values())


def _balance_message(outlook: Outlook, provider: str) -> pb.Balance:
    message = pb.Balance(
        account=outlook.account,
        units=outlook.units,
        credit_units=CREDIT_UNITS,
        hourly_units=outlook.hourly_units,
        standing=f"STANDING_{outlook.standing.name}",
        warning=outlook.warning and f"{outlook.warning}; {REMEDY}",
        read_only_ns=outlook.read_only_ns,
        kept_until_ns=outlook.kept_until_ns,
        provider=provider,
    )
    for item in outlook.items:
        if item.kind == BookingKind.KEEPING:
            disk = message.disks.add(disk=item.number, node=item.name, chunk_bytes=item.chunk_bytes)
            disk.reputation, disk.uptime, disk.hourly_units = item.reputation, item.uptime, item.units
    return message


@operation(m.STORAGECREDITS_LIST_STATEMENTS, Permission.CONNECT)
async def list_statements(
    cluster: Cluster, principal: Principal, request: pb.ListStatementsRequest
) -> pb.ListStatementsReply:
    """The daily statements of one account, the newest first. Raises RefusedError."""
    account = _account(cluster, principal, request.account)
    count = min(request.days or DAYS_DEFAULT, HISTORY_DAYS + 1)
    units = cluster.machine.read(lambda state: state.ledger.balances.get(account, Balance()).units)
    reply = pb.ListStatementsReply(account=account, credit_units=CREDIT_UNITS)
    for day in cluster.machine.read(lambda state: state.ledger.days(account, count)):
        statement = reply.statements.add(day=day.day, began_ns=day.began_ns, closing_units=units)
        for line in day.lines:
            statement.lines.add(kind=_kind_name(line.kind), subject=line.subject, units=line.units)
            units -= line.units
        statement.opening_units = units
    return reply


@operation(m.STORAGECREDITS_LIST_PAYMENTS, Permission.CONNECT)
async def list_payments(
    cluster: Cluster, principal: Principal, request: pb.ListPaymentsRequest
) -> pb.ListPaymentsReply:
    """The payments from and to one account, the newest first. Raises RefusedError."""
    account = _account(cluster, principal, request.account)
    before, limit = min(request.before or NUMBER_MAX, NUMBER_MAX), request.limit or PAYMENTS_DEFAULT
    found = cluster.machine.read(
        lambda state: state.ledger.payments(account, before, min(limit, PAYMENTS_MAX))
    )
    return pb.ListPaymentsReply(account=account, credit_units=CREDIT_UNITS, payments=map(_message, found))


@operation(m.STORAGECREDITS_TRANSFER, Permission.CONNECT)
async def transfer(cluster: Cluster, principal: Principal, request: pb.TransferRequest) -> pb.Payment:
    """Raises RefusedError, and as decide_payment."""
    giver, taker = _account(cluster, principal, request.account, pays=True), account_named(request.to)
    payment = Payment(BookingKind.TRANSFER, giver, taker, request.units, request.request_id, request.note)
    return _message(await bookkeeper_of(cluster).pay(payment, partial(_audit, cluster, principal)))


@operation(m.STORAGECREDITS_PURCHASE, Permission.CONNECT)
async def purchase(cluster: Cluster, principal: Principal, request: pb.PurchaseRequest) -> pb.Payment:
    """Raises RefusedError, and as Bookkeeper.buy."""
    buyer = _account(cluster, principal, request.account, pays=True)
    bookkeeper, audit = bookkeeper_of(cluster), partial(_audit, cluster, principal)
    return _message(await bookkeeper.buy(buyer, request.units, request.request_id, request.card_token, audit))


@operation(m.STORAGECREDITS_GIVE, Permission.ADMINISTER)
async def give(cluster: Cluster, _: Principal, request: pb.GiveRequest) -> pb.Payment:
    """Give credits from the cluster's own account. Raises as decide_payment."""
    taker = account_named(request.to)
    payment = Payment(BookingKind.GIFT, CLUSTER, taker, request.units, request.request_id, request.note)
    return _message(await bookkeeper_of(cluster).pay(payment))


@operation(m.STORAGECREDITS_SET_PAYER, Permission.ADMINISTER)
async def set_payer(cluster: Cluster, _: Principal, request: pb.SetPayerRequest) -> pb.SetPayerReply:
    """Name the account that pays for a share. Raises NotFoundError, and as decide_set_payer."""
    payer = request.payer and account_named(request.payer)
    await bookkeeper_of(cluster).change(
        lambda state: decide_set_payer(state, share_named(state, request.share).number, payer)
    )
    return pb.SetPayerReply(share=request.share, payer=payer)


def _audit(cluster: Cluster, principal: Principal, payment: Payment) -> None:
    """The audit trail gets new payments only: else any user could fill it with repeated requests."""
    what = f"{BookingKind(payment.kind).name.title()} {payment.number}"
    amount = f"{credits_text(payment.units)} credits from {payment.giver} to {payment.taker}"
    cluster.trail.add(RecordKind.ADMIN, principal, f"{what}: {amount}, request id {payment.request_id}")


def _message(payment: Payment) -> pb.Payment:
    return pb.Payment(
        number=payment.number,
        kind=_kind_name(payment.kind),
        giver=payment.giver,
        taker=payment.taker,
        units=payment.units,
        booked_ns=payment.booked_ns,
        note=payment.note,
    )


def _kind_name(kind: int) -> str:
    return f"BOOKING_KIND_{BookingKind(kind).name}"


def credit_problems(bookkeeper: Bookkeeper) -> Iterator[Problem]:
    """Accounts that run out, the worst first. They are notes: the cluster itself is well."""
    outlooks = bookkeeper.outlooks()
    short = sorted([each for each in outlooks if each.warning], key=lambda each: -each.standing)
    for each in short[:PROBLEMS_MAX]:
        alert: AlertName = "CreditsLow" if each.standing is AccountStanding.WARNED else "CreditsOut"
        yield Problem(Grade.NOTE, each.warning, REMEDY, alert, each.account)
    if more := len(short[PROBLEMS_MAX:]):
        text = f"storage credits run out for {counted(more, 'more account')}"
        yield Problem(Grade.NOTE, text, "`wormfs credits` shows all", "CreditsLow", "more accounts")
