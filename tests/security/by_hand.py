"""A client that speaks the protocol by hand: it may send what no honest mount does."""

import ssl
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from google.protobuf.message import Message

from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import chunk_pb2, filesystem_pb2, metadata_pb2, types_pb2

CALL_S = 10.0


class Client:
    """What somebody can do who has a connection, and knows the protocol."""

    def __init__(self, connection: StreamConnection) -> None:
        self._connection = connection
        self.closed = connection.closed
        self.session = 0
        self.pushed: list[Message] = []

    async def call(self, method: m.Method[Any, Any], request: Any, into: bytearray | None = None) -> Any:
        """Call a method as the machine that connected."""
        if self.session and hasattr(request, "caller"):
            request.caller.session_id = self.session
        views = [memoryview(into)] if into else []
        return (await self._connection.call(method, request, timeout_s=CALL_S, into=views)).message

    async def begin(self) -> metadata_pb2.OpenSessionReply:
        """Open a session, as a mount does."""
        opening = metadata_pb2.OpenSessionRequest(label="somebody")
        reply: metadata_pb2.OpenSessionReply = await self.call(m.METADATA_OPEN_SESSION, opening)
        self.session = reply.session_id
        return reply

    async def find(self, path: bytes) -> int:
        """The inode of a path."""
        inode = 1
        for name in path.strip(b"/").split(b"/"):
            found = await self.call(m.METADATA_LOOKUP, filesystem_pb2.LookupRequest(parent=inode, name=name))
            inode = found.attributes.inode
        return inode

    async def make(self, parent: int, name: bytes, kind: int = stat.S_IFREG) -> int:
        """Make something in a directory; its inode."""
        wanted = filesystem_pb2.MakeNodeRequest(parent=parent, name=name, mode=kind | 0o600)
        made = await self.call(m.METADATA_MAKE_NODE, wanted)
        return int(made.attributes.inode)

    async def first_chunk(self, inode: int, stripe: types_pb2.Stripe, capability: bytes) -> bytes:
        """What a node sends for the first chunk of a stripe."""
        content = bytearray(stripe.chunk_length_bytes)
        request = chunk_pb2.GetChunkRequest(
            disk=stripe.disks[0],
            chunk=chunk_pb2.ChunkId(file=stripe.file or inode, stripe_id=stripe.stripe_id, index=0),
            capability=capability,
        )
        await self.call(m.CHUNKS_GET_CHUNK, request, content)
        return bytes(content)


@asynccontextmanager
async def connected(address: str, tls: ssl.SSLContext | None = None) -> AsyncIterator[Client]:
    """Connect to a node."""
    async with open_connection([address], timeout_s=CALL_S, tls=tls) as connection:
        client = Client(connection)
        connection.on_push = client.pushed.append
        yield client


def nobody(latest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> ssl.SSLContext:
    """TLS without a certificate, and without looking at the node's."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = latest
    return context
