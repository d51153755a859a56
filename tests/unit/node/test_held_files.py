"""A node holds closed files within its limits, and gives no client the bytes of another."""

from dataclasses import replace
from unittest.mock import Mock

import pytest
import trio

from wormfs.core.auth.access import Permission, Principal
from wormfs.core.errors import BusyError, ExistsError, InvalidError, NotFoundError
from wormfs.core.limits import HELD_FILE_MAX_BYTES
from wormfs.node.chunks import held_files
from wormfs.node.chunks.held_files import HeldFiles
from wormfs.rpc import methods as m
from wormfs.rpc.registry import HeapBuffer, Registry, RequestContext
from wormfs.store.buffer_pool import BufferPool

MIB = bytes(1 << 20)
TRUSTED = Principal("a mount")
ANNA, BERT = b"a" * 16, b"b" * 16


def bound(name):
    return replace(TRUSTED, identity=f"wormfs://cluster/client/{name}", grants={})


class Node:
    def __init__(self):
        self.pool, self.registry, self.packs = BufferPool(), Registry(), []
        self.files = HeldFiles(Mock(store=self._store), self.pool)
        self.files.register(self.registry)

    async def _store(self, _principal, _request, _length_bytes, data):
        with data() as pack:
            self.packs.append(bytes(pack))

    async def call(self, method, data=b"", who=TRUSTED, secret=ANNA, **fields):
        handler, context = self.registry.by_number[method.number].handler, RequestContext(None, "stream", who)
        return await handler(
            context, method.request(secret=secret, **fields), HeapBuffer(data) if data else None
        )

    async def hold(self, number, data=MIB, **how):
        return (await self.call(m.CHUNKS_HOLD_FILE, data, number=number, **how)).takes_more

    async def fetch(self, number, **how):
        return b"".join((await self.call(m.CHUNKS_FETCH_FILE, number=number, length_bytes=99, **how)).data)

    async def pack(self, length_bytes, *parts, **how):
        parts = [{"offset_bytes": at, "length_bytes": size, "number": number} for at, size, number in parts]
        await self.call(m.CHUNKS_PUT_PACK, length_bytes=length_bytes, parts=parts, **how)
        return self.packs[-1]

    async def fill(self, **how):
        """What the node answers until it refuses."""
        answers = []
        while True:
            try:
                answers.append(await self.hold(len(answers) + 1, **how))
            except BusyError:
                return answers


@pytest.fixture
def node():
    node = Node()
    yield node
    assert node.pool.used_bytes == 0


async def test_a_pack_has_its_parts_and_nothing_of_an_earlier_pack(node):
    await node.hold(1, b"0123456789", secret=BERT)
    assert await node.pack(10, (0, 10, 1), secret=BERT) == b"0123456789"
    await node.hold(1, b"abc")
    assert await node.pack(10, (1, 1, 0), (3, 3, 1), (6, 2, 0), data=b"xyz") == b"\0x\0abcyz\0\0"


@pytest.mark.parametrize(
    "parts",
    [[(8, 3, 1)], [(0, 3, 1), (2, 3, 1)], [(0, 2, 1)], [(0, 4, 1)], [(0, 1, 0)], [(0, 0, 0)] * 257],
    ids=range(6),
)
async def test_parts_that_do_not_fit_are_refused(node, parts):
    await node.hold(1, b"abc")
    with pytest.raises(InvalidError):
        await node.pack(10, *parts)


async def test_a_file_is_not_replaced_nor_used_without_its_secret(node):
    await node.hold(1, b"abc")
    with pytest.raises(ExistsError):
        await node.hold(1, b"xyz")
    with pytest.raises(NotFoundError):
        await node.pack(3, (0, 3, 1), secret=BERT)
    await node.hold(1, b"xyz", secret=BERT)
    await node.call(m.CHUNKS_RELEASE_FILES, secret=BERT, numbers=[1, 2])
    assert await node.fetch(1) == b"abc"
    assert node.registry.by_number[m.CHUNKS_FETCH_FILE.number].permission == Permission.SERVE


@pytest.mark.parametrize(("secret", "size_bytes"), [(b"", 1), (ANNA, 0), (ANNA, HELD_FILE_MAX_BYTES + 1)])
async def test_a_file_needs_a_secret_and_a_length_that_a_pack_takes(node, secret, size_bytes):
    with pytest.raises(InvalidError):
        await node.hold(1, bytes(size_bytes), secret=secret)


async def test_a_mount_is_warned_before_its_limit(node):
    assert await node.fill() == [True] * 60 + [False] * 4
    await node.call(m.CHUNKS_RELEASE_FILES, numbers=range(100))
    assert node.files.held_bytes == 0
    assert len(await node.fill(data=b"x")) == 1024


async def test_bound_machines_leave_half_of_the_memory_to_others(node):
    machines = [bound(name) for name in "aabc"]
    counts = [len(await node.fill(who=who, secret=bytes([at]) * 16)) for at, who in enumerate(machines)]
    assert counts == [64, 0, 64, 0]
    assert [len(await node.fill(secret=each)) for each in (ANNA, BERT, b"c" * 16)] == [64, 64, 0]


async def test_other_mounts_cannot_take_reserved_memory_until_it_expires(node, nursery, autojump_clock):
    async def fill_all(first):
        return sum([len(await node.fill(secret=bytes([first + each]) * 16)) for each in range(5)])

    nursery.start_soon(node.files.run)
    for secret in (ANNA, BERT):
        assert (await node.call(m.CHUNKS_HOLD_FILE, MIB, secret=secret)).reserved_bytes == 4 << 20
    assert await fill_all(0) == 256 - 2 - 8
    assert await node.fill() == [False] * 4
    await trio.sleep(held_files.HOLD_S / 4 + 1)
    assert await fill_all(5) == 4


async def test_files_that_nobody_releases_expire(node, nursery, autojump_clock):
    nursery.start_soon(node.files.run)
    await node.hold(1, b"old")
    await trio.sleep(held_files.HOLD_S - 1)
    await node.hold(2, b"new")
    assert await node.fetch(1) == b"old"
    await trio.sleep(2)
    with pytest.raises(NotFoundError):
        await node.fetch(1)
    assert await node.fetch(2) == b"new"
