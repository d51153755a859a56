from wormfs.rpc.v1 import types_pb2 as _types_pb2
from wormfs.rpc.v1 import slices_pb2 as _slices_pb2
from wormfs.rpc.v1 import filesystem_pb2 as _filesystem_pb2
from wormfs.rpc.v1 import objects_pb2 as _objects_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class LockState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LOCK_STATE_UNSPECIFIED: _ClassVar[LockState]
    LOCK_STATE_GRANTED: _ClassVar[LockState]
    LOCK_STATE_REFUSED: _ClassVar[LockState]
    LOCK_STATE_CIRCLE: _ClassVar[LockState]
    LOCK_STATE_WAITS: _ClassVar[LockState]
LOCK_STATE_UNSPECIFIED: LockState
LOCK_STATE_GRANTED: LockState
LOCK_STATE_REFUSED: LockState
LOCK_STATE_CIRCLE: LockState
LOCK_STATE_WAITS: LockState

class OpenSessionRequest(_message.Message):
    __slots__ = ("session_id", "label", "open_inodes", "write_leases", "cached_ms", "keeps_entries", "kept_entries", "keeps_others", "gives_way", "attempt", "has_kernel", "locks", "features", "reads_holes", "reads_sealed", "reads_patches", "knows_acls", "reads_shared", "share", "share_root", "identity", "unsaved", "answers_itself", "exclusive_leases", "answers_in_share", "is_relayed", "number_grants", "is_supervised", "takes_over", "is_hard")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    LABEL_FIELD_NUMBER: _ClassVar[int]
    OPEN_INODES_FIELD_NUMBER: _ClassVar[int]
    WRITE_LEASES_FIELD_NUMBER: _ClassVar[int]
    CACHED_MS_FIELD_NUMBER: _ClassVar[int]
    KEEPS_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    KEPT_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    KEEPS_OTHERS_FIELD_NUMBER: _ClassVar[int]
    GIVES_WAY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    HAS_KERNEL_FIELD_NUMBER: _ClassVar[int]
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    READS_HOLES_FIELD_NUMBER: _ClassVar[int]
    READS_SEALED_FIELD_NUMBER: _ClassVar[int]
    READS_PATCHES_FIELD_NUMBER: _ClassVar[int]
    KNOWS_ACLS_FIELD_NUMBER: _ClassVar[int]
    READS_SHARED_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    SHARE_ROOT_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    UNSAVED_FIELD_NUMBER: _ClassVar[int]
    ANSWERS_ITSELF_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_LEASES_FIELD_NUMBER: _ClassVar[int]
    ANSWERS_IN_SHARE_FIELD_NUMBER: _ClassVar[int]
    IS_RELAYED_FIELD_NUMBER: _ClassVar[int]
    NUMBER_GRANTS_FIELD_NUMBER: _ClassVar[int]
    IS_SUPERVISED_FIELD_NUMBER: _ClassVar[int]
    TAKES_OVER_FIELD_NUMBER: _ClassVar[int]
    IS_HARD_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    label: str
    open_inodes: _containers.RepeatedScalarFieldContainer[int]
    write_leases: _containers.RepeatedScalarFieldContainer[int]
    cached_ms: int
    keeps_entries: bool
    kept_entries: _containers.RepeatedScalarFieldContainer[bytes]
    keeps_others: bool
    gives_way: bool
    attempt: int
    has_kernel: bool
    locks: _containers.RepeatedCompositeFieldContainer[HeldLocks]
    features: _containers.RepeatedScalarFieldContainer[str]
    reads_holes: bool
    reads_sealed: bool
    reads_patches: bool
    knows_acls: bool
    reads_shared: bool
    share: str
    share_root: int
    identity: str
    unsaved: Unsaved
    answers_itself: bool
    exclusive_leases: _containers.RepeatedScalarFieldContainer[int]
    answers_in_share: bool
    is_relayed: bool
    number_grants: _containers.RepeatedCompositeFieldContainer[NumberGrant]
    is_supervised: bool
    takes_over: bool
    is_hard: bool
    def __init__(self, session_id: _Optional[int] = ..., label: _Optional[str] = ..., open_inodes: _Optional[_Iterable[int]] = ..., write_leases: _Optional[_Iterable[int]] = ..., cached_ms: _Optional[int] = ..., keeps_entries: _Optional[bool] = ..., kept_entries: _Optional[_Iterable[bytes]] = ..., keeps_others: _Optional[bool] = ..., gives_way: _Optional[bool] = ..., attempt: _Optional[int] = ..., has_kernel: _Optional[bool] = ..., locks: _Optional[_Iterable[_Union[HeldLocks, _Mapping]]] = ..., features: _Optional[_Iterable[str]] = ..., reads_holes: _Optional[bool] = ..., reads_sealed: _Optional[bool] = ..., reads_patches: _Optional[bool] = ..., knows_acls: _Optional[bool] = ..., reads_shared: _Optional[bool] = ..., share: _Optional[str] = ..., share_root: _Optional[int] = ..., identity: _Optional[str] = ..., unsaved: _Optional[_Union[Unsaved, _Mapping]] = ..., answers_itself: _Optional[bool] = ..., exclusive_leases: _Optional[_Iterable[int]] = ..., answers_in_share: _Optional[bool] = ..., is_relayed: _Optional[bool] = ..., number_grants: _Optional[_Iterable[_Union[NumberGrant, _Mapping]]] = ..., is_supervised: _Optional[bool] = ..., takes_over: _Optional[bool] = ..., is_hard: _Optional[bool] = ...) -> None: ...

