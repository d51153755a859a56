from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SetSettingsRequest(_message.Message):
    __slots__ = ("path", "compression", "dedup")
    PATH_FIELD_NUMBER: _ClassVar[int]
    COMPRESSION_FIELD_NUMBER: _ClassVar[int]
    DEDUP_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    compression: str
    dedup: str
    def __init__(self, path: _Optional[bytes] = ..., compression: _Optional[str] = ..., dedup: _Optional[str] = ...) -> None: ...

class PlaceSettings(_message.Message):
    __slots__ = ("path", "compression", "dedup", "compression_from", "dedup_from")
    PATH_FIELD_NUMBER: _ClassVar[int]
    COMPRESSION_FIELD_NUMBER: _ClassVar[int]
    DEDUP_FIELD_NUMBER: _ClassVar[int]
    COMPRESSION_FROM_FIELD_NUMBER: _ClassVar[int]
    DEDUP_FROM_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    compression: str
    dedup: str
    compression_from: bytes
    dedup_from: bytes
    def __init__(self, path: _Optional[bytes] = ..., compression: _Optional[str] = ..., dedup: _Optional[str] = ..., compression_from: _Optional[bytes] = ..., dedup_from: _Optional[bytes] = ...) -> None: ...

class ListSettingsRequest(_message.Message):
    __slots__ = ("path",)
    PATH_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    def __init__(self, path: _Optional[bytes] = ...) -> None: ...

class ListSettingsReply(_message.Message):
    __slots__ = ("places",)
    PLACES_FIELD_NUMBER: _ClassVar[int]
    places: _containers.RepeatedCompositeFieldContainer[PlaceSettings]
    def __init__(self, places: _Optional[_Iterable[_Union[PlaceSettings, _Mapping]]] = ...) -> None: ...
