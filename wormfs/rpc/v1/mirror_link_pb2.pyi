from wormfs.rpc.v1 import access_pb2 as _access_pb2
from wormfs.rpc.v1 import retention_pb2 as _retention_pb2
from wormfs.rpc.v1 import snapshot_stream_pb2 as _snapshot_stream_pb2
from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MirrorToken(_message.Message):
    __slots__ = ("id", "secret", "cluster_id", "name", "addresses", "port", "until_ns")
    ID_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    PORT_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    id: str
    secret: bytes
    cluster_id: str
    name: str
    addresses: _containers.RepeatedScalarFieldContainer[str]
    port: int
    until_ns: int
    def __init__(self, id: _Optional[str] = ..., secret: _Optional[bytes] = ..., cluster_id: _Optional[str] = ..., name: _Optional[str] = ..., addresses: _Optional[_Iterable[str]] = ..., port: _Optional[int] = ..., until_ns: _Optional[int] = ...) -> None: ...

class LinkGreeting(_message.Message):
    __slots__ = ("peer", "cluster_id", "name", "nonce", "sends", "proof", "refusal")
    PEER_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    NONCE_FIELD_NUMBER: _ClassVar[int]
    SENDS_FIELD_NUMBER: _ClassVar[int]
    PROOF_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    peer: str
    cluster_id: str
    name: str
    nonce: bytes
    sends: bool
    proof: bytes
    refusal: str
    def __init__(self, peer: _Optional[str] = ..., cluster_id: _Optional[str] = ..., name: _Optional[str] = ..., nonce: _Optional[bytes] = ..., sends: _Optional[bool] = ..., proof: _Optional[bytes] = ..., refusal: _Optional[str] = ...) -> None: ...

class MirroredQuota(_message.Message):
    __slots__ = ("path", "bytes_max", "files_max")
    PATH_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    FILES_MAX_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    bytes_max: int
    files_max: int
    def __init__(self, path: _Optional[bytes] = ..., bytes_max: _Optional[int] = ..., files_max: _Optional[int] = ...) -> None: ...

class MirroredKey(_message.Message):
    __slots__ = ("key", "access_key", "secret_key", "share_names", "is_mirrored")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ACCESS_KEY_FIELD_NUMBER: _ClassVar[int]
    SECRET_KEY_FIELD_NUMBER: _ClassVar[int]
    SHARE_NAMES_FIELD_NUMBER: _ClassVar[int]
    IS_MIRRORED_FIELD_NUMBER: _ClassVar[int]
    key: _access_pb2.ApiKey
    access_key: str
    secret_key: str
    share_names: _containers.RepeatedScalarFieldContainer[str]
    is_mirrored: bool
    def __init__(self, key: _Optional[_Union[_access_pb2.ApiKey, _Mapping]] = ..., access_key: _Optional[str] = ..., secret_key: _Optional[str] = ..., share_names: _Optional[_Iterable[str]] = ..., is_mirrored: _Optional[bool] = ...) -> None: ...

class MirroredUser(_message.Message):
    __slots__ = ("name", "password_hash", "rights", "keys")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_HASH_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    name: str
    password_hash: str
    rights: _access_pb2.Rights
    keys: _containers.RepeatedCompositeFieldContainer[MirroredKey]
    def __init__(self, name: _Optional[str] = ..., password_hash: _Optional[str] = ..., rights: _Optional[_Union[_access_pb2.Rights, _Mapping]] = ..., keys: _Optional[_Iterable[_Union[MirroredKey, _Mapping]]] = ...) -> None: ...

