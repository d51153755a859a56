from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ListClientsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListClientsReply(_message.Message):
    __slots__ = ("clients",)
    CLIENTS_FIELD_NUMBER: _ClassVar[int]
    clients: _containers.RepeatedCompositeFieldContainer[ClientInfo]
    def __init__(self, clients: _Optional[_Iterable[_Union[ClientInfo, _Mapping]]] = ...) -> None: ...

class ClientInfo(_message.Message):
    __slots__ = ("id", "name", "kind", "identity", "address", "share", "state", "hard", "open_files", "written_files", "blocked_locks", "recall_wait_s")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    HARD_FIELD_NUMBER: _ClassVar[int]
    OPEN_FILES_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_FILES_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_LOCKS_FIELD_NUMBER: _ClassVar[int]
    RECALL_WAIT_S_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    kind: str
    identity: str
    address: str
    share: str
    state: str
    hard: bool
    open_files: int
    written_files: int
    blocked_locks: int
    recall_wait_s: float
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., kind: _Optional[str] = ..., identity: _Optional[str] = ..., address: _Optional[str] = ..., share: _Optional[str] = ..., state: _Optional[str] = ..., hard: _Optional[bool] = ..., open_files: _Optional[int] = ..., written_files: _Optional[int] = ..., blocked_locks: _Optional[int] = ..., recall_wait_s: _Optional[float] = ...) -> None: ...

class EvictClientRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class EvictClientReply(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class ListFileLocksRequest(_message.Message):
    __slots__ = ("path",)
    PATH_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    def __init__(self, path: _Optional[bytes] = ...) -> None: ...

class ListFileLocksReply(_message.Message):
    __slots__ = ("locks", "truncated")
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    TRUNCATED_FIELD_NUMBER: _ClassVar[int]
    locks: _containers.RepeatedCompositeFieldContainer[FileLock]
    truncated: bool
    def __init__(self, locks: _Optional[_Iterable[_Union[FileLock, _Mapping]]] = ..., truncated: _Optional[bool] = ...) -> None: ...

class FileLock(_message.Message):
    __slots__ = ("path", "inode", "state", "client_id", "client", "identity", "pid", "kind", "exclusive", "start_bytes", "end_bytes", "waited_s", "blocked_by")
    PATH_FIELD_NUMBER: _ClassVar[int]
    INODE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    PID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    START_BYTES_FIELD_NUMBER: _ClassVar[int]
    END_BYTES_FIELD_NUMBER: _ClassVar[int]
    WAITED_S_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_BY_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    inode: int
    state: str
    client_id: int
    client: str
    identity: str
    pid: int
    kind: str
    exclusive: bool
    start_bytes: int
    end_bytes: int
    waited_s: float
    blocked_by: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, path: _Optional[bytes] = ..., inode: _Optional[int] = ..., state: _Optional[str] = ..., client_id: _Optional[int] = ..., client: _Optional[str] = ..., identity: _Optional[str] = ..., pid: _Optional[int] = ..., kind: _Optional[str] = ..., exclusive: _Optional[bool] = ..., start_bytes: _Optional[int] = ..., end_bytes: _Optional[int] = ..., waited_s: _Optional[float] = ..., blocked_by: _Optional[_Iterable[int]] = ...) -> None: ...
