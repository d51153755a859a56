from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class RetentionMode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RETENTION_MODE_UNSPECIFIED: _ClassVar[RetentionMode]
    RETENTION_MODE_GOVERNANCE: _ClassVar[RetentionMode]
    RETENTION_MODE_COMPLIANCE: _ClassVar[RetentionMode]

class LockAction(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LOCK_ACTION_UNSPECIFIED: _ClassVar[LockAction]
    LOCK_ACTION_SEAL: _ClassVar[LockAction]
    LOCK_ACTION_EXTEND: _ClassVar[LockAction]
    LOCK_ACTION_HOLD: _ClassVar[LockAction]
    LOCK_ACTION_RELEASE: _ClassVar[LockAction]
    LOCK_ACTION_LIFT: _ClassVar[LockAction]
RETENTION_MODE_UNSPECIFIED: RetentionMode
RETENTION_MODE_GOVERNANCE: RetentionMode
RETENTION_MODE_COMPLIANCE: RetentionMode
LOCK_ACTION_UNSPECIFIED: LockAction
LOCK_ACTION_SEAL: LockAction
LOCK_ACTION_EXTEND: LockAction
LOCK_ACTION_HOLD: LockAction
LOCK_ACTION_RELEASE: LockAction
LOCK_ACTION_LIFT: LockAction

class RetentionLock(_message.Message):
    __slots__ = ("mode", "until_ns", "legal_hold")
    MODE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    LEGAL_HOLD_FIELD_NUMBER: _ClassVar[int]
    mode: RetentionMode
    until_ns: int
    legal_hold: bool
    def __init__(self, mode: _Optional[_Union[RetentionMode, str]] = ..., until_ns: _Optional[int] = ..., legal_hold: _Optional[bool] = ...) -> None: ...

class RetentionRule(_message.Message):
    __slots__ = ("mode", "period_s", "quiet_s", "received")
    MODE_FIELD_NUMBER: _ClassVar[int]
    PERIOD_S_FIELD_NUMBER: _ClassVar[int]
    QUIET_S_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_FIELD_NUMBER: _ClassVar[int]
    mode: RetentionMode
    period_s: int
    quiet_s: int
    received: bool
    def __init__(self, mode: _Optional[_Union[RetentionMode, str]] = ..., period_s: _Optional[int] = ..., quiet_s: _Optional[int] = ..., received: _Optional[bool] = ...) -> None: ...

class Retained(_message.Message):
    __slots__ = ("path", "lock", "rule", "rule_path", "left_s", "is_directory", "flags")
    PATH_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    RULE_FIELD_NUMBER: _ClassVar[int]
    RULE_PATH_FIELD_NUMBER: _ClassVar[int]
    LEFT_S_FIELD_NUMBER: _ClassVar[int]
    IS_DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    FLAGS_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    lock: RetentionLock
    rule: RetentionRule
    rule_path: bytes
    left_s: int
    is_directory: bool
    flags: int
    def __init__(self, path: _Optional[bytes] = ..., lock: _Optional[_Union[RetentionLock, _Mapping]] = ..., rule: _Optional[_Union[RetentionRule, _Mapping]] = ..., rule_path: _Optional[bytes] = ..., left_s: _Optional[int] = ..., is_directory: _Optional[bool] = ..., flags: _Optional[int] = ...) -> None: ...

class SetRuleRequest(_message.Message):
    __slots__ = ("path", "mode", "period_s", "quiet_s", "confirmed")
    PATH_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    PERIOD_S_FIELD_NUMBER: _ClassVar[int]
    QUIET_S_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    mode: RetentionMode
    period_s: int
    quiet_s: int
    confirmed: bool
    def __init__(self, path: _Optional[bytes] = ..., mode: _Optional[_Union[RetentionMode, str]] = ..., period_s: _Optional[int] = ..., quiet_s: _Optional[int] = ..., confirmed: _Optional[bool] = ...) -> None: ...

class ChangeLockRequest(_message.Message):
    __slots__ = ("action", "path", "snapshot", "mode", "until_ns", "period_s", "confirmed", "recursive", "after", "share")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    PERIOD_S_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    RECURSIVE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    action: LockAction
    path: bytes
    snapshot: str
    mode: RetentionMode
    until_ns: int
    period_s: int
    confirmed: bool
    recursive: bool
    after: bytes
    share: str
    def __init__(self, action: _Optional[_Union[LockAction, str]] = ..., path: _Optional[bytes] = ..., snapshot: _Optional[str] = ..., mode: _Optional[_Union[RetentionMode, str]] = ..., until_ns: _Optional[int] = ..., period_s: _Optional[int] = ..., confirmed: _Optional[bool] = ..., recursive: _Optional[bool] = ..., after: _Optional[bytes] = ..., share: _Optional[str] = ...) -> None: ...

class ChangeLockReply(_message.Message):
    __slots__ = ("changed", "lock", "problems", "next")
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    changed: int
    lock: RetentionLock
    problems: _containers.RepeatedScalarFieldContainer[str]
    next: bytes
    def __init__(self, changed: _Optional[int] = ..., lock: _Optional[_Union[RetentionLock, _Mapping]] = ..., problems: _Optional[_Iterable[str]] = ..., next: _Optional[bytes] = ...) -> None: ...

class GetRetentionRequest(_message.Message):
    __slots__ = ("path",)
    PATH_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    def __init__(self, path: _Optional[bytes] = ...) -> None: ...

class ListRulesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RetentionFigures(_message.Message):
    __slots__ = ("rules", "sealed_files", "locked_snapshots", "legal_holds", "clock_s")
    RULES_FIELD_NUMBER: _ClassVar[int]
    SEALED_FILES_FIELD_NUMBER: _ClassVar[int]
    LOCKED_SNAPSHOTS_FIELD_NUMBER: _ClassVar[int]
    LEGAL_HOLDS_FIELD_NUMBER: _ClassVar[int]
    CLOCK_S_FIELD_NUMBER: _ClassVar[int]
    rules: int
    sealed_files: int
    locked_snapshots: int
    legal_holds: int
    clock_s: int
    def __init__(self, rules: _Optional[int] = ..., sealed_files: _Optional[int] = ..., locked_snapshots: _Optional[int] = ..., legal_holds: _Optional[int] = ..., clock_s: _Optional[int] = ...) -> None: ...

class ListRulesReply(_message.Message):
    __slots__ = ("rules", "figures", "may_list_files")
    RULES_FIELD_NUMBER: _ClassVar[int]
    FIGURES_FIELD_NUMBER: _ClassVar[int]
    MAY_LIST_FILES_FIELD_NUMBER: _ClassVar[int]
    rules: _containers.RepeatedCompositeFieldContainer[Retained]
    figures: RetentionFigures
    may_list_files: bool
    def __init__(self, rules: _Optional[_Iterable[_Union[Retained, _Mapping]]] = ..., figures: _Optional[_Union[RetentionFigures, _Mapping]] = ..., may_list_files: _Optional[bool] = ...) -> None: ...

class ListSealedRequest(_message.Message):
    __slots__ = ("path", "after")
    PATH_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    after: bytes
    def __init__(self, path: _Optional[bytes] = ..., after: _Optional[bytes] = ...) -> None: ...

class ListSealedReply(_message.Message):
    __slots__ = ("files", "next")
    FILES_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    files: _containers.RepeatedCompositeFieldContainer[Retained]
    next: bytes
    def __init__(self, files: _Optional[_Iterable[_Union[Retained, _Mapping]]] = ..., next: _Optional[bytes] = ...) -> None: ...

class AdoptRequest(_message.Message):
    __slots__ = ("path", "retained", "confirmed", "superseded")
    PATH_FIELD_NUMBER: _ClassVar[int]
    RETAINED_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    SUPERSEDED_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    retained: _containers.RepeatedCompositeFieldContainer[Retained]
    confirmed: bool
    superseded: bytes
    def __init__(self, path: _Optional[bytes] = ..., retained: _Optional[_Iterable[_Union[Retained, _Mapping]]] = ..., confirmed: _Optional[bool] = ..., superseded: _Optional[bytes] = ...) -> None: ...

class LockStepRequest(_message.Message):
    __slots__ = ("caller", "inode", "change")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    caller: _types_pb2.Caller
    inode: int
    change: ChangeLockRequest
    def __init__(self, caller: _Optional[_Union[_types_pb2.Caller, _Mapping]] = ..., inode: _Optional[int] = ..., change: _Optional[_Union[ChangeLockRequest, _Mapping]] = ...) -> None: ...
