"""Inline data that has changed anywhere between its writer and its reader is never served or stored."""

import io
import os
from copy import copy
from unittest.mock import AsyncMock, Mock

import pytest

from tests.support.waiting import until
from tests.unit.node.space_world import STRIPE_BYTES, space_world
from tests.unit.rescue.catalogued import catalogued
from wormfs.client.calls import Target
from wormfs.core.errors import DataLossError, UnavailableError, WormError
from wormfs.core.events import NewFormatUsed
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.model.jobs import Job
from wormfs.core.model.snapshot_inodes import Shown, slot_of
from wormfs.core.state import Decision
from wormfs.fs.objects import inline_content
from wormfs.fs.replication.sender import SnapshotSender, empty_spool
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.metadata import database, upkeep
from wormfs.metadata.database import corruption
from wormfs.metadata.operations import content, delegated, replies
from wormfs.metadata.state.entries import UnusableEntryError, read_kept
from wormfs.rpc.inline_ranges import inline_checksum, new_inline_message
from wormfs.rpc.v1.metadata_pb2 import CommitWriteRequest
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamHead
from wormfs.rpc.v1.snapshots_pb2 import PathChange
from wormfs.workers import old_inline
from wormfs.workers.compactor import moves
from wormfs.workers.compactor.planner import forced_moves
from wormfs.workers.compactor.rewriter import carry_out
from wormfs.workers.tally import JobTally

pytestmark = pytest.mark.timeout(120)
DATA = bytes(range(200)) * 50


def flipped(data):
    return data[:-1] + bytes([data[-1] ^ 1])


def flip_stored(machine, inode, table="extents"):
    """As a bit that flips in SQLite's cache: the page's checksum is right."""
    state = machine.keeper.state
    state.begin()
    state.connection.create_function("flipped", 1, flipped)
    query = f"UPDATE {table} SET data = flipped(data) WHERE inode = ? AND data IS NOT NULL"
    assert state.connection.execute(query, (inode,)).rowcount
    state.commit()


async def punch(world, inode):
    handle = await world.one.open(inode, os.O_WRONLY)
    await world.one.allocate(handle, PUNCH_HOLE | KEEP_SIZE, 0, 4096)
    await world.one.release(handle)
    world.files[inode] = bytes(4096) + DATA[4096:]


async def clone(world, inode):
    copy = await world.make(b"")
    source, target = await world.one.open(inode, os.O_RDONLY), await world.one.open(copy, os.O_WRONLY)
    assert await world.one.copy_range(source, 0, target, 0, len(DATA)) == len(DATA)
    await world.one.release(target)
    world.files[copy] = DATA


async def compact(world, inode):
    node, tally = world.node, JobTally.of(Job(1, 0))
    async with world.space.shift(tally) as work:
        await carry_out(
            node.machine.read(lambda s: forced_moves(s, world.row(inode), [0], as_stripes=True)), work
        )
    if tally.found:
        raise DataLossError(*tally.found)
    assert world.stripe(inode).length_bytes == len(DATA)


async def send(world, inode, output=None):
    """Send a snapshot with only this file."""
    await SnapshotKeeper(world.node.machine, world.node.master).take("sent")
    change, output = PathChange(path=b"file"), output or io.BytesIO()
    change.new.inode = Shown(inode, slot_of(1)).number
    change.new.mode, change.new.size_bytes = world.row(inode).mode, len(DATA)
    with empty_spool(StreamHead()) as changes:
        changes.add(change)
        await SnapshotSender(Mock(), changes, output).run(Target(tuple(world.addresses), 10))
    assert DATA in output.getvalue()


MOVES = {
    "read": lambda world, inode: world.read(inode),
    "split": lambda world, inode: world.write(inode, 100, b"between"),
    "truncate": lambda world, inode: world.truncate(inode, len(DATA) - 1),
    "stripe": lambda world, inode: world.write(inode, len(DATA), bytes(3 * STRIPE_BYTES)),
    "pack": lambda world, _: world.pack(),
    "punch": punch,
    "clone": clone,
    "compact": compact,
    "send": send,
}


