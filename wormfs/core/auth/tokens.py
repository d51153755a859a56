"""Join tokens: a machine shows one, and gets an identity for it. Pure rules.

A token is text: `worm1.AUTHORITY.NUMBER.SECRET`. AUTHORITY is the SHA-256 of the certificate of the
cluster's CA, so a machine sends the secret to nodes of this cluster only. The metadata keeps a hash of
the secret.

One machine can use a token. It may repeat the request with the same key, because a reply can be lost. A
reusable token gets a used one beside it for each server.

The SECRET of a server's token ends with `x` and the addresses of some servers, in base 32.
"""

import base64
import hashlib
import hmac
import re
from collections.abc import Iterable
from typing import NamedTuple, Protocol

from wormfs.core.auth.identities import Kind, check_name
from wormfs.core.errors import InvalidError, RefusedError

_FORMAT = "worm1"
_PARTS = 4
_CA_DIGITS = 64
REUSABLE = "*"
"""The name in a token that any number of servers may use."""
SHOWN_NS = 30 * 86400 * 10**9
"""A token is shown for this long after it expired."""
_MAKE_ANOTHER = "make another one with `wormfs token create`"


class JoinToken(NamedTuple):
    """What a machine is given to join."""

    authority: str
    """SHA-256 of the CA's certificate, in hexadecimal digits."""
    number: str
    """Names the token; no secret."""
    secret: str

    @property
    def text(self) -> str:
        """As people copy it. Whoever reads it can join."""
        return ".".join((_FORMAT, *self))

    @property
    def addresses(self) -> tuple[str, ...]:
        """Of servers of the cluster; none in the tokens of clients and of older releases."""
        coded = self.secret.partition("x")[2].upper()
        try:
            found = base64.b32decode(coded + "=" * (-len(coded) % 8)).decode("ascii").split()
        except ValueError:
            found = [""]
        if not all(re.fullmatch(r"[\w.:\[\]-]+:[0-9]{1,5}", each) for each in found):
            raise InvalidError(f"this is no whole join token: copy all of it, from `{_FORMAT}.` on")
        return tuple(found)

    def __repr__(self) -> str:
        return f"JoinToken({self.number})"


NO_TOKEN = JoinToken("", "", "")
"""For the first servers of a cluster with etcd: their address admits them (node/trust/first_servers.py)."""


def is_token(text: str) -> bool:
    """Whether a text is meant to be a join token, right or wrong."""
    return text.startswith(f"{_FORMAT}.")


def parse_token(text: str) -> JoinToken:
    """The parts of a token. Raises InvalidError, which does not repeat the text."""
    parts = text.strip().split(".")
    is_whole = len(parts) == _PARTS and parts[0] == _FORMAT and all(parts)
    if not is_whole or len(parts[1]) != _CA_DIGITS or not text.isascii():
        raise InvalidError(f"this is no whole join token: copy all of it, from `{_FORMAT}.` on")
    return JoinToken(*parts[1:])


def with_addresses(secret: str, addresses: Iterable[str]) -> str:
    """A secret of hexadecimal digits that also names these addresses. Its hash protects them."""
    coded = base64.b32encode(" ".join(addresses).encode()).decode().rstrip("=").lower()
    return f"{secret}x{coded}" if coded else secret


def hash_secret(secret: str) -> str:
    """What the cluster keeps of a secret. Secrets are random and long, so a plain SHA-256 is enough."""
    return hashlib.sha256(secret.encode()).hexdigest()


class Token(NamedTuple):
    """A token as the cluster keeps it. Times are nanoseconds since 1970 UTC."""

    number: str
    secret_hash: str
    kind: Kind
    """What the machine will be."""
    made_ns: int
    until_ns: int
    name: str = ""
    """The name that the machine gets. Empty: the machine proposes one.

    For a hosted node of an account it begins with the account: `anna/box`, or `anna/`."""
    revoked: bool = False
    used_by: str = ""
    """The identity that the machine got, as Identity.short. Empty: nobody has used the token."""
    key_hash: str = ""
    """Names the key of that machine."""
    share: int = 0
    """The number of the only share that the client may use. 0: all files."""
    read_only: bool = False
    """With `share`: the client may change nothing there."""


