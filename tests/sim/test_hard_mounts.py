"""Hard mounts through long outages of three servers, in simulated time. The policy is 2+1."""

import os
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from random import Random

import pytest
import trio

from tests.sim.test_failover_time import GOOD_NETWORK
from tests.support.clusters.live_files import chunks_under
from wormfs.client.filesystem import open_filesystem
from wormfs.core.errors import DataLossError, RefusedError, StaleError, UnavailableError, WormError
from wormfs.core.leases.locks import LockOwner, RangeLock
from wormfs.core.limits import ROOT_INODE
from wormfs.master import sessions
from wormfs.sim.clocks import MachineClock
from wormfs.sim.disk import SimDisk
from wormfs.sim.etcd import SimEtcd
from wormfs.sim.mount import OPTIONS
from wormfs.sim.network import Network
from wormfs.sim.node import SimNode, faked_surroundings
from wormfs.sim.processes import SimulatedProcess, owned_by
from wormfs.sim.reader import SimKernel
from wormfs.sim.sockets import SimSockets, faked_sockets
from wormfs.sim.trace import RunTrace
from wormfs.sim.world import HERE, simulation

pytestmark = pytest.mark.timeout(400)
OLD, NEW = Random(1).randbytes(100_000), Random(2).randbytes(100_000)
PART = NEW[:20_000]
"""A whole stripe, and some inline data."""
LONG_S = 90
"""Longer than every deadline, and than the master keeps the session of a soft mount."""


class Site:
    def __init__(self, network, nodes, nursery):
        self.network, self.nodes, self._nursery = network, nodes, nursery
        self._processes = {}

    async def mount(self, *, hard=True):
        process = SimulatedProcess(f"mount-{len(self._processes)}", MachineClock(trio.current_time, 1.0))

        async def run(task_status):
            addresses, options = [node.address for node in self.nodes], replace(OPTIONS, hard=hard)
            async with open_filesystem(
                addresses, label=process.name, kernel=SimKernel(), options=options
            ) as fs:
                task_status.started(fs)
                await trio.sleep_forever()

        with owned_by(process):
            fs = await self._nursery.start(run)
        self._processes[fs] = process
        return fs

    def on(self, fs):
        """The calls of a block come from this mount's machine."""
        return owned_by(self._processes[fs])

    def crash(self):
        for node in self.nodes:
            node.crash(power=True)

    async def start(self, count=3):
        for node in self.nodes[:count]:
            await node.start()

    @asynccontextmanager
    async def cut_off(self, fs):
        name = self._processes[fs].name
        links = [link for node in self.nodes for link in ((name, node.name), (node.name, name))]
        for link in links:
            self.network.cut(*link)
        yield
        for link in links:
            self.network.mend(*link)

    async def contents(self, *names):
        """What a new mount reads."""
        with self.on(fs := await self.mount()):
            return [await read(fs, name) for name in names]


def simulate(story, seed=1):
    """Run `story(site, fs)` on the machine of the hard mount `fs`."""
    random = Random(seed)

    async def run(disks, time):
        trace = RunTrace(trio.current_time, keep=False)
        network = Network(random, trace, time.later)
        network.weather = GOOD_NETWORK
        etcd, sockets = SimEtcd(network, random, trace, 1.0), SimSockets(network)
        with faked_sockets(sockets), faked_surroundings(etcd, lambda *_: None):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(etcd.run)
                disks += [SimDisk(HERE / f"node-{number}", random) for number in (1, 2, 3)]
                clock = MachineClock(trio.current_time, 1.0)
                nodes = [
                    SimNode(number, etcd, sockets, disk, clock, nursery=nursery, failed=pytest.fail)
                    for number, disk in enumerate(disks, 1)
                ]
                site = Site(network, nodes, nursery)
                await site.start()
                await trio.sleep(3)
                with trio.fail_after(4 * LONG_S), site.on(fs := await site.mount()):
                    await story(site, fs)
                nursery.cancel_scope.cancel()

    with simulation(seed) as (disks, time):
        trio.run(run, disks, time, clock=time.clock)


async def dirty(fs, name, content, flags=0):
    _, handle = await fs.create(ROOT_INODE, name, 0o644, 0, 0, os.O_RDWR | flags)
    await fs.write(handle, 0, content)
    return handle


async def write(fs, name, content, flags=0):
    handle = await dirty(fs, name, content, flags)
    await fs.fsync(handle)
    await fs.release(handle)


async def read(fs, name):
    handle = await fs.open((await fs.lookup(ROOT_INODE, name)).attributes.inode, os.O_RDONLY)
    return bytes(await fs.read(handle, 0, 1 << 20))


