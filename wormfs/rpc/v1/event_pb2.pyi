from wormfs.rpc.v1 import types_pb2 as _types_pb2
from wormfs.rpc.v1 import hosts_pb2 as _hosts_pb2
from wormfs.rpc.v1 import job_pb2 as _job_pb2
from wormfs.rpc.v1 import slices_pb2 as _slices_pb2
from wormfs.rpc.v1 import access_pb2 as _access_pb2
from wormfs.rpc.v1 import accounts_pb2 as _accounts_pb2
from wormfs.rpc.v1 import enrollment_pb2 as _enrollment_pb2
from wormfs.rpc.v1 import trash_pb2 as _trash_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class LogEntry(_message.Message):
    __slots__ = ("sequence", "epoch", "time_ns", "events", "operation", "origin")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    TIME_NS_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    epoch: int
    time_ns: int
    events: _containers.RepeatedCompositeFieldContainer[Event]
    operation: OperationDone
    origin: Origin
    def __init__(self, sequence: _Optional[int] = ..., epoch: _Optional[int] = ..., time_ns: _Optional[int] = ..., events: _Optional[_Iterable[_Union[Event, _Mapping]]] = ..., operation: _Optional[_Union[OperationDone, _Mapping]] = ..., origin: _Optional[_Union[Origin, _Mapping]] = ...) -> None: ...

class Origin(_message.Message):
    __slots__ = ("epoch", "sequence")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    sequence: int
    def __init__(self, epoch: _Optional[int] = ..., sequence: _Optional[int] = ...) -> None: ...

class OperationDone(_message.Message):
    __slots__ = ("session_id", "operation", "acknowledged", "reply", "further")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    REPLY_FIELD_NUMBER: _ClassVar[int]
    FURTHER_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    operation: int
    acknowledged: int
    reply: bytes
    further: _containers.RepeatedCompositeFieldContainer[FurtherOperation]
    def __init__(self, session_id: _Optional[int] = ..., operation: _Optional[int] = ..., acknowledged: _Optional[int] = ..., reply: _Optional[bytes] = ..., further: _Optional[_Iterable[_Union[FurtherOperation, _Mapping]]] = ...) -> None: ...

class FurtherOperation(_message.Message):
    __slots__ = ("operation", "reply")
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    REPLY_FIELD_NUMBER: _ClassVar[int]
    operation: int
    reply: bytes
    def __init__(self, operation: _Optional[int] = ..., reply: _Optional[bytes] = ...) -> None: ...

