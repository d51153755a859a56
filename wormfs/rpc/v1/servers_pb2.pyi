from wormfs.rpc.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class LayoutMember(_message.Message):
    __slots__ = ("server", "endpoint", "has_started", "votes", "is_automatic")
    SERVER_FIELD_NUMBER: _ClassVar[int]
    ENDPOINT_FIELD_NUMBER: _ClassVar[int]
    HAS_STARTED_FIELD_NUMBER: _ClassVar[int]
    VOTES_FIELD_NUMBER: _ClassVar[int]
    IS_AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    server: str
    endpoint: str
    has_started: bool
    votes: bool
    is_automatic: bool
    def __init__(self, server: _Optional[str] = ..., endpoint: _Optional[str] = ..., has_started: _Optional[bool] = ..., votes: _Optional[bool] = ..., is_automatic: _Optional[bool] = ...) -> None: ...

class Layout(_message.Message):
    __slots__ = ("in_etcd", "members", "generation")
    IN_ETCD_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    in_etcd: bool
    members: _containers.RepeatedCompositeFieldContainer[LayoutMember]
    generation: str
    def __init__(self, in_etcd: _Optional[bool] = ..., members: _Optional[_Iterable[_Union[LayoutMember, _Mapping]]] = ..., generation: _Optional[str] = ...) -> None: ...

class ServerReport(_message.Message):
    __slots__ = ("name", "addresses", "layout", "is_master", "endpoint", "former_endpoints", "is_moving", "is_automatic", "has_member_data", "has_replica", "uses_own_ca", "problem", "begin_replica", "leave", "start")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_FIELD_NUMBER: _ClassVar[int]
    IS_MASTER_FIELD_NUMBER: _ClassVar[int]
    ENDPOINT_FIELD_NUMBER: _ClassVar[int]
    FORMER_ENDPOINTS_FIELD_NUMBER: _ClassVar[int]
    IS_MOVING_FIELD_NUMBER: _ClassVar[int]
    IS_AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    HAS_MEMBER_DATA_FIELD_NUMBER: _ClassVar[int]
    HAS_REPLICA_FIELD_NUMBER: _ClassVar[int]
    USES_OWN_CA_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    BEGIN_REPLICA_FIELD_NUMBER: _ClassVar[int]
    LEAVE_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    name: str
    addresses: _containers.RepeatedScalarFieldContainer[str]
    layout: Layout
    is_master: bool
    endpoint: str
    former_endpoints: _containers.RepeatedScalarFieldContainer[str]
    is_moving: bool
    is_automatic: bool
    has_member_data: bool
    has_replica: bool
    uses_own_ca: bool
    problem: str
    begin_replica: bool
    leave: bool
    start: int
    def __init__(self, name: _Optional[str] = ..., addresses: _Optional[_Iterable[str]] = ..., layout: _Optional[_Union[Layout, _Mapping]] = ..., is_master: _Optional[bool] = ..., endpoint: _Optional[str] = ..., former_endpoints: _Optional[_Iterable[str]] = ..., is_moving: _Optional[bool] = ..., is_automatic: _Optional[bool] = ..., has_member_data: _Optional[bool] = ..., has_replica: _Optional[bool] = ..., uses_own_ca: _Optional[bool] = ..., problem: _Optional[str] = ..., begin_replica: _Optional[bool] = ..., leave: _Optional[bool] = ..., start: _Optional[int] = ...) -> None: ...

class GetLayoutRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LayoutReply(_message.Message):
    __slots__ = ("layout", "activity", "problem")
    LAYOUT_FIELD_NUMBER: _ClassVar[int]
    ACTIVITY_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    layout: Layout
    activity: str
    problem: str
    def __init__(self, layout: _Optional[_Union[Layout, _Mapping]] = ..., activity: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...

class RemoveNodeRequest(_message.Message):
    __slots__ = ("name", "successor", "cancel")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SUCCESSOR_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    name: str
    successor: str
    cancel: bool
    def __init__(self, name: _Optional[str] = ..., successor: _Optional[str] = ..., cancel: _Optional[bool] = ...) -> None: ...
