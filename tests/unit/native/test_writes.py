"""The data threads store chunks exactly as Python does, and leave everything else to it."""

import errno
import gc
import os
import random
import stat
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.native.chunk_node import BOUND, KEY, OTHER, ROOT, SECRET, SHARE, hanging, offered
from tests.unit.store.samples import CLUSTER, content_of, get, open_disk, put
from tests.unit.store.test_deferred_puts import Syncs
from wormfs.codec.checksums import block_checksums
from wormfs.codec.chunk_format import ONE_BLOCK_CHUNK_MAX_BYTES, pack_header
from wormfs.core.auth.access import EVERYTHING, Permission
from wormfs.core.auth.capabilities import issue
from wormfs.core.auth.rights import ShareGrant
from wormfs.core.content.packs import PACK_INDEX
from wormfs.core.errors import (
    CapabilityError,
    ChunkCorruptError,
    ChunkSizeError,
    DiskError,
    ExistsError,
    InvalidError,
    NoSpaceError,
    NotFoundError,
    RefusedError,
    StaleError,
    UnavailableError,
    WormError,
    WrongClusterError,
)
from wormfs.core.placement.slow_disks import expected_s
from wormfs.core.types import ChunkKey
from wormfs.node.chunks.service import header_from
from wormfs.rpc import methods as m
from wormfs.rpc.chunk_ids import id_from
from wormfs.rpc.v1 import chunk_pb2
from wormfs.store import unflushed, write_lane
from wormfs.store.chunk_store import StoreOptions
from wormfs.store.layout import FolderLayout
from wormfs.store.native_puts import NativePuts

USER = replace(ROOT, permissions=EVERYTHING & ~Permission.SERVE)
WRITER = replace(BOUND, permissions=BOUND.permissions | Permission.WRITE)
DATA = content_of(KEY, 40_000)
BOTH = pytest.mark.parametrize("defer", [False, True])


def stripe(number):
    """A chunk in the folder of KEY."""
    return replace(KEY, stripe_id=KEY.stripe_id & ~255 | number)


def request_of(key=KEY, data=DATA, **changes):
    fields = {"cluster_id": CLUSTER, "disk": 1, "k": 4, "m": 2, "codec": 2, "stripe_size_bytes": 4 << 20}
    fields |= {"stripe_length_bytes": 4 * len(data), "checksums": block_checksums(data)}
    return chunk_pb2.PutChunkRequest(chunk=id_from(key), **fields | changes)


async def send(node, key=KEY, data=DATA, *, defer=False, method=m.CHUNKS_PUT_CHUNK, **changes):
    """Returns the ticket."""
    request = request_of(key, data, defer_flush=defer, **changes)
    return (await node.connection.call(method, request, timeout_s=20, data=[data])).message.ticket


async def flush(node, *tickets):
    request = chunk_pb2.FlushChunksRequest(disk=1, tickets=tickets)
    await node.connection.call(m.CHUNKS_FLUSH_CHUNKS, request, timeout_s=20)


async def delete(node, key):
    request = chunk_pb2.DeleteChunksRequest(disk=1, chunks=[id_from(key)])
    return (await node.connection.call(m.CHUNKS_DELETE_CHUNKS, request, timeout_s=20)).message.failed


async def prepare(node, key=KEY):
    """Make the key's folder, and wait until the threads have their allowance."""
    await offered(node)
    await put(node.store, ChunkKey(1, key.stripe_id, 0), 1)
    await node.store.flush(1)
    await trio.testing.wait_all_tasks_blocked()


def open_chunks(node):
    links = []
    for number in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            links.append(os.readlink(f"/proc/self/fd/{number}"))
    return [link for link in links if link.startswith(f"{node.disk.chunks_path}/")]


@pytest.fixture
def syncs(monkeypatch):
    monkeypatch.setattr(unflushed, "AGE_MAX_S", 3600)
    made = Syncs(monkeypatch)
    yield made
    made.allowed.set()


@asynccontextmanager
async def syncing(node, syncs, **how):
    """A put waits for its sync until the block ends. Gives a list for its ticket or its kind of error."""

    async def put_and_note():
        try:
            results.append(await send(node, **how))
        except WormError as error:
            results.append(type(error))

    results = []
    await prepare(node)
    syncs.began.clear()
    syncs.allowed.clear()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(put_and_note)
        await until(syncs.began.is_set, "the round syncs")
        yield results
        syncs.allowed.set()


