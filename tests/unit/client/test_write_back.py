"""The client saves files that stay open in the background; with a real master."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.client.chunk_stand_in import IN_STRIPES_BYTES, STRIPE_BYTES, Stripes, add_disks
from tests.unit.client.masters import Masters, masters
from wormfs.client.content.entries import locked_for_writing
from wormfs.client.filesystem import FileSystem, Handle, open_filesystem
from wormfs.client.options import ClientOptions
from wormfs.core.errors import BadHandleError, DataLossError, NoSpaceError, UnavailableError
from wormfs.core.limits import ROOT_INODE

pytestmark = pytest.mark.timeout(60)
PERIOD_S = 0.1
LIMIT_S = 30


@asynccontextmanager
async def mounted(made: Masters, stripes: Stripes, dirty_bytes: int = 64 << 20) -> AsyncIterator[FileSystem]:
    """A client that saves unsaved bytes early."""
    chosen = ClientOptions(write_back_s=PERIOD_S, dirty_bytes=dirty_bytes)
    async with open_filesystem(made.addresses, label="one", options=chosen) as fs:
        add_disks(made)
        stripes.serve(fs)
        yield fs


async def new_file(fs: FileSystem, name: bytes = b"f") -> Handle:
    return (await fs.create(ROOT_INODE, name, 0o100644, 0, 0, os.O_RDWR))[1]


async def test_the_master_gets_what_an_open_file_holds_and_nobody_asks_for(tmp_path: Path) -> None:
    stripes = Stripes()
    async with masters(tmp_path) as made, mounted(made, stripes) as fs:
        log, table = await new_file(fs, b"log"), await new_file(fs, b"table")
        await fs.write(log, 0, b"one line\n")
        await fs.write(table, 0, b"t" * IN_STRIPES_BYTES)
        machine = made.machine
        await until(lambda: machine.content.inline_bytes(log.inode) == 9, "the small file is saved")
        await until(lambda: machine.content.file_stripes(table.inode, 0, 1), "the large file is saved")
        await until(lambda: machine.log.durable_sequence == machine.sequence, "the commits are durable")
        assert stripes.puts == 1


async def test_a_sync_of_any_directory_saves_all_files(tmp_path: Path) -> None:
    """`sync /mnt/wormfs` does this. The kernel does not pass syncfs(2) on."""
    async with masters(tmp_path) as made, made.mount("one") as one:
        handle = await new_file(one.fs)
        await one.fs.write(handle, 0, b"unsaved")
        machine = made.machine
        assert machine.content.inline_bytes(handle.inode) == 0
        await one.fs.fsync_directory(ROOT_INODE)
        assert machine.content.inline_bytes(handle.inode) == 7
        assert machine.log.durable_sequence == machine.sequence


@pytest.mark.long
async def test_a_steady_writer_costs_few_commits(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, mounted(made, Stripes()) as fs:
        handle = await new_file(fs)
        machine = made.machine
        started_s, before = trio.current_time(), machine.sequence
        count = 0
        while machine.sequence < before + 3:
            await fs.write(handle, count, b"x")
            count += 1
            if count % 50 == 0:
                await trio.sleep(0.001)  # the master runs in this process, too
        assert trio.current_time() - started_s >= 3 * PERIOD_S
        assert count > 100


async def test_a_writer_goes_on_while_its_file_is_written_back(tmp_path: Path) -> None:
    stripes = Stripes()
    async with masters(tmp_path) as made, mounted(made, stripes) as fs:
        handle = await new_file(fs)
        wanted = bytearray(b"a" * STRIPE_BYTES)
        await fs.write(handle, 0, wanted)
        await fs.fsync(handle)
        stripes.puts_wait_for = trio.Event()

        async def write(offset: int, data: bytes) -> None:
            wanted[offset : offset + len(data)] = data
            await fs.write(handle, offset, data)

        for number in range(10):
            await write(number * 10_000, b"b" * 8_000)
        with trio.fail_after(LIMIT_S):
            await stripes.asked.wait()
            await write(4_000, b"c" * 8_000)
            await write(STRIPE_BYTES - 10, b"d" * 10)
            assert bytes(await fs.read(handle, 4_000, 4_000)) == b"c" * 4_000
        stripes.puts_wait_for.set()
        await until(lambda: not handle.state.has_dirty, "the file is saved")
        async with open_filesystem(made.addresses, label="two") as two:
            stripes.serve(two)
            seen = await two.open(handle.inode, os.O_RDONLY)
            assert bytes(await two.read(seen, 0, STRIPE_BYTES)) == wanted


async def test_a_full_disk_is_told_by_fsync_and_the_bytes_stay(tmp_path: Path) -> None:
    stripes = Stripes()
    async with masters(tmp_path) as made, mounted(made, stripes) as fs:
        bad, good = await new_file(fs, b"bad"), await new_file(fs, b"good")
        stripes.full_for.add(bad.inode)
        await fs.write(bad, 0, b"b" * IN_STRIPES_BYTES)
        await fs.write(good, 0, b"g" * IN_STRIPES_BYTES)
        await until(lambda: bad.state.turn.error, "saving the bad file has failed")
        await until(lambda: not good.state.has_dirty, "the good file is saved")
        await fs.write(bad, 10, b"more")
        assert bytes(await fs.read(bad, 0, 20)) == b"b" * 10 + b"more" + b"b" * 6
        with pytest.raises(NoSpaceError):
            await fs.fsync(bad)
        stripes.full_for.clear()
        await until(lambda: not bad.state.has_dirty, "the bad file is saved")
        await fs.fsync(bad)
        assert bytes(await fs.read(bad, 0, 20)) == b"b" * 10 + b"more" + b"b" * 6


async def test_what_was_written_over_bytes_that_failed_is_saved_with_them(tmp_path: Path) -> None:
    stripes = Stripes()
    async with masters(tmp_path) as made, mounted(made, stripes) as fs:
        handle = await new_file(fs)
        stripes.full_for.add(handle.inode)
        await fs.write(handle, 0, b"b" * IN_STRIPES_BYTES)
        await until(lambda: handle.state.turn.error, "saving the file has failed")
        await fs.write(handle, 10, b"more")
        stripes.full_for.clear()
        await until(lambda: not handle.state.has_dirty, "the file is saved")
        assert bytes(await fs.read(handle, 0, 20)) == b"b" * 10 + b"more" + b"b" * 6


async def scatter(fs: FileSystem, handle: Handle, first: int, count: int) -> None:
    """Write so much to each of these stripes that the metadata cannot hold it."""
    for number in range(first, first + count):
        for part in range(10):
            await fs.write(handle, number * STRIPE_BYTES + part * 10_000, b"%d" % (number % 10) * 8_000)


async def test_a_file_that_cannot_be_written_leaves_others_their_share_of_memory(tmp_path: Path) -> None:
    stripes = Stripes()
    async with masters(tmp_path) as made, mounted(made, stripes, dirty_bytes=8 * IN_STRIPES_BYTES) as fs:
        bad, good = await new_file(fs, b"bad"), await new_file(fs, b"good")
        stripes.full_for.add(bad.inode)
        with trio.fail_after(LIMIT_S):
            with pytest.raises(NoSpaceError):
                await scatter(fs, bad, 0, 1_000)
            assert bytes(await fs.read(bad, 0, 8_000)) == b"0" * 8_000
            await scatter(fs, good, 0, 64)
            await fs.fsync(good)
        stripes.full_for.clear()
        await fs.fsync(bad)


async def test_scattered_writes_are_stored_with_the_coldest_stripe_first(tmp_path: Path) -> None:
    """The writer must not wait until its whole file is saved."""
    stripes = Stripes()
    limit_bytes = 8 * IN_STRIPES_BYTES
    async with masters(tmp_path) as made, mounted(made, stripes, dirty_bytes=limit_bytes) as fs:
        handle = await new_file(fs)
        count = 64
        for number in range(count):
            await scatter(fs, handle, number, 1)
            assert fs.write_back.dirty_bytes <= 2 * limit_bytes
        assert handle.state.dirty
        assert min(handle.state.dirty) > count // 2
        await fs.fsync(handle)
        for number in range(count):
            assert bytes(await fs.read(handle, number * STRIPE_BYTES, 8_000)) == b"%d" % (number % 10) * 8_000


async def test_a_file_shows_blocks_for_what_is_unsaved(tmp_path: Path) -> None:
    """Tools that look for holes treat a file without blocks as one hole."""
    async with masters(tmp_path) as made, mounted(made, Stripes()) as fs:
        handle = await new_file(fs)
        handle.state.turn.busy = True  # keeps the bytes unsaved

        async def allocated() -> int:
            return (await fs.getattr(handle.inode)).attributes.allocated_bytes

        await fs.write(handle, 0, b"x" * 12_000)
        assert await allocated() == 12_000
        await fs.write(handle, 0, b"y" * 12_000)
        assert await allocated() == 12_000
        await fs.fsync(handle)
        await fs.write(handle, 6_000, b"z" * 12_000)
        assert await allocated() == 18_000
        await fs.write(handle, 2 * STRIPE_BYTES, b"z")
        assert await allocated() == 18_001
        await fs.fsync(handle)
        assert await allocated() == 18_001


async def test_small_writes_are_saved_though_the_map_of_others_could_not_be_had(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else the next save of the file would wait for these bytes for ever."""
    second_page = 256 * STRIPE_BYTES
    async with masters(tmp_path) as made, made.mount("one") as one:
        handle = await new_file(one.fs)
        await one.fs.write(handle, 0, b"first")
        await one.fs.write(handle, second_page, b"second")
        handle.state.pages.pop(1, None)

        async def unanswered(*_: Any) -> None:
            raise UnavailableError("no master")

        with monkeypatch.context() as replaced:
            replaced.setattr(one.fs.maps, "fetch", unanswered)
            async with locked_for_writing(handle.state):
                with pytest.raises(UnavailableError):
                    await one.fs.writer.store_behind(handle.state, [0, 256])
        with trio.fail_after(LIMIT_S):
            await one.fs.fsync(handle)
        assert made.machine.content.inline_bytes(handle.inode) == 11


