"""Both servers ask for the permission of a method before its handler runs."""

from functools import partial
from pathlib import Path

import pytest
import trio

from tests.unit.rpc.conftest import ECHO, PUT, Server, allocate, unix_address
from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import NotPermittedError
from wormfs.rpc import grpc_server, stream_server
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.grpc_client import call
from wormfs.rpc.registry import Registry
from wormfs.rpc.v1 import chunk_pb2, filesystem_pb2

LIMIT_S = 20.0


def _let_read(principal: Principal, permission: Permission) -> None:
    if permission is not Permission.READ:
        raise NotPermittedError(f"{principal} may only read")


async def test_a_refused_call_reaches_no_handler(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stream_server, "authorize", _let_read)
    monkeypatch.setattr(grpc_server, "authorize", _let_read)
    server = Server([])
    registry = Registry()
    registry.add(ECHO, server.echo, permission=Permission.READ)
    registry.add(PUT, server.put_chunk, allocate=allocate)  # without a permission: for nodes only
    echo, put = filesystem_pb2.GetAttrRequest(inode=7), chunk_pb2.PutChunkRequest()
    with trio.fail_after(2 * LIMIT_S):
        async with trio.open_nursery() as nursery:
            address = unix_address(tmp_path)
            await nursery.start(stream_server.serve_streams, registry, [address])
            async with open_connection([address], timeout_s=LIMIT_S) as connection:
                with pytest.raises(NotPermittedError, match="may only read"):
                    await connection.call(PUT, put, timeout_s=LIMIT_S, data=[b"never stored"])
                assert (await connection.call(ECHO, echo, timeout_s=LIMIT_S)).message.sequence == 7
            public = await nursery.start(partial(grpc_server.serve_grpc, registry, "127.0.0.1:0"))
            with pytest.raises(NotPermittedError, match="may only read"):
                await trio.to_thread.run_sync(partial(call, public, PUT, put, timeout_s=LIMIT_S))
            reply = await trio.to_thread.run_sync(partial(call, public, ECHO, echo, timeout_s=LIMIT_S))
            assert reply.sequence == 7
            nursery.cancel_scope.cancel()
    assert server.put == []
