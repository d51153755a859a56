from wormfs.rpc.v1 import chunk_pb2 as _chunk_pb2
from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ChunkChallenge(_message.Message):
    __slots__ = ("disk", "chunk", "nonce", "offset_bytes", "link_count")
    DISK_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    NONCE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LINK_COUNT_FIELD_NUMBER: _ClassVar[int]
    disk: int
    chunk: _chunk_pb2.ChunkId
    nonce: bytes
    offset_bytes: int
    link_count: int
    def __init__(self, disk: _Optional[int] = ..., chunk: _Optional[_Union[_chunk_pb2.ChunkId, _Mapping]] = ..., nonce: _Optional[bytes] = ..., offset_bytes: _Optional[int] = ..., link_count: _Optional[int] = ...) -> None: ...

class ProveRequest(_message.Message):
    __slots__ = ("node", "challenges")
    NODE_FIELD_NUMBER: _ClassVar[int]
    CHALLENGES_FIELD_NUMBER: _ClassVar[int]
    node: str
    challenges: _containers.RepeatedCompositeFieldContainer[ChunkChallenge]
    def __init__(self, node: _Optional[str] = ..., challenges: _Optional[_Iterable[_Union[ChunkChallenge, _Mapping]]] = ...) -> None: ...

class ChunkAnswer(_message.Message):
    __slots__ = ("sample", "digest")
    SAMPLE_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    sample: bytes
    digest: bytes
    def __init__(self, sample: _Optional[bytes] = ..., digest: _Optional[bytes] = ...) -> None: ...

class ProveReply(_message.Message):
    __slots__ = ("answers",)
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    answers: _containers.RepeatedCompositeFieldContainer[ChunkAnswer]
    def __init__(self, answers: _Optional[_Iterable[_Union[ChunkAnswer, _Mapping]]] = ...) -> None: ...

class HostedDay(_message.Message):
    __slots__ = ("disk", "day", "passed", "late", "missed", "lost", "wrong", "looks", "online_looks", "replies", "reply_ms")
    DISK_FIELD_NUMBER: _ClassVar[int]
    DAY_FIELD_NUMBER: _ClassVar[int]
    PASSED_FIELD_NUMBER: _ClassVar[int]
    LATE_FIELD_NUMBER: _ClassVar[int]
    MISSED_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    WRONG_FIELD_NUMBER: _ClassVar[int]
    LOOKS_FIELD_NUMBER: _ClassVar[int]
    ONLINE_LOOKS_FIELD_NUMBER: _ClassVar[int]
    REPLIES_FIELD_NUMBER: _ClassVar[int]
    REPLY_MS_FIELD_NUMBER: _ClassVar[int]
    disk: int
    day: int
    passed: int
    late: int
    missed: int
    lost: int
    wrong: int
    looks: int
    online_looks: int
    replies: int
    reply_ms: int
    def __init__(self, disk: _Optional[int] = ..., day: _Optional[int] = ..., passed: _Optional[int] = ..., late: _Optional[int] = ..., missed: _Optional[int] = ..., lost: _Optional[int] = ..., wrong: _Optional[int] = ..., looks: _Optional[int] = ..., online_looks: _Optional[int] = ..., replies: _Optional[int] = ..., reply_ms: _Optional[int] = ...) -> None: ...

class HostedDisk(_message.Message):
    __slots__ = ("disk", "node", "owner", "online", "chunk_bytes", "reputation", "uptime", "shunned", "reasons", "days")
    DISK_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    ONLINE_FIELD_NUMBER: _ClassVar[int]
    CHUNK_BYTES_FIELD_NUMBER: _ClassVar[int]
    REPUTATION_FIELD_NUMBER: _ClassVar[int]
    UPTIME_FIELD_NUMBER: _ClassVar[int]
    SHUNNED_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    DAYS_FIELD_NUMBER: _ClassVar[int]
    disk: int
    node: str
    owner: str
    online: bool
    chunk_bytes: int
    reputation: int
    uptime: int
    shunned: bool
    reasons: _containers.RepeatedScalarFieldContainer[str]
    days: _containers.RepeatedCompositeFieldContainer[HostedDay]
    def __init__(self, disk: _Optional[int] = ..., node: _Optional[str] = ..., owner: _Optional[str] = ..., online: _Optional[bool] = ..., chunk_bytes: _Optional[int] = ..., reputation: _Optional[int] = ..., uptime: _Optional[int] = ..., shunned: _Optional[bool] = ..., reasons: _Optional[_Iterable[str]] = ..., days: _Optional[_Iterable[_Union[HostedDay, _Mapping]]] = ...) -> None: ...

class ListHostsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListHostsReply(_message.Message):
    __slots__ = ("disks", "day")
    DISKS_FIELD_NUMBER: _ClassVar[int]
    DAY_FIELD_NUMBER: _ClassVar[int]
    disks: _containers.RepeatedCompositeFieldContainer[HostedDisk]
    day: int
    def __init__(self, disks: _Optional[_Iterable[_Union[HostedDisk, _Mapping]]] = ..., day: _Optional[int] = ...) -> None: ...

class PardonRequest(_message.Message):
    __slots__ = ("disk",)
    DISK_FIELD_NUMBER: _ClassVar[int]
    disk: int
    def __init__(self, disk: _Optional[int] = ...) -> None: ...