@pytest.mark.parametrize(("move", "encrypted"), [*((each, False) for each in MOVES), ("truncate", True)])
async def test_a_flipped_bit_in_the_state_is_mended_before_it_moves(tmp_path, move, encrypted):
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=True) if encrypted else 1
        inode = await world.make(DATA, folder)
        await world.make_many(20 * (move == "pack"))
        await world.closed()
        damaged = world.node.machine.keeper.state
        flip_stored(world.node.machine, inode)
        await MOVES[move](world, inode)
        await world.one.sync()
        assert world.node.machine.keeper.state is not damaged
        await world.check()


async def snapshot_of(world, inode):
    """The file's number in a new snapshot; the file itself is then overwritten."""
    await SnapshotKeeper(world.node.machine, world.node.master).take("before")
    await world.write(inode, 0, bytes(len(DATA)))
    await world.closed()
    return Shown(inode, slot_of(1)).number


async def test_a_snapshot_keeps_the_checksum(tmp_path):
    async with space_world(tmp_path) as world:
        inode = await world.make(DATA)
        shown = await snapshot_of(world, inode)
        flip_stored(world.node.machine, inode, "kept_extents")
        assert await world.read(shown) == DATA


def flip_messages(messages):
    """In copies: with a cold cache the master decides a request twice, and would flip the bit back."""
    copies = list(map(copy, messages))
    for each in copies:
        each.data = flipped(each.data)
    return copies


async def test_a_reader_refuses_what_has_changed_on_its_way(tmp_path, monkeypatch):
    async with space_world(tmp_path) as world:
        inode = await world.make(DATA)
        await world.closed()
        with monkeypatch.context() as faulty:
            sound = replies.inline_messages
            faulty.setattr(replies, "inline_messages", lambda each: flip_messages(sound(each)))
            with pytest.raises(DataLossError, match="checksum"):
                await world.read(inode)
        assert await world.read(inode) == DATA


@pytest.mark.parametrize("move", ["compact", "send"])
async def test_nothing_is_copied_that_has_changed_on_its_way(tmp_path, monkeypatch, move):
    async with space_world(tmp_path) as world:
        inode, output = await world.make(DATA), io.BytesIO()
        await world.closed()
        with monkeypatch.context() as faulty:
            sound = replies.inline_messages
            for module in (replies, moves):
                faulty.setattr(module, "inline_messages", lambda each: flip_messages(sound(each)))
            with pytest.raises(DataLossError, match="checksum"):
                await (compact(world, inode) if move == "compact" else send(world, inode, output))
        assert not world.node.stripes(inode)
        assert flipped(DATA) not in output.getvalue()
        await world.check()


@pytest.mark.parametrize("is_cold", [False, True])
async def test_the_master_refuses_what_has_changed_on_its_way(tmp_path, monkeypatch, is_cold):
    monkeypatch.setattr("wormfs.metadata.machine.machine.is_cold", lambda: is_cold)
    async with space_world(tmp_path) as world:
        handle = await world.one.open(await world.make(DATA), os.O_WRONLY)
        await world.one.sync()
        sound = content.inline_records
        with monkeypatch.context() as faulty:
            for module in (content, delegated):
                faulty.setattr(module, "inline_records", lambda each: sound(flip_messages(each)))
            await world.one.write(handle, 0, b"new")
            with pytest.raises(DataLossError, match="checksum"):
                await world.one.fsync(handle)
        assert await world.read(handle.inode) in (DATA, b"new" + DATA[3:])


def test_the_checksum_is_a_stored_format():
    assert (inline_checksum(4096, b"wormfs"), inline_checksum(4096, b"wormfs", 3, 1)) == (
        2530749172,
        1046889817,
    )


async def test_the_log_and_objects_carry_the_checksum_of_the_writer(tmp_path):
    async with space_world(tmp_path) as world:
        await world.make(DATA)
        await world.closed()
        (entry,) = [
            bytes(each.payload) for each in world.node.machine.log.read(0) if DATA in bytes(each.payload)
        ]
        with pytest.raises(UnusableEntryError, match="checksum"):
            read_kept(entry.replace(DATA, flipped(DATA)))
        assert (await inline_content(world.one, 0, DATA))[0].checksum == inline_checksum(0, DATA)


def unchecked_count(machine):
    query = "SELECT count(data) FROM {} WHERE checksum IS NULL"
    return [
        machine.keeper.state.connection.execute(query.format(each)).fetchone()[0]
        for each in old_inline.TABLES
    ]


