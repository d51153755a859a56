"""A stranger on the local network answers a machine that searches for its cluster."""

import base64
import datetime
import socket
from functools import partial
from ipaddress import IPv4Interface
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.support.network.false_announcer import reply
from tests.support.waiting import until
from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.discovery import mdns
from wormfs.rpc import methods as m
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.frames import KIND_REPLY, pack_frame
from wormfs.security.ca import CertificateAuthority, new_key, pinned, public_key_hash, signing_request
from wormfs.security.credentials import unauthenticated_context

pytestmark = pytest.mark.timeout(60)
NOW = datetime.datetime.now(datetime.UTC)


def with_version_9(pem: bytes, version: bytes) -> bytes:
    """`version`: the DER of the true version, which ends with its number."""
    first, *lines, last = pem.splitlines()
    der = base64.b64decode(b"".join(lines)).replace(version, version[:-1] + b"\x09", 1)
    return b"\n".join([first, base64.b64encode(der), last])


def test_an_unknown_version_of_x509_is_an_ordinary_error() -> None:
    authority = CertificateAuthority.form(CLUSTER, NOW)
    with pytest.raises(InvalidError):
        pinned([with_version_9(authority.certificate_pem, b"\xa0\x03\x02\x01\x02")], authority.fingerprint)
    request = with_version_9(signing_request(new_key()), b"\x02\x01\x00")
    with pytest.raises(InvalidError):
        public_key_hash(request)
    with pytest.raises(InvalidError):
        authority.issue(request, Identity(CLUSTER, Kind.CLIENT, "stranger"), NOW)


async def test_a_server_that_has_proved_nothing_gets_little_memory(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    """The header alone makes a caller set the memory aside."""
    context = make_machine(
        tmp_path, CertificateAuthority.form(CLUSTER, NOW), Kind.NODE, "false"
    ).server_context()

    async def answer(stream: trio.SSLStream[trio.SocketStream]) -> None:
        await stream.receive_some()
        await stream.send_all(pack_frame(KIND_REPLY, 0, 1, 0, bytes(1 << 20), 0)[:100])
        await trio.sleep_forever()

    (listener,) = await nursery.start(partial(trio.serve_ssl_over_tcp, answer, 0, context, host="127.0.0.1"))
    address = f"127.0.0.1:{listener.transport_listener.socket.getsockname()[1]}"
    async with open_connection([address], timeout_s=10, tls=unauthenticated_context(None)) as server:
        with pytest.raises(UnavailableError, match="too large"):
            await server.call(m.ENROLLMENT_GET_TRUSTED, m.ENROLLMENT_GET_TRUSTED.request(), timeout_s=10)


async def test_forged_senders_cannot_fill_the_memory(
    monkeypatch: pytest.MonkeyPatch, nursery: trio.Nursery
) -> None:
    """The search keeps a task for each address."""
    heard: list[str] = []
    with trio.socket.socket(type=socket.SOCK_DGRAM) as group:
        await group.bind(("127.0.0.1", 0))
        monkeypatch.setattr(mdns, "GROUP", group.getsockname())
        monkeypatch.setattr(mdns, "own_interfaces", lambda: [IPv4Interface("127.0.0.1/8")])
        monkeypatch.setattr(mdns, "ADDRESSES_MAX", 20)
        nursery.start_soon(mdns.ask, heard.append)
        _, asker = await group.recvfrom(9000)
    for number in range(2, 42):
        with trio.socket.socket(type=socket.SOCK_DGRAM) as sender:
            await sender.bind((f"127.0.0.{number}", 0))
            await sender.sendto(reply("127.0.0.1", number), asker)
    await until(lambda: len(heard) >= 20, "the replies are read")
    await trio.testing.wait_all_tasks_blocked()
    assert len(heard) == 20
