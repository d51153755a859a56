"""A name that another mount removed is never found again, and names that did not change are left alone."""

import ctypes
import os
import stat
import threading
from contextlib import asynccontextmanager

import pytest
import trio

from fuse_client import interrupts
from fuse_client.threads import hidden_callers, locks_no_directory, stat_fields
from tests.unit.fuse_client.memory_filesystem import MemoryFileSystem
from wormfs.core.errors import UnavailableError
from wormfs.core.limits import ROOT_INODE

CACHED_S = 3600.0


class SlowCreates(MemoryFileSystem):
    """Creates of names that begin with "slow" wait, as they do for the recalls of another mount."""

    def __init__(self):
        super().__init__(CACHED_S)
        self.waiting = trio.Event()
        self.go_on = trio.Event()
        self.looked_up = []

    async def create(self, parent, name, *rest, **named):
        if name.startswith(b"slow"):
            self.waiting.set()
            await self.go_on.wait()
        return await super().create(parent, name, *rest, **named)

    async def lookup(self, parent, name):
        self.looked_up.append(name)
        return await super().lookup(parent, name)


def make(path):
    os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY))


async def until(condition):
    with trio.fail_after(20):
        while not condition():  # noqa: ASYNC110 - the kernel has no event for it
            await trio.sleep(0.002)


@asynccontextmanager
async def removed_while_locked(mounting):
    """Another mount has removed busy/f, while a create of this mount holds the lock of `busy`."""
    filesystem = SlowCreates()
    busy = (await filesystem.make_node(ROOT_INODE, b"busy", stat.S_IFDIR | 0o755, 0, 0)).attributes.inode
    await filesystem.make_node(ROOT_INODE, b"other", stat.S_IFDIR | 0o755, 0, 0)
    async with mounting(filesystem) as mounted, trio.open_nursery() as nursery:
        await mounted.call(make, mounted.point / "busy/f")
        await mounted.call(os.stat, mounted.point / "other")
        nursery.start_soon(mounted.call, make, mounted.point / "busy/slow")
        try:
            await filesystem.waiting.wait()
            await filesystem.unlink(busy, b"f")
            with trio.fail_after(20):
                await mounted.kernel.invalidate_entry(busy, b"f")
            yield mounted, nursery
        finally:
            filesystem.go_on.set()


@pytest.mark.parametrize("before", ["nothing", "a listing of the parent", "a lookup of the directory"])
async def test_a_removed_name_is_not_found_while_its_directory_is_locked(mounting, before):
    found = []
    async with removed_while_locked(mounting) as (mounted, nursery):
        # Both replies have the directory's attributes. If the kernel kept them, it would not ask again.
        if before == "a listing of the parent":
            await mounted.call(os.listdir, mounted.point)
        elif before == "a lookup of the directory":
            with pytest.raises(FileExistsError):
                await mounted.call(os.mkdir, mounted.point / "busy")

        async def look():
            found.append(await mounted.call(os.path.exists, mounted.point / "busy/f"))

        nursery.start_soon(look)
        await until(lambda: found or len(interrupts._running) == 2)
    assert found == [False]


async def test_other_names_stay_cached(mounting):
    """The kernel detaches submounts and working directories below each name that it drops."""
    async with removed_while_locked(mounting) as (mounted, _):
        mounted.filesystem.looked_up.clear()
        await mounted.call(os.stat, mounted.point / "other")
        assert mounted.filesystem.looked_up == []


async def test_a_program_that_gets_the_lock_before_the_invalidation_goes_on(mounting):
    """It asks for the directory's attributes while it holds the lock, so it cannot wait for the name."""
    filesystem = SlowCreates()
    async with mounting(filesystem) as mounted:
        await mounted.call(make, mounted.point / "f")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mounted.call, make, mounted.point / "slow")
            await filesystem.waiting.wait()
            threads = []

            def queue():
                threads.append(threading.get_native_id())
                os.mkdir(mounted.point / "queued")

            nursery.start_soon(mounted.call, queue)
            await until(lambda: threads and stat_fields(threads[0])[0] == b"D")
            await filesystem.unlink(ROOT_INODE, b"f")
            await mounted.kernel.invalidate_entry(ROOT_INODE, b"f")
            filesystem.go_on.set()
        assert not await mounted.call(os.path.exists, mounted.point / "f")
        assert sorted(await mounted.call(os.listdir, mounted.point)) == ["queued", "slow"]


def test_a_hidden_caller_may_hold_the_lock_and_is_counted():
    before = hidden_callers.total()
    assert not locks_no_directory(0)
    assert hidden_callers.total() == before + 1


async def test_a_new_name_is_not_invalidated_unless_this_mount_has_just_removed_it(mounting):
    async with mounting(SlowCreates()) as mounted:
        await mounted.call(make, mounted.point / "f")
        await mounted.call(os.unlink, mounted.point / "f")
        assert mounted.kernel.may_cache_old_entry(ROOT_INODE, b"f")
        assert not mounted.kernel.may_cache_old_entry(ROOT_INODE, b"g")


async def test_names_need_no_invalidation_if_the_kernel_cannot_know_their_inodes(mounting):
    filesystem = SlowCreates()
    inode = (await filesystem.make_node(ROOT_INODE, b"f", stat.S_IFREG | 0o644, 0, 0)).attributes.inode
    async with mounting(filesystem) as mounted:
        assert not mounted.kernel.may_cache_names_of(ROOT_INODE, [inode])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mounted.call, make, mounted.point / "slow")
            await filesystem.waiting.wait()
            assert mounted.kernel.may_cache_names_of(ROOT_INODE, [inode])
            filesystem.go_on.set()
        listing = await mounted.call(os.scandir, mounted.point)
        assert mounted.kernel.may_cache_names_of(ROOT_INODE, [inode])
        await mounted.call(listing.close)
        await until(lambda: not mounted.kernel.may_cache_names_of(ROOT_INODE, [inode]))
        await mounted.call(os.stat, mounted.point / "f")
        assert mounted.kernel.may_cache_names_of(ROOT_INODE, [inode + 100, inode])


@pytest.mark.skipif(os.getuid() != 0, reason="only root mounts a tmpfs")
async def test_a_lookup_without_a_master_leaves_submounts_attached(mounting):
    libc = ctypes.CDLL(None)
    async with mounting() as mounted:
        scratch = mounted.point / "my project/scratch"
        await mounted.call(os.makedirs, scratch)
        assert await mounted.call(libc.mount, b"none", bytes(scratch), b"tmpfs", 0, None) == 0
        await mounted.call(make, scratch / "kept")
        mounted.filesystem.failure = UnavailableError("no master")
        with pytest.raises(OSError, match="Input/output error"):
            await mounted.call(os.stat, mounted.point / "elsewhere")
        with pytest.raises(InterruptedError):  # after other errors, Linux 6.12 drops the name
            await mounted.call(os.stat, scratch / "kept")
        mounted.filesystem.failure = None
        assert await mounted.call(os.listdir, scratch) == ["kept"]
