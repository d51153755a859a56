"""The audit trail has who connected, and who was sent away."""

import datetime
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.unit.audit.noted import Noted
from tests.unit.rpc.conftest import ECHO, Server, make_registry
from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.identities import Kind
from wormfs.core.errors import NotPermittedError, UnavailableError
from wormfs.rpc.admission import Admission
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import filesystem_pb2
from wormfs.security.ca import CertificateAuthority

pytestmark = pytest.mark.timeout(30)
NOW = datetime.datetime.now(datetime.UTC)
ASK = filesystem_pb2.GetAttrRequest(inode=7)


async def test_logins_and_refused_clients_are_noted(tmp_path: Path) -> None:
    authority = CertificateAuthority.form(CLUSTER, NOW)
    node = make_machine(tmp_path, authority, Kind.NODE, "server-1")
    laptop = make_machine(tmp_path, authority, Kind.CLIENT, "laptop").client_context()
    stranger = make_machine(
        tmp_path, CertificateAuthority.form(CLUSTER, NOW), Kind.CLIENT, "x"
    ).client_context()
    stranger.load_verify_locations(node.folder / "trusted.pem")
    trail = Noted()
    registry = make_registry(Server([]))
    registry.trail = trail
    async with trio.open_nursery() as nursery:
        serve = partial(serve_streams, registry, ["127.0.0.1:0"], admission=Admission(node))
        addresses = await nursery.start(serve)
        async with open_connection(addresses, timeout_s=10, tls=laptop) as connection:
            await connection.call(ECHO, ASK, timeout_s=10)
        async with open_connection(addresses, timeout_s=10) as connection:
            with pytest.raises(NotPermittedError):
                await connection.call(ECHO, ASK, timeout_s=10)
        with pytest.raises(UnavailableError):
            async with open_connection(addresses, timeout_s=10, tls=stranger) as connection:
                await connection.call(ECHO, ASK, timeout_s=10)
        with trio.fail_after(10):
            await trail.wait_for(3)
        nursery.cancel_scope.cancel()
    assert sorted(trail.records) == [
        ("login", "client/laptop", "connected", ""),
        ("refusal", "no identity", "connect", "it belongs to another cluster"),
        ("refusal", "no identity", "connect", "it has no identity"),
    ]
