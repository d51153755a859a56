"""Every method of every service, and what servers push.

Streams and gRPC share this table; proto/wormfs/v1 says what each method does, and `make proto` makes the
constants from it.
"""

from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message

from wormfs.rpc.method import Method as Method
from wormfs.rpc.method import Reply as Reply
from wormfs.rpc.method import Request as Request
from wormfs.rpc.method import number_of as number_of
from wormfs.rpc.v1 import metadata_pb2, people_pb2, relay_pb2, replication_pb2
from wormfs.rpc.v1.methods import *  # noqa: F403

METHODS: tuple[Method[Any, Any], ...] = tuple(
    value for value in list(globals().values()) if isinstance(value, Method)
)
PUSHED: Mapping[int, type[Message]] = {
    number_of(message.DESCRIPTOR.full_name): message
    for message in (
        metadata_pb2.Recall,
        metadata_pb2.KeepEntries,
        metadata_pb2.AskUsed,
        metadata_pb2.AskUnsaved,
        people_pb2.CallForReply,
        relay_pb2.RelayTicket,
        replication_pb2.Events,
    )
}
"""What a server may push on a stream, by the number in its frame."""
PUSHED_WITH_REPLY = frozenset({number_of(metadata_pb2.KeepEntries.DESCRIPTOR.full_name)})
"""These messages belong to the reply that follows them: a client does not count them as pushes."""
NOTICES = frozenset((METADATA_TELL_OWN.number, METADATA_RECALL_DONE.number))  # noqa: F405
"""The methods that may be sent without asking for a reply."""
_WRITE_CHUNKS = CHUNKS_PUT_CHUNK, CHUNKS_PUT_STRIPE, CHUNKS_FORWARD_CHUNK, CHUNKS_HOLD_FILE  # noqa: F405
MOVE_CHUNKS = frozenset(each.number for each in (*_WRITE_CHUNKS, CHUNKS_GET_CHUNK, REBUILDS_READ_CHUNKS))  # noqa: F405
"""A connection that has called one of these will mostly carry chunks."""
SERVED_IN_THREADS = CHUNKS_GET_CHUNK, CHUNKS_PUT_CHUNK, CHUNKS_FORWARD_CHUNK  # noqa: F405
"""The data threads answer these where they can. The order is that of `enum method` in native/server.h."""
STREAMED = frozenset((METADATA_TELL_OWN.number,))  # noqa: F405
"""Notices that nobody waits for: a server may read them in batches."""
