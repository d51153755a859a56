"""Events: what a metadata log entry changes, as decided facts. They mirror proto/wormfs/v1/event.proto.

An event holds every decision (ids, placements, times that a client chose); applying it never
decides anything, so equal sequences of events give equal states.
"""

from dataclasses import dataclass

from wormfs.core.auth.accounts import Account, Login
from wormfs.core.auth.rights import ApiKey, Rights
from wormfs.core.auth.tokens import Certificate, Token
from wormfs.core.features import Feature
from wormfs.core.model.bookings import HourItem
from wormfs.core.model.jobs import Job
from wormfs.core.model.mirrors import Mirror, MirrorPeer
from wormfs.core.model.records import HostedDay, InlineChecksum, InlineRange, RangePatches, Span, Stripe
from wormfs.core.types import Policy


class Event:
    """One change of the metadata. The base classes below say what else holds for an event."""

    __slots__ = ()


class Independent(Event):
    """Independent of all commands of sessions, before and after: a new master may log it before it serves."""

    __slots__ = ()


class Maintenance(Event):
    """The master logs it by itself, and no client observes it: sessions may keep it among their entries."""

    __slots__ = ()


class ContentEvent(Event):
    """Changes the content of one file."""

    __slots__ = ()


class RetentionEvent(Event):
    """Belongs to core/retention. Release 0.4.0 stops at the first one, and refuses the state after it."""

    __slots__ = ()


