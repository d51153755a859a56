"""The answers to lock requests whose program is interrupted."""

import fcntl
from pathlib import Path

import pytest
import trio

from fuse_client.kernel_tables import KernelTables
from fuse_client.lock_handlers import _LOCK_IN, LockHandlers
from fuse_client.raw_requests import Opcode, RawRequest
from fuse_client.tables import OpenFile
from tests.unit.client.masters import masters
from tests.unit.client.test_file_locks import program
from wormfs.core.locks import LAST_BYTE

pytestmark = pytest.mark.timeout(60)


async def test_an_unlock_is_done_whatever_interrupts_it(tmp_path: Path) -> None:
    """Programs do not expect that an unlock fails, and those with timers are interrupted all the time."""
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        here, there = await program(one), await program(two)
        tables = KernelTables()
        handlers = LockHandlers(one.fs.locks, one.fs.pages, tables)
        number = tables.files.add(OpenFile(here.handle, take_set_id=False))

        def asked(kind: int) -> RawRequest:
            body = _LOCK_IN.pack(number, 1, 0, LAST_BYTE, kind, 1, 0, 0)
            return RawRequest(Opcode.SETLKW, 1, here.handle.inode, 0, 0, 1, body)

        assert not await there.is_refused()  # now both mounts use locks, and neither has the lock right
        assert await handlers.set_lock(asked(fcntl.F_WRLCK)) == b""
        made.cut_off(0)
        with trio.CancelScope() as interrupted:
            interrupted.cancel()
            assert await handlers.set_lock(asked(fcntl.F_UNLCK)) == b""
        assert not interrupted.cancelled_caught
        made.mend(0)
        await there.lock(wait=True)
