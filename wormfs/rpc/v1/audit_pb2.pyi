from wormfs.rpc.v1 import event_pb2 as _event_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SearchAuditRequest(_message.Message):
    __slots__ = ("path", "identity", "since_ns", "limit", "until_ns")
    PATH_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    SINCE_NS_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    path: str
    identity: str
    since_ns: int
    limit: int
    until_ns: int
    def __init__(self, path: _Optional[str] = ..., identity: _Optional[str] = ..., since_ns: _Optional[int] = ..., limit: _Optional[int] = ..., until_ns: _Optional[int] = ...) -> None: ...

class SearchAuditReply(_message.Message):
    __slots__ = ("records", "problems")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedScalarFieldContainer[str]
    problems: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, records: _Optional[_Iterable[str]] = ..., problems: _Optional[_Iterable[str]] = ...) -> None: ...

class CheckAuditRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CheckAuditReply(_message.Message):
    __slots__ = ("trails",)
    TRAILS_FIELD_NUMBER: _ClassVar[int]
    trails: _containers.RepeatedCompositeFieldContainer[TrailState]
    def __init__(self, trails: _Optional[_Iterable[_Union[TrailState, _Mapping]]] = ...) -> None: ...

class ReadTrailRequest(_message.Message):
    __slots__ = ("wanted", "before")
    WANTED_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    wanted: SearchAuditRequest
    before: int
    def __init__(self, wanted: _Optional[_Union[SearchAuditRequest, _Mapping]] = ..., before: _Optional[int] = ...) -> None: ...

class ReadTrailReply(_message.Message):
    __slots__ = ("records", "more")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedScalarFieldContainer[str]
    more: bool
    def __init__(self, records: _Optional[_Iterable[str]] = ..., more: _Optional[bool] = ...) -> None: ...

class CheckTrailRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TrailState(_message.Message):
    __slots__ = ("node", "records", "last_number", "last_digest", "problems")
    NODE_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    LAST_NUMBER_FIELD_NUMBER: _ClassVar[int]
    LAST_DIGEST_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    node: str
    records: int
    last_number: int
    last_digest: str
    problems: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, node: _Optional[str] = ..., records: _Optional[int] = ..., last_number: _Optional[int] = ..., last_digest: _Optional[str] = ..., problems: _Optional[_Iterable[str]] = ...) -> None: ...

class ReadPastRequest(_message.Message):
    __slots__ = ("after", "through")
    AFTER_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    after: int
    through: int
    def __init__(self, after: _Optional[int] = ..., through: _Optional[int] = ...) -> None: ...

class PastEntries(_message.Message):
    __slots__ = ("first_sequence", "last_sequence", "entries", "sessions")
    FIRST_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    LAST_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    first_sequence: int
    last_sequence: int
    entries: _containers.RepeatedCompositeFieldContainer[_event_pb2.LogEntry]
    sessions: _containers.RepeatedCompositeFieldContainer[_event_pb2.SessionOpened]
    def __init__(self, first_sequence: _Optional[int] = ..., last_sequence: _Optional[int] = ..., entries: _Optional[_Iterable[_Union[_event_pb2.LogEntry, _Mapping]]] = ..., sessions: _Optional[_Iterable[_Union[_event_pb2.SessionOpened, _Mapping]]] = ...) -> None: ...