class OpenSessionReply(_message.Message):
    __slots__ = ("session_id", "lease_ms", "resumed", "granted_write_leases", "cluster_id", "entries_lost", "time_ns", "lost_locks", "share", "has_quotas", "grants_exclusive", "cache_ms", "disks_expected_ms", "outlives_process", "expired_writes", "trusts_claims", "performed")
    class ExpiredWritesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    class PerformedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    RESUMED_FIELD_NUMBER: _ClassVar[int]
    GRANTED_WRITE_LEASES_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_LOST_FIELD_NUMBER: _ClassVar[int]
    TIME_NS_FIELD_NUMBER: _ClassVar[int]
    LOST_LOCKS_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    HAS_QUOTAS_FIELD_NUMBER: _ClassVar[int]
    GRANTS_EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    CACHE_MS_FIELD_NUMBER: _ClassVar[int]
    DISKS_EXPECTED_MS_FIELD_NUMBER: _ClassVar[int]
    OUTLIVES_PROCESS_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_WRITES_FIELD_NUMBER: _ClassVar[int]
    TRUSTS_CLAIMS_FIELD_NUMBER: _ClassVar[int]
    PERFORMED_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    lease_ms: int
    resumed: bool
    granted_write_leases: _containers.RepeatedScalarFieldContainer[int]
    cluster_id: str
    entries_lost: bool
    time_ns: int
    lost_locks: _containers.RepeatedScalarFieldContainer[int]
    share: MountedShare
    has_quotas: bool
    grants_exclusive: bool
    cache_ms: int
    disks_expected_ms: int
    outlives_process: bool
    expired_writes: _containers.ScalarMap[int, int]
    trusts_claims: bool
    performed: _containers.ScalarMap[int, int]
    def __init__(self, session_id: _Optional[int] = ..., lease_ms: _Optional[int] = ..., resumed: _Optional[bool] = ..., granted_write_leases: _Optional[_Iterable[int]] = ..., cluster_id: _Optional[str] = ..., entries_lost: _Optional[bool] = ..., time_ns: _Optional[int] = ..., lost_locks: _Optional[_Iterable[int]] = ..., share: _Optional[_Union[MountedShare, _Mapping]] = ..., has_quotas: _Optional[bool] = ..., grants_exclusive: _Optional[bool] = ..., cache_ms: _Optional[int] = ..., disks_expected_ms: _Optional[int] = ..., outlives_process: _Optional[bool] = ..., expired_writes: _Optional[_Mapping[int, int]] = ..., trusts_claims: _Optional[bool] = ..., performed: _Optional[_Mapping[int, int]] = ...) -> None: ...

class MountedShare(_message.Message):
    __slots__ = ("name", "root", "read_only", "uid", "gid")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROOT_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    name: str
    root: int
    read_only: bool
    uid: int
    gid: int
    def __init__(self, name: _Optional[str] = ..., root: _Optional[int] = ..., read_only: _Optional[bool] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ...) -> None: ...

class RenewSessionRequest(_message.Message):
    __slots__ = ("session_id", "forgotten", "activity", "needs_disks")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    ACTIVITY_FIELD_NUMBER: _ClassVar[int]
    NEEDS_DISKS_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    forgotten: _containers.RepeatedScalarFieldContainer[int]
    activity: bytes
    needs_disks: bool
    def __init__(self, session_id: _Optional[int] = ..., forgotten: _Optional[_Iterable[int]] = ..., activity: _Optional[bytes] = ..., needs_disks: _Optional[bool] = ...) -> None: ...

class RenewSessionReply(_message.Message):
    __slots__ = ("known", "settled_sequence", "time_ns", "watched", "recalls_extended")
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    SETTLED_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    TIME_NS_FIELD_NUMBER: _ClassVar[int]
    WATCHED_FIELD_NUMBER: _ClassVar[int]
    RECALLS_EXTENDED_FIELD_NUMBER: _ClassVar[int]
    known: bool
    settled_sequence: int
    time_ns: int
    watched: bool
    recalls_extended: bool
    def __init__(self, known: _Optional[bool] = ..., settled_sequence: _Optional[int] = ..., time_ns: _Optional[int] = ..., watched: _Optional[bool] = ..., recalls_extended: _Optional[bool] = ...) -> None: ...

class CloseSessionRequest(_message.Message):
    __slots__ = ("session_id",)
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    def __init__(self, session_id: _Optional[int] = ...) -> None: ...

class Recall(_message.Message):
    __slots__ = ("recall_id", "inode", "names", "attributes", "data", "write_lease", "lock_right", "names_are_new", "named_inodes", "takes_notice", "new_attributes", "exclusive", "exclusive_inodes", "directories")
    RECALL_ID_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    WRITE_LEASE_FIELD_NUMBER: _ClassVar[int]
    LOCK_RIGHT_FIELD_NUMBER: _ClassVar[int]
    NAMES_ARE_NEW_FIELD_NUMBER: _ClassVar[int]
    NAMED_INODES_FIELD_NUMBER: _ClassVar[int]
    TAKES_NOTICE_FIELD_NUMBER: _ClassVar[int]
    NEW_ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_INODES_FIELD_NUMBER: _ClassVar[int]
    DIRECTORIES_FIELD_NUMBER: _ClassVar[int]
    recall_id: int
    inode: int
    names: _containers.RepeatedScalarFieldContainer[bytes]
    attributes: bool
    data: bool
    write_lease: bool
    lock_right: bool
    names_are_new: bool
    named_inodes: _containers.RepeatedScalarFieldContainer[int]
    takes_notice: bool
    new_attributes: _types_pb2.Attributes
    exclusive: bool
    exclusive_inodes: _containers.RepeatedScalarFieldContainer[int]
    directories: _containers.RepeatedCompositeFieldContainer[WantedDirectory]
    def __init__(self, recall_id: _Optional[int] = ..., inode: _Optional[int] = ..., names: _Optional[_Iterable[bytes]] = ..., attributes: _Optional[bool] = ..., data: _Optional[bool] = ..., write_lease: _Optional[bool] = ..., lock_right: _Optional[bool] = ..., names_are_new: _Optional[bool] = ..., named_inodes: _Optional[_Iterable[int]] = ..., takes_notice: _Optional[bool] = ..., new_attributes: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., exclusive: _Optional[bool] = ..., exclusive_inodes: _Optional[_Iterable[int]] = ..., directories: _Optional[_Iterable[_Union[WantedDirectory, _Mapping]]] = ...) -> None: ...

class WantedDirectory(_message.Message):
    __slots__ = ("inode", "names", "inodes")
    INODE_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    INODES_FIELD_NUMBER: _ClassVar[int]
    inode: int
    names: _containers.RepeatedScalarFieldContainer[bytes]
    inodes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, inode: _Optional[int] = ..., names: _Optional[_Iterable[bytes]] = ..., inodes: _Optional[_Iterable[int]] = ...) -> None: ...

class KeepEntries(_message.Message):
    __slots__ = ("settled_sequence", "first_sequence", "entries")
    SETTLED_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    FIRST_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    settled_sequence: int
    first_sequence: int
    entries: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, settled_sequence: _Optional[int] = ..., first_sequence: _Optional[int] = ..., entries: _Optional[_Iterable[bytes]] = ...) -> None: ...

