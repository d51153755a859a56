"""A real state with three users and their shares. Every event goes through the bytes of the log."""

from collections.abc import Iterable, Mapping

from tests.unit.core.memory_state import World
from wormfs.core import events as ev
from wormfs.core.auth.accounts import Account
from wormfs.core.model.bookings import CLUSTER, PROVIDER, Balance, BookingKind, Payment
from wormfs.core.shares.membership import decide_make_share
from wormfs.core.state import Decision
from wormfs.hosting.ledger import Kept, decide_begin_hour, decide_payment, decide_set_payer, decide_settlement
from wormfs.hosting.standing import Outlook, outlooks
from wormfs.metadata.state.entries import LogEntry, pack_entry, read_entry

ANNA, BEN, CEM = USERS = ("user/anna", "user/ben", "user/cem")
"""They pay for the shares 1, 2 and 3."""
HOUR_NS = 3600 * 10**9
GIB = 1 << 30


class Books(World):
    def __init__(self) -> None:
        super().__init__()
        self.request_count = 0
        for number, user in enumerate(USERS, 1):
            self.add_user(user)
            self.log(decide_make_share(self.state, f"share{number}", self.folder(b"%d" % number)))
            self.log(decide_set_payer(self.state, number, user))
        self.log(decide_begin_hour(self.state, self.at.time_ns))

    def log(self, decision: Decision) -> None:
        self.apply(*read_entry(pack_entry(LogEntry(1, 1, 1, decision.events))).events)

    def add_user(self, user: str) -> None:
        self.apply(ev.AccountSet(Account(user.removeprefix("user/"), "", 0)))

    def settle(self, share_bytes: Mapping[int, int], disks: Iterable[Kept] = (), hours: int = 1) -> None:
        for _ in range(hours):
            self.at = self.at._replace(time_ns=self.at.time_ns + HOUR_NS - 10)
            now_ns = self.next().time_ns
            self.log(decide_settlement(self.state, share_bytes, disks, now_ns=now_ns, hour_ns=HOUR_NS))

    def pay(self, giver: str, taker: str, units: int, request_id: str = "", note: str = "") -> None:
        self.request_count += 1
        request_id = request_id or f"request-{self.request_count}"
        kind = {PROVIDER: BookingKind.PURCHASE, CLUSTER: BookingKind.GIFT}.get(giver, BookingKind.TRANSFER)
        note = f"receipt {taker} {request_id}" if giver == PROVIDER else note
        self.log(decide_payment(self.state, Payment(kind, giver, taker, units, request_id, note)))

    def units(self, account: str) -> int:
        return self.state.ledger.balances.get(account, Balance()).units

    def outlook(self, account: str) -> Outlook:
        return outlooks(self.state.ledger, now_ns=self.at.time_ns, hour_ns=HOUR_NS, only=account)[0]
