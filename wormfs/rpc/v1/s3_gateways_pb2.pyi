from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class S3Counts(_message.Message):
    __slots__ = ("counts", "by_key")
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    BY_KEY_FIELD_NUMBER: _ClassVar[int]
    counts: _containers.RepeatedCompositeFieldContainer[S3Count]
    by_key: _containers.RepeatedCompositeFieldContainer[S3Count]
    def __init__(self, counts: _Optional[_Iterable[_Union[S3Count, _Mapping]]] = ..., by_key: _Optional[_Iterable[_Union[S3Count, _Mapping]]] = ...) -> None: ...

class S3Count(_message.Message):
    __slots__ = ("operation", "status", "buckets", "total_s", "received_bytes", "sent_bytes", "key", "bucket", "failures", "to_cluster_bytes", "from_cluster_bytes")
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    BUCKETS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_S_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_BYTES_FIELD_NUMBER: _ClassVar[int]
    SENT_BYTES_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    TO_CLUSTER_BYTES_FIELD_NUMBER: _ClassVar[int]
    FROM_CLUSTER_BYTES_FIELD_NUMBER: _ClassVar[int]
    operation: str
    status: int
    buckets: _containers.RepeatedScalarFieldContainer[int]
    total_s: float
    received_bytes: int
    sent_bytes: int
    key: str
    bucket: str
    failures: int
    to_cluster_bytes: int
    from_cluster_bytes: int
    def __init__(self, operation: _Optional[str] = ..., status: _Optional[int] = ..., buckets: _Optional[_Iterable[int]] = ..., total_s: _Optional[float] = ..., received_bytes: _Optional[int] = ..., sent_bytes: _Optional[int] = ..., key: _Optional[str] = ..., bucket: _Optional[str] = ..., failures: _Optional[int] = ..., to_cluster_bytes: _Optional[int] = ..., from_cluster_bytes: _Optional[int] = ...) -> None: ...

class S3Refusal(_message.Message):
    __slots__ = ("name", "address", "what", "reason")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    WHAT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    name: str
    address: str
    what: str
    reason: str
    def __init__(self, name: _Optional[str] = ..., address: _Optional[str] = ..., what: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class S3Gateway(_message.Message):
    __slots__ = ("node", "endpoint", "region", "process_count", "problem", "remedy", "has_started")
    NODE_FIELD_NUMBER: _ClassVar[int]
    ENDPOINT_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    PROCESS_COUNT_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    REMEDY_FIELD_NUMBER: _ClassVar[int]
    HAS_STARTED_FIELD_NUMBER: _ClassVar[int]
    node: str
    endpoint: str
    region: str
    process_count: int
    problem: str
    remedy: str
    has_started: bool
    def __init__(self, node: _Optional[str] = ..., endpoint: _Optional[str] = ..., region: _Optional[str] = ..., process_count: _Optional[int] = ..., problem: _Optional[str] = ..., remedy: _Optional[str] = ..., has_started: _Optional[bool] = ...) -> None: ...
