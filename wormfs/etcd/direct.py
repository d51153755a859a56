"""Short gRPC calls to one etcd member from the event loop, one at a time on a link: for appends and polls.

grpcio starts a thread for each call, and wakes the loop from there. That takes several times the processor
time of this module. It speaks only the HTTP/2 (RFC 9113) that a successful call needs, and decodes no
headers. After any failure the caller repeats the call through grpcio, which tells the reason.
"""

import socket
import struct
from contextlib import suppress
from functools import lru_cache
from math import inf

import trio

from wormfs.core.errors import ConfigError
from wormfs.etcd.tls import TlsFiles
from wormfs.rpc.link import LinkSocket
from wormfs.rpc.sockets import adopt
from wormfs.rpc.tls import TlsSocket, shake_hands
from wormfs.system.event_loop import WaitInPlace

REQUEST_MAX_BYTES = 60_000
"""Within the window that each stream has at its start."""
_REPLY_MAX_BYTES = 1 << 15
_FRAME_MAX_BYTES = 1 << 14
_FIRST_WINDOW_BYTES = 65_535
_STREAM_MAX = (1 << 31) - 1
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
_END_STREAM = _ACK = 1
_END_HEADERS, _PADDED = 4, 8
_PADDING_MAX_BYTES = 256  # with the byte that has its length
_WINDOW_UPDATE_BYTES = 13
_RECORD_OVERHEAD_BYTES = 22  # of TLS 1.3
_RECORD_OVERHEAD_MAX_BYTES = 29  # of TLS 1.2
_SACK_BYTES = 12
"""A segment that is sent again may get this TCP option. It must still fit, or two packets would leave."""
_FRAME = struct.Struct("!IBI")  # length in 24 bits and type, flags, stream
_MESSAGE = struct.Struct("!BI")  # gRPC's prefix: compressed, length


class DirectCallError(Exception):
    """No reply came. etcd may have done the request."""


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return _FRAME.pack(len(payload) << 8 | kind, flags, stream) + payload


def _text(value: str) -> bytes:
    """A string of HPACK (RFC 7541, 5.1 and 5.2), without Huffman coding."""
    raw = value.encode()
    length, rest = [min(len(raw), 127)], len(raw) - 127
    while rest >= 0:
        rest, low = divmod(rest, 128)
        length.append(low | (128 if rest else 0))
        rest = rest or -1
    return bytes(length) + raw


@lru_cache(maxsize=64)
def header_block(address: str, path: str, token: str, *, secure: bool, needs_leader: bool = True) -> bytes:
    """The headers of a call, as literals that no table keeps."""
    headers = {
        ":method": "POST",
        ":scheme": "https" if secure else "http",
        ":path": path,
        ":authority": address,
        "content-type": "application/grpc",
        "te": "trailers",
        **({"hasleader": "true"} if needs_leader else {}),
        **({"token": token} if token else {}),
    }
    return b"".join([b"\0" + _text(name) + _text(value) for name, value in headers.items()])


