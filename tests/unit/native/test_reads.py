"""The data threads serve sound chunks exactly as Python does, and leave everything else to it."""

import os
import random
import zlib
from contextlib import suppress
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.native.chunk_node import BOUND, KEY, OTHER, ROOT, SECRET, SHARE, hanging, offered
from tests.unit.store.samples import CLUSTER, content_of, get, header_of, put, put_as
from wormfs.codec.chunk_format import ONE_BLOCK_CHUNK_MAX_BYTES, pack_header
from wormfs.codec.header_parity import parity_of
from wormfs.core.auth.access import EVERYTHING, Permission
from wormfs.core.auth.capabilities import issue
from wormfs.core.auth.rights import CapabilityKey
from wormfs.core.errors import (
    CapabilityError,
    ChunkCorruptError,
    ChunkSizeError,
    DiskError,
    InvalidError,
    NotFoundError,
    RefusedError,
    WormError,
    WrongChunkError,
)
from wormfs.core.types import ChunkKey
from wormfs.rpc import methods as m
from wormfs.rpc.chunk_ids import id_from, key_from
from wormfs.rpc.native_link import NativeLink
from wormfs.rpc.v1 import chunk_pb2
from wormfs.store.layout import FolderLayout


@pytest.mark.parametrize("layout", FolderLayout)
@pytest.mark.parametrize("direct", [False, True])
async def test_any_range_is_what_python_reads(serving, layout, direct):
    choice = random.Random(3)
    async with serving() as node:
        node.disk.layout, node.disk.direct = layout, direct and node.disk.direct
        await offered(node)
        served_bytes = count = 0
        for number, size in enumerate([1, 4095, 16_384, 16_385, 300_001, 1 << 20, ONE_BLOCK_CHUNK_MAX_BYTES]):
            key = ChunkKey(choice.getrandbits(64), choice.getrandbits(8 * number + 16), number % 6)
            await put(node.store, key, size)
            ranges = [(0, 0), (size - 1, 0), (size - 1, 2**32 - 1), (0, size), (0, 1)]
            ranges += [(choice.randrange(size), choice.randrange(size + 1)) for _ in range(6)]
            for offset, length in ranges:
                expected = await node.store.get(1, key, offset, length)
                assert await node.get(key, offset, length) == (expected.offset_bytes, expected.data)
                served_bytes, count = served_bytes + len(expected.data), count + 1
                expected.release()
        assert node.in_python == 0
        node.chunks.counts.refresh()
        assert node.chunks.counts.read_bytes == [served_bytes, 0]
        assert node.registry.timings["Chunks/GetChunk"].count == 1 + count


def flip(path, *offsets):
    data = bytearray(path.read_bytes())
    for offset in offsets:
        data[offset] ^= 1
    path.write_bytes(data)


def rewrite(path, key=KEY, **changes):
    data = content_of(KEY, 40_000)
    path.write_bytes(pack_header(replace(header_of(key, data), **changes)) + data)


DAMAGE = {
    "a bit of the data": (lambda path: flip(path, 4096 + 20_000), ChunkCorruptError),
    "the whole header": (lambda path: flip(path, *range(4096)), ChunkCorruptError),
    "cut short": (lambda path: os.truncate(path, 4096 + 39_999), ChunkSizeError),
    "too long": (lambda path: os.truncate(path, 4096 + 40_001), ChunkSizeError),
    "empty": (lambda path: os.truncate(path, 0), ChunkCorruptError),
    "missing": (os.unlink, NotFoundError),
    "another stripe": (lambda path: rewrite(path, OTHER), WrongChunkError),
    "another file": (lambda path: rewrite(path, replace(KEY, file=71)), WrongChunkError),
    "another index": (lambda path: rewrite(path, replace(KEY, index=2)), WrongChunkError),
    "another cluster": (lambda path: rewrite(path, cluster_id=CLUSTER[:-1] + "0"), WrongChunkError),
    "a longer cluster id": (lambda path: rewrite(path, cluster_id=CLUSTER + "0"), WrongChunkError),
}


@pytest.mark.parametrize("damage", DAMAGE)
async def test_python_reports_what_is_damaged(serving, damage):
    spoil, error = DAMAGE[damage]
    async with serving() as node:
        await put(node.store, KEY, 40_000)
        await node.get(KEY, 16_384, 100)
        spoil(node.store.chunk_path(1, KEY))
        with pytest.raises(error):
            await node.get(KEY, 16_384, 100)
        assert (node.in_python, node.damaged) == (1, [(1, KEY)])


