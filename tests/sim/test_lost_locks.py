"""A lock that another mount has taken stays lost, whichever master its first owner comes back to."""

import os

import pytest
import trio

from tests.sim.test_hard_mounts import simulate
from tests.support.waiting import until
from wormfs.core.errors import LockedError, NoSpaceError, UnavailableError
from wormfs.core.leases.locks import LAST_BYTE, LockOwner, RangeLock
from wormfs.core.limits import ROOT_INODE
from wormfs.master.sessions import SessionService
from wormfs.metadata.machine.sessions import SessionRegistry

pytestmark = pytest.mark.timeout(400)
SETTLE_S = 15


class Program:
    def __init__(self, site, fs, number=1):
        self._site, self._fs, self._owner = site, fs, LockOwner(0, number, flock=False)
        self._handle = None

    async def lock(self, start=0, end=LAST_BYTE, *, wait=True):
        with self._site.on(self._fs):
            if self._handle is None:
                _, self._handle = await self._fs.create(ROOT_INODE, b"f", 0o644, 0, 0, os.O_RDWR)
            await self._fs.locks.lock(self._handle, RangeLock(self._owner, start, end, True), wait=wait)
        return self

    def unlock_later(self):
        with self._site.on(self._fs):
            self._fs.locks.unlock(self._handle.inode, self._owner, 0, LAST_BYTE)

    async def unlock(self):
        """Leaves nothing that could conflict with another mount's claim."""
        self.unlock_later()
        with self._site.on(self._fs):
            await self._fs.locks.return_right(self._handle.inode)

    @property
    def has_lost(self):
        return self._fs.locks.has_lost(self._handle)


async def fail_over(site):
    master = next(node for node in site.nodes if node.epoch)
    master.crash(power=True)
    await until(lambda: any(node.epoch for node in site.nodes), "another node is master")
    await master.start()


async def take_and_free(site, fs):
    await (await Program(site, fs).lock()).unlock()


async def wait_resumed(fs):
    await fs.session.link.have_leases()


def test_a_new_master_does_not_give_a_lost_lock_back():
    async def story(site, fs):
        other = await site.mount()
        first = await Program(site, fs).lock()
        async with site.cut_off(fs):
            await take_and_free(site, other)
            await fail_over(site)
        await wait_resumed(fs)
        assert first.has_lost
        await first.unlock()
        await first.lock()
        await fail_over(site)
        await trio.sleep(SETTLE_S)
        assert not first.has_lost

    simulate(story)


def test_a_lock_stays_lost_if_the_master_that_gave_it_away_never_knew_it():
    async def story(site, fs):
        other = await site.mount()
        first = await Program(site, fs).lock()
        async with site.cut_off(fs):
            await fail_over(site)
            await take_and_free(site, other)
            await fail_over(site)
        await wait_resumed(fs)
        assert first.has_lost

    simulate(story)


def test_a_lock_that_nobody_wanted_survives_an_expiry_and_a_failover():
    async def story(site, fs):
        other = await site.mount()
        first = await Program(site, fs).lock(0, 0)
        await Program(site, other).lock(1, 1)
        async with site.cut_off(fs):
            await trio.sleep(SETTLE_S)
            await Program(site, other).lock(2, 2)
            await fail_over(site)
        await wait_resumed(fs)
        assert not first.has_lost

    simulate(story)


def test_a_lock_stays_lost_if_the_reply_that_says_so_does_not_arrive(monkeypatch):
    answer = SessionService.open

    async def answer_but_once(service, context, request, data):
        reply = await answer(service, context, request, data)
        if reply.lost_locks and not unanswered:
            unanswered.append(reply)
            raise UnavailableError("the connection is gone")
        return reply

    async def story(site, fs):
        other = await site.mount()
        first = await Program(site, fs).lock()
        async with site.cut_off(fs):
            await fail_over(site)
            await take_and_free(site, other)
        await wait_resumed(fs)
        assert unanswered
        assert first.has_lost

    unanswered = []
    monkeypatch.setattr(SessionService, "open", answer_but_once)
    simulate(story)


def test_a_lock_is_not_given_away_while_the_log_cannot_record_that(monkeypatch):
    def refuse(*_, **__):
        raise NoSpaceError("the log is full")

    async def story(site, fs):
        other = await site.mount()
        await Program(site, fs).lock()
        async with site.cut_off(fs):
            with monkeypatch.context() as patch, trio.move_on_after(SETTLE_S) as waiting:
                patch.setattr(SessionRegistry, "mark_lost_locks", refuse)
                await Program(site, other).lock()
            assert waiting.cancelled_caught
            await Program(site, other, 2).lock()

    simulate(story)


def test_a_second_loss_does_not_hide_the_first():
    async def story(site, fs):
        other, programs = await site.mount(), []
        for number in (1, 2):
            programs.append(await Program(site, fs, number).lock())
            async with site.cut_off(fs):
                await take_and_free(site, other)
            await wait_resumed(fs)
        assert [each.has_lost for each in programs] == [True, True]

    simulate(story)


def test_an_unlock_that_crosses_a_grant_to_the_same_owner_does_not_free_it():
    """One thread of a process asks for a lock, and another one closes the file."""

    async def story(site, fs):
        other = await site.mount()
        await Program(site, other).lock(9, 9)
        threads = await Program(site, fs).lock(0, 0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(threads.lock, 1, 1)
            await trio.sleep(1e-6)  # the request is on its way
            threads.unlock_later()
        await trio.sleep(1)
        with pytest.raises(LockedError):
            await Program(site, other).lock(1, 1, wait=False)

    simulate(story)
