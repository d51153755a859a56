from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ResolveRequest(_message.Message):
    __slots__ = ("path",)
    PATH_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    def __init__(self, path: _Optional[bytes] = ...) -> None: ...

class LookupRequest(_message.Message):
    __slots__ = ("caller", "parent", "name", "with_content")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    WITH_CONTENT_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    parent: int
    name: bytes
    with_content: bool
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., with_content: _Optional[bool] = ...) -> None: ...

class GetAttrRequest(_message.Message):
    __slots__ = ("caller", "inode")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ...) -> None: ...

class AttrReply(_message.Message):
    __slots__ = ("attributes", "sequence", "synced", "page", "parent")
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    SYNCED_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    attributes: _types_pb2.Attributes
    sequence: int
    synced: bool
    page: ReadDirReply
    parent: _types_pb2.Attributes
    def __init__(self, attributes: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., sequence: _Optional[int] = ..., synced: _Optional[bool] = ..., page: _Optional[_Union[ReadDirReply, _Mapping]] = ..., parent: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ...) -> None: ...

class SetAttrRequest(_message.Message):
    __slots__ = ("caller", "inode", "mode", "uid", "gid", "size_bytes", "atime_ns", "mtime_ns", "ctime_ns", "flags", "touch", "access_acl", "default_acl", "capability")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ATIME_NS_FIELD_NUMBER: _ClassVar[int]
    MTIME_NS_FIELD_NUMBER: _ClassVar[int]
    CTIME_NS_FIELD_NUMBER: _ClassVar[int]
    FLAGS_FIELD_NUMBER: _ClassVar[int]
    TOUCH_FIELD_NUMBER: _ClassVar[int]
    ACCESS_ACL_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_ACL_FIELD_NUMBER: _ClassVar[int]
    CAPABILITY_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    mode: int
    uid: int
    gid: int
    size_bytes: int
    atime_ns: int
    mtime_ns: int
    ctime_ns: int
    flags: int
    touch: bool
    access_acl: bytes
    default_acl: bytes
    capability: bytes
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., size_bytes: _Optional[int] = ..., atime_ns: _Optional[int] = ..., mtime_ns: _Optional[int] = ..., ctime_ns: _Optional[int] = ..., flags: _Optional[int] = ..., touch: _Optional[bool] = ..., access_acl: _Optional[bytes] = ..., default_acl: _Optional[bytes] = ..., capability: _Optional[bytes] = ...) -> None: ...

class MakeNodeRequest(_message.Message):
    __slots__ = ("caller", "parent", "name", "mode", "uid", "gid", "rdev", "target", "exclusive", "open", "unnamed", "masked_bits", "cold")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    RDEV_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    OPEN_FIELD_NUMBER: _ClassVar[int]
    UNNAMED_FIELD_NUMBER: _ClassVar[int]
    MASKED_BITS_FIELD_NUMBER: _ClassVar[int]
    COLD_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    parent: int
    name: bytes
    mode: int
    uid: int
    gid: int
    rdev: int
    target: bytes
    exclusive: bool
    open: bool
    unnamed: bool
    masked_bits: int
    cold: bool
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., rdev: _Optional[int] = ..., target: _Optional[bytes] = ..., exclusive: _Optional[bool] = ..., open: _Optional[bool] = ..., unnamed: _Optional[bool] = ..., masked_bits: _Optional[int] = ..., cold: _Optional[bool] = ...) -> None: ...

class CreateRequest(_message.Message):
    __slots__ = ("parent", "name", "mode", "uid", "gid", "flags", "masked_bits")
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    FLAGS_FIELD_NUMBER: _ClassVar[int]
    MASKED_BITS_FIELD_NUMBER: _ClassVar[int]
    parent: int
    name: bytes
    mode: int
    uid: int
    gid: int
    flags: int
    masked_bits: int
    def __init__(self, parent: _Optional[int] = ..., name: _Optional[bytes] = ..., mode: _Optional[int] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., flags: _Optional[int] = ..., masked_bits: _Optional[int] = ...) -> None: ...

class OpenRequest(_message.Message):
    __slots__ = ("inode", "flags")
    INODE_FIELD_NUMBER: _ClassVar[int]
    FLAGS_FIELD_NUMBER: _ClassVar[int]
    inode: int
    flags: int
    def __init__(self, inode: _Optional[int] = ..., flags: _Optional[int] = ...) -> None: ...

class OpenReply(_message.Message):
    __slots__ = ("attributes", "handle")
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    attributes: _types_pb2.Attributes
    handle: int
    def __init__(self, attributes: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., handle: _Optional[int] = ...) -> None: ...