class TrashEvent(Event):
    """Belongs to core/trash."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class ClusterFormed(Event):
    """The cluster got its identity."""

    cluster_id: str
    name: str
    policy: Policy


@dataclass(frozen=True, slots=True)
class PolicySet(Independent):
    """Another policy under number 0. Only programs older than PolicyMade log this event."""

    policy: Policy


@dataclass(frozen=True, slots=True)
class PolicyMade(Independent):
    """A new policy; the number means these values for ever."""

    number: int
    policy: Policy


@dataclass(frozen=True, slots=True)
class PolicyGiven(Independent):
    """A directory or a file has another policy. 0: the directory uses the one inherited again."""

    inode: int
    policy_number: int


@dataclass(frozen=True, slots=True)
class SettingsGiven(Event):
    """A directory or a file has other settings of its own: see core/namespace/space_settings.py."""

    inode: int
    compression: str
    dedup: str


@dataclass(frozen=True, slots=True)
class NodeRegistered(Independent):
    """A node joined, or its addresses changed."""

    number: int
    name: str
    addresses: tuple[str, ...]
    grpc_address: str
    machine_id: str


@dataclass(frozen=True, slots=True)
class DiskRegistered(Independent):
    """A disk joined, or moved to another node or path."""

    number: int
    uuid: str
    node: int
    path: str


@dataclass(frozen=True, slots=True)
class NodeLabelled(Independent):
    """A node is in another zone, or on another server: see placement/topology.py."""

    number: int
    zone: str
    server: str
    machine: int


@dataclass(frozen=True, slots=True)
class DiskLabelled(Independent):
    """A disk has another class."""

    number: int
    disk_class: str


@dataclass(frozen=True, slots=True)
class NodeIdentified(Independent):
    """A node has another identity or name than before. Its earlier identities stay on record."""

    number: int
    name: str
    identity: str


@dataclass(frozen=True, slots=True)
class DriveFound(Independent):
    """A disk shares its drive with other disks than before: see placement/hardware.py."""

    number: int
    drive: int


@dataclass(frozen=True, slots=True)
class SessionOpened(Independent):
    """A session began. Of a session that lives: its client has this identity now, and had none before."""

    session_id: int
    label: str
    identity: str = ""
    """As in Rights.identity; empty: the connection has none."""


@dataclass(frozen=True, slots=True)
class SessionRelabelled(Independent):
    """A session has a new label; see leases/hard_sessions.py."""

    session_id: int
    label: str


@dataclass(frozen=True, slots=True)
class SessionClosed(Independent):
    """A session ended; the stripes allocated to it become garbage."""

    session_id: int
    keeps_replies: bool = False
    """Its client may return, and ask which of its commands were performed."""


@dataclass(frozen=True, slots=True)
class InodeMade(Event):
    """A new inode with its first name."""

    inode: int
    parent: int
    name: bytes
    mode: int
    uid: int
    gid: int
    rdev: int
    target: bytes
    stripe_size_bytes: int
    policy_number: int = 0
    share: int = 0
    inline_xattrs: bytes = b""


@dataclass(frozen=True, slots=True)
class UnnamedMade(Event):
    """A new file without a name: an orphan until EntryLinked gives it one."""

    inode: int
    parent: int
    mode: int
    uid: int
    gid: int
    stripe_size_bytes: int
    policy_number: int = 0
    share: int = 0
    inline_xattrs: bytes = b""


@dataclass(frozen=True, slots=True)
class EntryLinked(Event):
    """One more name for an inode."""

    inode: int
    parent: int
    name: bytes


@dataclass(frozen=True, slots=True)
class EntryRemoved(Event):
    """A name is gone; at zero links, or for a directory, the inode becomes an orphan.

    The trash may keep the name instead (core/trash/keeping.py).
    """

    parent: int
    name: bytes
    inode: int
    mode: int = 0
    """For the history, which outlives the inode. 0: a regular file. A directory also has the next three."""
    uid: int = 0
    gid: int = 0
    inline_xattrs: bytes = b""


@dataclass(frozen=True, slots=True)
class ObjectChanged(Event):
    """Changes nothing. Tells the history what the S3 call in this entry has done."""

    directory: int  # the nearest one of the key
    key: bytes
    action: str  # the name of S3's event
    version: str
    etag: str = ""
    size_bytes: int = 0


@dataclass(frozen=True, slots=True)
class ConfigSet(Independent):
    """A setting of the whole cluster has a new value: `text`, or for a secret `encrypted`."""

    name: str
    text: str = ""
    encrypted: bytes = b""


@dataclass(frozen=True, slots=True)
class ConfigRemoved(Independent):
    """A setting of the whole cluster has its default again."""

    name: str


@dataclass(frozen=True, slots=True)
class NodeMaintenanceSet(Independent):
    """A node is in maintenance, and repair waits for `disks`. Without `until_ns` it has ended."""

    node: int
    since_ns: int = 0
    until_ns: int = 0
    by: str = ""
    automatic: bool = False  # a script has begun it
    disks: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class WebhookAdvanced(Independent):
    """A webhook has got the events of all entries up to `sequence`. It had to skip some `losses` times."""

    name: str
    sequence: int = 0
    losses: int = 0
    lost_ns: int = 0  # of the last loss


@dataclass(frozen=True, slots=True)
class EntryRenamed(Event):
    """An entry moved; `replaced_inode` (0: none) lost its name, or with `exchange` took the old one."""

    parent: int
    name: bytes
    new_parent: int
    new_name: bytes
    inode: int
    replaced_inode: int
    exchange: bool


@dataclass(frozen=True, slots=True)
class AttributesSet(Event):
    """Attributes changed; None stays as it is. `mode` holds the type bits too."""

    inode: int
    mode: int | None
    uid: int | None
    gid: int | None
    atime_ns: int | None
    mtime_ns: int | None
    ctime_ns: int
    inline_xattrs: bytes | None = None


@dataclass(frozen=True, slots=True)
class InlineXattrsUsed(Event):
    """Precedes the first ACL or file capability. Release 0.4.0 stops here, and refuses the state after it."""


@dataclass(frozen=True, slots=True)
class FlagsSet(Event):
    """An inode got new flags (core.model.inode_flags)."""

    inode: int
    flags: int


@dataclass(frozen=True, slots=True)
class AccessTimesSet(Maintenance):
    """New access times of inodes that were read. Nothing else changes, not even the `change` counter."""

    inodes: tuple[int, ...]
    atimes_ns: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class XattrSet(Event):
    """An extended attribute was made or replaced."""

    inode: int
    name: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class XattrRemoved(Event):
    """An extended attribute is gone."""

    inode: int
    name: bytes


@dataclass(frozen=True, slots=True)
class StripesAllocated(Event):
    """A session may write these stripes for this inode; lengths and index are not set yet."""

    session_id: int
    inode: int
    stripes: tuple[Stripe, ...]


@dataclass(frozen=True, slots=True)
class StripesAbandoned(Event):
    """Allocated stripes that will never be committed: their chunks are garbage."""

    stripe_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class FileWritten(ContentEvent):
    """A file's content changed: stripes replace what was in their range, then inline ranges lie over it."""

    inode: int
    stripes: tuple[Stripe, ...]
    extents: tuple[InlineRange, ...]
    size_bytes: int
    mtime_ns: int
    patches: tuple[RangePatches, ...] = ()  # with these, `stripes` is their overlay; no inline ranges
    replaces_ranges: bool = False  # the patches replace all that their ranges had