class Event(_message.Message):
    __slots__ = ("cluster_formed", "policy_set", "node_registered", "disk_registered", "session_opened", "session_closed", "inode_made", "entry_linked", "entry_removed", "entry_renamed", "attributes_set", "xattr_set", "xattr_removed", "stripes_allocated", "stripes_abandoned", "file_written", "file_truncated", "orphan_freed", "chunks_collected", "master_elected", "stripe_replaced", "disk_forgotten", "numbers_skipped", "hole_punched", "unnamed_made", "flags_set", "access_times_set", "newer_program_needed", "policy_made", "policy_given", "settings_given", "job_set", "job_removed", "copies_begun", "chunks_moved", "range_copied", "access_enforced", "rights_set", "snapshot_taken", "snapshot_deleted", "snapshot_purged", "schedule_set", "retention_rule_set", "file_sealed", "file_unsealed", "governance_bypassed", "snapshot_lock_set", "retention_clock_set", "files_watched", "directory_scanned", "file_unwatched", "share_made", "inodes_marked", "share_removed", "token_set", "token_removed", "certificate_issued", "authorities_set", "capability_key_made", "share_key_set", "account_set", "account_removed", "api_key_set", "api_key_removed", "login_begun", "logins_ended", "files_packed", "long_file_inlined", "features_enabled", "session_relabelled", "keys_inherited", "object_changed", "webhook_advanced", "config_set", "config_removed", "node_maintenance_set", "inline_checksums_added", "inline_xattrs_used", "stripe_hashed", "stripes_merged", "slices_appended", "proofs_counted", "node_labelled", "disk_labelled", "drive_found", "node_identified", "host_pardoned", "quota_set", "new_format_used", "patches_folded", "payer_set", "hour_begun", "hour_settled", "payment_booked", "inline_moved", "packs_merged", "trash_set", "trash_dropped", "trash_restore_begun", "trash_moved", "trash_restored", "stripes_unchecked", "stripes_checked", "snapshot_limit_set", "share_renamed", "mirror_set", "mirror_removed", "mirror_settings_set", "peer_set", "peer_removed")
    CLUSTER_FORMED_FIELD_NUMBER: _ClassVar[int]
    POLICY_SET_FIELD_NUMBER: _ClassVar[int]
    NODE_REGISTERED_FIELD_NUMBER: _ClassVar[int]
    DISK_REGISTERED_FIELD_NUMBER: _ClassVar[int]
    SESSION_OPENED_FIELD_NUMBER: _ClassVar[int]
    SESSION_CLOSED_FIELD_NUMBER: _ClassVar[int]
    INODE_MADE_FIELD_NUMBER: _ClassVar[int]
    ENTRY_LINKED_FIELD_NUMBER: _ClassVar[int]
    ENTRY_REMOVED_FIELD_NUMBER: _ClassVar[int]
    ENTRY_RENAMED_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_SET_FIELD_NUMBER: _ClassVar[int]
    XATTR_SET_FIELD_NUMBER: _ClassVar[int]
    XATTR_REMOVED_FIELD_NUMBER: _ClassVar[int]
    STRIPES_ALLOCATED_FIELD_NUMBER: _ClassVar[int]
    STRIPES_ABANDONED_FIELD_NUMBER: _ClassVar[int]
    FILE_WRITTEN_FIELD_NUMBER: _ClassVar[int]
    FILE_TRUNCATED_FIELD_NUMBER: _ClassVar[int]
    ORPHAN_FREED_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_COLLECTED_FIELD_NUMBER: _ClassVar[int]
    MASTER_ELECTED_FIELD_NUMBER: _ClassVar[int]
    STRIPE_REPLACED_FIELD_NUMBER: _ClassVar[int]
    DISK_FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    NUMBERS_SKIPPED_FIELD_NUMBER: _ClassVar[int]
    HOLE_PUNCHED_FIELD_NUMBER: _ClassVar[int]
    UNNAMED_MADE_FIELD_NUMBER: _ClassVar[int]
    FLAGS_SET_FIELD_NUMBER: _ClassVar[int]
    ACCESS_TIMES_SET_FIELD_NUMBER: _ClassVar[int]
    NEWER_PROGRAM_NEEDED_FIELD_NUMBER: _ClassVar[int]
    POLICY_MADE_FIELD_NUMBER: _ClassVar[int]
    POLICY_GIVEN_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_GIVEN_FIELD_NUMBER: _ClassVar[int]
    JOB_SET_FIELD_NUMBER: _ClassVar[int]
    JOB_REMOVED_FIELD_NUMBER: _ClassVar[int]
    COPIES_BEGUN_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_MOVED_FIELD_NUMBER: _ClassVar[int]
    RANGE_COPIED_FIELD_NUMBER: _ClassVar[int]
    ACCESS_ENFORCED_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_SET_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_TAKEN_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_DELETED_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_PURGED_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_SET_FIELD_NUMBER: _ClassVar[int]
    RETENTION_RULE_SET_FIELD_NUMBER: _ClassVar[int]
    FILE_SEALED_FIELD_NUMBER: _ClassVar[int]
    FILE_UNSEALED_FIELD_NUMBER: _ClassVar[int]
    GOVERNANCE_BYPASSED_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_LOCK_SET_FIELD_NUMBER: _ClassVar[int]
    RETENTION_CLOCK_SET_FIELD_NUMBER: _ClassVar[int]
    FILES_WATCHED_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_SCANNED_FIELD_NUMBER: _ClassVar[int]
    FILE_UNWATCHED_FIELD_NUMBER: _ClassVar[int]
    SHARE_MADE_FIELD_NUMBER: _ClassVar[int]
    INODES_MARKED_FIELD_NUMBER: _ClassVar[int]
    SHARE_REMOVED_FIELD_NUMBER: _ClassVar[int]
    TOKEN_SET_FIELD_NUMBER: _ClassVar[int]
    TOKEN_REMOVED_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_ISSUED_FIELD_NUMBER: _ClassVar[int]
    AUTHORITIES_SET_FIELD_NUMBER: _ClassVar[int]
    CAPABILITY_KEY_MADE_FIELD_NUMBER: _ClassVar[int]
    SHARE_KEY_SET_FIELD_NUMBER: _ClassVar[int]
    ACCOUNT_SET_FIELD_NUMBER: _ClassVar[int]
    ACCOUNT_REMOVED_FIELD_NUMBER: _ClassVar[int]
    API_KEY_SET_FIELD_NUMBER: _ClassVar[int]
    API_KEY_REMOVED_FIELD_NUMBER: _ClassVar[int]
    LOGIN_BEGUN_FIELD_NUMBER: _ClassVar[int]
    LOGINS_ENDED_FIELD_NUMBER: _ClassVar[int]
    FILES_PACKED_FIELD_NUMBER: _ClassVar[int]
    LONG_FILE_INLINED_FIELD_NUMBER: _ClassVar[int]
    FEATURES_ENABLED_FIELD_NUMBER: _ClassVar[int]
    SESSION_RELABELLED_FIELD_NUMBER: _ClassVar[int]
    KEYS_INHERITED_FIELD_NUMBER: _ClassVar[int]
    OBJECT_CHANGED_FIELD_NUMBER: _ClassVar[int]
    WEBHOOK_ADVANCED_FIELD_NUMBER: _ClassVar[int]
    CONFIG_SET_FIELD_NUMBER: _ClassVar[int]
    CONFIG_REMOVED_FIELD_NUMBER: _ClassVar[int]
    NODE_MAINTENANCE_SET_FIELD_NUMBER: _ClassVar[int]
    INLINE_CHECKSUMS_ADDED_FIELD_NUMBER: _ClassVar[int]
    INLINE_XATTRS_USED_FIELD_NUMBER: _ClassVar[int]
    STRIPE_HASHED_FIELD_NUMBER: _ClassVar[int]
    STRIPES_MERGED_FIELD_NUMBER: _ClassVar[int]
    SLICES_APPENDED_FIELD_NUMBER: _ClassVar[int]
    PROOFS_COUNTED_FIELD_NUMBER: _ClassVar[int]
    NODE_LABELLED_FIELD_NUMBER: _ClassVar[int]
    DISK_LABELLED_FIELD_NUMBER: _ClassVar[int]
    DRIVE_FOUND_FIELD_NUMBER: _ClassVar[int]
    NODE_IDENTIFIED_FIELD_NUMBER: _ClassVar[int]
    HOST_PARDONED_FIELD_NUMBER: _ClassVar[int]
    QUOTA_SET_FIELD_NUMBER: _ClassVar[int]
    NEW_FORMAT_USED_FIELD_NUMBER: _ClassVar[int]
    PATCHES_FOLDED_FIELD_NUMBER: _ClassVar[int]
    PAYER_SET_FIELD_NUMBER: _ClassVar[int]
    HOUR_BEGUN_FIELD_NUMBER: _ClassVar[int]
    HOUR_SETTLED_FIELD_NUMBER: _ClassVar[int]
    PAYMENT_BOOKED_FIELD_NUMBER: _ClassVar[int]
    INLINE_MOVED_FIELD_NUMBER: _ClassVar[int]
    PACKS_MERGED_FIELD_NUMBER: _ClassVar[int]
    TRASH_SET_FIELD_NUMBER: _ClassVar[int]
    TRASH_DROPPED_FIELD_NUMBER: _ClassVar[int]
    TRASH_RESTORE_BEGUN_FIELD_NUMBER: _ClassVar[int]
    TRASH_MOVED_FIELD_NUMBER: _ClassVar[int]
    TRASH_RESTORED_FIELD_NUMBER: _ClassVar[int]
    STRIPES_UNCHECKED_FIELD_NUMBER: _ClassVar[int]
    STRIPES_CHECKED_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_LIMIT_SET_FIELD_NUMBER: _ClassVar[int]
    SHARE_RENAMED_FIELD_NUMBER: _ClassVar[int]
    MIRROR_SET_FIELD_NUMBER: _ClassVar[int]
    MIRROR_REMOVED_FIELD_NUMBER: _ClassVar[int]
    MIRROR_SETTINGS_SET_FIELD_NUMBER: _ClassVar[int]
    PEER_SET_FIELD_NUMBER: _ClassVar[int]
    PEER_REMOVED_FIELD_NUMBER: _ClassVar[int]
    cluster_formed: ClusterFormed
    policy_set: PolicySet
    node_registered: NodeRegistered
    disk_registered: DiskRegistered
    session_opened: SessionOpened
    session_closed: SessionClosed
    inode_made: InodeMade
    entry_linked: EntryLinked
    entry_removed: EntryRemoved
    entry_renamed: EntryRenamed
    attributes_set: AttributesSet
    xattr_set: XattrSet
    xattr_removed: XattrRemoved
    stripes_allocated: StripesAllocated
    stripes_abandoned: StripesAbandoned
    file_written: FileWritten
    file_truncated: FileTruncated
    orphan_freed: OrphanFreed
    chunks_collected: ChunksCollected
    master_elected: MasterElected
    stripe_replaced: StripeReplaced
    disk_forgotten: DiskForgotten
    numbers_skipped: NumbersSkipped
    hole_punched: HolePunched
    unnamed_made: UnnamedMade
    flags_set: FlagsSet
    access_times_set: AccessTimesSet
    newer_program_needed: NewerProgramNeeded
    policy_made: PolicyMade
    policy_given: PolicyGiven
    settings_given: SettingsGiven
    job_set: JobSet
    job_removed: JobRemoved
    copies_begun: CopiesBegun
    chunks_moved: ChunksMoved
    range_copied: RangeCopied
    access_enforced: AccessEnforced
    rights_set: RightsSet
    snapshot_taken: SnapshotTaken
    snapshot_deleted: SnapshotDeleted
    snapshot_purged: SnapshotPurged
    schedule_set: ScheduleSet
    retention_rule_set: RetentionRuleSet
    file_sealed: FileSealed
    file_unsealed: FileUnsealed
    governance_bypassed: GovernanceBypassed
    snapshot_lock_set: SnapshotLockSet
    retention_clock_set: RetentionClockSet
    files_watched: FilesWatched
    directory_scanned: DirectoryScanned
    file_unwatched: FileUnwatched
    share_made: ShareMade
    inodes_marked: InodesMarked
    share_removed: ShareRemoved
    token_set: TokenSet
    token_removed: TokenRemoved
    certificate_issued: CertificateIssued
    authorities_set: AuthoritiesSet
    capability_key_made: CapabilityKeyMade
    share_key_set: ShareKeySet
    account_set: AccountSet
    account_removed: AccountRemoved
    api_key_set: ApiKeySet
    api_key_removed: ApiKeyRemoved
    login_begun: LoginBegun
    logins_ended: LoginsEnded
    files_packed: FilesPacked
    long_file_inlined: LongFileInlined
    features_enabled: FeaturesEnabled
    session_relabelled: SessionRelabelled
    keys_inherited: KeysInherited
    object_changed: ObjectChanged
    webhook_advanced: WebhookAdvanced
    config_set: ConfigSet
    config_removed: ConfigRemoved
    node_maintenance_set: NodeMaintenanceSet
    inline_checksums_added: InlineChecksumsAdded
    inline_xattrs_used: InlineXattrsUsed
    stripe_hashed: StripeHashed
    stripes_merged: StripesMerged
    slices_appended: _slices_pb2.SlicesAppended
    proofs_counted: ProofsCounted
    node_labelled: NodeLabelled
    disk_labelled: DiskLabelled
    drive_found: DriveFound
    node_identified: NodeIdentified
    host_pardoned: HostPardoned
    quota_set: QuotaSet
    new_format_used: NewFormatUsed
    patches_folded: PatchesFolded
    payer_set: PayerSet
    hour_begun: HourBegun
    hour_settled: HourSettled
    payment_booked: PaymentBooked
    inline_moved: InlineMoved
    packs_merged: PacksMerged
    trash_set: _trash_pb2.TrashSet
    trash_dropped: _trash_pb2.TrashDropped
    trash_restore_begun: _trash_pb2.TrashRestoreBegun
    trash_moved: _trash_pb2.TrashMoved
    trash_restored: _trash_pb2.TrashRestored
    stripes_unchecked: StripesUnchecked
    stripes_checked: StripesChecked
    snapshot_limit_set: SnapshotLimitSet
    share_renamed: ShareRenamed
    mirror_set: MirrorSet
    mirror_removed: MirrorRemoved
    mirror_settings_set: MirrorSettingsSet
    peer_set: PeerSet
    peer_removed: PeerRemoved
    def __init__(self, cluster_formed: _Optional[_Union[ClusterFormed, _Mapping]] = ..., policy_set: _Optional[_Union[PolicySet, _Mapping]] = ..., node_registered: _Optional[_Union[NodeRegistered, _Mapping]] = ..., disk_registered: _Optional[_Union[DiskRegistered, _Mapping]] = ..., session_opened: _Optional[_Union[SessionOpened, _Mapping]] = ..., session_closed: _Optional[_Union[SessionClosed, _Mapping]] = ..., inode_made: _Optional[_Union[InodeMade, _Mapping]] = ..., entry_linked: _Optional[_Union[EntryLinked, _Mapping]] = ..., entry_removed: _Optional[_Union[EntryRemoved, _Mapping]] = ..., entry_renamed: _Optional[_Union[EntryRenamed, _Mapping]] = ..., attributes_set: _Optional[_Union[AttributesSet, _Mapping]] = ..., xattr_set: _Optional[_Union[XattrSet, _Mapping]] = ..., xattr_removed: _Optional[_Union[XattrRemoved, _Mapping]] = ..., stripes_allocated: _Optional[_Union[StripesAllocated, _Mapping]] = ..., stripes_abandoned: _Optional[_Union[StripesAbandoned, _Mapping]] = ..., file_written: _Optional[_Union[FileWritten, _Mapping]] = ..., file_truncated: _Optional[_Union[FileTruncated, _Mapping]] = ..., orphan_freed: _Optional[_Union[OrphanFreed, _Mapping]] = ..., chunks_collected: _Optional[_Union[ChunksCollected, _Mapping]] = ..., master_elected: _Optional[_Union[MasterElected, _Mapping]] = ..., stripe_replaced: _Optional[_Union[StripeReplaced, _Mapping]] = ..., disk_forgotten: _Optional[_Union[DiskForgotten, _Mapping]] = ..., numbers_skipped: _Optional[_Union[NumbersSkipped, _Mapping]] = ..., hole_punched: _Optional[_Union[HolePunched, _Mapping]] = ..., unnamed_made: _Optional[_Union[UnnamedMade, _Mapping]] = ..., flags_set: _Optional[_Union[FlagsSet, _Mapping]] = ..., access_times_set: _Optional[_Union[AccessTimesSet, _Mapping]] = ..., newer_program_needed: _Optional[_Union[NewerProgramNeeded, _Mapping]] = ..., policy_made: _Optional[_Union[PolicyMade, _Mapping]] = ..., policy_given: _Optional[_Union[PolicyGiven, _Mapping]] = ..., settings_given: _Optional[_Union[SettingsGiven, _Mapping]] = ..., job_set: _Optional[_Union[JobSet, _Mapping]] = ..., job_removed: _Optional[_Union[JobRemoved, _Mapping]] = ..., copies_begun: _Optional[_Union[CopiesBegun, _Mapping]] = ..., chunks_moved: _Optional[_Union[ChunksMoved, _Mapping]] = ..., range_copied: _Optional[_Union[RangeCopied, _Mapping]] = ..., access_enforced: _Optional[_Union[AccessEnforced, _Mapping]] = ..., rights_set: _Optional[_Union[RightsSet, _Mapping]] = ..., snapshot_taken: _Optional[_Union[SnapshotTaken, _Mapping]] = ..., snapshot_deleted: _Optional[_Union[SnapshotDeleted, _Mapping]] = ..., snapshot_purged: _Optional[_Union[SnapshotPurged, _Mapping]] = ..., schedule_set: _Optional[_Union[ScheduleSet, _Mapping]] = ..., retention_rule_set: _Optional[_Union[RetentionRuleSet, _Mapping]] = ..., file_sealed: _Optional[_Union[FileSealed, _Mapping]] = ..., file_unsealed: _Optional[_Union[FileUnsealed, _Mapping]] = ..., governance_bypassed: _Optional[_Union[GovernanceBypassed, _Mapping]] = ..., snapshot_lock_set: _Optional[_Union[SnapshotLockSet, _Mapping]] = ..., retention_clock_set: _Optional[_Union[RetentionClockSet, _Mapping]] = ..., files_watched: _Optional[_Union[FilesWatched, _Mapping]] = ..., directory_scanned: _Optional[_Union[DirectoryScanned, _Mapping]] = ..., file_unwatched: _Optional[_Union[FileUnwatched, _Mapping]] = ..., share_made: _Optional[_Union[ShareMade, _Mapping]] = ..., inodes_marked: _Optional[_Union[InodesMarked, _Mapping]] = ..., share_removed: _Optional[_Union[ShareRemoved, _Mapping]] = ..., token_set: _Optional[_Union[TokenSet, _Mapping]] = ..., token_removed: _Optional[_Union[TokenRemoved, _Mapping]] = ..., certificate_issued: _Optional[_Union[CertificateIssued, _Mapping]] = ..., authorities_set: _Optional[_Union[AuthoritiesSet, _Mapping]] = ..., capability_key_made: _Optional[_Union[CapabilityKeyMade, _Mapping]] = ..., share_key_set: _Optional[_Union[ShareKeySet, _Mapping]] = ..., account_set: _Optional[_Union[AccountSet, _Mapping]] = ..., account_removed: _Optional[_Union[AccountRemoved, _Mapping]] = ..., api_key_set: _Optional[_Union[ApiKeySet, _Mapping]] = ..., api_key_removed: _Optional[_Union[ApiKeyRemoved, _Mapping]] = ..., login_begun: _Optional[_Union[LoginBegun, _Mapping]] = ..., logins_ended: _Optional[_Union[LoginsEnded, _Mapping]] = ..., files_packed: _Optional[_Union[FilesPacked, _Mapping]] = ..., long_file_inlined: _Optional[_Union[LongFileInlined, _Mapping]] = ..., features_enabled: _Optional[_Union[FeaturesEnabled, _Mapping]] = ..., session_relabelled: _Optional[_Union[SessionRelabelled, _Mapping]] = ..., keys_inherited: _Optional[_Union[KeysInherited, _Mapping]] = ..., object_changed: _Optional[_Union[ObjectChanged, _Mapping]] = ..., webhook_advanced: _Optional[_Union[WebhookAdvanced, _Mapping]] = ..., config_set: _Optional[_Union[ConfigSet, _Mapping]] = ..., config_removed: _Optional[_Union[ConfigRemoved, _Mapping]] = ..., node_maintenance_set: _Optional[_Union[NodeMaintenanceSet, _Mapping]] = ..., inline_checksums_added: _Optional[_Union[InlineChecksumsAdded, _Mapping]] = ..., inline_xattrs_used: _Optional[_Union[InlineXattrsUsed, _Mapping]] = ..., stripe_hashed: _Optional[_Union[StripeHashed, _Mapping]] = ..., stripes_merged: _Optional[_Union[StripesMerged, _Mapping]] = ..., slices_appended: _Optional[_Union[_slices_pb2.SlicesAppended, _Mapping]] = ..., proofs_counted: _Optional[_Union[ProofsCounted, _Mapping]] = ..., node_labelled: _Optional[_Union[NodeLabelled, _Mapping]] = ..., disk_labelled: _Optional[_Union[DiskLabelled, _Mapping]] = ..., drive_found: _Optional[_Union[DriveFound, _Mapping]] = ..., node_identified: _Optional[_Union[NodeIdentified, _Mapping]] = ..., host_pardoned: _Optional[_Union[HostPardoned, _Mapping]] = ..., quota_set: _Optional[_Union[QuotaSet, _Mapping]] = ..., new_format_used: _Optional[_Union[NewFormatUsed, _Mapping]] = ..., patches_folded: _Optional[_Union[PatchesFolded, _Mapping]] = ..., payer_set: _Optional[_Union[PayerSet, _Mapping]] = ..., hour_begun: _Optional[_Union[HourBegun, _Mapping]] = ..., hour_settled: _Optional[_Union[HourSettled, _Mapping]] = ..., payment_booked: _Optional[_Union[PaymentBooked, _Mapping]] = ..., inline_moved: _Optional[_Union[InlineMoved, _Mapping]] = ..., packs_merged: _Optional[_Union[PacksMerged, _Mapping]] = ..., trash_set: _Optional[_Union[_trash_pb2.TrashSet, _Mapping]] = ..., trash_dropped: _Optional[_Union[_trash_pb2.TrashDropped, _Mapping]] = ..., trash_restore_begun: _Optional[_Union[_trash_pb2.TrashRestoreBegun, _Mapping]] = ..., trash_moved: _Optional[_Union[_trash_pb2.TrashMoved, _Mapping]] = ..., trash_restored: _Optional[_Union[_trash_pb2.TrashRestored, _Mapping]] = ..., stripes_unchecked: _Optional[_Union[StripesUnchecked, _Mapping]] = ..., stripes_checked: _Optional[_Union[StripesChecked, _Mapping]] = ..., snapshot_limit_set: _Optional[_Union[SnapshotLimitSet, _Mapping]] = ..., share_renamed: _Optional[_Union[ShareRenamed, _Mapping]] = ..., mirror_set: _Optional[_Union[MirrorSet, _Mapping]] = ..., mirror_removed: _Optional[_Union[MirrorRemoved, _Mapping]] = ..., mirror_settings_set: _Optional[_Union[MirrorSettingsSet, _Mapping]] = ..., peer_set: _Optional[_Union[PeerSet, _Mapping]] = ..., peer_removed: _Optional[_Union[PeerRemoved, _Mapping]] = ...) -> None: ...