class ReleaseRequest(_message.Message):
    __slots__ = ("handle",)
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    handle: int
    def __init__(self, handle: _Optional[int] = ...) -> None: ...

class ReadRequest(_message.Message):
    __slots__ = ("handle", "offset_bytes", "length_bytes")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    handle: int
    offset_bytes: int
    length_bytes: int
    def __init__(self, handle: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ...) -> None: ...

class ReadReply(_message.Message):
    __slots__ = ("data",)
    DATA_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    def __init__(self, data: _Optional[bytes] = ...) -> None: ...

class WriteRequest(_message.Message):
    __slots__ = ("handle", "offset_bytes", "data")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    handle: int
    offset_bytes: int
    data: bytes
    def __init__(self, handle: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., data: _Optional[bytes] = ...) -> None: ...

class WriteReply(_message.Message):
    __slots__ = ("written_bytes",)
    WRITTEN_BYTES_FIELD_NUMBER: _ClassVar[int]
    written_bytes: int
    def __init__(self, written_bytes: _Optional[int] = ...) -> None: ...

class AllocateRequest(_message.Message):
    __slots__ = ("handle", "mode", "offset_bytes", "length_bytes")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    handle: int
    mode: int
    offset_bytes: int
    length_bytes: int
    def __init__(self, handle: _Optional[int] = ..., mode: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ...) -> None: ...

class SeekRequest(_message.Message):
    __slots__ = ("handle", "offset_bytes", "hole")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    HOLE_FIELD_NUMBER: _ClassVar[int]
    handle: int
    offset_bytes: int
    hole: bool
    def __init__(self, handle: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., hole: _Optional[bool] = ...) -> None: ...

class SeekReply(_message.Message):
    __slots__ = ("offset_bytes",)
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    offset_bytes: int
    def __init__(self, offset_bytes: _Optional[int] = ...) -> None: ...

class CopyRangeRequest(_message.Message):
    __slots__ = ("source", "source_offset_bytes", "target", "target_offset_bytes", "length_bytes")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    TARGET_OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    source: int
    source_offset_bytes: int
    target: int
    target_offset_bytes: int
    length_bytes: int
    def __init__(self, source: _Optional[int] = ..., source_offset_bytes: _Optional[int] = ..., target: _Optional[int] = ..., target_offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ...) -> None: ...

class CopyRangeReply(_message.Message):
    __slots__ = ("copied_bytes",)
    COPIED_BYTES_FIELD_NUMBER: _ClassVar[int]
    copied_bytes: int
    def __init__(self, copied_bytes: _Optional[int] = ...) -> None: ...

class FlushRequest(_message.Message):
    __slots__ = ("handle",)
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    handle: int
    def __init__(self, handle: _Optional[int] = ...) -> None: ...

class FsyncRequest(_message.Message):
    __slots__ = ("handle", "data_only")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    DATA_ONLY_FIELD_NUMBER: _ClassVar[int]
    handle: int
    data_only: bool
    def __init__(self, handle: _Optional[int] = ..., data_only: _Optional[bool] = ...) -> None: ...

class ReadDirRequest(_message.Message):
    __slots__ = ("caller", "inode", "after", "limit", "want_attributes", "content_bytes", "ahead")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    WANT_ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    CONTENT_BYTES_FIELD_NUMBER: _ClassVar[int]
    AHEAD_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    after: bytes
    limit: int
    want_attributes: bool
    content_bytes: int
    ahead: bool
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., after: _Optional[bytes] = ..., limit: _Optional[int] = ..., want_attributes: _Optional[bool] = ..., content_bytes: _Optional[int] = ..., ahead: _Optional[bool] = ...) -> None: ...

class DirEntry(_message.Message):
    __slots__ = ("name", "inode", "mode", "attributes", "has_content", "stripes", "extents", "patches", "lacks_xattrs")
    NAME_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    HAS_CONTENT_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    EXTENTS_FIELD_NUMBER: _ClassVar[int]
    PATCHES_FIELD_NUMBER: _ClassVar[int]
    LACKS_XATTRS_FIELD_NUMBER: _ClassVar[int]
    name: bytes
    inode: int
    mode: int
    attributes: _types_pb2.Attributes
    has_content: bool
    stripes: _containers.RepeatedCompositeFieldContainer[_types_pb2.Stripe]
    extents: _containers.RepeatedCompositeFieldContainer[_types_pb2.Extent]
    patches: bytes
    lacks_xattrs: bool
    def __init__(self, name: _Optional[bytes] = ..., inode: _Optional[int] = ..., mode: _Optional[int] = ..., attributes: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., has_content: _Optional[bool] = ..., stripes: _Optional[_Iterable[_Union[_types_pb2.Stripe, _Mapping]]] = ..., extents: _Optional[_Iterable[_Union[_types_pb2.Extent, _Mapping]]] = ..., patches: _Optional[bytes] = ..., lacks_xattrs: _Optional[bool] = ...) -> None: ...

