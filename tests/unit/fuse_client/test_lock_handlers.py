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
from wormfs.core.leases.locks import LAST_BYTE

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


async def test_locks_need_no_task_only_while_the_mount_decides_alone(tmp_path):
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        here, there = await program(one), await program(two)
        tables = KernelTables()
        handlers = LockHandlers(one.fs.locks, one.fs.pages, tables)
        number = tables.files.add(OpenFile(here.handle, take_set_id=False))

        def at_once(owner, kind):
            body = _LOCK_IN.pack(number, owner, 0, LAST_BYTE, kind, 1, 0, 0)
            return handlers.set_lock_at_once(here.handle.inode, body)

        assert at_once(1, fcntl.F_WRLCK) is None
        await here.lock()
        assert at_once(2, fcntl.F_RDLCK) is None
        assert at_once(1, fcntl.F_UNLCK) == b""
        assert at_once(2, fcntl.F_WRLCK) == b""
        assert await there.is_refused()
        assert at_once(2, fcntl.F_UNLCK) is None
        one.fs.locks.closed_by(here.handle.inode, here.owner)
        await one.fs.release(here.handle)
        await there.lock(wait=True)
