from wormfs.rpc.v1 import types_pb2 as _types_pb2
from wormfs.rpc.v1 import objects_pb2 as _objects_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Bucket(_message.Message):
    __slots__ = ("name", "path", "created_ns", "versioning", "object_lock", "is_public", "size_bytes", "file_count", "encrypted", "may_delete", "share")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    CREATED_NS_FIELD_NUMBER: _ClassVar[int]
    VERSIONING_FIELD_NUMBER: _ClassVar[int]
    OBJECT_LOCK_FIELD_NUMBER: _ClassVar[int]
    IS_PUBLIC_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    FILE_COUNT_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTED_FIELD_NUMBER: _ClassVar[int]
    MAY_DELETE_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    name: str
    path: bytes
    created_ns: int
    versioning: str
    object_lock: bool
    is_public: bool
    size_bytes: int
    file_count: int
    encrypted: bool
    may_delete: bool
    share: int
    def __init__(self, name: _Optional[str] = ..., path: _Optional[bytes] = ..., created_ns: _Optional[int] = ..., versioning: _Optional[str] = ..., object_lock: _Optional[bool] = ..., is_public: _Optional[bool] = ..., size_bytes: _Optional[int] = ..., file_count: _Optional[int] = ..., encrypted: _Optional[bool] = ..., may_delete: _Optional[bool] = ..., share: _Optional[int] = ...) -> None: ...

class ListBucketsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListBucketsReply(_message.Message):
    __slots__ = ("buckets", "may_create")
    BUCKETS_FIELD_NUMBER: _ClassVar[int]
    MAY_CREATE_FIELD_NUMBER: _ClassVar[int]
    buckets: _containers.RepeatedCompositeFieldContainer[Bucket]
    may_create: bool
    def __init__(self, buckets: _Optional[_Iterable[_Union[Bucket, _Mapping]]] = ..., may_create: _Optional[bool] = ...) -> None: ...

class CreateBucketRequest(_message.Message):
    __slots__ = ("name", "object_lock")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OBJECT_LOCK_FIELD_NUMBER: _ClassVar[int]
    name: str
    object_lock: bool
    def __init__(self, name: _Optional[str] = ..., object_lock: _Optional[bool] = ...) -> None: ...

class BucketRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class BucketDetails(_message.Message):
    __slots__ = ("share", "root", "record", "documents", "default_retention", "encrypted", "has_cold_policy")
    class DocumentsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    SHARE_FIELD_NUMBER: _ClassVar[int]
    ROOT_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    DOCUMENTS_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_RETENTION_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTED_FIELD_NUMBER: _ClassVar[int]
    HAS_COLD_POLICY_FIELD_NUMBER: _ClassVar[int]
    share: int
    root: int
    record: bytes
    documents: _containers.ScalarMap[str, bytes]
    default_retention: _objects_pb2.DefaultRetention
    encrypted: bool
    has_cold_policy: bool
    def __init__(self, share: _Optional[int] = ..., root: _Optional[int] = ..., record: _Optional[bytes] = ..., documents: _Optional[_Mapping[str, bytes]] = ..., default_retention: _Optional[_Union[_objects_pb2.DefaultRetention, _Mapping]] = ..., encrypted: _Optional[bool] = ..., has_cold_policy: _Optional[bool] = ...) -> None: ...

class EventSource(_message.Message):
    __slots__ = ("cluster_id", "sequence", "webhooks", "obstacle")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    WEBHOOKS_FIELD_NUMBER: _ClassVar[int]
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    sequence: int
    webhooks: _containers.RepeatedScalarFieldContainer[str]
    obstacle: str
    def __init__(self, cluster_id: _Optional[str] = ..., sequence: _Optional[int] = ..., webhooks: _Optional[_Iterable[str]] = ..., obstacle: _Optional[str] = ...) -> None: ...

class ReadEventsRequest(_message.Message):
    __slots__ = ("bucket", "name", "region", "scope", "sees_versions", "events", "prefix", "suffix", "after", "skip")
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    SEES_VERSIONS_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SUFFIX_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    SKIP_FIELD_NUMBER: _ClassVar[int]
    bucket: int
    name: str
    region: str
    scope: _objects_pb2.ObjectScope
    sees_versions: bool
    events: _containers.RepeatedScalarFieldContainer[str]
    prefix: str
    suffix: str
    after: int
    skip: int
    def __init__(self, bucket: _Optional[int] = ..., name: _Optional[str] = ..., region: _Optional[str] = ..., scope: _Optional[_Union[_objects_pb2.ObjectScope, _Mapping]] = ..., sees_versions: _Optional[bool] = ..., events: _Optional[_Iterable[str]] = ..., prefix: _Optional[str] = ..., suffix: _Optional[str] = ..., after: _Optional[int] = ..., skip: _Optional[int] = ...) -> None: ...

class ReadEventsReply(_message.Message):
    __slots__ = ("records", "after", "skip")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    SKIP_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedScalarFieldContainer[str]
    after: int
    skip: int
    def __init__(self, records: _Optional[_Iterable[str]] = ..., after: _Optional[int] = ..., skip: _Optional[int] = ...) -> None: ...