class ProofsCounted(_message.Message):
    __slots__ = ("hosted_days", "hours", "inode", "stripe_index")
    HOSTED_DAYS_FIELD_NUMBER: _ClassVar[int]
    HOURS_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    STRIPE_INDEX_FIELD_NUMBER: _ClassVar[int]
    hosted_days: _containers.RepeatedCompositeFieldContainer[_hosts_pb2.HostedDay]
    hours: int
    inode: int
    stripe_index: int
    def __init__(self, hosted_days: _Optional[_Iterable[_Union[_hosts_pb2.HostedDay, _Mapping]]] = ..., hours: _Optional[int] = ..., inode: _Optional[int] = ..., stripe_index: _Optional[int] = ...) -> None: ...

class HostPardoned(_message.Message):
    __slots__ = ("disk",)
    DISK_FIELD_NUMBER: _ClassVar[int]
    disk: int
    def __init__(self, disk: _Optional[int] = ...) -> None: ...

class ClusterFormed(_message.Message):
    __slots__ = ("cluster_id", "name", "policy")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    name: str
    policy: _types_pb2.Policy
    def __init__(self, cluster_id: _Optional[str] = ..., name: _Optional[str] = ..., policy: _Optional[_Union[_types_pb2.Policy, _Mapping]] = ...) -> None: ...