@BOTH
@pytest.mark.parametrize("direct", [False, True])
async def test_a_file_is_what_python_would_write(serving, direct, defer):
    choice, sizes = random.Random(3), [1, 4095, 16_384, 16_385, 300_001, 1 << 20, ONE_BLOCK_CHUNK_MAX_BYTES]
    async with serving() as node:
        node.disk.direct &= direct
        for number, size in enumerate(sizes):
            key = ChunkKey(choice.getrandbits(64), choice.getrandbits(8 * number + 16), 36 * number)
            data = choice.randbytes(size)
            changes = {"k": 200, "m": 55, "codec": 1 + number % 2, "compressed": number % 3 == 0}
            changes |= {"stripe_index": choice.getrandbits(64), "stripe_size_bytes": choice.getrandbits(32)}
            await prepare(node, key)
            method = m.CHUNKS_FORWARD_CHUNK if number == 1 else m.CHUNKS_PUT_CHUNK
            assert bool(await send(node, key, data, defer=defer, method=method, **changes)) == defer
            path = node.store.chunk_path(1, key)
            assert (
                path.read_bytes() == pack_header(header_from(request_of(key, data, **changes), size)) + data
            )
            assert stat.S_IMODE(path.stat().st_mode) == 0o600
        await flush(node)
        assert (node.in_python, open_chunks(node), os.listdir(node.disk.temporary_path)) == (0, [], [])
        node.chunks.counts.refresh()
        assert (node.chunks.counts.written, node.chunks.counts.written_bytes) == (7, [sum(sizes), 0])
        timings = node.registry.timings
        assert (timings["Chunks/PutChunk"].count, timings["Chunks/ForwardChunk"].count) == (6, 1)


async def test_only_long_chunks_that_are_no_packs_bypass_the_cache(serving, syncs):
    def is_direct(key):
        (number,) = [
            each
            for each in os.listdir("/proc/self/fd")
            if os.path.realpath(f"/proc/self/fd/{each}") == str(node.store.chunk_path(1, key))
        ]
        with open(f"/proc/self/fdinfo/{number}") as info:
            return bool(int(info.read().split()[3], 8) & os.O_DIRECT)

    async with serving() as node:
        await prepare(node)
        await send(node, stripe(1), bytes(256 << 10), defer=True)
        await send(node, stripe(2), bytes(252 << 10), defer=True)
        await send(node, stripe(3), bytes(256 << 10), defer=True, stripe_index=PACK_INDEX)
        assert [is_direct(stripe(each)) for each in (1, 2, 3)] == [node.disk.direct, False, False]


async def test_a_ticket_stands_for_a_sync_of_the_chunk_and_its_folder(serving, syncs):
    async with serving() as node:
        await prepare(node)
        syncs.calls.clear()
        tickets = [await send(node, stripe(number), defer=True) for number in range(3)]
        assert syncs.calls == []
        await flush(node, *tickets)
        assert syncs.of("chunk") == [stripe(number).stripe_id for number in range(3)]
        assert (len(syncs.of("folder")), node.in_python) == (1, 0)
        with pytest.raises(StaleError):
            await flush(node, tickets[-1] + 1)


async def test_a_put_without_a_ticket_is_answered_after_its_sync(serving, syncs):
    async with serving(is_hosted=True) as node:  # it gives no tickets
        async with syncing(node, syncs, defer=True) as results:
            await node.get(ChunkKey(1, KEY.stripe_id, 0))
            assert results == []
        assert (results, node.in_python) == ([0], 0)


async def test_chunks_are_flushed_although_nobody_asks(serving, syncs, monkeypatch):
    async with serving() as node:
        await prepare(node)
        syncs.calls.clear()
        monkeypatch.setattr(unflushed, "AGE_MAX_S", 0.01)
        await send(node, defer=True)
        await until(lambda: syncs.of("chunk") == [KEY.stripe_id], "it is synced")
        assert node.in_python == 0


async def test_a_stop_flushes_all_that_was_answered(serving, syncs):
    async with serving() as node:
        await prepare(node)
        await send(node, defer=True)
        await node.drain.finish(20)
        with pytest.raises(UnavailableError, match="stopping"):
            await send(node, OTHER, defer=True)
        assert node.in_python == 1
        node.running.cancel()
        await until(lambda: KEY.stripe_id in syncs.of("chunk") and not open_chunks(node), "it is synced")


async def test_a_stop_waits_for_a_put_that_waits_for_its_sync(serving, syncs):
    async with serving() as node:
        async with trio.open_nursery() as stopping, syncing(node, syncs) as results:
            stopping.start_soon(node.drain.finish, 20)
            await trio.testing.wait_all_tasks_blocked()
            assert len(stopping.child_tasks) == 1
        assert (results, node.in_python) == ([0], 0)


