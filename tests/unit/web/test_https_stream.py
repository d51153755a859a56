"""The stream that anycorn gets for a client."""

import ssl
from types import SimpleNamespace

import anyio
import pytest

from wormfs.web.http.server import _Stream


async def test_a_send_to_a_client_that_has_left_raises_what_anycorn_expects():
    """Any other error is logged as a bug of the application, with a traceback."""

    def write(_):
        raise ssl.SSLEOFError("UNEXPECTED_EOF_WHILE_READING")

    stream = _Stream(None, False, SimpleNamespace(write=write), ssl.MemoryBIO(), ssl.MemoryBIO())
    with pytest.raises(anyio.BrokenResourceError):
        await stream.send(b"the rest of a response")
