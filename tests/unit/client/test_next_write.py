"""The target for a sequential writer's next bytes never holds dirty data."""

import os

import pytest
import trio

from tests.unit.client.test_deferred_flushes import STRIPE, flushes, mounted  # noqa: F401 - a fixture

PART = STRIPE // 2


async def test_a_stream_is_written_in_place_and_other_writes_get_no_target(tmp_path):
    async with mounted(tmp_path) as world:
        client, content = world.one, world.random.randbytes(2 * STRIPE + PART)
        _, handle = await client.create(world.folder, b"film", 0o644, 0, 0, os.O_RDWR)
        await client.write(handle, 0, content[:1])
        assert client.known_write(handle, 0, content[:PART], os.O_RDWR)
        assert client.next_write.target() is None
        assert client.known_write(handle, PART, content[PART:STRIPE], os.O_RDWR)
        for at in range(STRIPE, len(content), PART):
            target = client.next_write.target()[:PART]
            target[:] = content[at : at + PART]
            assert client.known_write(handle, at, target, os.O_RDWR)
            index = at // STRIPE
            assert (handle.state.dirty.get(index) or handle.state.storing[index].dirty).buffer is target.obj
        await client.write(handle, len(content) + 5, b"ahead")
        assert client.next_write.target() is None
        await client.fsync(handle)
        assert client.next_write.target() is None
        assert await world.read(handle.inode) == content + bytes(5) + b"ahead"


async def _flush(client, handle, content):
    await client.fsync(handle)
    return content


async def _write(client, handle, content):
    await client.write(handle, len(content), bytes(PART // 2 + 1))
    return content + bytes(PART // 2 + 1)


async def _truncate(client, handle, content):
    await client.setattr(handle.inode, size_bytes=1)
    return content[:1]


@pytest.mark.parametrize("parts", [4, 5], ids=["next-stripe", "same-stripe"])
@pytest.mark.parametrize("change", [_flush, _write, _truncate])
async def test_a_thread_may_fill_the_target_until_it_is_stopped(tmp_path, parts, change):
    async with mounted(tmp_path) as world:
        client, content, stopped = world.one, world.random.randbytes(parts * PART), trio.Event()
        _, handle = await client.create(world.folder, b"film", 0o644, 0, 0, os.O_RDWR)
        await client.write(handle, 0, content[:1])
        for at in range(0, len(content), PART):
            assert client.known_write(handle, at, content[at : at + PART], os.O_RDWR)
        target = client.next_write.target()

        def stop():
            target[:] = b"\xff" * len(target)  # at the last moment
            stopped.set()

        def store_if_stopped(state, index, dirty, *more, **named):
            assert stopped.is_set() or dirty.buffer is not target.obj  # it is padded in place
            return store(state, index, dirty, *more, **named)

        store, client.writer.merger.store = client.writer.merger.store, store_if_stopped
        client.next_write.stop_filling = stop
        content = await change(client, handle, content)
        await client.fsync(handle)
        assert stopped.is_set()
        assert await world.read(handle.inode) == content