async def test_a_chunk_that_is_deleted_before_its_answer_is_not_called_durable(serving, syncs):
    async with serving() as node:
        async with trio.open_nursery() as deleting, syncing(node, syncs) as results:
            deleting.start_soon(delete, node, KEY)
            await until(lambda: not node.store.chunk_path(1, KEY).exists(), "it is deleted")
        assert results == [StaleError]


async def test_python_reads_the_chunk_that_the_threads_have_stored_last(serving):
    async with serving() as node:
        await prepare(node)
        await send(node)
        await get(node.store, KEY)
        node.store.chunk_path(1, KEY).unlink()
        await send(node, KEY, DATA[::-1])
        assert (await get(node.store, KEY), node.in_python) == (DATA[::-1], 0)


async def test_a_disk_that_is_added_again_leaves_no_descriptor_behind(serving):
    async with serving() as node:
        await prepare(node)
        count = len(os.listdir("/proc/self/fd"))
        for number in range(5):
            node.disk.release("it is unmounted")
            node.store.add_disk(open_disk(node.disk.path))
            node.disk.spins = False
            await until(lambda: node.store._lanes[1].writes._native, "the threads get the disk")
            await trio.testing.wait_all_tasks_blocked()
            await send(node, stripe(number))
        assert len(os.listdir("/proc/self/fd")) <= count
        assert node.in_python == 0


async def test_a_failed_sync_voids_the_tickets_and_fails_a_waiting_put(serving, syncs):
    async with serving() as node:
        await prepare(node)
        ticket = await send(node, stripe(1), defer=True)
        syncs.error = errno.ENOSPC
        with pytest.raises(NoSpaceError):
            await send(node, stripe(2))
        assert node.in_python == 1
        syncs.error = 0
        await node.store.check_disks()
        with suppress(StaleError):  # of the first chunk, unless it had its round
            await node.store.flush(1)
        later = await send(node, stripe(3), defer=True)
        await flush(node, later)
        with pytest.raises(StaleError):
            await flush(node, ticket)
        assert node.in_python == 1


async def test_a_chunk_that_was_written_across_a_lapse_has_no_good_ticket(serving, syncs, monkeypatch):
    monkeypatch.setattr(write_lane, "_COLLECT_S", 3600)
    async with serving() as node:
        await prepare(node)
        node.disk.lapses += 1  # the threads still have the old series of tickets
        ticket = await send(node, defer=True)
        with pytest.raises(StaleError):
            await flush(node, ticket)


REFUSED = {
    "other checksums": ({"checksums": block_checksums(DATA[::-1])}, ChunkCorruptError),
    "too few checksums": ({"checksums": block_checksums(DATA)[:-8]}, ChunkSizeError),
    "another cluster": ({"cluster_id": CLUSTER[:-1] + "0"}, WrongClusterError),
    "a shorter cluster id": ({"cluster_id": CLUSTER[:-1]}, WrongClusterError),
    "another disk": ({"disk": 3}, NotFoundError),
    "no codec": ({"codec": 0}, InvalidError),
    "no such index": ({"k": 1, "m": 0, "stripe_length_bytes": 1}, InvalidError),
    "too wide": ({"m": 252}, InvalidError),
    "a width that wraps": ({"k": 2**32 - 1, "m": 7}, InvalidError),
    "too long a stripe": ({"stripe_length_bytes": 4 * len(DATA) + 1}, ChunkSizeError),
    "too large a stripe size": ({"stripe_size_bytes": 1 << 32}, ChunkSizeError),
}


async def test_python_refuses_what_is_wrong(serving):
    async with serving() as node:
        await prepare(node)
        for changes, error in REFUSED.values():
            with pytest.raises(error):
                await send(node, defer=True, **changes)
        assert not node.store.chunk_path(1, KEY).exists()
        assert (node.in_python, os.listdir(node.disk.temporary_path)) == (len(REFUSED), [])


async def test_python_stores_what_the_threads_do_not_know(serving):
    longest = content_of(KEY, ONE_BLOCK_CHUNK_MAX_BYTES + 1)
    async with serving() as node:
        await offered(node)
        await send(node, stripe(1))  # it has no folder yet
        await send(node, stripe(2), upkeep=True)
        await send(node, stripe(3), frees_space=True)
        await send(node, stripe(4), longest)
        await send(node, stripe(5), b"")
        assert node.in_python == 5
        for number, (name, value) in enumerate([("spins", True), ("layout", FolderLayout.BY_FILE)], 6):
            before = getattr(node.disk, name)
            setattr(node.disk, name, value)
            await node.store.flush(1)
            await send(node, stripe(number))
            assert node.in_python == number
            setattr(node.disk, name, before)
        assert [await get(node.store, stripe(each)) for each in range(1, 8)] == [
            *[DATA] * 3,
            *(longest, b""),
            *[DATA] * 2,
        ]


