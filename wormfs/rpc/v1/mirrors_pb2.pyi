from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class CreateMirrorTokenRequest(_message.Message):
    __slots__ = ("path", "prefix", "schedule", "users", "listen", "addresses", "connect", "valid_s")
    PATH_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    USERS_FIELD_NUMBER: _ClassVar[int]
    LISTEN_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    CONNECT_FIELD_NUMBER: _ClassVar[int]
    VALID_S_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    prefix: str
    schedule: str
    users: bool
    listen: str
    addresses: _containers.RepeatedScalarFieldContainer[str]
    connect: _containers.RepeatedScalarFieldContainer[str]
    valid_s: int
    def __init__(self, path: _Optional[bytes] = ..., prefix: _Optional[str] = ..., schedule: _Optional[str] = ..., users: _Optional[bool] = ..., listen: _Optional[str] = ..., addresses: _Optional[_Iterable[str]] = ..., connect: _Optional[_Iterable[str]] = ..., valid_s: _Optional[int] = ...) -> None: ...

class MirrorTokenReply(_message.Message):
    __slots__ = ("token", "peer", "until_ns", "addresses")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    token: str
    peer: str
    until_ns: int
    addresses: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, token: _Optional[str] = ..., peer: _Optional[str] = ..., until_ns: _Optional[int] = ..., addresses: _Optional[_Iterable[str]] = ...) -> None: ...

class MirrorLimits(_message.Message):
    __slots__ = ("rate_bytes", "every_s", "lag_limit_s", "keep_bytes", "users")
    RATE_BYTES_FIELD_NUMBER: _ClassVar[int]
    EVERY_S_FIELD_NUMBER: _ClassVar[int]
    LAG_LIMIT_S_FIELD_NUMBER: _ClassVar[int]
    KEEP_BYTES_FIELD_NUMBER: _ClassVar[int]
    USERS_FIELD_NUMBER: _ClassVar[int]
    rate_bytes: int
    every_s: int
    lag_limit_s: int
    keep_bytes: int
    users: bool
    def __init__(self, rate_bytes: _Optional[int] = ..., every_s: _Optional[int] = ..., lag_limit_s: _Optional[int] = ..., keep_bytes: _Optional[int] = ..., users: _Optional[bool] = ...) -> None: ...

class AddMirrorRequest(_message.Message):
    __slots__ = ("share", "all_shares", "token", "listen", "limits")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    ALL_SHARES_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    LISTEN_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    share: str
    all_shares: bool
    token: str
    listen: str
    limits: MirrorLimits
    def __init__(self, share: _Optional[str] = ..., all_shares: _Optional[bool] = ..., token: _Optional[str] = ..., listen: _Optional[str] = ..., limits: _Optional[_Union[MirrorLimits, _Mapping]] = ...) -> None: ...

class SetMirrorRequest(_message.Message):
    __slots__ = ("share", "limits", "addresses", "resend")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    RESEND_FIELD_NUMBER: _ClassVar[int]
    share: str
    limits: MirrorLimits
    addresses: _containers.RepeatedScalarFieldContainer[str]
    resend: bool
    def __init__(self, share: _Optional[str] = ..., limits: _Optional[_Union[MirrorLimits, _Mapping]] = ..., addresses: _Optional[_Iterable[str]] = ..., resend: _Optional[bool] = ...) -> None: ...

class MirrorRequest(_message.Message):
    __slots__ = ("share", "discard")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    DISCARD_FIELD_NUMBER: _ClassVar[int]
    share: str
    discard: bool
    def __init__(self, share: _Optional[str] = ..., discard: _Optional[bool] = ...) -> None: ...

class RemovePeerRequest(_message.Message):
    __slots__ = ("peer", "only_new_shares")
    PEER_FIELD_NUMBER: _ClassVar[int]
    ONLY_NEW_SHARES_FIELD_NUMBER: _ClassVar[int]
    peer: str
    only_new_shares: bool
    def __init__(self, peer: _Optional[str] = ..., only_new_shares: _Optional[bool] = ...) -> None: ...

class ListMirrorsRequest(_message.Message):
    __slots__ = ("with_past",)
    WITH_PAST_FIELD_NUMBER: _ClassVar[int]
    with_past: bool
    def __init__(self, with_past: _Optional[bool] = ...) -> None: ...