class RecallDoneRequest(_message.Message):
    __slots__ = ("session_id", "recall_id", "kept", "recall_ids")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    RECALL_ID_FIELD_NUMBER: _ClassVar[int]
    KEPT_FIELD_NUMBER: _ClassVar[int]
    RECALL_IDS_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    recall_id: int
    kept: _containers.RepeatedScalarFieldContainer[int]
    recall_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, session_id: _Optional[int] = ..., recall_id: _Optional[int] = ..., kept: _Optional[_Iterable[int]] = ..., recall_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class AskUsed(_message.Message):
    __slots__ = ("question", "inodes", "held_operations")
    QUESTION_FIELD_NUMBER: _ClassVar[int]
    INODES_FIELD_NUMBER: _ClassVar[int]
    HELD_OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    question: int
    inodes: _containers.RepeatedScalarFieldContainer[int]
    held_operations: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, question: _Optional[int] = ..., inodes: _Optional[_Iterable[int]] = ..., held_operations: _Optional[_Iterable[int]] = ...) -> None: ...

class TellUsedRequest(_message.Message):
    __slots__ = ("session_id", "question", "inodes")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    QUESTION_FIELD_NUMBER: _ClassVar[int]
    INODES_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    question: int
    inodes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, session_id: _Optional[int] = ..., question: _Optional[int] = ..., inodes: _Optional[_Iterable[int]] = ...) -> None: ...

class TakeCreditRequest(_message.Message):
    __slots__ = ("caller", "inode", "size_bytes")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    size_bytes: int
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class Credit(_message.Message):
    __slots__ = ("size_bytes", "round", "has_quotas")
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    HAS_QUOTAS_FIELD_NUMBER: _ClassVar[int]
    size_bytes: int
    round: int
    has_quotas: bool
    def __init__(self, size_bytes: _Optional[int] = ..., round: _Optional[int] = ..., has_quotas: _Optional[bool] = ...) -> None: ...

class AskUnsaved(_message.Message):
    __slots__ = ("question", "recalls", "wants_closes")
    QUESTION_FIELD_NUMBER: _ClassVar[int]
    RECALLS_FIELD_NUMBER: _ClassVar[int]
    WANTS_CLOSES_FIELD_NUMBER: _ClassVar[int]
    question: int
    recalls: bool
    wants_closes: bool
    def __init__(self, question: _Optional[int] = ..., recalls: _Optional[bool] = ..., wants_closes: _Optional[bool] = ...) -> None: ...

class TellUnsavedRequest(_message.Message):
    __slots__ = ("session_id", "question", "unsaved")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    QUESTION_FIELD_NUMBER: _ClassVar[int]
    UNSAVED_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    question: int
    unsaved: Unsaved
    def __init__(self, session_id: _Optional[int] = ..., question: _Optional[int] = ..., unsaved: _Optional[_Union[Unsaved, _Mapping]] = ...) -> None: ...

class Unsaved(_message.Message):
    __slots__ = ("round", "files")
    ROUND_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    round: int
    files: _containers.RepeatedCompositeFieldContainer[UnsavedFile]
    def __init__(self, round: _Optional[int] = ..., files: _Optional[_Iterable[_Union[UnsavedFile, _Mapping]]] = ...) -> None: ...

class UnsavedFile(_message.Message):
    __slots__ = ("inode", "size_bytes", "mtime_ns")
    INODE_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    size_bytes: int
    mtime_ns: int
    def __init__(self, inode: _Optional[int] = ..., size_bytes: _Optional[int] = ..., mtime_ns: _Optional[int] = ...) -> None: ...

class ReadTreeRequest(_message.Message):
    __slots__ = ("caller", "inodes", "limit", "content_bytes")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODES_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    CONTENT_BYTES_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inodes: _containers.RepeatedScalarFieldContainer[int]
    limit: int
    content_bytes: int
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inodes: _Optional[_Iterable[int]] = ..., limit: _Optional[int] = ..., content_bytes: _Optional[int] = ...) -> None: ...

class ReadTreeReply(_message.Message):
    __slots__ = ("listings",)
    LISTINGS_FIELD_NUMBER: _ClassVar[int]
    listings: _containers.RepeatedCompositeFieldContainer[DirectoryListing]
    def __init__(self, listings: _Optional[_Iterable[_Union[DirectoryListing, _Mapping]]] = ...) -> None: ...

class DirectoryListing(_message.Message):
    __slots__ = ("inode", "page")
    INODE_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    inode: int
    page: _filesystem_pb2.ReadDirReply
    def __init__(self, inode: _Optional[int] = ..., page: _Optional[_Union[_filesystem_pb2.ReadDirReply, _Mapping]] = ...) -> None: ...

class OpenFileRequest(_message.Message):
    __slots__ = ("caller", "inode", "write", "truncate", "append", "known_digest", "own_blocks")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    TRUNCATE_FIELD_NUMBER: _ClassVar[int]
    APPEND_FIELD_NUMBER: _ClassVar[int]
    KNOWN_DIGEST_FIELD_NUMBER: _ClassVar[int]
    OWN_BLOCKS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    write: bool
    truncate: bool
    append: bool
    known_digest: bytes
    own_blocks: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., write: _Optional[bool] = ..., truncate: _Optional[bool] = ..., append: _Optional[bool] = ..., known_digest: _Optional[bytes] = ..., own_blocks: _Optional[_Iterable[bytes]] = ...) -> None: ...

class CloseFilesRequest(_message.Message):
    __slots__ = ("session_id", "inodes", "number", "opened")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    INODES_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    OPENED_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    inodes: _containers.RepeatedScalarFieldContainer[int]
    number: int
    opened: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, session_id: _Optional[int] = ..., inodes: _Optional[_Iterable[int]] = ..., number: _Optional[int] = ..., opened: _Optional[_Iterable[int]] = ...) -> None: ...

class GetFileMapRequest(_message.Message):
    __slots__ = ("caller", "inode", "first_index", "count", "skip_holes", "known_digest", "own_blocks")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    SKIP_HOLES_FIELD_NUMBER: _ClassVar[int]
    KNOWN_DIGEST_FIELD_NUMBER: _ClassVar[int]
    OWN_BLOCKS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    first_index: int
    count: int
    skip_holes: bool
    known_digest: bytes
    own_blocks: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., first_index: _Optional[int] = ..., count: _Optional[int] = ..., skip_holes: _Optional[bool] = ..., known_digest: _Optional[bytes] = ..., own_blocks: _Optional[_Iterable[bytes]] = ...) -> None: ...

