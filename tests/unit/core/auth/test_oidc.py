"""How accounts follow their groups, the clock and a restore."""

from contextlib import closing

import pytest

from wormfs.core import oidc_changes
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.oidc import GroupRule, Membership, rights_by_rules, subject_key
from wormfs.core.auth.rights import Role, ShareGrant
from wormfs.core.errors import ExistsError, RefusedError
from wormfs.core.events import AccountRemoved, ClusterFormed, FeaturesEnabled
from wormfs.core.features import Feature
from wormfs.core.objects.buckets import decide_create_bucket
from wormfs.core.oidc_changes import decide_confirm, decide_rights, find_account, find_membership, new_account
from wormfs.core.shares.renaming import decide_rename_share
from wormfs.core.state import At, Decision
from wormfs.core.types import Policy
from wormfs.hosting.admin.sign_up import check_free
from wormfs.metadata.state.entries import LogEntry, apply_entry
from wormfs.metadata.state.restored import begin_again
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.settings.hosting import RegistrationConfig

KEY = subject_key("https://login.example.org", "7")
RULES = [GroupRule("staff", Role.VIEWER)]
KNOWN = Membership(confirmed_ns=1, until_ns=100, subject="7", groups=("staff",), tokens_after_ns=1)


def log(state, decision):
    apply_entry(state, LogEntry(state.head.applied + 1, 1, 1, decision.events))


@pytest.fixture
def state(tmp_path):
    with closing(SqliteState.at(tmp_path / "state.db")) as made:
        log(made, Decision((ClusterFormed("c", "test", Policy(2, 1, 65536)),)))
        log(made, decide_confirm(made, new_account(made, KEY, "anna", 1), KNOWN, RULES, 1))
        yield made


def is_suspended(state, rules, now_ns):
    asked = (state, find_account(state, KEY), find_membership(state, KEY), rules)
    log(state, decide_rights(*asked, now_ns))
    assert not decide_rights(*asked, now_ns).events
    rights = state.access.table.rights["user/anna"]
    assert rights.role is (Role.NONE if rights.revoked_s else Role.VIEWER)
    return rights.revoked_s > 0


@pytest.mark.parametrize("rules", [RULES, None])
def test_a_user_who_is_not_confirmed_in_time_is_suspended(state, rules):
    assert not is_suspended(state, rules, 99)
    assert is_suspended(state, rules, 100)


def test_access_follows_the_rule_of_the_group(state):
    assert is_suspended(state, [GroupRule("others", Role.ADMIN)], 2)
    assert not is_suspended(state, RULES, 3)


def test_a_group_keeps_a_share_that_is_renamed(state):
    log(state, decide_create_bucket(state, At(9, 9), "photos", "user/root", None, object_lock=False))
    log(state, decide_rename_share(state, state.shares.all[1], "pictures"))
    assert not is_suspended(state, [GroupRule("staff", Role.VIEWER, shares=("photos",))], 2)
    assert state.access.table.rights["user/anna"].shares == (ShareGrant(1),)


def test_a_backup_brings_no_group_back(state):
    assert state.accounts.logins() == state.accounts.links() == []
    state.commit()
    begin_again(state)
    assert is_suspended(state, RULES, 2)


def test_the_same_subject_of_another_issuer_is_another_user(state, monkeypatch):
    other = subject_key("https://other.example.org", "7")
    assert find_account(state, other) is None
    made = [new_account(state, other, name, 2).name for name in ("anna", "anna/key", "李")]
    assert made == [f"anna-{other[-8:]}", "anna-key", f"user-{other[-8:]}"]
    monkeypatch.setattr(oidc_changes, "USERS_MAX", 1)
    with pytest.raises(RefusedError, match="remove some"):
        new_account(state, other, "bert", 2)


