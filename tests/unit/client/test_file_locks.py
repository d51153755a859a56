"""Locks between mounts with real masters: granting, waiting, failover and lost locks."""

import os
from pathlib import Path
from typing import NoReturn

import pytest
import trio
import trio.testing

from tests.support.waiting import until
from tests.unit.client.masters import LEASE_S, Mount, masters
from wormfs.client.filesystem import Handle
from wormfs.core.errors import (
    DataLossError,
    LockCircleError,
    LockedError,
    LockLostError,
    OtherClusterError,
)
from wormfs.core.leases.locks import LAST_BYTE, LockOwner, RangeLock
from wormfs.core.limits import ROOT_INODE

pytestmark = pytest.mark.timeout(60)


class Program:
    """An owner of locks in one mount, through one open file."""

    def __init__(self, mount: Mount, handle: Handle, number: int) -> None:
        self.mount = mount
        self.handle = handle
        self.owner = LockOwner(0, number, flock=False)

    async def lock(self, *, shared: bool = False, wait: bool = False, posix: bool = True) -> None:
        wanted = RangeLock(self.owner, 0, LAST_BYTE, not shared, pid=self.owner.number)

        async def is_posix() -> bool:
            return posix

        await self.mount.fs.locks.lock(self.handle, wanted, wait=wait, is_posix=is_posix)

    async def unlock(self) -> None:
        self.mount.fs.locks.unlock(self.handle.inode, self.owner, 0, LAST_BYTE)
        await self.mount.fs.locks.wait_reported()

    async def is_refused(self) -> bool:
        try:
            await self.lock()
        except LockedError:
            return True
        await self.unlock()
        return False


async def program(mount: Mount, number: int = 1, name: bytes = b"f") -> Program:
    """Open the file for a program; create it if it does not exist."""
    _, handle = await mount.fs.create(ROOT_INODE, name, 0o644, 0, 0, os.O_RDWR)
    return Program(mount, handle, number)


