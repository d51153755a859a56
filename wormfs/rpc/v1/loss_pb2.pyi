from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class LossRequest(_message.Message):
    __slots__ = ("disks",)
    DISKS_FIELD_NUMBER: _ClassVar[int]
    disks: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, disks: _Optional[_Iterable[int]] = ...) -> None: ...

class LossCounts(_message.Message):
    __slots__ = ("disks", "lost_stripes", "accepted_stripes", "cluster_name")
    DISKS_FIELD_NUMBER: _ClassVar[int]
    LOST_STRIPES_FIELD_NUMBER: _ClassVar[int]
    ACCEPTED_STRIPES_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_NAME_FIELD_NUMBER: _ClassVar[int]
    disks: _containers.RepeatedCompositeFieldContainer[LostDisk]
    lost_stripes: int
    accepted_stripes: int
    cluster_name: str
    def __init__(self, disks: _Optional[_Iterable[_Union[LostDisk, _Mapping]]] = ..., lost_stripes: _Optional[int] = ..., accepted_stripes: _Optional[int] = ..., cluster_name: _Optional[str] = ...) -> None: ...

class LostDisk(_message.Message):
    __slots__ = ("number", "node", "path")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    number: int
    node: str
    path: str
    def __init__(self, number: _Optional[int] = ..., node: _Optional[str] = ..., path: _Optional[str] = ...) -> None: ...

class ListLostFilesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LostFilesReply(_message.Message):
    __slots__ = ("files", "end")
    FILES_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    files: _containers.RepeatedCompositeFieldContainer[LostFile]
    end: bool
    def __init__(self, files: _Optional[_Iterable[_Union[LostFile, _Mapping]]] = ..., end: _Optional[bool] = ...) -> None: ...

class LostFile(_message.Message):
    __slots__ = ("path", "inode", "is_current", "snapshots", "size_bytes", "lost_bytes", "ranges", "is_accepted", "is_retained", "is_in_trash")
    PATH_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    IS_CURRENT_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOTS_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    LOST_BYTES_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    IS_ACCEPTED_FIELD_NUMBER: _ClassVar[int]
    IS_RETAINED_FIELD_NUMBER: _ClassVar[int]
    IS_IN_TRASH_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    inode: int
    is_current: bool
    snapshots: _containers.RepeatedScalarFieldContainer[str]
    size_bytes: int
    lost_bytes: int
    ranges: _containers.RepeatedCompositeFieldContainer[LostRange]
    is_accepted: bool
    is_retained: bool
    is_in_trash: bool
    def __init__(self, path: _Optional[bytes] = ..., inode: _Optional[int] = ..., is_current: _Optional[bool] = ..., snapshots: _Optional[_Iterable[str]] = ..., size_bytes: _Optional[int] = ..., lost_bytes: _Optional[int] = ..., ranges: _Optional[_Iterable[_Union[LostRange, _Mapping]]] = ..., is_accepted: _Optional[bool] = ..., is_retained: _Optional[bool] = ..., is_in_trash: _Optional[bool] = ...) -> None: ...

class LostRange(_message.Message):
    __slots__ = ("offset_bytes", "length_bytes")
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    offset_bytes: int
    length_bytes: int
    def __init__(self, offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ...) -> None: ...
