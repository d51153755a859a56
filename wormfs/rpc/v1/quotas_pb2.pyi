from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SetQuotaRequest(_message.Message):
    __slots__ = ("path", "share", "uid", "bytes_max", "files_max")
    PATH_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    FILES_MAX_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    share: str
    uid: int
    bytes_max: int
    files_max: int
    def __init__(self, path: _Optional[bytes] = ..., share: _Optional[str] = ..., uid: _Optional[int] = ..., bytes_max: _Optional[int] = ..., files_max: _Optional[int] = ...) -> None: ...

class QuotaReport(_message.Message):
    __slots__ = ("path", "share", "uid", "bytes_max", "files_max", "used_bytes", "used_files")
    PATH_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    UID_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    FILES_MAX_FIELD_NUMBER: _ClassVar[int]
    USED_BYTES_FIELD_NUMBER: _ClassVar[int]
    USED_FILES_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    share: str
    uid: int
    bytes_max: int
    files_max: int
    used_bytes: int
    used_files: int
    def __init__(self, path: _Optional[bytes] = ..., share: _Optional[str] = ..., uid: _Optional[int] = ..., bytes_max: _Optional[int] = ..., files_max: _Optional[int] = ..., used_bytes: _Optional[int] = ..., used_files: _Optional[int] = ...) -> None: ...

class ListQuotasRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListQuotasReply(_message.Message):
    __slots__ = ("quotas",)
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    quotas: _containers.RepeatedCompositeFieldContainer[QuotaReport]
    def __init__(self, quotas: _Optional[_Iterable[_Union[QuotaReport, _Mapping]]] = ...) -> None: ...