class PolicySet(_message.Message):
    __slots__ = ("policy",)
    POLICY_FIELD_NUMBER: _ClassVar[int]
    policy: _types_pb2.Policy
    def __init__(self, policy: _Optional[_Union[_types_pb2.Policy, _Mapping]] = ...) -> None: ...

class SettingsGiven(_message.Message):
    __slots__ = ("inode", "compression", "dedup")
    INODE_FIELD_NUMBER: _ClassVar[int]
    COMPRESSION_FIELD_NUMBER: _ClassVar[int]
    DEDUP_FIELD_NUMBER: _ClassVar[int]
    inode: int
    compression: str
    dedup: str
    def __init__(self, inode: _Optional[int] = ..., compression: _Optional[str] = ..., dedup: _Optional[str] = ...) -> None: ...

class RetentionRuleSet(_message.Message):
    __slots__ = ("inode", "mode", "period_s", "quiet_s", "received")
    INODE_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    PERIOD_S_FIELD_NUMBER: _ClassVar[int]
    QUIET_S_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_FIELD_NUMBER: _ClassVar[int]
    inode: int
    mode: int
    period_s: int
    quiet_s: int
    received: bool
    def __init__(self, inode: _Optional[int] = ..., mode: _Optional[int] = ..., period_s: _Optional[int] = ..., quiet_s: _Optional[int] = ..., received: _Optional[bool] = ...) -> None: ...

class FileSealed(_message.Message):
    __slots__ = ("inode", "mode", "until_ns", "legal_hold", "release_ns", "directories")
    INODE_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    LEGAL_HOLD_FIELD_NUMBER: _ClassVar[int]
    RELEASE_NS_FIELD_NUMBER: _ClassVar[int]
    DIRECTORIES_FIELD_NUMBER: _ClassVar[int]
    inode: int
    mode: int
    until_ns: int
    legal_hold: bool
    release_ns: int
    directories: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, inode: _Optional[int] = ..., mode: _Optional[int] = ..., until_ns: _Optional[int] = ..., legal_hold: _Optional[bool] = ..., release_ns: _Optional[int] = ..., directories: _Optional[_Iterable[int]] = ...) -> None: ...

class FileUnsealed(_message.Message):
    __slots__ = ("inode",)
    INODE_FIELD_NUMBER: _ClassVar[int]
    inode: int
    def __init__(self, inode: _Optional[int] = ...) -> None: ...

class GovernanceBypassed(_message.Message):
    __slots__ = ("inode", "until_ns")
    INODE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    until_ns: int
    def __init__(self, inode: _Optional[int] = ..., until_ns: _Optional[int] = ...) -> None: ...

class SnapshotLockSet(_message.Message):
    __slots__ = ("number", "mode", "until_ns", "legal_hold", "release_ns")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    LEGAL_HOLD_FIELD_NUMBER: _ClassVar[int]
    RELEASE_NS_FIELD_NUMBER: _ClassVar[int]
    number: int
    mode: int
    until_ns: int
    legal_hold: bool
    release_ns: int
    def __init__(self, number: _Optional[int] = ..., mode: _Optional[int] = ..., until_ns: _Optional[int] = ..., legal_hold: _Optional[bool] = ..., release_ns: _Optional[int] = ...) -> None: ...

class RetentionClockSet(_message.Message):
    __slots__ = ("clock_ns",)
    CLOCK_NS_FIELD_NUMBER: _ClassVar[int]
    clock_ns: int
    def __init__(self, clock_ns: _Optional[int] = ...) -> None: ...

class FilesWatched(_message.Message):
    __slots__ = ("directory", "inodes")
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    INODES_FIELD_NUMBER: _ClassVar[int]
    directory: int
    inodes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, directory: _Optional[int] = ..., inodes: _Optional[_Iterable[int]] = ...) -> None: ...

class DirectoryScanned(_message.Message):
    __slots__ = ("directory", "after")
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    directory: int
    after: bytes
    def __init__(self, directory: _Optional[int] = ..., after: _Optional[bytes] = ...) -> None: ...

class FileUnwatched(_message.Message):
    __slots__ = ("inode",)
    INODE_FIELD_NUMBER: _ClassVar[int]
    inode: int
    def __init__(self, inode: _Optional[int] = ...) -> None: ...

class QuotaSet(_message.Message):
    __slots__ = ("subject", "bytes_max", "files_max")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    FILES_MAX_FIELD_NUMBER: _ClassVar[int]
    subject: int
    bytes_max: int
    files_max: int
    def __init__(self, subject: _Optional[int] = ..., bytes_max: _Optional[int] = ..., files_max: _Optional[int] = ...) -> None: ...

class PolicyMade(_message.Message):
    __slots__ = ("number", "policy")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    number: int
    policy: _types_pb2.Policy
    def __init__(self, number: _Optional[int] = ..., policy: _Optional[_Union[_types_pb2.Policy, _Mapping]] = ...) -> None: ...

class PolicyGiven(_message.Message):
    __slots__ = ("inode", "policy_number")
    INODE_FIELD_NUMBER: _ClassVar[int]
    POLICY_NUMBER_FIELD_NUMBER: _ClassVar[int]
    inode: int
    policy_number: int
    def __init__(self, inode: _Optional[int] = ..., policy_number: _Optional[int] = ...) -> None: ...