class FileMapReply(_message.Message):
    __slots__ = ("attributes", "first_index", "count", "stripes", "patches", "extents", "write_lease", "sequence", "credit", "created", "parent", "packs", "buffers_saves", "digest", "delta")
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    PATCHES_FIELD_NUMBER: _ClassVar[int]
    EXTENTS_FIELD_NUMBER: _ClassVar[int]
    WRITE_LEASE_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    CREDIT_FIELD_NUMBER: _ClassVar[int]
    CREATED_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    PACKS_FIELD_NUMBER: _ClassVar[int]
    BUFFERS_SAVES_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    DELTA_FIELD_NUMBER: _ClassVar[int]
    attributes: _types_pb2.Attributes
    first_index: int
    count: int
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    patches: _containers.RepeatedCompositeFieldContainer[_types_pb2.RangePatches]
    extents: _containers.RepeatedCompositeFieldContainer[_types_pb2.Extent]
    write_lease: bool
    sequence: int
    credit: Credit
    created: bool
    parent: _types_pb2.Attributes
    packs: PackOffer
    buffers_saves: bool
    digest: bytes
    delta: MapDelta
    def __init__(self, attributes: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., first_index: _Optional[int] = ..., count: _Optional[int] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., patches: _Optional[_Iterable[_Union[_types_pb2.RangePatches, _Mapping]]] = ..., extents: _Optional[_Iterable[_Union[_types_pb2.Extent, _Mapping]]] = ..., write_lease: _Optional[bool] = ..., sequence: _Optional[int] = ..., credit: _Optional[_Union[Credit, _Mapping]] = ..., created: _Optional[bool] = ..., parent: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., packs: _Optional[_Union[PackOffer, _Mapping]] = ..., buffers_saves: _Optional[bool] = ..., digest: _Optional[bytes] = ..., delta: _Optional[_Union[MapDelta, _Mapping]] = ...) -> None: ...

class MapDelta(_message.Message):
    __slots__ = ("parts", "is_whole")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        STRIPE: _ClassVar[MapDelta.Kind]
        PATCHES: _ClassVar[MapDelta.Kind]
        EXTENT: _ClassVar[MapDelta.Kind]
        BLOCK: _ClassVar[MapDelta.Kind]
    STRIPE: MapDelta.Kind
    PATCHES: MapDelta.Kind
    EXTENT: MapDelta.Kind
    BLOCK: MapDelta.Kind
    class Part(_message.Message):
        __slots__ = ("kind", "key", "data", "grows", "own")
        KIND_FIELD_NUMBER: _ClassVar[int]
        KEY_FIELD_NUMBER: _ClassVar[int]
        DATA_FIELD_NUMBER: _ClassVar[int]
        GROWS_FIELD_NUMBER: _ClassVar[int]
        OWN_FIELD_NUMBER: _ClassVar[int]
        kind: MapDelta.Kind
        key: int
        data: bytes
        grows: bool
        own: int
        def __init__(self, kind: _Optional[_Union[MapDelta.Kind, str]] = ..., key: _Optional[int] = ..., data: _Optional[bytes] = ..., grows: _Optional[bool] = ..., own: _Optional[int] = ...) -> None: ...
    PARTS_FIELD_NUMBER: _ClassVar[int]
    IS_WHOLE_FIELD_NUMBER: _ClassVar[int]
    parts: _containers.RepeatedCompositeFieldContainer[MapDelta.Part]
    is_whole: bool
    def __init__(self, parts: _Optional[_Iterable[_Union[MapDelta.Part, _Mapping]]] = ..., is_whole: _Optional[bool] = ...) -> None: ...

class PackOffer(_message.Message):
    __slots__ = ("policy", "k", "has_parity", "compress")
    POLICY_FIELD_NUMBER: _ClassVar[int]
    K_FIELD_NUMBER: _ClassVar[int]
    HAS_PARITY_FIELD_NUMBER: _ClassVar[int]
    COMPRESS_FIELD_NUMBER: _ClassVar[int]
    policy: int
    k: int
    has_parity: bool
    compress: bool
    def __init__(self, policy: _Optional[int] = ..., k: _Optional[int] = ..., has_parity: _Optional[bool] = ..., compress: _Optional[bool] = ...) -> None: ...

class DirectoriesReply(_message.Message):
    __slots__ = ("parent", "new_parent", "touched", "published")
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NEW_PARENT_FIELD_NUMBER: _ClassVar[int]
    TOUCHED_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_FIELD_NUMBER: _ClassVar[int]
    parent: _types_pb2.Attributes
    new_parent: _types_pb2.Attributes
    touched: _containers.RepeatedScalarFieldContainer[int]
    published: _types_pb2.Attributes
    def __init__(self, parent: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., new_parent: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., touched: _Optional[_Iterable[int]] = ..., published: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ...) -> None: ...

class PublishFileRequest(_message.Message):
    __slots__ = ("caller", "inode", "parent", "name", "new_parent", "new_name", "exclusive", "condition", "preserve", "only_check", "uid", "groups")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    NEW_PARENT_FIELD_NUMBER: _ClassVar[int]
    NEW_NAME_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    PRESERVE_FIELD_NUMBER: _ClassVar[int]
    ONLY_CHECK_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    parent: int
    name: bytes
    new_parent: int
    new_name: bytes
    exclusive: bool
    condition: _filesystem_pb2.EntryCondition
    preserve: bool
    only_check: bool
    uid: int
    groups: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., new_parent: _Optional[int] = ..., new_name: _Optional[bytes] = ..., exclusive: _Optional[bool] = ..., condition: _Optional[_Union[_filesystem_pb2.EntryCondition, _Mapping]] = ..., preserve: _Optional[bool] = ..., only_check: _Optional[bool] = ..., uid: _Optional[int] = ..., groups: _Optional[_Iterable[int]] = ...) -> None: ...

class AcquireWriteLeaseRequest(_message.Message):
    __slots__ = ("caller", "inode", "known_digest", "own_blocks")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    KNOWN_DIGEST_FIELD_NUMBER: _ClassVar[int]
    OWN_BLOCKS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    known_digest: bytes
    own_blocks: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., known_digest: _Optional[bytes] = ..., own_blocks: _Optional[_Iterable[bytes]] = ...) -> None: ...

class AllocateStripesRequest(_message.Message):
    __slots__ = ("caller", "inode", "count", "suspect_disks", "abandoned", "pack", "full_disks")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    SUSPECT_DISKS_FIELD_NUMBER: _ClassVar[int]
    ABANDONED_FIELD_NUMBER: _ClassVar[int]
    PACK_FIELD_NUMBER: _ClassVar[int]
    FULL_DISKS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    count: int
    suspect_disks: _containers.RepeatedScalarFieldContainer[int]
    abandoned: _containers.RepeatedScalarFieldContainer[int]
    pack: PackKind
    full_disks: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., count: _Optional[int] = ..., suspect_disks: _Optional[_Iterable[int]] = ..., abandoned: _Optional[_Iterable[int]] = ..., pack: _Optional[_Union[PackKind, _Mapping]] = ..., full_disks: _Optional[_Iterable[int]] = ...) -> None: ...

