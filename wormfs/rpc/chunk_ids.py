"""Converts the name of a chunk between its message and the core's type."""

from wormfs.core.types import ChunkKey
from wormfs.rpc.v1 import chunk_pb2


def key_from(chunk: chunk_pb2.ChunkId) -> ChunkKey:
    """The core's type of a chunk's name."""
    return ChunkKey(chunk.file, chunk.stripe_id, chunk.index)


def id_from(key: ChunkKey) -> chunk_pb2.ChunkId:
    """The message of a chunk's name."""
    return chunk_pb2.ChunkId(file=key.file, stripe_id=key.stripe_id, index=key.index)