class Certificate(NamedTuple):
    """The newest certificate of an identity, as the cluster remembers it."""

    identity: str
    """As Identity.short."""
    key_hash: str
    """Names the public key of the certificate."""
    made_ns: int
    until_ns: int
    """When it ends, or an earlier certificate that lasts longer because a clock was ahead."""


def certificates_before(certificates: Iterable[Certificate], made_ns: int, now_ns: int) -> list[Certificate]:
    """Those that were made before this time, and have not expired."""
    return [each for each in certificates if each.made_ns < made_ns and now_ns < each.until_ns]


class EnrollmentView(Protocol):
    """Tokens and certificates, as the rules may see them."""

    def token(self, number: str) -> Token | None:
        """One token."""

    def certificate(self, identity: str) -> Certificate | None:
        """The newest certificate of an identity."""


class JoiningView(EnrollmentView, Protocol):
    """What the rules for joining may see."""

    def has_rights(self, identity: str) -> bool:
        """Whether an administrator has decided what this identity may do."""


class JoinView(NamedTuple):
    """What a machine asks for."""

    number: str
    secret: str
    kind: Kind
    name: str
    key_hash: str


def decide_join(view: JoiningView, joining: JoinView, now_ns: int) -> Token:
    """The token after a machine has used it; `used_by` is the identity for the machine.

    Raises RefusedError when the token does not admit the machine.
    """
    token = view.token(joining.number)
    secret_hash = hash_secret(joining.secret)
    if token is None or not hmac.compare_digest(token.secret_hash, secret_hash):
        raise RefusedError(f"the cluster does not know this join token: {_MAKE_ANOTHER}")
    if token.revoked:
        raise RefusedError(f"join token {token.number} was revoked: {_MAKE_ANOTHER}")
    if token.key_hash and token.key_hash != joining.key_hash:
        raise RefusedError(f"{token.used_by} has used join token {token.number}: {_MAKE_ANOTHER}")
    if now_ns > token.until_ns:
        raise RefusedError(f"join token {token.number} has expired: {_MAKE_ANOTHER}")
    if (Kind.NODE if token.kind is Kind.HOST else token.kind) is not joining.kind:
        raise RefusedError(
            f"join token {token.number} is for a {token.kind}, not for a {joining.kind}: "
            f"make one with `wormfs token create --role {joining.kind}`"
        )
    if token.name == REUSABLE:
        number = f"{token.number}-{joining.key_hash[:8]}"
        token = view.token(number) or token._replace(number=number, secret_hash="", name="")
    if token.used_by:
        return token
    if token.name.rpartition("/")[2] or token.kind is Kind.NODE:  # a server set up anew is the same node
        used_by = f"{token.kind}/{token.name or joining.name}"
    else:
        check_name(joining.name, "machine")  # with a slash it would name an owner
        used_by = _free_identity(view, f"{token.kind}/{token.name}{joining.name}", joining.key_hash)
    return token._replace(used_by=used_by, key_hash=joining.key_hash)


def _free_identity(view: JoiningView, wanted: str, key_hash: str) -> str:
    """The wanted identity, with a number if another machine has that identity, or may get it.

    The machine proposes the name itself: it must not get rights that were meant for another machine.
    """
    identity, number = wanted, 1
    while True:
        found = view.certificate(identity)
        is_its_own = found is not None and found.key_hash == key_hash
        if is_its_own or (found is None and not view.has_rights(identity)):
            return identity
        number += 1
        identity = f"{wanted}-{number}"


def outdated_tokens(tokens: Iterable[Token], now_ns: int) -> list[Token]:
    """Tokens that expired so long ago that nobody needs to see them any more."""
    return [token for token in tokens if now_ns > token.until_ns + SHOWN_NS]
