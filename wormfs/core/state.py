"""The port between the namespace rules and whatever holds the state (SQLite in wormfs/metadata)."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol

from wormfs.core.auth.accounts import Account, Login
from wormfs.core.auth.rights import AccessTable, ApiKey, Rights
from wormfs.core.auth.tokens import Certificate, EnrollmentView, Token
from wormfs.core.events import ConfigSet, Event, NodeMaintenanceSet, WebhookAdvanced
from wormfs.core.features import Feature
from wormfs.core.model.bookings import Ledger, LedgerView
from wormfs.core.model.encryption import InlineData
from wormfs.core.model.jobs import Job
from wormfs.core.model.mirrors import Mirrors, MirrorsView
from wormfs.core.model.records import (
    Allocation,
    Amount,
    DiskRecord,
    FileStripe,
    GarbageChunk,
    HostedDay,
    InlineChecksum,
    InlineRange,
    Inode,
    NodeRecord,
    ProofProgress,
    RangePatches,
    Share,
    Snapshot,
    SpaceSettings,
    Span,
    Stripe,
    StripePlace,
    Unmarked,
    WrappedKey,
)
from wormfs.core.model.relocation import Relocation, RelocationView
from wormfs.core.model.retention import RetentionTable, RetentionView
from wormfs.core.model.snapshot_sets import SnapshotSet
from wormfs.core.model.stripe_notes import StripeNotes, StripeNotesView
from wormfs.core.model.totals import Totals
from wormfs.core.model.trash import TrashTable, TrashView
from wormfs.core.types import Policy


class At(NamedTuple):
    """The place and time of a log entry. `decide` and `apply` must get the same values."""

    sequence: int
    time_ns: int


class Touch(NamedTuple):
    """What other sessions may have cached of `inode` and must drop."""

    inode: int
    names: tuple[bytes, ...] = ()  # entries of directory `inode` that changed
    attributes: bool = True
    data: bool = False


class InodesView(Protocol):
    """Inodes, as `decide` may see them."""

    @property
    def next_number(self) -> int:
        """The number the next inode gets; never one that was used."""

    @property
    def inline_xattrs_used(self) -> bool:
        """Whether an inode ever had an ACL or file capabilities."""

    def get(self, inode: int) -> Inode | None:
        """The inode's row, None when it does not exist (any more)."""

    def xattr(self, inode: int, name: bytes) -> bytes | None:
        """An extended attribute's value."""

    def xattr_names(self, inode: int, after: bytes = b"", limit: int = -1) -> list[bytes]:
        """The names of an inode's extended attributes behind `after`, in byte order. `limit` -1: all."""

    def xattr_sizes(self, inode: int) -> dict[bytes, int]:
        """The length of each extended attribute's value, by name."""


class Inodes(InodesView, Protocol):
    """Inodes, as `apply` may change them."""

    def use_number(self, inode: int) -> None:
        """Never give out this inode number or a lower one again."""

    def put(self, inode: Inode) -> None:
        """Make or replace."""

    def delete(self, inode: int) -> None:
        """Remove the row."""

    def use_inline_xattrs(self) -> None:
        """The first inode gets an ACL or file capabilities."""

    def put_xattr(self, inode: int, name: bytes, value: bytes) -> None:
        """Make or replace."""

    def delete_xattr(self, inode: int, name: bytes) -> None:
        """Remove one."""

    def delete_xattrs(self, inode: int) -> None:
        """Remove all of an inode."""

    def add_orphan(self, inode: int) -> None:
        """Remember an inode out of the namespace, unless the trash has it."""

    def delete_orphan(self, inode: int) -> None:
        """Forget one."""


class NamesView(Protocol):
    """Entries of directories, as `decide` may see them."""

    def get(self, parent: int, name: bytes) -> int | None:
        """The inode that has a name."""

    def has_any(self, parent: int) -> bool:
        """Whether a directory has any entry."""

    def page(self, parent: int, after: bytes, limit: int) -> list[tuple[bytes, int]]:
        """Names behind `after` in byte order, with their inodes."""


