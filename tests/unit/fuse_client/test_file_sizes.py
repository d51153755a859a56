"""Programs can use the size that another mount gave a file, even if the kernel discards the reply with it."""

import os
import subprocess
import sys
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from tests.unit.client.masters import masters
from wormfs.core.limits import ROOT_INODE

pytestmark = [pytest.mark.process, pytest.mark.timeout(60)]
SIZE_BYTES = 32768
# Prints the value of each line. It is a process of its own, because it may get SIGBUS.
PROGRAM = """
import ctypes, mmap, os, sys
path, libc = sys.argv[1], ctypes.CDLL(None)
def opened():
    return os.open(path, os.O_RDONLY)
def last_byte(fd, size):  # mmap.mmap would call fstat
    libc.mmap.restype = ctypes.c_void_p
    start = libc.mmap(None, ctypes.c_size_t(size), mmap.PROT_READ, mmap.MAP_SHARED, fd, ctypes.c_long(0))
    return ctypes.string_at(start + size - 1, 1)
def statx_size(fd):
    out = (ctypes.c_uint64 * 32)()
    libc.statx(fd, b"", 0x1000, 0xFFF, out)  # AT_EMPTY_PATH; with the birth time
    return out[5]
for line in sys.stdin:
    os.write(1, repr(eval(line)).encode())
"""


class SharedFile:
    """A file that a program uses through a real mount, and another client changes.

    Recalls drop only the kernel's attributes, as when a locked page blocks the invalidation.
    """

    def __init__(self, mounted, program, other, handle):
        self.client = mounted.filesystem.port
        self.inode = handle.inode
        self._invalidate = partial(mounted.kernel.invalidate_attributes, handle.inode)
        self._program = program
        self._other = other
        self._handle = handle

    async def run(self, expression):
        await self._program.stdin.send_all(f"{expression}\n".encode())
        return (await self._program.stdout.receive_some()).decode() or await self._program.wait()

    async def fill(self, size_bytes):
        await self._other.write(self._handle, 0, b"x" * size_bytes)
        await self._other.flush(self._handle)
        self._invalidate()

    async def change(self, **attributes):
        await self._other.setattr(self.inode, **attributes)
        self._invalidate()

    def overtake_replies(self):
        """From now on an invalidation comes between each request for attributes and its reply."""

        def overtaken(method, *arguments):
            self._invalidate()
            return method(*arguments)

        for name in ("getattr", "known_attributes", "lookup", "known_entry"):
            setattr(self.client, name, partial(overtaken, getattr(self.client, name)))


@asynccontextmanager
async def shared_file(tmp_path, mounting):
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("other") as other:
        _, handle = await other.fs.create(ROOT_INODE, b"f", 0o100755, os.getuid(), 0, os.O_WRONLY)
        async with mounting(SimpleNamespace(port=one.fs), answers_at_once=True, statx=True) as mounted:
            command = [sys.executable, "-S", "-c", PROGRAM, mounted.point / "f"]
            program = await trio.lowlevel.open_process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            try:
                file = SharedFile(mounted, program, other.fs, handle)
                await file.fill(3)
                yield file
            finally:
                await program.stdin.aclose()
                await program.stdout.aclose()
                await program.wait()


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("last_byte(fd, os.fstat(fd).st_size)", b"x"),
        ("last_byte(fd, statx_size(fd))", b"x"),
        ("os.lseek(fd, 0, os.SEEK_END)", SIZE_BYTES),
        ("os.pread(fd, 5, 0)", b"xxxxx"),  # the cached page has zeros after the old end
    ],
    ids=["fstat", "statx", "lseek", "read"],
)
async def test_an_open_file_grows(tmp_path, mounting, expression, expected):
    async with shared_file(tmp_path, mounting) as file:
        assert await file.run("os.read(fd := opened(), 5)") == "b'xxx'"
        await file.fill(SIZE_BYTES)
        file.overtake_replies()
        assert await file.run(expression) == repr(expected)


@pytest.mark.parametrize("size_bytes", [4, 4097])
async def test_the_last_page_keeps_its_content(tmp_path, mounting, size_bytes):
    async with shared_file(tmp_path, mounting) as file:
        await file.run("os.read(fd := opened(), 5)")
        await file.fill(size_bytes)
        assert await file.run("last_byte(fd, os.fstat(fd).st_size)") == "b'x'"


async def test_the_client_knows_the_size_before_the_kernel_asks(tmp_path, mounting):
    async with shared_file(tmp_path, mounting) as file:
        await file.run("(fd := opened())")
        await file.fill(SIZE_BYTES)
        await file.client.open(file.inode, os.O_RDONLY)
        assert file.client.known_attributes(file.inode)
        file.overtake_replies()
        assert await file.run("last_byte(fd, os.fstat(fd).st_size)") == "b'x'"


async def test_a_file_grows_before_it_is_opened(tmp_path, mounting):
    async with shared_file(tmp_path, mounting) as file:
        assert await file.run("os.stat(path).st_size") == "3"
        await file.fill(SIZE_BYTES)
        file.overtake_replies()
        assert await file.run("last_byte(size=os.stat(path).st_size, fd=opened())") == "b'x'"


async def test_a_file_grows_after_the_program_has_changed_its_mode(tmp_path, mounting):
    async with shared_file(tmp_path, mounting) as file:
        await file.run("os.fchmod(fd := opened(), 0o600)")
        await file.fill(SIZE_BYTES)
        file.overtake_replies()
        assert await file.run("last_byte(fd, os.fstat(fd).st_size)") == "b'x'"


async def test_a_new_mode_counts_although_the_file_has_grown(tmp_path, mounting):
    async with shared_file(tmp_path, mounting) as file:
        await file.run("(fd := opened())")
        await file.fill(SIZE_BYTES)
        await file.change(mode=0o644)
        assert await file.run("os.access(f'/proc/self/fd/{fd}', os.X_OK)") == "False"


async def test_a_truncation_counts_although_the_file_has_grown_again(tmp_path, mounting):
    async with shared_file(tmp_path, mounting) as file:
        await file.run("(fd := opened())")
        await file.change(size_bytes=0)
        await file.client.getattr(file.inode)
        await file.fill(2)
        assert await file.run("os.lseek(fd, 0, os.SEEK_END)") == "2"
