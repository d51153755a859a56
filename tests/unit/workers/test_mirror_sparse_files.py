"""A sparse file costs what it holds."""

import os

from tests.support.work import Work
from tests.unit.node.space_world import STRIPE_BYTES, space_world
from tests.unit.workers.two_sites import SHARE, two_sites
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.model.retention import Mode
from wormfs.fs.replacing import copy_content
from wormfs.workers.mirroring.sealed_copies import have_same_bytes

FAR = 1 << 50
"""A walk through such a hole would take days."""


async def test_a_file_with_a_long_hole_is_renamed_linked_and_verified(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await a.write("file", b"data", offset=FAR)
        await a.write("file", b"head")
        await a.send(b)
        await a.rename("file", "renamed")
        await a.setattr("renamed", size_bytes=2 * FAR)
        assert (await a.send(b)).data_bytes == 0
        await a.fs.link(await a.inode("renamed"), await a.inode(), b"linked")
        await a.write("linked", b"more", offset=FAR // 2)
        await a.send(b)
        found = [await b.read("linked", offset, 5) for offset in (0, FAR // 2, FAR, 2 * FAR - 1)]
        assert found == [b"head\0", b"more\0", b"data\0", b"\0"]
        assert await a.differences(b) == []


async def test_a_transfer_costs_what_a_file_holds_and_not_its_length(tmp_path):
    work = Work()
    async with two_sites(tmp_path) as (a, b):
        await a.send(b)
        for far, counted in (FAR >> 11, Work()), (FAR >> 10, work), (FAR, work):  # the first fills caches
            await a.write(name := str(far), b"data", offset=far)
            await a.setattr(name, size_bytes=2 * far)
            with counted.counting(a.machine.keeper.state.connection, b.machine.keeper.state.connection):
                assert (await a.send(b)).data_bytes == 4
    work.assert_flat()


async def test_a_sealed_file_with_a_long_hole_is_kept_once_after_a_resend(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await a.write("file", os.urandom(STRIPE_BYTES), offset=FAR)
        await a.lock("file", mode=Mode.COMPLIANCE, until_ns=a.machine.now_ns() + 10**13)
        await a.send(b)
        before = await b.inode("file")
        await a.site.keep_only(SHARE)
        await a.send(b)
        assert await b.inode("file") == before


async def test_holes_within_a_stripe_do_not_cross_the_link(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await a.write("file", os.urandom(2 * STRIPE_BYTES))
        handle = await a.fs.open(await a.inode("file"), os.O_WRONLY)
        for start in 0, STRIPE_BYTES:
            await a.fs.allocate(handle, KEEP_SIZE | PUNCH_HOLE, start + 4096, STRIPE_BYTES - 8192)
        await a.fs.release(handle)
        assert (await a.send(b)).data_bytes == 4 * 4096
        assert (await b.stat("file")).allocated_bytes == 4 * 4096
        assert await b.tree() == await a.tree()


async def test_a_copy_within_the_cluster_skips_holes_and_differs_only_where_it_is_written(tmp_path):
    async with space_world(tmp_path) as world:
        fs, old, new = world.one, await world.make(b""), await world.make(b"")
        source, copy = await fs.open(old, os.O_RDWR), await fs.open(new, os.O_RDWR)
        await fs.write(source, FAR + 5, b"data")
        await fs.setattr(old, size_bytes=2 * FAR)
        counts = []
        await copy_content(fs, source, copy, 2 * FAR, counts.append)
        assert (sum(counts), bytes(await fs.read(copy, FAR + 4, 6))) == (2 * FAR, b"\0data\0")
        for data, is_same in (b"\0", True), (b"x", False):
            await fs.write(copy, FAR // 2, data)
            await fs.flush(copy)
            await world.closed()
            assert await have_same_bytes(world.node.machine, fs, old, world.row(new), waits=True) == is_same