class PackKind(_message.Message):
    __slots__ = ("policy", "share", "for_objects", "replaces", "for_file")
    POLICY_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    FOR_OBJECTS_FIELD_NUMBER: _ClassVar[int]
    REPLACES_FIELD_NUMBER: _ClassVar[int]
    FOR_FILE_FIELD_NUMBER: _ClassVar[int]
    policy: int
    share: int
    for_objects: bool
    replaces: int
    for_file: bool
    def __init__(self, policy: _Optional[int] = ..., share: _Optional[int] = ..., for_objects: _Optional[bool] = ..., replaces: _Optional[int] = ..., for_file: _Optional[bool] = ...) -> None: ...

class AllocateStripesReply(_message.Message):
    __slots__ = ("stripes", "compress")
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    COMPRESS_FIELD_NUMBER: _ClassVar[int]
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    compress: bool
    def __init__(self, stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., compress: _Optional[bool] = ...) -> None: ...

class CommitWriteRequest(_message.Message):
    __slots__ = ("caller", "sync", "inode", "stripes", "extents", "patches", "size_bytes", "mtime_ns", "times", "replaces_ranges")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    SYNC_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    EXTENTS_FIELD_NUMBER: _ClassVar[int]
    PATCHES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    TIMES_FIELD_NUMBER: _ClassVar[int]
    REPLACES_RANGES_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    sync: bool
    inode: int
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    extents: _containers.RepeatedCompositeFieldContainer[_types_pb2.Extent]
    patches: _containers.RepeatedCompositeFieldContainer[_types_pb2.RangePatches]
    size_bytes: int
    mtime_ns: int
    times: FileTimes
    replaces_ranges: bool
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., sync: _Optional[bool] = ..., inode: _Optional[int] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., extents: _Optional[_Iterable[_Union[_types_pb2.Extent, _Mapping]]] = ..., patches: _Optional[_Iterable[_Union[_types_pb2.RangePatches, _Mapping]]] = ..., size_bytes: _Optional[int] = ..., mtime_ns: _Optional[int] = ..., times: _Optional[_Union[FileTimes, _Mapping]] = ..., replaces_ranges: _Optional[bool] = ...) -> None: ...

class CommitSyncsRequest(_message.Message):
    __slots__ = ("caller", "commits")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    COMMITS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    commits: _containers.RepeatedCompositeFieldContainer[CommitWriteRequest]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., commits: _Optional[_Iterable[_Union[CommitWriteRequest, _Mapping]]] = ...) -> None: ...

class CommitSyncsReply(_message.Message):
    __slots__ = ("replies",)
    REPLIES_FIELD_NUMBER: _ClassVar[int]
    replies: _containers.RepeatedCompositeFieldContainer[_filesystem_pb2.AttrReply]
    def __init__(self, replies: _Optional[_Iterable[_Union[_filesystem_pb2.AttrReply, _Mapping]]] = ...) -> None: ...

class FileTimes(_message.Message):
    __slots__ = ("atime_ns", "mtime_ns")
    ATIME_NS_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    atime_ns: int
    mtime_ns: int
    def __init__(self, atime_ns: _Optional[int] = ..., mtime_ns: _Optional[int] = ...) -> None: ...

class PunchHoleRequest(_message.Message):
    __slots__ = ("caller", "inode", "offset_bytes", "length_bytes", "size_bytes")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    offset_bytes: int
    length_bytes: int
    size_bytes: int
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class ShareRangeRequest(_message.Message):
    __slots__ = ("caller", "inode", "offset_bytes", "source", "source_offset_bytes", "length_bytes")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    offset_bytes: int
    source: int
    source_offset_bytes: int
    length_bytes: int
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., source: _Optional[int] = ..., source_offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ...) -> None: ...

class ShareRangeReply(_message.Message):
    __slots__ = ("attributes", "sequence", "length_bytes")
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    attributes: _types_pb2.Attributes
    sequence: int
    length_bytes: int
    def __init__(self, attributes: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., sequence: _Optional[int] = ..., length_bytes: _Optional[int] = ...) -> None: ...

class ReplaceStripeRequest(_message.Message):
    __slots__ = ("caller", "inode", "holder", "index", "old_stripe_id", "new_stripe_id")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    OLD_STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    NEW_STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    holder: int
    index: int
    old_stripe_id: int
    new_stripe_id: int
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., holder: _Optional[int] = ..., index: _Optional[int] = ..., old_stripe_id: _Optional[int] = ..., new_stripe_id: _Optional[int] = ...) -> None: ...

class FoldPatchesRequest(_message.Message):
    __slots__ = ("caller", "inode", "holder", "stripe", "change", "share", "files")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    STRIPE_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    holder: int
    stripe: _types_pb2.Stripe
    change: int
    share: int
    files: _containers.RepeatedCompositeFieldContainer[MovedRanges]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., holder: _Optional[int] = ..., stripe: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ..., change: _Optional[int] = ..., share: _Optional[int] = ..., files: _Optional[_Iterable[_Union[MovedRanges, _Mapping]]] = ...) -> None: ...

class MovedRanges(_message.Message):
    __slots__ = ("inode", "digest", "patches", "keeps_stripes")
    INODE_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    PATCHES_FIELD_NUMBER: _ClassVar[int]
    KEEPS_STRIPES_FIELD_NUMBER: _ClassVar[int]
    inode: int
    digest: bytes
    patches: _containers.RepeatedCompositeFieldContainer[_types_pb2.RangePatches]
    keeps_stripes: bool
    def __init__(self, inode: _Optional[int] = ..., digest: _Optional[bytes] = ..., patches: _Optional[_Iterable[_Union[_types_pb2.RangePatches, _Mapping]]] = ..., keeps_stripes: _Optional[bool] = ...) -> None: ...

class PackFilesRequest(_message.Message):
    __slots__ = ("caller", "holder", "share", "stripe", "files")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    STRIPE_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    holder: int
    share: int
    stripe: _types_pb2.Stripe
    files: _containers.RepeatedCompositeFieldContainer[PackedFile]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., holder: _Optional[int] = ..., share: _Optional[int] = ..., stripe: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ..., files: _Optional[_Iterable[_Union[PackedFile, _Mapping]]] = ...) -> None: ...