class ReadDirReply(_message.Message):
    __slots__ = ("entries", "end")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[DirEntry]
    end: bool
    def __init__(self, entries: _Optional[_Iterable[_Union[DirEntry, _Mapping]]] = ..., end: _Optional[bool] = ...) -> None: ...

class ReadLinkRequest(_message.Message):
    __slots__ = ("caller", "inode")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ...) -> None: ...

class ReadLinkReply(_message.Message):
    __slots__ = ("target",)
    TARGET_FIELD_NUMBER: _ClassVar[int]
    target: bytes
    def __init__(self, target: _Optional[bytes] = ...) -> None: ...

class LinkRequest(_message.Message):
    __slots__ = ("caller", "inode", "parent", "name")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    parent: int
    name: bytes
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ...) -> None: ...

class RenameRequest(_message.Message):
    __slots__ = ("caller", "parent", "name", "new_parent", "new_name", "flags", "condition")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    NEW_PARENT_FIELD_NUMBER: _ClassVar[int]
    NEW_NAME_FIELD_NUMBER: _ClassVar[int]
    FLAGS_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    parent: int
    name: bytes
    new_parent: int
    new_name: bytes
    flags: int
    condition: EntryCondition
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., new_parent: _Optional[int] = ..., new_name: _Optional[bytes] = ..., flags: _Optional[int] = ..., condition: _Optional[_Union[EntryCondition, _Mapping]] = ...) -> None: ...

class PublishRequest(_message.Message):
    __slots__ = ("handle", "parent", "name", "exclusive", "condition", "preserve")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    PRESERVE_FIELD_NUMBER: _ClassVar[int]
    handle: int
    parent: int
    name: bytes
    exclusive: bool
    condition: EntryCondition
    preserve: bool
    def __init__(self, handle: _Optional[int] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., exclusive: _Optional[bool] = ..., condition: _Optional[_Union[EntryCondition, _Mapping]] = ..., preserve: _Optional[bool] = ...) -> None: ...

class EntryVersion(_message.Message):
    __slots__ = ("inode", "ctime_ns", "size_bytes")
    INODE_FIELD_NUMBER: _ClassVar[int]
    CTIME_NS_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    inode: int
    ctime_ns: int
    size_bytes: int
    def __init__(self, inode: _Optional[int] = ..., ctime_ns: _Optional[int] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class EntryVersions(_message.Message):
    __slots__ = ("listed", "every")
    LISTED_FIELD_NUMBER: _ClassVar[int]
    EVERY_FIELD_NUMBER: _ClassVar[int]
    listed: _containers.RepeatedCompositeFieldContainer[EntryVersion]
    every: bool
    def __init__(self, listed: _Optional[_Iterable[_Union[EntryVersion, _Mapping]]] = ..., every: _Optional[bool] = ...) -> None: ...

class EntryCondition(_message.Message):
    __slots__ = ("match", "none_match")
    MATCH_FIELD_NUMBER: _ClassVar[int]
    NONE_MATCH_FIELD_NUMBER: _ClassVar[int]
    match: EntryVersions
    none_match: EntryVersions
    def __init__(self, match: _Optional[_Union[EntryVersions, _Mapping]] = ..., none_match: _Optional[_Union[EntryVersions, _Mapping]] = ...) -> None: ...

class UnlinkRequest(_message.Message):
    __slots__ = ("caller", "parent", "name", "condition")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    parent: int
    name: bytes
    condition: EntryCondition
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., condition: _Optional[_Union[EntryCondition, _Mapping]] = ...) -> None: ...

class RemoveDirRequest(_message.Message):
    __slots__ = ("caller", "parent", "name", "condition")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    parent: int
    name: bytes
    condition: EntryCondition
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., parent: _Optional[int] = ..., name: _Optional[bytes] = ..., condition: _Optional[_Union[EntryCondition, _Mapping]] = ...) -> None: ...

