"""Holes are read and skipped without requests for data, kept by copies, and punched despite a lost lease."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.unit.client.chunk_stand_in import STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import Masters, masters
from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core.errors import BadHandleError, InvalidError, NoDataError, NoSpaceError
from wormfs.core.layout.holes import KEEP_SIZE, PUNCH_HOLE
from wormfs.core.limits import FILE_SIZE_MAX_BYTES, ROOT_INODE
from wormfs.core.limits import HOLE_BLOCK_BYTES as BLOCK
from wormfs.rpc.methods import METADATA_PUNCH_HOLE
from wormfs.rpc.v1.filesystem_pb2 import GetAttrRequest

pytestmark = pytest.mark.timeout(60)
PUNCH = PUNCH_HOLE | KEEP_SIZE


@asynccontextmanager
async def one_client(folder: Path) -> AsyncIterator[tuple[Masters, FileSystem, Stripes]]:
    async with masters(folder) as made, made.mount("one") as one:
        add_disks(made)
        stripes = Stripes()
        stripes.serve(one.fs)
        yield made, one.fs, stripes


async def new_file(fs: FileSystem, name: bytes = b"f", flags: int = os.O_RDWR) -> Handle:
    return (await fs.create(ROOT_INODE, name, 0o100644, 0, 0, flags))[1]


async def test_reading_holes_asks_no_node(tmp_path: Path) -> None:
    async with one_client(tmp_path) as (_, fs, stripes):
        handle = await new_file(fs)
        await fs.write(handle, 0, b"x" * STRIPE_BYTES)
        await fs.write(handle, 9 * STRIPE_BYTES, b"x" * STRIPE_BYTES)
        await fs.fsync(handle)
        await fs.allocate(handle, PUNCH, 0, STRIPE_BYTES - BLOCK)
        reads = stripes.reads
        assert bytes(await fs.read(handle, 0, 100)) == bytes(100)
        assert bytes(await fs.read(handle, STRIPE_BYTES, 8 * STRIPE_BYTES)) == bytes(8 * STRIPE_BYTES)
        assert stripes.reads == reads
        assert bytes(await fs.read(handle, STRIPE_BYTES - BLOCK, 1)) == b"x"
        assert stripes.reads == reads + 1


async def test_a_seek_skips_the_largest_hole_at_once(tmp_path: Path) -> None:
    async with one_client(tmp_path) as (_, fs, _):
        handle = await new_file(fs)
        last = FILE_SIZE_MAX_BYTES - BLOCK
        await fs.write(handle, last, b"x")
        assert await fs.seek(handle, 0, hole=False) == last  # not committed yet
        await fs.fsync(handle)
        with trio.fail_after(10):
            assert await fs.seek(handle, 0, hole=False) == last
        assert await fs.seek(handle, 0, hole=True) == 0
        assert await fs.seek(handle, last, hole=True) == last + 1
        for offset in (last + 1, FILE_SIZE_MAX_BYTES):
            with pytest.raises(NoDataError):
                await fs.seek(handle, offset, hole=True)


async def test_a_seek_finds_data_that_is_committed_meanwhile(tmp_path: Path) -> None:
    """The master may have sent its answer before the commit, and the answer may arrive after it."""
    async with one_client(tmp_path) as (_, fs, _):
        handle = await new_file(fs)
        far = 256 * STRIPE_BYTES  # on the second page of the file map
        await fs.write(handle, far, b"x")
        handle.state.pages.pop(1, None)
        session: Any = fs.session
        query = session.query

        async def overtaken(method: Any, request: Any) -> Any:
            reply = await query(method, request)
            if getattr(request, "skip_holes", False):
                await fs.fsync(handle)
            return reply

        session.query = overtaken
        assert await fs.seek(handle, 0, hole=False) == far


async def test_a_hole_is_punched_though_the_lease_was_lost(tmp_path: Path) -> None:
    """The client sends the request under a write lease that the master has ended already."""
    async with one_client(tmp_path) as (made, fs, _):
        handle = await new_file(fs)
        await fs.write(handle, 0, b"x" * 3 * BLOCK)
        await fs.fsync(handle)
        made.service.leases.writers.clear()
        await fs.allocate(handle, PUNCH, BLOCK, BLOCK)
        assert bytes(await fs.read(handle, 0, 9 * BLOCK)) == b"x" * BLOCK + bytes(BLOCK) + b"x" * BLOCK


async def test_a_hole_whose_answer_was_lost_with_the_master_is_punched_once(tmp_path: Path) -> None:
    async with one_client(tmp_path) as (made, fs, _):
        handle = await new_file(fs)
        await fs.write(handle, 0, b"x" * 3 * BLOCK)
        await fs.fsync(handle)
        await made.lead(0, lose_answers_of=METADATA_PUNCH_HOLE)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fs.allocate, handle, PUNCH, 0, 2 * BLOCK)
            await made.lost.wait()
            await made.lead(1)
        await fs.write(handle, 0, b"y")
        await fs.fsync(handle)
        assert bytes(await fs.read(handle, 0, 9 * BLOCK)) == b"y" + bytes(2 * BLOCK - 1) + b"x" * BLOCK
        inode = made.machine.execute(GetAttrRequest(inode=handle.inode)).reply
        assert inode.attributes.allocated_bytes == BLOCK + 1  # type: ignore[attr-defined]


async def test_space_is_asked_for_but_not_for_what_is_held(tmp_path: Path) -> None:
    async with one_client(tmp_path) as (_, fs, _):
        handle = await new_file(fs)
        free = (await fs.statfs()).free_bytes
        await fs.write(handle, 0, b"x" * STRIPE_BYTES)
        await fs.fsync(handle)
        await fs.allocate(handle, 0, 0, free + STRIPE_BYTES)
        with pytest.raises(NoSpaceError):
            await fs.allocate(handle, 0, 0, free + STRIPE_BYTES + 1)
        await fs.allocate(handle, PUNCH, 0, 2 * free)


async def test_a_handle_for_reading_allocates_nothing(tmp_path: Path) -> None:
    async with one_client(tmp_path) as (_, fs, _):
        handle = await fs.open((await new_file(fs)).inode, os.O_RDONLY)
        with pytest.raises(BadHandleError):
            await fs.allocate(handle, 0, 0, 1)


async def test_a_copy_keeps_holes_and_ends_with_the_source(tmp_path: Path) -> None:
    async with one_client(tmp_path) as (_, fs, _):
        source, target = await new_file(fs, b"source"), await new_file(fs, b"target", os.O_RDWR | os.O_APPEND)
        await fs.write(source, 2 * BLOCK, b"s" * STRIPE_BYTES)
        await fs.setattr(source.inode, size_bytes=5 * STRIPE_BYTES)
        await fs.write(target, 0, b"t" * 4 * BLOCK)
        assert await fs.copy_range(source, 0, target, BLOCK, 1 << 40) == 5 * STRIPE_BYTES
        wanted = b"t" * BLOCK + bytes(2 * BLOCK) + b"s" * STRIPE_BYTES
        wanted += bytes(5 * STRIPE_BYTES + BLOCK - len(wanted))
        assert bytes(await fs.read(target, 0, 1 << 30)) == wanted
        assert await fs.seek(target, BLOCK, hole=False) == 3 * BLOCK
        assert await fs.seek(target, 3 * BLOCK, hole=True) == 3 * BLOCK + STRIPE_BYTES
        assert await fs.copy_range(source, 5 * STRIPE_BYTES, target, 0, 1) == 0
        assert await fs.copy_range(target, 0, target, 6 * STRIPE_BYTES, BLOCK + 5) == BLOCK + 5
        with pytest.raises(InvalidError):
            await fs.copy_range(target, 0, target, 10, 11)
