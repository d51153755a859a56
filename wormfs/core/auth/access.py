"""Who asks for an operation, and whether they may.

When a connection begins, `resolve` looks up what its principal may do. `authorize` then checks each
operation: it is the one door of both servers, and only compares flags. When the rights of an identity change,
its connections are cut, so a principal never has old rights.

A program may show an API key over its connection (`with_key`). It then acts for the key's account, and may do
what both the key and the connection allow: a stolen key is of no use where the thief has no access already.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum, Flag, auto

from wormfs.core.auth.accounts import find_key, rights_with_key
from wormfs.core.auth.identities import Identity, Kind, parse_identity, user_uri
from wormfs.core.auth.permissions import User
from wormfs.core.auth.rights import AccessTable, Rights, Role, ShareGrant
from wormfs.core.auth.s3_keys import is_s3_key
from wormfs.core.errors import RefusedError


class Permission(Flag):
    """What an operation needs. One that needs several names all of them: `MOUNT | WRITE`."""

    CONNECT = auto()
    """Find the master. Every identity may do that."""
    READ = auto()
    """See names, attributes and bytes of files: those that the user may see (core/auth/permissions.py)."""
    WRITE = auto()
    """Change files: those that the user may change."""
    MOUNT = auto()
    """Act for all users of a machine, as a mount does: the kernel there checks what each of them may do."""
    VIEW = auto()
    """See the state of the cluster, but no file."""
    OPERATE = auto()
    """Look after disks, nodes and repair, without access to files."""
    ADMINISTER = auto()
    """Decide how the cluster works, and for whom."""
    SERVE = auto()
    """Be a node of the cluster. Nodes have all other permissions, too."""
    ENROLL = auto()
    """Ask for an identity with a join token, or for a newer certificate. Everybody may do that."""
    HOST = auto()
    """Register with the master, and report on the own disks: all that a hosted node may do."""


EVERYTHING = ~Permission(0)
_NOTHING = Permission(0)
_NO_GROUP = 65534
_FILES = Permission.READ | Permission.WRITE | Permission.MOUNT
_OF_ORDINARY_USERS = (
    Permission.CONNECT | Permission.READ | Permission.WRITE | Permission.VIEW | Permission.ENROLL
)
_OF_HOSTED_NODES = Permission.CONNECT | Permission.ENROLL | Permission.HOST
_OF_ROLES = {
    Role.NONE: _NOTHING,
    Role.VIEWER: Permission.VIEW,
    Role.OPERATOR: Permission.VIEW | Permission.OPERATE,
    Role.ADMIN: Permission.VIEW | Permission.OPERATE | Permission.ADMINISTER,
}

WAS_REVOKED = "was revoked: join the cluster again with a new token"
"""Nodes of older releases know their revocation by this text."""
NEEDS_IDENTITY = (
    "this cluster needs an identity: join it with `wormfs mount --join TOKEN --hard`, "
    "or `wormfs-node --join TOKEN`"
)
"""What a machine without an identity is told."""


class Link(Enum):
    """How a principal is connected."""

    LOCAL = auto()
    """By a unix socket, or from within the node's process."""
    PLAIN = auto()
    """By TCP without encryption."""
    TLS = auto()
    """By TLS. A machine that showed no certificate has no identity, and may only ask for one."""