class MergePacksRequest(_message.Message):
    __slots__ = ("caller", "holder", "share", "stripe", "stripe_ids", "runs")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    STRIPE_FIELD_NUMBER: _ClassVar[int]
    STRIPE_IDS_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    holder: int
    share: int
    stripe: _types_pb2.Stripe
    stripe_ids: _containers.RepeatedScalarFieldContainer[int]
    runs: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., holder: _Optional[int] = ..., share: _Optional[int] = ..., stripe: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ..., stripe_ids: _Optional[_Iterable[int]] = ..., runs: _Optional[_Iterable[bytes]] = ...) -> None: ...

class PackedFile(_message.Message):
    __slots__ = ("inode", "change", "offset_bytes")
    INODE_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    inode: int
    change: int
    offset_bytes: int
    def __init__(self, inode: _Optional[int] = ..., change: _Optional[int] = ..., offset_bytes: _Optional[int] = ...) -> None: ...

class MergeStripesRequest(_message.Message):
    __slots__ = ("caller", "inode", "freed", "source", "kept")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    FREED_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    KEPT_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    freed: _types_pb2.Stripe
    source: int
    kept: _types_pb2.Stripe
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., freed: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ..., source: _Optional[int] = ..., kept: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ...) -> None: ...

class MoveChunksRequest(_message.Message):
    __slots__ = ("caller", "inode", "index", "stripe_id", "moves", "found")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    MOVES_FIELD_NUMBER: _ClassVar[int]
    FOUND_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    index: int
    stripe_id: int
    moves: _containers.RepeatedCompositeFieldContainer[ChunkMove]
    found: bool
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., index: _Optional[int] = ..., stripe_id: _Optional[int] = ..., moves: _Optional[_Iterable[_Union[ChunkMove, _Mapping]]] = ..., found: _Optional[bool] = ...) -> None: ...

class ChunkMove(_message.Message):
    __slots__ = ("index", "old_disk", "new_disk")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    OLD_DISK_FIELD_NUMBER: _ClassVar[int]
    NEW_DISK_FIELD_NUMBER: _ClassVar[int]
    index: int
    old_disk: int
    new_disk: int
    def __init__(self, index: _Optional[int] = ..., old_disk: _Optional[int] = ..., new_disk: _Optional[int] = ...) -> None: ...

class Lock(_message.Message):
    __slots__ = ("owner", "flock", "exclusive", "start", "end", "pid")
    OWNER_FIELD_NUMBER: _ClassVar[int]
    FLOCK_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    PID_FIELD_NUMBER: _ClassVar[int]
    owner: int
    flock: bool
    exclusive: bool
    start: int
    end: int
    pid: int
    def __init__(self, owner: _Optional[int] = ..., flock: _Optional[bool] = ..., exclusive: _Optional[bool] = ..., start: _Optional[int] = ..., end: _Optional[int] = ..., pid: _Optional[int] = ...) -> None: ...

class HeldLocks(_message.Message):
    __slots__ = ("inode", "right", "locks")
    INODE_FIELD_NUMBER: _ClassVar[int]
    RIGHT_FIELD_NUMBER: _ClassVar[int]
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    right: bool
    locks: _containers.RepeatedCompositeFieldContainer[Lock]
    def __init__(self, inode: _Optional[int] = ..., right: _Optional[bool] = ..., locks: _Optional[_Iterable[_Union[Lock, _Mapping]]] = ...) -> None: ...

class ChangeLocksRequest(_message.Message):
    __slots__ = ("session_id", "returned", "changes")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    RETURNED_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    returned: _containers.RepeatedCompositeFieldContainer[HeldLocks]
    changes: _containers.RepeatedCompositeFieldContainer[LockChange]
    def __init__(self, session_id: _Optional[int] = ..., returned: _Optional[_Iterable[_Union[HeldLocks, _Mapping]]] = ..., changes: _Optional[_Iterable[_Union[LockChange, _Mapping]]] = ...) -> None: ...

class LockChange(_message.Message):
    __slots__ = ("inode", "lock", "unlock")
    INODE_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    UNLOCK_FIELD_NUMBER: _ClassVar[int]
    inode: int
    lock: Lock
    unlock: bool
    def __init__(self, inode: _Optional[int] = ..., lock: _Optional[_Union[Lock, _Mapping]] = ..., unlock: _Optional[bool] = ...) -> None: ...

class AcquireLockRequest(_message.Message):
    __slots__ = ("session_id", "inode", "lock", "wait", "ticket", "finds_circles", "in_turn")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    TICKET_FIELD_NUMBER: _ClassVar[int]
    FINDS_CIRCLES_FIELD_NUMBER: _ClassVar[int]
    IN_TURN_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    inode: int
    lock: Lock
    wait: bool
    ticket: int
    finds_circles: bool
    in_turn: bool
    def __init__(self, session_id: _Optional[int] = ..., inode: _Optional[int] = ..., lock: _Optional[_Union[Lock, _Mapping]] = ..., wait: _Optional[bool] = ..., ticket: _Optional[int] = ..., finds_circles: _Optional[bool] = ..., in_turn: _Optional[bool] = ...) -> None: ...

class AcquireLockReply(_message.Message):
    __slots__ = ("state", "right")
    STATE_FIELD_NUMBER: _ClassVar[int]
    RIGHT_FIELD_NUMBER: _ClassVar[int]
    state: LockState
    right: bool
    def __init__(self, state: _Optional[_Union[LockState, str]] = ..., right: _Optional[bool] = ...) -> None: ...

class FindLockRequest(_message.Message):
    __slots__ = ("session_id", "inode", "lock")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    inode: int
    lock: Lock
    def __init__(self, session_id: _Optional[int] = ..., inode: _Optional[int] = ..., lock: _Optional[_Union[Lock, _Mapping]] = ...) -> None: ...

class FindLockReply(_message.Message):
    __slots__ = ("lock",)
    LOCK_FIELD_NUMBER: _ClassVar[int]
    lock: Lock
    def __init__(self, lock: _Optional[_Union[Lock, _Mapping]] = ...) -> None: ...

class GetShareKeysRequest(_message.Message):
    __slots__ = ("caller",)
    CALLER_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ...) -> None: ...

class GetShareKeysReply(_message.Message):
    __slots__ = ("keys",)
    KEYS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedCompositeFieldContainer[ShareKey]
    def __init__(self, keys: _Optional[_Iterable[_Union[ShareKey, _Mapping]]] = ...) -> None: ...

