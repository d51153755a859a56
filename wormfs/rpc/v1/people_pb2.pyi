from wormfs.rpc.v1 import types_pb2 as _types_pb2
from wormfs.rpc.v1 import access_pb2 as _access_pb2
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Visitor(_message.Message):
    __slots__ = ("address", "login_secret", "api_key", "link_maker", "link_issued_s")
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    LOGIN_SECRET_FIELD_NUMBER: _ClassVar[int]
    API_KEY_FIELD_NUMBER: _ClassVar[int]
    LINK_MAKER_FIELD_NUMBER: _ClassVar[int]
    LINK_ISSUED_S_FIELD_NUMBER: _ClassVar[int]
    address: str
    login_secret: str
    api_key: str
    link_maker: str
    link_issued_s: float
    def __init__(self, address: _Optional[str] = ..., login_secret: _Optional[str] = ..., api_key: _Optional[str] = ..., link_maker: _Optional[str] = ..., link_issued_s: _Optional[float] = ...) -> None: ...

class AdmitRequest(_message.Message):
    __slots__ = ("visitor", "permissions", "what", "audited")
    VISITOR_FIELD_NUMBER: _ClassVar[int]
    PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    WHAT_FIELD_NUMBER: _ClassVar[int]
    AUDITED_FIELD_NUMBER: _ClassVar[int]
    visitor: Visitor
    permissions: int
    what: str
    audited: bool
    def __init__(self, visitor: _Optional[_Union[Visitor, _Mapping]] = ..., permissions: _Optional[int] = ..., what: _Optional[str] = ..., audited: _Optional[bool] = ...) -> None: ...

class Person(_message.Message):
    __slots__ = ("rights", "permissions", "issued_s")
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    ISSUED_S_FIELD_NUMBER: _ClassVar[int]
    rights: _access_pb2.Rights
    permissions: int
    issued_s: float
    def __init__(self, rights: _Optional[_Union[_access_pb2.Rights, _Mapping]] = ..., permissions: _Optional[int] = ..., issued_s: _Optional[float] = ...) -> None: ...

class CallForRequest(_message.Message):
    __slots__ = ("visitor", "method", "request")
    VISITOR_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    visitor: Visitor
    method: str
    request: bytes
    def __init__(self, visitor: _Optional[_Union[Visitor, _Mapping]] = ..., method: _Optional[str] = ..., request: _Optional[bytes] = ...) -> None: ...

class CallForReply(_message.Message):
    __slots__ = ("reply",)
    REPLY_FIELD_NUMBER: _ClassVar[int]
    reply: bytes
    def __init__(self, reply: _Optional[bytes] = ...) -> None: ...