class NameTable(NamesView, Protocol):
    """Entries of directories, as `apply` may change them."""

    def put(self, parent: int, name: bytes, inode: int) -> None:
        """Make or replace."""

    def delete(self, parent: int, name: bytes, inode: int) -> None:
        """Remove a name of this inode."""


class ContentView(Protocol):
    """What files hold, as `decide` may see it."""

    def stripe(self, inode: int, index: int) -> Stripe | None:
        """The stripe at an index; None is a hole."""

    def stripes_from(
        self, inode: int, first_index: int, limit: int = -1, end_index: int = ...
    ) -> Iterator[Stripe]:
        """Stripes in [first, end), in order. The usual end leaves overlays out."""

    def owner_count(self, stripe_id: int, limit: int) -> int:
        """How many `owners` a stripe has, counted up to `limit`."""

    def stripe_count(self, inode: int, first_index: int, end_index: int) -> int:
        """How many stripes or overlays a file has in [first, end)."""

    def patches(self, inode: int, first_index: int, end_index: int) -> dict[int, bytes]:
        """The packed patches of the stripes [first, end) that have some, by index, in order."""

    def inline_spans(self, inode: int, start_bytes: int, end_bytes: int) -> list[Span]:
        """Inline ranges that begin in [start, end), in order."""

    @property
    def all_inline_bytes(self) -> int:
        """Bytes of the inline ranges of all files. Costs nothing."""

    def inline_bytes(self, inode: int, start_bytes: int, end_bytes: int) -> int:
        """Bytes of all inline ranges that begin in [start, end)."""

    def inline_spans_from(self, inode: int, start_bytes: int) -> Iterator[Span]:
        """Inline ranges that begin at `start_bytes` or beyond, in order."""

    def inline_ranges(self, inode: int, start_bytes: int, end_bytes: int) -> list[InlineRange]:
        """Inline ranges that begin in [start, end), in order, with their bytes."""

    def inline_data(self, inode: int, offset_bytes: int) -> InlineData:
        """The bytes of the inline range that begins there."""

    def owners(self, stripe_id: int, limit: int = -1) -> list[FileStripe]:
        """The places in files that have this stripe, by inode and index; none unless its `file` is set."""

    def next_held_stripe(self, row: Inode, index: int) -> int | None:
        """The first stripe index at or after `index` where the file has data."""

    @property
    def new_format_used(self) -> bool:
        """Whether the state may hold what release 0.3.0 does not know."""

    def tail_offset(self, row: Inode, rows: int) -> int:
        """The lowest file offset after which at most `rows` stripes and `rows` inline ranges begin."""


class ContentTable(ContentView, Protocol):
    """What files hold, as `apply` may change it."""

    on_change: Callable[[ContentChange], None] | None
    """Gets each change of a file's content after it is made."""

    def put_stripe(self, inode: int, stripe: Stripe) -> None:
        """Make or replace the stripe at its index."""

    def move_stripe(self, inode: int, stripe: Stripe) -> None:
        """Replace the stripe at its index by one with the same bytes. Snapshots show the new one, too."""

    def share_stripes(self, inode: int, first_index: int, end_index: int) -> None:
        """Set `file` of the stripes in [first, end) where it is 0: from now on they may have more owners."""

    def delete_stripes(self, inode: int, indexes: Iterable[int]) -> None:
        """Remove stripes that exist."""

    def forget_compressed(self, stripe: Stripe) -> None:
        """A compressed stripe has lost its last owner."""

    def use_joins(self) -> None:
        """A file was joined, so all nodes have known the event for it."""

    def use_new_format(self) -> None:
        """From now on the state may hold what release 0.3.0 does not know, which must refuse it."""

    def put_patches(self, inode: int, patches: Iterable[RangePatches]) -> None:
        """Replace all patches of these stripes; empty ones remove them."""

    def put_inline(self, inode: int, offset_bytes: int, data: InlineData, checksum: int = 0) -> None:
        """Make; none begins there."""

    def delete_inline(self, inode: int, spans: Iterable[Span]) -> None:
        """Remove inline ranges that exist."""


class AllocationsView(Protocol):
    """Stripes that sessions are writing, as `decide` may see them."""

    @property
    def next_id(self) -> int:
        """The id the next allocated stripe gets; never one that was used."""

    def get(self, stripe_id: int) -> Allocation | None:
        """An allocated, uncommitted stripe."""


