"""A small HTTP server for /metrics. It answers GET only, and limits what a caller can make it do."""

import hmac
import logging
import os
import socket
import ssl
import struct
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing, suppress
from http import HTTPStatus
from typing import NamedTuple, NoReturn

import trio

from wormfs.core.errors import ConfigError
from wormfs.core.repeats import RepeatFilter
from wormfs.rpc.sockets import listen
from wormfs.settings.loader import read_secret
from wormfs.settings.metrics import MetricsConfig

log = logging.getLogger(__name__)

METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"
JSON_TYPE = "application/json"
CONNECTIONS_MAX = 32
REQUEST_S = 10.0
_HEAD_MAX_BYTES = 16 << 10
_REST = 4
"""After an answer the server rests so many times as long as it worked: a flood must not slow files down."""
_CALLER = struct.Struct("iII")  # struct ucred: pid, uid, gid


class EndpointRoute(NamedTuple):
    """What one path answers."""

    content_type: str
    make: Callable[[], Awaitable[bytes]]


class Endpoint:
    """Serves `routes`, by path. On a unix socket only root and this process's user get answers."""

    def __init__(self, routes: Mapping[str, EndpointRoute], config: MetricsConfig) -> None:
        """`config`: the certificate and the token. Their files are read for each connection."""
        self._routes = routes
        self._config = config
        self._connections: dict[trio.CancelScope, None] = {}  # the oldest first
        self._turn = trio.Lock()
        self._rested_s = float("-inf")
        self._trouble = RepeatFilter()

    async def serve(self, address: str, *, task_status: trio.TaskStatus[str]) -> NoReturn:
        """Serve until cancelled; started with the address as bound. Raises ConfigError before that."""
        self._tls()
        self._is_allowed(b"")
        with closing(await listen(address)) as listener:
            async with trio.open_nursery() as nursery:
                task_status.started(str(listener.address))
                while True:
                    try:
                        nursery.start_soon(self._connection, await listener.accept())
                    except OSError:  # no free descriptor
                        await trio.sleep(1)
        raise AssertionError("unreachable")

    def _tls(self) -> ssl.SSLContext | None:
        cert_file, key_file = self._config.cert_file, self._config.key_file
        if cert_file is None:
            return None
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        try:
            context.load_cert_chain(cert_file, key_file, password="")
        except OSError as error:
            raise ConfigError(
                f"metrics.cert_file {cert_file} and key_file {key_file} cannot be used: {error.strerror}"
            ) from None
        return context

    def _is_allowed(self, authorization: bytes) -> bool:
        if self._config.token_file is None:
            return True
        token = read_secret(self._config.token_file, "metrics.token_file")
        return hmac.compare_digest(authorization, f"Bearer {token}".encode())

    async def _connection(self, sock: socket.socket) -> None:
        if len(self._connections) >= CONNECTIONS_MAX:  # silent callers must not lock Prometheus out
            oldest = next(iter(self._connections))
            del self._connections[oldest]
            oldest.cancel()
        with sock, trio.move_on_after(REQUEST_S) as scope:
            self._connections[scope] = None
            try:
                with suppress(trio.BrokenResourceError, OSError):
                    await self._exchange(sock)
            except ConfigError as error:
                if self._trouble.is_news(error.message):
                    log.warning("metrics are not served: %s", error.message)
            except Exception:  # files are served on
                log.exception("a request for metrics: a bug in WormFS")
            finally:
                self._connections.pop(scope, None)

    async def _exchange(self, sock: socket.socket) -> None:
        import h11  # noqa: PLC0415 - most processes are never asked

        if sock.family == socket.AF_UNIX:
            uid = _CALLER.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CALLER.size))[1]
            if uid not in (0, os.geteuid()):
                return
        stream: trio.abc.Stream = trio.SocketStream(trio.socket.from_stdlib_socket(sock))
        if tls := self._tls():
            stream = trio.SSLStream(stream, tls, server_side=True, https_compatible=True)
        async with stream:
            http = h11.Connection(h11.SERVER, _HEAD_MAX_BYTES)
            try:
                while (request := http.next_event()) is h11.NEED_DATA:
                    http.receive_data(bytes(await stream.receive_some()))
            except h11.RemoteProtocolError:
                return
            if not isinstance(request, h11.Request):
                return
            authorization = dict(request.headers).get(b"authorization", b"")
            status, headers, body = await self._answer(request.method, request.target, authorization)
            headers |= {"Content-Length": str(len(body)), "Connection": "close"}
            head = h11.Response(status_code=status, reason=status.phrase, headers=[*headers.items()])
            await stream.send_all(http.send(head) + (b"" if request.method == b"HEAD" else body))

    async def _answer(
        self, method: bytes, target: bytes, authorization: bytes
    ) -> tuple[HTTPStatus, dict[str, str], bytes]:
        route = self._routes.get(target.partition(b"?")[0].decode("latin-1"))
        if not self._is_allowed(authorization):
            text = b"send the token of metrics.token_file as `Authorization: Bearer TOKEN`\n"
            return HTTPStatus.UNAUTHORIZED, {"WWW-Authenticate": "Bearer"}, text
        if route is None:
            return HTTPStatus.NOT_FOUND, {}, b"the metrics are at /metrics\n"
        if method not in (b"GET", b"HEAD"):
            return HTTPStatus.METHOD_NOT_ALLOWED, {"Allow": "GET, HEAD"}, b"use GET\n"
        async with self._turn:
            await trio.sleep_until(self._rested_s)
            began_s = trio.current_time()
            body = await route.make()
            now_s = trio.current_time()
            self._rested_s = now_s + min(_REST * (now_s - began_s), 0.1)
        return HTTPStatus.OK, {"Content-Type": route.content_type}, body
