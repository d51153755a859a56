from wormfs.rpc.v1 import retention_pb2 as _retention_pb2
from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Snapshot(_message.Message):
    __slots__ = ("number", "name", "period", "taken_ns", "sequence", "lock", "share", "note", "frees_bytes", "counted_ns", "incomplete")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PERIOD_FIELD_NUMBER: _ClassVar[int]
    TAKEN_NS_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    FREES_BYTES_FIELD_NUMBER: _ClassVar[int]
    COUNTED_NS_FIELD_NUMBER: _ClassVar[int]
    INCOMPLETE_FIELD_NUMBER: _ClassVar[int]
    number: int
    name: str
    period: str
    taken_ns: int
    sequence: int
    lock: _retention_pb2.RetentionLock
    share: str
    note: str
    frees_bytes: int
    counted_ns: int
    incomplete: bool
    def __init__(self, number: _Optional[int] = ..., name: _Optional[str] = ..., period: _Optional[str] = ..., taken_ns: _Optional[int] = ..., sequence: _Optional[int] = ..., lock: _Optional[_Union[_retention_pb2.RetentionLock, _Mapping]] = ..., share: _Optional[str] = ..., note: _Optional[str] = ..., frees_bytes: _Optional[int] = ..., counted_ns: _Optional[int] = ..., incomplete: _Optional[bool] = ...) -> None: ...

class CreateSnapshotRequest(_message.Message):
    __slots__ = ("name", "lock", "confirmed", "share", "note", "beyond_limit")
    NAME_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    BEYOND_LIMIT_FIELD_NUMBER: _ClassVar[int]
    name: str
    lock: _retention_pb2.RetentionLock
    confirmed: bool
    share: str
    note: str
    beyond_limit: bool
    def __init__(self, name: _Optional[str] = ..., lock: _Optional[_Union[_retention_pb2.RetentionLock, _Mapping]] = ..., confirmed: _Optional[bool] = ..., share: _Optional[str] = ..., note: _Optional[str] = ..., beyond_limit: _Optional[bool] = ...) -> None: ...

class ListSnapshotsRequest(_message.Message):
    __slots__ = ("share", "all_shares", "first_share", "prefix", "with_sizes")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    ALL_SHARES_FIELD_NUMBER: _ClassVar[int]
    FIRST_SHARE_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    WITH_SIZES_FIELD_NUMBER: _ClassVar[int]
    share: str
    all_shares: bool
    first_share: int
    prefix: str
    with_sizes: bool
    def __init__(self, share: _Optional[str] = ..., all_shares: _Optional[bool] = ..., first_share: _Optional[int] = ..., prefix: _Optional[str] = ..., with_sizes: _Optional[bool] = ...) -> None: ...

class ListSnapshotsReply(_message.Message):
    __slots__ = ("snapshots", "schedule", "purging", "limit", "next_share", "of_shares")
    SNAPSHOTS_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    PURGING_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    NEXT_SHARE_FIELD_NUMBER: _ClassVar[int]
    OF_SHARES_FIELD_NUMBER: _ClassVar[int]
    snapshots: _containers.RepeatedCompositeFieldContainer[Snapshot]
    schedule: str
    purging: int
    limit: int
    next_share: int
    of_shares: int
    def __init__(self, snapshots: _Optional[_Iterable[_Union[Snapshot, _Mapping]]] = ..., schedule: _Optional[str] = ..., purging: _Optional[int] = ..., limit: _Optional[int] = ..., next_share: _Optional[int] = ..., of_shares: _Optional[int] = ...) -> None: ...

class DeleteSnapshotRequest(_message.Message):
    __slots__ = ("name", "share")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    name: str
    share: str
    def __init__(self, name: _Optional[str] = ..., share: _Optional[str] = ...) -> None: ...

class SetScheduleRequest(_message.Message):
    __slots__ = ("schedule", "share")
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    schedule: str
    share: str
    def __init__(self, schedule: _Optional[str] = ..., share: _Optional[str] = ...) -> None: ...

class SetSnapshotLimitRequest(_message.Message):
    __slots__ = ("share", "limit")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    share: str
    limit: int
    def __init__(self, share: _Optional[str] = ..., limit: _Optional[int] = ...) -> None: ...

class DiffRequest(_message.Message):
    __slots__ = ("old", "new", "path", "details", "may_leave_out_xattrs", "retention", "share", "follow_moves", "for_mirror")
    OLD_FIELD_NUMBER: _ClassVar[int]
    NEW_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    MAY_LEAVE_OUT_XATTRS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    FOLLOW_MOVES_FIELD_NUMBER: _ClassVar[int]
    FOR_MIRROR_FIELD_NUMBER: _ClassVar[int]
    old: str
    new: str
    path: bytes
    details: bool
    may_leave_out_xattrs: bool
    retention: bool
    share: str
    follow_moves: bool
    for_mirror: bool
    def __init__(self, old: _Optional[str] = ..., new: _Optional[str] = ..., path: _Optional[bytes] = ..., details: _Optional[bool] = ..., may_leave_out_xattrs: _Optional[bool] = ..., retention: _Optional[bool] = ..., share: _Optional[str] = ..., follow_moves: _Optional[bool] = ..., for_mirror: _Optional[bool] = ...) -> None: ...