@dataclass(frozen=True, slots=True)
class InlineChecksumsAdded(Event):
    """Inline ranges of an earlier release get their checksums."""

    checksums: tuple[InlineChecksum, ...]
    is_last: bool


@dataclass(frozen=True, slots=True)
class FeaturesEnabled(Event):
    """A program that lacks one of these features stops here, and refuses the state after it."""

    features: tuple[Feature, ...]


@dataclass(frozen=True, slots=True)
class NewFormatUsed(Event):
    """Precedes what release 0.3.0 does not know. That release stops here, and refuses the state."""


@dataclass(frozen=True, slots=True)
class PatchesFolded(ContentEvent):
    """One stripe replaces a stripe, its patches and inline data. The file's bytes and times stay the same."""

    inode: int
    stripes: tuple[Stripe, ...]
    patches: tuple[
        RangePatches, ...
    ] = ()  # with these, `stripes` is their overlay; they replace their ranges
    keeps_stripes: bool = False  # they replace only the patches of their ranges
    with_snapshots: bool = False  # all snapshots show the file's content as it is, and get the change, too


@dataclass(frozen=True, slots=True)
class FilesPacked(Event):
    """Each of these files is one patch in a new pack now (core/content/packs.py).

    Bytes and times stay the same.
    """

    inodes: tuple[int, ...]
    offsets_bytes: tuple[int, ...]  # of each file in the pack
    stripes: tuple[Stripe, ...]  # one
    share: int


@dataclass(frozen=True, slots=True)
class InlineMoved(Event):
    """Patches in a new pack or overlay replace the inline ranges under them (core/content/relocation.py)."""

    inodes: tuple[int, ...]
    patches: tuple[RangePatches, ...]  # the new ones of one range, for each of `inodes`
    stripes: tuple[Stripe, ...]  # one
    share: int


@dataclass(frozen=True, slots=True)
class PacksMerged(Event):
    """All owners of these packs use a new one, which has the bytes that they need."""

    stripe_ids: tuple[int, ...]
    runs: tuple[bytes, ...]  # for each pack, in the form of patches: old offset, length, 0, new offset
    stripes: tuple[Stripe, ...]  # one
    share: int


@dataclass(frozen=True, slots=True)
class StripeHashed(Event):
    """Dedup took the fingerprint of a stripe."""

    inode: int
    index: int
    stripe_id: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class StripesMerged(Event):
    """All owners of a stripe of `inode` use a stripe of `source` now, which has the same bytes."""

    inode: int
    index: int
    source: int
    source_index: int


@dataclass(frozen=True, slots=True)
class FileTruncated(ContentEvent):
    """A file was cut or extended with a hole."""

    inode: int
    size_bytes: int
    mtime_ns: int


@dataclass(frozen=True, slots=True)
class HolePunched(ContentEvent):
    """Whole blocks of a file became a hole. `size_bytes`: the file's new size, which may be larger."""

    inode: int
    offset_bytes: int
    length_bytes: int
    size_bytes: int
    mtime_ns: int


@dataclass(frozen=True, slots=True)
class RangeCopied(ContentEvent):
    """A range of whole stripes became a copy of a range of `source`: both files own these stripes now.

    `size_bytes`: the new size of `inode`.
    """

    inode: int
    offset_bytes: int
    source: int
    source_offset_bytes: int
    length_bytes: int
    size_bytes: int
    mtime_ns: int


