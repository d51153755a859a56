"""Who gets metrics from the port, and what hostile callers cannot do."""

import os
import ssl
import subprocess
import sys
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest
import trio

from wormfs.core.errors import ConfigError
from wormfs.metrics.endpoint import CONNECTIONS_MAX, Endpoint, EndpointRoute
from wormfs.settings.metrics import MetricsConfig

GET = b"GET /metrics HTTP/1.1\r\nHost: a\r\n%b\r\n"


async def _page() -> bytes:
    return b"figures"


async def _started(nursery: trio.Nursery, config: MetricsConfig, address: str = "127.0.0.1:0") -> str:
    return str(
        await nursery.start(Endpoint({"/metrics": EndpointRoute("text/plain", _page)}, config).serve, address)
    )


async def _dial(address: str) -> trio.abc.Stream:
    return await trio.open_tcp_stream("127.0.0.1", int(address.rpartition(":")[2]))


async def _answer(address: str, request: bytes, tls: ssl.SSLContext | None = None) -> bytes:
    stream = await _dial(address)
    if tls:
        stream = trio.SSLStream(stream, tls, server_hostname="127.0.0.1", https_compatible=True)
    async with stream:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(request)
            return b"".join([part async for part in stream])
    return b""


@pytest.mark.parametrize("listen", ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "127.example.org:1"])
def test_a_port_for_other_machines_is_never_open_by_mistake(listen: str) -> None:
    with pytest.raises(ConfigError, match="other machines can reach"):
        MetricsConfig(listen=listen, token_file=Path("token"))
    assert MetricsConfig(listen=listen, public=True).listen == listen


async def test_only_tls_1_3_with_the_token_gets_metrics(
    nursery: trio.Nursery, certificate: Path, tmp_path: Path
) -> None:
    token = tmp_path / "token"
    config = MetricsConfig(cert_file=certificate, key_file=certificate, token_file=token)
    with pytest.raises(ConfigError, match=r"token_file .* cannot be read"):
        await _started(nursery, config)
    token.write_text("right\n")
    address, right = await _started(nursery, config), GET % b"Authorization: Bearer right\r\n"
    tls, old = (ssl.create_default_context(cafile=certificate) for _ in range(2))
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    assert (await _answer(address, right, tls)).endswith(b"\r\n\r\nfigures")
    for header in (b"", b"Authorization: Bearer wrong\r\n"):
        assert (await _answer(address, GET % header, tls)).startswith(b"HTTP/1.1 401 ")
    assert b"figures" not in await _answer(address, right) + await _answer(address, right, old)
    token.write_text("")
    assert await _answer(address, GET % b"Authorization: Bearer \r\n", tls) == b""


async def test_silence_and_nonsense_keep_nobody_out(
    nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    address = await _started(nursery, MetricsConfig())
    async with AsyncExitStack() as stack:
        silent = [await stack.enter_async_context(await _dial(address)) for _ in range(2 * CONNECTIONS_MAX)]
        for nonsense in (
            b"\0\xff\r\n\r\n",
            b"GET /" + b"a" * 100_000,
            b"CONNECT a:1 HTTP/1.1\r\nHost: a\r\n\r\n",
        ):
            assert b"figures" not in await _answer(address, nonsense)
        with trio.fail_after(5):
            assert (await _answer(address, GET % b"")).endswith(b"figures")
            assert await silent[0].receive_some() == b""
    assert not caplog.records


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to be another user")
async def test_a_unix_socket_answers_no_other_user(
    nursery: trio.Nursery, short_folder: Callable[[], Path]
) -> None:
    path = short_folder() / "sock"
    await _started(nursery, MetricsConfig(), f"unix:{path}")
    code = (
        "import os, socket, sys; os.setuid(int(sys.argv[1])); s = socket.socket(socket.AF_UNIX)\n"
        f"s.connect({str(path)!r}); print('in', flush=True); s.send({GET % b''!r}); print(s.recv(999))"
    )
    for uid, is_answered in (("0", True), ("65534", False)):
        command = [sys.executable, "-S", "-c", code, uid]
        done = await trio.run_process(command, capture_stdout=True, stderr=subprocess.DEVNULL, check=False)
        assert (done.stdout[:2], b"figures" in done.stdout) == (b"in", is_answered)
