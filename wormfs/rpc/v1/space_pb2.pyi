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

class Savings(_message.Message):
    __slots__ = ("compression_bytes", "dedup_bytes", "copies_bytes", "packing_bytes", "compressed_from_bytes", "compressed_to_bytes")
    COMPRESSION_BYTES_FIELD_NUMBER: _ClassVar[int]
    DEDUP_BYTES_FIELD_NUMBER: _ClassVar[int]
    COPIES_BYTES_FIELD_NUMBER: _ClassVar[int]
    PACKING_BYTES_FIELD_NUMBER: _ClassVar[int]
    COMPRESSED_FROM_BYTES_FIELD_NUMBER: _ClassVar[int]
    COMPRESSED_TO_BYTES_FIELD_NUMBER: _ClassVar[int]
    compression_bytes: int
    dedup_bytes: int
    copies_bytes: int
    packing_bytes: int
    compressed_from_bytes: int
    compressed_to_bytes: int
    def __init__(self, compression_bytes: _Optional[int] = ..., dedup_bytes: _Optional[int] = ..., copies_bytes: _Optional[int] = ..., packing_bytes: _Optional[int] = ..., compressed_from_bytes: _Optional[int] = ..., compressed_to_bytes: _Optional[int] = ...) -> None: ...

class ClusterSavings(_message.Message):
    __slots__ = ("saved", "snapshots_bytes", "counted_ns")
    SAVED_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOTS_BYTES_FIELD_NUMBER: _ClassVar[int]
    COUNTED_NS_FIELD_NUMBER: _ClassVar[int]
    saved: Savings
    snapshots_bytes: int
    counted_ns: int
    def __init__(self, saved: _Optional[_Union[Savings, _Mapping]] = ..., snapshots_bytes: _Optional[int] = ..., counted_ns: _Optional[int] = ...) -> None: ...

class GetUsageRequest(_message.Message):
    __slots__ = ("path", "limit")
    PATH_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    limit: int
    def __init__(self, path: _Optional[bytes] = ..., limit: _Optional[int] = ...) -> None: ...

class Usage(_message.Message):
    __slots__ = ("path", "file_count", "data_bytes", "disk_bytes", "metadata_bytes", "saved")
    PATH_FIELD_NUMBER: _ClassVar[int]
    FILE_COUNT_FIELD_NUMBER: _ClassVar[int]
    DATA_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    METADATA_BYTES_FIELD_NUMBER: _ClassVar[int]
    SAVED_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    file_count: int
    data_bytes: int
    disk_bytes: int
    metadata_bytes: int
    saved: Savings
    def __init__(self, path: _Optional[bytes] = ..., file_count: _Optional[int] = ..., data_bytes: _Optional[int] = ..., disk_bytes: _Optional[int] = ..., metadata_bytes: _Optional[int] = ..., saved: _Optional[_Union[Savings, _Mapping]] = ...) -> None: ...

class UsageReply(_message.Message):
    __slots__ = ("total", "directories", "rest", "snapshots_bytes")
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    DIRECTORIES_FIELD_NUMBER: _ClassVar[int]
    REST_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOTS_BYTES_FIELD_NUMBER: _ClassVar[int]
    total: Usage
    directories: _containers.RepeatedCompositeFieldContainer[Usage]
    rest: Usage
    snapshots_bytes: int
    def __init__(self, total: _Optional[_Union[Usage, _Mapping]] = ..., directories: _Optional[_Iterable[_Union[Usage, _Mapping]]] = ..., rest: _Optional[_Union[Usage, _Mapping]] = ..., snapshots_bytes: _Optional[int] = ...) -> None: ...