class SetXattrRequest(_message.Message):
    __slots__ = ("caller", "inode", "name", "value", "flags", "beyond_limits")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    FLAGS_FIELD_NUMBER: _ClassVar[int]
    BEYOND_LIMITS_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    name: bytes
    value: bytes
    flags: int
    beyond_limits: bool
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., name: _Optional[bytes] = ..., value: _Optional[bytes] = ..., flags: _Optional[int] = ..., beyond_limits: _Optional[bool] = ...) -> None: ...

class GetXattrRequest(_message.Message):
    __slots__ = ("caller", "inode", "name")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    name: bytes
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., name: _Optional[bytes] = ...) -> None: ...

class GetXattrReply(_message.Message):
    __slots__ = ("value",)
    VALUE_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    def __init__(self, value: _Optional[bytes] = ...) -> None: ...

class ListXattrsRequest(_message.Message):
    __slots__ = ("caller", "inode")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ...) -> None: ...

class ListXattrsReply(_message.Message):
    __slots__ = ("names",)
    NAMES_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, names: _Optional[_Iterable[bytes]] = ...) -> None: ...

class RemoveXattrRequest(_message.Message):
    __slots__ = ("caller", "inode", "name")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    name: bytes
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., name: _Optional[bytes] = ...) -> None: ...

class StatFsRequest(_message.Message):
    __slots__ = ("inode", "without_quotas", "wanted_bytes")
    INODE_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_QUOTAS_FIELD_NUMBER: _ClassVar[int]
    WANTED_BYTES_FIELD_NUMBER: _ClassVar[int]
    inode: int
    without_quotas: bool
    wanted_bytes: int
    def __init__(self, inode: _Optional[int] = ..., without_quotas: _Optional[bool] = ..., wanted_bytes: _Optional[int] = ...) -> None: ...

class StatFsReply(_message.Message):
    __slots__ = ("total_bytes", "free_bytes", "inode_count", "free_inodes", "room_bytes", "is_freeing")
    TOTAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    INODE_COUNT_FIELD_NUMBER: _ClassVar[int]
    FREE_INODES_FIELD_NUMBER: _ClassVar[int]
    ROOM_BYTES_FIELD_NUMBER: _ClassVar[int]
    IS_FREEING_FIELD_NUMBER: _ClassVar[int]
    total_bytes: int
    free_bytes: int
    inode_count: int
    free_inodes: int
    room_bytes: int
    is_freeing: bool
    def __init__(self, total_bytes: _Optional[int] = ..., free_bytes: _Optional[int] = ..., inode_count: _Optional[int] = ..., free_inodes: _Optional[int] = ..., room_bytes: _Optional[int] = ..., is_freeing: _Optional[bool] = ...) -> None: ...

class ReadChangesRequest(_message.Message):
    __slots__ = ("session_id", "inode", "cursor", "path", "root")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    ROOT_FIELD_NUMBER: _ClassVar[int]
    session_id: int
    inode: int
    cursor: str
    path: bytes
    root: int
    def __init__(self, session_id: _Optional[int] = ..., inode: _Optional[int] = ..., cursor: _Optional[str] = ..., path: _Optional[bytes] = ..., root: _Optional[int] = ...) -> None: ...

class ReadChangesReply(_message.Message):
    __slots__ = ("changes", "cursor", "is_current")
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    IS_CURRENT_FIELD_NUMBER: _ClassVar[int]
    changes: _containers.RepeatedCompositeFieldContainer[Change]
    cursor: str
    is_current: bool
    def __init__(self, changes: _Optional[_Iterable[_Union[Change, _Mapping]]] = ..., cursor: _Optional[str] = ..., is_current: _Optional[bool] = ...) -> None: ...

class Change(_message.Message):
    __slots__ = ("kind", "at", "old", "inode", "time_ns", "cursor")
    KIND_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    OLD_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    TIME_NS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    kind: str
    at: ChangedPath
    old: ChangedPath
    inode: int
    time_ns: int
    cursor: str
    def __init__(self, kind: _Optional[str] = ..., at: _Optional[_Union[ChangedPath, _Mapping]] = ..., old: _Optional[_Union[ChangedPath, _Mapping]] = ..., inode: _Optional[int] = ..., time_ns: _Optional[int] = ..., cursor: _Optional[str] = ...) -> None: ...

class ChangedPath(_message.Message):
    __slots__ = ("path", "directories")
    PATH_FIELD_NUMBER: _ClassVar[int]
    DIRECTORIES_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    directories: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, path: _Optional[bytes] = ..., directories: _Optional[_Iterable[int]] = ...) -> None: ...
