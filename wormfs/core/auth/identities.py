"""Names of machines and of people: who a certificate, an API key or a login speaks for.

An identity is a URI, `wormfs://CLUSTER/node/server-1` or `wormfs://CLUSTER/client/laptop`. CLUSTER is the
cluster's id. The name of a node is the `name` of its configuration. `?restricted` at the end says that the
client may do only what the access table grants it (core/auth/rights.py): a node whose table is older than the
client refuses it.

A person or program with an account (core/auth/accounts.py) is `user/anna`; with an API key
`user/anna/backup`.

A hosted node (docs/hosting/hosting.md) of that account is `host/anna/box`; one that is its own owner is
`host/box`. In the cluster's list of nodes, this text is the name of a hosted node. So the name says who owns
the node.
"""

import re
from dataclasses import dataclass, field
from enum import StrEnum

from wormfs.core.errors import InvalidError

_NAME_MAX = 63
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_URI = re.compile(r"wormfs://([0-9a-z-]{1,64})/(node|client|user|host)/([^?]+)(\?restricted)?")
_NO_CLUSTER = "-"


class Kind(StrEnum):
    """What somebody is to the cluster."""

    NODE = "node"
    CLIENT = "client"
    USER = "user"
    """No machine: it has no certificate."""
    HOST = "host"
    """A hosted node: it keeps encrypted chunks, and is trusted with nothing."""


@dataclass(frozen=True, slots=True)
class Identity:
    """One machine of one cluster, or one account."""

    cluster_id: str
    kind: Kind
    name: str
    restricted: bool = field(default=False, compare=False)
    """It has no rights but those that the access table names."""

    def __post_init__(self) -> None:
        if self.kind is Kind.HOST:
            for part in self.name.split("/", 1):
                check_name(part, "hosted node or its owner")
            return
        if self.kind is not Kind.USER:
            check_name(self.name, "machine")
            return
        account, slash, key = self.name.partition("/")
        check_name(account, "user")
        if slash:
            check_name(key, "API key")

    def __str__(self) -> str:
        return f"wormfs://{self.cluster_id}/{self.short}{'?restricted' if self.restricted else ''}"

    @property
    def short(self) -> str:
        """`node/server-1`: enough within one cluster, and what people type."""
        return f"{self.kind}/{self.name}"


def owner_of(node_name: str) -> str:
    """Who owns a hosted node: `user/anna`, or the node itself, `host/box`. Empty for other nodes."""
    kind, slash, name = node_name.partition("/")
    if kind != Kind.HOST or not slash:
        return ""
    account, has_account, _ = name.partition("/")
    return f"{Kind.USER}/{account}" if has_account else node_name


def check_name(text: str, what: str) -> None:
    """Raise InvalidError unless the text can name a machine, or another thing: `what`."""
    if not _NAME.fullmatch(text):
        raise InvalidError(
            f"{text!r} cannot name a {what}: use letters, digits, dots, hyphens and underscores, 63 at most, "
            "a letter or digit first"
        )


def user_uri(name: str) -> str:
    """The identity of an account, `anna`, or of one of its API keys, `anna/backup`.

    It names no cluster, because no certificate has it.
    """
    return str(Identity(_NO_CLUSTER, Kind.USER, name))


def proper_name(text: str, fallback: str = "machine") -> str:
    """A name for a machine that is as close to this text, such as a host's name, as names can be."""
    return re.sub(r"[^A-Za-z0-9._-]+", "-", text).strip("-._")[:_NAME_MAX] or fallback


def client_name(text: str) -> str:
    """`client/laptop`, which people may type as `laptop`; or `user/anna`. Raises InvalidError for others."""
    if text.startswith(f"{Kind.USER}/"):
        return parse_short(text)
    name = text.removeprefix(f"{Kind.CLIENT}/")
    return Identity("", Kind.CLIENT, name).short


def parse_identity(text: str) -> Identity:
    """The identity that a URI names. Raises InvalidError."""
    found = _URI.fullmatch(text)
    if found is None:
        raise InvalidError(f"{text!r} is no identity; one looks like wormfs://CLUSTER/client/laptop")
    return Identity(found[1], Kind(found[2]), found[3], restricted=found[4] is not None)


def parse_short(text: str) -> str:
    """A short identity, as people type it: `client/laptop`. Raises InvalidError."""
    kind, _, name = text.partition("/")
    if kind not in [*Kind] or not name or ("/" in name and kind != Kind.HOST):
        raise InvalidError(f"{text!r} is no identity: write client/NAME, node/NAME, user/NAME or host/NAME")
    return Identity("", Kind(kind), name).short
