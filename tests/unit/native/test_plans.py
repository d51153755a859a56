"""A plan answers the kernel with checked bytes, or not at all. A socket stands for the FUSE device."""

import os
import select
import socket
import struct
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.client.test_mount_packs import mounted, photos
from tests.unit.native.test_links import BLOCK, pair, receive_exactly, running
from wormfs.codec.checksums import block_checksums
from wormfs.native import library
from wormfs.rpc.frames import KIND_ERROR, KIND_REPLY, KIND_REQUEST, pack_frame
from wormfs.rpc.link import FrameLink
from wormfs.rpc.native_link import use_threads
from wormfs.rpc.v1 import chunk_pb2

MIB = 1 << 20
OFFSET = 3 << 14
pytestmark = pytest.mark.timeout(120)


@pytest.fixture
def kernel():
    """Its end of the device, and the mount's."""
    ends = socket.socketpair(type=socket.SOCK_SEQPACKET)
    ends[0].setblocking(False)
    ends[1].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, MIB)
    with ends[0], ends[1]:
        yield ends


@pytest.mark.parametrize("number", [0, 1, 127, 128, 1 << 64])
@pytest.mark.parametrize("capability", [b"", bytes(range(200))])
def test_the_library_packs_a_request_as_python_does(number, capability):
    short, long = min(number, (1 << 32) - 1), min(number, (1 << 64) - 1)
    chunk = chunk_pb2.ChunkId(file=long, stripe_id=long // 2, index=short)
    message = chunk_pb2.GetChunkRequest(
        disk=short, chunk=chunk, offset_bytes=short // 2, length_bytes=short // 3, capability=capability
    )
    frame = library.pack_get_frame(
        7, long, 9, short, long, long // 2, short, short // 2, short // 3, capability
    )
    assert frame == pack_frame(KIND_REQUEST, 7, long, 9, message.SerializeToString(), 0)


def answer(unique, content):
    return struct.pack("=IiQ", 16 + len(content), 0, unique) + content


def reply(data=BLOCK, *, offset_bytes=OFFSET, summed=BLOCK):
    message = chunk_pb2.GetChunkReply(offset_bytes=offset_bytes, checksums=block_checksums(summed))
    return pack_frame(KIND_REPLY, 0, 5, 0, message.SerializeToString(), len(data)) + data


async def ended(plans):
    plans.signal_ends()
    await trio.lowlevel.wait_readable(plans)
    taken = plans.take()
    assert plans.take() is None
    assert not select.select([plans], [], [], 0)[0]
    return taken[:3]


@asynccontextmanager
async def fetching(kernel):
    near, node = pair()
    async with node, running(FrameLink(near), is_server=False) as link:
        plans, blocks = library.Plans(kernel[1].fileno()), bytearray(len(BLOCK))
        plans.fetch(7, link.native, 5, b"request", OFFSET, blocks, 100, 9000)
        assert await receive_exactly(node, 7) == b"request"
        yield plans, link, node, blocks


async def test_a_sound_reply_goes_to_the_kernel_and_not_to_python(kernel):
    async with fetching(kernel) as (plans, link, node, blocks):
        await node.send_all(reply())
        assert await ended(plans) == (7, True, len(reply()))
        assert kernel[0].recv(MIB) == answer(7, BLOCK[100:9000])
        assert blocks == BLOCK
        assert link.native.take() is None


UNSOUND = {
    "damaged": reply(BLOCK[:-1] + b"\xff"),
    "short": reply(BLOCK[:9000], summed=BLOCK[:9000]),
    "long": reply(BLOCK + b"more"),
    "empty": reply(b"", summed=b""),
    "other blocks": reply(offset_bytes=0),
    "no checksums": reply(summed=b""),
    "error": pack_frame(KIND_ERROR, 0, 5, 0, b"", 0),
}


@pytest.mark.parametrize("case", UNSOUND)
async def test_any_other_reply_goes_to_python_and_not_to_the_kernel(kernel, case):
    async with fetching(kernel) as (plans, link, node, _):
        await node.send_all(UNSOUND[case] + reply())
        assert await ended(plans) == (7, False, 0)
        assert [(await link.receive()).header.request_id for _ in range(2)] == [5, 5]
        assert not select.select(kernel[:1], [], [], 0)[0]


@pytest.mark.parametrize("closes", [False, True], ids=["forgotten", "closed"])
async def test_a_plan_can_end_in_the_middle_of_its_reply(kernel, closes):
    async with fetching(kernel) as (plans, link, node, blocks):
        await node.send_all(reply()[:-5000])
        await until(lambda: not select.select([link._sock], [], [], 0)[0], "the start is received")
        if closes:
            link.close()
        else:
            link.forget(5)
            await node.send_all(reply()[-5000:])
            await link.receive()
        assert await ended(plans) == (7, False, 0)
        assert blocks == BLOCK[:-5000] + bytes(5000)
        assert not select.select(kernel[:1], [], [], 0)[0]


async def test_a_plan_for_a_closed_link_fails_at_once(kernel):
    async with fetching(kernel) as (plans, link, _, blocks):
        link.close()
        await ended(plans)
        plans.fetch(9, link.native, 6, b"request", OFFSET, blocks, 0, 1)
        assert await ended(plans) == (9, False, 0)
        for start, end in (-1, 5), (5, 5), (0, len(blocks) + 1):
            with pytest.raises(ValueError, match="not within its memory"):
                plans.fetch(9, link.native, 7, b"request", OFFSET, blocks, start, end)
        blocks.clear()  # it is not pinned any more


async def test_a_success_is_signalled_only_on_request_and_a_failure_always(kernel):
    library.start(2)
    plans = library.Plans(kernel[1].fileno())
    plans.signal_ends()
    plans.answer(1, BLOCK)
    plans.finish()
    assert not select.select([plans], [], [], 0)[0]
    assert await ended(plans) == (1, True, 0)
    kernel[0].shutdown(socket.SHUT_RD)
    plans.answer(2, BLOCK)
    plans.finish()
    assert select.select([plans], [], [], 0)[0]


async def test_an_answer_that_the_kernel_refuses_has_failed(kernel):
    library.start(2)
    plans = library.Plans(kernel[1].fileno())
    plans.answer(1, BLOCK)
    plans.finish()
    assert kernel[0].recv(MIB) == answer(1, BLOCK)
    assert await ended(plans) == (1, True, 0)
    kernel[0].shutdown(socket.SHUT_RD)
    plans.answer(2, BLOCK)
    assert await ended(plans) == (2, False, 0)


@dataclass
class Mount:
    """A client with plans, and a file of 12 MiB that it has open."""

    world: object
    handle: object
    content: bytes
    ended: dict[int, int] = field(default_factory=dict)
    asked: list[int] = field(default_factory=list)
    serving: trio.Event = field(default_factory=trio.Event)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    def plan(self, unique, at, length):
        assert self.world.one.read_now(self.handle, at, length, bool, unique) is None
        assert unique in self.world.one.plans
        self.world.one.plans._native.signal_ends()  # `before_tasks` would collect a quick plan, too

    async def length_of(self, unique):
        await until(lambda: unique in self.ended, "the plan ends")
        return self.ended[unique]


@asynccontextmanager
async def planning(tmp_path, kernel, monkeypatch):
    """The node serves a chunk only when `serving` is set."""
    use_threads(2)
    async with mounted(tmp_path) as world, trio.open_nursery() as nursery:
        (inode,) = await photos(world, 1, 12 * MIB)
        await world.one.sync()
        world.one.stripe_content.cache.clear()
        mount = Mount(world, await world.one.open(inode, os.O_RDONLY), world.files[inode])
        await world.one.read(mount.handle, 11 * MIB, 1)
        get = world.node.store.get

        async def held_back(disk, *asked):
            mount.asked.append(disk)
            await mount.serving.wait()
            return await get(disk, *asked)

        async def run():
            with mount.scope:
                await world.one.plans.run(kernel[1].fileno(), lambda *end: mount.ended.update([end[:2]]))

        monkeypatch.setattr(world.node.store, "get", held_back)
        nursery.start_soon(run)
        await trio.testing.wait_all_tasks_blocked()
        with trio.fail_after(60):
            yield mount
        nursery.cancel_scope.cancel()


async def test_a_planned_fetch_fills_the_cache_and_is_counted(tmp_path, kernel, monkeypatch):
    async with planning(tmp_path, kernel, monkeypatch) as mount:
        client, at = mount.world.one, 3 * MIB + 20_001
        monkeypatch.setattr(client.plans, "_hedge_s", 60)
        client.stripe_content.cache.blocks.limit_bytes = MIB
        before = client.peers.meter.received_bytes
        mount.plan(2, at, 50_000)
        mount.serving.set()
        assert await client.read(mount.handle, at + 7, 100) == mount.content[at + 7 : at + 107]
        assert await mount.length_of(2) == 50_000
        assert kernel[0].recv(MIB) == answer(2, mount.content[at : at + 50_000])
        assert client.known_read(mount.handle, at - 99, 50_200) == mount.content[at - 99 : at + 50_101]
        assert len(mount.asked) == 1
        assert client.peers.meter.received_bytes - before > 64 << 10


async def test_a_recall_waits_for_a_plan(tmp_path, kernel, monkeypatch):
    async with planning(tmp_path, kernel, monkeypatch) as mount, trio.open_nursery() as nursery:
        state, other, written = mount.handle.state, mount.world.other, trio.Event()
        monkeypatch.setattr(mount.world.one.plans, "_hedge_s", 60)

        async def write():
            handle = await other.open(state.inode, os.O_RDWR)
            await other.write(handle, MIB, b"new")
            await other.fsync(handle)
            written.set()
            await other.release(handle)

        mount.plan(2, MIB, 4096)
        nursery.start_soon(write)
        await until(lambda: not state.has_map(0), "the recall has come")
        with trio.move_on_after(0.3):
            await written.wait()
        assert not written.is_set()
        mount.serving.set()
        await written.wait()
        assert kernel[0].recv(MIB) == answer(2, mount.content[MIB : MIB + 4096])


async def test_after_an_overdue_plan_the_task_does_not_make_its_call_alone(tmp_path, kernel, monkeypatch):
    async with planning(tmp_path, kernel, monkeypatch) as mount, trio.open_nursery() as nursery:
        mount.plan(2, MIB, 4096)
        assert await mount.length_of(2) == 0
        mount.asked.clear()
        nursery.start_soon(mount.world.one.read, mount.handle, MIB, 4096)
        await until(lambda: len(set(mount.asked)) == 3, "the other chunks are asked for")
        assert len(mount.asked) == 3
        mount.serving.set()
    assert not select.select(kernel[:1], [], [], 0)[0]


async def test_no_plan_outlasts_the_mount(tmp_path, kernel, monkeypatch):
    async with planning(tmp_path, kernel, monkeypatch) as mount:
        monkeypatch.setattr(mount.world.one.plans, "_hedge_s", 60)
        mount.plan(2, MIB, 4096)
        mount.scope.cancel()
        assert await mount.length_of(2) == 0
        mount.serving.set()
        assert await mount.world.one.read(mount.handle, MIB, 4096) == mount.content[MIB : MIB + 4096]
        assert not select.select(kernel[:1], [], [], 0)[0]


async def test_a_buffer_is_not_reused_while_a_thread_answers_from_it(tmp_path, kernel, monkeypatch):
    async with planning(tmp_path, kernel, monkeypatch) as mount:
        client, content = mount.world.one, mount.world.one.stripe_content
        mount.serving.set()
        buffer = (await client.read(mount.handle, 0, 2 * MIB)).obj
        mount.plan(2, 5, 300_000)
        content.cache.clear()
        assert content.pool.acquire(len(buffer)) is not buffer
        assert await mount.length_of(2) == 300_000
        assert kernel[0].recv(MIB) == answer(2, mount.content[5:300_005])
        content.pool.release(buffer)
        assert content.pool.acquire(len(buffer)) is buffer