class NodeRegistered(_message.Message):
    __slots__ = ("number", "name", "addresses", "grpc_address", "machine_id")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    GRPC_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    MACHINE_ID_FIELD_NUMBER: _ClassVar[int]
    number: int
    name: str
    addresses: _containers.RepeatedScalarFieldContainer[str]
    grpc_address: str
    machine_id: str
    def __init__(self, number: _Optional[int] = ..., name: _Optional[str] = ..., addresses: _Optional[_Iterable[str]] = ..., grpc_address: _Optional[str] = ..., machine_id: _Optional[str] = ...) -> None: ...

class NodeLabelled(_message.Message):
    __slots__ = ("number", "zone", "server", "machine")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    SERVER_FIELD_NUMBER: _ClassVar[int]
    MACHINE_FIELD_NUMBER: _ClassVar[int]
    number: int
    zone: str
    server: str
    machine: int
    def __init__(self, number: _Optional[int] = ..., zone: _Optional[str] = ..., server: _Optional[str] = ..., machine: _Optional[int] = ...) -> None: ...

class DiskLabelled(_message.Message):
    __slots__ = ("number", "disk_class")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    DISK_CLASS_FIELD_NUMBER: _ClassVar[int]
    number: int
    disk_class: str
    def __init__(self, number: _Optional[int] = ..., disk_class: _Optional[str] = ...) -> None: ...

class NodeIdentified(_message.Message):
    __slots__ = ("number", "name", "identity")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    number: int
    name: str
    identity: str
    def __init__(self, number: _Optional[int] = ..., name: _Optional[str] = ..., identity: _Optional[str] = ...) -> None: ...

class DriveFound(_message.Message):
    __slots__ = ("number", "drive")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    DRIVE_FIELD_NUMBER: _ClassVar[int]
    number: int
    drive: int
    def __init__(self, number: _Optional[int] = ..., drive: _Optional[int] = ...) -> None: ...

class DiskRegistered(_message.Message):
    __slots__ = ("number", "uuid", "node", "path")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    UUID_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    number: int
    uuid: str
    node: int
    path: str
    def __init__(self, number: _Optional[int] = ..., uuid: _Optional[str] = ..., node: _Optional[int] = ..., path: _Optional[str] = ...) -> None: ...

class SessionOpened(_message.Message):
    __slots__ = ("session_id", "label", "identity")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    LABEL_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    label: str
    identity: str
    def __init__(self, session_id: _Optional[int] = ..., label: _Optional[str] = ..., identity: _Optional[str] = ...) -> None: ...

class SessionRelabelled(_message.Message):
    __slots__ = ("session_id", "label")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    LABEL_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    label: str
    def __init__(self, session_id: _Optional[int] = ..., label: _Optional[str] = ...) -> None: ...

class SessionClosed(_message.Message):
    __slots__ = ("session_id", "keeps_replies")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    KEEPS_REPLIES_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    keeps_replies: bool
    def __init__(self, session_id: _Optional[int] = ..., keeps_replies: _Optional[bool] = ...) -> None: ...

class InodeMade(_message.Message):
    __slots__ = ("inode", "parent", "name", "mode", "uid", "gid", "rdev", "target", "stripe_size_bytes", "policy_number", "share", "inline_xattrs")
    INODE_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    RDEV_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    STRIPE_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    POLICY_NUMBER_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    INLINE_XATTRS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    parent: int
    name: bytes
    mode: int
    uid: int
    gid: int
    rdev: int
    target: bytes
    stripe_size_bytes: int
    policy_number: int
    share: int
    inline_xattrs: bytes
    def __init__(self, inode: _Optional[int] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., rdev: _Optional[int] = ..., target: _Optional[bytes] = ..., stripe_size_bytes: _Optional[int] = ..., policy_number: _Optional[int] = ..., share: _Optional[int] = ..., inline_xattrs: _Optional[bytes] = ...) -> None: ...

class UnnamedMade(_message.Message):
    __slots__ = ("inode", "parent", "mode", "uid", "gid", "stripe_size_bytes", "policy_number", "share", "inline_xattrs")
    INODE_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    STRIPE_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    POLICY_NUMBER_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    INLINE_XATTRS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    parent: int
    mode: int
    uid: int
    gid: int
    stripe_size_bytes: int
    policy_number: int
    share: int
    inline_xattrs: bytes
    def __init__(self, inode: _Optional[int] = ..., parent: _Optional[int] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., stripe_size_bytes: _Optional[int] = ..., policy_number: _Optional[int] = ..., share: _Optional[int] = ..., inline_xattrs: _Optional[bytes] = ...) -> None: ...

class EntryLinked(_message.Message):
    __slots__ = ("inode", "parent", "name")
    INODE_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    inode: int
    parent: int
    name: bytes
    def __init__(self, inode: _Optional[int] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ...) -> None: ...

class EntryRemoved(_message.Message):
    __slots__ = ("parent", "name", "inode", "mode", "uid", "gid", "inline_xattrs")
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    INLINE_XATTRS_FIELD_NUMBER: _ClassVar[int]
    parent: int
    name: bytes
    inode: int
    mode: int
    uid: int
    gid: int
    inline_xattrs: bytes
    def __init__(self, parent: _Optional[int] = ..., name: _Optional[bytes] = ..., inode: _Optional[int] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., inline_xattrs: _Optional[bytes] = ...) -> None: ...

class ObjectChanged(_message.Message):
    __slots__ = ("directory", "key", "action", "version", "etag", "size_bytes")
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ETAG_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    directory: int
    key: bytes
    action: str
    version: str
    etag: str
    size_bytes: int
    def __init__(self, directory: _Optional[int] = ..., key: _Optional[bytes] = ..., action: _Optional[str] = ..., version: _Optional[str] = ..., etag: _Optional[str] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class WebhookAdvanced(_message.Message):
    __slots__ = ("name", "sequence", "losses", "lost_ns")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    LOSSES_FIELD_NUMBER: _ClassVar[int]
    LOST_NS_FIELD_NUMBER: _ClassVar[int]
    name: str
    sequence: int
    losses: int
    lost_ns: int
    def __init__(self, name: _Optional[str] = ..., sequence: _Optional[int] = ..., losses: _Optional[int] = ..., lost_ns: _Optional[int] = ...) -> None: ...

class ConfigSet(_message.Message):
    __slots__ = ("name", "text", "encrypted")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTED_FIELD_NUMBER: _ClassVar[int]
    name: str
    text: str
    encrypted: bytes
    def __init__(self, name: _Optional[str] = ..., text: _Optional[str] = ..., encrypted: _Optional[bytes] = ...) -> None: ...

class ConfigRemoved(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class NodeMaintenanceSet(_message.Message):
    __slots__ = ("node", "since_ns", "until_ns", "by", "automatic", "disks")
    NODE_FIELD_NUMBER: _ClassVar[int]
    SINCE_NS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    node: int
    since_ns: int
    until_ns: int
    by: str
    automatic: bool
    disks: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, node: _Optional[int] = ..., since_ns: _Optional[int] = ..., until_ns: _Optional[int] = ..., by: _Optional[str] = ..., automatic: _Optional[bool] = ..., disks: _Optional[_Iterable[int]] = ...) -> None: ...

class EntryRenamed(_message.Message):
    __slots__ = ("parent", "name", "new_parent", "new_name", "inode", "replaced_inode", "exchange")
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    NEW_PARENT_FIELD_NUMBER: _ClassVar[int]
    NEW_NAME_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    REPLACED_INODE_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    parent: int
    name: bytes
    new_parent: int
    new_name: bytes
    inode: int
    replaced_inode: int
    exchange: bool
    def __init__(self, parent: _Optional[int] = ..., name: _Optional[bytes] = ..., new_parent: _Optional[int] = ..., new_name: _Optional[bytes] = ..., inode: _Optional[int] = ..., replaced_inode: _Optional[int] = ..., exchange: _Optional[bool] = ...) -> None: ...

class AttributesSet(_message.Message):
    __slots__ = ("inode", "mode", "uid", "gid", "atime_ns", "mtime_ns", "ctime_ns", "inline_xattrs")
    INODE_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    ATIME_NS_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    CTIME_NS_FIELD_NUMBER: _ClassVar[int]
    INLINE_XATTRS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    mode: int
    uid: int
    gid: int
    atime_ns: int
    mtime_ns: int
    ctime_ns: int
    inline_xattrs: bytes
    def __init__(self, inode: _Optional[int] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., atime_ns: _Optional[int] = ..., mtime_ns: _Optional[int] = ..., ctime_ns: _Optional[int] = ..., inline_xattrs: _Optional[bytes] = ...) -> None: ...

class FlagsSet(_message.Message):
    __slots__ = ("inode", "flags")
    INODE_FIELD_NUMBER: _ClassVar[int]
    FLAGS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    flags: int
    def __init__(self, inode: _Optional[int] = ..., flags: _Optional[int] = ...) -> None: ...

class AccessTimesSet(_message.Message):
    __slots__ = ("inodes", "atimes_ns")
    INODES_FIELD_NUMBER: _ClassVar[int]
    ATIMES_NS_FIELD_NUMBER: _ClassVar[int]
    inodes: _containers.RepeatedScalarFieldContainer[int]
    atimes_ns: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, inodes: _Optional[_Iterable[int]] = ..., atimes_ns: _Optional[_Iterable[int]] = ...) -> None: ...

