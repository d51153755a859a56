from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TrashEntry(_message.Message):
    __slots__ = ("id", "path", "deleted_ns", "replaced", "mode", "uid", "gid", "size_bytes")
    ID_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    DELETED_NS_FIELD_NUMBER: _ClassVar[int]
    REPLACED_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    id: int
    path: bytes
    deleted_ns: int
    replaced: bool
    mode: int
    uid: int
    gid: int
    size_bytes: int
    def __init__(self, id: _Optional[int] = ..., path: _Optional[bytes] = ..., deleted_ns: _Optional[int] = ..., replaced: _Optional[bool] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class ListTrashRequest(_message.Message):
    __slots__ = ("path", "share", "limit", "exact")
    PATH_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    EXACT_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    share: str
    limit: int
    exact: bool
    def __init__(self, path: _Optional[bytes] = ..., share: _Optional[str] = ..., limit: _Optional[int] = ..., exact: _Optional[bool] = ...) -> None: ...

class ListTrashReply(_message.Message):
    __slots__ = ("entries", "complete")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    COMPLETE_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[TrashEntry]
    complete: bool
    def __init__(self, entries: _Optional[_Iterable[_Union[TrashEntry, _Mapping]]] = ..., complete: _Optional[bool] = ...) -> None: ...

class UndeleteRequest(_message.Message):
    __slots__ = ("path", "id", "share", "to", "since_s")
    PATH_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    SINCE_S_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    id: int
    share: str
    to: bytes
    since_s: int
    def __init__(self, path: _Optional[bytes] = ..., id: _Optional[int] = ..., share: _Optional[str] = ..., to: _Optional[bytes] = ..., since_s: _Optional[int] = ...) -> None: ...

class UndeleteProgress(_message.Message):
    __slots__ = ("path", "since_ns", "restored", "left", "problems", "partial", "end")
    PATH_FIELD_NUMBER: _ClassVar[int]
    SINCE_NS_FIELD_NUMBER: _ClassVar[int]
    RESTORED_FIELD_NUMBER: _ClassVar[int]
    LEFT_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    PARTIAL_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    since_ns: int
    restored: int
    left: int
    problems: _containers.RepeatedScalarFieldContainer[str]
    partial: bool
    end: bool
    def __init__(self, path: _Optional[bytes] = ..., since_ns: _Optional[int] = ..., restored: _Optional[int] = ..., left: _Optional[int] = ..., problems: _Optional[_Iterable[str]] = ..., partial: _Optional[bool] = ..., end: _Optional[bool] = ...) -> None: ...

class GetTrashStatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ShareTrash(_message.Message):
    __slots__ = ("share", "keep_s", "own", "entries", "size_bytes", "oldest_ns")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    KEEP_S_FIELD_NUMBER: _ClassVar[int]
    OWN_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    OLDEST_NS_FIELD_NUMBER: _ClassVar[int]
    share: str
    keep_s: int
    own: bool
    entries: int
    size_bytes: int
    oldest_ns: int
    def __init__(self, share: _Optional[str] = ..., keep_s: _Optional[int] = ..., own: _Optional[bool] = ..., entries: _Optional[int] = ..., size_bytes: _Optional[int] = ..., oldest_ns: _Optional[int] = ...) -> None: ...

class TrashStatus(_message.Message):
    __slots__ = ("keep_s", "shares", "shortage")
    KEEP_S_FIELD_NUMBER: _ClassVar[int]
    SHARES_FIELD_NUMBER: _ClassVar[int]
    SHORTAGE_FIELD_NUMBER: _ClassVar[int]
    keep_s: int
    shares: _containers.RepeatedCompositeFieldContainer[ShareTrash]
    shortage: str
    def __init__(self, keep_s: _Optional[int] = ..., shares: _Optional[_Iterable[_Union[ShareTrash, _Mapping]]] = ..., shortage: _Optional[str] = ...) -> None: ...

class SetTrashRequest(_message.Message):
    __slots__ = ("share", "keep_s", "confirmed")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    KEEP_S_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    share: str
    keep_s: int
    confirmed: bool
    def __init__(self, share: _Optional[str] = ..., keep_s: _Optional[int] = ..., confirmed: _Optional[bool] = ...) -> None: ...

class EmptyTrashRequest(_message.Message):
    __slots__ = ("path", "share")
    PATH_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    share: str
    def __init__(self, path: _Optional[bytes] = ..., share: _Optional[str] = ...) -> None: ...

class EmptyTrashProgress(_message.Message):
    __slots__ = ("removed", "end")
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    removed: int
    end: bool
    def __init__(self, removed: _Optional[int] = ..., end: _Optional[bool] = ...) -> None: ...

class UndeleteStepRequest(_message.Message):
    __slots__ = ("caller", "number", "parent", "name", "inode", "since_ns", "mtime_ns", "uid", "groups", "bound_share", "owner")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    SINCE_NS_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    BOUND_SHARE_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    number: int
    parent: int
    name: bytes
    inode: int
    since_ns: int
    mtime_ns: int
    uid: int
    groups: _containers.RepeatedScalarFieldContainer[int]
    bound_share: int
    owner: int
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., number: _Optional[int] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., inode: _Optional[int] = ..., since_ns: _Optional[int] = ..., mtime_ns: _Optional[int] = ..., uid: _Optional[int] = ..., groups: _Optional[_Iterable[int]] = ..., bound_share: _Optional[int] = ..., owner: _Optional[int] = ...) -> None: ...

class UndeleteStepReply(_message.Message):
    __slots__ = ("inode",)
    INODE_FIELD_NUMBER: _ClassVar[int]
    inode: int
    def __init__(self, inode: _Optional[int] = ...) -> None: ...

class TrashSet(_message.Message):
    __slots__ = ("share", "keep_s", "inherits")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    KEEP_S_FIELD_NUMBER: _ClassVar[int]
    INHERITS_FIELD_NUMBER: _ClassVar[int]
    share: int
    keep_s: int
    inherits: bool
    def __init__(self, share: _Optional[int] = ..., keep_s: _Optional[int] = ..., inherits: _Optional[bool] = ...) -> None: ...

class TrashDropped(_message.Message):
    __slots__ = ("numbers", "is_asked")
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    IS_ASKED_FIELD_NUMBER: _ClassVar[int]
    numbers: _containers.RepeatedScalarFieldContainer[int]
    is_asked: bool
    def __init__(self, numbers: _Optional[_Iterable[int]] = ..., is_asked: _Optional[bool] = ...) -> None: ...

class TrashRestoreBegun(_message.Message):
    __slots__ = ("number", "inode", "since_ns", "mtime_ns")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    SINCE_NS_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    number: int
    inode: int
    since_ns: int
    mtime_ns: int
    def __init__(self, number: _Optional[int] = ..., inode: _Optional[int] = ..., since_ns: _Optional[int] = ..., mtime_ns: _Optional[int] = ...) -> None: ...

class TrashMoved(_message.Message):
    __slots__ = ("numbers", "directory", "since_ns")
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    SINCE_NS_FIELD_NUMBER: _ClassVar[int]
    numbers: _containers.RepeatedScalarFieldContainer[int]
    directory: int
    since_ns: int
    def __init__(self, numbers: _Optional[_Iterable[int]] = ..., directory: _Optional[int] = ..., since_ns: _Optional[int] = ...) -> None: ...

class TrashRestored(_message.Message):
    __slots__ = ("number",)
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    number: int
    def __init__(self, number: _Optional[int] = ...) -> None: ...