@BOTH
@pytest.mark.parametrize("layout", FolderLayout)
async def test_a_user_cannot_replace_a_chunk(serving, layout, defer):
    async with serving(USER) as node:
        node.disk.layout = layout
        await send(node)
        node.disk.layout = FolderLayout.BY_STRIPE
        await prepare(node)
        with pytest.raises(ExistsError):
            await send(node, KEY, DATA[::-1], defer=defer)
        await send(node, defer=defer)
        assert (await get(node.store, KEY), os.listdir(node.disk.temporary_path)) == (DATA, [])


async def test_python_replaces_no_chunk_that_the_threads_place_after_its_look(serving, monkeypatch):
    async with serving(USER) as node:
        await prepare(node)
        await send(node, defer=True)
        monkeypatch.setattr(os.path, "lexists", lambda _: False)
        with pytest.raises(ExistsError):
            await send(node, KEY, DATA[::-1])
        assert await get(node.store, KEY) == DATA


@BOTH
async def test_a_late_put_of_a_deleted_chunk_is_refused(serving, defer):
    async with serving() as node:
        await prepare(node)
        await delete(node, stripe(5))
        await delete(node, stripe(3))
        with pytest.raises(StaleError):
            await send(node, stripe(5), defer=defer)
        await send(node, stripe(6), defer=defer)
        assert (node.store.chunk_path(1, stripe(5)).exists(), node.in_python) == (False, 1)


async def test_the_threads_get_no_new_allowance_while_python_lists_their_chunks(serving, syncs):
    async with serving() as node:
        await prepare(node)
        (native,) = [
            each for each in gc.get_objects() if isinstance(each, NativePuts) and each._disk is node.disk
        ]
        native.collect = bool  # it is still listing
        writer, series = native._writer, native._unflushed.series_for_threads()
        writer.allow(1, 1, series, False, True)
        await send(node, stripe(1), b"x", defer=True)
        (placed,) = writer.take()
        os.close(placed[2])
        assert node.in_python == 0
        await send(node, stripe(2), b"x", defer=True)
        assert node.in_python == 1


async def test_unflushed_chunks_are_bounded_and_then_all_are_stored(serving, syncs):
    async def put_and_note(number):
        tickets.append(await send(node, replace(stripe(number % 256), file=number + 2), b"x", defer=True))

    tickets = []
    async with serving() as node:
        await prepare(node)
        async with trio.open_nursery() as nursery:
            await syncs.hold(node.store, nursery)
            for number in range(1000):
                nursery.start_soon(put_and_note, number)
            await until(lambda: len(tickets) + node.in_python >= 1000, "all are taken")
            await until(lambda: len(tickets) >= unflushed.CHUNKS_MAX, "the limit is reached")
            open_count = len(open_chunks(node))
            syncs.allowed.set()
        assert open_count <= unflushed.CHUNKS_MAX + 65  # and one batch of Python's
        await flush(node, *tickets)
        assert (len(set(tickets)), open_chunks(node)) == (1000, [])


async def test_the_threads_count_their_space_and_leave_the_reserve_to_python(serving):
    async with serving(options=StoreOptions(health_interval_s=3600)) as node:
        await prepare(node)
        before = node.disk.free_bytes
        await send(node, stripe(1))
        assert (before - node.disk.free_bytes, node.in_python) == (45_056, 0)
        node.disk.metadata_bytes = 1 << 60
        await node.store.flush(1)
        with pytest.raises(NoSpaceError):
            await send(node, stripe(2))


async def test_an_offline_disk_is_not_written_until_it_is_back(serving, syncs):
    async with serving() as node:
        await prepare(node)
        ticket = await send(node, stripe(1), defer=True)
        node.disk.fail("it hangs", may_return=True)
        with pytest.raises(DiskError, match="it hangs"):
            await send(node, stripe(2), defer=True)
        await until(lambda: not open_chunks(node), "it can be unmounted")
        await node.store.check_disks()
        node.disk.spins = False
        await prepare(node)
        await flush(node, await send(node, stripe(2), defer=True))
        assert node.in_python == 1
        with pytest.raises(StaleError):
            await flush(node, ticket)