async def test_python_serves_what_the_threads_do_not_know(serving):
    async with serving() as node:
        data = await put(node.store, KEY, 40_000)
        assert await node.get(upkeep=True) == (0, data)
        with pytest.raises(InvalidError):
            await node.get(KEY, 40_000)
        with pytest.raises(NotFoundError):
            await node.get(disk=3)
        flip(node.store.chunk_path(1, KEY), 60)  # the header's parity repairs it
        node.store.forget_all()
        assert await node.get() == (0, data)
        longest = await put(node.store, OTHER, ONE_BLOCK_CHUNK_MAX_BYTES + 1)
        assert await node.get(OTHER) == (0, longest)
        assert node.in_python == 5


async def test_the_threads_accept_no_header_that_python_refuses(serving):
    accepted = 0
    async with serving() as node:
        data = await put(node.store, KEY, 20_000)
        path = node.store.chunk_path(1, KEY)
        sound = path.read_bytes()
        for offset in (*range(12), *range(16, 120)):
            for value in {0, 3, 255, sound[offset] ^ 1}:
                changed = bytearray(sound)
                changed[offset] = value
                changed[12:16] = zlib.crc32(changed[:12] + changed[16:3056]).to_bytes(4)
                changed[3072:4096] = parity_of(changed[:3056])
                path.write_bytes(changed)
                node.store.forget_all()
                before = node.in_python
                with suppress(WormError):
                    await node.get(KEY, 0, 20_000)
                if node.in_python == before:
                    accepted += 1
                    assert await get(node.store, KEY) == data
    assert 50 < accepted < 250


async def test_the_threads_read_no_request_in_another_way_than_python(serving):
    choice, accepted = random.Random(5), 0
    sound = chunk_pb2.GetChunkRequest(disk=1, chunk=id_from(KEY), offset_bytes=16_384, length_bytes=200)
    room = memoryview(bytearray(50_000))
    async with serving() as node:
        await put(node.store, KEY, len(room))
        for _ in range(600):
            message = bytearray(sound.SerializeToString() * choice.choice([1, 1, 2]))
            at = choice.randrange(len(message) + 1)
            message[at : at + choice.randrange(3)] = choice.choices(
                b"\0\1\2\x08\x10\x12\x18\x20\x28\x32\x7f\x80\xff", k=choice.randrange(4)
            )
            before, connection = node.in_python, node.connection
            if connection.closed.is_set():  # Python could not parse the last one
                connection = await node.reconnect()
                before = node.in_python
            raw = SimpleNamespace(SerializeToString=partial(bytes, message))
            try:
                reply = await connection.call(m.CHUNKS_GET_CHUNK, raw, timeout_s=20, into=[room])
            except WormError:
                continue
            if node.in_python == before:
                accepted += 1
                asked = sound.FromString(bytes(message))
                expected = await node.store.get(
                    asked.disk, key_from(asked.chunk), asked.offset_bytes, asked.length_bytes
                )
                assert (asked.upkeep, reply.message.offset_bytes) == (False, expected.offset_bytes)
                assert room[: reply.data_bytes] == expected.data
    assert accepted > 40


async def test_a_replaced_or_deleted_chunk_is_not_served(serving):
    async with serving() as node:
        await put(node.store, KEY, 100)
        await node.get()
        await put_as(node.store, header_of(KEY, b"new"), b"new")
        assert (await node.get(), node.in_python) == ((0, b"new"), 0)
        await node.store.delete(1, [KEY])
        with pytest.raises(NotFoundError):
            await node.get()


async def test_an_offline_disk_is_not_read_until_it_is_back(serving):
    async with serving() as node:
        data = await put(node.store, KEY, 100)
        node.disk.fail("it hangs", may_return=True)
        with pytest.raises(DiskError, match="it hangs"):
            await node.get()
        await node.store.check_disks()
        node.disk.spins = False
        await offered(node)
        assert (await node.get(), node.in_python) == ((0, data), 1)


async def test_a_spinning_disk_is_left_to_python(serving):
    async def reaches_python():
        assert await node.get() == (0, data)
        return node.in_python

    async with serving() as node:
        data = await put(node.store, KEY, 100)
        await offered(node)
        assert not await reaches_python()
        node.disk.spins = True
        with trio.fail_after(20):
            while not await reaches_python():
                pass