@dataclass(frozen=True, slots=True)
class SlicesAppended(ContentEvent):
    """A file grew by segments of stripes that other files have (core/content/copying.py).

    `inodes`, `indexes`, `lengths_bytes`: the source of each segment, its stripe there, and its length.
    """

    inode: int
    stripes: tuple[Stripe, ...]
    patches: tuple[RangePatches, ...]
    gaps: tuple[Span, ...]
    inodes: tuple[int, ...]
    indexes: tuple[int, ...]
    lengths_bytes: tuple[int, ...]
    size_bytes: int
    mtime_ns: int


@dataclass(frozen=True, slots=True)
class NewerProgramNeeded(Event):
    """Changes nothing. Makes older versions of WormFS stop at this log entry, which they would misread.

    It precedes a FileWritten that has holes in its stripes, or more inline ranges than older versions accept.
    """


@dataclass(frozen=True, slots=True)
class LongFileInlined(Event):
    """Changes nothing. Makes release 0.4.0 stop at this log entry, which it would take for damaged.

    It precedes a FileWritten with the bytes of a file whose pack never came (core/content/packs.py),
    or that was saved into the write buffer.
    """


@dataclass(frozen=True, slots=True)
class OrphanFreed(Maintenance):
    """An orphan that nobody holds open is gone for good."""

    inode: int


@dataclass(frozen=True, slots=True)
class TrashSet(TrashEvent):
    """A share, or with 0 the cluster, keeps deleted files for another time."""

    share: int
    keep_s: int
    inherits: bool = False


@dataclass(frozen=True, slots=True)
class TrashDropped(TrashEvent, Maintenance):
    """Entries leave the trash for good. An inode without a name becomes an orphan with its last entry."""

    numbers: tuple[int, ...]
    is_asked: bool = False


@dataclass(frozen=True, slots=True)
class TrashRestoreBegun(TrashEvent):
    """The new directory `inode` stands for a deleted one, whose entries from `since_ns` on come back next."""

    number: int
    inode: int
    since_ns: int
    mtime_ns: int  # before the first of them was deleted


@dataclass(frozen=True, slots=True)
class TrashMoved(TrashEvent):
    """Entries stay in the trash, as those of `directory`. Those from before `since_ns` are passed over."""

    numbers: tuple[int, ...]
    directory: int
    since_ns: int


@dataclass(frozen=True, slots=True)
class TrashRestored(TrashEvent):
    """An entry leaves the trash, because it is back."""

    number: int


@dataclass(frozen=True, slots=True)
class ChunksCollected(Independent, Maintenance):
    """A disk no longer holds these garbage chunks."""

    disk: int
    stripe_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class StripesUnchecked(Event):
    """These stripes are about to be committed, although their mount has not confirmed their flush."""

    inodes: tuple[int, ...]
    indexes: tuple[int, ...]
    stripe_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class StripesChecked(Independent):
    """These stripes need no more checks: all their chunks are durable, or no file has them."""

    stripe_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class StripeReplaced(Event):
    """Repair wrote a stripe's bytes again: the stripe's record changes, the file does not."""

    inode: int
    stripes: tuple[Stripe, ...]  # one
    old_stripe_id: int


@dataclass(frozen=True, slots=True)
class CopiesBegun(Event):
    """Chunks of a stripe are being copied to other disks. Until ChunksMoved the copies are garbage."""

    file: int  # the inode that the chunks were written for
    stripe_id: int
    indexes: tuple[int, ...]
    disks: tuple[int, ...]  # where each copy goes


@dataclass(frozen=True, slots=True)
class ChunksMoved(Event):
    """Copies take the place of a stripe's chunks. The chunks that they replace are garbage."""

    inode: int
    index: int
    stripe_id: int
    disks: tuple[int, ...]  # of all its chunks


@dataclass(frozen=True, slots=True)
class JobSet(Event):
    """A job began, went on or ended."""

    job: Job


@dataclass(frozen=True, slots=True)
class JobRemoved(Event):
    """An ended job is forgotten."""

    number: int


@dataclass(frozen=True, slots=True)
class DiskForgotten(Event):
    """A disk that held nothing any file needs left the cluster for good.

    `node`: the number of its node if that node leaves, too, because this was its last disk; else 0.
    """

    disk: int
    node: int


@dataclass(frozen=True, slots=True)
class SnapshotTaken(Event):
    """From here on the state keeps the rows that changes replace: see core/namespace/snapshots.py."""

    number: int
    name: str
    period: str
    share: int = 0
    note: str = ""
    like: int = 0
    """It shows the same as the snapshot with this number, which is the next higher one. 0: the present."""
    is_incomplete: bool = False