@asynccontextmanager
async def busy(site, fs):
    """Calls of all kinds begin with the block. Afterwards all have succeeded, and nothing is lost."""
    for name in (b"old", b"changed"):
        await write(fs, name, OLD)
    handles = [await dirty(fs, name, PART) for name in (b"closed", b"changed", b"moved")]
    small, large = await dirty(fs, b"small", b"small"), await dirty(fs, b"large", NEW[:30_000])

    async def read_old():
        assert await read(fs, b"old") == OLD

    async def write_on():
        for at in range(30_000, len(NEW), 10_000):
            await fs.write(large, at, NEW[at : at + 10_000])
            await trio.sleep(1)
        await fs.fsync(large)

    async def move():
        await trio.sleep(10)
        await fs.rename(ROOT_INODE, b"moved", ROOT_INODE, b"there", 0)

    async def lock():
        await fs.locks.lock(small, RangeLock(LockOwner(0, 1, flock=False), 0, 1, True, 1), wait=True)

    async with trio.open_nursery() as nursery:
        for call in (read_old, write_on, move, lock, fs.statfs):
            nursery.start_soon(call)
        nursery.start_soon(fs.release, handles[0])
        for handle in handles[1:]:
            nursery.start_soon(fs.fsync, handle)
        nursery.start_soon(write, fs, b"new", NEW)
        yield
    await fs.sync()
    found = await site.contents(b"closed", b"there", b"changed", b"small", b"large", b"new")
    wanted = [PART, PART, PART + OLD[len(PART) :], b"small", NEW, NEW]
    assert [one == other for one, other in zip(found, wanted, strict=True)] == [True] * 6


def test_calls_wait_for_the_master_and_then_for_the_chunks():
    async def story(site, fs):
        async with busy(site, fs):
            site.crash()
            await trio.sleep(LONG_S)
            await site.start(1)
            await trio.sleep(LONG_S / 2)
            await site.start()
            back_s = trio.current_time()
        assert trio.current_time() - back_s < 20

    simulate(story)


@pytest.mark.unsampled
def test_calls_wait_for_a_network_that_the_master_outlives():
    async def story(site, fs):
        async with busy(site, fs), site.cut_off(fs):
            await trio.sleep(LONG_S)

    simulate(story)


@pytest.mark.unsampled
def test_a_new_master_keeps_the_session_and_still_frees_removed_files():
    async def story(site, fs):
        await write(fs, b"removed", OLD)
        removed = (await fs.lookup(ROOT_INODE, b"removed")).attributes.inode
        nameless = await dirty(fs, b"nameless", OLD)
        await fs.unlink(ROOT_INODE, b"nameless")
        await fs.fsync(nameless)
        async with site.cut_off(fs):
            site.crash()
            await site.start()
            await trio.sleep(10)
            with site.on(other := await site.mount()):
                await other.unlink(ROOT_INODE, b"removed")
                await trio.sleep(LONG_S)
                with pytest.raises(StaleError):
                    await other.getattr(removed)
        await fs.write(nameless, 0, PART)
        await fs.sync()
        assert bytes(await fs.read(nameless, 0, 1 << 20)) == PART + OLD[len(PART) :]

    simulate(story)


@pytest.mark.unsampled
def test_a_silent_mount_keeps_only_those_removed_files_that_it_has_open():
    async def story(site, fs):
        with site.on(other := await site.mount()):
            for name in (b"known", b"open"):
                await write(other, name, OLD)
        known, opened = [(await fs.lookup(ROOT_INODE, name)).attributes.inode for name in (b"known", b"open")]
        handle = await fs.open(opened, os.O_RDONLY)
        await trio.sleep(3)  # the master hears of the open
        async with site.cut_off(fs):
            with site.on(other):
                for name in (b"known", b"open"):
                    await other.unlink(ROOT_INODE, name)
                other.forget([known, opened])
                await trio.sleep(LONG_S)
                with pytest.raises(StaleError):
                    await other.getattr(known)
        assert bytes(await fs.read(handle, 0, 1 << 20)) == OLD
        with pytest.raises(StaleError):
            await fs.open(known, os.O_RDONLY)

    simulate(story)


@pytest.mark.unsampled
def test_a_new_master_waits_for_a_hard_mount_only_while_it_may_have_leases():
    async def restart_s(site, other):
        site.crash()
        began_s = trio.current_time()
        await site.start()
        with site.on(other):
            await write(other, b"%d" % began_s, b"")
        return trio.current_time() - began_s

    async def story(site, fs):
        other, handle = await site.mount(), await dirty(fs, b"file", OLD)
        await fs.fsync(handle)
        await fs.write(handle, 0, PART)
        async with site.cut_off(fs):
            await trio.sleep(70)
            assert await restart_s(site, other) < 5
        await fs.fsync(handle)
        assert await site.contents(b"file") == [PART + OLD[len(PART) :]]
        async with site.cut_off(fs):
            assert await restart_s(site, other) > 6

    simulate(story)


@pytest.mark.unsampled
def test_calls_wait_for_a_network_that_returns_long_after_a_new_master():
    async def story(site, fs):
        async with busy(site, fs), site.cut_off(fs):
            await trio.sleep(1)
            site.crash()
            await site.start()
            await trio.sleep(LONG_S)

    simulate(story)


