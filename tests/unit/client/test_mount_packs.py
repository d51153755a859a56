"""A mount puts new files into packs. A closed file is never lost, whether its pack comes or not."""

import os
from contextlib import asynccontextmanager, nullcontext, suppress
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from tests.support.clusters.live_files import chunks_under, files_under
from tests.support.waiting import until
from tests.unit.client.masters import Kernel
from tests.unit.node.space_world import OPTIONS, space_world
from wormfs.client.content import shared_packs
from wormfs.client.content.pieces import pieces_of
from wormfs.client.content.placements import Placements
from wormfs.client.content.segment_reader import SegmentReader
from wormfs.client.content.stripe_reader import StripeReader
from wormfs.client.filesystem import open_filesystem
from wormfs.client.master import delegated_commands, pack_files
from wormfs.client.master.peers import PeerTable
from wormfs.core.content.packs import FILES_MAX
from wormfs.core.errors import DataLossError, InvalidError, NoSpaceError
from wormfs.core.events import FileWritten, NewFormatUsed
from wormfs.core.limits import DELEGATED_PART_MAX_BYTES, INLINE_MAX_BYTES, MOUNT_PACKED_MAX_BYTES, ROOT_INODE
from wormfs.core.model.records import InlineRange
from wormfs.core.placement.policies import decide_set_policy
from wormfs.core.state import At, Decision
from wormfs.core.types import Policy
from wormfs.master import delegated_queue, inline_buffer
from wormfs.metadata.operations.content import commit_write
from wormfs.metadata.state.convert import inline_messages
from wormfs.rpc.methods import METADATA_GET_ATTR
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2

pytestmark = pytest.mark.timeout(60)
PHOTO_BYTES = 150_000


def stop_pack_timers(monkeypatch):
    """Only a full pack, or somebody who waits for it, has a pack written. A slow machine does not."""
    monkeypatch.setattr(pack_files, "LINGER_S", 3600)
    monkeypatch.setattr(delegated_commands, "UNCONFIRMED_MAX_S", 3600)
    monkeypatch.setattr(delegated_commands, "SENT_S", 3600)


@pytest.fixture(autouse=True)
def patient_packs(monkeypatch):
    stop_pack_timers(monkeypatch)
    monkeypatch.setattr(delegated_queue, "PACK_WAIT_S", 3600)


@asynccontextmanager
async def mounted(tmp_path, *, encrypted=False, chunk_bytes=1 << 20, m=1, **settings):
    """A world whose writer is a mount that holds the folder `world.folder`. A stripe has two chunks."""
    async with space_world(tmp_path) as world:
        policy = Policy(2, m, chunk_bytes)
        world.node.machine.change(lambda state: decide_set_policy(state, world.row(ROOT_INODE), policy))
        world.folder = await world.directory(b"photos", **settings)
        if encrypted:
            await world.share(world.folder, encrypted=True)
        async with open_filesystem(world.addresses, label="mount", options=OPTIONS, kernel=Kernel()) as mount:
            world.one = mount
            await world.make_many(3, world.folder, 100)
            await mount.sync()
            yield world


async def ask_about(world, inode):
    """Have the writer ask the master about an inode, whatever its caches know."""
    await world.one.session.query(METADATA_GET_ATTR, filesystem_pb2.GetAttrRequest(inode=inode))


