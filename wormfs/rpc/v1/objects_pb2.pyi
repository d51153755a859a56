from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ObjectScope(_message.Message):
    __slots__ = ("revision", "as_owner", "uid", "gid", "groups")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    AS_OWNER_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    revision: int
    as_owner: bool
    uid: int
    gid: int
    groups: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, revision: _Optional[int] = ..., as_owner: _Optional[bool] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., groups: _Optional[_Iterable[int]] = ...) -> None: ...

class ObjectCondition(_message.Message):
    __slots__ = ("match", "none_match", "size_bytes", "mtime_s", "change")
    MATCH_FIELD_NUMBER: _ClassVar[int]
    NONE_MATCH_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MTIME_S_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    match: _containers.RepeatedScalarFieldContainer[str]
    none_match: _containers.RepeatedScalarFieldContainer[str]
    size_bytes: int
    mtime_s: int
    change: int
    def __init__(self, match: _Optional[_Iterable[str]] = ..., none_match: _Optional[_Iterable[str]] = ..., size_bytes: _Optional[int] = ..., mtime_s: _Optional[int] = ..., change: _Optional[int] = ...) -> None: ...

class ObjectLock(_message.Message):
    __slots__ = ("mode", "until_ns", "legal_hold")
    MODE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    LEGAL_HOLD_FIELD_NUMBER: _ClassVar[int]
    mode: int
    until_ns: int
    legal_hold: bool
    def __init__(self, mode: _Optional[int] = ..., until_ns: _Optional[int] = ..., legal_hold: _Optional[bool] = ...) -> None: ...

class ListedObject(_message.Message):
    __slots__ = ("key", "id", "size_bytes", "mtime_ns", "etag", "owner", "is_latest", "is_marker", "checksum", "file", "is_reduced", "storage_class")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    ETAG_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    IS_LATEST_FIELD_NUMBER: _ClassVar[int]
    IS_MARKER_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    FILE_FIELD_NUMBER: _ClassVar[int]
    IS_REDUCED_FIELD_NUMBER: _ClassVar[int]
    STORAGE_CLASS_FIELD_NUMBER: _ClassVar[int]
    key: str
    id: str
    size_bytes: int
    mtime_ns: int
    etag: str
    owner: str
    is_latest: bool
    is_marker: bool
    checksum: str
    file: int
    is_reduced: bool
    storage_class: int
    def __init__(self, key: _Optional[str] = ..., id: _Optional[str] = ..., size_bytes: _Optional[int] = ..., mtime_ns: _Optional[int] = ..., etag: _Optional[str] = ..., owner: _Optional[str] = ..., is_latest: _Optional[bool] = ..., is_marker: _Optional[bool] = ..., checksum: _Optional[str] = ..., file: _Optional[int] = ..., is_reduced: _Optional[bool] = ..., storage_class: _Optional[int] = ...) -> None: ...

class FindObjectRequest(_message.Message):
    __slots__ = ("caller", "bucket", "scope", "key", "version", "upload", "with_content", "with_parts", "to_write", "condition")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    WITH_CONTENT_FIELD_NUMBER: _ClassVar[int]
    WITH_PARTS_FIELD_NUMBER: _ClassVar[int]
    TO_WRITE_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    bucket: int
    scope: ObjectScope
    key: bytes
    version: str
    upload: str
    with_content: bool
    with_parts: bool
    to_write: bool
    condition: ObjectCondition
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., bucket: _Optional[int] = ..., scope: _Optional[_Union[ObjectScope, _Mapping]] = ..., key: _Optional[bytes] = ..., version: _Optional[str] = ..., upload: _Optional[str] = ..., with_content: _Optional[bool] = ..., with_parts: _Optional[bool] = ..., to_write: _Optional[bool] = ..., condition: _Optional[_Union[ObjectCondition, _Mapping]] = ...) -> None: ...

class FindObjectReply(_message.Message):
    __slots__ = ("attributes", "record", "lock", "parts", "directory", "uid", "has_content", "stripes", "patches", "extents", "packing")
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    HAS_CONTENT_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    PATCHES_FIELD_NUMBER: _ClassVar[int]
    EXTENTS_FIELD_NUMBER: _ClassVar[int]
    PACKING_FIELD_NUMBER: _ClassVar[int]
    attributes: _types_pb2.Attributes
    record: bytes
    lock: ObjectLock
    parts: bytes
    directory: int
    uid: int
    has_content: bool
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    patches: _containers.RepeatedCompositeFieldContainer[_types_pb2.RangePatches]
    extents: _containers.RepeatedCompositeFieldContainer[_types_pb2.Extent]
    packing: ObjectPacking
    def __init__(self, attributes: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., record: _Optional[bytes] = ..., lock: _Optional[_Union[ObjectLock, _Mapping]] = ..., parts: _Optional[bytes] = ..., directory: _Optional[int] = ..., uid: _Optional[int] = ..., has_content: _Optional[bool] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., patches: _Optional[_Iterable[_Union[_types_pb2.RangePatches, _Mapping]]] = ..., extents: _Optional[_Iterable[_Union[_types_pb2.Extent, _Mapping]]] = ..., packing: _Optional[_Union[ObjectPacking, _Mapping]] = ...) -> None: ...