async def test_a_bound_identity_needs_the_proof_for_this_place(serving):
    def capability(identity="client/laptop", share=SHARE, chunk=KEY, disks=(2, 1, 3)):
        return issue(SECRET, identity, share, chunk.file, chunk.stripe_id, disks=disks)

    wrong = [
        b"",
        capability(disks=()),
        capability(disks=(1, 2, 3)),
        capability(identity="client/desktop"),
        capability(chunk=OTHER),
        capability(share=SHARE + 1),  # which it may only read
        capability(share=SHARE + 2),
    ]
    grants = {**WRITER.grants, SHARE + 1: ShareGrant(SHARE + 1, read_only=True)}
    async with serving(replace(WRITER, grants=grants)) as node:
        await prepare(node)
        for each in wrong:
            with pytest.raises(CapabilityError):
                await send(node, capability=each)
        await send(node, capability=capability())
        assert (await get(node.store, KEY), node.in_python) == (DATA, len(wrong))


@pytest.mark.parametrize(
    ("lacking", "method"),
    [(Permission.WRITE, m.CHUNKS_PUT_CHUNK), (Permission.SERVE, m.CHUNKS_FORWARD_CHUNK)],
)
async def test_the_threads_keep_the_permissions_of_each_method(serving, lacking, method):
    async with serving(replace(ROOT, permissions=EVERYTHING & ~lacking)) as node:
        await prepare(node)
        with pytest.raises(RefusedError):
            await send(node, method=method)


async def test_the_threads_read_no_request_in_another_way_than_python(serving, syncs):
    choice, accepted = random.Random(5), 0
    async with serving() as node:
        await prepare(node)
        for number in range(1000):
            sound = request_of(replace(KEY, file=1000 + number), b"x", defer_flush=True, compressed=True)
            message = bytearray(sound.SerializeToString())
            message += message[38:] * choice.randrange(2)
            at = choice.randrange(38, len(message) + 1)
            message[at : at + choice.randrange(3)] = choice.choices(
                b"\0\1\2\x08\x10\x18\x20\x28\x30\x38\x40\x48\x60\x70\x78\x80\xff", k=choice.randrange(4)
            )
            if node.connection.closed.is_set():  # Python could not parse the last one
                await node.reconnect()
            before, raw = node.in_python, SimpleNamespace(SerializeToString=partial(bytes, message))
            try:
                reply = await node.connection.call(m.CHUNKS_PUT_CHUNK, raw, timeout_s=20, data=[b"x"])
            except WormError:
                continue
            if node.in_python == before:
                accepted += 1
                asked = sound.FromString(bytes(message))
                header = header_from(asked, 1)
                assert (
                    node.store.chunk_path(asked.disk, header.key).read_bytes() == pack_header(header) + b"x"
                )
                assert (bool(reply.message.ticket), asked.upkeep) == (asked.defer_flush, False)
    assert accepted > 60


@pytest.mark.process
@pytest.mark.skipif(os.geteuid() != 0, reason="it mounts")
async def test_a_hanging_disk_goes_offline_and_its_chunks_are_not_deleted_yet(serving, monkeypatch):
    async def fails(number):
        with pytest.raises(WormError) as raised:
            await send(node, stripe(number), defer=True)
        failed[stripe(number)] = type(raised.value)

    failed = {}
    monkeypatch.setattr(write_lane, "_COLLECT_S", 0.01)
    async with serving(options=StoreOptions(health_interval_s=3600)) as node:
        await prepare(node)
        lane = node.store._lanes[1].writes
        async with trio.open_nursery() as nursery, hanging(node.disk.path / "tmp"):
            for number in range(20):
                nursery.start_soon(fails, number)
            await until(lambda: len(lane.unfinished()) == 4, "four threads hang")
            hung = lane.unfinished().pop()
            assert await delete(node, hung) == [id_from(hung)]
            assert node.disk.writes.take().busy_s > 0
            await send(node, stripe(99), disk=2)
            lane._timeout_s = 0
            await until(lambda: len(failed) == 16, "those that no thread has begun are answered")
        assert failed == {**{stripe(number): DiskError for number in range(20)}, hung: StaleError}


@pytest.mark.process
@pytest.mark.skipif(os.geteuid() != 0, reason="it mounts")
async def test_a_slow_write_counts_as_one_seek_as_in_python(serving):
    """With two, a disk that does 20 writes a second does not look slow."""
    async with serving(options=StoreOptions(health_interval_s=3600)) as node:
        await prepare(node)
        lane = node.store._lanes[1].writes
        async with trio.open_nursery() as nursery, hanging(node.disk.path / "tmp"):
            nursery.start_soon(partial(send, node, stripe(1), defer=True))
            await until(lambda: lane._native.longest_write_s > 0.2, "the write is slow")
        busy_s, done_s = node.disk.writes.take_others()
        assert busy_s > expected_s(2, len(DATA))
        assert done_s == pytest.approx(expected_s(1, len(DATA)))