async def test_locks_exclude_between_mounts_whoever_has_the_lock_right(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        here, there = await program(one), await program(two)
        await here.lock()
        assert made.service.locks.table.rights == {here.handle.inode: one.fs.session.session_id}
        assert await there.is_refused()
        await here.unlock()
        await there.lock(shared=True)
        await here.lock(shared=True)
        assert await here.is_refused()


def locked(who: Program) -> RangeLock:
    return RangeLock(who.owner, 0, LAST_BYTE, exclusive=True)


async def test_a_mount_alone_with_a_file_asks_nobody(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one:
        here, also_here = await program(one, 1), await program(one, 2)
        await here.lock()
        await here.unlock()
        await made.depose()
        for _ in range(100):
            await here.lock()
            assert await also_here.is_refused()
            found = await one.fs.locks.find(here.handle.inode, locked(also_here))
            assert found is not None
            assert found.pid == 1
            await here.unlock()
        await made.lead(0)


async def test_who_waits_gets_the_lock_and_finds_what_was_written_under_it(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        here, there = await program(one), await program(two)
        turns = 20

        async def count(who: Program) -> None:
            for _ in range(turns):
                await who.lock(wait=True)
                number = int(bytes(await who.mount.fs.read(who.handle, 0, 8)) or b"0")
                await who.mount.fs.write(who.handle, 0, b"%8d" % (number + 1))
                await who.unlock()

        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(count, here)
                nursery.start_soon(count, there)
        assert int(bytes(await one.fs.read(here.handle, 0, 8))) == 2 * turns


async def test_two_that_upgrade_their_flocks_do_not_wait_for_ever(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        programs = [await program(one), await program(two)]
        for each in programs:
            each.owner = each.owner._replace(flock=True)
            await each.lock(shared=True)

        async def upgrade(who: Program) -> None:
            await who.lock(wait=True)
            await who.unlock()

        with trio.fail_after(20):
            async with trio.open_nursery() as nursery:
                for each in programs:
                    nursery.start_soon(upgrade, each)


async def test_an_interrupted_wait_leaves_nothing_behind(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        here, there, third = await program(one), await program(two), await program(two, 2)
        await here.lock()
        with trio.move_on_after(0.3) as waiting:
            await there.lock(wait=True)
        assert waiting.cancelled_caught
        connection = two.fs.session.link.attempts
        await here.unlock()
        await third.lock(wait=True)
        assert await there.is_refused()
        assert two.fs.session.link.attempts == connection


async def test_an_interrupted_wait_is_not_sent_again_after_a_lost_connection(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        here, there = await program(one), await program(two)
        await here.lock()
        with trio.move_on_after(0.3):
            await there.lock(wait=True)
        two.fs.session.link.give_up_connection()  # the master has not answered the waiting request yet
        await until(lambda: not two.fs.locks._asking, "no request for the lock is under way")
        await here.unlock()
        assert await Program(one, here.handle, 2).is_refused() is False


@pytest.mark.parametrize("posix", [True, False])
async def test_a_circle_across_mounts_and_within_one_is_found(tmp_path: Path, posix: bool) -> None:
    """One of the files is used by one mount only, which has its lock right."""
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        first = [await program(one, 1, b"f"), await program(one, 1, b"g")]
        second = [await program(one, 2, b"f"), await program(one, 2, b"g")]
        third = [await program(two, 3, b"h"), await program(two, 3, b"g")]
        await first[0].lock(posix=posix)
        await second[1].lock(posix=posix)
        await third[0].lock(posix=posix)
        refused = trio.Event()
        async with trio.open_nursery() as nursery:

            async def wait_for(who: Program) -> None:
                try:
                    await who.lock(wait=True, posix=posix)
                except LockCircleError:
                    refused.set()

            nursery.start_soon(wait_for, third[1])  # the third program waits for the second,
            nursery.start_soon(wait_for, second[0])  # the second for the first,
            last = Program(one, (await program(one, 1, b"h")).handle, 1)
            nursery.start_soon(wait_for, last)  # and the first for the third
            with trio.move_on_after(15 if posix else 1.5):
                await refused.wait()
            assert refused.is_set() == posix
            nursery.cancel_scope.cancel()


async def test_an_unlock_needs_no_master(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        here, there = await program(one), await program(two)
        await here.lock(shared=True)
        await there.lock(shared=True)
        await made.depose()
        await here.unlock()
        await there.unlock()
        await made.lead(1)
        await here.lock()  # the new master knows no lock of the other program


async def test_locks_are_kept_and_waited_for_through_a_failover(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        here, there = await program(one), await program(two)
        alone = await program(one, name=b"alone")
        await here.lock()
        await alone.lock()
        got = trio.Event()

        async def wait() -> None:
            await there.lock(wait=True)
            got.set()

        def is_waiting() -> bool:
            table, first_ticket = made.service.locks.table, 1
            return table.waiter(two.fs.session.session_id, first_ticket, there.handle.inode) is not None

        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait)
            await until(is_waiting, "the master knows of the request that waits")
            await made.lead(1)
            await until(is_waiting, "the master knows of the request that waits")
            assert await Program(two, there.handle, 7).is_refused()
            assert await Program(two, (await program(two, 7, b"alone")).handle, 7).is_refused()
            assert not got.is_set()
            await here.unlock()
            with trio.fail_after(20):
                await got.wait()


async def test_who_was_cut_off_while_another_took_its_lock_may_not_go_on(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        here, there = await program(one), await program(two)
        bystander = await program(one, 2)
        kept = await program(one, name=b"kept")
        await here.lock()
        await kept.lock()
        await one.fs.write(here.handle, 0, b"old")
        session = one.fs.session
        link = session.link.current
        assert link is not None
        async with session.link._linking:  # the client cannot connect to the master meanwhile
            session.link.unlink(link)
            await there.lock(wait=True)
            assert bytes(await two.fs.read(there.handle, 0, 10)) == b""
            assert one.fs.session.lease_left_s() == 0
        with pytest.raises(LockLostError):
            await one.fs.read(here.handle, 0, 10)
        for error in (DataLossError, LockLostError):  # the first one: "old" was dropped
            with pytest.raises(error):
                await one.fs.write(here.handle, 0, b"new")
        with pytest.raises(LockLostError):
            await here.lock(shared=True)
        assert bytes(await one.fs.read(bystander.handle, 0, 10)) == b""
        assert await Program(two, (await program(two, 5, b"kept")).handle, 5).is_refused()
        await two.fs.write(there.handle, 0, b"theirs")
        await there.unlock()
        await here.unlock()
        await here.lock(wait=True)
        assert bytes(await one.fs.read(here.handle, 0, 10)) == b"theirs"


async def test_the_locks_of_a_mount_that_ends_are_free(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("two") as two:
        there = await program(two)
        async with made.mount("one") as one:
            await (await program(one)).lock()
            assert await there.is_refused()
        with trio.fail_after(LEASE_S / 2):
            await there.lock(wait=True)


async def test_closing_frees_what_linux_frees(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one:
        first, second = await program(one, 1), await program(one, 1)
        other = await program(one, 2)
        locks = one.fs.locks
        await first.lock()
        locks.closed_by(second.handle.inode, second.owner)  # frees POSIX locks
        await other.lock()
        await other.unlock()
        await first.lock()
        await one.fs.release(second.handle)  # the lock was not taken through this open file
        assert await other.is_refused()
        await one.fs.release(first.handle)
        await other.lock()


async def test_a_lock_right_that_cannot_go_back_is_no_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The right is returned in a background task of the mount. An error there would end the mount."""

    async def fail(**_) -> NoReturn:
        raise OtherClusterError("only nodes of another cluster answer")

    async with masters(tmp_path) as made, made.mount("one") as one:
        here = await program(one)
        await here.lock()
        with monkeypatch.context() as replaced:
            replaced.setattr(one.fs.peers, "reach_master", fail)
            one.fs.session.link.give_up_connection()
            await one.fs.locks.return_right(here.handle.inode)
        assert await Program(one, here.handle, 2).is_refused()
