"""Clients without an identity cannot use a node up: neither its memory nor its connections."""

import datetime
import ssl
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.unit.rpc.conftest import ECHO, FAILS, PUT, Server
from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.access import Permission
from wormfs.core.auth.identities import Kind
from wormfs.core.errors import UnavailableError
from wormfs.rpc import unauthenticated as strangers
from wormfs.rpc.admission import Admission
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.registry import Registry
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import chunk_pb2, filesystem_pb2
from wormfs.security.ca import CertificateAuthority

pytestmark = pytest.mark.timeout(30)
LIMIT_S = 10.0
ASK = filesystem_pb2.GetAttrRequest(inode=7)


def without_certificate() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def registry_for_all(server: Server) -> Registry:
    registry = Registry()
    registry.add(ECHO, server.echo, permission=Permission.ENROLL)
    registry.add(FAILS, server.fails, permission=Permission.ENROLL)
    registry.add(PUT, server.put_chunk, permission=Permission.ENROLL)
    return registry


async def test_a_stranger_sends_no_long_messages_and_no_raw_data(tmp_path: Path) -> None:
    authority = CertificateAuthority.form(CLUSTER, datetime.datetime.now(datetime.UTC))
    admission = Admission(make_machine(tmp_path, authority, Kind.NODE, "server-1"))
    server = Server([])
    long = filesystem_pb2.UnlinkRequest(name=bytes(strangers.MESSAGE_MAX_BYTES + 1))
    # The error repeats the name, and a caller takes no longer reply from a server that it has not checked.
    short = filesystem_pb2.UnlinkRequest(name=b"x" * (strangers.MESSAGE_MAX_BYTES - 100))
    async with trio.open_nursery() as nursery:
        serve = partial(serve_streams, registry_for_all(server), ["127.0.0.1:0"], admission=admission)
        addresses = await nursery.start(serve)
        dial = partial(open_connection, addresses, timeout_s=LIMIT_S, tls=without_certificate())
        async with dial() as link:
            assert (await link.call(ECHO, ASK, timeout_s=LIMIT_S)).message.sequence == 7
            with pytest.raises(Exception, match="no entry"):
                await link.call(FAILS, short, timeout_s=LIMIT_S)
            with pytest.raises(UnavailableError):
                await link.call(FAILS, long, timeout_s=LIMIT_S)
        async with dial() as link:
            with pytest.raises(UnavailableError):
                await link.call(PUT, chunk_pb2.PutChunkRequest(), timeout_s=LIMIT_S, data=[b"much"])
        laptop = make_machine(tmp_path, authority, Kind.CLIENT, "laptop").client_context()
        async with open_connection(addresses, timeout_s=LIMIT_S, tls=laptop) as link:
            with pytest.raises(Exception, match="no entry"):
                await link.call(FAILS, long, timeout_s=LIMIT_S)
        nursery.cancel_scope.cancel()
    assert server.put == []


async def test_silent_strangers_make_room_for_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(strangers, "_UNAUTHENTICATED_MAX", 3)
    authority = CertificateAuthority.form(CLUSTER, datetime.datetime.now(datetime.UTC))
    admission = Admission(make_machine(tmp_path, authority, Kind.NODE, "server-1"))
    laptop = make_machine(tmp_path, authority, Kind.CLIENT, "laptop").client_context()
    async with trio.open_nursery() as nursery:
        registry = registry_for_all(Server([]))
        serve = partial(serve_streams, registry, ["127.0.0.1:0"], admission=admission)
        addresses = await nursery.start(serve)
        host, _, port = addresses[0].rpartition(":")
        with trio.fail_after(LIMIT_S):
            async with open_connection(addresses, timeout_s=LIMIT_S, tls=laptop) as friend:
                await friend.call(ECHO, ASK, timeout_s=LIMIT_S)
                silent = [await trio.open_tcp_stream(host, int(port)) for _ in range(5)]
                for early in silent[:2]:
                    assert await early.receive_some() == b""
                await friend.call(ECHO, ASK, timeout_s=LIMIT_S)  # it has an identity, and stays
                async with open_connection(addresses, timeout_s=LIMIT_S, tls=laptop) as late:
                    await late.call(ECHO, ASK, timeout_s=LIMIT_S)
                for each in silent:
                    await each.aclose()
        nursery.cancel_scope.cancel()


async def test_a_stranger_may_not_stay(monkeypatch: pytest.MonkeyPatch, autojump_clock: object) -> None:
    guests = strangers.UnauthenticatedClients()
    with guests.enter() as scope:
        await trio.sleep(31)
    assert scope.cancelled_caught
    with guests.enter() as scope:
        guests.welcome(scope)
        await trio.sleep(1000)
    assert not scope.cancelled_caught
