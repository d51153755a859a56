from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MachineKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MACHINE_KIND_UNSPECIFIED: _ClassVar[MachineKind]
    MACHINE_KIND_NODE: _ClassVar[MachineKind]
    MACHINE_KIND_CLIENT: _ClassVar[MachineKind]
    MACHINE_KIND_HOST: _ClassVar[MachineKind]
MACHINE_KIND_UNSPECIFIED: MachineKind
MACHINE_KIND_NODE: MachineKind
MACHINE_KIND_CLIENT: MachineKind
MACHINE_KIND_HOST: MachineKind

class Token(_message.Message):
    __slots__ = ("number", "secret_hash", "kind", "made_ns", "until_ns", "name", "revoked", "used_by", "key_hash", "share", "read_only")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    SECRET_HASH_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    MADE_NS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REVOKED_FIELD_NUMBER: _ClassVar[int]
    USED_BY_FIELD_NUMBER: _ClassVar[int]
    KEY_HASH_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    number: str
    secret_hash: str
    kind: MachineKind
    made_ns: int
    until_ns: int
    name: str
    revoked: bool
    used_by: str
    key_hash: str
    share: int
    read_only: bool
    def __init__(self, number: _Optional[str] = ..., secret_hash: _Optional[str] = ..., kind: _Optional[_Union[MachineKind, str]] = ..., made_ns: _Optional[int] = ..., until_ns: _Optional[int] = ..., name: _Optional[str] = ..., revoked: _Optional[bool] = ..., used_by: _Optional[str] = ..., key_hash: _Optional[str] = ..., share: _Optional[int] = ..., read_only: _Optional[bool] = ...) -> None: ...

class Certificate(_message.Message):
    __slots__ = ("identity", "key_hash", "made_ns", "until_ns")
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    KEY_HASH_FIELD_NUMBER: _ClassVar[int]
    MADE_NS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    identity: str
    key_hash: str
    made_ns: int
    until_ns: int
    def __init__(self, identity: _Optional[str] = ..., key_hash: _Optional[str] = ..., made_ns: _Optional[int] = ..., until_ns: _Optional[int] = ...) -> None: ...

class GetTrustedRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TrustedReply(_message.Message):
    __slots__ = ("certificates", "now_s")
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    NOW_S_FIELD_NUMBER: _ClassVar[int]
    certificates: _containers.RepeatedScalarFieldContainer[bytes]
    now_s: int
    def __init__(self, certificates: _Optional[_Iterable[bytes]] = ..., now_s: _Optional[int] = ...) -> None: ...

class JoinRequest(_message.Message):
    __slots__ = ("number", "secret", "kind", "name", "signing_request", "server")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SIGNING_REQUEST_FIELD_NUMBER: _ClassVar[int]
    SERVER_FIELD_NUMBER: _ClassVar[int]
    number: str
    secret: str
    kind: MachineKind
    name: str
    signing_request: bytes
    server: NewServer
    def __init__(self, number: _Optional[str] = ..., secret: _Optional[str] = ..., kind: _Optional[_Union[MachineKind, str]] = ..., name: _Optional[str] = ..., signing_request: _Optional[bytes] = ..., server: _Optional[_Union[NewServer, _Mapping]] = ...) -> None: ...

class NewServer(_message.Message):
    __slots__ = ("address", "replaces", "disk_uuids", "cluster_id", "has_identity")
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    REPLACES_FIELD_NUMBER: _ClassVar[int]
    DISK_UUIDS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    HAS_IDENTITY_FIELD_NUMBER: _ClassVar[int]
    address: str
    replaces: str
    disk_uuids: _containers.RepeatedScalarFieldContainer[str]
    cluster_id: str
    has_identity: bool
    def __init__(self, address: _Optional[str] = ..., replaces: _Optional[str] = ..., disk_uuids: _Optional[_Iterable[str]] = ..., cluster_id: _Optional[str] = ..., has_identity: _Optional[bool] = ...) -> None: ...

