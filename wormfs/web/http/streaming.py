"""Responses that a function writes piece by piece.

Starlette's StreamingResponse takes a generator. A generator cannot hold nurseries or open files safely, and
cannot choose the status after its first step.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any
from urllib.parse import quote

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from wormfs.core.errors import WormError

BYTES: dict[str, Any] = {"description": "The bytes", "content": {"application/octet-stream": {}}}
"""Describes a download in the OpenAPI document."""
_SEND_BYTES = 64 << 10
"""A write stays in memory until its client has taken it, and many clients may be slow."""
log = logging.getLogger(__name__)


def disposition(name: str) -> str:
    """The header `Content-Disposition` that has a browser save a file under this name (RFC 6266)."""
    quoted = quote(name, safe="")
    return f"attachment; filename=\"{quoted}\"; filename*=UTF-8''{quoted}"


class Writer:
    """Sends one response. `status` and `headers` leave with the first piece."""

    def __init__(self, request: Request, send: Send) -> None:
        self.status = 200
        self.headers: Mapping[str, str] = {}
        self.has_begun = False
        self._request = request
        self._send = send

    async def write(self, piece: bytes | memoryview) -> None:
        """Send a piece; waits for a slow client. Raises ClientDisconnect."""
        if not self.has_begun:
            self.has_begun = True
            headers = [(name.lower().encode(), value.encode()) for name, value in self.headers.items()]
            await self._send({"type": "http.response.start", "status": self.status, "headers": headers})
        for start in range(0, len(piece), _SEND_BYTES):
            if await self._request.is_disconnected():
                raise ClientDisconnect
            body = bytes(piece[start : start + _SEND_BYTES])
            await self._send({"type": "http.response.body", "body": body, "more_body": True})


class WrittenResponse(Response):
    """An error before the first piece becomes the response. A later error cuts the connection."""

    def __init__(self, write: Callable[[Writer], Awaitable[None]]) -> None:
        super().__init__()
        self._write = write

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Run the function."""
        request = Request(scope, receive)
        writer = Writer(request, send)
        try:
            await self._write(writer)
            await writer.write(b"")
            await send({"type": "http.response.body"})
        except ClientDisconnect:
            request.state.client.cut()
        except WormError as error:
            if not writer.has_begun:
                raise
            log.warning("a download was cut off: %s", error.message)
            request.state.client.cut()
