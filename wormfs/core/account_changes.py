"""What administrators and people change about accounts, API keys and logins. Pure rules."""

from wormfs.core.auth.accounts import Account, Login, ended_logins, link_key
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.rights import ApiKey, Rights
from wormfs.core.auth.s3_keys import credential_of, find_s3_key, is_s3_key
from wormfs.core.errors import ExistsError, InvalidError, NotFoundError
from wormfs.core.events import (
    AccountRemoved,
    AccountSet,
    ApiKeyRemoved,
    ApiKeySet,
    Event,
    LoginBegun,
    LoginsEnded,
    RightsSet,
)
from wormfs.core.state import Decision, StateView

KEY_SHOWN_NS = 30 * 86400 * 10**9
"""An API key is shown for this long after it expired."""
LINKS_MAX = 1000
LINKS_MAX_BYTES = 1 << 20
"""Limits of one account's recorded sharing links, and of their notes together."""


def existing_account(view: StateView, name: str) -> Account:
    """The account with this name. Raises NotFoundError."""
    account = view.accounts.get(name)
    if account is None:
        raise NotFoundError(f"there is no user {name}: `wormfs user list` shows all")
    return account


def check_known(view: StateView, identity: str) -> None:
    """Raise NotFoundError if this is the identity of an account that does not exist."""
    kind, _, name = identity.partition("/")
    if kind == Kind.USER:
        existing_account(view, name)


def check_local(view: StateView, identity: str) -> None:
    """Raise InvalidError for the account of a provider's user, whose password and rights are not set here."""
    kind, _, name = identity.partition("/")
    account = view.accounts.get(name) if kind == Kind.USER else None
    if account is not None and account.is_oidc:
        raise InvalidError(
            f"{name} logs in by OpenID Connect: set password and groups at the provider, "
            "and rights in oidc.groups"
        )


def decide_add_account(view: StateView, account: Account, rights: Rights) -> Decision:
    """Make an account. Raises ExistsError."""
    if view.accounts.get(account.name) is not None:
        raise ExistsError(f"there is a user {account.name} already")
    return Decision((AccountSet(account), RightsSet(rights)))


def decide_set_password(view: StateView, name: str, password_hash: str) -> Decision:
    """Give an account another password. Whoever knew the old one is logged out. Raises NotFoundError."""
    check_local(view, f"{Kind.USER}/{name}")
    changed = existing_account(view, name).with_new_mark()._replace(password_hash=password_hash)
    return Decision((AccountSet(changed), *_ended(view.accounts.logins(name) + view.accounts.links(name))))


def decide_end_links(view: StateView, name: str) -> Decision:
    """End all sharing links of an account. Raises NotFoundError."""
    return Decision(
        (AccountSet(existing_account(view, name).with_new_mark()), *_ended(view.accounts.links(name)))
    )


def decide_add_link(view: StateView, record: Login, deletion_ns: int | None = None) -> Decision:
    """Record a sharing link, and forget the account's expired ones. Beyond the limits nothing happens.

    `deletion_ns`: the time at which they must have expired, if not when the link was made.
    """
    now_ns = record.made_ns if deletion_ns is None else deletion_ns
    links = view.accounts.links(existing_account(view, record.account).name)
    kept = [record, *[each for each in links if now_ns < each.until_ns]]
    if len(kept) > LINKS_MAX or sum(len(each.address.encode()) for each in kept) > LINKS_MAX_BYTES:
        return Decision(())
    return Decision((*_ended(ended_logins(links, now_ns)), LoginBegun(record)))


def decide_end_link(view: StateView, name: str, number: str) -> Decision:
    """Revoke one recorded sharing link of an account. Raises NotFoundError."""
    record = view.accounts.login(link_key(name, number))
    if record is None:
        raise NotFoundError("you have no sharing link with this number: list your links again")
    return Decision(_ended([record]))


def decide_set_rights(view: StateView, rights: Rights) -> Decision:
    """Replace the rights of an identity. An account that may lose files by that loses its sharing links.

    Otherwise they would work again when the access comes back.
    """
    before = view.access.table.rights.get(rights.identity)
    kind, _, name = rights.identity.partition("/")
    account = view.accounts.get(name) if kind == Kind.USER else None
    if account is None or before is None or _keeps_files(before, rights):
        return Decision((RightsSet(rights),))
    return Decision((RightsSet(rights), *decide_end_links(view, name).events))


def _keeps_files(before: Rights, after: Rights) -> bool:
    """Whether an account can still read, at the same paths, all that it could read."""
    if (before.all_files, before.user) != (after.all_files, after.user):
        return False
    kept = {(grant.share, grant.uid, grant.gid) for grant in after.shares}
    return after.all_files or all((grant.share, grant.uid, grant.gid) in kept for grant in before.shares)


def decide_remove_account(view: StateView, name: str) -> Decision:
    """Remove an account with all that it has. Raises NotFoundError."""
    return Decision((AccountRemoved(existing_account(view, name).name),))


def decide_make_key(view: StateView, key: ApiKey, deletion_ns: int = 0) -> Decision:
    """Make an API key, in place of an expired one of this name. Raises NotFoundError, ExistsError.

    Keys that expired long before `deletion_ns` are forgotten.
    """
    existing_account(view, key.account)
    keys = view.access.table.api_keys
    before = keys.get(key.name)
    if before is not None and key.made_ns < before.until_ns:
        kind = "S3" if is_s3_key(before) else "API"
        raise ExistsError(
            f"there is an {kind} key {key.name} already: revoke it first, or choose another name"
        )
    same = find_s3_key(view.access.table, credential_of(key).access_key) if is_s3_key(key) else None
    if same is not None and same.name != key.name:
        raise ExistsError(f"the S3 key {same.name} has this access key already: revoke it first")
    old = [each for each in keys.values() if each.until_ns + KEY_SHOWN_NS < deletion_ns]
    return Decision((*[ApiKeyRemoved(each.name) for each in old], ApiKeySet(key)))


def decide_revoke_key(view: StateView, name: str) -> Decision:
    """Let nobody use an API key any more. Raises NotFoundError."""
    if name not in view.access.table.api_keys:
        raise NotFoundError(f"there is no API key {name}: `wormfs api-key list` shows all")
    return Decision((ApiKeyRemoved(name),))


def decide_log_in(view: StateView, login: Login, password_hash: str) -> Decision:
    """Begin a login, if the password that was checked still is the account's. Raises NotFoundError."""
    if existing_account(view, login.account).password_hash != password_hash:
        raise NotFoundError(f"the password of {login.account} was changed meanwhile")
    over = ended_logins(view.accounts.logins(), login.made_ns)
    return Decision((*_ended(over), LoginBegun(login)))


def decide_end_logins(view: StateView, account: str, number: str = "") -> Decision:
    """End all logins of an account, or the one with this number. Raises NotFoundError if there are none."""
    existing_account(view, account)
    found = [each for each in view.accounts.logins(account) if number in ("", each.number)]
    if number and not found:
        raise NotFoundError(f"{account} has no login {number}: `wormfs user logins {account}` shows all")
    return Decision(_ended(found))


def _ended(logins: list[Login]) -> tuple[Event, ...]:
    return (LoginsEnded(tuple([login.number for login in logins])),) if logins else ()
