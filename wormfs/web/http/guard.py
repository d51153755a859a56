"""What holds for every request: headers that protect browsers, and limits for bodies."""

import math

import trio
from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.types import ASGIApp, Message, Receive, Scope, Send

BODY_MAX_BYTES = 64 << 10
"""Routes for uploads lift the limit, after they have admitted the visitor: see `allow_long_body`."""
_SILENT_S = 60.0
_DRAIN_S = 2.0
_ACCEPT_S = 5.0
_BETWEEN_MESSAGES_BYTES = 256 << 10
"""anycorn refuses a WebSocket message that is too long, but goes on collecting its bytes."""
_LONG_BODY = "wormfs.long_body"
_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "X-Frame-Options": "DENY",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-store",
}


def allow_long_body(scope: Scope) -> None:
    """Lift the limit for the body of this request."""
    scope[_LONG_BODY].set()


class Guard:
    """ASGI middleware."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        if not scope["http_version"].startswith("1"):  # HTTP/2 would get around the limit for connections
            scope["state"]["client"].cut()
        elif scope["type"] == "http":
            exchange = _Exchange(receive, send)
            scope[_LONG_BODY] = exchange.long_body
            try:
                await self._app(scope, exchange.receive, exchange.send)
            finally:
                if exchange.has_more:  # no other request can follow a body that was not read
                    scope["state"]["client"].cut()
        else:
            await self._serve_websocket(scope, receive, send)

    async def _serve_websocket(self, scope: Scope, receive: Receive, send: Send) -> None:
        client = scope["state"]["client"]
        client.allowance_bytes = _BETWEEN_MESSAGES_BYTES

        async def counted_receive() -> Message:
            message = await receive()
            client.allowance_bytes = _BETWEEN_MESSAGES_BYTES
            return message

        async def bounded_send(message: Message) -> None:
            # Frames that came before the acceptance can fill anycorn's queue; it would wait for ever.
            with trio.move_on_after(_ACCEPT_S if message["type"] == "websocket.accept" else math.inf):
                return await send(message)
            client.cut()
            await trio.sleep_forever()  # the cut cancels this task

        await self._app(scope, counted_receive, bounded_send)


class _Exchange:
    """One request and its response."""

    def __init__(self, receive: Receive, send: Send) -> None:
        self.long_body = trio.Event()
        self._receive = receive
        self._send = send
        self._received_bytes = 0
        self.has_more = True
        self._is_stuck = False

    async def receive(self) -> Message:
        with trio.move_on_after(_SILENT_S if self.has_more else math.inf):
            message = await self._next()
            self._received_bytes += len(message.get("body", b""))
            if self._received_bytes > BODY_MAX_BYTES and not self.long_body.is_set():
                raise HTTPException(413, f"the body of this request may have {BODY_MAX_BYTES} bytes at most")
            return message
        raise HTTPException(408, "the body of the request did not arrive: send it again")

    async def _next(self) -> Message:
        message = await self._receive()
        self.has_more = message.get("more_body", False)
        return message

    async def send(self, message: Message) -> None:
        if self._is_stuck:  # anycorn takes no body after a start that was cut short
            return
        if message["type"] == "http.response.start":
            # Many clients read no response before they have sent their whole body.
            with trio.move_on_after(_DRAIN_S):
                while self.has_more:
                    await self._next()
            headers = MutableHeaders(scope=message)
            if self.has_more:
                headers["Connection"] = "close"
            for name, value in _HEADERS.items():
                headers.setdefault(name, value)
        # With an unread body in its queue, anycorn would wait for ever at the end of the response.
        with trio.move_on_after(_DRAIN_S if self.has_more else math.inf) as patience:
            await self._send(message)
        self._is_stuck = patience.cancelled_caught