async def test_the_reader_goes_on_when_a_thread_adds_a_reply_between_two_looks(serving, monkeypatch):
    def queued_bytes(link):
        return staged.pop(0) if staged and link is not node.connection._link else real(link)

    async with serving() as node:
        real, staged = NativeLink.queued_bytes.fget, [17 << 20, 17 << 20, 15 << 20, 17 << 20]
        monkeypatch.setattr(NativeLink, "queued_bytes", property(queued_bytes))
        await node.connection.call(m.CHUNKS_ECHO, chunk_pb2.EchoMessage(), timeout_s=20)
        assert staged == []


async def test_a_bound_identity_needs_the_right_capability(serving):
    def capability(key=SECRET, identity="client/laptop", share=SHARE, chunk=KEY, **more):
        return issue(key, identity, share, chunk.file, chunk.stripe_id, **more)

    right = capability()
    wrong = [
        b"",
        right[:8],
        right[:-1],
        right[:-1] + bytes([right[-1] ^ 1]),
        right[:8] + capability(disks=[1, 2])[24:],  # only the proofs for writing
        capability(identity="client/desktop"),
        capability(share=SHARE + 1),
        capability(chunk=OTHER),
        capability(chunk=replace(KEY, file=71)),
        capability(CapabilityKey(7, b"x" * 32)),
        capability(CapabilityKey(8, SECRET.secret)),
    ]
    async with serving(BOUND) as node:
        data = await put(node.store, KEY, 100)
        for each in (right, capability(disks=[1, 2, 3])):
            assert (await node.get(capability=each), node.in_python) == ((0, data), 0)
        for each in wrong:
            with pytest.raises(CapabilityError):
                await node.get(capability=each)
        node.keys = [CapabilityKey(8, b"y" * 32)]
        await offered(node)
        with pytest.raises(CapabilityError):
            await node.get(capability=right)


async def test_who_may_only_write_cannot_read_through_the_threads(serving):
    async with serving(replace(ROOT, permissions=EVERYTHING & ~Permission.READ)) as node:
        await put(node.store, KEY, 100)
        with pytest.raises(RefusedError):
            await node.get()


async def test_a_node_that_speaks_for_a_client_loses_its_own_rights(serving):
    async def speak(context, request, _):
        context.connection.speak_for(BOUND)
        return m.METADATA_SYNC.reply()

    async with serving() as node:
        await put(node.store, KEY, 100)
        await node.get()
        node.registry.add(m.METADATA_SYNC, speak)
        await node.connection.call(m.METADATA_SYNC, m.METADATA_SYNC.request(), timeout_s=20)
        with pytest.raises(CapabilityError):
            await node.get()


async def test_many_reads_at_once_each_get_their_own_bytes(serving):
    async def read(number):
        assert await node.get(keys[number % 8], 16_384 * (number % 5), 1, disk=1 + number % 2) == (
            16_384 * (number % 5),
            content_of(keys[number % 8], 90_000)[16_384 * (number % 5) :][:16_384],
        )

    keys = [replace(KEY, stripe_id=number) for number in range(8)]
    async with serving() as node:
        for number, key in enumerate(keys):
            await put(node.store, key, 90_000, 1 + number % 2)
        async with trio.open_nursery() as nursery:
            for number in range(600):
                nursery.start_soon(read, number)
        assert node.in_python < 600


@pytest.mark.process
@pytest.mark.skipif(os.geteuid() != 0, reason="it mounts")
async def test_a_hanging_disk_holds_few_threads_and_delays_no_other(serving):
    def thread_count():
        return len(os.listdir("/proc/self/task"))

    async def fails(timeout_s):
        with pytest.raises(WormError) as raised:
            await node.get(KEY, 0, 1, timeout_s=timeout_s)
        errors.append(type(raised.value))

    errors = []
    async with serving() as node:
        data = await put(node.store, KEY, 100, 2)
        await node.get(disk=2)
        before = thread_count()
        async with trio.open_nursery() as nursery, hanging(node.disk.path / "chunks"):
            for _ in range(40):
                nursery.start_soon(fails, 20)
            await trio.testing.wait_all_tasks_blocked()
            for _ in range(20):
                assert await node.get(KEY, 0, 1, disk=2) == (0, data)
            assert (errors, node.in_python) == ([], 0)
            assert thread_count() <= before + 8
            node.disk.fail("no answer", may_return=True)
            await until(lambda: len(errors) == 36, "those that no thread has begun are answered")
        assert errors == [DiskError] * 40
