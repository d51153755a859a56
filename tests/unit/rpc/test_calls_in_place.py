"""A call that waits without a task switch gets the same results, and leaves the stream in step."""

import os
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import pytest
import trio
import trio.testing
from google.protobuf.message import Message

from tests.unit.rpc.conftest import ECHO
from wormfs.core.errors import NotFoundError, UnavailableError
from wormfs.rpc import stream_client
from wormfs.rpc.errors_wire import to_reply
from wormfs.rpc.frames import KIND_ERROR, KIND_PUSH, KIND_REPLY, pack_frame
from wormfs.rpc.methods import number_of
from wormfs.rpc.stream_client import CallReply, StreamConnection
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

pytestmark = pytest.mark.timeout(20)


def reply(request_id: int) -> bytes:
    message = filesystem_pb2.AttrReply(sequence=10 * request_id).SerializeToString()
    return pack_frame(KIND_REPLY, 0, request_id, 0, message, 0)


def push(names: int = 0) -> bytes:
    recall = metadata_pb2.Recall(names=[b"n" * 200] * names)
    return pack_frame(KIND_PUSH, number_of(recall.DESCRIPTOR.full_name), 0, 0, recall.SerializeToString(), 0)


@dataclass
class Pair:
    """A connection, its master's socket, and a descriptor that stands for other work."""

    link: StreamConnection
    master: socket.socket
    work: int
    pushed: list[Message] = field(default_factory=list)

    async def call(self) -> CallReply[filesystem_pb2.AttrReply]:
        return await self.link.call(ECHO, filesystem_pb2.GetAttrRequest(), timeout_s=10, idle_until=self.work)

    async def send_later(self, data: bytes) -> None:
        await trio.testing.wait_all_tasks_blocked()
        self.master.sendall(data)


@pytest.fixture
async def pair(nursery: trio.Nursery) -> AsyncIterator[Pair]:
    ours, master = socket.socketpair()
    ours.setblocking(False)
    made = Pair(StreamConnection(ours, "master", None), master, os.eventfd(0))
    made.link.on_push = made.pushed.append
    await nursery.start(made.link.run)
    await trio.testing.wait_all_tasks_blocked()
    with master:
        yield made
        await made.link.aclose()
    os.close(made.work)


async def test_pushes_around_the_reply_are_handled_in_order_without_a_task_switch(
    pair: Pair, nursery: trio.Nursery
) -> None:
    pair.master.sendall(push(names=200) + reply(1) + push(names=200) + push())  # more than the buffer holds
    switched = trio.Event()

    async def other_task() -> None:
        switched.set()

    nursery.start_soon(other_task)
    found = await pair.call()
    assert not switched.is_set()
    assert (found.message.sequence, found.pushes_seen, len(pair.pushed)) == (10, 1, 3)


async def test_an_error_is_raised(pair: Pair) -> None:
    pair.master.sendall(pack_frame(KIND_ERROR, 0, 1, 0, to_reply(NotFoundError("no")).SerializeToString(), 0))
    with pytest.raises(NotFoundError):
        await pair.call()


@pytest.mark.parametrize("in_time_bytes", [0, 9, 33])
async def test_the_rest_of_a_late_reply_wakes_the_caller(
    pair: Pair, nursery: trio.Nursery, in_time_bytes: int
) -> None:
    pair.master.sendall(reply(1)[:in_time_bytes])
    nursery.start_soon(pair.send_later, reply(1)[in_time_bytes:])
    assert (await pair.call()).message.sequence == 10


async def test_other_work_ends_the_wait_at_once(
    pair: Pair, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stream_client, "IN_PLACE_MS", 60_000)
    os.eventfd_write(pair.work, 1)
    nursery.start_soon(pair.send_later, reply(1))
    assert (await pair.call()).message.sequence == 10


@pytest.mark.parametrize("sent", [b"", b"x" * 40, reply(7), pack_frame(KIND_REPLY, 0, 1, 0, b"", 1) + b"x"])
async def test_a_broken_stream_ends_the_connection(pair: Pair, sent: bytes) -> None:
    pair.master.sendall(sent)
    pair.master.shutdown(socket.SHUT_WR)
    with pytest.raises(UnavailableError):
        await pair.call()
    assert pair.link.closed.is_set()


async def test_a_push_that_needs_a_task_ends_the_wait_in_place(pair, nursery, monkeypatch):
    def on_push(_):
        nursery.start_soon(pair.send_later, reply(1))
        return True

    monkeypatch.setattr(stream_client, "IN_PLACE_MS", 3_600_000)
    pair.link.on_push = on_push
    pair.master.sendall(push())
    assert (await pair.call()).message.sequence == 10