class XattrSet(_message.Message):
    __slots__ = ("inode", "name", "value")
    INODE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    inode: int
    name: bytes
    value: bytes
    def __init__(self, inode: _Optional[int] = ..., name: _Optional[bytes] = ..., value: _Optional[bytes] = ...) -> None: ...

class XattrRemoved(_message.Message):
    __slots__ = ("inode", "name")
    INODE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    inode: int
    name: bytes
    def __init__(self, inode: _Optional[int] = ..., name: _Optional[bytes] = ...) -> None: ...

class StripesAllocated(_message.Message):
    __slots__ = ("session_id", "inode", "stripes")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    inode: int
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    def __init__(self, session_id: _Optional[int] = ..., inode: _Optional[int] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ...) -> None: ...

class StripesAbandoned(_message.Message):
    __slots__ = ("stripe_ids",)
    STRIPE_IDS_FIELD_NUMBER: _ClassVar[int]
    stripe_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, stripe_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class FileWritten(_message.Message):
    __slots__ = ("inode", "stripes", "extents", "size_bytes", "mtime_ns", "patches", "replaces_ranges")
    INODE_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    EXTENTS_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    PATCHES_FIELD_NUMBER: _ClassVar[int]
    REPLACES_RANGES_FIELD_NUMBER: _ClassVar[int]
    inode: int
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    extents: _containers.RepeatedCompositeFieldContainer[_types_pb2.Extent]
    size_bytes: int
    mtime_ns: int
    patches: _containers.RepeatedCompositeFieldContainer[_types_pb2.RangePatches]
    replaces_ranges: bool
    def __init__(self, inode: _Optional[int] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., extents: _Optional[_Iterable[_Union[_types_pb2.Extent, _Mapping]]] = ..., size_bytes: _Optional[int] = ..., mtime_ns: _Optional[int] = ..., patches: _Optional[_Iterable[_Union[_types_pb2.RangePatches, _Mapping]]] = ..., replaces_ranges: _Optional[bool] = ...) -> None: ...

class SnapshotTaken(_message.Message):
    __slots__ = ("number", "name", "period", "share", "note", "like", "is_incomplete")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PERIOD_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    LIKE_FIELD_NUMBER: _ClassVar[int]
    IS_INCOMPLETE_FIELD_NUMBER: _ClassVar[int]
    number: int
    name: str
    period: str
    share: int
    note: str
    like: int
    is_incomplete: bool
    def __init__(self, number: _Optional[int] = ..., name: _Optional[str] = ..., period: _Optional[str] = ..., share: _Optional[int] = ..., note: _Optional[str] = ..., like: _Optional[int] = ..., is_incomplete: _Optional[bool] = ...) -> None: ...

class SnapshotDeleted(_message.Message):
    __slots__ = ("number",)
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    number: int
    def __init__(self, number: _Optional[int] = ...) -> None: ...

class SnapshotPurged(_message.Message):
    __slots__ = ("number", "row_count")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    ROW_COUNT_FIELD_NUMBER: _ClassVar[int]
    number: int
    row_count: int
    def __init__(self, number: _Optional[int] = ..., row_count: _Optional[int] = ...) -> None: ...

class ScheduleSet(_message.Message):
    __slots__ = ("schedule", "share")
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    schedule: str
    share: int
    def __init__(self, schedule: _Optional[str] = ..., share: _Optional[int] = ...) -> None: ...

class SnapshotLimitSet(_message.Message):
    __slots__ = ("share", "limit")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    share: int
    limit: int
    def __init__(self, share: _Optional[int] = ..., limit: _Optional[int] = ...) -> None: ...

class MirrorRecord(_message.Message):
    __slots__ = ("share", "id", "peer", "role", "shown", "receiving", "since", "change", "offset_bytes", "synced_ns", "has_ended", "with_users", "every_s", "lag_limit_s", "keep_bytes", "wants_locks")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    SHOWN_FIELD_NUMBER: _ClassVar[int]
    RECEIVING_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    SYNCED_NS_FIELD_NUMBER: _ClassVar[int]
    HAS_ENDED_FIELD_NUMBER: _ClassVar[int]
    WITH_USERS_FIELD_NUMBER: _ClassVar[int]
    EVERY_S_FIELD_NUMBER: _ClassVar[int]
    LAG_LIMIT_S_FIELD_NUMBER: _ClassVar[int]
    KEEP_BYTES_FIELD_NUMBER: _ClassVar[int]
    WANTS_LOCKS_FIELD_NUMBER: _ClassVar[int]
    share: int
    id: str
    peer: str
    role: int
    shown: int
    receiving: str
    since: str
    change: int
    offset_bytes: int
    synced_ns: int
    has_ended: bool
    with_users: bool
    every_s: int
    lag_limit_s: int
    keep_bytes: int
    wants_locks: bool
    def __init__(self, share: _Optional[int] = ..., id: _Optional[str] = ..., peer: _Optional[str] = ..., role: _Optional[int] = ..., shown: _Optional[int] = ..., receiving: _Optional[str] = ..., since: _Optional[str] = ..., change: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., synced_ns: _Optional[int] = ..., has_ended: _Optional[bool] = ..., with_users: _Optional[bool] = ..., every_s: _Optional[int] = ..., lag_limit_s: _Optional[int] = ..., keep_bytes: _Optional[int] = ..., wants_locks: _Optional[bool] = ...) -> None: ...

class MirrorSet(_message.Message):
    __slots__ = ("mirror",)
    MIRROR_FIELD_NUMBER: _ClassVar[int]
    mirror: MirrorRecord
    def __init__(self, mirror: _Optional[_Union[MirrorRecord, _Mapping]] = ...) -> None: ...

class MirrorRemoved(_message.Message):
    __slots__ = ("share",)
    SHARE_FIELD_NUMBER: _ClassVar[int]
    share: int
    def __init__(self, share: _Optional[int] = ...) -> None: ...

class MirrorSettingsSet(_message.Message):
    __slots__ = ("share", "packed")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    PACKED_FIELD_NUMBER: _ClassVar[int]
    share: int
    packed: bytes
    def __init__(self, share: _Optional[int] = ..., packed: _Optional[bytes] = ...) -> None: ...

class PeerRecord(_message.Message):
    __slots__ = ("id", "secret", "cluster_id", "name", "addresses", "listen", "until_ns", "path", "prefix", "schedule", "takes_users", "accounts", "all_shares", "with_users", "rate_bytes", "left_out", "every_s", "lag_limit_s", "keep_bytes")
    ID_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    LISTEN_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    TAKES_USERS_FIELD_NUMBER: _ClassVar[int]
    ACCOUNTS_FIELD_NUMBER: _ClassVar[int]
    ALL_SHARES_FIELD_NUMBER: _ClassVar[int]
    WITH_USERS_FIELD_NUMBER: _ClassVar[int]
    RATE_BYTES_FIELD_NUMBER: _ClassVar[int]
    LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    EVERY_S_FIELD_NUMBER: _ClassVar[int]
    LAG_LIMIT_S_FIELD_NUMBER: _ClassVar[int]
    KEEP_BYTES_FIELD_NUMBER: _ClassVar[int]
    id: str
    secret: bytes
    cluster_id: str
    name: str
    addresses: _containers.RepeatedScalarFieldContainer[str]
    listen: str
    until_ns: int
    path: bytes
    prefix: str
    schedule: str
    takes_users: bool
    accounts: _containers.RepeatedScalarFieldContainer[str]
    all_shares: bool
    with_users: bool
    rate_bytes: int
    left_out: _containers.RepeatedScalarFieldContainer[int]
    every_s: int
    lag_limit_s: int
    keep_bytes: int
    def __init__(self, id: _Optional[str] = ..., secret: _Optional[bytes] = ..., cluster_id: _Optional[str] = ..., name: _Optional[str] = ..., addresses: _Optional[_Iterable[str]] = ..., listen: _Optional[str] = ..., until_ns: _Optional[int] = ..., path: _Optional[bytes] = ..., prefix: _Optional[str] = ..., schedule: _Optional[str] = ..., takes_users: _Optional[bool] = ..., accounts: _Optional[_Iterable[str]] = ..., all_shares: _Optional[bool] = ..., with_users: _Optional[bool] = ..., rate_bytes: _Optional[int] = ..., left_out: _Optional[_Iterable[int]] = ..., every_s: _Optional[int] = ..., lag_limit_s: _Optional[int] = ..., keep_bytes: _Optional[int] = ...) -> None: ...

