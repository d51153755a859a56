"""A call with raw data waits while its bytes move. Real TCP, and a clock that only the test moves."""

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
import trio.testing

from tests.unit.rpc.conftest import GET, PUT
from wormfs.core.errors import DeadlineError
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.frames import HEADER_BYTES, KIND_REPLY, KIND_REQUEST, pack_frame
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import chunk_pb2

pytestmark = pytest.mark.timeout(30)
PIECE = bytes(range(1, 129)) * 2048
TIMEOUT_S, LONGEST_S = 4, 20


@asynccontextmanager
async def link() -> AsyncIterator[tuple[StreamConnection, trio.SocketStream]]:
    """The caller's end, and the node's. The node's kernel takes less than one PIECE."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    listener.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, len(PIECE) // 4)
    address = f"127.0.0.1:{listener.socket.getsockname()[1]}"
    async with listener, open_connection([address], timeout_s=1) as caller, await listener.accept() as node:
        yield caller, node


async def pass_second(clock: trio.testing.MockClock) -> None:
    await trio.testing.wait_all_tasks_blocked()
    clock.jump(1)
    await trio.testing.wait_all_tasks_blocked()


async def take(node: trio.SocketStream, size_bytes: int) -> None:
    while size_bytes:
        size_bytes -= len(await node.receive_some(size_bytes))


async def test_the_node_works_on_a_call_for_as_long_as_its_caller_may_wait() -> None:
    async with link() as (caller, node), trio.open_nursery() as nursery:
        patiently = partial(caller.call, timeout_s=TIMEOUT_S, longest_s=LONGEST_S)
        nursery.start_soon(patiently, GET, chunk_pb2.GetChunkRequest())
        assert await node.receive_some() == pack_frame(
            KIND_REQUEST, GET.number, 1, LONGEST_S * 1000 + 1, b"", 0
        )
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("way", ["read", "write"])
@pytest.mark.parametrize(
    ("pieces", "moved", "ends_s", "is_whole"),
    [
        (12, 12, 12, True),
        (12, 0, TIMEOUT_S, False),
        (12, 6, 6 + TIMEOUT_S, False),
        (30, 30, LONGEST_S, False),
    ],
    ids=["slow", "dead", "dies", "too slow"],
)
async def test_a_call_waits_while_its_bytes_move(
    mock_clock: trio.testing.MockClock, way: str, pieces: int, moved: int, ends_s: int, is_whole: bool
) -> None:
    """One piece moves in each second."""
    chunk = bytearray(pieces * len(PIECE))
    errors: list[str] = []

    async def call() -> None:
        patiently = partial(caller.call, timeout_s=TIMEOUT_S, longest_s=LONGEST_S)
        try:
            if way == "read":
                await patiently(GET, chunk_pb2.GetChunkRequest(), into=[memoryview(chunk)])
            else:
                await patiently(PUT, chunk_pb2.PutChunkRequest(), data=[chunk])
        except DeadlineError as error:
            errors.append(error.message)

    async with link() as (caller, node), trio.open_nursery() as nursery:
        nursery.start_soon(call)
        await take(node, HEADER_BYTES)
        if way == "read":
            await node.send_all(pack_frame(KIND_REPLY, 0, 1, 0, b"", len(chunk)))
        for number in range(ends_s - is_whole):
            assert not errors
            if number < moved and way == "write":
                await take(node, len(PIECE))
            elif number < moved:
                await node.send_all(PIECE)
                while not chunk[(number + 1) * len(PIECE) - 1]:
                    await trio.lowlevel.checkpoint()
            await pass_second(mock_clock)
        if is_whole:
            await node.send_all(PIECE if way == "read" else pack_frame(KIND_REPLY, 0, 1, 0, b"", 0))
        else:
            if way == "write" and moved < pieces:  # kernels delay acknowledgements, on the real clock
                for _ in range(2 * TIMEOUT_S):
                    await pass_second(mock_clock)
            assert errors
    assert bool(errors) != is_whole
    assert chunk == PIECE * pieces or way == "write" or not is_whole
