"""Spools are stored and fetched with few stripes in memory."""

import io
import os
import random
from contextlib import ExitStack

import pytest
import trio

from tests.support.work import Work, sizes
from tests.unit.client.chunk_stand_in import STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import masters
from wormfs.client.filesystem import open_filesystem
from wormfs.core.errors import UnavailableError
from wormfs.core.limits import ROOT_INODE
from wormfs.fs import spools

pytestmark = pytest.mark.timeout(30)
DATA = random.Random(1).randbytes(12 * STRIPE_BYTES)


async def new_file(fs, name):
    return (await fs.create(ROOT_INODE, name, 0o100644, 0, 0, os.O_RDWR))[1]


async def store(fs, handle, offset_bytes=0):
    spool = spools.Spool(io.BytesIO())
    spool.write(DATA)
    await spools.store(spool, fs, handle, offset_bytes)


@pytest.mark.parametrize("offset_bytes", [0, 7])
@pytest.mark.parametrize(("store_count", "stripes_at_once"), [(1, 4), (2, 2)])
async def test_stores_share_one_limit(tmp_path, monkeypatch, store_count, stripes_at_once, offset_bytes):
    monkeypatch.setattr(spools, "_UNFLUSHED_BYTES", 4 * STRIPE_BYTES - 100)
    stripes, flushed_sizes = Stripes(), []
    async with masters(tmp_path) as made:
        add_disks(made)
        async with open_filesystem(made.addresses, label="one") as fs:
            stripes.serve(fs)
            handles, fsync = [await new_file(fs, b"%d" % number) for number in range(store_count)], fs.fsync

            async def noted(handle):
                if handle is handles[0]:
                    flushed_sizes.append(handle.state.size_bytes // STRIPE_BYTES)
                await fsync(handle)

            fs.fsync = noted
            async with trio.open_nursery() as nursery:
                for handle in handles:
                    nursery.start_soon(store, fs, handle, offset_bytes)
            assert flushed_sizes[:3] == [stripes_at_once, 2 * stripes_at_once, 3 * stripes_at_once]
            assert stripes.puts == 12 * store_count
            for handle in handles:
                assert await fs.read(handle, offset_bytes, len(DATA)) == DATA


async def test_a_part_off_the_stripe_borders_moves_whole_stripes(tmp_path, monkeypatch):
    monkeypatch.setattr(spools, "_UNFLUSHED_BYTES", STRIPE_BYTES)
    stripes, offset_bytes = Stripes(), STRIPE_BYTES - 7
    async with masters(tmp_path) as made:
        add_disks(made)
        async with open_filesystem(made.addresses, label="one") as fs:
            stripes.serve(fs)
            await store(fs, handle := await new_file(fs, b"file"), offset_bytes)
            assert [handle.state.stripes[index].length_bytes for index in range(1, 12)] == [STRIPE_BYTES] * 11

            read, lengths = fs.read, []

            async def noted(handle, offset_bytes, length_bytes):
                lengths.append(length_bytes)
                return await read(handle, offset_bytes, length_bytes)

            fs.read, spool = noted, spools.Spool(io.BytesIO())
            found = (await fs.getattr(handle.inode)).attributes
            await spools.fetch(spool, fs, handle, range(offset_bytes, found.size_bytes), found)
            assert b"".join(spool.pieces()) == DATA
            assert (len(lengths), max(lengths)) == (13, STRIPE_BYTES)


def test_a_write_costs_nothing_for_other_spools_and_all_share_one_limit(monkeypatch):
    work = Work()
    for count in sizes(10):
        monkeypatch.setattr(spools, "_SPOOLED_MAX_BYTES", count)
        with ExitStack() as stack:
            for _ in range(count):
                (spool := stack.enter_context(spools.new_spool())).write(b"x")
            with work.counting():
                spool.write(b"x")
            with pytest.raises(UnavailableError):
                spool.write(b"x")
    work.assert_flat()
