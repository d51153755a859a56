"""What only links in the data threads have to get right. tests/unit/rpc runs the rest on both kinds."""

import os
import random
import socket
import subprocess
import sys
import threading
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing
from xxhash import xxh3_64_digest

from tests.support.waiting import until
from tests.unit.rpc.conftest import GET, pattern
from wormfs.client.content.chunk_calls import get_block_now
from wormfs.codec import checksums
from wormfs.codec.checksums import block_checksums
from wormfs.core.errors import ProtocolError, UnavailableError
from wormfs.native import library
from wormfs.rpc.frames import HEADER_BYTES, KIND_ERROR, KIND_REPLY, KIND_REQUEST, pack_frame, parse_header
from wormfs.rpc.link import DataSink, FrameLink
from wormfs.rpc.native_link import NativeLink, in_threads, use_threads
from wormfs.rpc.stream_client import StreamConnection
from wormfs.rpc.v1 import chunk_pb2, types_pb2
from wormfs.store.buffer_pool import HEADROOM_BYTES
from wormfs.system import descriptors

BLOCK, OTHER = pattern(16_384), pattern(16_384, 1)


def pair():
    near, far = socket.socketpair()
    near.setblocking(False)
    return near, trio.SocketStream(trio.socket.from_stdlib_socket(far))


@asynccontextmanager
async def running(link, *, is_server):
    use_threads(2)
    moved = in_threads(link, is_server=is_server)
    assert isinstance(moved, NativeLink)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(moved.write_queued)
        with trio.fail_after(20):
            yield moved
        nursery.cancel_scope.cancel()
    moved.close()


async def receive_exactly(stream, size):
    received = bytearray()
    while len(received) < size:
        received += await stream.receive_some(size - len(received))
    return received


@pytest.mark.parametrize("size", [0, 1, 240, 241, 16_383, 16_384, 16_385, (1 << 20) + 7])
def test_both_implementations_make_the_same_checksums(size, monkeypatch):
    data = random.Random(size).randbytes(size)
    expected = b"".join(xxh3_64_digest(data[at : at + 16_384]) for at in range(0, size, 16_384))
    assert block_checksums(data) == expected
    monkeypatch.setattr(checksums, "library", None)
    assert block_checksums(data) == expected


async def test_a_link_moves_with_what_it_has_received_and_not_sent():
    near, far = pair()
    link, released, data = FrameLink(near), [], pattern(3 << 20)
    link.send_data(b"first", [data], lambda: released.append(1))
    link.enqueue(b"second")
    link.enqueue_unmade(lambda: b"third")
    frames = b"".join(
        pack_frame(KIND_REQUEST, 1, number, 0, b"ask", 5000) + OTHER[:5000] for number in (1, 2)
    )
    await far.send_all(frames[:-10])
    await link.receive()
    await link.receive_data(5000, DataSink())
    async with far, running(link, is_server=True) as moved:
        moved.send(b"fourth", now=True)
        await far.send_all(frames[-10:])
        assert (await moved.receive()).header.request_id == 2
        buffer = moved.received_buffer(5000)
        assert buffer.data == OTHER[:5000]
        assert (buffer.start, len(buffer.memory)) == (library.HEADROOM_BYTES, buffer.start + 8192)
        assert buffer.start >= HEADROOM_BYTES
        expected = b"first" + data + b"secondthirdfourth"
        assert await receive_exactly(far, len(expected)) == expected
        await until(lambda: released == [1], "the buffer is given back")


async def test_a_second_reply_does_not_change_bytes_that_were_checked():
    near, far = pair()
    first, second = bytearray(10_000), bytearray(30_000)
    async with far, running(FrameLink(near), is_server=False) as link:
        link.expect(1, [memoryview(first), memoryview(second)])
        sinks = [DataSink(), DataSink()]
        for seed in (1, 2):
            await far.send_all(pack_frame(KIND_REPLY, 0, 1, 0, b"", 35_000) + pattern(35_000, seed))
        for sink in sinks:
            await link.receive()
            await link.receive_data(35_000, sink)
        assert first + second == pattern(35_000, 1) + bytes(5000)
        assert sinks[0].checksums == block_checksums(first) + block_checksums(second[:25_000])
        assert [sink.received_bytes for sink in sinks] == [35_000, 0]


async def test_a_target_that_is_forgotten_in_the_middle_of_its_reply_is_left_alone():
    near, far = pair()
    target, data = bytearray(100_000), pattern(100_000, 1)
    async with far, running(FrameLink(near), is_server=False) as link:
        link.expect(1, [memoryview(target)])
        await far.send_all(pack_frame(KIND_REPLY, 0, 1, 0, b"", len(data)) + data[:50_000])
        await until(lambda: not unread_bytes(near), "the first half is there")
        link.forget(1)
        target.clear()  # nothing pins it any more
        await far.send_all(data[50_000:] + pack_frame(KIND_REPLY, 0, 2, 0, b"next", 0))
        await link.receive()
        assert (await link.receive()).message == b"next"


def unread_bytes(sock):
    try:
        return len(sock.recv(1, socket.MSG_PEEK))
    except BlockingIOError:
        return 0


