"""Invalidations reach the kernel, and none of them waits for a lock that waits for us."""

import os
import stat
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import trio
import trio.lowlevel

from fuse_client.kernel_cache import MountKernelCache
from fuse_client.kernel_tables import KernelTables
from fuse_client.notify import KernelNotifier
from tests.support.waiting import until
from tests.unit.fuse_client.memory_filesystem import MemoryFileSystem, MemoryHandle
from tests.unit.fuse_client.memory_mount import Mounted, MountFactory
from wormfs.core.limits import ROOT_INODE

CACHED_S = 3600.0
FAR_BYTES = 1 << 20


def _size(point: Path) -> int:
    return point.stat().st_size


async def test_attributes_are_cached_until_invalidated(mounting: MountFactory) -> None:
    async with mounting(MemoryFileSystem(CACHED_S)) as mounted:
        path = mounted.point / "f"
        await mounted.call(path.write_bytes, b"1234")
        assert await mounted.call(_size, path) == 4
        inode = (await mounted.filesystem.lookup(ROOT_INODE, b"f")).attributes.inode
        await mounted.filesystem.setattr(inode, size_bytes=9)
        assert await mounted.call(_size, path) == 4
        await mounted.kernel.invalidate_inode(inode, data=False)
        assert await mounted.call(_size, path) == 9


async def test_pages_are_dropped_with_data(mounting: MountFactory) -> None:
    async with mounting(MemoryFileSystem(CACHED_S)) as mounted:
        path = mounted.point / "f"
        await mounted.call(path.write_bytes, b"old!")
        assert await mounted.call(path.read_bytes) == b"old!"
        inode = (await mounted.filesystem.lookup(ROOT_INODE, b"f")).attributes.inode
        await mounted.filesystem.write(MemoryHandle(inode, 0), 0, b"new!")
        await mounted.kernel.invalidate_inode(inode, data=True)
        assert await mounted.call(path.read_bytes) == b"new!"


async def test_unknown_inodes_and_names_are_no_error(mounting: MountFactory) -> None:
    async with mounting() as mounted:
        await mounted.kernel.invalidate_inode(4711, data=True)
        await mounted.kernel.invalidate_entry(ROOT_INODE, b"nothing")
        await mounted.kernel.invalidate_entry(4711, b"nothing")


async def test_name_is_dropped(mounting: MountFactory) -> None:
    async with mounting(MemoryFileSystem(CACHED_S)) as mounted:
        path = mounted.point / "f"
        await mounted.call(path.write_bytes, b"x")
        await mounted.filesystem.unlink(ROOT_INODE, b"f")
        assert await mounted.call(path.exists)
        await mounted.kernel.invalidate_entry(ROOT_INODE, b"f")
        assert not await mounted.call(path.exists)


class _LateKernel(KernelNotifier):
    """A kernel that has not processed the answer to a lookup yet."""

    def __init__(self) -> None:
        self.answers = [False] * 5 + [True]

    def invalidate_inode(self, inode: int, *, data: bool) -> bool:
        return self.answers.pop(0)

    def close(self) -> None: ...


async def test_an_inode_that_the_kernel_is_about_to_know_is_waited_for(tmp_path: Path) -> None:
    tables = KernelTables()
    kernel, notifier = MountKernelCache(tables, tmp_path), _LateKernel()
    kernel.attach(notifier)
    tables.lookups.add(7)
    await kernel.invalidate_inode(7, data=True)
    assert not notifier.answers


async def test_a_forgotten_inode_is_not_waited_for(tmp_path: Path) -> None:
    tables = KernelTables()
    kernel, notifier = MountKernelCache(tables, tmp_path), _LateKernel()
    kernel.attach(notifier)
    tables.lookups.add(7)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(kernel.invalidate_inode, 7, True)
        while len(notifier.answers) == 6:
            await trio.lowlevel.checkpoint()
        tables.lookups.subtract([(7, 1)])
    assert notifier.answers


class _SlowRead(MemoryFileSystem):
    """A read that waits until it is let go on."""

    def __init__(self) -> None:
        super().__init__(CACHED_S)
        self.waiting = trio.Event()
        self.go_on = trio.Event()

    async def read(self, handle: MemoryHandle, offset_bytes: int, length_bytes: int) -> memoryview:
        self.waiting.set()
        await self.go_on.wait()
        return await super().read(handle, offset_bytes, length_bytes)


