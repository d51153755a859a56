"""What may be sent to a hosted node, and what is believed of its answers (docs/hosting/hosting.md). No I/O.

Every connection to a hosted node keeps these rules (dialing.py), so no caller can forget them.
"""

from typing import Any

from google.protobuf.message import Message

from wormfs.core import errors
from wormfs.core.errors import ProtocolError, WormError
from wormfs.core.wording import printable
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import chunk_pb2

MESSAGE_MAX_BYTES = 1 << 20
"""The longest honest reply is a page of 1,000 chunks. Parsing a long one stops the caller's event loop."""
_TEXT_MAX = 400
_METHODS = frozenset(
    method.number
    for method in (
        m.CHUNKS_PUT_CHUNK,
        m.CHUNKS_GET_CHUNK,
        m.CHUNKS_DELETE_CHUNKS,
        m.CHUNKS_LIST_CHUNKS,
        m.CHUNKS_CHECK_CHUNKS,
        m.PROOFS_PROVE,
    )
)
_ERRORS = frozenset(
    (
        WormError,
        errors.CapabilityError,
        errors.ChunkError,
        errors.DeadlineError,
        errors.NoSpaceError,
        errors.NotFoundError,
        errors.ProtocolError,
        errors.RefusedError,
        errors.UnavailableError,
    )
)
"""These speak of the node or its chunk. Others, such as NotMasterError, would speak of the caller."""


def check_method(method: m.Method[Any, Any], address: str) -> None:
    """Raise ProtocolError unless a hosted node may get this request."""
    if method.number not in _METHODS:
        raise ProtocolError(f"{address} is a hosted node, and is asked for chunks only: {method.short_name}")


def believed_error(error: WormError) -> WormError:
    """An error of a harmless kind, with a text that is safe for logs and terminals."""
    kind = next(each for each in type(error).__mro__ if each in _ERRORS)
    made: WormError = kind(printable(error.message, _TEXT_MAX))
    return made


def trim_reply(request: Message, reply: Message) -> None:
    """Take out of a reply what was not asked for, and make its texts safe."""
    if isinstance(request, chunk_pb2.CheckChunksRequest) and isinstance(reply, chunk_pb2.CheckChunksReply):
        said = {_name(info.chunk): info for info in reply.damaged[: len(request.chunks)]}
        damaged = [_believed(said[name]) for name in map(_name, request.chunks) if name in said]
        reply.ClearField("damaged")
        reply.damaged.extend(damaged)
    elif isinstance(request, chunk_pb2.ListChunksRequest) and isinstance(reply, chunk_pb2.ListChunksReply):
        chunks = [_believed(info) for info in reply.chunks[: request.limit or 1000]]
        reply.ClearField("chunks")
        reply.chunks.extend(chunks)
    elif isinstance(request, chunk_pb2.DeleteChunksRequest) and isinstance(
        reply, chunk_pb2.DeleteChunksReply
    ):
        del reply.failed[len(request.chunks) :]


def _name(chunk: chunk_pb2.ChunkId) -> tuple[int, int, int]:
    return chunk.file, chunk.stripe_id, chunk.index


def _believed(info: chunk_pb2.ChunkInfo) -> chunk_pb2.ChunkInfo:
    return chunk_pb2.ChunkInfo(
        chunk=info.chunk,
        length_bytes=info.length_bytes,
        path=printable(info.path, _TEXT_MAX),
        problem=printable(info.problem, _TEXT_MAX),
    )
