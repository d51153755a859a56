"""A flush sends what is dirty: counts of the bytes that a client stores and reads for ways of writing."""

import os
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from random import Random
from unittest.mock import AsyncMock

import pytest

from tests.unit.client.chunk_stand_in import Stripes, add_disks
from tests.unit.client.masters import Masters, masters
from tests.unit.node import serving
from wormfs.client.content import flush_plan
from wormfs.client.filesystem import FileSystem, open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.core.errors import NoSpaceError
from wormfs.core.features import Feature
from wormfs.core.limits import NUMBER_MAX, ROOT_INODE
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.shares.membership import decide_make_share
from wormfs.core.types import Policy

pytestmark = pytest.mark.timeout(120)
KIB = 1 << 10
STRIPE = 1 << 20
UNCACHED = {"cache_bytes": 0, "block_cache_bytes": 0, "pack_cache_bytes": 0}


@dataclass
class World:
    made: Masters
    stripes: Stripes
    fs: FileSystem
    folder: int
    random: Random = field(default_factory=lambda: Random(1))
    contents: dict = field(default_factory=dict)

    async def file(self, size_bytes=0):
        """A synced file. The counts begin anew."""
        name = b"%d" % len(self.contents)
        _, handle = await self.fs.create(self.folder, name, 0o100644, 0, 0, os.O_RDWR)
        self.contents[handle] = bytearray()
        if size_bytes:
            await self.write(handle, 0, size_bytes)
        self.stripes.puts = self.stripes.put_bytes = self.stripes.read_bytes = 0
        return handle

    async def write(self, handle, start, length, *, sync=True):
        data, content = self.random.randbytes(length), self.contents[handle]
        await self.fs.write(handle, start, data)
        content.extend(bytes(max(0, start - len(content))))
        content[start : start + length] = data
        if sync:
            await self.fs.fsync(handle)

    def collect(self):
        query = "SELECT stripe_id FROM garbage"
        for (stripe_id,) in self.made.machine.read(lambda state: state.connection.execute(query).fetchall()):
            self.stripes.kept.pop(stripe_id, None)

    def stored(self, handle):
        return self.made.machine.read(lambda s: [*s.content.stripes_from(handle.inode, 0, -1, NUMBER_MAX)])

    def stored_bytes(self, handle):
        return sum(each.length_bytes for each in self.stored(handle))

    def overlays(self, handle):
        return [each for each in self.stored(handle) if each.index >= OVERLAY_FIRST_INDEX]