class ShareKey(_message.Message):
    __slots__ = ("number", "share", "secret")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    number: int
    share: int
    secret: bytes
    def __init__(self, number: _Optional[int] = ..., share: _Optional[int] = ..., secret: _Optional[bytes] = ...) -> None: ...

class TellReadsRequest(_message.Message):
    __slots__ = ("caller", "inodes", "atimes_ns")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODES_FIELD_NUMBER: _ClassVar[int]
    ATIMES_NS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inodes: _containers.RepeatedScalarFieldContainer[int]
    atimes_ns: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inodes: _Optional[_Iterable[int]] = ..., atimes_ns: _Optional[_Iterable[int]] = ...) -> None: ...

class SyncRequest(_message.Message):
    __slots__ = ("session_id", "inode")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    inode: int
    def __init__(self, session_id: _Optional[int] = ..., inode: _Optional[int] = ...) -> None: ...

class TakeExclusiveRequest(_message.Message):
    __slots__ = ("session_id", "inode", "names_max", "number_count", "released", "takes_over", "insists", "tree", "tree_names_max", "next_operation", "page")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    NAMES_MAX_FIELD_NUMBER: _ClassVar[int]
    NUMBER_COUNT_FIELD_NUMBER: _ClassVar[int]
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    TAKES_OVER_FIELD_NUMBER: _ClassVar[int]
    INSISTS_FIELD_NUMBER: _ClassVar[int]
    TREE_FIELD_NUMBER: _ClassVar[int]
    TREE_NAMES_MAX_FIELD_NUMBER: _ClassVar[int]
    NEXT_OPERATION_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    inode: int
    names_max: int
    number_count: int
    released: _containers.RepeatedScalarFieldContainer[int]
    takes_over: bool
    insists: bool
    tree: int
    tree_names_max: int
    next_operation: int
    page: WantedPage
    def __init__(self, session_id: _Optional[int] = ..., inode: _Optional[int] = ..., names_max: _Optional[int] = ..., number_count: _Optional[int] = ..., released: _Optional[_Iterable[int]] = ..., takes_over: _Optional[bool] = ..., insists: _Optional[bool] = ..., tree: _Optional[int] = ..., tree_names_max: _Optional[int] = ..., next_operation: _Optional[int] = ..., page: _Optional[_Union[WantedPage, _Mapping]] = ...) -> None: ...

class WantedPage(_message.Message):
    __slots__ = ("name", "after", "last", "names_max")
    NAME_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    NAMES_MAX_FIELD_NUMBER: _ClassVar[int]
    name: bytes
    after: bytes
    last: bytes
    names_max: int
    def __init__(self, name: _Optional[bytes] = ..., after: _Optional[bytes] = ..., last: _Optional[bytes] = ..., names_max: _Optional[int] = ...) -> None: ...

class TakeExclusiveReply(_message.Message):
    __slots__ = ("directory", "entries", "policy_number", "policy", "share_root", "quota", "limited_uids", "first_number", "end_number", "sequence", "time_ns", "more", "takes_packs", "compress", "number_grant", "after", "last", "is_large", "buffers_saves")
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    POLICY_NUMBER_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    SHARE_ROOT_FIELD_NUMBER: _ClassVar[int]
    QUOTA_FIELD_NUMBER: _ClassVar[int]
    LIMITED_UIDS_FIELD_NUMBER: _ClassVar[int]
    FIRST_NUMBER_FIELD_NUMBER: _ClassVar[int]
    END_NUMBER_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    TIME_NS_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    TAKES_PACKS_FIELD_NUMBER: _ClassVar[int]
    COMPRESS_FIELD_NUMBER: _ClassVar[int]
    NUMBER_GRANT_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    IS_LARGE_FIELD_NUMBER: _ClassVar[int]
    BUFFERS_SAVES_FIELD_NUMBER: _ClassVar[int]
    directory: _types_pb2.Attributes
    entries: _containers.RepeatedCompositeFieldContainer[_filesystem_pb2.DirEntry]
    policy_number: int
    policy: _types_pb2.Policy
    share_root: int
    quota: int
    limited_uids: _containers.RepeatedScalarFieldContainer[int]
    first_number: int
    end_number: int
    sequence: int
    time_ns: int
    more: _containers.RepeatedCompositeFieldContainer[TakeExclusiveReply]
    takes_packs: bool
    compress: bool
    number_grant: NumberGrant
    after: bytes
    last: bytes
    is_large: bool
    buffers_saves: bool
    def __init__(self, directory: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., entries: _Optional[_Iterable[_Union[_filesystem_pb2.DirEntry, _Mapping]]] = ..., policy_number: _Optional[int] = ..., policy: _Optional[_Union[_types_pb2.Policy, _Mapping]] = ..., share_root: _Optional[int] = ..., quota: _Optional[int] = ..., limited_uids: _Optional[_Iterable[int]] = ..., first_number: _Optional[int] = ..., end_number: _Optional[int] = ..., sequence: _Optional[int] = ..., time_ns: _Optional[int] = ..., more: _Optional[_Iterable[_Union[TakeExclusiveReply, _Mapping]]] = ..., takes_packs: _Optional[bool] = ..., compress: _Optional[bool] = ..., number_grant: _Optional[_Union[NumberGrant, _Mapping]] = ..., after: _Optional[bytes] = ..., last: _Optional[bytes] = ..., is_large: _Optional[bool] = ..., buffers_saves: _Optional[bool] = ...) -> None: ...

class NumberGrant(_message.Message):
    __slots__ = ("first_number", "end_number", "first_operation", "mac")
    FIRST_NUMBER_FIELD_NUMBER: _ClassVar[int]
    END_NUMBER_FIELD_NUMBER: _ClassVar[int]
    FIRST_OPERATION_FIELD_NUMBER: _ClassVar[int]
    MAC_FIELD_NUMBER: _ClassVar[int]
    first_number: int
    end_number: int
    first_operation: int
    mac: bytes
    def __init__(self, first_number: _Optional[int] = ..., end_number: _Optional[int] = ..., first_operation: _Optional[int] = ..., mac: _Optional[bytes] = ...) -> None: ...

