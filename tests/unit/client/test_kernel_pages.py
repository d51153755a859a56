"""Which pages an invalidation leaves out, and when pages that outlived their lease are stale."""

import os
from contextlib import nullcontext
from mmap import PAGESIZE
from types import SimpleNamespace

import pytest
import trio

from tests.unit.client.masters import masters
from tests.unit.client.test_delegated_operations import mkdir
from wormfs.client.content.kernel_pages import KernelPages
from wormfs.core.errors import DataLossError, DeadlineError
from wormfs.core.limits import FILE_SIZE_MAX_BYTES, ROOT_INODE


def test_an_invalidation_leaves_out_exactly_the_pages_of_waiting_reads():
    pages = KernelPages(lambda _: None)
    with (
        pages.waiting(5 * PAGESIZE, PAGESIZE - 1),
        pages.waiting(0, PAGESIZE),
        pages.waiting(6 * PAGESIZE, 1),
    ):
        assert pages.unlocked_ranges() == [(PAGESIZE, 5 * PAGESIZE), (7 * PAGESIZE, FILE_SIZE_MAX_BYTES)]
    assert pages.unlocked_ranges() == [(0, FILE_SIZE_MAX_BYTES)]


@pytest.mark.parametrize(("change", "own_change", "stale"), [(7, 3, False), (9, 9, False), (9, 8, True)])
def test_leftovers_are_stale_only_after_a_change_of_another_mount(change, own_change, stale):
    cleaned = []
    pages = KernelPages(cleaned.append)
    pages.add(SimpleNamespace(open=True))
    pages.lease_ended(7)
    pages.lease_granted(change, own_change)
    assert (cleaned, pages.stale) == ([pages], stale)


@pytest.mark.parametrize(("refilled", "leftovers"), [(False, 0), (True, 1)])
def test_a_write_during_the_invalidation_leaves_pages_behind(refilled, leftovers):
    pages = KernelPages(lambda _: None)
    pages.add(SimpleNamespace(open=True))
    pages.dropped, pages.refilled = True, refilled
    pages.lease_ended(7)
    assert pages.leftovers == leftovers


@pytest.mark.parametrize("is_changed", [False, True])
async def test_a_page_that_arrives_after_its_recall_overwrites_nothing_newer(tmp_path, is_changed):
    async def no(*_):
        return False

    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        one.kernel.wait_for_copies = no  # as an old kernel that is never idle
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        one.fs.pages.opened(handle)
        await one.fs.write(handle, 0, b"-" * 3 * PAGESIZE)
        other = await two.fs.open(handle.inode, os.O_RDWR)
        if is_changed:
            await two.fs.write(other, 0, b"B")
        await two.fs.read(other, 0, 1)

        async with one.fs.pages.filling(handle, PAGESIZE, PAGESIZE, os.O_RDWR, no):
            await one.fs.read(handle, PAGESIZE, PAGESIZE)
        await one.fs.write(handle, 2 * PAGESIZE, b"w" * PAGESIZE)
        await one.fs.write(handle, PAGESIZE, b"A" * 2 * PAGESIZE, 0)  # the kernel has got these pages again
        assert not one.fs.known_write(handle, 0, b"A" * PAGESIZE, 0)
        with pytest.raises(DataLossError) if is_changed else nullcontext():
            await one.fs.write(handle, 0, b"A" * PAGESIZE, 0)
        content = bytes(await two.fs.read(other, 0, 3 * PAGESIZE))
        assert content[::PAGESIZE] == (b"BAA" if is_changed else b"AAA")
        with pytest.raises(DataLossError) if is_changed else nullcontext():
            await one.fs.sync()


async def test_a_refused_page_fails_only_the_sync_of_the_mount_point(tmp_path):
    async with masters(tmp_path) as made, made.mount("one") as one:
        folder = await mkdir(one.fs, ROOT_INODE, b"unrelated")
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        one.fs.pages.opened(handle)
        handle.state.kernel_pages.stale = True
        with pytest.raises(DataLossError):
            await one.fs.write(handle, 0, b"A" * PAGESIZE, 0)
        await one.fs.fsync_directory(folder)
        with pytest.raises(DataLossError):
            await one.fs.fsync_directory(ROOT_INODE)


async def test_a_sync_commits_a_file_whose_pages_the_kernel_keeps(tmp_path, monkeypatch):
    async with masters(tmp_path) as made, made.mount("one") as one:
        _, handle = await one.fs.create(ROOT_INODE, b"f", 0o100644, 0, 0, os.O_RDWR)
        one.fs.pages.opened(handle)
        await one.fs.write(handle, 0, b"dirty")
        released = trio.Event()
        one.kernel.write_pages = lambda *_: released.wait()
        handle.state.kernel_pages.lease_ended(0)
        monkeypatch.setattr(one.fs.pages, "_deadline_s", 0)
        with pytest.raises(DeadlineError):
            await one.fs.sync()
        assert not handle.state.has_dirty
        monkeypatch.undo()
        released.set()
