from wormfs.rpc.v1 import types_pb2 as _types_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class EchoMessage(_message.Message):
    __slots__ = ("padding",)
    PADDING_FIELD_NUMBER: _ClassVar[int]
    padding: bytes
    def __init__(self, padding: _Optional[bytes] = ...) -> None: ...

class ChunkId(_message.Message):
    __slots__ = ("file", "stripe_id", "index")
    FILE_FIELD_NUMBER: _ClassVar[int]
    STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    file: int
    stripe_id: int
    index: int
    def __init__(self, file: _Optional[int] = ..., stripe_id: _Optional[int] = ..., index: _Optional[int] = ...) -> None: ...

class PutChunkRequest(_message.Message):
    __slots__ = ("cluster_id", "disk", "chunk", "k", "m", "codec", "stripe_index", "stripe_size_bytes", "stripe_length_bytes", "checksums", "data", "upkeep", "capability", "defer_flush", "frees_space", "compressed")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    DISK_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    K_FIELD_NUMBER: _ClassVar[int]
    M_FIELD_NUMBER: _ClassVar[int]
    CODEC_FIELD_NUMBER: _ClassVar[int]
    STRIPE_INDEX_FIELD_NUMBER: _ClassVar[int]
    STRIPE_SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    STRIPE_LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    CHECKSUMS_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    UPKEEP_FIELD_NUMBER: _ClassVar[int]
    CAPABILITY_FIELD_NUMBER: _ClassVar[int]
    DEFER_FLUSH_FIELD_NUMBER: _ClassVar[int]
    FREES_SPACE_FIELD_NUMBER: _ClassVar[int]
    COMPRESSED_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    disk: int
    chunk: ChunkId
    k: int
    m: int
    codec: _types_pb2.Codec
    stripe_index: int
    stripe_size_bytes: int
    stripe_length_bytes: int
    checksums: bytes
    data: bytes
    upkeep: bool
    capability: bytes
    defer_flush: bool
    frees_space: bool
    compressed: bool
    def __init__(self, cluster_id: _Optional[str] = ..., disk: _Optional[int] = ..., chunk: _Optional[_Union[ChunkId, _Mapping]] = ..., k: _Optional[int] = ..., m: _Optional[int] = ..., codec: _Optional[_Union[_types_pb2.Codec, str]] = ..., stripe_index: _Optional[int] = ..., stripe_size_bytes: _Optional[int] = ..., stripe_length_bytes: _Optional[int] = ..., checksums: _Optional[bytes] = ..., data: _Optional[bytes] = ..., upkeep: _Optional[bool] = ..., capability: _Optional[bytes] = ..., defer_flush: _Optional[bool] = ..., frees_space: _Optional[bool] = ..., compressed: _Optional[bool] = ...) -> None: ...

class PutChunkReply(_message.Message):
    __slots__ = ("users_bytes_s", "ticket")
    USERS_BYTES_S_FIELD_NUMBER: _ClassVar[int]
    TICKET_FIELD_NUMBER: _ClassVar[int]
    users_bytes_s: int
    ticket: int
    def __init__(self, users_bytes_s: _Optional[int] = ..., ticket: _Optional[int] = ...) -> None: ...

class PutStripeRequest(_message.Message):
    __slots__ = ("chunks", "limit_ms", "data")
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    LIMIT_MS_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    chunks: _containers.RepeatedCompositeFieldContainer[PutChunkRequest]
    limit_ms: int
    data: bytes
    def __init__(self, chunks: _Optional[_Iterable[_Union[PutChunkRequest, _Mapping]]] = ..., limit_ms: _Optional[int] = ..., data: _Optional[bytes] = ...) -> None: ...

class PutStripeReply(_message.Message):
    __slots__ = ("tickets",)
    TICKETS_FIELD_NUMBER: _ClassVar[int]
    tickets: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, tickets: _Optional[_Iterable[int]] = ...) -> None: ...

class HoldFileRequest(_message.Message):
    __slots__ = ("secret", "number", "data")
    SECRET_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    secret: bytes
    number: int
    data: bytes
    def __init__(self, secret: _Optional[bytes] = ..., number: _Optional[int] = ..., data: _Optional[bytes] = ...) -> None: ...

class HoldFileReply(_message.Message):
    __slots__ = ("takes_more", "reserved_bytes")
    TAKES_MORE_FIELD_NUMBER: _ClassVar[int]
    RESERVED_BYTES_FIELD_NUMBER: _ClassVar[int]
    takes_more: bool
    reserved_bytes: int
    def __init__(self, takes_more: _Optional[bool] = ..., reserved_bytes: _Optional[int] = ...) -> None: ...

class PutPackRequest(_message.Message):
    __slots__ = ("stripe", "length_bytes", "secret", "parts", "data")
    STRIPE_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    stripe: PutStripeRequest
    length_bytes: int
    secret: bytes
    parts: _containers.RepeatedCompositeFieldContainer[PackPart]
    data: bytes
    def __init__(self, stripe: _Optional[_Union[PutStripeRequest, _Mapping]] = ..., length_bytes: _Optional[int] = ..., secret: _Optional[bytes] = ..., parts: _Optional[_Iterable[_Union[PackPart, _Mapping]]] = ..., data: _Optional[bytes] = ...) -> None: ...

class PackPart(_message.Message):
    __slots__ = ("offset_bytes", "length_bytes", "number")
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    offset_bytes: int
    length_bytes: int
    number: int
    def __init__(self, offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ..., number: _Optional[int] = ...) -> None: ...