class Allocations(AllocationsView, Protocol):
    """Stripes that sessions are writing, as `apply` may change them."""

    def use_id(self, stripe_id: int) -> None:
        """Never give out this stripe id or a lower one again."""

    def of_session(self, session_id: int) -> list[Allocation]:
        """A session's uncommitted stripes, by id."""

    def put(self, allocation: Allocation) -> None:
        """Remember an allocated stripe."""

    def delete(self, stripe_id: int) -> None:
        """Forget one, committed or abandoned."""


class GarbageView(Protocol):
    """Chunks that no file needs, as `decide` may see them."""

    def has(self, disk: int, stripe_id: int) -> bool:
        """Whether a chunk of the stripe on that disk is garbage."""


class Garbage(GarbageView, Protocol):
    """Chunks that no file needs, as `apply` may change them."""

    def add(self, file: int, stripe_id: int, disks: tuple[int, ...]) -> None:
        """Every chunk of a stripe is garbage now."""

    def add_chunks(self, chunks: Iterable[tuple[int, GarbageChunk]]) -> None:
        """Single chunks are garbage now; each with its disk."""

    def delete(self, disk: int, stripe_ids: Iterable[int]) -> None:
        """Chunks were deleted from a disk; unknown ones are ignored."""

    def delete_disk(self, disk: int) -> None:
        """Forget all chunks of a disk that left the cluster."""


class UncheckedStripes(Protocol):
    """Stripes of which chunks may be missing, because nobody has confirmed their flush."""

    def put(self, places: Iterable[StripePlace]) -> None:
        """Make or replace."""

    def delete(self, stripe_ids: Iterable[int]) -> None:
        """Unknown ones are ignored."""


class SessionsView(Protocol):
    """Clients' sessions, as `decide` may see them."""

    @property
    def next_id(self) -> int:
        """The id the next session gets; never one that was used."""

    def has(self, session_id: int) -> bool:
        """Whether the session lives."""


class Sessions(SessionsView, Protocol):
    """Clients' sessions, as `apply` may change them."""

    def use_id(self, session_id: int) -> None:
        """Never give out this session id or a lower one again."""

    def put(self, session_id: int, label: str, identity: str) -> None:
        """Make a session."""

    def relabel(self, session_id: int, label: str) -> None:
        """Set the label of a session."""

    def identify(self, session_id: int, identity: str) -> None:
        """Set the identity of a session."""

    def delete(self, session_id: int, *, keeps_replies: bool = False) -> None:
        """Remove a session and, unless `keeps_replies`, its remembered replies."""


class PoliciesView(Protocol):
    """Policies, as `decide` may see them."""

    @property
    def all(self) -> Mapping[int, Policy]:
        """All policies by number. Number 0 is the cluster's first."""

    @property
    def root_number(self) -> int:
        """The number of the policy that files inherit from the root."""


class Policies(PoliciesView, Protocol):
    """Policies, as `apply` may change them."""

    def put(self, number: int, policy: Policy) -> None:
        """Make a policy, or replace number 0."""

    def set_root_number(self, number: int) -> None:
        """Set the policy that files inherit from the root."""


class TotalsView(Protocol):
    """What lies below directories, and what users own. `apply` need not keep it: the state does."""

    @property
    def are_counted(self) -> bool:
        """Whether the answers are complete, but for `xattr_bytes`."""

    @property
    def are_xattrs_counted(self) -> bool:
        """Whether `xattr_bytes` is complete. Until then it grows by itself."""

    def of(self, directory: int) -> Totals:
        """A directory's totals."""

    def of_user(self, uid: int) -> tuple[int, int]:
        """The bytes and the number of a user's inodes that have a name."""

    def xattr_bytes(self, subject: int) -> int:
        """What extended attributes need below a directory, or of a user (core/quotas/subjects.py)."""

    def own_xattr_bytes(self, inode: int) -> int:
        """The names and values of an inode's extended attributes, without those in its row."""

    def homes(self, inode: int) -> dict[int, int]:
        """How many names a file has in which directory."""