class Xattr(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: bytes
    value: bytes
    def __init__(self, name: _Optional[bytes] = ..., value: _Optional[bytes] = ...) -> None: ...

class PathChange(_message.Message):
    __slots__ = ("path", "old", "new", "target", "xattrs", "xattrs_left_out", "stays", "keeps_xattrs", "leaves", "same_content", "rewritten", "moved", "old_path")
    PATH_FIELD_NUMBER: _ClassVar[int]
    OLD_FIELD_NUMBER: _ClassVar[int]
    NEW_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    XATTRS_FIELD_NUMBER: _ClassVar[int]
    XATTRS_LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    STAYS_FIELD_NUMBER: _ClassVar[int]
    KEEPS_XATTRS_FIELD_NUMBER: _ClassVar[int]
    LEAVES_FIELD_NUMBER: _ClassVar[int]
    SAME_CONTENT_FIELD_NUMBER: _ClassVar[int]
    REWRITTEN_FIELD_NUMBER: _ClassVar[int]
    MOVED_FIELD_NUMBER: _ClassVar[int]
    OLD_PATH_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    old: _types_pb2.Attributes
    new: _types_pb2.Attributes
    target: bytes
    xattrs: _containers.RepeatedCompositeFieldContainer[Xattr]
    xattrs_left_out: bool
    stays: bool
    keeps_xattrs: bool
    leaves: bool
    same_content: bool
    rewritten: bool
    moved: int
    old_path: bytes
    def __init__(self, path: _Optional[bytes] = ..., old: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., new: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., target: _Optional[bytes] = ..., xattrs: _Optional[_Iterable[_Union[Xattr, _Mapping]]] = ..., xattrs_left_out: _Optional[bool] = ..., stays: _Optional[bool] = ..., keeps_xattrs: _Optional[bool] = ..., leaves: _Optional[bool] = ..., same_content: _Optional[bool] = ..., rewritten: _Optional[bool] = ..., moved: _Optional[int] = ..., old_path: _Optional[bytes] = ...) -> None: ...

class DiffReply(_message.Message):
    __slots__ = ("changes", "compared", "end", "retained")
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    COMPARED_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    RETAINED_FIELD_NUMBER: _ClassVar[int]
    changes: _containers.RepeatedCompositeFieldContainer[PathChange]
    compared: int
    end: bool
    retained: _containers.RepeatedCompositeFieldContainer[_retention_pb2.Retained]
    def __init__(self, changes: _Optional[_Iterable[_Union[PathChange, _Mapping]]] = ..., compared: _Optional[int] = ..., end: _Optional[bool] = ..., retained: _Optional[_Iterable[_Union[_retention_pb2.Retained, _Mapping]]] = ...) -> None: ...

class DiffFileRequest(_message.Message):
    __slots__ = ("old_inode", "new_inode", "offset_bytes")
    OLD_INODE_FIELD_NUMBER: _ClassVar[int]
    NEW_INODE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    old_inode: int
    new_inode: int
    offset_bytes: int
    def __init__(self, old_inode: _Optional[int] = ..., new_inode: _Optional[int] = ..., offset_bytes: _Optional[int] = ...) -> None: ...

class ByteRange(_message.Message):
    __slots__ = ("offset_bytes", "length_bytes", "is_written")
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    IS_WRITTEN_FIELD_NUMBER: _ClassVar[int]
    offset_bytes: int
    length_bytes: int
    is_written: bool
    def __init__(self, offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ..., is_written: _Optional[bool] = ...) -> None: ...

class DiffFileReply(_message.Message):
    __slots__ = ("ranges", "next_bytes")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_BYTES_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[ByteRange]
    next_bytes: int
    def __init__(self, ranges: _Optional[_Iterable[_Union[ByteRange, _Mapping]]] = ..., next_bytes: _Optional[int] = ...) -> None: ...

class RestoreRequest(_message.Message):
    __slots__ = ("name", "path", "share")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    name: str
    path: bytes
    share: str
    def __init__(self, name: _Optional[str] = ..., path: _Optional[bytes] = ..., share: _Optional[str] = ...) -> None: ...

class CloneRequest(_message.Message):
    __slots__ = ("source", "target")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    source: bytes
    target: bytes
    def __init__(self, source: _Optional[bytes] = ..., target: _Optional[bytes] = ...) -> None: ...

class CopyProgress(_message.Message):
    __slots__ = ("compared", "changed", "problems", "before", "end", "warnings")
    COMPARED_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    compared: int
    changed: int
    problems: _containers.RepeatedScalarFieldContainer[str]
    before: str
    end: bool
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, compared: _Optional[int] = ..., changed: _Optional[int] = ..., problems: _Optional[_Iterable[str]] = ..., before: _Optional[str] = ..., end: _Optional[bool] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class CloneStepRequest(_message.Message):
    __slots__ = ("caller", "source", "parent", "name", "replace", "inode", "first_index", "xattrs_after")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    XATTRS_AFTER_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    source: int
    parent: int
    name: bytes
    replace: bool
    inode: int
    first_index: int
    xattrs_after: bytes
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., source: _Optional[int] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., replace: _Optional[bool] = ..., inode: _Optional[int] = ..., first_index: _Optional[int] = ..., xattrs_after: _Optional[bytes] = ...) -> None: ...

class CloneStepReply(_message.Message):
    __slots__ = ("inode", "next_index", "xattrs_after")
    INODE_FIELD_NUMBER: _ClassVar[int]
    NEXT_INDEX_FIELD_NUMBER: _ClassVar[int]
    XATTRS_AFTER_FIELD_NUMBER: _ClassVar[int]
    inode: int
    next_index: int
    xattrs_after: bytes
    def __init__(self, inode: _Optional[int] = ..., next_index: _Optional[int] = ..., xattrs_after: _Optional[bytes] = ...) -> None: ...