class KnownUser(_message.Message):
    __slots__ = ("name", "is_copy", "removed_ns", "prints", "unconfirmed", "peer_removed_ns")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IS_COPY_FIELD_NUMBER: _ClassVar[int]
    REMOVED_NS_FIELD_NUMBER: _ClassVar[int]
    PRINTS_FIELD_NUMBER: _ClassVar[int]
    UNCONFIRMED_FIELD_NUMBER: _ClassVar[int]
    PEER_REMOVED_NS_FIELD_NUMBER: _ClassVar[int]
    name: str
    is_copy: bool
    removed_ns: int
    prints: _containers.RepeatedScalarFieldContainer[bytes]
    unconfirmed: _containers.RepeatedScalarFieldContainer[bytes]
    peer_removed_ns: int
    def __init__(self, name: _Optional[str] = ..., is_copy: _Optional[bool] = ..., removed_ns: _Optional[int] = ..., prints: _Optional[_Iterable[bytes]] = ..., unconfirmed: _Optional[_Iterable[bytes]] = ..., peer_removed_ns: _Optional[int] = ...) -> None: ...

class KnownUsers(_message.Message):
    __slots__ = ("present", "removed")
    PRESENT_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    present: _containers.RepeatedCompositeFieldContainer[KnownUser]
    removed: _containers.RepeatedCompositeFieldContainer[KnownUser]
    def __init__(self, present: _Optional[_Iterable[_Union[KnownUser, _Mapping]]] = ..., removed: _Optional[_Iterable[_Union[KnownUser, _Mapping]]] = ...) -> None: ...

class ShareSettings(_message.Message):
    __slots__ = ("quotas", "rules", "users", "has_users", "known", "withholds_secrets")
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    USERS_FIELD_NUMBER: _ClassVar[int]
    HAS_USERS_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    WITHHOLDS_SECRETS_FIELD_NUMBER: _ClassVar[int]
    quotas: _containers.RepeatedCompositeFieldContainer[MirroredQuota]
    rules: _containers.RepeatedCompositeFieldContainer[_retention_pb2.Retained]
    users: _containers.RepeatedCompositeFieldContainer[MirroredUser]
    has_users: bool
    known: KnownUsers
    withholds_secrets: bool
    def __init__(self, quotas: _Optional[_Iterable[_Union[MirroredQuota, _Mapping]]] = ..., rules: _Optional[_Iterable[_Union[_retention_pb2.Retained, _Mapping]]] = ..., users: _Optional[_Iterable[_Union[MirroredUser, _Mapping]]] = ..., has_users: _Optional[bool] = ..., known: _Optional[_Union[KnownUsers, _Mapping]] = ..., withholds_secrets: _Optional[bool] = ...) -> None: ...

class LinkOffer(_message.Message):
    __slots__ = ("mirror", "share", "encrypted", "instants", "is_current", "settings", "gives_way")
    MIRROR_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTED_FIELD_NUMBER: _ClassVar[int]
    INSTANTS_FIELD_NUMBER: _ClassVar[int]
    IS_CURRENT_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    GIVES_WAY_FIELD_NUMBER: _ClassVar[int]
    mirror: str
    share: str
    encrypted: bool
    instants: _containers.RepeatedScalarFieldContainer[str]
    is_current: bool
    settings: ShareSettings
    gives_way: bool
    def __init__(self, mirror: _Optional[str] = ..., share: _Optional[str] = ..., encrypted: _Optional[bool] = ..., instants: _Optional[_Iterable[str]] = ..., is_current: _Optional[bool] = ..., settings: _Optional[_Union[ShareSettings, _Mapping]] = ..., gives_way: _Optional[bool] = ...) -> None: ...

class LinkAnswer(_message.Message):
    __slots__ = ("error", "instant", "receiving", "place", "warning", "is_source", "wants_locks", "known", "takes_whole_instants")
    ERROR_FIELD_NUMBER: _ClassVar[int]
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    RECEIVING_FIELD_NUMBER: _ClassVar[int]
    PLACE_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    IS_SOURCE_FIELD_NUMBER: _ClassVar[int]
    WANTS_LOCKS_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    TAKES_WHOLE_INSTANTS_FIELD_NUMBER: _ClassVar[int]
    error: _types_pb2.ErrorReply
    instant: str
    receiving: str
    place: _snapshot_stream_pb2.StreamPlace
    warning: str
    is_source: bool
    wants_locks: bool
    known: KnownUsers
    takes_whole_instants: bool
    def __init__(self, error: _Optional[_Union[_types_pb2.ErrorReply, _Mapping]] = ..., instant: _Optional[str] = ..., receiving: _Optional[str] = ..., place: _Optional[_Union[_snapshot_stream_pb2.StreamPlace, _Mapping]] = ..., warning: _Optional[str] = ..., is_source: _Optional[bool] = ..., wants_locks: _Optional[bool] = ..., known: _Optional[_Union[KnownUsers, _Mapping]] = ..., takes_whole_instants: _Optional[bool] = ...) -> None: ...