class QuotasView(Protocol):
    """Quotas, as `decide` may see them."""

    @property
    def all(self) -> Mapping[int, Amount]:
        """The limits, by subject. Another object after each change, and after changes were taken back."""


class QuotaTable(QuotasView, Protocol):
    """Quotas, as `apply` may change them."""

    def put(self, subject: int, limits: Amount) -> None:
        """Replace a quota; remove it if it has no limit."""


class SpaceSettingsView(Protocol):
    """Settings for compression and dedup, as `decide` may see them."""

    @property
    def of_directories(self) -> Mapping[int, SpaceSettings]:
        """The directories that have settings of their own."""

    def own(self, inode: int) -> SpaceSettings:
        """An inode's own settings."""


class SpaceSettingTable(SpaceSettingsView, Protocol):
    """Settings for compression and dedup, as `apply` may change them."""

    def put(self, inode: int, settings: SpaceSettings, *, is_directory: bool) -> None:
        """Replace an inode's own settings."""

    def delete(self, inode: int) -> None:
        """Remove an inode's own settings, if it has some."""


class SnapshotsView(Protocol):
    """Snapshots, as `decide` may see them."""

    def of(self, share: int) -> SnapshotSet:
        """The snapshots that belong to a share, or with 0 to the whole cluster."""

    def companions(self, number: int) -> Mapping[int, Snapshot]:
        """By share: what a snapshot of the cluster shows in place of the working trees of mirrors."""

    @property
    def by_name(self) -> Mapping[str, Snapshot]:
        """The snapshots of the whole cluster, the oldest first."""

    @property
    def by_slot(self) -> Mapping[int, Snapshot]:
        """The same by their slots (core/model/snapshot_inodes.py)."""

    @property
    def by_number(self) -> Mapping[int, Snapshot]:
        """The snapshots of the cluster and of all shares."""

    @property
    def deleted(self) -> Sequence[Snapshot]:
        """Snapshots whose rows are not purged yet, the oldest first."""

    @property
    def last_number(self) -> int:
        """Of the last snapshot that was taken; 0: there never was one."""


class Snapshots(SnapshotsView, Protocol):
    """Snapshots, as `apply` may change them."""

    def put(self, snapshot: Snapshot) -> None:
        """Add a snapshot."""

    def delete(self, number: int) -> None:
        """Hide a snapshot."""

    def list_changed(self, share: int, time_ns: int) -> None:
        """Raise the times of `.snapshots` in a share, or with 0 everywhere."""

    def set_schedule(self, schedule: str, share: int = 0) -> None:
        """Replace a schedule."""

    def set_limit(self, share: int, limit: int) -> None:
        """Replace a share's limit."""

    def remove_share(self, share: int) -> None:
        """Forget the settings of a share that has no snapshots, except for companions."""


class UndoRecords(Protocol):
    """Rows that only snapshots need. The other parts of the state keep them when they change."""

    def purge(self, number: int, row_count: int) -> list[FileStripe]:
        """Take rows away from the oldest deleted snapshot. Returns the stripes that lost an owner."""


class SharesView(Protocol):
    """Shares, as `decide` may see them."""

    @property
    def all(self) -> Mapping[int, Share]:
        """All shares by number."""

    @property
    def by_name(self) -> Mapping[str, Share]:
        """The same by name."""

    @property
    def former(self) -> Mapping[str, int]:
        """The numbers of renamed shares by their former names. No share has such a name now."""

    @property
    def next_number(self) -> int:
        """The number the next share gets; never one that was used."""

    @property
    def unmarked(self) -> Mapping[int, int]:
        """By share, how many directories have entries that are not marked yet. Marked shares are left out."""

    def next_unmarked(self) -> Unmarked | None:
        """A directory with entries that are not marked yet."""


class Shares(SharesView, Protocol):
    """Shares, as `apply` may change them."""

    def put(self, share: Share) -> None:
        """Make or replace a share. Its name is no former one any more."""

    def put_former_names(self, number: int, names: Iterable[str]) -> None:
        """Replace those of a share."""

    def delete(self, number: int) -> None:
        """Remove a share, with its unmarked directories."""

    def put_unmarked(self, place: Unmarked) -> None:
        """Make or replace the row of an unmarked directory."""

    def delete_unmarked(self, directory: int) -> None:
        """All entries of a directory are marked; unknown ones are ignored."""


