"""Compaction on real disks: space follows the live data, and neither readers nor writers notice."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from tests.unit.node.space_world import STRIPE_BYTES, World, set_online, space_world
from tests.unit.workers.test_inline_drain import Snapshots, _inline_only, before_commit  # noqa: F401
from tests.unit.workers.test_repacking import fill_disks
from wormfs.codec.chunk_format import parse_header
from wormfs.core.events import FeaturesEnabled, NewFormatUsed
from wormfs.core.features import Feature
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, ROOT_INODE
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX
from wormfs.core.state import Decision
from wormfs.core.types import ChunkKey
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.system.worker import Worker, listing_workers
from wormfs.workers.compactor import candidates, planner, worker

pytestmark = pytest.mark.timeout(120)
QUARTER_BYTES = STRIPE_BYTES // 4


def stored_bytes(world: World) -> int:
    """Without parity and headers."""
    rows = world.node.machine.read(lambda state: state.content.stripes_after((0, 0), 10_000))
    return sum({each.stripe_id: each.compressed_bytes or each.length_bytes for _, each in rows}.values())


async def settled(world: World) -> int:
    """The stored bytes after compaction, which must have come to an end."""
    await world.closed()
    for _ in range(2):
        await world.compact()
    before = world.stripe_ids()
    await world.compact()
    assert world.stripe_ids() == before
    return stored_bytes(world)


async def punched(world: World, count: int = 8, folder: int = ROOT_INODE) -> int:
    """A file that has kept the last quarter of each stripe."""
    inode = await world.make(world.random.randbytes(count * STRIPE_BYTES), folder)
    for index in range(count):
        await world.punch(inode, index * STRIPE_BYTES, 3 * QUARTER_BYTES)
    await world.closed()
    return inode


@pytest.mark.parametrize(("encrypted", "is_watched"), [(False, True), (True, True), (False, False)])
async def test_a_punched_file_shrinks_and_keeps_its_holes_and_times(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encrypted: bool, is_watched: bool
) -> None:
    monkeypatch.setattr(candidates, "SCANNED_AT_ONCE", 3)
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=encrypted)
        await world.make(world.random.randbytes(4 * STRIPE_BYTES), folder)
        if is_watched:  # else a scan must find it, as what an older release has left
            await world.compact()
        inode = await punched(world, folder=folder)
        row, handle = world.row(inode), await world.other.open(inode, os.O_RDONLY)

        assert await settled(world) == 4 * STRIPE_BYTES + 8 * QUARTER_BYTES

        assert world.row(inode) == row
        assert {bool(each.encryption) for each in world.node.stripes(inode)} == {encrypted}
        await world.check()
        assert bytes(await world.other.read(handle, 0, 1 << 30)) == world.files[inode]
        assert await world.other.seek(handle, 0, hole=False) == 3 * QUARTER_BYTES


async def test_every_second_block_is_punched(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        inode = await world.make(world.random.randbytes(2 * STRIPE_BYTES))
        for offset_bytes in range(0, 2 * STRIPE_BYTES, 8192):
            await world.punch(inode, offset_bytes, 4096)
        assert await settled(world) == STRIPE_BYTES
        await world.check()


async def test_what_is_left_of_truncated_files_shares_a_pack(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        inodes = [await world.make(world.random.randbytes(2 * STRIPE_BYTES)) for _ in range(8)]
        for inode in inodes:
            await world.truncate(inode, 3072)
        assert (await settled(world), world.packs) == (8 * 3072, (1, 8))
        await world.check()
        for inode in inodes:
            await world.truncate(inode, 1024)
        await world.repack()  # its scan is over
        for inode in inodes:
            await world.truncate(inode, 512)
        await settled(world)
        for _ in range(2):
            await world.repack()
        assert stored_bytes(world) == 8 * 512
        await world.check()


async def test_packed_files_that_were_overwritten_leave_their_pack_for_another(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        inodes = [await world.make(world.random.randbytes(8192)) for _ in range(10)]
        await world.pack()
        await world.compact()
        first = world.stripe_ids()
        for inode in inodes[:4]:
            await world.punch(inode, 4096, 4096)
            await world.write(inode, 0, b"y" * 4000)
        await settled(world)
        assert (world.stripe_ids(*inodes[:4]).isdisjoint(first), world.packs) == (True, (2, 10))
        await world.check()
        await world.remove(*inodes)
        assert (stored_bytes(world), world.packs[0]) == (0, 0)


async def test_a_compressed_file_is_compressed_again(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.directory(b"d", compression="zstd")
        inode = await world.make(world.random.randbytes(STRIPE_BYTES).hex().encode(), folder)
        await world.truncate(inode, STRIPE_BYTES + 100)
        await world.punch(inode, 0, 3 * QUARTER_BYTES)
        assert await settled(world) < 0.6 * QUARTER_BYTES
        await world.check()


async def test_what_a_copy_shares_stays_until_the_copy_is_gone(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        inode, copy = await punched(world), await world.make(b"")
        source, target = await world.one.open(inode, os.O_RDONLY), await world.one.open(copy, os.O_WRONLY)
        await world.one.copy_range(source, 0, target, 0, 8 * STRIPE_BYTES)
        await world.one.release(target)
        assert await settled(world) == 8 * STRIPE_BYTES
        await world.remove(copy)
        assert await settled(world) == 8 * QUARTER_BYTES
        await world.check()


async def test_what_a_snapshot_shows_stays_until_the_snapshot_is_gone(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        snapshots, inode = Snapshots(world), await world.make(world.random.randbytes(2 * STRIPE_BYTES))
        await snapshots.take("s")
        for index in range(2):
            await world.punch(inode, index * STRIPE_BYTES, 3 * QUARTER_BYTES)
        await punched(world)  # the snapshot does not have this one
        assert await settled(world) == 2 * STRIPE_BYTES + 8 * QUARTER_BYTES
        await snapshots.check()
        await snapshots.delete("s")
        assert await settled(world) == 10 * QUARTER_BYTES
        await world.check()


async def test_snapshots_that_show_a_file_as_it_is_shrink_with_it(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        snapshots, inode = Snapshots(world), await punched(world)
        await world.write(inode, 4 * QUARTER_BYTES - 5000, b"x" * 3000)
        await snapshots.take("old")
        await world.one.setattr(inode, mode=0o600)
        await snapshots.take("new")
        ((shown, data),) = snapshots.shown["old"].items()
        handle = await world.other.open(shown, os.O_RDONLY)

        assert await settled(world) == 8 * QUARTER_BYTES

        assert not handle.state.has_map(0)
        await snapshots.check()
        assert bytes(await world.other.read(handle, 0, 1 << 30)) == data
        await world.other.release(handle)
        await world.write(inode, 0, world.random.randbytes(2 * STRIPE_BYTES))
        await world.remove(inode)
        for name in ("new", "old"):
            await snapshots.check()
            await snapshots.delete(name)
        assert stored_bytes(world) == 0


async def test_cold_ranges_move_while_the_file_is_written(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        await world.compact()
        inode = await punched(world)
        cold_s = trio.current_time()
        await world.punch(inode, 8 * STRIPE_BYTES - 8192, 4096)
        await world.compact(3600)
        assert stored_bytes(world) == 8 * STRIPE_BYTES
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(worker, "trio", Mock(current_time=lambda: cold_s, lowlevel=trio.lowlevel))
            await world.compact()
        assert [each.index for each in world.node.stripes(inode) if each.index < OVERLAY_FIRST_INDEX] == [7]
        await world.check()


@pytest.mark.parametrize(("index", "is_moved"), [(0, False), (FILE_MAP_PAGE_DEFAULT // 8, True)])
async def test_a_writer_with_dirty_data_loses_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, index: int, is_moved: bool
) -> None:
    async with space_world(tmp_path) as world:
        inode = await punched(world, 4)
        handle, content = await world.one.open(inode, os.O_RDWR), bytearray(world.files[inode])
        content += bytes(FILE_MAP_PAGE_DEFAULT // 8 * STRIPE_BYTES)

        async def write(offset_bytes: int, length_bytes: int) -> None:
            content[offset_bytes : offset_bytes + length_bytes] = data = world.random.randbytes(length_bytes)
            await world.one.write(handle, offset_bytes, data)

        await write(len(content) - 1, 1)
        before_commit(monkeypatch, lambda: write(index * STRIPE_BYTES + 100, 5000))
        await world.compact()
        assert stored_bytes(world) == (STRIPE_BYTES if is_moved else 4 * STRIPE_BYTES)
        world.collect()
        await write(STRIPE_BYTES + 20_000, 90_000)  # the writer must not use its old map
        await world.one.release(handle)
        world.files[inode] = bytes(content)
        await settled(world)
        await world.check()


async def test_a_round_looks_only_at_what_has_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        inodes = [await punched(world, 4) for _ in range(3)]
        await settled(world)
        monkeypatch.setattr(planner, "read_page", reads := Mock(wraps=planner.read_page))
        await world.make(world.random.randbytes(2 * STRIPE_BYTES))
        await world.punch(inodes[1], STRIPE_BYTES - 4096, 4096)
        await settled(world)
        assert [call.args[1].inode for call in reads.call_args_list] == [inodes[1]]


async def test_an_interrupted_scan_goes_on_although_small_files_are_never_packed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(candidates, "NOTED_MAX", 8)
    async with space_world(tmp_path) as world:
        world.node.master.inline.bound_bytes = 0
        await world.make_many(6)
        await punched(world)
        await world.compactor.look({candidates.CandidateKind.PAGE: 0.0}, Mock(is_woken=True))
        assert await settled(world) == 8 * QUARTER_BYTES


async def test_nothing_moves_into_a_weaker_stripe(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        await punched(world)
        set_online(world, 2)
        assert await settled(world) == 8 * STRIPE_BYTES
        set_online(world, 4)
        assert await settled(world) == 8 * QUARTER_BYTES


async def test_a_lost_range_is_reported_once_and_stays(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with space_world(tmp_path) as world:
        inode = await punched(world, 1)
        for chunk in range(3):
            world.chunk_path(inode, chunk).unlink()
        assert await settled(world) == STRIPE_BYTES
        assert caplog.text.count(f"inode {inode} is left as it is") == 1


@pytest.mark.usefixtures("formed_by_older_release")
async def test_sparse_ranges_move_as_soon_as_the_upgrade_is_final(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        await punched(world, 2)
        await world.truncate(await world.make(world.random.randbytes(STRIPE_BYTES)), 5000)
        assert await settled(world) == 3 * STRIPE_BYTES  # release 0.3.0 could still take over
        world.node.machine.change(lambda _: Decision((NewFormatUsed(),)))
        assert await settled(world) == 2 * STRIPE_BYTES + 5000
        world.node.machine.change(lambda _: Decision((FeaturesEnabled(tuple(Feature)),)))
        assert await settled(world) == 2 * QUARTER_BYTES + 5000
        await world.check()


@pytest.mark.parametrize("full", [(1, 2), (1, 2, 3, 4)])
@pytest.mark.parametrize(("encrypted", "is_in_snapshot"), [(False, False), (True, False), (False, True)])
async def test_files_shrink_on_full_disks(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    full: tuple[int, ...],
    encrypted: bool,
    is_in_snapshot: bool,
) -> None:
    """Into an overlay, a stripe and a pack."""
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=encrypted)
        inodes = [await punched(world, folder=folder)]
        for left_bytes in (STRIPE_BYTES + 3 * QUARTER_BYTES, 3072):
            inodes.append(await world.make(world.random.randbytes(2 * STRIPE_BYTES), folder))
            await world.truncate(inodes[-1], left_bytes)
        if is_in_snapshot:
            await SnapshotKeeper(world.node.machine, world.node.master).take("s")
        before = [{each.disks for each in world.node.stripes(inode)} for inode in inodes]
        fill_disks(world, monkeypatch, dict.fromkeys(full, 0))

        assert await settled(world) == 8 * QUARTER_BYTES + STRIPE_BYTES + 3 * QUARTER_BYTES + 3072

        for inode, disks in zip(inodes, before, strict=True):
            assert {each.disks for each in world.node.stripes(inode)} <= disks
        assert [each.index for each in world.node.stripes(inodes[1])] == [0, 1]
        moved = world.node.stripes(inodes[1])[1]
        chunk = world.node.store.chunk_path(moved.disks[0], ChunkKey(inodes[1], moved.stripe_id, 0))
        assert parse_header(chunk.read_bytes()).header.stripe_index == 1  # a rescue may have only this
        await world.check()


async def test_a_move_that_frees_nothing_leaves_the_reserve_and_says_that_it_waits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    workers: dict[str, Worker] = {}
    with listing_workers(workers):
        async with space_world(tmp_path) as world:
            await world.make_many(20)
            await world.closed()
            before = world.stripe_ids()
            fill_disks(world, monkeypatch, dict.fromkeys(range(1, 5), 0))
            await world.drain()
            assert world.stripe_ids() == before
            assert workers["compaction"].progress().startswith("waits for space")

            fill_disks(world, monkeypatch, {})
            await world.drain()
            assert (world.stripe_ids() > before, workers["compaction"].progress()) == (True, "")
            await world.check()
