"""Answers from the client's cache are sent as the request is read, and equal the answers of pyfuse3."""

import os
import stat
from pathlib import Path

import pytest

from fuse_client import native
from tests.support.waiting import until
from tests.unit.fuse_client.memory_filesystem import MemoryFileSystem, MemoryHandle
from tests.unit.fuse_client.memory_mount import MountFactory
from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.next_write import NextWrite
from wormfs.client.filesystem import Entry
from wormfs.core.errors import NotFoundError

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(60)]


class KnownFileSystem(MemoryFileSystem):
    """Has everything in its cache except `unknown`. `asked` lists the requests that had to wait."""

    def __init__(self) -> None:
        super().__init__(cache_s=60)
        self.unknown: set[bytes] = set()
        self.asked: list[str] = []
        self.next_write = NextWrite(BytesPool(0))

    def known_missing(self, parent: int, name: bytes) -> bool:
        return False

    def known_entry(self, parent: int, name: bytes) -> Entry | None:
        if name in self.unknown:
            return None
        number = self._names(parent).get(name)
        if number is None:
            raise NotFoundError("no such name")
        return self._entry(number)

    def known_attributes(self, inode: int) -> Entry:
        return self._entry(inode)

    def known_open(self, inode: int, flags: int) -> MemoryHandle | None:
        return None if flags & os.O_ACCMODE else MemoryHandle(inode, flags)

    def read_now(self, handle: MemoryHandle, offset_bytes: int, length_bytes: int, *_) -> bytes:
        return bytes(self._inodes[handle.inode].data)[offset_bytes : offset_bytes + length_bytes]

    def known_write(self, handle: MemoryHandle, offset_bytes: int, data: memoryview, flags: int) -> bool:
        found = self._inodes[handle.inode]
        found.data[offset_bytes : offset_bytes + len(data)] = data
        found.attributes.size_bytes = len(found.data)
        return True

    def known_release(self, handle: MemoryHandle) -> bool:
        return True

    async def lookup(self, parent: int, name: bytes) -> Entry:
        self.asked.append(f"lookup {name.decode()}")
        return await super().lookup(parent, name)

    async def getattr(self, inode: int) -> Entry:
        self.asked.append("getattr")
        return await super().getattr(inode)

    async def open(self, inode: int, flags: int) -> MemoryHandle:
        self.asked.append("open")
        return await super().open(inode, flags)

    async def release(self, handle: MemoryHandle) -> None:
        self.asked.append("release")

    async def getxattr(self, inode: int, name: bytes) -> bytes:
        self.asked.append("getxattr")
        return await super().getxattr(inode, name)


async def test_what_is_known_needs_no_handler(mounting: MountFactory) -> None:
    filesystem = KnownFileSystem()

    def look(point: Path) -> None:
        file = point / "f"
        file.write_bytes(b"bytes")
        times = (-1_500_000_000, 1_700_000_000_123_456_789)
        with file.open("r+b", buffering=0) as opened:
            assert opened.write(b"BY") == 2
        os.utime(file, ns=times)
        filesystem.asked.clear()
        Path("/proc/sys/vm/drop_caches").write_text("2", encoding="ascii")
        told = file.stat()
        assert (told.st_size, told.st_atime_ns, told.st_mtime_ns) == (
            5,
            -1_500_000_000,
            1_700_000_000_123_456_789,
        )
        assert not (point / "nothing").exists()
        assert file.read_bytes() == b"BYtes"
        assert filesystem.asked == []
        assert filesystem.write_flags == []
        assert filesystem.next_write.stop_filling is native.requests.stop_thread
        assert os.listdir(point) == ["f"]

    async with mounting(filesystem, answers_at_once=True) as mounted:
        await mounted.call(look, mounted.point)
        await until(
            lambda: not len(mounted.tables.files) and not len(mounted.tables.listings), "all files are closed"
        )


async def test_what_is_not_known_is_asked_for(mounting: MountFactory) -> None:
    filesystem = KnownFileSystem()
    filesystem.unknown.add(b"f")
    async with mounting(filesystem, answers_at_once=True) as mounted:
        await mounted.call((mounted.point / "f").write_bytes, b"bytes")
        assert {"lookup f", "release"} >= set(filesystem.asked) >= {"lookup f"}


async def test_the_kernel_forgets_as_often_as_it_was_told(mounting: MountFactory) -> None:
    """Lookup counts must be right for both kinds of answers: else a file in use is freed, or never freed."""
    filesystem = KnownFileSystem()

    def look(point: Path, times: int) -> int:
        for _ in range(times):
            Path("/proc/sys/vm/drop_caches").write_text("2", encoding="ascii")
            inode = (point / "f").stat().st_ino
        return inode

    async with mounting(filesystem, answers_at_once=True) as mounted:
        await mounted.call((mounted.point / "f").touch)
        descriptor = await mounted.call(os.open, mounted.point / "f", os.O_RDONLY)
        inode = await mounted.call(look, mounted.point, 3)
        filesystem.unknown.add(b"f")
        await mounted.call(look, mounted.point, 2)
        assert inode in mounted.tables.lookups
        await mounted.call(os.close, descriptor)
        await mounted.call((mounted.point / "f").unlink)
        await until(lambda: inode not in mounted.tables.lookups, "the kernel has forgotten the inode")


async def test_a_lease_that_ends_as_an_answer_is_made_is_no_error(mounting: MountFactory) -> None:
    filesystem = KnownFileSystem()
    async with mounting(filesystem, answers_at_once=True) as mounted:
        await mounted.call((mounted.point / "f").touch)
        filesystem.cache_s = -0.000_001
        assert stat.S_ISREG((await mounted.call((mounted.point / "f").stat)).st_mode)