async def test_invalidation_does_not_wait_for_a_read_that_waits_for_it(mounting: MountFactory) -> None:
    filesystem = _SlowRead()
    entry = await filesystem.make_node(ROOT_INODE, b"f", stat.S_IFREG | 0o644, 0, 0)
    inode = entry.attributes.inode
    await filesystem.write(MemoryHandle(inode, 0), 0, b"old!")
    async with mounting(filesystem) as mounted, trio.open_nursery() as nursery:
        path = mounted.point / "f"
        nursery.start_soon(mounted.call, path.read_bytes)
        await filesystem.waiting.wait()
        await filesystem.write(MemoryHandle(inode, 0), 0, b"new!")
        with trio.fail_after(1):
            await mounted.kernel.invalidate_inode(inode, data=True)
        filesystem.go_on.set()
        assert await mounted.call(path.read_bytes) == b"new!"


class _SlowSecondPage(_SlowRead):
    """Only reads after the first page wait."""

    async def read(self, handle: MemoryHandle, offset_bytes: int, length_bytes: int) -> memoryview:
        if offset_bytes:
            return await super().read(handle, offset_bytes, length_bytes)
        return await MemoryFileSystem.read(self, handle, offset_bytes, length_bytes)


async def test_invalidation_is_not_left_before_it_began(mounting: MountFactory) -> None:
    """On a busy machine the thread starts late. No read may return old pages after the invalidation."""
    filesystem = _SlowSecondPage()
    entry = await filesystem.make_node(ROOT_INODE, b"f", stat.S_IFREG | 0o644, 0, 0)
    inode = entry.attributes.inode
    await filesystem.write(MemoryHandle(inode, 0), 0, b"old!" * FAR_BYTES)
    async with mounting(filesystem) as mounted, trio.open_nursery() as nursery:
        file = await mounted.call(os.open, mounted.point / "f", os.O_RDONLY)
        await mounted.call(os.posix_fadvise, file, 0, 0, os.POSIX_FADV_RANDOM)  # no readahead
        assert await mounted.call(os.pread, file, 4, 0) == b"old!"
        nursery.start_soon(mounted.call, os.pread, file, 4, FAR_BYTES)
        await filesystem.waiting.wait()
        await filesystem.write(MemoryHandle(inode, 0), 0, b"new!")
        with _no_threads(mounted) as start_threads:
            nursery.start_soon(start_threads)
            try:
                with trio.fail_after(20):
                    await mounted.kernel.invalidate_inode(inode, data=True)
            finally:
                filesystem.go_on.set()  # the kernel drops later pages only after the page that is being read
            assert await mounted.call(os.pread, file, 4, 0) == b"new!"
        await mounted.call(os.close, file)


async def test_a_thread_that_is_blocked_before_its_invalidation_is_waited_for(mounting: MountFactory) -> None:
    """A page fault puts a thread into the same state as the lock of a page does."""
    filesystem = _SlowSecondPage()
    inode = (await filesystem.make_node(ROOT_INODE, b"f", stat.S_IFREG | 0o644, 0, 0)).attributes.inode
    await filesystem.write(MemoryHandle(inode, 0), 0, b"old!" * FAR_BYTES)
    async with mounting(filesystem) as mounted, trio.open_nursery() as nursery:
        file = await mounted.call(os.open, mounted.point / "f", os.O_RDONLY)
        await mounted.call(os.posix_fadvise, file, 0, 0, os.POSIX_FADV_RANDOM)
        nursery.start_soon(mounted.call, os.pread, file, 4, FAR_BYTES)
        await filesystem.waiting.wait()
        threads = []

        def wait_for_the_page() -> bool:
            threads.append(threading.get_native_id())
            os.pread(file, 4, FAR_BYTES)
            return True

        async def release_page() -> None:
            await until(lambda: threads, "the thread runs")
            await trio.sleep(0.1)
            filesystem.go_on.set()

        nursery.start_soon(release_page)
        result = await mounted.kernel._begin(wait_for_the_page, trio.lowlevel.checkpoint)
        await filesystem.go_on.wait()
        await mounted.call(os.pread, file, 4, FAR_BYTES)  # no read may outlast the mount
        await mounted.call(os.close, file)
    assert result is True


@contextmanager
def _no_threads(mounted: Mounted) -> Iterator[Callable[[], Awaitable[None]]]:
    """All threads for invalidations are busy until the returned function has run."""
    limiter = mounted.kernel._threads
    total, limiter.total_tokens = limiter.total_tokens, 1
    limiter.acquire_on_behalf_of_nowait(limiter)

    async def start_threads() -> None:
        await trio.sleep(0.1)  # much longer than an invalidation waits for a locked page
        limiter.total_tokens = total

    try:
        yield start_threads
    finally:
        limiter.release_on_behalf_of(limiter)