class ReleaseFilesRequest(_message.Message):
    __slots__ = ("secret", "numbers")
    SECRET_FIELD_NUMBER: _ClassVar[int]
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    secret: bytes
    numbers: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, secret: _Optional[bytes] = ..., numbers: _Optional[_Iterable[int]] = ...) -> None: ...

class FetchFileRequest(_message.Message):
    __slots__ = ("secret", "number", "offset_bytes", "length_bytes")
    SECRET_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    secret: bytes
    number: int
    offset_bytes: int
    length_bytes: int
    def __init__(self, secret: _Optional[bytes] = ..., number: _Optional[int] = ..., offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ...) -> None: ...

class FetchFileReply(_message.Message):
    __slots__ = ("data",)
    DATA_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    def __init__(self, data: _Optional[bytes] = ...) -> None: ...

class FlushChunksRequest(_message.Message):
    __slots__ = ("disk", "tickets")
    DISK_FIELD_NUMBER: _ClassVar[int]
    TICKETS_FIELD_NUMBER: _ClassVar[int]
    disk: int
    tickets: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, disk: _Optional[int] = ..., tickets: _Optional[_Iterable[int]] = ...) -> None: ...

class FlushChunksReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetChunkRequest(_message.Message):
    __slots__ = ("disk", "chunk", "offset_bytes", "length_bytes", "upkeep", "capability")
    DISK_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    UPKEEP_FIELD_NUMBER: _ClassVar[int]
    CAPABILITY_FIELD_NUMBER: _ClassVar[int]
    disk: int
    chunk: ChunkId
    offset_bytes: int
    length_bytes: int
    upkeep: bool
    capability: bytes
    def __init__(self, disk: _Optional[int] = ..., chunk: _Optional[_Union[ChunkId, _Mapping]] = ..., offset_bytes: _Optional[int] = ..., length_bytes: _Optional[int] = ..., upkeep: _Optional[bool] = ..., capability: _Optional[bytes] = ...) -> None: ...

class GetChunkReply(_message.Message):
    __slots__ = ("offset_bytes", "checksums", "data", "users_bytes_s")
    OFFSET_BYTES_FIELD_NUMBER: _ClassVar[int]
    CHECKSUMS_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    USERS_BYTES_S_FIELD_NUMBER: _ClassVar[int]
    offset_bytes: int
    checksums: bytes
    data: bytes
    users_bytes_s: int
    def __init__(self, offset_bytes: _Optional[int] = ..., checksums: _Optional[bytes] = ..., data: _Optional[bytes] = ..., users_bytes_s: _Optional[int] = ...) -> None: ...

class DeleteChunksRequest(_message.Message):
    __slots__ = ("disk", "chunks")
    DISK_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    disk: int
    chunks: _containers.RepeatedCompositeFieldContainer[ChunkId]
    def __init__(self, disk: _Optional[int] = ..., chunks: _Optional[_Iterable[_Union[ChunkId, _Mapping]]] = ...) -> None: ...

class DeleteChunksReply(_message.Message):
    __slots__ = ("failed",)
    FAILED_FIELD_NUMBER: _ClassVar[int]
    failed: _containers.RepeatedCompositeFieldContainer[ChunkId]
    def __init__(self, failed: _Optional[_Iterable[_Union[ChunkId, _Mapping]]] = ...) -> None: ...

class ListChunksRequest(_message.Message):
    __slots__ = ("disk", "after", "limit", "verify")
    DISK_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    VERIFY_FIELD_NUMBER: _ClassVar[int]
    disk: int
    after: bytes
    limit: int
    verify: bool
    def __init__(self, disk: _Optional[int] = ..., after: _Optional[bytes] = ..., limit: _Optional[int] = ..., verify: _Optional[bool] = ...) -> None: ...

class CheckChunksRequest(_message.Message):
    __slots__ = ("disk", "chunks", "verify", "only_layouts")
    DISK_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    VERIFY_FIELD_NUMBER: _ClassVar[int]
    ONLY_LAYOUTS_FIELD_NUMBER: _ClassVar[int]
    disk: int
    chunks: _containers.RepeatedCompositeFieldContainer[ChunkId]
    verify: bool
    only_layouts: bool
    def __init__(self, disk: _Optional[int] = ..., chunks: _Optional[_Iterable[_Union[ChunkId, _Mapping]]] = ..., verify: _Optional[bool] = ..., only_layouts: _Optional[bool] = ...) -> None: ...

class CheckChunksReply(_message.Message):
    __slots__ = ("damaged", "users_bytes_s", "layouts")
    DAMAGED_FIELD_NUMBER: _ClassVar[int]
    USERS_BYTES_S_FIELD_NUMBER: _ClassVar[int]
    LAYOUTS_FIELD_NUMBER: _ClassVar[int]
    damaged: _containers.RepeatedCompositeFieldContainer[ChunkInfo]
    users_bytes_s: int
    layouts: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, damaged: _Optional[_Iterable[_Union[ChunkInfo, _Mapping]]] = ..., users_bytes_s: _Optional[int] = ..., layouts: _Optional[_Iterable[int]] = ...) -> None: ...

class ChunkInfo(_message.Message):
    __slots__ = ("chunk", "length_bytes", "path", "problem")
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    chunk: ChunkId
    length_bytes: int
    path: str
    problem: str
    def __init__(self, chunk: _Optional[_Union[ChunkId, _Mapping]] = ..., length_bytes: _Optional[int] = ..., path: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...

class ListChunksReply(_message.Message):
    __slots__ = ("chunks", "next")
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    chunks: _containers.RepeatedCompositeFieldContainer[ChunkInfo]
    next: bytes
    def __init__(self, chunks: _Optional[_Iterable[_Union[ChunkInfo, _Mapping]]] = ..., next: _Optional[bytes] = ...) -> None: ...