class AccessView(Protocol):
    """Who may do what, as `decide` may see it."""

    @property
    def table(self) -> AccessTable:
        """The whole table."""

    @property
    def capability_key_ns(self) -> int:
        """When the newest key of capabilities was made."""


class AccessRecords(AccessView, Protocol):
    """Who may do what, as `apply` may change it."""

    def set_version(self, version: int) -> None:
        """Number the table anew: nodes with another version fetch it. After each change of it."""

    def set_trusted(self, trusted: str) -> None:
        """Replace the trusted CAs."""

    def set_enforced(self, *, enforced: bool, closing: bool) -> None:
        """Close or open the cluster: see AccessTable."""

    def set_capability_key(self, number: int, time_ns: int) -> None:
        """Note the newest key of capabilities, and when it was made."""

    def put(self, rights: Rights) -> None:
        """Make or replace the rights of an identity."""

    def put_api_key(self, key: ApiKey) -> None:
        """Make or replace."""

    def delete_api_key(self, name: str) -> None:
        """Forget one."""

    def delete_account(self, name: str) -> None:
        """Forget the rights and the API keys of an account."""


class AccountsView(Protocol):
    """Accounts and logins, as the rules may see them."""

    def get(self, name: str) -> Account | None:
        """One account."""

    def all(self) -> list[Account]:
        """All accounts, by name."""

    def login(self, secret_hash: str) -> Login | None:
        """The login with this secret."""

    def logins(self, account: str = "") -> list[Login]:
        """Those of an account, or of all; the newest first."""

    def links(self, account: str = "") -> list[Login]:
        """As `logins`, for the records of sharing links."""


class Accounts(AccountsView, Protocol):
    """Accounts and logins, as `apply` may change them."""

    def put(self, account: Account) -> None:
        """Make or replace."""

    def delete(self, name: str) -> None:
        """Forget an account and its logins."""

    def put_login(self, login: Login) -> None:
        """Make or replace."""

    def delete_logins(self, numbers: Sequence[str]) -> None:
        """Forget these."""


class Enrollment(EnrollmentView, Protocol):
    """Join tokens and certificates, as `apply` may change them."""

    def put_token(self, token: Token) -> None:
        """Make or replace."""

    def delete_token(self, number: str) -> None:
        """Forget one."""

    def put_certificate(self, certificate: Certificate) -> None:
        """Make or replace."""


class ShareKeysView(Protocol):
    """Keys of encrypted shares, as `decide` may see them."""

    @property
    def all(self) -> Mapping[int, WrappedKey]:
        """All keys by number."""

    @property
    def newest(self) -> Mapping[int, int]:
        """By share, the number of its newest key."""

    @property
    def inherited(self) -> Mapping[int, frozenset[int]]:
        """By share, the removed shares whose keys some of its files have."""


class ShareKeys(ShareKeysView, Protocol):
    """Keys of encrypted shares, as `apply` may change them."""

    def put(self, key: WrappedKey) -> None:
        """Make or replace."""

    def inherit(self, share: int, removed: Iterable[int]) -> None:
        """Let a new share use the keys of these."""


class JobTable(Protocol):
    """The jobs of the cluster."""

    def all(self) -> list[Job]:
        """Every job, by number."""

    def put(self, job: Job) -> None:
        """Make or replace."""

    def remove(self, number: int) -> None:
        """Forget one."""


class HostedDays(Protocol):
    """The history of hosted disks, as `apply` may change it."""

    def put(self, days: Iterable[HostedDay], progress: ProofProgress) -> None:
        """Make or replace these days, and forget old ones."""

    def forget(self, disk: int) -> None:
        """Remove all days of a disk."""


class ClusterView(Protocol):
    """The cluster, as rules may see it."""

    def disk_owners(self) -> Mapping[int, str]:
        """The owner of each hosted disk."""