class MirrorStatus(_message.Message):
    __slots__ = ("share", "peer", "role", "state", "lag_s", "problem", "is_late", "link_bytes", "changes_done", "changes", "kept_bytes", "limits", "warning", "has_contact", "failures", "is_writable_twice", "past_lags_s", "cancelled")
    SHARE_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    LAG_S_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    IS_LATE_FIELD_NUMBER: _ClassVar[int]
    LINK_BYTES_FIELD_NUMBER: _ClassVar[int]
    CHANGES_DONE_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    KEPT_BYTES_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    HAS_CONTACT_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    IS_WRITABLE_TWICE_FIELD_NUMBER: _ClassVar[int]
    PAST_LAGS_S_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    share: str
    peer: str
    role: str
    state: str
    lag_s: float
    problem: str
    is_late: bool
    link_bytes: int
    changes_done: int
    changes: int
    kept_bytes: int
    limits: MirrorLimits
    warning: str
    has_contact: bool
    failures: int
    is_writable_twice: bool
    past_lags_s: _containers.RepeatedScalarFieldContainer[float]
    cancelled: str
    def __init__(self, share: _Optional[str] = ..., peer: _Optional[str] = ..., role: _Optional[str] = ..., state: _Optional[str] = ..., lag_s: _Optional[float] = ..., problem: _Optional[str] = ..., is_late: _Optional[bool] = ..., link_bytes: _Optional[int] = ..., changes_done: _Optional[int] = ..., changes: _Optional[int] = ..., kept_bytes: _Optional[int] = ..., limits: _Optional[_Union[MirrorLimits, _Mapping]] = ..., warning: _Optional[str] = ..., has_contact: _Optional[bool] = ..., failures: _Optional[int] = ..., is_writable_twice: _Optional[bool] = ..., past_lags_s: _Optional[_Iterable[float]] = ..., cancelled: _Optional[str] = ...) -> None: ...

class PeerStatus(_message.Message):
    __slots__ = ("id", "name", "addresses", "listen", "is_connected", "problem", "all_shares", "until_ns", "left_out")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    LISTEN_FIELD_NUMBER: _ClassVar[int]
    IS_CONNECTED_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    ALL_SHARES_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    id: str
    name: str
    addresses: _containers.RepeatedScalarFieldContainer[str]
    listen: str
    is_connected: bool
    problem: str
    all_shares: bool
    until_ns: int
    left_out: int
    def __init__(self, id: _Optional[str] = ..., name: _Optional[str] = ..., addresses: _Optional[_Iterable[str]] = ..., listen: _Optional[str] = ..., is_connected: _Optional[bool] = ..., problem: _Optional[str] = ..., all_shares: _Optional[bool] = ..., until_ns: _Optional[int] = ..., left_out: _Optional[int] = ...) -> None: ...

class ListMirrorsReply(_message.Message):
    __slots__ = ("mirrors", "peers", "past_step_s", "removed", "warnings")
    MIRRORS_FIELD_NUMBER: _ClassVar[int]
    PEERS_FIELD_NUMBER: _ClassVar[int]
    PAST_STEP_S_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    mirrors: _containers.RepeatedCompositeFieldContainer[MirrorStatus]
    peers: _containers.RepeatedCompositeFieldContainer[PeerStatus]
    past_step_s: float
    removed: _containers.RepeatedCompositeFieldContainer[MirrorStatus]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, mirrors: _Optional[_Iterable[_Union[MirrorStatus, _Mapping]]] = ..., peers: _Optional[_Iterable[_Union[PeerStatus, _Mapping]]] = ..., past_step_s: _Optional[float] = ..., removed: _Optional[_Iterable[_Union[MirrorStatus, _Mapping]]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class FailBackReply(_message.Message):
    __slots__ = ("snapshot", "is_locked")
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    IS_LOCKED_FIELD_NUMBER: _ClassVar[int]
    snapshot: str
    is_locked: bool
    def __init__(self, snapshot: _Optional[str] = ..., is_locked: _Optional[bool] = ...) -> None: ...

class VerifyMirrorReply(_message.Message):
    __slots__ = ("paths", "size_bytes", "differences", "difference_count", "end", "as_of_ns", "problem")
    PATHS_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DIFFERENCES_FIELD_NUMBER: _ClassVar[int]
    DIFFERENCE_COUNT_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    AS_OF_NS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    paths: int
    size_bytes: int
    differences: _containers.RepeatedScalarFieldContainer[str]
    difference_count: int
    end: bool
    as_of_ns: int
    problem: str
    def __init__(self, paths: _Optional[int] = ..., size_bytes: _Optional[int] = ..., differences: _Optional[_Iterable[str]] = ..., difference_count: _Optional[int] = ..., end: _Optional[bool] = ..., as_of_ns: _Optional[int] = ..., problem: _Optional[str] = ...) -> None: ...