@pytest.mark.parametrize("digests", [[""], ["odd", "same", "same"]], ids=["alone", "outvoted"])
async def test_old_rows_get_the_checksums_of_the_agreed_bytes(
    tmp_path, formed_by_older_release, monkeypatch, digests
):
    monkeypatch.setattr(old_inline, "PAGE", 2)
    async with space_world(tmp_path) as world:
        machine, inode = world.node.machine, await world.make(DATA)
        shown = await snapshot_of(world, inode)
        await machine.keeper.checkpointer.store()
        await world.make_many(4)
        await world.closed()
        flip_stored(machine, inode)
        machine.cluster.enable_features()
        ask = AsyncMock()
        work = old_inline.OldInline(machine, world.node.master, ask)
        for ask.return_value in (["a", "", ""], ["a", "b", ""], ["a", "b"], ["", "a", "a"]):
            with pytest.raises(UnavailableError, match="majority"):
                await work.look()
        ask.return_value = digests
        await work.look()
        assert unchecked_count(machine) == [5, 1]
        ask.return_value = digests[::-1]
        await work.look()
        assert unchecked_count(machine) == [0, 0]
        assert not machine.keeper.state.old_inline.are_left
        flip_stored(machine, inode, "kept_extents")
        assert await world.read(shown) == DATA
        await world.check()


@pytest.mark.parametrize("is_queued", [False, True])
async def test_old_rows_are_drained_only_when_the_replicas_agree_on_them(
    tmp_path, formed_by_older_release, monkeypatch, is_queued
):
    monkeypatch.setattr("wormfs.core.layout.compaction.INLINE_WEIGHT", 1000)
    async with space_world(tmp_path) as world:
        machine, inode = world.node.machine, await world.make(DATA)
        await world.closed()
        if is_queued:
            machine.change(lambda _: Decision((NewFormatUsed(),)))
            await world.compact()  # its scan finds the file
        flip_stored(machine, inode)
        machine.cluster.enable_features()
        work = old_inline.OldInline(machine, world.node.master, AsyncMock(return_value=[""]))
        for _ in range(3):  # the first rebuilds the state, and the second adds the checksums
            await world.drain()
            await work.look()
        assert world.packs == (1, 1)
        await world.check()


@pytest.mark.parametrize("finder", ["scrub", "checkpoint"])
async def test_damage_that_nobody_reads_is_found_and_mended(tmp_path, finder):
    async with space_world(tmp_path) as world:
        keeper, inode = world.node.machine.keeper, await world.make(DATA)
        await world.closed()
        flip_stored(world.node.machine, inode)
        if finder == "scrub":
            await upkeep.scrub(keeper)
        else:
            with pytest.raises(WormError, match=r"state\.db is damaged .* checksum\): try again"):
                await keeper.checkpointer.store()
        await upkeep.care(keeper)
        assert not corruption(keeper.state.connection)
        await world.check()


async def test_a_master_reports_what_its_scrub_finds_before_it_steps_down(tmp_path, monkeypatch):
    async with space_world(tmp_path) as world:
        keeper, inode, losses = world.node.machine.keeper, await world.make(DATA), []
        await world.closed()
        flip_stored(world.node.machine, inode)
        keeper.on_loss = losses.append
        await upkeep.scrub(keeper)
        assert (keeper.is_about_to_step_down, losses) == (True, [])
        keeper.on_loss = None
        monkeypatch.setattr("wormfs.metadata.keeper.REPORT_S", 0.0)
        await upkeep.care(keeper)
        assert not corruption(keeper.state.connection)


async def test_the_catalog_takes_no_wrong_byte_and_a_rescue_writes_none(tmp_path, monkeypatch):
    async with catalogued(tmp_path) as made:
        machine = made.node.machine
        for name in (b"good", b"bad"):
            inode, _ = made.node.make_file(name)
            machine.execute(
                CommitWriteRequest(inode=inode, size_bytes=len(DATA), extents=[new_inline_message(0, DATA)])
            )
        flip_stored(machine, inode)
        made.start()
        await until(lambda: "checksum" in made.catalog.status().problem, "the catalog refuses the state")
        monkeypatch.setattr(database, "inline_damage", lambda _: iter(()))  # as if it flipped after the check
        made.start()
        await made.current()
        folder, report = await made.rescue()
        assert [(each.inode, each.fate) for each in report.findings] == [(inode, "lost")]
        assert [each.read_bytes() for each in folder.rglob("good")] == [DATA]