async def photos(world, count, size_bytes=PHOTO_BYTES):
    made = []
    for _ in range(count):
        name, data = (
            b"%05d" % len(world.names),
            world.random.randbytes(size_bytes // 2) + bytes(size_bytes - size_bytes // 2),
        )
        _, handle = await world.one.create(world.folder, name, 0o644, 0, 0, os.O_WRONLY)
        await world.one.write(handle, 0, data)
        await world.one.flush(handle)
        await world.one.release(handle)
        world.files[handle.inode], world.names[handle.inode] = data, (world.folder, name)
        made.append(handle.inode)
    return made


def waiting(world):
    return len(world.node.master.delegated_queues.operations(world.one.session.session_id))


def chunk_files(tmp_path):
    return chunks_under(tmp_path, "chunks-*")


@pytest.mark.parametrize("how", [{}, {"compression": "zstd"}, {"encrypted": True}], ids=str)
async def test_files_share_stripes_and_each_lies_in_one_chunk(tmp_path, how):
    async with mounted(tmp_path, **how) as world:
        made = await photos(world, 24)
        await world.one.sync()
        assert world.packs == (2, 24)
        assert len(chunk_files(tmp_path)) == 6
        stripe = world.stripe(made[0])
        assert (bool(stripe.compressed_bytes), bool(stripe.encryption)) == (
            "compression" in how,
            "encrypted" in how,
        )
        if not how:
            assert stripe.chunk_length_bytes == 900_032
        await world.check()


@pytest.mark.parametrize(
    ("size_bytes", "packed"),
    [
        (INLINE_MAX_BYTES, 0),
        (INLINE_MAX_BYTES + 1, 3),
        (DELEGATED_PART_MAX_BYTES + 1, 3),
        (1 << 20, 3),
        ((1 << 20) + 1, 0),
    ],
)
async def test_which_files_go_into_packs(tmp_path, size_bytes, packed):
    async with mounted(tmp_path) as world:
        await photos(world, 3, size_bytes)
        await world.one.sync()
        assert world.packs[1] == packed
        await world.check()


@pytest.mark.parametrize("how", [{}, {"compression": "zstd"}, {"encrypted": True}], ids=str)
@pytest.mark.parametrize(
    ("size_bytes", "packs"),
    [(920_000, (1, 4)), (MOUNT_PACKED_MAX_BYTES, (2, 4)), (MOUNT_PACKED_MAX_BYTES + 1, (0, 0))],
)
async def test_long_files_share_stripes_and_leave_no_bytes_in_the_metadata(tmp_path, how, size_bytes, packs):
    async with mounted(tmp_path, chunk_bytes=2 << 20, **how) as world:
        inline_bytes = world.node.machine.counts().inline_bytes
        made = await photos(world, 4, size_bytes)
        await world.one.sync()
        assert world.packs == packs
        assert world.node.machine.counts().inline_bytes == inline_bytes
        await world.write(made[0], 900_000, b"changed")
        await world.truncate(made[1], 800_000)
        await world.check()


@pytest.mark.parametrize("encrypted", [False, True])
async def test_the_chunks_of_a_long_file_are_read_at_the_same_time(tmp_path, monkeypatch, encrypted):
    read_blocks, running, counts = StripeReader._read_blocks, set(), []

    async def counted(reader, inode, stripe, start, length, wanted):
        running.update(wanted)
        counts.append(len(running))
        try:
            return await read_blocks(reader, inode, stripe, start, length, wanted)
        finally:
            running.difference_update(wanted)

    monkeypatch.setattr(StripeReader, "_read_blocks", counted)
    async with mounted(tmp_path, encrypted=encrypted) as world:
        await photos(world, 1, 900_000)  # it reaches into both chunks of the pack
        await photos(world, 1, 300_000)
        await world.one.sync()
        await world.check()
    assert max(counts) == 2


async def test_a_full_pack_is_written_without_a_pause(tmp_path, monkeypatch):
    monkeypatch.setattr("wormfs.client.master.delegated_commands.LINGER_S", 3600)
    async with mounted(tmp_path) as world:
        await photos(world, 3, 900_000)
        await until(lambda: world.packs == (1, 2), "the first pack is committed")
        await world.one.sync()


async def test_a_long_file_that_is_synced_gets_its_own_stripe(tmp_path):
    async with mounted(tmp_path) as world:
        _, handle = await world.one.create(world.folder, b"synced", 0o644, 0, 0, os.O_WRONLY)
        await world.one.write(handle, 0, bytes(range(250)) * 4000)
        await world.one.fsync(handle)
        assert (world.packs, world.row(handle.inode).size_bytes) == ((0, 0), 1_000_000)
        await world.one.release(handle)


@pytest.mark.parametrize("performed", [1, 2])
async def test_a_long_file_is_whole_if_its_pack_comes_after_its_first_parts(tmp_path, performed):
    async with mounted(tmp_path, chunk_bytes=2 << 20) as world:
        (inode,) = await photos(world, 1, MOUNT_PACKED_MAX_BYTES)
        await until(lambda: waiting(world) == 3, "the master has all parts")
        queues, session = world.node.master.delegated_queues, world.one.session.session_id
        await queues.wait_fetched(session)
        queues.perform(session, queues.operations(session)[performed - 1])
        assert (
            world.row(inode).size_bytes == performed * DELEGATED_PART_MAX_BYTES
        )  # never a hole for lost bytes
        await world.one.sync()
        await world.check()


@pytest.mark.parametrize(
    ("how", "size_bytes", "packed"),
    [
        ({}, 30_000, 31),
        ({"encrypted": True}, 30_000, 31),
        ({}, 600, 7),
        ({}, 500, 0),
        ({"m": 0}, 30_000, 0),
    ],
    ids=str,
)
async def test_a_burst_of_small_files_goes_into_packs_until_a_sync(tmp_path, how, size_bytes, packed):
    async with mounted(tmp_path, **how) as world:
        made = await photos(world, 40, size_bytes)
        for _ in range(10):
            await world.one.sync()
            await photos(world, 1, size_bytes)
        assert world.packs == (bool(packed), packed)
        await world.write(made[-1], 7000, b"changed")
        await world.check()


def test_files_that_come_slowly_are_no_burst():
    burst = pack_files.Burst()
    assert not any(burst.takes(INLINE_MAX_BYTES, at * pack_files.LINGER_S) for at in range(100))


@pytest.mark.parametrize(("files_s", "is_burst"), [(40, False), (80, True)])
def test_a_slow_copy_of_short_files_is_a_burst_if_its_packs_get_enough(monkeypatch, files_s, is_burst):
    monkeypatch.setattr(pack_files, "LINGER_S", 0.15)
    burst = pack_files.Burst()
    assert {burst.takes(8000, at / files_s) for at in range(1000)} == {False, is_burst}


async def test_a_long_stripe_takes_no_more_files_than_a_pack_of_the_master(nursery):
    kind, counts = pack_files.PackKind(1, 0, 16, 64 << 20, False), []
    builder = Mock(
        write=AsyncMock(side_effect=lambda _kind, _inode, contents, _: (None, [0] * len(contents)))
    )
    batcher = shared_packs.PackBatcher(builder, nursery)
    files = [pack_files.PackFile.closed(kind, at, b"x", trio.current_time()) for at in range(600)]
    for file in files:
        batcher.add(file, lambda tried: counts.append(len(tried)))
    await batcher.flush(files)
    assert sorted(counts) == [120, 240, 240]
    assert max(counts) <= FILES_MAX


async def test_a_packed_file_that_is_read_in_pieces_costs_one_call_to_a_disk(tmp_path, monkeypatch):
    async with mounted(tmp_path) as world:
        made = await photos(world, 12)
        await world.one.sync()
        calls, get = [], world.node.store.get
        monkeypatch.setattr(world.node.store, "get", lambda *asked: calls.append(asked) or get(*asked))
        for inode in made[::-2]:
            handle = await world.other.open(inode, os.O_RDONLY)
            pieces = [
                bytes(await world.other.read(handle, at, 1 << 15)) for at in range(0, PHOTO_BYTES, 1 << 15)
            ]
            assert b"".join(pieces) == world.files[inode]
            await world.other.release(handle)
        assert len(calls) == 6


async def test_files_for_dedup_keep_their_own_stripes(tmp_path):
    async with mounted(tmp_path, dedup="on") as world:
        await photos(world, 3)
        assert world.packs == (0, 0)


async def test_later_changes_wait_behind_a_file_so_a_crash_leaves_none_empty_under_its_new_name(tmp_path):
    async with mounted(tmp_path) as world:
        (inode,) = await photos(world, 1)
        await world.one.rename(*world.names[inode], world.folder, b"final", 0)
        await until(lambda: waiting(world) == 2, "close and rename wait")
        assert world.node.machine.read(lambda state: state.names.get(world.folder, b"final")) is None
        assert (await world.other.lookup(world.folder, b"final")).attributes.size_bytes == PHOTO_BYTES
        assert world.packs == (1, 1)


async def test_reads_of_the_writer_cut_no_pack_short(tmp_path):
    async with mounted(tmp_path) as world:
        old = next(iter(world.files))
        made = await photos(world, 2)
        assert await world.read(old, world.one) == world.files[old]
        assert not chunk_files(tmp_path)
        assert await world.read(made[1], world.one) == world.files[made[1]]
        assert not chunk_files(tmp_path)
        await ask_about(world, made[1])
        assert world.packs == (1, 2)
        assert not world.one.session.delegated.contents


@pytest.mark.parametrize("writer", ["one", "other"])
@pytest.mark.parametrize("stays_open", [False, True])
async def test_a_file_that_was_read_before_its_pack_shows_later_writes(tmp_path, writer, stays_open):
    async with mounted(tmp_path) as world:
        (inode,) = await photos(world, 1)
        reader, fs = await world.one.open(inode, os.O_RDONLY), getattr(world, writer)
        assert await world.one.read(reader, 9, 100) == world.files[inode][9:109]
        if not stays_open:
            await world.one.release(reader)
        await until(lambda: waiting(world) == 1, "the master has the command")
        await world.node.master.delegated_queues.wait_fetched(world.one.session.session_id)
        world.node.master.delegated_queues.finish(world.one.session.session_id)  # as if the pack were late
        handle = await fs.open(inode, os.O_WRONLY)
        await fs.write(handle, 0, b"new")
        await fs.release(handle)
        world.files[inode] = b"new" + world.files[inode][3:]
        assert await world.read(inode, world.one) == world.files[inode]
        await world.check()


async def test_a_snapshot_gets_the_files_of_an_open_pack(tmp_path):
    async with mounted(tmp_path) as world:
        await photos(world, 2)
        await world.node.master.admit_to_content()
        assert world.packs == (1, 2)


@pytest.mark.parametrize("encrypted", [False, True])
async def test_the_master_keeps_the_files_of_a_mount_that_dies_before_its_pack(tmp_path, encrypted):
    async with mounted(tmp_path, chunk_bytes=2 << 20, encrypted=encrypted) as world:
        made = await photos(world, 2) + await photos(world, 1, MOUNT_PACKED_MAX_BYTES)
        made += await photos(world, 1, 30_000)
        await until(lambda: waiting(world) == 9, "the master has the commands")
        session = world.one.session
        async with session.link._linking:  # the mount cannot come back
            session.link.give_up_connection()
            await until(lambda: not waiting(world), "the master gives up waiting")
            assert [world.row(inode).size_bytes for inode in made] == [
                len(world.files[each]) for each in made
            ]
            assert not chunk_files(tmp_path)
        await world.one.sync()
        await world.check()
        await world.write(made[0], 70_000, b"changed")
        await world.pack()
        assert world.packs == (1, 4)
        await world.check()


async def test_a_mount_that_comes_back_still_writes_its_pack(tmp_path, monkeypatch):
    monkeypatch.setattr(delegated_queue, "DISCONNECTED_WAIT_S", 3600)
    async with mounted(tmp_path) as world:
        await photos(world, 3)
        world.one.session.link.give_up_connection()
        await world.one.sync()
        assert world.packs == (1, 3)
        await world.check()


async def test_full_disks_lose_no_closed_file_and_the_next_close_reports_them(tmp_path, monkeypatch):
    async def refuse(*_):
        raise NoSpaceError("the disks are full")

    async with mounted(tmp_path) as world:
        await photos(world, 3)
        with monkeypatch.context() as full:
            full.setattr(Placements, "_placement", refuse)
            await world.one.sync()
            with pytest.raises(NoSpaceError):
                await photos(world, 1)
        await world.one.sync()
        assert world.packs == (0, 0)
        await world.check()


async def test_packed_files_can_be_changed_and_their_space_comes_back(tmp_path):
    async with mounted(tmp_path) as world:
        made = await photos(world, 10)
        await world.write(made[0], 100, b"small")
        await world.write(made[1], PHOTO_BYTES, b"x" * 200_000)
        await world.truncate(made[2], 70_000)
        await world.closed()
        await world.check()
        pack = world.stripe(made[3]).stripe_id
        await world.remove(*made[4:])
        await world.pack()
        assert pack not in world.stripe_ids()
        await world.check()


def let_disks_spin(monkeypatch, spin):
    monkeypatch.setattr(PeerTable, "spinning_disks", property(lambda _: spin * [1], lambda *_: None), False)


async def opened_for_save(world, way):
    if way == "delegated":
        return (await world.one.create(world.folder, b"saved", 0o644, 0, 0, os.O_WRONLY))[1]
    await world.node.master.admit_to_names()  # as after a pause: the mount holds no directory
    _, handle = await world.other.create(world.folder, b"saved", 0o644, 0, 0, os.O_WRONLY)
    if way == "new":
        return handle
    await world.other.write(handle, 0, b"old")
    await world.other.release(handle)
    return await world.other.open(handle.inode, os.O_WRONLY | os.O_TRUNC)


async def save(world, way, size_bytes, *, beside_stream=False, step_bytes=1 << 20):
    fs, handle = world.one if way == "delegated" else world.other, await opened_for_save(world, way)
    data = world.files[handle.inode] = world.random.randbytes(size_bytes)
    for start in range(0, size_bytes, step_bytes):
        await fs.write(handle, start, data[start : start + step_bytes])
    async with fs.stripe_writer.window if beside_stream else nullcontext():
        await fs.fsync(handle)
    assert world.row(handle.inode).size_bytes == size_bytes
    assert (fs.caches.holdings.row(handle.inode) is not None) == (way == "delegated")
    await fs.release(handle)
    return handle.inode


@pytest.mark.parametrize("way", ["delegated", "new", "truncated"])
@pytest.mark.parametrize(
    ("cause", "size_bytes", "how", "is_inline"),
    [
        ("disks", 256 << 10, {}, True),
        ("disks", 256 << 10, {"encrypted": True}, True),
        ("disks", (256 << 10) + 1, {}, False),
        ("disks", 100_000, {"m": 0}, False),
        ("disks", 100_000, {"dedup": "on"}, False),
        ("stream", 100_000, {}, True),
        ("", 100_000, {}, False),
    ],
    ids=str,
)
async def test_a_synced_save_waits_for_no_slow_disk(
    tmp_path, monkeypatch, way, cause, size_bytes, how, is_inline
):
    let_disks_spin(monkeypatch, cause == "disks")
    async with mounted(tmp_path, **how) as world:
        world.compactor.watch()
        inode = await save(world, way, size_bytes, beside_stream=cause == "stream")
        assert bool(chunk_files(tmp_path)) != is_inline
        assert (world.node.master.inline.waiting_bytes > size_bytes) == is_inline
        await world.check()
        await world.closed()
        await world.drain()
        assert world.stripe_ids(inode)
        await world.check()


@pytest.mark.parametrize("way", ["delegated", "new"])
@pytest.mark.parametrize("encrypted", [False, True])
async def test_a_synced_save_of_many_short_writes_is_one_commit(tmp_path, monkeypatch, way, encrypted):
    """The master would refuse a second commit: it is no whole file, and too long for inline data."""
    let_disks_spin(monkeypatch, True)
    async with mounted(tmp_path, encrypted=encrypted) as world:
        await save(world, way, 250_000, step_bytes=3000)
        assert not chunk_files(tmp_path)
        await world.check()


@pytest.mark.parametrize("way", ["delegated", "new"])
@pytest.mark.parametrize("why", ["the drain is off", "the upgrade is not finalized"])
async def test_a_synced_save_stays_out_of_a_buffer_that_nothing_drains(
    tmp_path, monkeypatch, request, way, why
):
    let_disks_spin(monkeypatch, True)
    if why == "the drain is off":
        monkeypatch.setattr(inline_buffer, "INLINE_BUFFER_DEFAULT_BYTES", 0)
    else:
        request.getfixturevalue("formed_by_older_release")
    async with mounted(tmp_path) as world:
        world.node.machine.change(lambda _: Decision((NewFormatUsed(),)))
        assert world.stripe_ids(await save(world, way, 100_000))
        await world.check()


@pytest.mark.parametrize(
    ("size_bytes", "kept"), [((256 << 10) + 1, slice(None)), (200_000, slice(0, None, 2))]
)
async def test_the_master_takes_only_a_whole_small_file_as_a_save(tmp_path, size_bytes, kept):
    async with mounted(tmp_path) as world:
        handle = await opened_for_save(world, "new")
        pieces = [(0, piece) for piece in pieces_of(bytes(size_bytes))[kept]]
        with pytest.raises(InvalidError, match="inline bytes over stripe 0"):
            await world.other.commits.send_pieces(handle.state, pieces)
        await world.other.release(handle)


@pytest.mark.usefixtures("formed_by_older_release")
async def test_the_header_of_a_long_file_is_no_save_that_older_nodes_would_stop_at(tmp_path):
    async with space_world(tmp_path) as world:
        inode = await world.make(b"")
        request = metadata_pb2.CommitWriteRequest(
            inode=inode, size_bytes=1 << 20, extents=inline_messages([InlineRange(0, b"header")])
        )
        decision = world.node.machine.read(lambda state: commit_write(state, At(1, 1), request, 0))
        assert list(map(type, decision.events)) == [FileWritten]


async def test_a_save_whose_commit_has_failed_is_written_on(tmp_path, monkeypatch):
    let_disks_spin(monkeypatch, True)
    async with mounted(tmp_path) as world:
        fs, handle = world.other, await opened_for_save(world, "new")
        data = world.files[handle.inode] = world.random.randbytes(600_000)
        await fs.write(handle, 0, data[:200_000])
        with monkeypatch.context() as patch:
            patch.setattr(fs.commits, "send", AsyncMock(side_effect=NoSpaceError("etcd is full")))
            with pytest.raises(NoSpaceError):
                await fs.fsync(handle)
        await fs.write(handle, 200_000, data[200_000:])
        await fs.fsync(handle)
        await fs.release(handle)
        await world.check()


async def test_a_file_is_opened_again_for_its_mode_and_cuts_no_pack_short(tmp_path):
    async with mounted(tmp_path) as world:
        await photos(world, 1)
        (short,) = await photos(world, 1, 100)
        handle = await world.one.open(short, os.O_RDONLY)
        await world.one.setattr(short, mode=0o600)
        assert not chunk_files(tmp_path)
        assert bytes(await world.one.read(handle, 0, 1000)) == world.files[short]
        writing = await world.other.open(short, os.O_WRONLY)
        await world.other.write(writing, 100, b"more")
        await world.other.release(writing)
        world.files[short] += b"more"
        assert bytes(await world.one.read(handle, 0, 1000)) == world.files[short]
        await world.one.release(handle)
        await world.check()


@pytest.mark.parametrize("spin", [False, True])
async def test_a_file_that_stays_open_after_its_fsync_can_be_written_on(tmp_path, monkeypatch, spin):
    let_disks_spin(monkeypatch, spin)
    async with mounted(tmp_path) as world:
        _, handle = await world.one.create(world.folder, b"log", 0o644, 0, 0, os.O_RDWR)
        data = b""
        for size_bytes in (100_000, 10, 100_000, 3 << 20):
            more = world.random.randbytes(size_bytes)
            await world.one.write(handle, len(data), more)
            await world.one.fsync(handle)
            data += more
            assert bytes(await world.one.read(handle, 0, 1 << 30)) == data
        await world.one.release(handle)
        world.files[handle.inode] = data
        await world.check()


async def overwrite(world, inode, size_bytes=PHOTO_BYTES):
    handle = await world.one.open(inode, os.O_WRONLY | os.O_TRUNC)
    assert (await world.one.getattr(inode)).attributes.size_bytes == 0
    world.files[inode] = world.random.randbytes(size_bytes)
    await world.one.write(handle, 0, world.files[inode])
    await world.one.flush(handle)
    await world.one.release(handle)


@pytest.mark.parametrize("how", [{}, {"compression": "zstd"}, {"encrypted": True}], ids=str)
@pytest.mark.parametrize(
    ("size_bytes", "packs"), [(100_000, (1, 6)), (200_000, (1, 6)), (9, (0, 0)), (0, (0, 0))]
)
async def test_overwritten_files_go_into_a_new_pack_and_free_the_old_one(tmp_path, how, size_bytes, packs):
    async with mounted(tmp_path, **how) as world:
        made = await photos(world, 6)
        await world.one.sync()
        old, count = world.stripe(made[0]).stripe_id, world.one.session.delegated.count
        for inode in made:
            await overwrite(world, inode, size_bytes)
            assert await world.read(inode, world.one) == world.files[inode]
        assert world.one.session.delegated.count - count == (12 if size_bytes else 6)
        await world.one.sync()
        assert world.packs == packs
        assert old not in world.stripe_ids()
        await world.check()


async def test_a_file_that_is_overwritten_before_its_pack_leaves_that_pack_to_the_others(tmp_path):
    async with mounted(tmp_path) as world:
        inline_bytes = world.node.machine.counts().inline_bytes
        first, *_ = await photos(world, 1)
        await overwrite(world, first)
        await photos(world, 3)
        await world.one.sync()
        assert world.node.machine.counts().inline_bytes == inline_bytes
        await world.check()


async def test_an_overwritten_file_with_another_policy_gets_its_own_stripe(tmp_path):
    async with mounted(tmp_path) as world:
        (inode,) = await photos(world, 1)
        await world.node.master.admit_to_names()
        policy = Policy(1, 1, 1 << 20)
        world.node.machine.change(lambda state: decide_set_policy(state, world.row(world.folder), policy))
        await world.make_many(40, world.folder, 100)
        assert inode in world.one.caches.holdings.state.rows
        await world.one.sync()
        inline_bytes = world.node.machine.counts().inline_bytes
        await overwrite(world, inode)
        await world.one.sync()
        assert (world.packs, world.node.machine.counts().inline_bytes) == ((0, 0), inline_bytes)
        await world.check()


async def test_another_mount_sees_an_overwrite_while_the_file_is_still_open(tmp_path):
    async with mounted(tmp_path) as world:
        (inode,) = await photos(world, 1)
        await world.one.sync()
        count = world.one.session.delegated.count
        handle = await world.one.open(inode, os.O_RDWR | os.O_TRUNC)
        assert world.one.session.delegated.count == count + 1
        await world.one.write(handle, 2, b"new")
        assert await world.read(inode, world.other) == b"\0\0new"
        await world.other.unlink(*world.names[inode])
        await world.closed()
        assert await world.one.read(handle, 0, 99) == b"\0\0new"
        await world.one.release(handle)


def read_now_from_disks(tmp_path, monkeypatch):
    def from_disk(_link, _inode, pack, index, start, length_bytes, _patience_ms):
        """The node shares this event loop, so it could not answer."""
        (path,) = files_under(tmp_path, f"chunks-*/chunks/*/*/*{pack.stripe_id:016x}.{index:02d}")
        return bytearray(path.read_bytes()[-pack.chunk_length_bytes :][start : start + length_bytes])

    monkeypatch.setattr("wormfs.client.requests.quick_reading.get_block_now", from_disk)


@pytest.mark.parametrize("how", [{}, {"compression": "zstd"}, {"encrypted": True}], ids=str)
async def test_a_whole_plain_file_is_read_without_a_task(tmp_path, monkeypatch, how):
    read_now_from_disks(tmp_path, monkeypatch)
    async with mounted(tmp_path, **how) as world:
        made, mount = await photos(world, 12), world.one
        await mount.sync()
        await mount.peers.peer_of_disk(world.stripe(made[0]).disks[0]).connection()
        for inode in reversed(made):
            handle = await mount.open(inode, os.O_RDWR)
            assert mount.read_now(handle, 0, 1 << 20, bool) == (None if how else world.files[inode])
            assert mount.read_now(handle, 1, 1 << 20, bool) == (None if how else world.files[inode][1:])
            await mount.write(handle, 5, b"new")
            assert mount.read_now(handle, 0, 1 << 20, bool) is None
            await mount.flush(handle)
            changed = world.files[inode][:5] + b"new" + world.files[inode][8:]
            assert mount.read_now(handle, 0, 1 << 20, bool) == (None if how else changed)
            await mount.release(handle)


async def test_other_tasks_run_while_the_files_of_a_pack_are_performed(tmp_path):
    async with mounted(tmp_path) as world:
        await photos(world, 25, 70_000)
        await until(lambda: waiting(world) >= 49, "the commands wait for their pack")
        seen = set()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(world.one.sync)
            while waiting(world):
                seen.add(waiting(world))
                await trio.lowlevel.checkpoint()
        assert len(seen) > 1
        assert world.packs == (1, 25)
        await world.check()


async def test_the_next_pack_is_written_while_the_master_performs_the_last_one(tmp_path, monkeypatch):
    monkeypatch.setattr(shared_packs, "BATCH_FILES_MAX", 10)
    async with mounted(tmp_path) as world:
        own, may_confirm = world.one.session.delegated, trio.Event()
        confirm = own._confirm

        async def slowly():
            await may_confirm.wait()
            await confirm()

        monkeypatch.setattr(own, "_confirm", slowly)
        for chunks in (3, 6):
            await photos(world, 10, 70_000)
            await until(lambda: len(chunk_files(tmp_path)) == chunks, "the pack is written")  # noqa: B023
        await photos(world, 3, 70_000)
        may_confirm.set()
        await until(lambda: world.packs == (2, 20), "the master has both packs")
        await world.one.sync()
        assert world.packs == (3, 23)
        await world.check()


async def test_a_written_pack_is_confirmed_while_the_next_one_is_being_written(tmp_path, monkeypatch):
    monkeypatch.setattr(shared_packs, "BATCH_FILES_MAX", 12)
    async with mounted(tmp_path) as world:
        write, allowed = world.one.pack_builder.write, trio.Semaphore(0)

        async def slowly(*arguments):
            await allowed.acquire()
            return await write(*arguments)

        monkeypatch.setattr(world.one.pack_builder, "write", slowly)
        await photos(world, 12, 70_000)
        await until(lambda: allowed.statistics().tasks_waiting, "the first pack is being written")
        await photos(world, 5, 500_000)  # more than a full pack
        allowed.release()
        await until(lambda: world.packs == (1, 12), "the master has the first pack")
        for _ in range(3):
            allowed.release()
        await world.one.sync()
        await world.check()


async def test_a_pack_whose_commands_are_lost_while_it_is_written_is_given_up(tmp_path, monkeypatch):
    monkeypatch.setattr(shared_packs, "BATCH_FILES_MAX", 10)
    async with mounted(tmp_path) as world:
        own, written, given_up = world.one.session.delegated, [], []
        write = world.one.pack_builder.write

        async def losing(*arguments):
            own._lose("a test")
            pack = await write(*arguments)
            written.append(pack.stripe)
            return pack

        monkeypatch.setattr(own, "_question", lambda: None)  # only a round or a new connection loses commands
        monkeypatch.setattr(world.one.pack_builder, "write", losing)
        monkeypatch.setattr(world.one.pack_builder, "give_up", given_up.append)
        with suppress(DataLossError):  # the last close may still wait for its holder
            await photos(world, 10, 70_000)
        await until(lambda: written, "the pack is written")
        assert given_up == written != [None]
        with pytest.raises(DataLossError):
            await world.one.sync()


@pytest.mark.parametrize(
    ("step", "long_bytes", "read_bytes", "is_fetched"),
    [
        (1, 70_001, 1 << 20, True),
        (2, 70_001, 1 << 20, False),
        (1, 70_000, 1 << 20, False),
        (1, 70_001, 4096, False),
    ],
)
async def test_a_program_that_reads_short_files_in_order_finds_the_next_pack_fetched(
    tmp_path, monkeypatch, step, long_bytes, read_bytes, is_fetched
):
    monkeypatch.setattr("wormfs.client.caches.next_files.LONG_READ_BYTES", long_bytes)
    monkeypatch.setattr("wormfs.client.requests.known_answers.PAGE_WAIT_S", 3600)
    async with mounted(tmp_path) as world:
        made = []
        for _ in range(4):
            made += await photos(world, 20, 70_000)
            await world.one.sync()
        pack_ids = [world.stripe(inode).stripe_id for inode in made[::20]]
        expected, expect = [], SegmentReader.expect
        monkeypatch.setattr("wormfs.client.content.packs_ahead.LONG_READ_BYTES", 0)  # no pack earns itself
        monkeypatch.setattr(
            SegmentReader, "expect", lambda *args: expected.append(args[2].stripe_id) or expect(*args)
        )
        async with open_filesystem(world.addresses, label="reader", options=OPTIONS, kernel=Kernel()) as fs:
            for inode in made[::step]:
                await fs.lookup(*world.names[inode])
                handle = await fs.open(inode, os.O_RDONLY)
                assert bytes(await fs.read(handle, 0, read_bytes)) == world.files[inode][:read_bytes]
                await fs.release(handle)
                assert not set(expected) & set(pack_ids[made.index(inode) // 20 + 2 :])
        assert expected[-2:] == (pack_ids[-2:] if is_fetched else [])
