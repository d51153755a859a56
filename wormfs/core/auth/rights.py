"""What the cluster lets each identity do: the access table, of which every node has a copy.

core/auth/access.py says how a node uses it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from functools import cached_property
from types import MappingProxyType
from typing import NamedTuple

from wormfs.core.auth.permissions import User


class Role(IntEnum):
    """What an identity may do with the cluster itself; each role includes those before it."""

    NONE = 1
    VIEWER = 2
    """See how the cluster is."""
    OPERATOR = 3
    """Look after nodes, disks and repair."""
    ADMIN = 4
    """Decide how the cluster works, and for whom."""


class ShareGrant(NamedTuple):
    """Access to one share."""

    share: int
    read_only: bool = False
    uid: int | None = None
    """Set: this user owns everything there, for this identity."""
    gid: int | None = None
    manage: bool = False
    """It may also change the share's configuration as a bucket."""


class Rights(NamedTuple):
    """What one identity may do. The defaults are those of a client that the table does not name."""

    identity: str
    """`client/laptop`: Identity.short."""
    role: Role = Role.VIEWER
    all_files: bool = True
    """It may read and write everything."""
    shares: tuple[ShareGrant, ...] = ()
    """What it may use otherwise, by share."""
    user: User | None = None
    """Programs that act as this user. None: a machine that acts for all its users, as a mount does."""
    revoked_s: int = 0
    """Certificates made up to this time are refused: seconds since 1970 UTC. A newer one lets it in again."""
    creates_buckets: bool = False
    """A user who may create buckets without being admin."""


class ApiKey(NamedTuple):
    """What a program shows to act for an account: as the account, with fewer rights if the key says so.

    Times are nanoseconds since 1970 UTC.
    """

    name: str
    """`anna/backup`: the account, and the key's own name."""
    secret_hash: str
    """SHA-256 of the key's text, hexadecimal. For an S3 key see s3_keys.py."""
    made_ns: int
    until_ns: int
    """The key is good until then."""
    role: Role = Role.ADMIN
    """No higher role than this one."""
    read_only: bool = False
    """It changes no file."""
    share: int = 0
    """The number of the only share that it may use. 0: all that the account may use."""
    manage: bool | None = None
    """Whether it creates and configures buckets as its account may. None: see accounts.may_manage."""
    policy: str = ""
    """Of an S3 key: JSON that narrows its rights (core/objects/policy.py)."""

    @property
    def account(self) -> str:
        """The name of the account."""
        return self.name.partition("/")[0]


@dataclass(frozen=True, slots=True)
class CapabilityKey:
    """What nodes check capabilities with (core/auth/capabilities.py)."""

    number: int
    secret: bytes = field(repr=False)


@dataclass(frozen=True)
class AccessTable:
    """Who may do what."""

    version: int = 0
    """Another one after each change."""
    enforced: bool = False
    """Nobody gets in over the network without an identity."""
    rights: Mapping[str, Rights] = field(default_factory=lambda: MappingProxyType({}))
    """By Rights.identity. Nodes may do everything, and need none."""
    trusted: str = ""
    """Certificates of the CAs to trust, PEM; the first one issues. Empty: the cluster's first one."""
    capability_key: int = 0
    """The number of the newest key of capabilities. 0: there is none."""
    keys: tuple[CapabilityKey, ...] = ()
    """The newest ones, in order. The metadata do not have the secrets: rpc/access_copy.py adds them."""
    closing: bool = False
    """Not enforced yet, but machines without an identity get one now."""
    api_keys: Mapping[str, ApiKey] = field(default_factory=lambda: MappingProxyType({}))
    """By ApiKey.name."""

    @cached_property
    def keys_by_prefix(self) -> Mapping[str, ApiKey]:
        """By their `secret_hash` up to its last slash. Of an S3 key that has the access key."""
        return {key.secret_hash.rpartition("/")[0]: key for key in reversed(list(self.api_keys.values()))}
