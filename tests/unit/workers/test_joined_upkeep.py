"""Background work on joined files, on real disks: it keeps their bytes, and rewrites them only for a gain."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.unit.node.space_world import STRIPE_BYTES, World, space_world
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, ROOT_INODE
from wormfs.core.model.snapshot_inodes import Shown, slot_of
from wormfs.fs.joining import Slice, append_slices
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.workers.compactor import planner

pytestmark = pytest.mark.timeout(120)
PART_BYTES = STRIPE_BYTES + 70_001


async def join(world: World, parts: list[int], folder: int = ROOT_INODE) -> int:
    inode = await world.make(b"", folder)
    handle = await world.one.open(inode, os.O_WRONLY)
    await append_slices(world.one, handle, [Slice(each, 0, len(world.files[each])) for each in parts])
    await world.one.release(handle)
    world.files[inode] = b"".join([world.files[each] for each in parts])
    return inode


async def upload(world: World, contents: list[bytes], folder: int = ROOT_INODE) -> int:
    parts = [await world.make(data, folder) for data in contents]
    inode = await join(world, parts, folder)
    await world.remove(*parts)
    return inode


async def test_compaction_rewrites_only_what_frees_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        monkeypatch.setattr(planner, "read_page", scans := Mock(wraps=planner.read_page))

        async def rewritten() -> int:
            await world.closed()
            before = world.stripe_ids()
            for _ in range(4):
                await world.compact()
            return len(world.stripe_ids() - before)

        hole, part = await world.make(b""), await world.make(world.random.randbytes(12 * STRIPE_BYTES))
        await world.truncate(hole, (FILE_MAP_PAGE_DEFAULT - 1) * STRIPE_BYTES + 5000)
        inode = await join(world, [hole, part])
        await world.remove(hole, part)
        assert (await rewritten(), scans.call_count) == (0, 2)
        for index, count in ((3, 0), (5, 1)):  # the range between the two has only halves of overlays
            await world.write(inode, (FILE_MAP_PAGE_DEFAULT + index) * STRIPE_BYTES, b"x" * STRIPE_BYTES)
            assert await rewritten() == count
        await world.check()


async def test_equal_uploads_are_counted_and_deduplicated(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.directory(b"d")
        contents = [world.random.randbytes(PART_BYTES) for _ in range(3)]
        one, other = await upload(world, contents, folder), await upload(world, contents, folder)
        usage = await world.usage(folder)
        assert (usage.data_bytes, usage.copies_bytes) == (6 * PART_BYTES, 0)
        await world.merge()
        assert world.stripe_ids(one) == world.stripe_ids(other)
        assert (await world.usage(folder)).disk_bytes == usage.disk_bytes / 2
        await world.remove(one)
        await world.check()


async def test_packed_parts_stay_known_as_packs(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        small = []
        for _ in range(2):
            small += await world.make_many(10)
            await world.pack()
        large = await world.make(world.random.randbytes(PART_BYTES))
        await join(world, [small[1], large, small[0], small[-1]])
        await world.remove(large, *small)
        assert world.packs == (1, 1)
        await world.check()
        before = world.stripe_ids()
        await world.pack()
        assert (world.packs, len(before - world.stripe_ids())) == ((1, 1), 1)  # the pack is merged
        await world.check()


async def test_a_source_in_a_snapshot_is_shared_with_or_without_its_file(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        kept, removed = [await world.make(world.random.randbytes(PART_BYTES)) for _ in range(2)]
        await world.closed()
        taken = await SnapshotKeeper(world.node.machine, world.node.master).take("s")
        shown = {Shown(each, slot_of(taken.number)).number: world.files[each] for each in (kept, removed)}
        world.files |= shown
        await world.remove(removed)
        await join(world, list(shown))
        await world.check()
        await world.remove(kept)
        await world.check()