class RenewRequest(_message.Message):
    __slots__ = ("certificate", "signing_request", "signature")
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    SIGNING_REQUEST_FIELD_NUMBER: _ClassVar[int]
    SIGNATURE_FIELD_NUMBER: _ClassVar[int]
    certificate: bytes
    signing_request: bytes
    signature: bytes
    def __init__(self, certificate: _Optional[bytes] = ..., signing_request: _Optional[bytes] = ..., signature: _Optional[bytes] = ...) -> None: ...

class IdentityReply(_message.Message):
    __slots__ = ("certificate", "trusted", "authority_unknown", "has_etcd")
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    TRUSTED_FIELD_NUMBER: _ClassVar[int]
    AUTHORITY_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    HAS_ETCD_FIELD_NUMBER: _ClassVar[int]
    certificate: bytes
    trusted: bytes
    authority_unknown: bool
    has_etcd: bool
    def __init__(self, certificate: _Optional[bytes] = ..., trusted: _Optional[bytes] = ..., authority_unknown: _Optional[bool] = ..., has_etcd: _Optional[bool] = ...) -> None: ...

class GetAuthorityRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AuthorityReply(_message.Message):
    __slots__ = ("authority",)
    AUTHORITY_FIELD_NUMBER: _ClassVar[int]
    authority: bytes
    def __init__(self, authority: _Optional[bytes] = ...) -> None: ...

class CreateTokenRequest(_message.Message):
    __slots__ = ("kind", "valid_s", "name", "share", "read_only", "owner", "reusable")
    KIND_FIELD_NUMBER: _ClassVar[int]
    VALID_S_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    REUSABLE_FIELD_NUMBER: _ClassVar[int]
    kind: MachineKind
    valid_s: int
    name: str
    share: str
    read_only: bool
    owner: str
    reusable: bool
    def __init__(self, kind: _Optional[_Union[MachineKind, str]] = ..., valid_s: _Optional[int] = ..., name: _Optional[str] = ..., share: _Optional[str] = ..., read_only: _Optional[bool] = ..., owner: _Optional[str] = ..., reusable: _Optional[bool] = ...) -> None: ...

class CreateTokenReply(_message.Message):
    __slots__ = ("text", "token")
    TEXT_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    text: str
    token: Token
    def __init__(self, text: _Optional[str] = ..., token: _Optional[_Union[Token, _Mapping]] = ...) -> None: ...

class ListTokensRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListTokensReply(_message.Message):
    __slots__ = ("tokens",)
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    tokens: _containers.RepeatedCompositeFieldContainer[Token]
    def __init__(self, tokens: _Optional[_Iterable[_Union[Token, _Mapping]]] = ...) -> None: ...

class RevokeTokenRequest(_message.Message):
    __slots__ = ("number",)
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    number: str
    def __init__(self, number: _Optional[str] = ...) -> None: ...

class AddEnrolledRequest(_message.Message):
    __slots__ = ("tokens", "certificates")
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    tokens: _containers.RepeatedCompositeFieldContainer[Token]
    certificates: _containers.RepeatedCompositeFieldContainer[Certificate]
    def __init__(self, tokens: _Optional[_Iterable[_Union[Token, _Mapping]]] = ..., certificates: _Optional[_Iterable[_Union[Certificate, _Mapping]]] = ...) -> None: ...

class GetIdentitiesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class IdentitiesReply(_message.Message):
    __slots__ = ("authorities", "certificates")
    AUTHORITIES_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    authorities: _containers.RepeatedScalarFieldContainer[bytes]
    certificates: _containers.RepeatedCompositeFieldContainer[Certificate]
    def __init__(self, authorities: _Optional[_Iterable[bytes]] = ..., certificates: _Optional[_Iterable[_Union[Certificate, _Mapping]]] = ...) -> None: ...

class RotateRequest(_message.Message):
    __slots__ = ("drop_old",)
    DROP_OLD_FIELD_NUMBER: _ClassVar[int]
    drop_old: bool
    def __init__(self, drop_old: _Optional[bool] = ...) -> None: ...