@pytest.mark.parametrize("data_bytes", [0, 1 << 20])
async def test_a_server_that_takes_no_frames_stops_its_client(data_bytes):
    near, far = pair()
    frame, count = pack_frame(KIND_REQUEST, 1, 1, 0, bytes(200), data_bytes) + bytes(data_bytes), 0
    limit = 40 if data_bytes else 4000
    async with far, running(FrameLink(near), is_server=True) as link, trio.open_nursery() as nursery:

        async def flood():
            nonlocal count
            while count < limit:
                await far.send_all(frame)
                count += 1

        nursery.start_soon(flood)
        await trio.testing.wait_all_tasks_blocked(0.2)
        assert count < limit
        for _ in range(limit):
            assert (await link.receive()).header.data_bytes == data_bytes


async def test_a_message_over_the_limit_is_refused_before_it_is_there():
    near, far = pair()
    async with far, running(FrameLink(near, message_max_bytes=100), is_server=True) as link:
        await far.send_all(pack_frame(KIND_REQUEST, 1, 1, 0, bytes(100), 0))
        await far.send_all(pack_frame(KIND_REQUEST, 1, 2, 0, bytes(101), 0)[:HEADER_BYTES])
        await link.receive()
        with pytest.raises(ProtocolError, match="101 bytes is too large"):
            await link.receive()


async def test_frames_of_a_dead_client_are_received_although_no_reply_can_be_sent():
    near, far = pair()
    await far.send_all(pack_frame(KIND_REQUEST, 1, 1, 0, b"last words", 0))
    await far.aclose()
    async with running(FrameLink(near), is_server=True) as link:
        link.send(b"reply", now=True)
        await until(lambda: link.lost is not None, "sending has failed")
        assert (await link.receive()).message == b"last words"
        with pytest.raises(UnavailableError):
            await link.receive()


def reply(request_id, data):
    message = chunk_pb2.GetChunkReply(checksums=block_checksums(data)).SerializeToString()
    return pack_frame(KIND_REPLY, 0, request_id, 0, message, len(data)) + data


FIRST = reply(1, BLOCK)
UNFIT = {
    "late": (b"", FIRST),
    "cut": (FIRST[:-1], FIRST[-1:]),
    "damaged": (FIRST[:-1] + b"\xff", b""),
    "short": (reply(1, BLOCK[:100]), b""),
    "long": (reply(1, BLOCK * 3), b""),
    "error": (pack_frame(KIND_ERROR, 0, 1, 0, b"", 0), b""),
}


@pytest.mark.parametrize("case", UNFIT)
async def test_a_call_that_blocks_the_loop_takes_only_its_own_whole_reply(case, nursery):
    def answer():
        for each in (UNFIT[case][0], UNFIT[case][1] + reply(2, OTHER), reply(3, BLOCK)):
            node.recv(parse_header(node.recv(HEADER_BYTES), 0).message_bytes)
            node.sendall(each)

    async def read_now(patience_ms):
        await trio.testing.wait_all_tasks_blocked()
        return get_block_now(link, 1, types_pb2.Stripe(disks=[1]), 0, 0, len(BLOCK), patience_ms)

    use_threads(2)
    ours, node = socket.socketpair()
    ours.setblocking(False)
    link, room = StreamConnection(ours, "node", None, for_chunks=True), bytearray(len(OTHER))
    await nursery.start(link.run)
    with node:
        thread = threading.Thread(target=answer, daemon=True)
        thread.start()
        assert await read_now(50) is None
        await link.call(GET, chunk_pb2.GetChunkRequest(disk=1), timeout_s=20, into=[memoryview(room)])
        assert room == OTHER
        assert await read_now(20_000) == BLOCK
        thread.join()
        await link.aclose()


FORKS = """
import os, socket, select
from wormfs.native import library

def echoes(link, far):
    link.enqueue(b"x" * 20_000)
    link.flush(False)
    return far.recv(20_000, socket.MSG_WAITALL) == b"x" * 20_000

def linked():
    library.start(2)
    near, far = socket.socketpair()
    link = library.Link(near.fileno(), None, b"", is_server=False, message_max_bytes=100)
    link.start()
    return link, far, near

link, far, near = linked()
assert echoes(link, far)
if not os.fork():
    try:
        link.enqueue(b"from the child")
    except OSError:
        link.close()
        del link
        own, own_far, own_near = linked()
        raise SystemExit(not echoes(own, own_far))
    raise SystemExit(2)
assert os.wait()[1] == 0
far.send(bytes(32))
assert select.select([link], [], [], 20)[0]
assert echoes(link, far)
print("both work")
"""


@pytest.mark.process
def test_the_child_of_a_fork_has_its_own_threads_and_leaves_the_parents_links_alone():
    environment = os.environ | {"TSAN_OPTIONS": "die_after_fork=0"}
    done = subprocess.run(
        [sys.executable, "-W", "ignore:This process", "-c", FORKS],
        capture_output=True,
        timeout=60,
        check=False,
        env=environment,
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, b"both work\n", b"")


async def test_without_descriptors_the_event_loop_keeps_the_link(monkeypatch):
    def refuse(*_, **__):
        raise OSError(24, "Too many open files")

    use_threads(2)
    monkeypatch.setattr(library, "Link", refuse)
    near, far = pair()
    link = FrameLink(near)
    assert in_threads(link, is_server=True) is link
    link.close()
    await far.aclose()


async def test_a_link_takes_no_descriptor_from_the_reserve_of_the_disks(monkeypatch):
    use_threads(2)
    monkeypatch.setattr(descriptors, "is_reserved", lambda _: True)
    near, far = pair()
    link = FrameLink(near)
    assert in_threads(link, is_server=True) is link
    await far.send_all(pack_frame(KIND_REQUEST, 1, 7, 0, b"ask", 0))
    assert (await link.receive()).message == b"ask"
    link.close()
    await far.aclose()