@dataclass(frozen=True, slots=True)
class Principal:
    """Who sends the requests of a connection, as far as the connection proves it."""

    address: str
    """For logs: `host:port`, or `pid 12 uid 0` on a unix socket."""
    identity: str = ""
    """The URI in the TLS certificate. Empty: the connection has none."""
    pid: int = 0
    """The process at the other end of a unix socket; 0: not known."""
    user: User | None = None
    """The ordinary user who asks: one of this machine, or the one that an identity acts as. None: root, the
    node's own user, or a machine that acts for all its users."""
    link: Link = Link.LOCAL
    issued_s: float = 0.0
    """When the certificate was made: seconds since 1970 UTC."""
    by_gateway: bool = False
    """A node's gateway sends the requests, and checks itself what the user may do with files."""
    permissions: Permission = _NOTHING
    """Set by `resolve`."""
    grants: Mapping[int, ShareGrant] | None = None
    """The shares that it may use, by number. None: all files. Set by `resolve`."""
    through: Principal | None = None
    """The connection over which a program showed an API key. The other fields are the key's then."""

    def __str__(self) -> str:
        return f"{self.short} ({self.address})" if self.identity else self.address

    @property
    def is_unauthenticated(self) -> bool:
        """It does not belong to the cluster, or not any more. It may join, at most."""
        return Permission.CONNECT not in self.permissions

    @property
    def host(self) -> str:
        """The name or IP address of its machine; for a unix socket something that is neither."""
        return self.address.rpartition(":")[0].strip("[]")

    @property
    def short(self) -> str:
        """The identity as in Rights.identity: `client/laptop`. Empty: the connection has none."""
        return parse_identity(self.identity).short if self.identity else ""

    @property
    def account(self) -> str:
        """Of a user, also behind an API key: `user/anna`. Empty for a machine."""
        kind, _, name = self.short.partition("/")
        return f"{kind}/{name.partition('/')[0]}" if kind == Kind.USER else ""

    @property
    def sees_all_paths(self) -> bool:
        """See the function of this name."""
        return sees_all_paths(self.permissions, self.user, all_files=self.grants is None)


def sees_all_paths(permissions: Permission, user: User | None, *, all_files: bool) -> bool:
    """Whether replies may name any path: to root of all files, and to administrators, who could become it."""
    return (all_files and (user is None or user.is_root)) or Permission.ADMINISTER in permissions


def user_with(user: User | None, grant: ShareGrant) -> User | None:
    """Whom an account acts as in a share: the owner that its grant names, else its own user. None: root.

    Modes and owners of files count for this user. A machine with such a grant sees the owner on every file
    instead, because its own kernel checks its users.
    """
    if grant.uid is None:
        return user
    gid = grant.gid if grant.gid is not None else user.gid if user is not None else _NO_GROUP
    return User(grant.uid, gid, frozenset((gid,)))


def resolve(principal: Principal, table: AccessTable) -> Principal:
    """The principal with its permissions and grants."""
    if principal.through is not None:
        alone = _identified(principal, parse_identity(principal.identity), table)
        return _narrowed(alone, resolve(principal.through, table))
    if principal.identity:
        return _identified(principal, parse_identity(principal.identity), table)
    if principal.link is Link.TLS:
        return replace(principal, permissions=Permission.ENROLL, grants={})
    if principal.link is Link.PLAIN and table.enforced:
        return replace(principal, permissions=_NOTHING, grants={})
    return replace(principal, permissions=EVERYTHING if principal.user is None else _OF_ORDINARY_USERS)


def with_key(connection: Principal, text: str, table: AccessTable, now_ns: int) -> Principal:
    """The principal of a request that shows this API key. Raises RefusedError."""
    key = find_key(text, table, now_ns)
    shown = Principal(
        connection.address,
        user_uri(key.name),
        link=connection.link,
        issued_s=key.made_ns / 1e9,
        through=connection,
    )
    return resolve(shown, table)


def _narrowed(alone: Principal, connection: Principal) -> Principal:
    """What a key may do over a connection: nothing that only one of them may do.

    Access to files is all or nothing. The master knows the key's shares, but not those of the connection. So
    files are refused, unless the connection has all shares of the key.
    """
    permissions = alone.permissions & connection.permissions
    user, limit = alone.user, connection.user
    if limit is not None and not limit.is_root:
        if user is None or user.is_root:
            user = limit
        elif user.uid == limit.uid and user.gid in limit.groups:
            user = replace(user, groups=user.groups & limit.groups)
        else:
            permissions &= ~_FILES
    if not _has_shares(connection, alone.grants):
        permissions &= ~_FILES
    grants = alone.grants if Permission.READ in permissions else {}
    return replace(alone, permissions=permissions, user=user, grants=grants, through=connection)


def _has_shares(connection: Principal, grants: Mapping[int, ShareGrant] | None) -> bool:
    """Whether a connection gives all this access to shares, too. None: to all files."""
    if connection.grants is None:
        return True
    if grants is None:
        return False
    for grant in grants.values():
        its = connection.grants.get(grant.share)
        if its is None or (its.read_only and not grant.read_only):
            return False
        if (its.uid, its.gid) != (grant.uid, grant.gid) and connection.user is not None:  # another owner
            return False
    return True


