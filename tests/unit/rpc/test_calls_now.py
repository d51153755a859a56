"""A call that blocks the event loop takes only its own whole reply, and leaves the stream in step."""

import socket

import pytest
import trio
import trio.testing

from tests.unit.rpc.conftest import GET, pattern
from wormfs.client.content.chunk_calls import get_block_now
from wormfs.codec.checksums import block_checksums
from wormfs.rpc.frames import KIND_ERROR, KIND_REPLY, pack_frame
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import chunk_pb2, types_pb2

BLOCK, OTHER = pattern(16_384), pattern(16_384, 1)


def reply(request_id: int, data: bytes) -> bytes:
    message = chunk_pb2.GetChunkReply(checksums=block_checksums(data)).SerializeToString()
    return pack_frame(KIND_REPLY, 0, request_id, 0, message, len(data)) + data


FIRST = reply(2, BLOCK)
CASES = {
    "late": (b"", FIRST),
    "cut header": (FIRST[:9], FIRST[9:]),
    "cut data": (FIRST[:-1], FIRST[-1:]),
    "damaged": (FIRST[:-1] + b"\xff", b""),
    "short": (reply(2, BLOCK[:100]), b""),
    "long": (reply(2, BLOCK * 3), b""),
    "error": (pack_frame(KIND_ERROR, 0, 2, 0, b"", 0), b""),
    "of an earlier call": (reply(1, OTHER), FIRST),
}


@pytest.mark.parametrize("case", CASES)
async def test_an_unfit_reply_is_not_taken(case: str, nursery: trio.Nursery) -> None:
    in_time, later = CASES[case]
    ours, node = socket.socketpair()
    ours.setblocking(False)
    link = StreamConnection(ours, "node", None)
    await nursery.start(link.run)

    async def read_with(sent: bytes) -> bytearray | None:
        await trio.testing.wait_all_tasks_blocked()
        node.sendall(sent)
        return get_block_now(link, 1, types_pb2.Stripe(disks=[1]), 0, 0, len(BLOCK), 20)

    with node:
        assert await read_with(b"") is None
        assert await read_with(in_time) is None
        node.sendall(later + reply(3, OTHER))
        room = bytearray(len(OTHER))
        await link.call(GET, chunk_pb2.GetChunkRequest(), timeout_s=10, into=[memoryview(room)])
        assert room == OTHER
        assert await read_with(reply(4, BLOCK)) == bytearray(BLOCK)
        assert link.meter.received_bytes == len(in_time + later + reply(3, OTHER) + reply(4, BLOCK))
        await link.aclose()


@pytest.mark.parametrize("in_time_bytes", [9, 20_000, 60_000])
async def test_a_long_reply_is_taken_whole_or_not_at_all(nursery, in_time_bytes):
    data, stripe = pattern(70_000), types_pb2.Stripe(disks=[1])
    ours, node = socket.socketpair()
    ours.setblocking(False)
    link = StreamConnection(ours, "node", None)
    await nursery.start(link.run)
    with node:
        await trio.testing.wait_all_tasks_blocked()
        node.sendall(reply(1, data))
        assert get_block_now(link, 1, stripe, 0, 0, len(data), 10_000) == data
        node.sendall(reply(2, data)[:in_time_bytes])
        assert get_block_now(link, 1, stripe, 0, 0, len(data), 20) is None
        node.sendall(reply(2, data)[in_time_bytes:] + reply(3, OTHER))
        room = bytearray(len(OTHER))
        await link.call(GET, chunk_pb2.GetChunkRequest(), timeout_s=10, into=[memoryview(room)])
        assert room == OTHER
        await link.aclose()
