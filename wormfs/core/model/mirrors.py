"""Mirrors and their peers, as the state has them (docs/design/mirrors.md). Times are ns since 1970 UTC."""

from collections.abc import Mapping
from enum import IntEnum
from typing import NamedTuple, Protocol

from wormfs.core.model.snapshot_inodes import LIST_NAME

MIRRORED = "mirror"
"""The `period` of a snapshot that a mirror needs. Its note names the *instant*, which both sites have."""
COMPANION = "companion"
"""The `period` of a target's snapshot that a snapshot of the cluster shows in place of the working tree."""
MIRRORS_MAX = 2_000
PEERS_MAX = 64
EVERY_S = 5
"""From one snapshot of a source to the next. Each makes the share's mounts flush their dirty data."""
LAG_LIMIT_S = 300
UNKNOWN = "?"
"""In `Mirror.receiving`: the working tree differs from the shown snapshot, and no stream can go on."""
SET_ASIDE_NAME = b""
"""The directory in a share's top with the sealed files whose paths a mirror's transfer has needed.

No request can make an entry with this name, and no listing has it: listings begin behind the empty name.
"""
SET_ASIDE_LINK = b".superseded"
"""The name in `.snapshots` that leads to that directory."""
SET_ASIDE_PATH = LIST_NAME + b"/" + SET_ASIDE_LINK


def instant_digits(*, is_whole: bool) -> int:
    """How many hexadecimal digits a new instant has."""
    return 32 if is_whole else 16


def is_whole(instant: str) -> bool:
    """Whether an instant has all names. Those of release 0.6.0 lack SUPERSEDED_NAME in the share's top."""
    return len(instant) == instant_digits(is_whole=True)


def companion_name(snapshot: int) -> str:
    """Of the companions for the snapshot of the cluster with this number. No user can choose such a name."""
    return f".{COMPANION}-{snapshot}"


class MirrorRole(IntEnum):
    """What a share is to its mirror. Only a source can be written."""

    SOURCE = 1
    TARGET = 2
    FREEZING = 3
    """A source at a switch. It sends its last changes."""
    HANDING_OVER = 4
    """A target after a switch, until it knows that the other site has become the source."""
    PROMOTING = 5
    """A target that takes back an unfinished transfer, to become a source."""
    YIELDING = 6
    """A source at a failback. It keeps its state as a snapshot, to become a target."""


FROZEN = MirrorRole.FREEZING, MirrorRole.YIELDING
"""Users still see the working tree, but can only flush what they have written."""


class Mirror(NamedTuple):
    """One share's end of a mirror."""

    share: int
    id: str  # equal at both sites
    peer: str
    role: int
    shown: int = 0  # the number of the snapshot that users see; 0: they see the working tree
    receiving: str = ""  # the instant that the working tree is on its way to; empty: it equals `shown`
    since: str = ""  # the instant that this stream builds on; empty: none
    change: int = 0  # with the next field: the StreamPlace up to which it is durable
    offset_bytes: int = 0
    synced_ns: int = 0  # when the source was as the target is now; 0: the first copy is not complete
    has_ended: bool = False  # of a target: the source does not have this mirror any more
    with_users: bool = False
    every_s: int = 0  # this and the next two: 0 is the default
    lag_limit_s: int = 0
    keep_bytes: int = 0
    wants_locks: bool = False  # after a failback: snapshots have no locks, so none can be taken back

    @property
    def interval_s(self) -> int:
        """`every_s`, or the default."""
        return self.every_s or EVERY_S

    @property
    def max_lag_s(self) -> int:
        """`lag_limit_s`, or the default."""
        return self.lag_limit_s or LAG_LIMIT_S


class MirrorPeer(NamedTuple):
    """Another cluster. One of the two listens, and the other one connects."""

    id: str  # of the token that has paired them
    secret: bytes  # encrypted with a cluster key
    cluster_id: str = ""  # empty: the token is not used yet
    name: str = ""
    addresses: tuple[str, ...] = ()  # to connect to
    listen: str = ""  # else: the address to listen on. Without a host, that of the master's node
    until_ns: int = 0  # an unused token is good until then
    path: bytes = b""  # the directory for its new shares here; empty: it may make none
    prefix: str = ""  # of their names
    schedule: str = ""  # of their snapshots
    takes_users: bool = False
    accounts: tuple[str, ...] = ()  # that it has made here
    all_shares: bool = False  # each share here gets a mirror to it
    left_out: tuple[int, ...] = ()  # but for these, whose mirrors were removed
    with_users: bool = False  # this and the next three: of those mirrors
    every_s: int = 0
    lag_limit_s: int = 0
    keep_bytes: int = 0
    rate_bytes: int = 0  # a second, for all that is sent to it; 0: no limit


class MirrorsView(Protocol):
    """Mirrors, as `decide` may see them."""

    @property
    def all(self) -> Mapping[int, Mirror]:
        """By share."""

    @property
    def peers(self) -> Mapping[str, MirrorPeer]:
        """By id."""

    def shown(self, share: int) -> int:
        """`Mirror.shown` of any share."""


class Mirrors(MirrorsView, Protocol):
    """Mirrors, as `apply` may change them."""

    def put(self, mirror: Mirror) -> None:
        """Make or replace."""

    def delete(self, share: int) -> None:
        """Remove a share's mirror, if it has one."""

    def put_settings(self, share: int, packed: bytes) -> None:
        """Keep the ShareSettings that a target has received."""

    def put_peer(self, peer: MirrorPeer) -> None:
        """Make or replace."""

    def delete_peer(self, peer: str) -> None:
        """Remove a peer without mirrors."""


def is_following(mirrors: MirrorsView, share: int) -> bool:
    """Whether a share's working tree must still become as its source is, or was.

    Only the mirror changes it then, and rules that guard it from users must not stand in the way.
    """
    mirror = mirrors.all.get(share)
    if mirror is None:
        return False
    return bool(mirror.receiving if mirror.role == MirrorRole.PROMOTING else mirror.shown)
