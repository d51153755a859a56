from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class JobKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_KIND_UNSPECIFIED: _ClassVar[JobKind]
    JOB_KIND_DRAIN: _ClassVar[JobKind]
    JOB_KIND_REBALANCE: _ClassVar[JobKind]
    JOB_KIND_CONVERT: _ClassVar[JobKind]
    JOB_KIND_SCRUB: _ClassVar[JobKind]
    JOB_KIND_PACK: _ClassVar[JobKind]
    JOB_KIND_DEDUP: _ClassVar[JobKind]
    JOB_KIND_PARITY: _ClassVar[JobKind]
    JOB_KIND_COMPARE: _ClassVar[JobKind]
    JOB_KIND_REMOVE: _ClassVar[JobKind]

class JobState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_STATE_UNSPECIFIED: _ClassVar[JobState]
    JOB_STATE_RUNNING: _ClassVar[JobState]
    JOB_STATE_DONE: _ClassVar[JobState]
    JOB_STATE_CANCELLED: _ClassVar[JobState]
JOB_KIND_UNSPECIFIED: JobKind
JOB_KIND_DRAIN: JobKind
JOB_KIND_REBALANCE: JobKind
JOB_KIND_CONVERT: JobKind
JOB_KIND_SCRUB: JobKind
JOB_KIND_PACK: JobKind
JOB_KIND_DEDUP: JobKind
JOB_KIND_PARITY: JobKind
JOB_KIND_COMPARE: JobKind
JOB_KIND_REMOVE: JobKind
JOB_STATE_UNSPECIFIED: JobState
JOB_STATE_RUNNING: JobState
JOB_STATE_DONE: JobState
JOB_STATE_CANCELLED: JobState

class JobReport(_message.Message):
    __slots__ = ("job", "bytes_s", "ends_in_s")
    JOB_FIELD_NUMBER: _ClassVar[int]
    BYTES_S_FIELD_NUMBER: _ClassVar[int]
    ENDS_IN_S_FIELD_NUMBER: _ClassVar[int]
    job: Job
    bytes_s: int
    ends_in_s: int
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., bytes_s: _Optional[int] = ..., ends_in_s: _Optional[int] = ...) -> None: ...

class Job(_message.Message):
    __slots__ = ("number", "kind", "state", "path", "inode", "disks", "target", "deep", "done_bytes", "left_bytes", "cursor", "cursor_index", "began_ns", "ended_ns", "problem", "found")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    DEEP_FIELD_NUMBER: _ClassVar[int]
    DONE_BYTES_FIELD_NUMBER: _ClassVar[int]
    LEFT_BYTES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    CURSOR_INDEX_FIELD_NUMBER: _ClassVar[int]
    BEGAN_NS_FIELD_NUMBER: _ClassVar[int]
    ENDED_NS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    FOUND_FIELD_NUMBER: _ClassVar[int]
    number: int
    kind: JobKind
    state: JobState
    path: bytes
    inode: int
    disks: _containers.RepeatedScalarFieldContainer[int]
    target: int
    deep: bool
    done_bytes: int
    left_bytes: int
    cursor: int
    cursor_index: int
    began_ns: int
    ended_ns: int
    problem: str
    found: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, number: _Optional[int] = ..., kind: _Optional[_Union[JobKind, str]] = ..., state: _Optional[_Union[JobState, str]] = ..., path: _Optional[bytes] = ..., inode: _Optional[int] = ..., disks: _Optional[_Iterable[int]] = ..., target: _Optional[int] = ..., deep: _Optional[bool] = ..., done_bytes: _Optional[int] = ..., left_bytes: _Optional[int] = ..., cursor: _Optional[int] = ..., cursor_index: _Optional[int] = ..., began_ns: _Optional[int] = ..., ended_ns: _Optional[int] = ..., problem: _Optional[str] = ..., found: _Optional[_Iterable[str]] = ...) -> None: ...