@pytest.mark.parametrize(
    ("given", "name"),
    [
        ("jürgen.müller", "jurgen.muller"),
        ("ju\u0308rgen", "jurgen"),
        ("Łukasz.Søren.Weiß", "Lukasz.Soren.Weiss"),
        ("nguyễn.đức@example.org", "nguyen.duc-example.org"),
        ("ánna", "anna-SUFFIX"),
        ("иван@example.org", "example.org-SUFFIX"),
        ("ß" * 100, "s" * 63),
    ],
)
def test_a_new_name_keeps_its_letters(state, given, name):
    key = subject_key("https://login.example.org", "8")
    assert new_account(state, key, given, 2).name == name.replace("SUFFIX", key[-8:])


def test_an_account_keeps_the_name_that_it_has(state):
    key = subject_key("https://login.example.org", "8")
    log(state, decide_confirm(state, Account("j-rgen.m-ller", key, 1), KNOWN, RULES, 1))
    assert find_account(state, key).name == "j-rgen.m-ller"


def test_several_groups_add_up():
    rules = [
        GroupRule("a", Role.OPERATOR, read_only_shares=("x", "y", "missing")),
        GroupRule("b", Role.VIEWER, shares=("x",), owner=(5, 6)),
        GroupRule("c", shares=("x",)),
    ]
    rights = rights_by_rules("user/anna", rules, {"x": 1, "y": 2, "z": 3})
    assert (rights.role, rights.all_files) == (Role.OPERATOR, False)
    assert rights.shares == (ShareGrant(1, False, 5, 6), ShareGrant(2, True))


def create_bucket(state, name, account):
    at = At(state.head.applied + 1, 1)
    log(state, decide_create_bucket(state, at, name, f"user/{account}", None, object_lock=False))
    return max(state.shares.all)


def rights_with(state, **rule):
    is_kept = (state, find_account(state, KEY), KNOWN, [GroupRule(**{"group": "staff"} | rule)], 2)
    log(state, decide_rights(*is_kept))
    assert not decide_rights(*is_kept).events
    rights = state.access.table.rights["user/anna"]
    return rights.creates_buckets, rights.shares


def test_rights_to_buckets_wait_for_their_feature(state):
    share = create_bucket(state, "design", "bert")
    rule = {"managed_shares": ("design", "missing"), "create_buckets": True}
    assert rights_with(state, **rule) == (False, (ShareGrant(share),))
    assert rights_with(state, **rule, all_files_as=(5, 6)) == (False, ())
    log(state, Decision((FeaturesEnabled((Feature.S3_RIGHTS,)),)))
    for more in ({}, {"all_files_as": (5, 6)}):
        assert rights_with(state, **rule, **more) == (True, (ShareGrant(share, manage=True),))


def test_a_user_has_the_own_buckets_while_a_group_creates_buckets(state):
    log(state, Decision((FeaturesEnabled((Feature.S3_RIGHTS,)),)))
    rights_with(state, create_buckets=True)
    create_bucket(state, "others", "bert")
    own = (True, (ShareGrant(create_bucket(state, "own", "anna")),))
    for meanwhile in ({"group": "others"}, {}, {"create_buckets": True, "all_files_as": (5, 6)}):
        assert rights_with(state, create_buckets=True) == own
        assert rights_with(state, **meanwhile)[1] == ()
    assert rights_with(state, create_buckets=True) == own


def test_nobody_chooses_the_name_of_a_removed_creator(state):
    create_bucket(state, "left", "anna")
    log(state, Decision((AccountRemoved("anna"),)))
    assert new_account(state, KEY, "anna", 2).name == f"anna-{KEY[-8:]}"
    with pytest.raises(ExistsError):
        check_free(state, "anna", RegistrationConfig())


def test_managing_goes_before_writing_and_reading():
    rules = [
        GroupRule("a", shares=("x",), read_only_shares=("y",)),
        GroupRule("b", managed_shares=("x", "y")),
    ]
    for ordered in (rules, rules[::-1]):
        rights = rights_by_rules("user/anna", ordered, {"x": 1, "y": 2})
        assert rights.shares == (ShareGrant(1, manage=True), ShareGrant(2, manage=True))