class ClusterTable(ClusterView, Protocol):
    """The cluster, as `apply` may change it."""

    def set_identity(self, cluster_id: str, name: str) -> None:
        """Set id and name."""

    def set_epoch(self, epoch: int, node: int) -> None:
        """Set the mastership, and its node."""

    def put_node(self, node: NodeRecord) -> None:
        """Make or replace."""

    def label_node(self, node: int, zone: str, server: str, machine: int) -> None:
        """Set what placement/topology.py needs to know of a node."""

    def label_disk(self, disk: int, disk_class: str) -> None:
        """Set a disk's class."""

    def identify_node(self, node: int, name: str, identity: str) -> None:
        """Set a node's current identity, and the name under which all its identities are found."""

    def set_drive(self, disk: int, drive: int) -> None:
        """Set the number that a disk shares with the others on its drive."""

    def delete_node(self, node: int) -> None:
        """Remove a node's row."""

    def put_disk(self, disk: DiskRecord) -> None:
        """Make or replace."""

    def delete_disk(self, disk: int) -> None:
        """Remove a disk's row."""


class FeatureView(Protocol):
    """The features that the cluster has enabled."""

    def has(self, feature: Feature) -> bool:
        """Whether the feature is enabled."""


class ConfigTable(Protocol):
    """The settings of the whole cluster, and the nodes in maintenance."""

    def put(self, setting: ConfigSet) -> None:
        """Make or replace."""

    def delete(self, name: str) -> None:
        """An unknown name is ignored."""

    def put_maintenance(self, window: NodeMaintenanceSet) -> None:
        """Replace a node's maintenance. One without `until_ns` removes it."""


class WebhookTable(Protocol):
    """How far the webhooks of bucket notifications have got."""

    def put(self, position: WebhookAdvanced) -> None:
        """Make or replace."""


class OldInlineTable(Protocol):
    """Inline ranges that were stored without a checksum."""

    def add(self, checksums: Iterable[InlineChecksum]) -> None:
        """Store the checksums of inline ranges that exist."""

    def finish(self) -> None:
        """Note that every inline range has one."""


class FeatureTable(FeatureView, Protocol):
    """Features, as `apply` may change them."""

    def enable(self, features: Iterable[Feature]) -> None:
        """From now on, programs without one of these features refuse the state."""


class StateView(Protocol):
    """What `decide` may ask, a part for each subject. Everything applied so far is seen."""

    @property
    def cluster(self) -> ClusterView:
        """Nodes and disks."""

    @property
    def inodes(self) -> InodesView:
        """Attributes of inodes, extended ones too."""

    @property
    def names(self) -> NamesView:
        """Entries of directories."""

    @property
    def content(self) -> ContentView:
        """Stripes and inline ranges of files."""

    @property
    def mirrors(self) -> MirrorsView:
        """Mirrors of shares, and their peers."""

    @property
    def relocation(self) -> RelocationView:
        """Which patches name a pack."""

    @property
    def stripe_notes(self) -> StripeNotesView:
        """Packs, and fingerprints of stripes."""

    @property
    def allocations(self) -> AllocationsView:
        """Stripes that sessions are writing."""

    @property
    def sessions(self) -> SessionsView:
        """Sessions of clients."""

    @property
    def garbage(self) -> GarbageView:
        """Chunks that no file needs."""

    @property
    def jobs(self) -> JobTable:
        """Long work in the background."""

    @property
    def enrollment(self) -> EnrollmentView:
        """Join tokens and certificates."""

    @property
    def accounts(self) -> AccountsView:
        """Accounts and logins."""

    @property
    def space_settings(self) -> SpaceSettingsView:
        """Settings for compression and dedup."""

    @property
    def policies(self) -> PoliciesView:
        """Policies of directories, files and stripes."""

    @property
    def snapshots(self) -> SnapshotsView:
        """Snapshots of all files."""

    @property
    def totals(self) -> TotalsView:
        """Sums over directories and users."""

    @property
    def retention(self) -> RetentionView:
        """Retention rules and locks."""

    @property
    def trash(self) -> TrashView:
        """Deleted names."""

    @property
    def quotas(self) -> QuotasView:
        """Limits for directories and users."""

    @property
    def features(self) -> FeatureView:
        """What older programs do not know."""

    @property
    def ledger(self) -> LedgerView:
        """Storage credits."""

    @property
    def shares(self) -> SharesView:
        """Directories to which identities are given access."""

    @property
    def access(self) -> AccessView:
        """Who may do what."""

    @property
    def share_keys(self) -> ShareKeysView:
        """Keys of encrypted shares."""