def is_unknown(principal: Principal, table: AccessTable) -> bool:
    """Whether an identity has only rights that the table names, and the table does not name it (yet)."""
    if not principal.identity:
        return False
    identity = parse_identity(principal.identity)
    return identity.restricted and identity.short not in table.rights


def _identified(principal: Principal, identity: Identity, table: AccessTable) -> Principal:
    short = identity.short
    key = None
    if identity.kind is Kind.USER:
        account, is_key, _ = identity.name.partition("/")
        rights = table.rights.get(f"{Kind.USER}/{account}")
        key = table.api_keys.get(identity.name)
        if rights is None or (is_key and (key is None or principal.issued_s < key.made_ns / 1e9)):
            return replace(principal, user=None, permissions=_NOTHING, grants={})
        rights = rights_with_key(rights, key) if key is not None else rights
    else:
        rights = table.rights.get(short)
    if rights is None:
        role, all_files = (Role.NONE, False) if identity.restricted else (Role.VIEWER, True)
        rights = Rights(short, role, all_files)
    if principal.issued_s <= rights.revoked_s and rights.revoked_s:
        return replace(principal, user=None, permissions=_NOTHING, grants={})
    if identity.kind is Kind.NODE:
        return replace(principal, user=None, permissions=EVERYTHING)
    if identity.kind is Kind.HOST:  # no entry in the table gives it more
        return replace(principal, user=None, permissions=_OF_HOSTED_NODES, grants={})
    permissions = Permission.CONNECT | Permission.ENROLL | _OF_ROLES[rights.role]
    # The session of an S3 key goes on when its last bucket is deleted, and can return its leases.
    if rights.all_files or rights.shares or (principal.by_gateway and key is not None and is_s3_key(key)):
        permissions |= Permission.READ
        if principal.by_gateway or (rights.user is None and identity.kind is Kind.CLIENT):
            permissions |= Permission.MOUNT
    if rights.all_files or not all(grant.read_only for grant in rights.shares):
        permissions |= Permission.WRITE
    if key is not None and key.read_only:
        permissions &= ~Permission.WRITE
    grants = None if rights.all_files else {grant.share: grant for grant in rights.shares}
    return replace(principal, user=_user_of(identity, rights), permissions=permissions, grants=grants)


def _user_of(identity: Identity, rights: Rights) -> User | None:
    """An account with several shares chooses one with each request, and calls `user_with` then."""
    if identity.kind is Kind.USER and not rights.all_files and len(rights.shares) == 1:
        return user_with(rights.user, rights.shares[0])
    return rights.user


def authorize(principal: Principal, permission: Permission) -> None:
    """Return if the principal has the permission. Raises RefusedError."""
    if permission._value_ & ~principal.permissions._value_:  # flags themselves take ten times as long
        error = RefusedError(_refusal(principal))
        error.is_revoked = _is_revoked(principal)
        raise error


def _is_revoked(principal: Principal) -> bool:
    """Whether it is a machine that the cluster has revoked."""
    if principal.through is not None or not principal.identity or principal.permissions:
        return False
    return parse_identity(principal.identity).kind is not Kind.USER


def _way_out(principal: Principal) -> str:
    """For root of a server, whose commands show the identity of a client that the server has, too."""
    if principal.link is not Link.LOCAL:
        return ""
    return "; root of this server can set WORMFS_IDENTITY to the node's folder `security`"


def _refusal(principal: Principal) -> str:
    if principal.through is not None:
        its = principal.through.short or principal.through.address
        return (
            f"{principal.short} may not do this over the connection of {its}: an API key may do what its "
            "account, its own limits and the connection allow"
        )
    if principal.identity:
        if not principal.permissions:
            return f"{principal.short} {WAS_REVOKED if _is_revoked(principal) else 'has no access any more'}"
        if parse_identity(principal.identity).kind is Kind.HOST:
            return f"{principal.short} is a hosted node, and may only keep chunks"
        remedy = f"an administrator can give it more rights{_way_out(principal)}"
        return f"{principal.short} may not do this: {remedy}"
    if principal.user is not None:
        return f"user {principal.user.uid} may not do this: run the command as root"
    return NEEDS_IDENTITY
