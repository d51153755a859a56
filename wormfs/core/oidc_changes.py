"""How accounts follow an OpenID Connect provider. Pure rules."""

from collections.abc import Sequence
from dataclasses import replace

from wormfs.core.account_changes import decide_end_logins, decide_set_rights
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.identities import proper_name
from wormfs.core.auth.oidc import GroupRule, Membership, rights_by_rules, without_accents
from wormfs.core.auth.rights import Rights, Role
from wormfs.core.errors import RefusedError
from wormfs.core.events import AccountSet, LoginBegun
from wormfs.core.features import Feature
from wormfs.core.objects.buckets import created_by
from wormfs.core.shares.renaming import numbers_by_name
from wormfs.core.state import Decision, StateView

USERS_MAX = 2000
"""Every node has a copy of all rights, and the master asks the provider about each user regularly."""


def find_account(view: StateView, key: str) -> Account | None:
    """The account with this `subject_key`."""
    record = view.accounts.login(key)
    # A restore of the metadata keeps the accounts, but not their memberships.
    candidates = view.accounts.all() if record is None else [view.accounts.get(record.account)]
    return next((each for each in candidates if each and each.password_hash == key), None)


def find_membership(view: StateView, key: str) -> Membership | None:
    """The provider's last answer about the user with this `subject_key`."""
    record = view.accounts.login(key)
    return None if record is None else Membership.of(record)


def new_account(view: StateView, key: str, name: str, now_ns: int) -> Account:
    """An account for a user who has none. Raises RefusedError.

    A name gets a suffix if it is taken, or if it loses letters: the rest could be anybody's.
    A removed user's name stays taken while a bucket has it as its creator.
    """
    if sum(each.is_oidc for each in view.accounts.all()) >= USERS_MAX:
        raise RefusedError(
            f"the cluster has {USERS_MAX} users of the provider: ask an administrator to remove some"
        )
    plain = without_accents(name)
    name, is_whole = proper_name(plain, "user"), all(each.isascii() for each in plain if each.isalnum())
    marked = f"{name[:54]}-{key[-8:]}"
    for free in (name, marked) if is_whole and not created_by(view, name) else (marked,):
        if view.accounts.get(free) is None:
            return Account(free, key, now_ns)
    raise RefusedError(f"the name {marked} is taken: ask an administrator to remove that user")


def decide_confirm(
    view: StateView, account: Account, membership: Membership, rules: Sequence[GroupRule], now_ns: int
) -> Decision:
    """Store an answer of the provider, with the rights that follow from it. The account may be new."""
    made = () if view.accounts.get(account.name) else (AccountSet(account),)
    rights = decide_rights(view, account, membership, rules, now_ns)
    return Decision((*made, LoginBegun(membership.record(account)), *rights.events))


def decide_rights(
    view: StateView,
    account: Account,
    membership: Membership | None,
    rules: Sequence[GroupRule] | None,
    now_ns: int,
) -> Decision:
    """Give an account the rights of its groups, or suspend it.

    `rules` is None on a master that lacks the settings of the account's provider. The rights then stay
    until the membership expires.
    """
    if membership is None or now_ns >= membership.until_ns:
        return _suspend(view, account, now_ns)
    if rules is None:
        return Decision(())
    applying = [rule for rule in rules if rule.group in membership.groups]
    if not applying:
        return _suspend(view, account, now_ns)
    shares = numbers_by_name(view)
    rights = rights_by_rules(account.identity, _with_buckets(view, account, applying), shares)
    is_same = rights == view.access.table.rights.get(account.identity)
    return Decision(()) if is_same else decide_set_rights(view, rights)


def _with_buckets(view: StateView, account: Account, rules: list[GroupRule]) -> list[GroupRule]:
    """The rules without rights that the cluster cannot store yet, or with one for the user's own buckets."""
    if not view.features.has(Feature.S3_RIGHTS):
        return [
            replace(each, shares=each.shares + each.managed_shares, managed_shares=(), create_buckets=False)
            for each in rules
        ]
    if not any(each.create_buckets for each in rules) or any(each.all_files_as for each in rules):
        return rules
    before, among = view.access.table.rights.get(account.identity), None
    if before and before.creates_buckets and not before.all_files:  # it has them all: spare the search
        among = [view.shares.all[each.share] for each in before.shares]
    own = tuple([each.name for each in created_by(view, account.name, among)])
    return [*rules, GroupRule("", shares=own)]


def _suspend(view: StateView, account: Account, now_ns: int) -> Decision:
    """End logins and links, and have all keys refused: a bucket policy could admit a key without rights.

    The keys are kept, because a provider answers alike for a user who left and for an expired session.
    """
    table = view.access.table
    before = table.rights.get(account.identity)
    if before is None:
        raise RefusedError("the provider's answer is too old: log in again, or get a new token")
    made_ns = [key.made_ns for key in table.api_keys.values() if key.account == account.name]
    revoked_s = max(before.revoked_s or now_ns // 10**9 + 1, max(made_ns, default=0) // 10**9 + 1)
    rights = Rights(account.identity, Role.NONE, all_files=False, revoked_s=revoked_s)
    if rights == before:
        return Decision(())
    return Decision((*decide_set_rights(view, rights).events, *decide_end_logins(view, account.name).events))
