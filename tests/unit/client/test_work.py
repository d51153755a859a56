"""A request of a mount costs nothing for the open files, directories and locks that it does not concern."""

import os
from typing import cast

import pytest

from fuse_client.inode_handlers import _LSEEK_IN, HoleHandlers
from fuse_client.kernel_cache import MountKernelCache
from fuse_client.kernel_tables import KernelTables
from fuse_client.listings import OpenDirectory
from fuse_client.raw_requests import Opcode, RawRequest
from fuse_client.tables import OpenFile
from tests.support.waiting import until
from tests.support.work import Work, sizes
from tests.unit.client.masters import masters
from wormfs.client.caches.held_state import HeldDirectory, HeldState
from wormfs.client.content.entries import DirPage
from wormfs.client.leases import file_locks
from wormfs.core.leases.locks import LockOwner, RangeLock
from wormfs.core.limits import ROOT_INODE
from wormfs.rpc.v1.metadata_pb2 import AskUnsaved
from wormfs.rpc.v1.types_pb2 import Attributes

pytestmark = pytest.mark.timeout(60)


async def open_more(fs, tables, count):
    """Returns the number of the last open file."""
    while len(tables.files) < count:
        _, handle = await fs.create(ROOT_INODE, b"%d" % len(tables.files), 0o100644, 0, 0, os.O_RDWR)
        fs.pages.opened(handle)
        number = tables.files.add(OpenFile(handle, take_set_id=False))
    return number


async def test_requests_cost_nothing_for_other_open_files(tmp_path):
    listing, syncing, seeking, telling = Work(), Work(), Work(), Work()
    async with masters(tmp_path) as made, made.mount("one") as one:
        fs, tables = one.fs, KernelTables()
        handlers = HoleHandlers(fs, tables, cast(MountKernelCache, one.kernel))
        for count in sizes(15):
            opened = tables.files.get(number := await open_more(fs, tables, count))
            await fs.write(opened.handle, 0, b"x")
            await fs.seek(opened.handle, 0, hole=False)
            request = RawRequest(Opcode.LSEEK, 1, opened.handle.inode, 0, 0, 1, _LSEEK_IN.pack(number, 0, 3))
            with seeking.counting():
                await handlers.seek(request)
            with telling.counting():
                await fs.reservations._answer(AskUnsaved())
                fs.reservations.give_up()
            await fs.fsync_directory(ROOT_INODE)
            assert not opened.handle.state.has_dirty
            with syncing.counting():
                await fs.fsync_directory(ROOT_INODE)
            name = b"d%d" % count
            folder = (await fs.make_node(ROOT_INODE, name, 0o40755, 0, 0)).attributes.inode
            await fs.make_node(folder, b"pipe", 0o10644, 0, 0)
            with listing.counting():
                assert fs.known_listing(folder).names == [b"pipe"]
    for work in (listing, syncing, seeking, telling):
        work.assert_flat()


async def test_a_change_costs_nothing_for_open_directories_that_have_no_entries_to_give():
    work = Work()
    for count in sizes(10):
        tables = KernelTables()
        kernel = MountKernelCache(tables, None)
        listings = [OpenDirectory(100 + number) for number in range(count)]
        numbers = [tables.listings.add(each) for each in listings]
        for each in listings[::2]:
            each.load(DirPage([b"a"], [Attributes(inode=7)], [1.0], end=True), 0.0)
        for each in listings[2::2]:
            each.advance(b"a")
        tables.changed([8])  # notices which have ended
        with work.counting():
            tables.changed([7], [(100, b"b")])
            kernel.invalidate_attributes(9)
            await kernel.invalidate_entry(100, b"c")
            assert not kernel.may_cache_names_of(99, [7])
        assert (listings[0].stale_inodes, listings[0].stale_names) == ({7, 8, 9}, {b"b", b"c"})
        assert kernel.may_cache_names_of(100, [7])
        tables.listings.remove(numbers[0])
        assert not kernel.may_cache_names_of(100, [7])
        assert not tables.listings.with_pages()
    work.assert_flat()


def test_a_grant_costs_nothing_for_the_held_directories_while_their_names_are_within_the_limit():
    work = Work()
    for count in sizes(10):
        state = HeldState()
        for inode in range(count):
            state.directories[inode] = HeldDirectory(0)
            state.names.put(inode, b"name", 1000 + inode)
        for _ in range(5):
            state.names.put(0, b"temporary", 999)
            state.names.delete(0, b"temporary", 999)
        assert not list(state.excess(count, count))
        with work.counting():
            assert not list(state.excess(count, count))
        assert list(state.excess(count, count - 2)) == [0, 1]
    work.assert_flat()


async def test_a_lock_costs_nothing_for_other_locked_files_and_idle_rights_go_back(tmp_path, monkeypatch):
    async def is_posix():
        return True

    monkeypatch.setattr(file_locks, "RIGHTS_MAX", 5)
    work, lock = Work(), RangeLock(LockOwner(0, 1, False), 0, 9, True)
    async with masters(tmp_path) as made, made.mount("one") as one:
        fs, tables, rights = one.fs, KernelTables(), made.service.sessions.locks.table.rights

        async def lock_another():
            handle = tables.files.get(await open_more(fs, tables, len(tables.files) + 1)).handle
            await fs.locks.lock(handle, lock, wait=False, is_posix=is_posix)
            return handle.inode

        for count in sizes(7):
            while len(tables.files) < count:
                inode = await lock_another()
            with work.counting():
                fs.locks._have_right(inode)
        assert len(rights) == count
        for opened in tables.files:
            fs.locks.unlock(opened.handle.inode, lock.owner, 0, 9)
        for _ in range(count):
            fs.locks.unlock(await lock_another(), lock.owner, 0, 9)
        await until(lambda: len(rights) <= 5, "the idle rights are returned")
    work.assert_flat()
