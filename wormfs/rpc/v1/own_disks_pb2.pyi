from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class AddDiskRequest(_message.Message):
    __slots__ = ("path", "device", "only_asks")
    PATH_FIELD_NUMBER: _ClassVar[int]
    DEVICE_FIELD_NUMBER: _ClassVar[int]
    ONLY_ASKS_FIELD_NUMBER: _ClassVar[int]
    path: str
    device: int
    only_asks: bool
    def __init__(self, path: _Optional[str] = ..., device: _Optional[int] = ..., only_asks: _Optional[bool] = ...) -> None: ...

class AddDiskReply(_message.Message):
    __slots__ = ("number", "waiting")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    number: int
    waiting: str
    def __init__(self, number: _Optional[int] = ..., waiting: _Optional[str] = ...) -> None: ...

class DetachDiskRequest(_message.Message):
    __slots__ = ("path", "only_metadata")
    PATH_FIELD_NUMBER: _ClassVar[int]
    ONLY_METADATA_FIELD_NUMBER: _ClassVar[int]
    path: str
    only_metadata: bool
    def __init__(self, path: _Optional[str] = ..., only_metadata: _Optional[bool] = ...) -> None: ...
