"""Accepts HTTPS connections, and lets anycorn speak HTTP and WebSocket on each.

anycorn's own accept loop is not used. It has no limit for connections, one connection's exception ends it,
and nothing can interrupt its write to a client that does not read.
"""

import logging
import math
import socket
from collections import Counter
from contextlib import suppress
from functools import partial
from typing import Any

import anycorn
import trio
from anycorn.tcp_server import TCPServer
from anycorn.utils import wrap_app
from anycorn.worker_context import WorkerContext

from wormfs.daemon.certificate import WebCertificate
from wormfs.rpc.sockets import Listener
from wormfs.rpc.tls import FIRST_BYTE, TlsSocket, let_leave, receive_some, shake_hands
from wormfs.system import descriptors, linux
from wormfs.system.retry import retry
from wormfs.web.http.tls_stream import TlsStream

CONNECTIONS_MAX = 500
_GREETING_S = 10.0
_STALLED_MS = 60_000
"""The kernel ends a connection whose client takes no bytes for so long."""
_UNSENT_MAX_BYTES = 128 << 10
_ACCEPT_PAUSE_S = 0.1
_NOT_TLS = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
    b"This port speaks HTTPS: write https:// in front of the address.\n"
)
log = logging.getLogger(__name__)


class Client:
    """One connection. Routes find it in `request.state.client`."""

    def __init__(self, sock: socket.socket) -> None:
        self.socket = sock
        self.scope = trio.CancelScope()
        self.context = WorkerContext(None)
        self.owner = ""
        """Whose login, API key or link was shown; empty: an unauthenticated client."""
        self.allowance_bytes = math.inf
        """The connection is cut when the client sends more."""

    def cut(self) -> None:
        """End the connection now, also in the middle of a write."""
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        self.scope.cancel()


class _Stream(TlsStream):
    """What anycorn reads a client's bytes from, and writes to."""

    def __init__(self, tls: TlsSocket, client: Client) -> None:
        super().__init__(tls, client.socket)
        self.client = client

    async def receive(self, max_bytes: int = 1 << 16) -> bytes:
        try:
            data = await super().receive(max_bytes)
        except Exception:
            await self.client.context.terminated.set()  # else anycorn waits for its keep-alive time
            raise
        self.client.allowance_bytes -= len(data)
        if self.client.allowance_bytes < 0:
            self.client.cut()
        return data


def _config() -> anycorn.Config:
    config = anycorn.Config()
    config.errorlog = logging.getLogger("anycorn")
    config.errorlog.setLevel(logging.WARNING)  # below that, it quotes bad headers with their secrets
    config.include_server_header = False
    config.keep_alive_timeout = 30
    config.max_app_queue_size = 3
    config.h11_max_incomplete_size = 112 << 10  # two texts of models.Text, at 12 bytes for a character
    config.websocket_max_message_size = 16 << 10
    config.websocket_permessage_deflate = False  # it takes some 300 KiB for each reader
    return config


async def serve_https(app: Any, listener: Listener, certificate: WebCertificate) -> None:
    """Serve an ASGI application until cancelled."""
    config, wrapped = _config(), wrap_app(app, 0, "asgi")
    clients: dict[Client, None] = {}  # the oldest first
    descriptors.raise_limit()  # a client takes three

    async def serve(client: Client) -> None:
        try:
            with client.socket, client.scope, client.socket.dup() as own:  # anycorn closes its own socket
                if tls := await _secured(own, certificate):
                    async with _Stream(tls, client) as stream:
                        await TCPServer(wrapped, config, client.context, {"client": client}, stream).run()  # type: ignore[arg-type]
        except* Exception as errors:  # bad TLS or HTTP; anycorn logs failures of the application itself
            log.debug("a connection failed: %r", errors.exceptions[0])
        finally:
            clients.pop(client, None)

    log.info("the web page and the REST API are at https://%s", listener.address)
    async with trio.open_nursery() as nursery:
        try:
            while True:
                client = await _accept(listener)
                clients[client] = None
                nursery.start_soon(serve, client)
                if len(clients) > CONNECTIONS_MAX:
                    _make_space(clients)
        finally:
            listener.close()
            for client in clients:
                client.cut()


def _make_space(clients: dict[Client, None]) -> None:
    """Cut the oldest connection of whoever has the most, so that nobody can lock others out."""
    ((owner, _),) = Counter(each.owner for each in clients).most_common(1)
    oldest = next(each for each in clients if each.owner == owner)
    del clients[oldest]
    oldest.cut()


async def _accept(listener: Listener) -> Client:
    failed = partial(log.debug, "cannot accept a connection: %s")
    return Client(await retry(listener.accept, on=OSError, pause_s=_ACCEPT_PAUSE_S, failed=failed))


async def _secured(sock: socket.socket, certificate: WebCertificate) -> TlsSocket | None:
    """The connection after the TLS handshake; None for a client that speaks plain HTTP."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _STALLED_MS)
    sock.setsockopt(socket.IPPROTO_TCP, linux.TCP_NOTSENT_LOWAT, _UNSENT_MAX_BYTES)
    with trio.fail_after(_GREETING_S):
        if await receive_some(sock, 1, socket.MSG_PEEK) != bytes([FIRST_BYTE]):
            sock.send(_NOT_TLS)
            sock.shutdown(socket.SHUT_WR)
            await let_leave(sock)
            return None
        secured = await shake_hands(sock, certificate.context, server=True, in_thread=False)
        return TlsSocket(secured, reads_ahead=False)
