"""Ending an account's sharing links changes its mark, and nothing else that the account has."""

import pytest

from tests.unit.master.test_share_gate import shared
from wormfs.core.account_changes import (
    LINKS_MAX,
    LINKS_MAX_BYTES,
    decide_add_account,
    decide_add_link,
    decide_log_in,
    decide_make_key,
)
from wormfs.core.auth.accounts import Account, Login, find_key, key_text, link_key
from wormfs.core.auth.rights import ApiKey, Rights, Role
from wormfs.core.auth.tokens import hash_secret
from wormfs.core.events import PaymentBooked
from wormfs.core.model.bookings import CLUSTER, BookingKind
from wormfs.core.state import Decision

ANNA = Account("anna", "a hash", made_ns=5)
KEY = ApiKey("anna/backup", hash_secret("secret"), made_ns=5, until_ns=1 << 62)  # as old as the account
LOGIN = Login("1", "anna", "another hash", 5, 1 << 62, "192.0.2.1")


def belongings(state):
    key = find_key(key_text(KEY.name, "secret"), state.access.table, 6)
    password_hash = state.accounts.get("anna").password_hash
    return password_hash, state.accounts.logins("anna"), key, state.ledger.balances[ANNA.identity]


async def test_only_the_mark_changes_when_a_share_is_lost_and_it_never_comes_back(tmp_path):
    async with shared(tmp_path) as world:
        machine = world.served.machine
        machine.change(lambda state: decide_add_account(state, ANNA, Rights(ANNA.identity, Role.NONE, False)))
        machine.change(lambda state: decide_make_key(state, KEY))
        machine.change(lambda state: decide_log_in(state, LOGIN, ANNA.password_hash))
        payment = PaymentBooked(BookingKind.GIFT, CLUSTER, ANNA.identity, 700, "", "")
        machine.change(lambda _: Decision((payment,)))
        before, marks = machine.read(belongings), []
        assert (*before[:3], before[3].units) == (ANNA.password_hash, [LOGIN], KEY, 700)
        for change in (world.grant, world.revoke, world.grant, world.revoke):
            await change("photos", ANNA.identity)
            marks.append(machine.read(lambda state: state.accounts.get("anna").mark))
            assert machine.read(belongings) == before
        assert (marks[0], marks[2], len(set(marks))) == (ANNA.mark, marks[1], 3)


@pytest.mark.parametrize(("note_bytes", "most"), [(1, LINKS_MAX), (LINKS_MAX_BYTES // 4, 4)])
async def test_records_of_links_are_limited_and_expired_ones_make_way(tmp_path, note_bytes, most):
    async with shared(tmp_path) as world:
        machine = world.served.machine
        machine.change(lambda state: decide_add_account(state, ANNA, Rights(ANNA.identity, Role.NONE, False)))

        def add(number, now_ns):
            record = Login(number, "anna", link_key("anna", number), now_ns, now_ns + 10, "n" * note_bytes)
            return bool(machine.change(lambda state: decide_add_link(state, record)).events)

        assert [add(str(number), 0) for number in range(most + 1)] == [True] * most + [False]
        assert add("later", 10)
        assert machine.read(lambda state: [each.number for each in state.accounts.links()]) == ["later"]
        assert machine.read(lambda state: state.accounts.logins()) == []