class ObjectPacking(_message.Message):
    __slots__ = ("policy_number", "policy", "compress", "is_shared")
    POLICY_NUMBER_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    COMPRESS_FIELD_NUMBER: _ClassVar[int]
    IS_SHARED_FIELD_NUMBER: _ClassVar[int]
    policy_number: int
    policy: _types_pb2.Policy
    compress: bool
    is_shared: bool
    def __init__(self, policy_number: _Optional[int] = ..., policy: _Optional[_Union[_types_pb2.Policy, _Mapping]] = ..., compress: _Optional[bool] = ..., is_shared: _Optional[bool] = ...) -> None: ...

class ListObjectsRequest(_message.Message):
    __slots__ = ("caller", "bucket", "scope", "kind", "prefix", "delimiter", "start", "after_id", "limit", "upload")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    DELIMITER_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    AFTER_ID_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    bucket: int
    scope: ObjectScope
    kind: int
    prefix: bytes
    delimiter: bytes
    start: bytes
    after_id: str
    limit: int
    upload: str
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., bucket: _Optional[int] = ..., scope: _Optional[_Union[ObjectScope, _Mapping]] = ..., kind: _Optional[int] = ..., prefix: _Optional[bytes] = ..., delimiter: _Optional[bytes] = ..., start: _Optional[bytes] = ..., after_id: _Optional[str] = ..., limit: _Optional[int] = ..., upload: _Optional[str] = ...) -> None: ...

class ListObjectsReply(_message.Message):
    __slots__ = ("items", "prefixes", "next_start", "next_after_id", "keys", "sizes_bytes", "mtimes_ns", "etags", "owners", "reduced", "storage_classes")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    PREFIXES_FIELD_NUMBER: _ClassVar[int]
    NEXT_START_FIELD_NUMBER: _ClassVar[int]
    NEXT_AFTER_ID_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    SIZES_BYTES_FIELD_NUMBER: _ClassVar[int]
    MTIMES_NS_FIELD_NUMBER: _ClassVar[int]
    ETAGS_FIELD_NUMBER: _ClassVar[int]
    OWNERS_FIELD_NUMBER: _ClassVar[int]
    REDUCED_FIELD_NUMBER: _ClassVar[int]
    STORAGE_CLASSES_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[ListedObject]
    prefixes: _containers.RepeatedScalarFieldContainer[str]
    next_start: bytes
    next_after_id: str
    keys: _containers.RepeatedScalarFieldContainer[str]
    sizes_bytes: _containers.RepeatedScalarFieldContainer[int]
    mtimes_ns: _containers.RepeatedScalarFieldContainer[int]
    etags: _containers.RepeatedScalarFieldContainer[str]
    owners: _containers.RepeatedScalarFieldContainer[str]
    reduced: _containers.RepeatedScalarFieldContainer[bool]
    storage_classes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, items: _Optional[_Iterable[_Union[ListedObject, _Mapping]]] = ..., prefixes: _Optional[_Iterable[str]] = ..., next_start: _Optional[bytes] = ..., next_after_id: _Optional[str] = ..., keys: _Optional[_Iterable[str]] = ..., sizes_bytes: _Optional[_Iterable[int]] = ..., mtimes_ns: _Optional[_Iterable[int]] = ..., etags: _Optional[_Iterable[str]] = ..., owners: _Optional[_Iterable[str]] = ..., reduced: _Optional[_Iterable[bool]] = ..., storage_classes: _Optional[_Iterable[int]] = ...) -> None: ...

class PutObjectRequest(_message.Message):
    __slots__ = ("is_cold", "caller", "bucket", "scope", "key", "record", "inode", "extents", "size_bytes", "condition", "lock", "upload", "part", "parts", "begins_upload", "pack", "call", "pack_offset_bytes")
    IS_COLD_FIELD_NUMBER: _ClassVar[int]
    CALLER_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    EXTENTS_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    PART_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    BEGINS_UPLOAD_FIELD_NUMBER: _ClassVar[int]
    PACK_FIELD_NUMBER: _ClassVar[int]
    CALL_FIELD_NUMBER: _ClassVar[int]
    PACK_OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    is_cold: bool
    caller: _types_pb2.Caller
    bucket: int
    scope: ObjectScope
    key: bytes
    record: bytes
    inode: int
    extents: _containers.RepeatedCompositeFieldContainer[_types_pb2.Extent]
    size_bytes: int
    condition: ObjectCondition
    lock: ObjectLock
    upload: str
    part: int
    parts: bytes
    begins_upload: bool
    pack: _types_pb2.Stripe
    call: str
    pack_offset_bytes: int
    def __init__(self, is_cold: _Optional[bool] = ..., caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., bucket: _Optional[int] = ..., scope: _Optional[_Union[ObjectScope, _Mapping]] = ..., key: _Optional[bytes] = ..., record: _Optional[bytes] = ..., inode: _Optional[int] = ..., extents: _Optional[_Iterable[_Union[_types_pb2.Extent, _Mapping]]] = ..., size_bytes: _Optional[int] = ..., condition: _Optional[_Union[ObjectCondition, _Mapping]] = ..., lock: _Optional[_Union[ObjectLock, _Mapping]] = ..., upload: _Optional[str] = ..., part: _Optional[int] = ..., parts: _Optional[bytes] = ..., begins_upload: _Optional[bool] = ..., pack: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ..., call: _Optional[str] = ..., pack_offset_bytes: _Optional[int] = ...) -> None: ...

