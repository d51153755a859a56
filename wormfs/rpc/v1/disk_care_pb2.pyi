from wormfs.rpc.v1 import chunk_pb2 as _chunk_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TrimCatalogRequest(_message.Message):
    __slots__ = ("disk", "series", "number")
    DISK_FIELD_NUMBER: _ClassVar[int]
    SERIES_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    disk: int
    series: int
    number: int
    def __init__(self, disk: _Optional[int] = ..., series: _Optional[int] = ..., number: _Optional[int] = ...) -> None: ...

class TrimCatalogReply(_message.Message):
    __slots__ = ("newest_series",)
    NEWEST_SERIES_FIELD_NUMBER: _ClassVar[int]
    newest_series: int
    def __init__(self, newest_series: _Optional[int] = ...) -> None: ...

class CatalogStatus(_message.Message):
    __slots__ = ("enabled", "sequence", "behind_s", "stored_bytes", "spare_disks", "problem")
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    BEHIND_S_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    SPARE_DISKS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    enabled: bool
    sequence: int
    behind_s: int
    stored_bytes: int
    spare_disks: int
    problem: str
    def __init__(self, enabled: _Optional[bool] = ..., sequence: _Optional[int] = ..., behind_s: _Optional[int] = ..., stored_bytes: _Optional[int] = ..., spare_disks: _Optional[int] = ..., problem: _Optional[str] = ...) -> None: ...

class DiskRecordsRequest(_message.Message):
    __slots__ = ("news",)
    NEWS_FIELD_NUMBER: _ClassVar[int]
    news: _containers.RepeatedCompositeFieldContainer[DiskNews]
    def __init__(self, news: _Optional[_Iterable[_Union[DiskNews, _Mapping]]] = ...) -> None: ...

class DiskNews(_message.Message):
    __slots__ = ("disk", "bad_chunks", "kept_ns")
    DISK_FIELD_NUMBER: _ClassVar[int]
    BAD_CHUNKS_FIELD_NUMBER: _ClassVar[int]
    KEPT_NS_FIELD_NUMBER: _ClassVar[int]
    disk: int
    bad_chunks: int
    kept_ns: int
    def __init__(self, disk: _Optional[int] = ..., bad_chunks: _Optional[int] = ..., kept_ns: _Optional[int] = ...) -> None: ...

class DiskRecordsReply(_message.Message):
    __slots__ = ("disks",)
    DISKS_FIELD_NUMBER: _ClassVar[int]
    disks: _containers.RepeatedCompositeFieldContainer[DiskHistory]
    def __init__(self, disks: _Optional[_Iterable[_Union[DiskHistory, _Mapping]]] = ...) -> None: ...

class DiskHistory(_message.Message):
    __slots__ = ("disk", "days", "kept_ns", "kind", "device", "probe_count", "fast_probe_us", "usual_probe_us", "smart_failure", "smart_problem", "pending_sectors", "model", "serial")
    DISK_FIELD_NUMBER: _ClassVar[int]
    DAYS_FIELD_NUMBER: _ClassVar[int]
    KEPT_NS_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    DEVICE_FIELD_NUMBER: _ClassVar[int]
    PROBE_COUNT_FIELD_NUMBER: _ClassVar[int]
    FAST_PROBE_US_FIELD_NUMBER: _ClassVar[int]
    USUAL_PROBE_US_FIELD_NUMBER: _ClassVar[int]
    SMART_FAILURE_FIELD_NUMBER: _ClassVar[int]
    SMART_PROBLEM_FIELD_NUMBER: _ClassVar[int]
    PENDING_SECTORS_FIELD_NUMBER: _ClassVar[int]
    MODEL_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    disk: int
    days: _containers.RepeatedCompositeFieldContainer[DiskDay]
    kept_ns: int
    kind: str
    device: str
    probe_count: int
    fast_probe_us: int
    usual_probe_us: int
    smart_failure: str
    smart_problem: str
    pending_sectors: int
    model: str
    serial: str
    def __init__(self, disk: _Optional[int] = ..., days: _Optional[_Iterable[_Union[DiskDay, _Mapping]]] = ..., kept_ns: _Optional[int] = ..., kind: _Optional[str] = ..., device: _Optional[str] = ..., probe_count: _Optional[int] = ..., fast_probe_us: _Optional[int] = ..., usual_probe_us: _Optional[int] = ..., smart_failure: _Optional[str] = ..., smart_problem: _Optional[str] = ..., pending_sectors: _Optional[int] = ..., model: _Optional[str] = ..., serial: _Optional[str] = ...) -> None: ...

class DiskDay(_message.Message):
    __slots__ = ("day", "bad_chunks", "io_errors", "bad_sectors")
    DAY_FIELD_NUMBER: _ClassVar[int]
    BAD_CHUNKS_FIELD_NUMBER: _ClassVar[int]
    IO_ERRORS_FIELD_NUMBER: _ClassVar[int]
    BAD_SECTORS_FIELD_NUMBER: _ClassVar[int]
    day: int
    bad_chunks: int
    io_errors: int
    bad_sectors: int
    def __init__(self, day: _Optional[int] = ..., bad_chunks: _Optional[int] = ..., io_errors: _Optional[int] = ..., bad_sectors: _Optional[int] = ...) -> None: ...

class DiskVerdict(_message.Message):
    __slots__ = ("history", "grade", "reasons", "taken_out", "left_in")
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    GRADE_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    TAKEN_OUT_FIELD_NUMBER: _ClassVar[int]
    LEFT_IN_FIELD_NUMBER: _ClassVar[int]
    history: DiskHistory
    grade: str
    reasons: _containers.RepeatedScalarFieldContainer[str]
    taken_out: bool
    left_in: str
    def __init__(self, history: _Optional[_Union[DiskHistory, _Mapping]] = ..., grade: _Optional[str] = ..., reasons: _Optional[_Iterable[str]] = ..., taken_out: _Optional[bool] = ..., left_in: _Optional[str] = ...) -> None: ...
