from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Share(_message.Message):
    __slots__ = ("number", "name", "path", "unmarked_directories", "problem", "encrypted", "users", "payer", "is_public", "snapshot_count", "snapshot_schedule", "former_names")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    UNMARKED_DIRECTORIES_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTED_FIELD_NUMBER: _ClassVar[int]
    USERS_FIELD_NUMBER: _ClassVar[int]
    PAYER_FIELD_NUMBER: _ClassVar[int]
    IS_PUBLIC_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_COUNT_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    FORMER_NAMES_FIELD_NUMBER: _ClassVar[int]
    number: int
    name: str
    path: bytes
    unmarked_directories: int
    problem: str
    encrypted: bool
    users: _containers.RepeatedCompositeFieldContainer[ShareUser]
    payer: str
    is_public: bool
    snapshot_count: int
    snapshot_schedule: str
    former_names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, number: _Optional[int] = ..., name: _Optional[str] = ..., path: _Optional[bytes] = ..., unmarked_directories: _Optional[int] = ..., problem: _Optional[str] = ..., encrypted: _Optional[bool] = ..., users: _Optional[_Iterable[_Union[ShareUser, _Mapping]]] = ..., payer: _Optional[str] = ..., is_public: _Optional[bool] = ..., snapshot_count: _Optional[int] = ..., snapshot_schedule: _Optional[str] = ..., former_names: _Optional[_Iterable[str]] = ...) -> None: ...

class ShareUser(_message.Message):
    __slots__ = ("identity", "read_only", "uid", "gid", "manage")
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    GID_FIELD_NUMBER: _ClassVar[int]
    MANAGE_FIELD_NUMBER: _ClassVar[int]
    identity: str
    read_only: bool
    uid: int
    gid: int
    manage: bool
    def __init__(self, identity: _Optional[str] = ..., read_only: _Optional[bool] = ..., uid: _Optional[int] = ..., gid: _Optional[int] = ..., manage: _Optional[bool] = ...) -> None: ...

class CreateShareRequest(_message.Message):
    __slots__ = ("name", "path", "encrypted", "payer")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTED_FIELD_NUMBER: _ClassVar[int]
    PAYER_FIELD_NUMBER: _ClassVar[int]
    name: str
    path: bytes
    encrypted: bool
    payer: str
    def __init__(self, name: _Optional[str] = ..., path: _Optional[bytes] = ..., encrypted: _Optional[bool] = ..., payer: _Optional[str] = ...) -> None: ...

class ListSharesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListSharesReply(_message.Message):
    __slots__ = ("shares",)
    SHARES_FIELD_NUMBER: _ClassVar[int]
    shares: _containers.RepeatedCompositeFieldContainer[Share]
    def __init__(self, shares: _Optional[_Iterable[_Union[Share, _Mapping]]] = ...) -> None: ...

class GrantShareRequest(_message.Message):
    __slots__ = ("name", "user", "only")
    NAME_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    ONLY_FIELD_NUMBER: _ClassVar[int]
    name: str
    user: ShareUser
    only: bool
    def __init__(self, name: _Optional[str] = ..., user: _Optional[_Union[ShareUser, _Mapping]] = ..., only: _Optional[bool] = ...) -> None: ...

class RevokeShareRequest(_message.Message):
    __slots__ = ("name", "identity")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    name: str
    identity: str
    def __init__(self, name: _Optional[str] = ..., identity: _Optional[str] = ...) -> None: ...

class RotateKeyRequest(_message.Message):
    __slots__ = ("share",)
    SHARE_FIELD_NUMBER: _ClassVar[int]
    share: str
    def __init__(self, share: _Optional[str] = ...) -> None: ...

class RotateKeyReply(_message.Message):
    __slots__ = ("number",)
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    number: int
    def __init__(self, number: _Optional[int] = ...) -> None: ...

class RenameShareRequest(_message.Message):
    __slots__ = ("name", "new_name")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NEW_NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    new_name: str
    def __init__(self, name: _Optional[str] = ..., new_name: _Optional[str] = ...) -> None: ...

class FindShareRequest(_message.Message):
    __slots__ = ("root", "name")
    ROOT_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    root: int
    name: str
    def __init__(self, root: _Optional[int] = ..., name: _Optional[str] = ...) -> None: ...

class FindShareReply(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class RemoveShareRequest(_message.Message):
    __slots__ = ("name", "keep_snapshots")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KEEP_SNAPSHOTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    keep_snapshots: bool
    def __init__(self, name: _Optional[str] = ..., keep_snapshots: _Optional[bool] = ...) -> None: ...
