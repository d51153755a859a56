from wormfs.rpc.v1 import accounts_pb2 as _accounts_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class BeginOidcLoginRequest(_message.Message):
    __slots__ = ("redirect_uri",)
    REDIRECT_URI_FIELD_NUMBER: _ClassVar[int]
    redirect_uri: str
    def __init__(self, redirect_uri: _Optional[str] = ...) -> None: ...

class BeginOidcLoginReply(_message.Message):
    __slots__ = ("url", "secret")
    URL_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    url: str
    secret: str
    def __init__(self, url: _Optional[str] = ..., secret: _Optional[str] = ...) -> None: ...

class FinishOidcLoginRequest(_message.Message):
    __slots__ = ("redirect_uri", "secret", "query", "address")
    REDIRECT_URI_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    redirect_uri: str
    secret: str
    query: str
    address: str
    def __init__(self, redirect_uri: _Optional[str] = ..., secret: _Optional[str] = ..., query: _Optional[str] = ..., address: _Optional[str] = ...) -> None: ...

class CheckOidcTokenRequest(_message.Message):
    __slots__ = ("token", "address")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    token: str
    address: str
    def __init__(self, token: _Optional[str] = ..., address: _Optional[str] = ...) -> None: ...

class OidcStatus(_message.Message):
    __slots__ = ("problem", "active_users", "suspended_users", "logins", "refusals", "missing_shares")
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    ACTIVE_USERS_FIELD_NUMBER: _ClassVar[int]
    SUSPENDED_USERS_FIELD_NUMBER: _ClassVar[int]
    LOGINS_FIELD_NUMBER: _ClassVar[int]
    REFUSALS_FIELD_NUMBER: _ClassVar[int]
    MISSING_SHARES_FIELD_NUMBER: _ClassVar[int]
    problem: str
    active_users: int
    suspended_users: int
    logins: int
    refusals: int
    missing_shares: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, problem: _Optional[str] = ..., active_users: _Optional[int] = ..., suspended_users: _Optional[int] = ..., logins: _Optional[int] = ..., refusals: _Optional[int] = ..., missing_shares: _Optional[_Iterable[str]] = ...) -> None: ...
