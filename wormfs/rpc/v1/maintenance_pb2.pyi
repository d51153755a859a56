from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class CheckStopRequest(_message.Message):
    __slots__ = ("nodes",)
    NODES_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, nodes: _Optional[_Iterable[str]] = ...) -> None: ...

class StopVerdict(_message.Message):
    __slots__ = ("ok", "reasons", "is_temporary")
    OK_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    IS_TEMPORARY_FIELD_NUMBER: _ClassVar[int]
    ok: bool
    reasons: _containers.RepeatedScalarFieldContainer[str]
    is_temporary: bool
    def __init__(self, ok: _Optional[bool] = ..., reasons: _Optional[_Iterable[str]] = ..., is_temporary: _Optional[bool] = ...) -> None: ...

class BeginMaintenanceRequest(_message.Message):
    __slots__ = ("nodes", "for_s", "force", "automatic")
    NODES_FIELD_NUMBER: _ClassVar[int]
    FOR_S_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedScalarFieldContainer[str]
    for_s: int
    force: bool
    automatic: bool
    def __init__(self, nodes: _Optional[_Iterable[str]] = ..., for_s: _Optional[int] = ..., force: _Optional[bool] = ..., automatic: _Optional[bool] = ...) -> None: ...

class EndMaintenanceRequest(_message.Message):
    __slots__ = ("nodes", "automatic")
    NODES_FIELD_NUMBER: _ClassVar[int]
    AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedScalarFieldContainer[str]
    automatic: bool
    def __init__(self, nodes: _Optional[_Iterable[str]] = ..., automatic: _Optional[bool] = ...) -> None: ...

class MaintenanceReply(_message.Message):
    __slots__ = ("maintenance", "verdict", "resigning")
    MAINTENANCE_FIELD_NUMBER: _ClassVar[int]
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    RESIGNING_FIELD_NUMBER: _ClassVar[int]
    maintenance: _containers.RepeatedCompositeFieldContainer[MaintenanceStatus]
    verdict: StopVerdict
    resigning: str
    def __init__(self, maintenance: _Optional[_Iterable[_Union[MaintenanceStatus, _Mapping]]] = ..., verdict: _Optional[_Union[StopVerdict, _Mapping]] = ..., resigning: _Optional[str] = ...) -> None: ...

class MaintenanceStatus(_message.Message):
    __slots__ = ("node", "until_ns", "by", "automatic")
    NODE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    node: str
    until_ns: int
    by: str
    automatic: bool
    def __init__(self, node: _Optional[str] = ..., until_ns: _Optional[int] = ..., by: _Optional[str] = ..., automatic: _Optional[bool] = ...) -> None: ...