@dataclass(frozen=True, slots=True)
class SnapshotDeleted(Event):
    """Nobody sees the snapshot any more."""

    number: int


@dataclass(frozen=True, slots=True)
class SnapshotPurged(Event):
    """The first `row_count` rows that were kept for a deleted snapshot go, or pass to an older snapshot."""

    number: int
    row_count: int


@dataclass(frozen=True, slots=True)
class ScheduleSet(Event):
    """Snapshots have another schedule: see core/namespace/snapshots.py."""

    schedule: str
    share: int = 0


@dataclass(frozen=True, slots=True)
class SnapshotLimitSet(Event):
    """A share may have so many snapshots. 0: the default."""

    share: int
    limit: int


@dataclass(frozen=True, slots=True)
class RetentionRuleSet(RetentionEvent):
    """A directory has another retention rule, or none."""

    inode: int
    mode: int
    period_s: int
    quiet_s: int
    received: bool = False


@dataclass(frozen=True, slots=True)
class FileSealed(RetentionEvent):
    """A file has a lock, or another one."""

    inode: int
    mode: int
    until_ns: int
    legal_hold: bool
    release_ns: int
    directories: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class FileUnsealed(RetentionEvent):
    """A file has no lock any more."""

    inode: int


@dataclass(frozen=True, slots=True)
class GovernanceBypassed(RetentionEvent):
    """For audits: the next event overrides a governance lock."""

    inode: int
    until_ns: int


@dataclass(frozen=True, slots=True)
class SnapshotLockSet(RetentionEvent):
    """A snapshot has another lock, or none."""

    number: int
    mode: int
    until_ns: int
    legal_hold: bool
    release_ns: int


@dataclass(frozen=True, slots=True)
class RetentionClockSet(RetentionEvent):
    """The retention clock has advanced."""

    clock_ns: int


@dataclass(frozen=True, slots=True)
class FilesWatched(RetentionEvent):
    """Quiet periods begin for entries of a directory. Subdirectories among them are scanned later."""

    directory: int
    inodes: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class DirectoryScanned(RetentionEvent):
    """The scan for quiet periods has reached a name; an empty one is the end."""

    directory: int
    after: bytes


@dataclass(frozen=True, slots=True)
class FileUnwatched(RetentionEvent):
    """No quiet period applies to a file any more."""

    inode: int


@dataclass(frozen=True, slots=True)
class ShareMade(Event):
    """A directory became a share; InodesMarked marks it and what is below."""

    number: int
    name: str
    inode: int


@dataclass(frozen=True, slots=True)
class ShareRenamed(Event):
    """A share has another name."""

    number: int
    name: str


@dataclass(frozen=True, slots=True)
class MirrorSet(Event):
    """A share has a mirror, or its mirror has changed."""

    mirror: Mirror


@dataclass(frozen=True, slots=True)
class MirrorRemoved(Event):
    """A share has no mirror any more."""

    share: int


@dataclass(frozen=True, slots=True)
class MirrorSettingsSet(Event):
    """The target of a mirror has received other settings."""

    share: int
    packed: bytes


@dataclass(frozen=True, slots=True)
class PeerSet(Event):
    """A peer of mirrors is new, or has changed."""

    peer: MirrorPeer


@dataclass(frozen=True, slots=True)
class PeerRemoved(Event):
    """A peer of mirrors is refused from now on."""

    id: str


@dataclass(frozen=True, slots=True)
class InodesMarked(Event):
    """Inodes belong to a share. The entries of directories among them follow later."""

    share: int
    inodes: tuple[int, ...]
    directory: int = 0
    """Their directory, if these are its next entries; 0: they moved, or are the share itself."""
    after: bytes = b""
    """The last name of `directory` that is marked now; empty: all are."""


@dataclass(frozen=True, slots=True)
class QuotaSet(Event):
    """A directory or a user has these limits from now on (core.quotas.subjects). 0: no limit."""

    subject: int
    bytes_max: int
    files_max: int