@pytest.fixture
def world_with(tmp_path, monkeypatch):
    """In the end the writer and another client must read every byte, and the garbage is deleted first."""
    monkeypatch.setattr(serving, "POLICY", Policy(2, 1, STRIPE // 2))

    @asynccontextmanager
    async def make(*, encrypted=False, **options):
        chosen = ClientOptions(**{"write_back_s": 3600} | options)
        async with (
            masters(tmp_path) as made,
            open_filesystem(made.addresses, label="a", options=chosen) as fs,
        ):
            add_disks(made)
            stripes = Stripes()
            stripes.serve(fs)
            folder = (await fs.make_node(ROOT_INODE, b"d", 0o40755, 0, 0)).attributes.inode
            await fs.sync()
            if encrypted:
                await made.service.share_keys.make_share(
                    lambda state: decide_make_share(state, "d", existing_inode(state, folder))
                )
            world = World(made, stripes, fs, folder)
            yield world
            await fs.sync()
            world.collect()
            async with open_filesystem(made.addresses, label="b") as other:
                stripes.serve(other)
                for handle, content in world.contents.items():
                    assert bytes(await fs.read(handle, 0, 1 << 30)) == content
                    seen = await other.open(handle.inode, os.O_RDONLY)
                    assert bytes(await other.read(seen, 0, 1 << 30)) == content
            assert list(made.machine.check_namespace()) == []

    return make


@pytest.mark.parametrize("encrypted", [False, True])
async def test_synced_appends_are_patches_and_a_full_range_is_merged_once(world_with, encrypted):
    async with world_with(encrypted=encrypted) as world:
        file = await world.file()
        for number in range(35):
            await world.write(file, number * 100_000, 100_000)
        assert world.stripes.read_bytes == 0
        assert world.stripes.put_bytes <= 2 * 3_500_000
        assert [each.length_bytes for each in world.stored(file)[:3]] == [STRIPE] * 3
        assert world.stored_bytes(file) == 3_500_000


async def test_a_range_whose_bytes_have_left_the_cache_is_not_read_for_a_merge(world_with):
    async with world_with(**UNCACHED) as world:
        file = await world.file()
        for number in range(16):
            await world.write(file, number * 128 * KIB, 128 * KIB)
        assert (world.stripes.put_bytes, world.stripes.read_bytes) == (2 * STRIPE, 0)


@pytest.mark.parametrize("encrypted", [False, True])
async def test_short_synced_appends_leave_the_metadata_once(world_with, encrypted):
    async with world_with(encrypted=encrypted) as world:
        file = await world.file()
        for number in range(120):
            await world.write(file, number * 10_000, 10_000)
        assert world.stripes.read_bytes == 0
        assert world.stripes.put_bytes + world.made.machine.counts().inline_bytes == 1_200_000
        assert world.stripes.puts <= 1_200_000 // (64 * KIB)


async def test_many_growing_files_take_the_memory_and_the_link_of_their_bytes(world_with):
    async with world_with(dirty_bytes=4 << 20) as world:
        files = [await world.file() for _ in range(40)]
        for start in range(0, 720 * KIB, 72 * KIB):
            for file in files:
                await world.write(file, start, 72 * KIB, sync=False)
            held = [dirty.held_bytes for file in files for dirty in file.state.dirty.values()]
            assert sum(held) <= (4 << 20) + 40 * 72 * KIB
        await world.fs.sync()
        assert (world.stripes.put_bytes, world.stripes.read_bytes) == (40 * 720 * KIB, 0)


@pytest.mark.parametrize("size", [201 * KIB, STRIPE, 3 * STRIPE])
async def test_an_overwritten_part_is_all_that_is_sent(world_with, size):
    async with world_with() as world:
        file = await world.file(size)
        await world.write(file, 5, 200 * KIB)
        assert (world.stripes.put_bytes, world.stripes.read_bytes) == (200 * KIB, 0)


async def test_dirty_bytes_that_hide_all_stored_ones_become_a_stripe_without_a_read(world_with):
    async with world_with() as world:
        await world.file(STRIPE)  # so the next buffer has other bytes than zeros
        file = await world.file(100 * KIB)
        await world.write(file, 0, 100 * KIB, sync=False)
        await world.write(file, 110 * KIB, 100 * KIB)
        assert [(each.index, each.held_bytes) for each in world.stored(file)] == [(0, 202 * KIB)]
        assert world.stripes.read_bytes == 0


async def test_holes_are_not_stored(world_with):
    async with world_with() as world:
        file = await world.file()
        for start in (0, 700 * KIB, 3 * STRIPE):
            await world.write(file, start + 5 * KIB, 90 * KIB, sync=not start)
        await world.fs.fsync(file)
        assert world.stored_bytes(file) == (95 + 90 + 95) * KIB  # two have few zeros before them


@pytest.mark.parametrize("is_finalized", [True, False])
async def test_overwriting_a_part_of_a_sparse_range_wastes_little(world_with, is_finalized):
    async with world_with() as world:
        file = await world.file()
        await world.write(file, 800 * KIB, 80 * KIB)
        for _ in range(20):
            world.fs.peers.map.features[:] = [Feature.DENSE_OVERLAYS] if is_finalized else []
            await world.write(file, 300 * KIB, 80 * KIB)
            assert file.state.has_map(0)  # no rewrite costs a request for the map
            assert {each.stripe_id for each in file.state.all_stripes()} == {
                each.stripe_id for each in world.stored(file)
            }
            assert world.stored_bytes(file) <= 3 * (160 if is_finalized else 880) * KIB
        assert (len(world.overlays(file)) == len(world.stored(file))) == is_finalized


async def test_overwrites_pay_for_the_merges_that_bound_their_waste(world_with):
    async with world_with() as world:
        file = await world.file(16 * STRIPE)
        for _ in range(70):
            for index in range(16):
                start = index * STRIPE + world.random.randrange(STRIPE - 70 * KIB)
                await world.write(file, start, 70 * KIB, sync=False)
            await world.fs.fsync(file)
            assert world.stored_bytes(file) <= (3 * 16 + flush_plan.WASTE_STRIPES) * STRIPE
        needed_bytes = 70 * 16 * 70 * KIB
        assert world.stripes.put_bytes <= 1.7 * needed_bytes
        assert world.stripes.read_bytes <= 1.5 * needed_bytes


async def test_a_ring_of_synced_overwrites_is_rewritten_rarely(world_with):
    async with world_with(**UNCACHED) as world:
        file = await world.file(STRIPE)
        for number in range(130):
            await world.write(file, number % 8 * 128 * KIB, 128 * KIB)
        moved_bytes = 1.5 * world.stripes.put_bytes + world.stripes.read_bytes
        assert moved_bytes <= 2.2 * 1.5 * 130 * 128 * KIB


async def test_a_page_never_gets_too_many_overlays(world_with, monkeypatch):
    monkeypatch.setattr(flush_plan, "PAGE_OVERLAYS_MAX", 40)
    async with world_with(**UNCACHED) as world:
        file = await world.file()
        for number in range(80):
            await world.write(file, number * 70 * KIB, 70 * KIB)
            assert len(world.overlays(file)) <= 21


async def test_full_disks_are_tried_once_and_the_next_flush_is_a_patch_again(world_with, monkeypatch):
    async with world_with() as world:
        file = await world.file(2 * STRIPE)
        with monkeypatch.context() as patch:
            patch.setattr(
                world.fs.stripe_writer, "store", store := AsyncMock(side_effect=NoSpaceError("full"))
            )
            await world.write(file, STRIPE + 5, 100, sync=False)
            with pytest.raises(NoSpaceError):
                await world.write(file, 5, 100 * KIB)
        assert (store.await_count, world.made.machine.counts().inline_bytes) == (1, 100)
        await world.fs.fsync(file)
        assert (world.stripes.put_bytes, world.stripes.read_bytes) == (100 * KIB, 0)


@pytest.mark.parametrize("seed", range(4))
async def test_any_writes_read_back_and_stay_within_the_limits(world_with, monkeypatch, seed):
    monkeypatch.setattr(flush_plan, "RANGE_PATCHES_MAX", 16)
    async with world_with(encrypted=seed == 3, overlay_min_bytes=20 * KIB, **UNCACHED) as world:
        file, random = await world.file([0, 300 * KIB][seed % 2]), Random(seed)
        places = [random.randrange(2 * STRIPE) for _ in range(5)]
        for _ in range(150):
            length = random.choice([1, 3000, 9000, 30_000, 70_000])
            await world.write(file, random.choice(places) + random.randrange(9000), length, sync=False)
            if random.random() < 0.5:
                world.fs.peers.map.features[:] = [Feature.DENSE_OVERLAYS] if seed else []
                await world.fs.fsync(file)
                assert bytes(await world.fs.read(file, 0, 1 << 30)) == world.contents[file]
                world.collect()
                assert max(file.state.patches(index).count for index in range(3)) <= 16
