"""What is asked of the kernel for every connection."""

import os
import socket
import ssl
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from tests.support.clusters.etcd_members import make_certificates
from wormfs.core.errors import UnavailableError
from wormfs.rpc.dialing import connect
from wormfs.rpc.sockets import adopt, dial, listen, principal_of

pytestmark = pytest.mark.timeout(20)


@asynccontextmanager
async def connected(address: str) -> AsyncIterator[list[socket.socket]]:
    """Both ends of a connection: the one dialed, the one accepted."""
    listener = await listen(address)
    ends: list[socket.socket] = []
    try:
        dialed = await dial(listener.address)
        assert isinstance(dialed, socket.socket)
        ends.append(dialed)
        ends.append(await listener.accept())
        yield ends
    finally:
        for end in ends:
            trio.lowlevel.notify_closing(end)
            end.close()
        listener.close()


async def test_both_ends_find_out_within_eleven_seconds_that_the_other_machine_is_gone() -> None:
    """While nothing is under way by probes, else by what is not acknowledged; nobody else would tell."""
    async with connected("127.0.0.1:0") as ends:
        for end in ends:
            assert end.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
            idle_s, interval_s, probes = (
                end.getsockopt(socket.IPPROTO_TCP, option)
                for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
            )
            assert (idle_s, idle_s + interval_s * probes) == (5, 11)
            assert probes > 1  # one lost packet ends no connection
            assert end.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 10_000


@pytest.mark.parametrize("kind", ["tcp", "unix"])
async def test_both_ends_never_block_and_send_at_once(kind: str, tmp_path: Path) -> None:
    async with connected("127.0.0.1:0" if kind == "tcp" else f"unix:{tmp_path}/s") as ends:
        for end in ends:
            assert not end.getblocking()
            if kind == "tcp":
                assert end.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY) == 1


async def test_a_unix_socket_names_the_process_and_its_user(tmp_path: Path) -> None:
    async with connected(f"unix:{tmp_path}/s") as ends:
        found = principal_of(ends[1])
    assert (found.pid, found.user) == (os.getpid(), None)  # the user of the node itself
    assert str(found) == f"pid {os.getpid()} uid {os.geteuid()}"


@pytest.mark.process
def test_a_certificate_names_the_client(tmp_path: Path) -> None:
    files = make_certificates(tmp_path, name="URI:wormfs://home/client/laptop")
    assert files.cert_file is not None
    contexts = [ssl.SSLContext(kind) for kind in (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT)]
    for context in contexts:
        context.check_hostname = False
        context.load_verify_locations(files.ca_file)
        context.load_cert_chain(files.cert_file, files.key_file)
        context.verify_mode = ssl.CERT_REQUIRED
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as thread:
        client = socket.create_connection(listener.getsockname(), timeout=10)
        server, _ = listener.accept()
        server.settimeout(10)
        dialed = thread.submit(contexts[1].wrap_socket, client)
        with contexts[0].wrap_socket(server, server_side=True) as accepted, dialed.result():
            found = principal_of(accepted)
    assert found.identity == "wormfs://home/client/laptop"
    assert str(found).startswith("client/laptop (127.0.0.1:")


def test_a_nearby_peer_gets_no_bbr():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as sock:
        try:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"bbr")
        except OSError:
            pytest.skip("this kernel has no BBR")
        sock.connect(server.getsockname())
        with adopt(trio.socket.from_stdlib_socket(sock)) as tuned:
            chosen = tuned.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 16)
    assert chosen.rstrip(b"\0") in (b"cubic", b"reno")


async def test_a_connection_whose_nursery_has_ended_is_unavailable() -> None:
    async with trio.open_nursery() as ended:
        pass
    with socket.create_server(("127.0.0.1", 0)) as server, pytest.raises(UnavailableError):
        await connect(ended, [f"127.0.0.1:{server.getsockname()[1]}"], timeout_s=30)