@pytest.mark.unsampled
def test_a_stripe_that_the_master_finds_outdated_is_stored_again(monkeypatch):
    asked = []

    def only_the_first(_, stripe):
        asked.append(stripe.stripe_id)
        return stripe.stripe_id == asked[0]

    async def story(site, fs):
        monkeypatch.setattr("wormfs.master.service.is_outdated", only_the_first)
        handle = await dirty(fs, b"file", PART)
        await fs.fsync(handle)
        assert asked[0] not in [each.stripe_id for each in handle.state.stripes.values()]
        assert await site.contents(b"file") == [PART]

    simulate(story)


@pytest.mark.unsampled
def test_a_second_writer_waits_while_the_first_has_no_disks_to_flush_to():
    async def story(site, fs):
        other = await site.mount()
        await write(fs, b"log", b"")
        handle = await dirty(fs, b"log", PART)
        site.crash()
        async with trio.open_nursery() as nursery:
            with site.on(other):
                nursery.start_soon(write, other, b"log", b"more", os.O_APPEND)
            await trio.sleep(10)
            await site.start(1)
            await trio.sleep(LONG_S / 2)
            await site.start()
        await fs.fsync(handle)
        assert await site.contents(b"log") == [PART + b"more"]

    simulate(story)


@pytest.mark.unsampled
def test_only_a_store_that_stalls_suspends_the_limit_of_recalls(monkeypatch):
    logged = []
    monkeypatch.setattr("wormfs.client.master.outage.log.warning", lambda _, why: logged.append(why))
    monkeypatch.setattr("wormfs.master.sessions.lacks_disks", lambda *_: True)

    async def story(site, fs):
        outage = fs.session.outage
        for _ in range(10):
            await outage.store(partial(trio.sleep, 2))
            assert not outage.needs_disks
        assert not logged
        with trio.move_on_after(12):
            await outage.store(trio.sleep_forever)
        assert logged == ["too many disks are offline"]
        await trio.sleep(3)
        assert not outage.needs_disks

    simulate(story)


@pytest.mark.parametrize("keeps_session", [True, pytest.param(False, marks=pytest.mark.unsampled)])
def test_a_mount_that_was_cut_off_alone_overwrites_nothing_newer(monkeypatch, keeps_session):
    if not keeps_session:
        monkeypatch.setattr(sessions, "HARD_KEEP_S", 0)

    async def refused(fs, handle):
        with pytest.raises(DataLossError):
            await fs.fsync(handle)

    async def story(site, fs):
        for name in (b"small", b"large", b"alone"):
            await write(fs, name, b"first")
        *handles, alone = [await dirty(fs, name, b"stale") for name in (b"small", b"large", b"alone")]
        await fs.session.confirm_delegated()
        async with trio.open_nursery() as nursery, site.cut_off(fs):
            for handle in (handles[1], alone):
                await fs.write(handle, 0, PART)
            for handle in handles:
                nursery.start_soon(refused, fs, handle)
            nursery.start_soon(fs.fsync, alone)
            with site.on(other := await site.mount()), trio.fail_after(8):
                await write(other, b"small", b"newer")
                await write(other, b"large", b"newer")
            await trio.sleep(5 if keeps_session else LONG_S)
        assert await site.contents(b"small", b"large", b"alone") == [b"newer", b"newer", PART]

    simulate(story)


def test_lost_chunks_are_an_error_and_a_soft_mount_does_not_wait():
    async def story(site, fs):
        await write(fs, b"old", OLD)
        for node in site.nodes[:2]:
            for path in chunks_under(node.disk.folder):
                path.write_bytes(b"damaged")
        with pytest.raises(DataLossError):
            await site.contents(b"old")
        soft = await site.mount(hard=False)
        site.crash()
        with site.on(soft), pytest.raises(UnavailableError):
            await soft.statfs()

    simulate(story)


def test_a_loss_that_only_a_killed_writer_met_is_reported_by_sync(monkeypatch):
    async def story(site, fs):
        await write(fs, b"file", b"first")
        handle = await dirty(fs, b"file", b"stale")
        await fs.session.confirm_delegated()
        async with site.cut_off(fs):
            with site.on(other := await site.mount()):
                await write(other, b"file", b"newer")
        with monkeypatch.context() as killed:
            killed.setattr(SimKernel, "is_heard", lambda _: False)
            with pytest.raises(DataLossError):
                await fs.write(handle, 5, b"more")
        await fs.release(handle)
        with pytest.raises(DataLossError):
            await fs.sync()

    simulate(story)


@pytest.mark.unsampled
def test_chunks_that_are_refused_for_good_are_an_error(monkeypatch):
    def refuse(*_, **__):
        raise RefusedError("no right to write")

    async def story(site, fs):
        with monkeypatch.context() as refusing:
            refusing.setattr("wormfs.client.content.stripe_writer.start_put", refuse)
            handle = await dirty(fs, b"file", PART)
            with pytest.raises(WormError, match="no right to write"), trio.fail_after(LONG_S):
                await fs.fsync(handle)
        await fs.fsync(handle)
        assert await site.contents(b"file") == [PART]

    simulate(story)