class LinkStream(_message.Message):
    __slots__ = ("mirror", "instant", "since", "age_ns", "settings")
    MIRROR_FIELD_NUMBER: _ClassVar[int]
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    AGE_NS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    mirror: str
    instant: str
    since: str
    age_ns: int
    settings: ShareSettings
    def __init__(self, mirror: _Optional[str] = ..., instant: _Optional[str] = ..., since: _Optional[str] = ..., age_ns: _Optional[int] = ..., settings: _Optional[_Union[ShareSettings, _Mapping]] = ...) -> None: ...

class LinkRecords(_message.Message):
    __slots__ = ("records",)
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedCompositeFieldContainer[_snapshot_stream_pb2.StreamRecord]
    def __init__(self, records: _Optional[_Iterable[_Union[_snapshot_stream_pb2.StreamRecord, _Mapping]]] = ...) -> None: ...

class LinkInstant(_message.Message):
    __slots__ = ("mirror", "instant")
    MIRROR_FIELD_NUMBER: _ClassVar[int]
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    mirror: str
    instant: str
    def __init__(self, mirror: _Optional[str] = ..., instant: _Optional[str] = ...) -> None: ...

class PathDigest(_message.Message):
    __slots__ = ("path", "attributes", "content", "size_bytes", "lock")
    PATH_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    attributes: bytes
    content: bytes
    size_bytes: int
    lock: _retention_pb2.RetentionLock
    def __init__(self, path: _Optional[bytes] = ..., attributes: _Optional[bytes] = ..., content: _Optional[bytes] = ..., size_bytes: _Optional[int] = ..., lock: _Optional[_Union[_retention_pb2.RetentionLock, _Mapping]] = ...) -> None: ...

class LinkDigests(_message.Message):
    __slots__ = ("digests", "end")
    DIGESTS_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    digests: _containers.RepeatedCompositeFieldContainer[PathDigest]
    end: bool
    def __init__(self, digests: _Optional[_Iterable[_Union[PathDigest, _Mapping]]] = ..., end: _Optional[bool] = ...) -> None: ...

class LinkListing(_message.Message):
    __slots__ = ("mirrors",)
    MIRRORS_FIELD_NUMBER: _ClassVar[int]
    mirrors: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, mirrors: _Optional[_Iterable[str]] = ...) -> None: ...

class LinkMessage(_message.Message):
    __slots__ = ("offer", "answer", "stream", "records", "hand_over", "verify", "digests", "listing")
    OFFER_FIELD_NUMBER: _ClassVar[int]
    ANSWER_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    HAND_OVER_FIELD_NUMBER: _ClassVar[int]
    VERIFY_FIELD_NUMBER: _ClassVar[int]
    DIGESTS_FIELD_NUMBER: _ClassVar[int]
    LISTING_FIELD_NUMBER: _ClassVar[int]
    offer: LinkOffer
    answer: LinkAnswer
    stream: LinkStream
    records: LinkRecords
    hand_over: LinkInstant
    verify: LinkInstant
    digests: LinkDigests
    listing: LinkListing
    def __init__(self, offer: _Optional[_Union[LinkOffer, _Mapping]] = ..., answer: _Optional[_Union[LinkAnswer, _Mapping]] = ..., stream: _Optional[_Union[LinkStream, _Mapping]] = ..., records: _Optional[_Union[LinkRecords, _Mapping]] = ..., hand_over: _Optional[_Union[LinkInstant, _Mapping]] = ..., verify: _Optional[_Union[LinkInstant, _Mapping]] = ..., digests: _Optional[_Union[LinkDigests, _Mapping]] = ..., listing: _Optional[_Union[LinkListing, _Mapping]] = ...) -> None: ...
