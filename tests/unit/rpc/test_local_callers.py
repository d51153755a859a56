"""gRPC over a node's unix socket: the kernel says who calls, and nobody needs an identity."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.unit.rpc.conftest import ECHO, PUT, Server, make_registry, pattern, unix_address
from tests.unit.security.machines import CLUSTER, make_machine
from wormfs.core.auth.identities import Kind
from wormfs.core.errors import NotPermittedError, UnavailableError
from wormfs.rpc.admission import Admission
from wormfs.rpc.grpc_client import call
from wormfs.rpc.grpc_server import serve_grpc
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import chunk_pb2, filesystem_pb2
from wormfs.security.ca import CertificateAuthority

LIMIT_S = 30.0


@asynccontextmanager
async def closed_servers(folder: Path, server: Server, *, grpc: bool = True) -> AsyncIterator[Admission]:
    """A node's two servers, which refuse everybody without an identity over TCP."""
    authority = CertificateAuthority.form(CLUSTER, datetime.now(UTC))
    admission = Admission(make_machine(folder, authority, Kind.NODE, "node-1"))
    registry = make_registry(server)
    async with trio.open_nursery() as nursery:
        await nursery.start(partial(serve_streams, admission=admission), registry, [unix_address(folder)])
        if grpc:
            await nursery.start(partial(serve_grpc, admission=admission), registry, "127.0.0.1:0")
        with trio.fail_after(LIMIT_S):
            yield admission
        nursery.cancel_scope.cancel()


async def test_a_local_program_calls_as_its_user(tmp_path: Path) -> None:
    server = Server([])
    async with closed_servers(tmp_path, server):
        ask = partial(trio.to_thread.run_sync, abandon_on_cancel=True)
        echo = filesystem_pb2.GetAttrRequest(inode=5)
        reply = await ask(partial(call, unix_address(tmp_path), ECHO, echo, LIMIT_S))
        assert reply.sequence == 5
        assert str(server.asked_by).startswith("pid ")
        body = pattern(8 << 20)
        await ask(partial(call, unix_address(tmp_path), PUT, chunk_pb2.PutChunkRequest(data=body), LIMIT_S))
        assert server.put == [body]


async def test_nobody_goes_around_the_nodes_socket(tmp_path: Path) -> None:
    async with closed_servers(tmp_path, Server([])) as admission:
        inner = f"unix-abstract:{admission.local_callers.server}"
        with pytest.raises(NotPermittedError, match="needs an identity"):
            await trio.to_thread.run_sync(
                partial(call, inner, ECHO, filesystem_pb2.GetAttrRequest(inode=5), LIMIT_S)
            )


async def test_a_node_without_grpc_refuses_at_once(tmp_path: Path) -> None:
    async with closed_servers(tmp_path, Server([]), grpc=False):
        with pytest.raises(UnavailableError):
            await trio.to_thread.run_sync(
                partial(call, unix_address(tmp_path), ECHO, filesystem_pb2.GetAttrRequest(inode=5), LIMIT_S)
            )