class OwnCommand(_message.Message):
    __slots__ = ("caller", "operation", "time_ns", "touched", "made", "policy", "make_node", "link", "unlink", "remove_dir", "rename", "set_attr", "commit_write", "for_pack", "place", "opens", "held")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    TIME_NS_FIELD_NUMBER: _ClassVar[int]
    TOUCHED_FIELD_NUMBER: _ClassVar[int]
    MADE_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    MAKE_NODE_FIELD_NUMBER: _ClassVar[int]
    LINK_FIELD_NUMBER: _ClassVar[int]
    UNLINK_FIELD_NUMBER: _ClassVar[int]
    REMOVE_DIR_FIELD_NUMBER: _ClassVar[int]
    RENAME_FIELD_NUMBER: _ClassVar[int]
    SET_ATTR_FIELD_NUMBER: _ClassVar[int]
    COMMIT_WRITE_FIELD_NUMBER: _ClassVar[int]
    FOR_PACK_FIELD_NUMBER: _ClassVar[int]
    PLACE_FIELD_NUMBER: _ClassVar[int]
    OPENS_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    operation: int
    time_ns: int
    touched: _containers.RepeatedScalarFieldContainer[int]
    made: int
    policy: int
    make_node: _filesystem_pb2.MakeNodeRequest
    link: _filesystem_pb2.LinkRequest
    unlink: _filesystem_pb2.UnlinkRequest
    remove_dir: _filesystem_pb2.RemoveDirRequest
    rename: _filesystem_pb2.RenameRequest
    set_attr: _filesystem_pb2.SetAttrRequest
    commit_write: CommitWriteRequest
    for_pack: bool
    place: PlaceInPack
    opens: bool
    held: HeldExtents
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., operation: _Optional[int] = ..., time_ns: _Optional[int] = ..., touched: _Optional[_Iterable[int]] = ..., made: _Optional[int] = ..., policy: _Optional[int] = ..., make_node: _Optional[_Union[_filesystem_pb2.MakeNodeRequest, _Mapping]] = ..., link: _Optional[_Union[_filesystem_pb2.LinkRequest, _Mapping]] = ..., unlink: _Optional[_Union[_filesystem_pb2.UnlinkRequest, _Mapping]] = ..., remove_dir: _Optional[_Union[_filesystem_pb2.RemoveDirRequest, _Mapping]] = ..., rename: _Optional[_Union[_filesystem_pb2.RenameRequest, _Mapping]] = ..., set_attr: _Optional[_Union[_filesystem_pb2.SetAttrRequest, _Mapping]] = ..., commit_write: _Optional[_Union[CommitWriteRequest, _Mapping]] = ..., for_pack: _Optional[bool] = ..., place: _Optional[_Union[PlaceInPack, _Mapping]] = ..., opens: _Optional[bool] = ..., held: _Optional[_Union[HeldExtents, _Mapping]] = ...) -> None: ...

class HeldExtents(_message.Message):
    __slots__ = ("node", "secret", "number", "offset_bytes", "extents", "lengths_bytes")
    NODE_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    EXTENTS_FIELD_NUMBER: _ClassVar[int]
    LENGTHS_BYTES_FIELD_NUMBER: _ClassVar[int]
    node: int
    secret: bytes
    number: int
    offset_bytes: int
    extents: _containers.RepeatedCompositeFieldContainer[_types_pb2.Extent]
    lengths_bytes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, node: _Optional[int] = ..., secret: _Optional[bytes] = ..., number: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., extents: _Optional[_Iterable[_Union[_types_pb2.Extent, _Mapping]]] = ..., lengths_bytes: _Optional[_Iterable[int]] = ...) -> None: ...

class PlaceInPack(_message.Message):
    __slots__ = ("stripe", "offset_bytes")
    STRIPE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    stripe: _types_pb2.Stripe
    offset_bytes: int
    def __init__(self, stripe: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ..., offset_bytes: _Optional[int] = ...) -> None: ...

class OwnPack(_message.Message):
    __slots__ = ("stripe", "operations", "offsets_bytes")
    STRIPE_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_BYTES_FIELD_NUMBER: _ClassVar[int]
    stripe: _types_pb2.Stripe
    operations: _containers.RepeatedScalarFieldContainer[int]
    offsets_bytes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, stripe: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ..., operations: _Optional[_Iterable[int]] = ..., offsets_bytes: _Optional[_Iterable[int]] = ...) -> None: ...

class OwnResult(_message.Message):
    __slots__ = ("sequence",)
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    def __init__(self, sequence: _Optional[int] = ...) -> None: ...

class TellOwnRequest(_message.Message):
    __slots__ = ("session_id", "acknowledged", "commands")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    acknowledged: int
    commands: _containers.RepeatedCompositeFieldContainer[OwnCommand]
    def __init__(self, session_id: _Optional[int] = ..., acknowledged: _Optional[int] = ..., commands: _Optional[_Iterable[_Union[OwnCommand, _Mapping]]] = ...) -> None: ...

class ConfirmOwnRequest(_message.Message):
    __slots__ = ("session_id", "operations", "again", "seen_sequence", "packs", "failed")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    AGAIN_FIELD_NUMBER: _ClassVar[int]
    SEEN_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    PACKS_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    operations: _containers.RepeatedScalarFieldContainer[int]
    again: TellOwnRequest
    seen_sequence: int
    packs: _containers.RepeatedCompositeFieldContainer[OwnPack]
    failed: _containers.RepeatedCompositeFieldContainer[FailedStripe]
    def __init__(self, session_id: _Optional[int] = ..., operations: _Optional[_Iterable[int]] = ..., again: _Optional[_Union[TellOwnRequest, _Mapping]] = ..., seen_sequence: _Optional[int] = ..., packs: _Optional[_Iterable[_Union[OwnPack, _Mapping]]] = ..., failed: _Optional[_Iterable[_Union[FailedStripe, _Mapping]]] = ...) -> None: ...

class FailedStripe(_message.Message):
    __slots__ = ("stripe_id", "replacement")
    STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    REPLACEMENT_FIELD_NUMBER: _ClassVar[int]
    stripe_id: int
    replacement: _types_pb2.Stripe
    def __init__(self, stripe_id: _Optional[int] = ..., replacement: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ...) -> None: ...

class ConfirmOwnReply(_message.Message):
    __slots__ = ("sequences", "failure", "has_credit", "failed_in_use")
    SEQUENCES_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    HAS_CREDIT_FIELD_NUMBER: _ClassVar[int]
    FAILED_IN_USE_FIELD_NUMBER: _ClassVar[int]
    sequences: _containers.RepeatedScalarFieldContainer[int]
    failure: str
    has_credit: bool
    failed_in_use: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, sequences: _Optional[_Iterable[int]] = ..., failure: _Optional[str] = ..., has_credit: _Optional[bool] = ..., failed_in_use: _Optional[_Iterable[int]] = ...) -> None: ...
