"""Accounts: people who log in with a password, and programs that show an API key. Pure rules.

An account's rights are in the access table, as those of machines are: for `user/anna`. A key is text:
`wormkey.anna/backup.SECRET`. The cluster keeps a hash of the secret only.
"""

import hmac
from collections.abc import Iterable
from typing import NamedTuple

from wormfs.core.auth.identities import Kind
from wormfs.core.auth.rights import AccessTable, ApiKey, Rights, Role, ShareGrant
from wormfs.core.auth.tokens import hash_secret
from wormfs.core.errors import InvalidError, RefusedError

_FORMAT = "wormkey"
OIDC_PREFIX = "~oidc/"


class Account(NamedTuple):
    """Somebody who is known by name, not by a machine."""

    name: str
    password_hash: str
    """Of argon2. Empty: nobody can log in, and only API keys can be used."""
    made_ns: int
    """Nanoseconds since 1970 UTC, plus one for each `with_new_mark`."""

    @property
    def identity(self) -> str:
        """As in Rights.identity."""
        return f"{Kind.USER}/{self.name}"

    @property
    def is_oidc(self) -> bool:
        """Whether an OpenID Connect provider decides about the account (core/auth/oidc.py)."""
        return self.password_hash.startswith(OIDC_PREFIX)

    @property
    def mark(self) -> str:
        """Sharing links carry it, and end when it changes.

        It does not help to guess the password, because the hash's salt stays unknown.
        """
        return hash_secret(f"{self.made_ns} {self.password_hash}")[:16]

    def with_new_mark(self) -> Account:
        """The account with a new mark, which ends its sharing links.

        The count lies in `made_ns`, so that every release stores it, and computes the same mark. Nothing but
        the mark depends on that time: logins and API keys have their own, and credits go by the name. The
        count only rises, so no mark comes back, except with a restored backup, as old passwords do.
        """
        return self._replace(made_ns=self.made_ns + 1)


class Login(NamedTuple):
    """What somebody holds who has logged in. Times are nanoseconds since 1970 UTC."""

    number: str
    """Names the login; no secret."""
    account: str
    secret_hash: str
    """SHA-256 of the login's secret, hexadecimal."""
    made_ns: int
    until_ns: int
    address: str
    """Where the person logged in from."""


LINK_PREFIX = "~link/"


def link_key(account: str, number: str) -> str:
    """The `secret_hash` of the Login that records a sharing link; its `address` is the link's note.

    No secret has such a hash, so nobody can log in with the record. A table for links would keep
    release 0.4.0 from reading the state.
    """
    return f"{LINK_PREFIX}{account}/{number}"


REMOVAL_PREFIX = "~removed/"


def removal_key(name: str) -> str:
    """The `secret_hash` of a name's `removal_record`. As with `link_key`, nobody can log in with it."""
    return REMOVAL_PREFIX + name


def removal_record(name: str, now_ns: int) -> Login:
    """Says when a user of this name was last removed (core/objects/grantees.py). It belongs to no account."""
    return Login(removal_key(name), "", removal_key(name), now_ns, 0, name)


def key_text(name: str, secret: str) -> str:
    """An API key as programs show it."""
    return f"{_FORMAT}.{name}.{secret}"


def find_key(text: str, table: AccessTable, now_ns: int) -> ApiKey:
    """The API key with this text, if it is good now. Raises RefusedError, without the secret."""
    kind, _, rest = text.partition(".")
    name, _, secret = rest.rpartition(".")
    key = table.api_keys.get(name) if kind == _FORMAT else None
    if key is None or not hmac.compare_digest(key.secret_hash, hash_secret(secret)):
        raise RefusedError("the cluster does not know this API key: `wormfs api-key list` shows all")
    if now_ns >= key.until_ns:
        raise RefusedError(f"the API key {name} has expired: make another one with `wormfs api-key create`")
    return key


def highest_role(key: ApiKey) -> Role:
    """The highest role that a key can have, whatever role it was made with.

    Roles are about the whole cluster, so a key for one share has none. Operators change the cluster, so a
    read-only key is a viewer at most, and so is one that is limited to objects.
    """
    if key.share:
        return Role.NONE
    return min(key.role, Role.VIEWER) if key.read_only or key.manage is False else key.role


def may_manage(key: ApiKey) -> bool:
    """Whether a key has its account's rights to create and configure buckets."""
    return not key.read_only and (not key.share if key.manage is None else key.manage)


def key_of(identity: str, table: AccessTable) -> ApiKey | None:
    """The API key behind an identity such as `user/anna/backup`; None for all other identities."""
    kind, _, name = identity.partition("/")
    return table.api_keys.get(name) if kind == Kind.USER else None


def check_whole_account(identity: str, table: AccessTable) -> None:
    """Check that a caller may see what belongs to its account, such as credits. Raises RefusedError."""
    key = key_of(identity, table)
    if key is not None and key.share:
        raise RefusedError(f"{identity} may only use its share: use an API key without --share")


def rights_with_key(rights: Rights, key: ApiKey) -> Rights:
    """What a program may do that shows a key, from the rights of the key's account.

    Rights cannot say that all files may be read only: whoever uses them also looks at `key.read_only`.
    """
    shares = rights.shares
    if key.share:
        whole = (ShareGrant(key.share),) if rights.all_files else ()
        shares = whole or tuple([each for each in shares if each.share == key.share])
    if key.read_only:
        shares = tuple([each._replace(read_only=True) for each in shares])
    if not may_manage(key):
        shares = tuple([each._replace(manage=False) for each in shares])
    all_files = rights.all_files and not key.share
    return rights._replace(role=min(rights.role, highest_role(key)), all_files=all_files, shares=shares)


def ended_logins(logins: Iterable[Login], now_ns: int) -> list[Login]:
    """Those whose time is over."""
    return [login for login in logins if now_ns >= login.until_ns]


def check_validity(valid_s: int, most_s: int) -> None:
    """Raise InvalidError for a time that an API key cannot be good for."""
    if not 0 < valid_s <= most_s:
        raise InvalidError(f"an API key can be good for {most_s // 86400} days at most, not for {valid_s} s")