@dataclass(frozen=True, slots=True)
class ShareRemoved(Event):
    """A share is an ordinary directory again. Its number stays on its inodes, and means no share."""

    number: int


@dataclass(frozen=True, slots=True)
class PayerSet(Independent):
    """This account pays storage credits for a share from now on (core.model.bookings). Empty: nobody."""

    share: int
    payer: str


@dataclass(frozen=True, slots=True)
class HourBegun(Independent):
    """The hour of the ledger that is not settled yet begins at the time of this entry."""


@dataclass(frozen=True, slots=True)
class HourSettled(Independent):
    """One hour of the ledger is booked, and the next one begins."""

    hour_items: tuple[HourItem, ...]
    kept_until_ns: int
    """For accounts whose debt begins: no file is deleted before."""


@dataclass(frozen=True, slots=True)
class PaymentBooked(Independent):
    """Storage credits went from one account to another.

    The fields are those of core.model.bookings.Payment.
    """

    kind: int
    giver: str
    taker: str
    units: int
    request_id: str
    note: str


@dataclass(frozen=True, slots=True)
class AccessEnforced(Independent):
    """The cluster is closed to those without an identity, or open to whoever reaches it."""

    enforced: bool
    closing: bool = False
    """Not enforced yet, but machines without an identity get one now."""


@dataclass(frozen=True, slots=True)
class RightsSet(Independent):
    """An identity has these rights from now on."""

    rights: Rights


@dataclass(frozen=True, slots=True)
class TokenSet(Independent):
    """A join token was made, used or revoked."""

    token: Token


@dataclass(frozen=True, slots=True)
class TokenRemoved(Independent):
    """An old join token is forgotten."""

    number: str


@dataclass(frozen=True, slots=True)
class AuthoritiesSet(Independent):
    """The cluster trusts these CAs from now on: certificates, PEM. The first one issues."""

    trusted: str


@dataclass(frozen=True, slots=True)
class CertificateIssued(Independent):
    """An identity has a new certificate."""

    certificate: Certificate


@dataclass(frozen=True, slots=True)
class ShareKeySet(Event):
    """A share has a new key, or another cluster key encrypts a known one (core.shares.share_keys)."""

    number: int
    share: int
    wrapped: bytes


@dataclass(frozen=True, slots=True)
class KeysInherited(Event):
    """A new share has files of encrypted shares that were removed (core.shares.share_keys)."""

    share: int
    removed: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class CapabilityKeyMade(Independent):
    """Capabilities have a new key (core/auth/capabilities.py)."""

    number: int


@dataclass(frozen=True, slots=True)
class AccountSet(Independent):
    """An account was made, or has another password."""

    account: Account


@dataclass(frozen=True, slots=True)
class AccountRemoved(Independent):
    """An account is gone, with its rights, API keys and logins. The cluster takes its storage credits."""

    name: str


@dataclass(frozen=True, slots=True)
class ApiKeySet(Independent):
    """An API key was made."""

    api_key: ApiKey


@dataclass(frozen=True, slots=True)
class ApiKeyRemoved(Independent):
    """An API key is good no more."""

    name: str


@dataclass(frozen=True, slots=True)
class LoginBegun(Independent):
    """Somebody logged in."""

    login: Login


@dataclass(frozen=True, slots=True)
class LoginsEnded(Independent):
    """These logins are good no more."""

    numbers: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class MasterElected(Independent):
    """A mastership began."""

    epoch: int
    node: int


@dataclass(frozen=True, slots=True)
class NumbersSkipped(Event):
    """Inode numbers up to `last_inode` are never reused: speculative replies may have shown them."""

    last_inode: int


@dataclass(frozen=True, slots=True)
class ProofsCounted(Independent):
    """These days of hosted disks replace the earlier ones. The other fields are those of ProofProgress."""

    hosted_days: tuple[HostedDay, ...]
    hours: int
    inode: int
    stripe_index: int


@dataclass(frozen=True, slots=True)
class HostPardoned(Independent):
    """The history of a hosted disk is forgotten."""

    disk: int


EVENTS: tuple[type[Event], ...] = tuple(
    value
    for value in list(globals().values())
    if isinstance(value, type) and issubclass(value, Event) and hasattr(value, "__dataclass_fields__")
)
"""All kinds of events."""
