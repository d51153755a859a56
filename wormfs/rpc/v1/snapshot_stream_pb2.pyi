from wormfs.rpc.v1 import retention_pb2 as _retention_pb2
from wormfs.rpc.v1 import snapshots_pb2 as _snapshots_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class StreamPlace(_message.Message):
    __slots__ = ("change", "offset_bytes")
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    change: int
    offset_bytes: int
    def __init__(self, change: _Optional[int] = ..., offset_bytes: _Optional[int] = ...) -> None: ...

class StreamHead(_message.Message):
    __slots__ = ("cluster_id", "snapshot", "since", "path", "start", "has_retention", "has_compliance", "share", "for_mirror")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    HAS_RETENTION_FIELD_NUMBER: _ClassVar[int]
    HAS_COMPLIANCE_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    FOR_MIRROR_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    snapshot: _snapshots_pb2.Snapshot
    since: _snapshots_pb2.Snapshot
    path: bytes
    start: StreamPlace
    has_retention: bool
    has_compliance: bool
    share: str
    for_mirror: bool
    def __init__(self, cluster_id: _Optional[str] = ..., snapshot: _Optional[_Union[_snapshots_pb2.Snapshot, _Mapping]] = ..., since: _Optional[_Union[_snapshots_pb2.Snapshot, _Mapping]] = ..., path: _Optional[bytes] = ..., start: _Optional[_Union[StreamPlace, _Mapping]] = ..., has_retention: _Optional[bool] = ..., has_compliance: _Optional[bool] = ..., share: _Optional[str] = ..., for_mirror: _Optional[bool] = ...) -> None: ...

class StreamChange(_message.Message):
    __slots__ = ("change", "base", "link", "in_place")
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    BASE_FIELD_NUMBER: _ClassVar[int]
    LINK_FIELD_NUMBER: _ClassVar[int]
    IN_PLACE_FIELD_NUMBER: _ClassVar[int]
    change: _snapshots_pb2.PathChange
    base: bytes
    link: bytes
    in_place: bool
    def __init__(self, change: _Optional[_Union[_snapshots_pb2.PathChange, _Mapping]] = ..., base: _Optional[bytes] = ..., link: _Optional[bytes] = ..., in_place: _Optional[bool] = ...) -> None: ...

class StreamBytes(_message.Message):
    __slots__ = ("path", "offset_bytes", "data", "zero_bytes")
    PATH_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    ZERO_BYTES_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    offset_bytes: int
    data: bytes
    zero_bytes: int
    def __init__(self, path: _Optional[bytes] = ..., offset_bytes: _Optional[int] = ..., data: _Optional[bytes] = ..., zero_bytes: _Optional[int] = ...) -> None: ...

class StreamXattr(_message.Message):
    __slots__ = ("path", "xattr")
    PATH_FIELD_NUMBER: _ClassVar[int]
    XATTR_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    xattr: _snapshots_pb2.Xattr
    def __init__(self, path: _Optional[bytes] = ..., xattr: _Optional[_Union[_snapshots_pb2.Xattr, _Mapping]] = ...) -> None: ...

class StreamRetention(_message.Message):
    __slots__ = ("retained",)
    RETAINED_FIELD_NUMBER: _ClassVar[int]
    retained: _containers.RepeatedCompositeFieldContainer[_retention_pb2.Retained]
    def __init__(self, retained: _Optional[_Iterable[_Union[_retention_pb2.Retained, _Mapping]]] = ...) -> None: ...

class StreamRecord(_message.Message):
    __slots__ = ("after", "head", "begin", "content", "finish", "end", "xattr", "retention")
    AFTER_FIELD_NUMBER: _ClassVar[int]
    HEAD_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    XATTR_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    after: StreamPlace
    head: StreamHead
    begin: StreamChange
    content: StreamBytes
    finish: _snapshots_pb2.PathChange
    end: bool
    xattr: StreamXattr
    retention: StreamRetention
    def __init__(self, after: _Optional[_Union[StreamPlace, _Mapping]] = ..., head: _Optional[_Union[StreamHead, _Mapping]] = ..., begin: _Optional[_Union[StreamChange, _Mapping]] = ..., content: _Optional[_Union[StreamBytes, _Mapping]] = ..., finish: _Optional[_Union[_snapshots_pb2.PathChange, _Mapping]] = ..., end: _Optional[bool] = ..., xattr: _Optional[_Union[StreamXattr, _Mapping]] = ..., retention: _Optional[_Union[StreamRetention, _Mapping]] = ...) -> None: ...