class State(StateView, Protocol):
    """What `apply` may change."""

    @property
    def inodes(self) -> Inodes:
        """Attributes of inodes, extended ones too."""

    @property
    def names(self) -> NameTable:
        """Entries of directories."""

    @property
    def content(self) -> ContentTable:
        """Stripes and inline ranges of files."""

    @property
    def mirrors(self) -> Mirrors:
        """Mirrors of shares, and their peers."""

    @property
    def relocation(self) -> Relocation:
        """Moves of bytes that snapshots follow."""

    @property
    def stripe_notes(self) -> StripeNotes:
        """Packs, and fingerprints of stripes."""

    @property
    def allocations(self) -> Allocations:
        """Stripes that sessions are writing."""

    @property
    def garbage(self) -> Garbage:
        """Chunks that no file needs."""

    @property
    def unchecked(self) -> UncheckedStripes:
        """Stripes whose flush nobody has confirmed."""

    @property
    def sessions(self) -> Sessions:
        """Sessions of clients."""

    @property
    def enrollment(self) -> Enrollment:
        """Join tokens and certificates."""

    @property
    def accounts(self) -> Accounts:
        """Accounts and logins."""

    @property
    def space_settings(self) -> SpaceSettingTable:
        """Settings for compression and dedup."""

    @property
    def policies(self) -> Policies:
        """Policies of directories, files and stripes."""

    @property
    def snapshots(self) -> Snapshots:
        """Snapshots of all files."""

    @property
    def kept(self) -> UndoRecords:
        """Rows that only snapshots need."""

    @property
    def hosted_days(self) -> HostedDays:
        """The history of hosted disks."""

    @property
    def retention(self) -> RetentionTable:
        """Retention rules and locks."""

    @property
    def trash(self) -> TrashTable:
        """Deleted names."""

    @property
    def quotas(self) -> QuotaTable:
        """Limits for directories and users."""

    @property
    def config(self) -> ConfigTable:
        """Settings of the cluster, and nodes in maintenance."""

    @property
    def webhooks(self) -> WebhookTable:
        """Positions of bucket notifications."""

    @property
    def old_inline(self) -> OldInlineTable:
        """Inline ranges without a checksum."""

    @property
    def features(self) -> FeatureTable:
        """What older programs do not know."""

    @property
    def ledger(self) -> Ledger:
        """Storage credits."""

    @property
    def shares(self) -> Shares:
        """Directories to which identities are given access."""

    @property
    def access(self) -> AccessRecords:
        """Who may do what."""

    @property
    def share_keys(self) -> ShareKeys:
        """Keys of encrypted shares."""

    @property
    def cluster(self) -> ClusterTable:
        """Identity, nodes and disks."""


class ContentChange(NamedTuple):
    """What one content event does to one file, worked out against the state before it."""

    inode: Inode  # after it
    freed: tuple[Stripe, ...]  # leave the file; their chunks become garbage
    stripes: tuple[Stripe, ...]  # stand in the file after it
    removed: tuple[Span, ...]  # inline ranges that go
    inline: tuple[InlineRange, ...]  # inline ranges that come; none overlaps one that stays
    scattered: bool = False  # after the change one stripe has more than INLINE_MAX_BYTES of inline ranges
    patches: tuple[RangePatches, ...] = ()  # all that these stripes have after it; may be empty


class Decision(NamedTuple):
    """A command's outcome before it is in the log. No events: nothing to log."""

    events: tuple[Event, ...]
    inode: Inode | None = None  # the attributes to answer with, as they are after the events
    touched: tuple[Touch, ...] = ()
    created: bool = False
    change: ContentChange | None = None  # saves `apply` the computation if there is one content event
    result: object = None  # for the reply, if `inode` does not say enough
    only_deletes: bool = False  # no quota refuses it, although delete markers are files