async def test_a_file_saved_after_failures_makes_no_writer_wait_for_the_next_try(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, mounted(made, Stripes(), dirty_bytes=8 * IN_STRIPES_BYTES) as fs:
        handle = await new_file(fs)
        await fs.write(handle, 0, b"x")
        handle.state.turn.failed(NoSpaceError("full"), trio.current_time() + 1_000)
        await fs.fsync(handle)
        with trio.fail_after(LIMIT_S):
            await scatter(fs, handle, 0, 64)


async def test_a_writer_that_waits_for_room_goes_on_when_an_fsync_makes_some(tmp_path: Path) -> None:
    """Nothing is left to save in the background then, so no such save can wake the writer."""
    async with masters(tmp_path) as made, mounted(made, Stripes(), dirty_bytes=8 * IN_STRIPES_BYTES) as fs:
        handle = await new_file(fs)
        handle.state.turn.busy = True  # no save in the background
        written = trio.Event()

        async def write() -> None:
            await scatter(fs, handle, 0, 16)
            written.set()

        with trio.fail_after(LIMIT_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(write)
                while not written.is_set():
                    await trio.testing.wait_all_tasks_blocked(0.01)
                    await fs.fsync(handle)
        handle.state.turn.busy = False


async def test_bytes_that_were_given_up_are_no_reason_to_refuse_others(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, mounted(made, Stripes()) as fs:
        handle = await new_file(fs)
        await fs.write(handle, 0, b"x")
        fs.session.owner.on_locks_lost([handle.inode])
        await until(
            lambda: not handle.state.has_dirty and not handle.state.turn.busy, "the file's bytes are given up"
        )
        assert handle.state.turn.error is None
        with pytest.raises(DataLossError):
            await fs.fsync(handle)
        await fs.fsync(handle)


async def test_a_write_that_its_file_was_closed_under_does_not_come_later(tmp_path: Path) -> None:
    """The program was killed while its write waited. Then another program wrote other bytes there."""
    async with masters(tmp_path) as made, mounted(made, Stripes()) as fs:
        killed = await new_file(fs)
        refused = trio.Event()

        async def write() -> None:
            with pytest.raises(BadHandleError):
                await fs.write(killed, 0, b"old")
            refused.set()

        async with trio.open_nursery() as nursery, locked_for_writing(killed.state):
            nursery.start_soon(write)
            await trio.testing.wait_all_tasks_blocked()
            await fs.release(killed)
            again = await fs.open(killed.inode, os.O_RDWR)
            await fs.write(again, 0, b"new")
            await fs.fsync(again)
        assert refused.is_set()
        assert fs.writer.held() == []