class DirectLink:
    """One connection. Made by `connect`; after an error or a cancellation it must be closed."""

    def __init__(self, sock: LinkSocket, tcp: socket.socket | None = None) -> None:
        """`tcp`: the socket below `sock`, or `sock` itself. Without it, every frame wakes a call."""
        self._sock = sock
        self._tcp = tcp
        self._in_place = WaitInPlace(sock.fileno())
        self._update_bytes = _WINDOW_UPDATE_BYTES + (0 if sock is tcp else _RECORD_OVERHEAD_BYTES)
        self._wakes_at_bytes = 1
        self._stream = -1
        self._until_s = inf  # of the call. Most calls end without a task switch, and need no cancel scope
        self._window_bytes = _FIRST_WINDOW_BYTES  # of the connection, for what this side sends
        self._owed = _PREFACE + _frame(_SETTINGS, 0, 0)  # leaves with the next request
        self._received_bytes = 0  # of DATA, since the server's window was opened last
        self._buffer = memoryview(bytearray(_REPLY_MAX_BYTES))
        self._unread = b""

    @classmethod
    async def connect(cls, address: str, tls: TlsFiles | None) -> DirectLink:
        """The caller holds the deadline. Raises DirectCallError."""
        host, _, port = address.rpartition(":")
        host = host.strip("[]")
        try:
            context = tls.context() if tls is not None else None
            sock: socket.socket = adopt((await trio.open_tcp_stream(host, int(port))).socket)
            if tls is None or context is None:
                return cls(sock, sock)
            context.set_alpn_protocols(["h2"])
            secured = await shake_hands(sock, context, server=False, name=tls.server_name or host)
            return cls(TlsSocket(secured), secured)
        except (OSError, ValueError, ConfigError) as error:
            raise DirectCallError(f"no connection: {error}") from error

    def takes(self, request_bytes: int) -> bool:
        """Whether flow control lets such a request go now."""
        return request_bytes + _MESSAGE.size <= min(self._window_bytes, REQUEST_MAX_BYTES)

    async def call(
        self, headers: bytes, request: bytes, *, until_s: float = inf, fills_packet: bool = False
    ) -> bytes:
        """Send a request that the link `takes`, and return the reply. Raises DirectCallError, TooSlowError.

        `fills_packet`: if the request is a little shorter than a TCP segment, pad it to that length.
        """
        self._until_s = until_s
        stream = self._stream = self._stream + 2
        if stream > _STREAM_MAX:
            raise DirectCallError("the connection has used all its streams")
        body = _MESSAGE.pack(0, len(request)) + request
        frames = [self._owed, _frame(_HEADERS, _END_HEADERS, stream, headers)]
        for start in range(0, len(body), _FRAME_MAX_BYTES):
            end = start + _FRAME_MAX_BYTES
            frames.append(_frame(_DATA, _END_STREAM if end >= len(body) else 0, stream, body[start:end]))
        self._owed = b""
        self._window_bytes -= len(body)
        try:
            if fills_packet and len(frames) == 3 and (size := self._padding_bytes(frames)):
                padded = bytes([size - 1]) + body + bytes(size - 1)
                frames[-1] = _frame(_DATA, _END_STREAM | _PADDED, stream, padded)
                self._window_bytes -= size
            await self._send(memoryview(b"".join(frames)))
            return await self._reply(stream)
        except (OSError, trio.ClosedResourceError) as error:
            raise DirectCallError(f"the connection broke: {error}") from error

    def _padding_bytes(self, frames: list[bytes]) -> int:
        if self._tcp is None:
            return 0
        segment_bytes = self._tcp.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)
        overhead_bytes = 0 if self._sock is self._tcp else _RECORD_OVERHEAD_MAX_BYTES
        size = segment_bytes - _SACK_BYTES - overhead_bytes - sum(map(len, frames))
        return size if 0 < size <= min(_PADDING_MAX_BYTES, self._window_bytes) else 0

    async def _send(self, rest: memoryview) -> None:
        while rest:
            try:
                rest = rest[self._sock.send(rest) :]
            except BlockingIOError:
                with trio.fail_at(self._until_s):
                    await trio.lowlevel.wait_writable(self._sock.fileno())

    async def _reply(self, stream: int) -> bytes:
        """A server sends a message only for a call that has succeeded, so the trailers are not awaited."""
        # etcd opens its window when it has read a request, long before it replies. That frame alone is not
        # worth a wakeup. Replies and GOAWAY are longer; after a lone RST_STREAM the call meets its deadline.
        data, least_bytes = b"", self._update_bytes + 1
        while len(data) < _MESSAGE.size or len(data) < _MESSAGE.size + _MESSAGE.unpack_from(data)[1]:
            while (frame := self._next_frame()) is None:
                await self._receive(least_bytes)
                least_bytes = 1
            kind, flags, number, payload = frame
            if kind == _DATA and number == stream and not flags & ~_END_STREAM:
                data += payload
            elif kind == _GOAWAY or (number == stream and (kind == _RST_STREAM or flags & _END_STREAM)):
                raise DirectCallError("the call has failed")
            self._follow(kind, flags, number, payload)
            if len(data) > _REPLY_MAX_BYTES or data[:1] > b"\0":
                raise DirectCallError("the reply is long, or compressed")
        return data[_MESSAGE.size :]

    def _follow(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        """Do what the connection as a whole needs for a frame."""
        if kind == _WINDOW_UPDATE and not stream:
            self._window_bytes += int.from_bytes(payload, "big")
        elif kind in (_SETTINGS, _PING) and not flags & _ACK:
            self._owed += _frame(kind, _ACK, 0, payload if kind == _PING else b"")
        elif kind == _DATA:
            self._received_bytes += len(payload)
            if self._received_bytes >= _FRAME_MAX_BYTES:
                self._owed += _frame(_WINDOW_UPDATE, 0, 0, self._received_bytes.to_bytes(4, "big"))
                self._received_bytes = 0

    def _next_frame(self) -> tuple[int, int, int, bytes] | None:
        unread = self._unread
        if len(unread) < _FRAME.size:
            return None
        first, flags, stream = _FRAME.unpack_from(unread)
        if first >> 8 > _FRAME_MAX_BYTES:
            raise DirectCallError("the peer does not speak HTTP/2")
        end = _FRAME.size + (first >> 8)
        if len(unread) < end:
            return None
        self._unread = unread[end:]
        return first & 0xFF, flags, stream, unread[_FRAME.size : end]

    async def _receive(self, least_bytes: int) -> None:
        """Wait until the kernel has so many bytes, or the connection ends. Then take what there is."""
        if least_bytes != self._wakes_at_bytes and self._tcp is not None:
            self._tcp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, least_bytes)
            self._wakes_at_bytes = least_bytes
        if not self._in_place.wait(self._until_s):
            with trio.fail_at(self._until_s):
                await trio.lowlevel.wait_readable(self._sock.fileno())
        try:
            count = self._sock.recv_into(self._buffer)
        except BlockingIOError:
            return
        if not count:
            raise DirectCallError("the peer closed the connection")
        self._unread += self._buffer[:count]

    def close(self) -> None:
        """End the connection, and a call that waits."""
        if self._sock.fileno() >= 0:
            with suppress(RuntimeError):  # outside of trio
                trio.lowlevel.notify_closing(self._sock.fileno())
            self._sock.close()