class ObjectOutcome(_message.Message):
    __slots__ = ("id", "is_marker", "time_ns", "error")
    ID_FIELD_NUMBER: _ClassVar[int]
    IS_MARKER_FIELD_NUMBER: _ClassVar[int]
    TIME_NS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    id: str
    is_marker: bool
    time_ns: int
    error: _types_pb2.ErrorReply
    def __init__(self, id: _Optional[str] = ..., is_marker: _Optional[bool] = ..., time_ns: _Optional[int] = ..., error: _Optional[_Union[_types_pb2.ErrorReply, _Mapping]] = ...) -> None: ...

class ObjectDeletion(_message.Message):
    __slots__ = ("key", "version", "upload", "condition")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    version: str
    upload: str
    condition: ObjectCondition
    def __init__(self, key: _Optional[bytes] = ..., version: _Optional[str] = ..., upload: _Optional[str] = ..., condition: _Optional[_Union[ObjectCondition, _Mapping]] = ...) -> None: ...

class DeleteObjectsRequest(_message.Message):
    __slots__ = ("caller", "bucket", "scope", "deletions", "bypass_governance")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    DELETIONS_FIELD_NUMBER: _ClassVar[int]
    BYPASS_GOVERNANCE_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    bucket: int
    scope: ObjectScope
    deletions: _containers.RepeatedCompositeFieldContainer[ObjectDeletion]
    bypass_governance: bool
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., bucket: _Optional[int] = ..., scope: _Optional[_Union[ObjectScope, _Mapping]] = ..., deletions: _Optional[_Iterable[_Union[ObjectDeletion, _Mapping]]] = ..., bypass_governance: _Optional[bool] = ...) -> None: ...

class DeleteObjectsReply(_message.Message):
    __slots__ = ("outcomes",)
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    outcomes: _containers.RepeatedCompositeFieldContainer[ObjectOutcome]
    def __init__(self, outcomes: _Optional[_Iterable[_Union[ObjectOutcome, _Mapping]]] = ...) -> None: ...

class ObjectTags(_message.Message):
    __slots__ = ("tags",)
    class TagsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    TAGS_FIELD_NUMBER: _ClassVar[int]
    tags: _containers.ScalarMap[str, str]
    def __init__(self, tags: _Optional[_Mapping[str, str]] = ...) -> None: ...

class UpdateObjectRequest(_message.Message):
    __slots__ = ("caller", "bucket", "scope", "key", "version", "change", "bypass_governance", "tags", "acl", "retention", "legal_hold", "storage_class")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    BYPASS_GOVERNANCE_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    ACL_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    LEGAL_HOLD_FIELD_NUMBER: _ClassVar[int]
    STORAGE_CLASS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    bucket: int
    scope: ObjectScope
    key: bytes
    version: str
    change: int
    bypass_governance: bool
    tags: ObjectTags
    acl: str
    retention: ObjectLock
    legal_hold: bool
    storage_class: str
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., bucket: _Optional[int] = ..., scope: _Optional[_Union[ObjectScope, _Mapping]] = ..., key: _Optional[bytes] = ..., version: _Optional[str] = ..., change: _Optional[int] = ..., bypass_governance: _Optional[bool] = ..., tags: _Optional[_Union[ObjectTags, _Mapping]] = ..., acl: _Optional[str] = ..., retention: _Optional[_Union[ObjectLock, _Mapping]] = ..., legal_hold: _Optional[bool] = ..., storage_class: _Optional[str] = ...) -> None: ...

class DefaultRetention(_message.Message):
    __slots__ = ("mode", "period_s")
    MODE_FIELD_NUMBER: _ClassVar[int]
    PERIOD_S_FIELD_NUMBER: _ClassVar[int]
    mode: int
    period_s: int
    def __init__(self, mode: _Optional[int] = ..., period_s: _Optional[int] = ...) -> None: ...

class ConfigureBucketRequest(_message.Message):
    __slots__ = ("caller", "bucket", "scope", "documents", "versioning", "object_lock")
    class DocumentsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    CALLER_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    DOCUMENTS_FIELD_NUMBER: _ClassVar[int]
    VERSIONING_FIELD_NUMBER: _ClassVar[int]
    OBJECT_LOCK_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    bucket: int
    scope: ObjectScope
    documents: _containers.ScalarMap[str, bytes]
    versioning: str
    object_lock: DefaultRetention
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., bucket: _Optional[int] = ..., scope: _Optional[_Union[ObjectScope, _Mapping]] = ..., documents: _Optional[_Mapping[str, bytes]] = ..., versioning: _Optional[str] = ..., object_lock: _Optional[_Union[DefaultRetention, _Mapping]] = ...) -> None: ...
