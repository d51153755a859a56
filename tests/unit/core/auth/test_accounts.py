"""What somebody may do who shows an API key, or has logged in."""

from dataclasses import replace

import pytest

from wormfs.core.auth.access import EVERYTHING, Link, Permission, Principal, authorize, resolve, with_key
from wormfs.core.auth.accounts import key_text
from wormfs.core.auth.identities import Identity, Kind, client_name, parse_identity, parse_short, user_uri
from wormfs.core.auth.permissions import User
from wormfs.core.auth.rights import AccessTable, ApiKey, Rights, Role, ShareGrant
from wormfs.core.auth.tokens import hash_secret
from wormfs.core.errors import InvalidError, RefusedError

SECRET = "s3cret"
KEY = ApiKey("anna/backup", hash_secret(SECRET), made_ns=10**9, until_ns=10**10)
TEXT = key_text(KEY.name, SECRET)
ANNA = User(1000, 100, frozenset((100, 7)))
RIGHTS = Rights("user/anna", Role.ADMIN, user=ANNA)
READ, WRITE = Permission.READ, Permission.WRITE
ROOT = Principal("pid 5 uid 0")
PHOTOS = ShareGrant(3)


def _table(rights: Rights = RIGHTS, key: ApiKey = KEY, *others: Rights) -> AccessTable:
    rows = {each.identity: each for each in (rights, *others)}
    return AccessTable(1, enforced=True, rights=rows, api_keys={key.name: key})


def _shown(connection: Principal, table: AccessTable) -> Principal:
    return with_key(resolve(connection, table), TEXT, table, now_ns=2 * 10**9)


def _laptop() -> Principal:
    return Principal("192.0.2.1:5", str(Identity("c", Kind.CLIENT, "laptop")), link=Link.TLS, issued_s=5)


def test_root_of_a_server_acts_as_the_user_of_the_key() -> None:
    found = _shown(ROOT, _table())
    assert (found.short, found.user, found.grants) == ("user/anna/backup", ANNA, None)
    for permission in (READ, WRITE, Permission.ADMINISTER, Permission.CONNECT):
        authorize(found, permission)
    for permission in (Permission.SERVE, Permission.MOUNT):
        with pytest.raises(RefusedError, match="over the connection of pid 5 uid 0"):
            authorize(found, permission)


def test_a_key_takes_rights_of_its_user_away() -> None:
    read_only = _shown(ROOT, _table(key=KEY._replace(read_only=True, role=Role.VIEWER)))
    assert (
        read_only.permissions & (READ | WRITE | Permission.VIEW | Permission.OPERATE)
        == READ | Permission.VIEW
    )
    of_share = _shown(ROOT, _table(key=KEY._replace(share=3, read_only=True)))
    assert of_share.grants == {3: ShareGrant(3, read_only=True)}
    assert WRITE not in of_share.permissions
    two = RIGHTS._replace(all_files=False, shares=(PHOTOS, ShareGrant(4)))
    assert _shown(ROOT, _table(two, KEY._replace(share=3))).grants == {3: PHOTOS}
    foreign = _shown(ROOT, _table(two, KEY._replace(share=5)))
    assert (foreign.grants, foreign.permissions & (READ | WRITE)) == ({}, Permission(0))


def test_a_key_never_gives_more_than_the_connection_has() -> None:
    same = Principal("pid 5 uid 1000", user=User(1000, 100, frozenset((100, 8))))
    found = _shown(same, _table())
    assert Permission.ADMINISTER not in found.permissions
    assert WRITE in found.permissions
    assert found.user == User(1000, 100, frozenset((100,)))
    other = Principal("pid 5 uid 1001", user=User(1001, 100, frozenset((100,))))
    assert not _shown(other, _table()).permissions & (READ | WRITE)
    for everybody in (None, User(0, 0, frozenset((0,)))):  # an account that acts as root
        assert _shown(other, _table(RIGHTS._replace(user=everybody))).user == other.user


def test_a_key_on_a_machine_that_is_bound_to_shares() -> None:
    bound = Rights("client/laptop", Role.NONE, all_files=False, shares=(ShareGrant(3, read_only=True),))
    for key, files in (
        (KEY, False),
        (KEY._replace(share=4, read_only=True), False),
        (KEY._replace(share=3), False),
        (KEY._replace(share=3, read_only=True), True),
    ):
        found = _shown(_laptop(), _table(RIGHTS, key, bound))
        assert (READ in found.permissions) == files, key
        assert Permission.VIEW not in found.permissions
        assert WRITE not in found.permissions
    assert READ in _shown(_laptop(), _table()).permissions  # that may use all files


@pytest.mark.parametrize(
    ("text", "now_ns", "why"),
    [
        (key_text(KEY.name, "other"), 2 * 10**9, "does not know this API key"),
        (key_text("anna/other", SECRET), 2 * 10**9, "does not know this API key"),
        (SECRET, 2 * 10**9, "does not know this API key"),
        ("", 2 * 10**9, "does not know this API key"),
        (TEXT, 10**10, "anna/backup has expired"),
    ],
)
def test_a_key_that_is_not_good_is_refused(text: str, now_ns: int, why: str) -> None:
    with pytest.raises(RefusedError, match=why) as refused:
        with_key(ROOT, text, _table(), now_ns)
    assert SECRET not in refused.value.message


def test_calls_end_when_the_rights_behind_their_key_change() -> None:
    """A server compares the principal with what a new table says: see AccessCopy.take."""
    for connection in (ROOT, _laptop()):
        before = _shown(connection, _table())
        assert resolve(before, _table()) == before
        shut_out = Rights("client/laptop", revoked_s=100)
        for table in (
            _table(RIGHTS._replace(role=Role.NONE)),
            replace(_table(), api_keys={}),
            replace(_table(), rights={}),
            _table(key=KEY._replace(made_ns=10**9 + 10**6)),  # revoked, and made anew
        ):
            assert resolve(before, table) != before
        assert (resolve(before, _table(RIGHTS, KEY, shut_out)) == before) == (connection is ROOT)


def test_somebody_who_logged_in_has_the_rights_of_the_account_until_it_is_removed() -> None:
    anna = Principal("192.0.2.1:5", user_uri("anna"), link=Link.TLS, issued_s=5)
    found = resolve(anna, _table())
    assert (found.user, found.short) == (ANNA, "user/anna")
    assert Permission.MOUNT not in found.permissions
    assert found.permissions != EVERYTHING
    gone = resolve(anna, AccessTable(2, enforced=True))
    assert gone.is_unauthenticated
    with pytest.raises(RefusedError, match="user/anna has no access any more"):
        authorize(gone, Permission.CONNECT)


def test_names_of_users_and_keys() -> None:
    assert parse_identity(user_uri("anna/backup")).short == "user/anna/backup"
    assert parse_short("user/anna") == client_name("user/anna") == "user/anna"
    for name in ("", "anna/", "/x", "a/b/c", "a b", "anna?restricted"):
        with pytest.raises(InvalidError):
            user_uri(name)
    for text in ("user/anna/backup", "user/", "person/anna"):
        with pytest.raises(InvalidError):
            parse_short(text)


def test_a_limited_key_that_was_stored_with_the_role_of_an_administrator_loses_it():
    roles = Permission.VIEW | Permission.OPERATE | Permission.ADMINISTER
    assert _shown(ROOT, _table(key=KEY._replace(read_only=True))).permissions & roles == Permission.VIEW
    assert not _shown(ROOT, _table(key=KEY._replace(share=3))).permissions & roles
