from wormfs.rpc.v1 import chunk_pb2 as _chunk_pb2
from wormfs.rpc.v1 import cluster_pb2 as _cluster_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SourceChunk(_message.Message):
    __slots__ = ("index", "disk", "node")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    DISK_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    index: int
    disk: int
    node: int
    def __init__(self, index: _Optional[int] = ..., disk: _Optional[int] = ..., node: _Optional[int] = ...) -> None: ...

class Rebuild(_message.Message):
    __slots__ = ("put", "length_bytes", "sources")
    PUT_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    SOURCES_FIELD_NUMBER: _ClassVar[int]
    put: _chunk_pb2.PutChunkRequest
    length_bytes: int
    sources: _containers.RepeatedCompositeFieldContainer[SourceChunk]
    def __init__(self, put: _Optional[_Union[_chunk_pb2.PutChunkRequest, _Mapping]] = ..., length_bytes: _Optional[int] = ..., sources: _Optional[_Iterable[_Union[SourceChunk, _Mapping]]] = ...) -> None: ...

class RebuildChunksRequest(_message.Message):
    __slots__ = ("rebuilds", "nodes")
    REBUILDS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    rebuilds: _containers.RepeatedCompositeFieldContainer[Rebuild]
    nodes: _containers.RepeatedCompositeFieldContainer[_cluster_pb2.NodeInfo]
    def __init__(self, rebuilds: _Optional[_Iterable[_Union[Rebuild, _Mapping]]] = ..., nodes: _Optional[_Iterable[_Union[_cluster_pb2.NodeInfo, _Mapping]]] = ...) -> None: ...

class RebuildChunksReply(_message.Message):
    __slots__ = ("problems", "users_bytes_s")
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    USERS_BYTES_S_FIELD_NUMBER: _ClassVar[int]
    problems: _containers.RepeatedScalarFieldContainer[str]
    users_bytes_s: int
    def __init__(self, problems: _Optional[_Iterable[str]] = ..., users_bytes_s: _Optional[int] = ...) -> None: ...

class ReadChunksRequest(_message.Message):
    __slots__ = ("disk", "chunks", "lengths_bytes")
    DISK_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    LENGTHS_BYTES_FIELD_NUMBER: _ClassVar[int]
    disk: int
    chunks: _containers.RepeatedCompositeFieldContainer[_chunk_pb2.ChunkId]
    lengths_bytes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, disk: _Optional[int] = ..., chunks: _Optional[_Iterable[_Union[_chunk_pb2.ChunkId, _Mapping]]] = ..., lengths_bytes: _Optional[_Iterable[int]] = ...) -> None: ...

class ReadChunksReply(_message.Message):
    __slots__ = ("checksums", "problems", "data", "users_bytes_s")
    CHECKSUMS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    USERS_BYTES_S_FIELD_NUMBER: _ClassVar[int]
    checksums: _containers.RepeatedScalarFieldContainer[bytes]
    problems: _containers.RepeatedScalarFieldContainer[str]
    data: bytes
    users_bytes_s: int
    def __init__(self, checksums: _Optional[_Iterable[bytes]] = ..., problems: _Optional[_Iterable[str]] = ..., data: _Optional[bytes] = ..., users_bytes_s: _Optional[int] = ...) -> None: ...
