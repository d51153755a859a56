"""A TlsSocket as the stream that anycorn reads from and writes to.

anyio's TLSStream has buffers that grow to the longest read and write, and stay until the connection ends.
"""

import socket
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import anyio
import anyio.abc
import trio
from anyio.streams.tls import TLSAttribute

from wormfs.rpc.ssl_records import RECORD_BYTES
from wormfs.rpc.tls import TlsSocket

_RECEIVED = memoryview(bytearray(RECORD_BYTES))
"""For all connections: each copies its bytes out before another task runs."""


class TlsStream(anyio.abc.ByteStream):
    """Raises anyio's errors: anycorn logs any other as a bug."""

    def __init__(self, tls: TlsSocket, plain: socket.socket) -> None:
        """`plain`: another descriptor of the connection, from which anycorn takes the addresses."""
        self._tls = tls
        self._plain = plain
        self._is_closed = False

    @property
    def extra_attributes(self) -> Mapping[Any, Callable[[], Any]]:
        """Without a protocol, anycorn would take the connection for plain HTTP."""
        return {
            anyio.abc.SocketAttribute.raw_socket: lambda: self._plain,
            TLSAttribute.alpn_protocol: lambda: "http/1.1",
        }

    async def receive(self, max_bytes: int = RECORD_BYTES) -> bytes:
        """At least one byte. Raises EndOfStream."""
        await trio.lowlevel.checkpoint()
        count = await self._when_ready(self._tls.recv_into, _RECEIVED[:max_bytes], anyio.wait_readable)
        if not count:
            raise anyio.EndOfStream
        return bytes(_RECEIVED[:count])

    async def send(self, item: bytes) -> None:
        """Returns when the kernel has all bytes."""
        await trio.lowlevel.checkpoint()
        rest = memoryview(item)
        while rest:
            rest = rest[await self._when_ready(self._tls.send, rest, anyio.wait_writable) :]

    async def send_eof(self) -> None:
        """Nothing: the client learns of the end when the connection is closed."""

    async def aclose(self) -> None:
        """Tasks that wait to receive or send get ClosedResourceError."""
        if not self._is_closed:
            self._is_closed = True
            anyio.notify_closing(self._tls.fileno())
            self._tls.close()

    async def _when_ready(
        self, move: Callable[[memoryview], int], view: memoryview, wait: Callable[[int], Awaitable[None]]
    ) -> int:
        while not self._is_closed:
            try:
                return move(view)
            except BlockingIOError:
                pass
            except OSError as error:
                raise anyio.BrokenResourceError from error
            await wait(self._tls.fileno())
        raise anyio.ClosedResourceError