class PeerSet(_message.Message):
    __slots__ = ("peer",)
    PEER_FIELD_NUMBER: _ClassVar[int]
    peer: PeerRecord
    def __init__(self, peer: _Optional[_Union[PeerRecord, _Mapping]] = ...) -> None: ...

class PeerRemoved(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class ShareRenamed(_message.Message):
    __slots__ = ("number", "name")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    number: int
    name: str
    def __init__(self, number: _Optional[int] = ..., name: _Optional[str] = ...) -> None: ...

class NewFormatUsed(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FeaturesEnabled(_message.Message):
    __slots__ = ("features",)
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    features: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, features: _Optional[_Iterable[str]] = ...) -> None: ...

class PatchesFolded(_message.Message):
    __slots__ = ("inode", "stripes", "patches", "keeps_stripes", "with_snapshots")
    INODE_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    PATCHES_FIELD_NUMBER: _ClassVar[int]
    KEEPS_STRIPES_FIELD_NUMBER: _ClassVar[int]
    WITH_SNAPSHOTS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    patches: _containers.RepeatedCompositeFieldContainer[_types_pb2.RangePatches]
    keeps_stripes: bool
    with_snapshots: bool
    def __init__(self, inode: _Optional[int] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., patches: _Optional[_Iterable[_Union[_types_pb2.RangePatches, _Mapping]]] = ..., keeps_stripes: _Optional[bool] = ..., with_snapshots: _Optional[bool] = ...) -> None: ...

class FilesPacked(_message.Message):
    __slots__ = ("inodes", "offsets_bytes", "stripes", "share")
    INODES_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_BYTES_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    inodes: _containers.RepeatedScalarFieldContainer[int]
    offsets_bytes: _containers.RepeatedScalarFieldContainer[int]
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    share: int
    def __init__(self, inodes: _Optional[_Iterable[int]] = ..., offsets_bytes: _Optional[_Iterable[int]] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., share: _Optional[int] = ...) -> None: ...

class InlineMoved(_message.Message):
    __slots__ = ("inodes", "patches", "stripes", "share")
    INODES_FIELD_NUMBER: _ClassVar[int]
    PATCHES_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    inodes: _containers.RepeatedScalarFieldContainer[int]
    patches: _containers.RepeatedCompositeFieldContainer[_types_pb2.RangePatches]
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    share: int
    def __init__(self, inodes: _Optional[_Iterable[int]] = ..., patches: _Optional[_Iterable[_Union[_types_pb2.RangePatches, _Mapping]]] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., share: _Optional[int] = ...) -> None: ...

class PacksMerged(_message.Message):
    __slots__ = ("stripe_ids", "runs", "stripes", "share")
    STRIPE_IDS_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    stripe_ids: _containers.RepeatedScalarFieldContainer[int]
    runs: _containers.RepeatedScalarFieldContainer[bytes]
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    share: int
    def __init__(self, stripe_ids: _Optional[_Iterable[int]] = ..., runs: _Optional[_Iterable[bytes]] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., share: _Optional[int] = ...) -> None: ...

class StripeHashed(_message.Message):
    __slots__ = ("inode", "index", "stripe_id", "digest")
    INODE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    inode: int
    index: int
    stripe_id: int
    digest: bytes
    def __init__(self, inode: _Optional[int] = ..., index: _Optional[int] = ..., stripe_id: _Optional[int] = ..., digest: _Optional[bytes] = ...) -> None: ...

class StripesMerged(_message.Message):
    __slots__ = ("inode", "index", "source", "source_index")
    INODE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_INDEX_FIELD_NUMBER: _ClassVar[int]
    inode: int
    index: int
    source: int
    source_index: int
    def __init__(self, inode: _Optional[int] = ..., index: _Optional[int] = ..., source: _Optional[int] = ..., source_index: _Optional[int] = ...) -> None: ...

class RangeCopied(_message.Message):
    __slots__ = ("inode", "offset_bytes", "source", "source_offset_bytes", "length_bytes", "size_bytes", "mtime_ns")
    INODE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    offset_bytes: int
    source: int
    source_offset_bytes: int
    length_bytes: int
    size_bytes: int
    mtime_ns: int
    def __init__(self, inode: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., source: _Optional[int] = ..., source_offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ..., size_bytes: _Optional[int] = ..., mtime_ns: _Optional[int] = ...) -> None: ...

class NewerProgramNeeded(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class InlineXattrsUsed(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class InlineChecksumsAdded(_message.Message):
    __slots__ = ("checksums", "is_last")
    CHECKSUMS_FIELD_NUMBER: _ClassVar[int]
    IS_LAST_FIELD_NUMBER: _ClassVar[int]
    checksums: _containers.RepeatedCompositeFieldContainer[InlineChecksum]
    is_last: bool
    def __init__(self, checksums: _Optional[_Iterable[_Union[InlineChecksum, _Mapping]]] = ..., is_last: _Optional[bool] = ...) -> None: ...

class InlineChecksum(_message.Message):
    __slots__ = ("inode", "offset_bytes", "snapshot", "checksum")
    INODE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    inode: int
    offset_bytes: int
    snapshot: int
    checksum: int
    def __init__(self, inode: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., snapshot: _Optional[int] = ..., checksum: _Optional[int] = ...) -> None: ...

class LongFileInlined(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FileTruncated(_message.Message):
    __slots__ = ("inode", "size_bytes", "mtime_ns")
    INODE_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    size_bytes: int
    mtime_ns: int
    def __init__(self, inode: _Optional[int] = ..., size_bytes: _Optional[int] = ..., mtime_ns: _Optional[int] = ...) -> None: ...

class HolePunched(_message.Message):
    __slots__ = ("inode", "offset_bytes", "length_bytes", "size_bytes", "mtime_ns")
    INODE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    offset_bytes: int
    length_bytes: int
    size_bytes: int
    mtime_ns: int
    def __init__(self, inode: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ..., size_bytes: _Optional[int] = ..., mtime_ns: _Optional[int] = ...) -> None: ...

class OrphanFreed(_message.Message):
    __slots__ = ("inode",)
    INODE_FIELD_NUMBER: _ClassVar[int]
    inode: int
    def __init__(self, inode: _Optional[int] = ...) -> None: ...

class StripesUnchecked(_message.Message):
    __slots__ = ("inodes", "indexes", "stripe_ids")
    INODES_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    STRIPE_IDS_FIELD_NUMBER: _ClassVar[int]
    inodes: _containers.RepeatedScalarFieldContainer[int]
    indexes: _containers.RepeatedScalarFieldContainer[int]
    stripe_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, inodes: _Optional[_Iterable[int]] = ..., indexes: _Optional[_Iterable[int]] = ..., stripe_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class StripesChecked(_message.Message):
    __slots__ = ("stripe_ids",)
    STRIPE_IDS_FIELD_NUMBER: _ClassVar[int]
    stripe_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, stripe_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class ChunksCollected(_message.Message):
    __slots__ = ("disk", "stripe_ids")
    DISK_FIELD_NUMBER: _ClassVar[int]
    STRIPE_IDS_FIELD_NUMBER: _ClassVar[int]
    disk: int
    stripe_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, disk: _Optional[int] = ..., stripe_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class StripeReplaced(_message.Message):
    __slots__ = ("inode", "stripes", "old_stripe_id")
    INODE_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    OLD_STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    inode: int
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    old_stripe_id: int
    def __init__(self, inode: _Optional[int] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., old_stripe_id: _Optional[int] = ...) -> None: ...

class ShareKeySet(_message.Message):
    __slots__ = ("number", "share", "wrapped")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    WRAPPED_FIELD_NUMBER: _ClassVar[int]
    number: int
    share: int
    wrapped: bytes
    def __init__(self, number: _Optional[int] = ..., share: _Optional[int] = ..., wrapped: _Optional[bytes] = ...) -> None: ...

class KeysInherited(_message.Message):
    __slots__ = ("share", "removed")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    share: int
    removed: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, share: _Optional[int] = ..., removed: _Optional[_Iterable[int]] = ...) -> None: ...

class JobSet(_message.Message):
    __slots__ = ("job",)
    JOB_FIELD_NUMBER: _ClassVar[int]
    job: _job_pb2.Job
    def __init__(self, job: _Optional[_Union[_job_pb2.Job, _Mapping]] = ...) -> None: ...

class JobRemoved(_message.Message):
    __slots__ = ("number",)
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    number: int
    def __init__(self, number: _Optional[int] = ...) -> None: ...

class CopiesBegun(_message.Message):
    __slots__ = ("file", "stripe_id", "indexes", "disks")
    FILE_FIELD_NUMBER: _ClassVar[int]
    STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    file: int
    stripe_id: int
    indexes: _containers.RepeatedScalarFieldContainer[int]
    disks: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, file: _Optional[int] = ..., stripe_id: _Optional[int] = ..., indexes: _Optional[_Iterable[int]] = ..., disks: _Optional[_Iterable[int]] = ...) -> None: ...

class ChunksMoved(_message.Message):
    __slots__ = ("inode", "index", "stripe_id", "disks")
    INODE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    index: int
    stripe_id: int
    disks: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, inode: _Optional[int] = ..., index: _Optional[int] = ..., stripe_id: _Optional[int] = ..., disks: _Optional[_Iterable[int]] = ...) -> None: ...

class DiskForgotten(_message.Message):
    __slots__ = ("disk", "node")
    DISK_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    disk: int
    node: int
    def __init__(self, disk: _Optional[int] = ..., node: _Optional[int] = ...) -> None: ...

class MasterElected(_message.Message):
    __slots__ = ("epoch", "node")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    node: int
    def __init__(self, epoch: _Optional[int] = ..., node: _Optional[int] = ...) -> None: ...

class NumbersSkipped(_message.Message):
    __slots__ = ("last_inode",)
    LAST_INODE_FIELD_NUMBER: _ClassVar[int]
    last_inode: int
    def __init__(self, last_inode: _Optional[int] = ...) -> None: ...

class ShareMade(_message.Message):
    __slots__ = ("number", "name", "inode")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    number: int
    name: str
    inode: int
    def __init__(self, number: _Optional[int] = ..., name: _Optional[str] = ..., inode: _Optional[int] = ...) -> None: ...

class InodesMarked(_message.Message):
    __slots__ = ("share", "inodes", "directory", "after")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    INODES_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    share: int
    inodes: _containers.RepeatedScalarFieldContainer[int]
    directory: int
    after: bytes
    def __init__(self, share: _Optional[int] = ..., inodes: _Optional[_Iterable[int]] = ..., directory: _Optional[int] = ..., after: _Optional[bytes] = ...) -> None: ...

class ShareRemoved(_message.Message):
    __slots__ = ("number",)
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    number: int
    def __init__(self, number: _Optional[int] = ...) -> None: ...

class PayerSet(_message.Message):
    __slots__ = ("share", "payer")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    PAYER_FIELD_NUMBER: _ClassVar[int]
    share: int
    payer: str
    def __init__(self, share: _Optional[int] = ..., payer: _Optional[str] = ...) -> None: ...

class HourBegun(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class HourSettled(_message.Message):
    __slots__ = ("hour_items", "kept_until_ns")
    HOUR_ITEMS_FIELD_NUMBER: _ClassVar[int]
    KEPT_UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    hour_items: _containers.RepeatedCompositeFieldContainer[HourItem]
    kept_until_ns: int
    def __init__(self, hour_items: _Optional[_Iterable[_Union[HourItem, _Mapping]]] = ..., kept_until_ns: _Optional[int] = ...) -> None: ...

class HourItem(_message.Message):
    __slots__ = ("account", "kind", "number", "name", "chunk_bytes", "units", "reputation", "uptime")
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CHUNK_BYTES_FIELD_NUMBER: _ClassVar[int]
    UNITS_FIELD_NUMBER: _ClassVar[int]
    REPUTATION_FIELD_NUMBER: _ClassVar[int]
    UPTIME_FIELD_NUMBER: _ClassVar[int]
    account: str
    kind: int
    number: int
    name: str
    chunk_bytes: int
    units: int
    reputation: int
    uptime: int
    def __init__(self, account: _Optional[str] = ..., kind: _Optional[int] = ..., number: _Optional[int] = ..., name: _Optional[str] = ..., chunk_bytes: _Optional[int] = ..., units: _Optional[int] = ..., reputation: _Optional[int] = ..., uptime: _Optional[int] = ...) -> None: ...

class PaymentBooked(_message.Message):
    __slots__ = ("kind", "giver", "taker", "units", "request_id", "note")
    KIND_FIELD_NUMBER: _ClassVar[int]
    GIVER_FIELD_NUMBER: _ClassVar[int]
    TAKER_FIELD_NUMBER: _ClassVar[int]
    UNITS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    kind: int
    giver: str
    taker: str
    units: int
    request_id: str
    note: str
    def __init__(self, kind: _Optional[int] = ..., giver: _Optional[str] = ..., taker: _Optional[str] = ..., units: _Optional[int] = ..., request_id: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class AccessEnforced(_message.Message):
    __slots__ = ("enforced", "closing")
    ENFORCED_FIELD_NUMBER: _ClassVar[int]
    CLOSING_FIELD_NUMBER: _ClassVar[int]
    enforced: bool
    closing: bool
    def __init__(self, enforced: _Optional[bool] = ..., closing: _Optional[bool] = ...) -> None: ...

class RightsSet(_message.Message):
    __slots__ = ("rights",)
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    rights: _access_pb2.Rights
    def __init__(self, rights: _Optional[_Union[_access_pb2.Rights, _Mapping]] = ...) -> None: ...

class TokenSet(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: _enrollment_pb2.Token
    def __init__(self, token: _Optional[_Union[_enrollment_pb2.Token, _Mapping]] = ...) -> None: ...

class TokenRemoved(_message.Message):
    __slots__ = ("number",)
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    number: str
    def __init__(self, number: _Optional[str] = ...) -> None: ...

class CertificateIssued(_message.Message):
    __slots__ = ("certificate",)
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    certificate: _enrollment_pb2.Certificate
    def __init__(self, certificate: _Optional[_Union[_enrollment_pb2.Certificate, _Mapping]] = ...) -> None: ...

class AuthoritiesSet(_message.Message):
    __slots__ = ("trusted",)
    TRUSTED_FIELD_NUMBER: _ClassVar[int]
    trusted: str
    def __init__(self, trusted: _Optional[str] = ...) -> None: ...

class CapabilityKeyMade(_message.Message):
    __slots__ = ("number",)
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    number: int
    def __init__(self, number: _Optional[int] = ...) -> None: ...

class AccountSet(_message.Message):
    __slots__ = ("account",)
    ACCOUNT_FIELD_NUMBER: _ClassVar[int]
    account: _accounts_pb2.Account
    def __init__(self, account: _Optional[_Union[_accounts_pb2.Account, _Mapping]] = ...) -> None: ...

class AccountRemoved(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class ApiKeySet(_message.Message):
    __slots__ = ("api_key",)
    API_KEY_FIELD_NUMBER: _ClassVar[int]
    api_key: _access_pb2.ApiKey
    def __init__(self, api_key: _Optional[_Union[_access_pb2.ApiKey, _Mapping]] = ...) -> None: ...

class ApiKeyRemoved(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class LoginBegun(_message.Message):
    __slots__ = ("login",)
    LOGIN_FIELD_NUMBER: _ClassVar[int]
    login: _accounts_pb2.Login
    def __init__(self, login: _Optional[_Union[_accounts_pb2.Login, _Mapping]] = ...) -> None: ...

class LoginsEnded(_message.Message):
    __slots__ = ("numbers",)
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    numbers: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, numbers: _Optional[_Iterable[str]] = ...) -> None: ...
