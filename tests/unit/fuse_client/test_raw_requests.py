"""Raw requests, which pyfuse3 does not support: handlers answer the kernel, and signals interrupt them."""

import errno
import fcntl
import inspect
import os
import signal
import struct
import subprocess
import sys
from pathlib import Path

import pytest
import trio
from pyfuse3 import FUSEError

from fuse_client.raw_requests import Opcode, RawRequest, _marked, answers
from tests.support.files import system_calls
from tests.unit.fuse_client.memory_mount import MountFactory
from wormfs.core.errors import UnavailableError

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(60)]
LSEEK_IN = struct.Struct("=QQII")  # fh, offset, whence, padding
LSEEK_OUT = struct.Struct("=Q")


class Handlers:
    """A handler for locks that waits for ever, and one for holes."""

    def __init__(self) -> None:
        self.waiting = trio.Event()
        self.given_up = trio.Event()
        self.seen: list[RawRequest] = []

    @answers(Opcode.LSEEK)
    async def seek(self, request: RawRequest) -> bytes:
        self.seen.append(request)
        _, offset, whence, _ = LSEEK_IN.unpack(request.body)
        if whence == os.SEEK_DATA:
            raise FUSEError(errno.ENXIO)
        return LSEEK_OUT.pack(offset + 5)

    @answers(Opcode.SETLK, Opcode.SETLKW)
    async def lock(self, request: RawRequest) -> bytes:
        if request.opcode == Opcode.SETLK:
            return b""
        self.waiting.set()
        try:
            await trio.sleep_forever()
        finally:
            self.given_up.set()


async def test_a_handler_answers_and_refuses(mounting: MountFactory) -> None:
    handlers = Handlers()
    async with mounting(raw_handlers=[handlers]) as mounted:
        file = mounted.point / "f"
        await mounted.call(file.write_bytes, bytes(100))
        descriptor = await mounted.call(os.open, file, os.O_RDONLY)
        try:
            assert await mounted.call(os.lseek, descriptor, 7, os.SEEK_HOLE) == 12
            with pytest.raises(OSError, match=os.strerror(errno.ENXIO)):
                await mounted.call(os.lseek, descriptor, 7, os.SEEK_DATA)
            assert handlers.seen[0].inode == (await mounted.call(os.fstat, descriptor)).st_ino
            assert handlers.seen[0].uid == os.getuid()
        finally:
            await mounted.call(os.close, descriptor)


async def wait_for_lock(file: Path) -> trio.Process:
    program = "import fcntl, sys; fcntl.flock(open(sys.argv[1]), fcntl.LOCK_EX)"
    return await trio.lowlevel.open_process(
        [sys.executable, "-c", program, str(file)], stderr=subprocess.DEVNULL
    )


@pytest.mark.process
async def test_an_interrupt_ends_a_handler_that_waits(mounting: MountFactory) -> None:
    handlers = Handlers()
    async with mounting(raw_handlers=[handlers]) as mounted:
        await mounted.call((mounted.point / "f").touch)
        with trio.fail_after(40):
            process = await wait_for_lock(mounted.point / "f")
            await handlers.waiting.wait()
            assert await mounted.call(os.listdir, mounted.point) == ["f"]  # other requests are still answered
            process.send_signal(signal.SIGINT)
            await handlers.given_up.wait()
            assert await process.wait() != 0


class FailingHandlers:
    """A lock handler with two tasks: at an interrupt one fails, and the other one is cancelled."""

    def __init__(self) -> None:
        self.waiting = trio.Event()

    @answers(Opcode.SETLK, Opcode.SETLKW)
    async def lock(self, request: RawRequest) -> bytes:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._fail)
            nursery.start_soon(trio.sleep_forever)
            self.waiting.set()
        return b""

    async def _fail(self) -> None:
        try:
            await trio.sleep_forever()
        finally:
            raise UnavailableError("a node died")


@pytest.mark.process
async def test_a_handler_that_fails_as_it_is_interrupted_does_not_end_the_mount(
    mounting: MountFactory,
) -> None:
    handlers = FailingHandlers()
    async with mounting(raw_handlers=[handlers]) as mounted:
        await mounted.call((mounted.point / "f").touch)
        with trio.fail_after(40):
            process = await wait_for_lock(mounted.point / "f")
            await handlers.waiting.wait()
            process.send_signal(signal.SIGINT)
            assert await process.wait() != 0
        assert await mounted.call(os.listdir, mounted.point) == ["f"]


@pytest.mark.process
async def test_the_end_of_a_mount_ends_handlers_that_wait(mounting: MountFactory) -> None:
    handlers = Handlers()
    with trio.fail_after(40):
        async with mounting(raw_handlers=[handlers]) as mounted:
            await mounted.call((mounted.point / "f").touch)
            process = await wait_for_lock(mounted.point / "f")
            await handlers.waiting.wait()
            process.kill()
        assert handlers.given_up.is_set()
        await process.wait()


async def test_without_a_handler_the_kernel_locks_by_itself(mounting: MountFactory) -> None:
    def locks_exclude(file: Path) -> None:
        with file.open("w") as first, file.open("w") as second:
            fcntl.flock(first, fcntl.LOCK_EX)
            with pytest.raises(BlockingIOError):
                fcntl.flock(second, fcntl.LOCK_EX | fcntl.LOCK_NB)

    async with mounting() as mounted:
        await mounted.call(locks_exclude, mounted.point / "f")


WRITES = """
import mmap, os, sys
descriptor = os.open(sys.argv[1], os.O_CREAT | os.O_RDWR | os.O_APPEND)
os.write(descriptor, bytes(2_000_000))  # large writes take another way through libfuse
pwrite_with(descriptor, b"durable", 0, 2)  # RWF_DSYNC
with mmap.mmap(descriptor, 0) as mapped:
    mapped[0] = 1
    mapped.flush()
"""


@pytest.mark.process
async def test_each_write_comes_with_its_own_flags(mounting: MountFactory) -> None:
    async with mounting() as mounted:
        with trio.fail_after(40):  # in another process: a page fault in this one would block the mount itself
            await trio.run_process(
                [sys.executable, "-c", inspect.getsource(system_calls) + WRITES, str(mounted.point / "f")]
            )
        *large, synced, mapped = mounted.filesystem.write_flags
    counted = os.O_APPEND | os.O_DSYNC
    assert {flags & counted for flags in large} == {os.O_APPEND}
    assert (synced & counted, mapped) == (counted, 0)


def test_two_handlers_of_one_request_are_refused() -> None:
    with pytest.raises(ValueError, match="two handlers answer"):
        _marked([Handlers(), Handlers()])
