"""Stripes share the flushes of their disks, and long files are closed before theirs."""

import os
from contextlib import asynccontextmanager, nullcontext
from copy import deepcopy
from dataclasses import replace
from random import Random

import pytest
import trio
import trio.testing

from tests.support.clusters.live_files import chunks_under
from tests.support.waiting import until
from tests.unit.client.masters import Kernel
from tests.unit.client.test_journal import Memory
from tests.unit.client.test_mount_packs import stop_pack_timers
from tests.unit.node.space_world import OPTIONS, space_world
from wormfs.client.content import deferred_flushes
from wormfs.client.content.commits import Commits
from wormfs.client.delegated import closed_files
from wormfs.client.delegated.closed_files import ClosedStripes
from wormfs.client.filesystem import open_filesystem
from wormfs.client.master import pack_files
from wormfs.core.errors import DataLossError, DeadlineError, StaleError, UnavailableError
from wormfs.core.features import Feature
from wormfs.core.limits import DELEGATED_STRIPES_MAX, ROOT_INODE
from wormfs.core.model.patches import is_pack
from wormfs.core.placement.policies import decide_set_policy
from wormfs.core.types import ChunkKey, Policy
from wormfs.master import delegated_queue
from wormfs.master.service import MasterService
from wormfs.rpc.methods import METADATA_SYNC
from wormfs.rpc.v1 import metadata_pb2, types_pb2
from wormfs.workers.stripe_checks import StripeChecks

pytestmark = pytest.mark.timeout(120)
STRIPE = 256 << 10
PHOTO = STRIPE + 100_000
PATIENT = replace(OPTIONS, write_back_s=3600, straggler_s=600, chunk_write_s=600)


class Flushes:
    """Stands between the writer and FlushChunks."""

    def __init__(self, real):
        self.real = real
        self.ticket_counts = []
        self.may_go = trio.Event()
        self.may_go.set()
        self.restarted = set()  # disks

    async def __call__(self, peer, disk, tickets, **limits):
        self.ticket_counts.append(len(tickets))
        await self.may_go.wait()
        if disk in self.restarted:
            raise StaleError("these tickets are of an earlier process")
        await self.real(peer, disk, tickets, **limits)


@pytest.fixture(autouse=True)
def flushes(monkeypatch):
    """Only a full batch or pack, or somebody who waits, causes a flush."""
    for module, name in (
        (deferred_flushes, "LINGER_S"),
        (deferred_flushes, "HURRIED_S"),
        (deferred_flushes, "CLOSE_WAIT_S"),
        (delegated_queue, "FLUSH_WAIT_S"),
    ):
        monkeypatch.setattr(module, name, 3600)
    monkeypatch.setattr(delegated_queue, "PACK_WAIT_S", 0)
    stop_pack_timers(monkeypatch)
    monkeypatch.setattr(deferred_flushes, "flush_chunks", Flushes(deferred_flushes.flush_chunks))
    return deferred_flushes.flush_chunks


@asynccontextmanager
async def mounted(tmp_path, *, servers=(1, 1, 1), m=1, encrypted=False, options=PATIENT, **settings):
    """The writer is a mount that holds `world.folder`, and is in a burst. The policy is 2+m."""
    async with space_world(tmp_path, servers) as world:
        policy = Policy(2, m, STRIPE // 2)
        world.node.machine.change(lambda state: decide_set_policy(state, world.row(ROOT_INODE), policy))
        world.folder = await world.directory(b"photos", **settings)
        if encrypted:
            await world.share(world.folder, encrypted=True)
        async with open_filesystem(world.addresses, label="mount", options=options, kernel=Kernel()) as mount:
            world.one = mount
            await world.make_many(3, world.folder, 100)
            await mount.sync()
            mount.session.delegated.burst.takes(2 * pack_files.BURST_BYTES, trio.current_time())
            yield world


async def written(world, size_bytes=PHOTO):
    """The handle of a new file whose bytes are not flushed yet."""
    name, data = b"%05d" % len(world.names), world.random.randbytes(size_bytes // 2).ljust(size_bytes, b"\0")
    _, handle = await world.one.create(world.folder, name, 0o644, 0, 0, os.O_RDWR)
    world.files[handle.inode], world.names[handle.inode] = data, (world.folder, name)
    await world.one.write(handle, 0, data)
    return handle


async def photo(world, size_bytes=PHOTO):
    handle = await written(world, size_bytes)
    await world.one.flush(handle)
    await world.one.release(handle)
    return handle.inode


def waiting(world):
    return len(world.node.master.delegated_queues.operations(world.one.session.session_id))


def own_stripes(world, inode):
    return [each for each in world.node.stripes(inode) if not is_pack(each.index)]


def lose_chunks(world, flushes, *disks):
    """A power cut of these disks' servers."""
    flushes.restarted.update(disks)
    for disk in disks:
        for path in chunks_under(world.node.disks[disk - 1].path):
            path.unlink()
    world.node.store.forget_all()


async def check(world):
    """As World.check, after the mount has given up its spare stripes with an allocation."""
    await world.one.sync()
    await world.make(b"x" * STRIPE)
    await world.check()


async def test_a_stream_is_flushed_in_batches_and_committed_only_then(tmp_path, flushes):
    async with mounted(tmp_path, options=replace(PATIENT, dirty_bytes=16 * STRIPE)) as world:
        flushes.may_go = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(photo, world, 40 * STRIPE)
            await until(lambda: sum(flushes.ticket_counts) == 3 * 24, "two batches wait for their flush")
            inode = max(world.files)
            assert len(world.one.inodes.states[inode].storing) == 24  # and the writer waits for memory
            assert not own_stripes(world, inode)
            flushes.may_go.set()
        assert len(own_stripes(world, inode)) == 40
        assert flushes.ticket_counts[:6] == [12] * 6
        assert sum(flushes.ticket_counts) == 3 * 40
        await world.check()


@pytest.mark.parametrize("fails", [False, True])
async def test_the_stripes_of_one_flush_share_their_commits(tmp_path, monkeypatch, fails):
    async def counted(commits, state, stripes, *more, **named):
        counts.append(len(stripes))
        if fails and len(counts) == 1:
            raise UnavailableError("no master")
        await send(commits, state, stripes, *more, **named)

    counts, send = [], Commits.send
    async with mounted(tmp_path) as world:
        monkeypatch.setattr(Commits, "send", counted)
        handle = await written(world, 20 * STRIPE)
        with pytest.raises(UnavailableError) if fails else nullcontext():
            await world.one.fsync(handle)
        assert sorted(counts) == [4, 16]
        assert len(own_stripes(world, handle.inode)) == 20 - fails * counts[0]
        await world.one.fsync(handle)
        await world.one.release(handle)
        assert len(own_stripes(world, handle.inode)) == 20
        await check(world)


async def test_a_refused_stripe_does_not_fail_the_others_of_its_commit(tmp_path, monkeypatch):
    async def refusing(commits, state, stripes, *more):
        if any(stripe.index == 2 for stripe in stripes):
            raise StaleError("its disk has left")
        await send(commits, state, stripes, *more)

    send = Commits.send
    async with mounted(tmp_path) as world:
        with monkeypatch.context() as patch:
            patch.setattr(Commits, "send", refusing)
            handle = await written(world, 10 * STRIPE)
            with pytest.raises(StaleError):
                await world.one.fsync(handle)
        assert [each.index for each in own_stripes(world, handle.inode)] == [0, 1, *range(3, 10)]
        await world.one.fsync(handle)
        await world.one.release(handle)
        await check(world)


async def test_an_fsync_flushes_once_although_its_last_stripe_is_late(tmp_path, flushes):
    async with mounted(tmp_path) as world:
        handle = await written(world, 2 * STRIPE)
        deferrals = [each.deferral for each in handle.state.storing.values()]
        await until(lambda: all(each.stripe for each in deferrals), "the nodes have the chunks")
        await trio.testing.wait_all_tasks_blocked()
        world.files[handle.inode] += (last := b"x" * STRIPE)
        await world.one.write(handle, 2 * STRIPE, last)
        await world.one.fsync(handle)
        assert flushes.ticket_counts == [3, 3, 3]
        await world.one.release(handle)
        await world.check()


async def test_batches_are_twice_as_long_with_spinning_disks(tmp_path, flushes):
    async with mounted(tmp_path, options=replace(PATIENT, dirty_bytes=8 * STRIPE)) as world:
        world.one.peers.spinning_disks = frozenset({1})
        await photo(world, 24 * STRIPE)
        assert flushes.ticket_counts == [12] * 6
        await world.check()


async def test_a_file_of_a_burst_keeps_its_spinning_disks_for_a_run(tmp_path, monkeypatch):
    async with mounted(tmp_path, servers=(2, 2, 2)) as world:
        views = world.node.nodes.views
        monkeypatch.setattr(
            world.node.nodes, "views", lambda *a, **k: [replace(each, spins=True) for each in views(*a, **k)]
        )
        inode = await photo(world, DELEGATED_STRIPES_MAX * STRIPE)
        assert world.one.session.delegated.waits_for_flush(inode)
        await world.one.sync()
        assert len({tuple(each.disks) for each in own_stripes(world, inode)}) == 1


async def test_fsync_waits_for_the_flush(tmp_path, flushes):
    async with mounted(tmp_path) as world:
        handle, synced = await written(world, 2 * STRIPE), []
        flushes.may_go = trio.Event()

        async def fsync():
            await world.one.fsync(handle)
            synced.append(len(own_stripes(world, handle.inode)))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(fsync)
            await until(lambda: flushes.ticket_counts == [2, 2, 2], "both stripes share one flush")
            assert (synced, own_stripes(world, handle.inode)) == ([], [])
            flushes.may_go.set()
        assert synced == [2]
        await world.one.release(handle)


@pytest.mark.parametrize("is_closed", [False, True])
async def test_stripes_that_a_power_cut_took_before_their_flush_are_written_again(
    tmp_path, flushes, is_closed
):
    async with mounted(tmp_path) as world:
        handle = await written(world, 2 * STRIPE)
        deferrals = [each.deferral for each in handle.state.storing.values()]
        await until(lambda: all(each.stripe for each in deferrals), "the nodes have the chunks")
        if is_closed:
            await world.one.flush(handle)
            await until(lambda: waiting(world) == 1, "the master has the command")
        lose_chunks(world, flushes, 1, 2)
        await world.one.fsync(handle)
        await world.one.release(handle)
        stripes = own_stripes(world, handle.inode)
        assert [(each.k, each.m) for each in stripes] == [(2, 1), (2, 1)]
        assert {each.stripe.stripe_id for each in deferrals}.isdisjoint(each.stripe_id for each in stripes)
        flushes.restarted.clear()
        await check(world)


@pytest.mark.parametrize("how", [{}, {"compression": "zstd"}, {"encrypted": True}], ids=str)
async def test_long_files_share_one_flush_and_their_tails_a_pack(tmp_path, flushes, how):
    sizes = {  # the stripes of each
        STRIPE // 2 + 1: 1,
        STRIPE: 1,
        STRIPE + 511: 1,
        STRIPE + 512: 1,
        STRIPE + STRIPE // 2 + 1: 2,
        3 * STRIPE + 70_000: 3,
        DELEGATED_STRIPES_MAX * STRIPE + 30_000: DELEGATED_STRIPES_MAX,
    }
    async with mounted(tmp_path, **how) as world:
        inline_bytes = world.node.machine.counts().inline_bytes
        made = [await photo(world, size_bytes) for size_bytes in sizes]
        assert flushes.ticket_counts == []
        await world.one.sync()
        assert flushes.ticket_counts == [sum(sizes.values())] * 3
        assert [len(own_stripes(world, inode)) for inode in made] == list(sizes.values())
        assert world.packs == (1, 3)
        if not how:
            assert world.node.machine.counts().inline_bytes == inline_bytes + 511
        assert bool(own_stripes(world, made[1])[0].compressed_bytes) == ("compression" in how)
        assert [world.row(inode).allocated_bytes for inode in made] == list(sizes)
        await world.check()
        await world.write(made[-1], len(world.files[made[-1]]) - 9, b"x" * STRIPE)
        await world.truncate(made[-2], 3 * STRIPE + 5)
        await world.check()


async def test_times_that_are_set_before_the_close_cost_no_flush_and_stay(tmp_path, flushes):
    async with mounted(tmp_path) as world:
        handle = await written(world)
        await world.one.setattr(handle.inode, mtime_ns=12345)
        await world.one.flush(handle)
        await world.one.release(handle)
        assert flushes.ticket_counts == []
        found = (await world.other.lookup(*world.names[handle.inode])).attributes
        assert (found.mtime_ns, found.size_bytes) == (12345, PHOTO)
        await world.check()


async def test_a_handle_that_stays_open_reads_and_appends_after_its_stripe_was_replaced(tmp_path, flushes):
    async with mounted(tmp_path) as world:
        handle = await written(world)
        await world.one.flush(handle)
        lose_chunks(world, flushes, 1, 2)
        assert bytes(await world.one.read(handle, 0, PHOTO)) == world.files[handle.inode]
        flushes.restarted.clear()
        await world.one.write(handle, PHOTO, b"more")
        await world.one.release(handle)
        world.files[handle.inode] += b"more"
        await check(world)


async def test_no_change_is_logged_before_the_stripes_of_an_earlier_file_are_durable(tmp_path, flushes):
    async with mounted(tmp_path) as world:
        inode = await photo(world)
        await world.one.rename(*world.names[inode], world.folder, b"final", 0)
        await until(lambda: waiting(world) == 3, "stripes, tail and rename wait")
        world.node.master.delegated_queues.perform_overdue(trio.current_time() + 1000)
        assert (waiting(world), world.row(inode).size_bytes) == (3, 0)
        assert (await world.other.lookup(world.folder, b"final")).attributes.size_bytes == PHOTO
        assert flushes.ticket_counts == [1, 1, 1]


@pytest.mark.parametrize("why", ["lone", "longest", "hard", "not finalized"])
async def test_close_waits_for_the_flush(tmp_path, why):
    async with mounted(tmp_path, options=replace(PATIENT, hard=why == "hard")) as world:
        if why == "lone":
            await world.one.sync()
        elif why == "not finalized":
            world.one.peers.map.features.remove(Feature.LONG_DELEGATED)
        size_bytes = (DELEGATED_STRIPES_MAX + 1) * STRIPE if why == "longest" else PHOTO
        assert world.row(await photo(world, size_bytes)).size_bytes == size_bytes
        await world.check()


async def test_close_waits_if_one_server_has_more_chunks_than_the_stripe_can_lose(tmp_path):
    async with mounted(tmp_path, servers=(3,)) as world:  # the master has a node of its own
        assert world.row(await photo(world)).size_bytes == PHOTO


async def test_two_nodes_of_one_server_do_not_let_a_stripe_outlive_it(tmp_path):
    async with mounted(tmp_path) as world:
        peers, stripe = world.one.peers, types_pb2.Stripe(k=2, m=1, disks=[1, 2, 3])
        closed = ClosedStripes(peers, None, PATIENT)
        assert closed.outlives_server(stripe)
        newer = deepcopy(peers.map)
        newer.version += 1
        newer.nodes[0].server = newer.nodes[1].server = "big"
        peers.learn(newer)
        assert not closed.outlives_server(stripe)


@pytest.mark.parametrize("lost", [(), (1,), (1, 2)], ids=str)
async def test_the_master_flushes_and_checks_the_files_of_a_mount_that_is_gone(tmp_path, flushes, lost):
    async with mounted(tmp_path) as world:
        node, session, repair = world.node, world.one.session, world.node.repair()
        queues = node.master.delegated_queues
        checks = checks_of(world, repair)
        inode = await photo(world)
        await until(lambda: waiting(world) == 2, "the master has the commands")
        lose_chunks(world, flushes, *lost)
        flushes.restarted.add(3)
        async with session.link._linking:  # the mount cannot come back
            session.link.give_up_connection()
            await until(lambda: queues.unflushed.to_flush, "the master wants a flush")
            assert (queues.unflushed.to_flush.disks, waiting(world)) == ({1, 2, 3}, 2)
            await checks.look()
            await until(lambda: not waiting(world), "the master commits")
            (stripe,) = own_stripes(world, inode)
            await checks.look()
            assert chunk_count(world, inode) == (1 if len(lost) == 2 else 3)
            assert (stripe in own_stripes(world, inode)) == (len(lost) != 1)
            assert len(queues.unflushed.places()) == (len(lost) == 2)
        if lost:  # fewer than k+1 chunks were durable
            with pytest.raises(DataLossError):
                await world.one.sync()
        await world.one.sync()
        if len(lost) < 2:
            assert await world.read(inode) == world.files[inode]
        flushes.restarted.clear()
        if not lost:
            await check(world)


async def test_a_new_connection_gets_the_replacement_of_a_stripe(tmp_path, flushes, monkeypatch):
    monkeypatch.setattr(delegated_queue, "DISCONNECTED_WAIT_S", 3600)
    async with mounted(tmp_path) as world:
        await photo(world)
        lose_chunks(world, flushes, 1, 2)
        world.one.session.link.give_up_connection()
        await world.one.sync()
        flushes.restarted.clear()
        await check(world)


@pytest.mark.parametrize("lost", [(), (1,)], ids=str)
async def test_the_next_process_of_a_mount_flushes_and_reads_the_stripes(
    tmp_path, flushes, monkeypatch, lost
):
    monkeypatch.setattr(delegated_queue, "DISCONNECTED_WAIT_S", 3600)
    monkeypatch.setattr(pack_files, "BURST_BYTES", 0)
    monkeypatch.setattr(delegated_queue, "SYNC_WAIT_S", 0)  # no worker checks the stripes here
    memory = Memory()
    async with mounted(tmp_path) as world:
        async with memory.process(world) as (world.one, _):
            world.folder = (await world.one.make_node(ROOT_INODE, b"new", 0o40755, 0, 0)).attributes.inode
            await world.make_many(3, world.folder, 100)
            inode = await photo(world)
            await until(lambda: waiting(world) == 2, "the master has the commands")
        lose_chunks(world, flushes, *lost)
        async with memory.process(world) as (world.one, _):
            with pytest.raises(DataLossError) if lost else nullcontext():
                await world.one.sync()
            assert len(world.node.master.delegated_queues.unflushed.places()) == len(lost)
            assert await world.read(inode) == world.files[inode]


@pytest.mark.parametrize("size_bytes", [STRIPE, STRIPE - 1], ids=["full", "short"])
async def test_a_closed_file_survives_a_power_cut_that_outlasts_the_deadline(
    tmp_path, flushes, monkeypatch, size_bytes
):
    monkeypatch.setattr(delegated_queue, "DISCONNECTED_WAIT_S", 3600)
    async with mounted(tmp_path) as world:
        session, failed = world.one.session, []

        async def no_placement(*_):
            failed.append(True)
            raise UnavailableError("got no placement from the master in time")

        handle = await written(world, size_bytes)
        await world.one.flush(handle)
        await world.one.release(handle)
        (deferral,) = session.delegated._long_files[0].deferrals
        lose_chunks(world, flushes, 1, 2, 3)
        async with session.link._linking:  # no master answers
            session.link.give_up_connection()
            with monkeypatch.context() as outage:
                outage.setattr(world.one.stripe_writer._placements, "_placement", no_placement)
                deferral.hurry()
                await until(lambda: failed, "the deadline has passed")
                assert not deferral.flushes._open  # no writer waits for its memory without a deadline
        await world.one.sync()
        flushes.restarted.clear()
        await check(world)


async def test_a_stripe_is_written_again_while_the_next_content_of_its_file_waits_for_it(tmp_path, flushes):
    async with mounted(tmp_path) as world:
        inode = await photo(world, STRIPE)
        lose_chunks(world, flushes, 1)
        handle = await world.one.open(inode, os.O_WRONLY | os.O_TRUNC)
        assert flushes.ticket_counts == []
        world.files[inode] = world.random.randbytes(20 * STRIPE)
        await world.one.write(handle, 0, world.files[inode])  # its later allocations wait for the commands
        await world.one.fsync(handle)
        await world.one.release(handle)
        flushes.restarted.clear()
        await check(world)


async def test_stripes_do_not_count_as_memory_of_the_master(tmp_path, flushes, monkeypatch):
    monkeypatch.setattr(delegated_queue, "QUEUE_MAX_BYTES", STRIPE)
    async with mounted(tmp_path) as world:
        made = [await photo(world, STRIPE + 1000) for _ in range(3)]
        await world.one.statfs(ROOT_INODE)  # the master has read the commands
        assert [world.row(inode).size_bytes for inode in made[:1]] == [0]
        await world.one.sync()
        assert world.packs == (1, 3)


async def test_fsync_hears_of_a_stripe_that_a_full_queue_did_not_wait_for(tmp_path, flushes, monkeypatch):
    monkeypatch.setattr(delegated_queue, "QUEUE_MAX", 0)
    async with mounted(tmp_path) as world:
        handle = await written(world, STRIPE)
        await world.one.flush(handle)
        lose_chunks(world, flushes, 1, 2)
        world.node.nursery.start_soon(checks_of(world).run)
        await world.one.write(handle, STRIPE, b"more")
        with pytest.raises(DataLossError):
            await world.one.fsync(handle)
        await world.one.release(handle)
        with pytest.raises(DataLossError):
            await world.one.sync()


async def left_by_a_dead_mount(world):
    """A file that the master has committed without a flush, as after a kill of the mount on slow disks."""
    inode = await photo(world, STRIPE)
    await until(lambda: waiting(world) == 1, "the master has the command")
    world.node.master.delegated_queues.finish(world.one.session.session_id)
    await world.one.session.confirm_delegated()
    return inode


def checks_of(world, repair=None, master=None):
    node, repair = world.node, repair or world.node.repair()
    repair.mover.begin()
    return StripeChecks(node.machine, node.links, repair, (master or node.master).delegated_queues.unflushed)


def chunk_count(world, inode):
    (stripe,) = own_stripes(world, inode)
    keys = [ChunkKey(stripe.file or inode, stripe.stripe_id, index) for index in range(len(stripe.disks))]
    return sum(map(os.path.exists, map(world.node.store.chunk_path, stripe.disks, keys)))


def lose_chunk(world, inode, index):
    world.chunk_path(inode, index).unlink()
    world.node.store.forget_all()


@pytest.mark.parametrize("how", ["fsync", "write and fsync", "O_SYNC", "O_APPEND", "copy", "old mount"])
async def test_the_fsync_of_another_mount_waits_until_a_spare_chunk_is_durable(tmp_path, how):
    async with mounted(tmp_path) as world:
        inode, other = await left_by_a_dead_mount(world), world.other
        content, flags = world.files[inode], os.O_RDWR | os.O_SYNC * how.startswith("O_")
        lose_chunk(world, inode, 0)
        handle = await other.open(inode, flags | os.O_APPEND * (how == "O_APPEND"))
        if how == "copy":
            source, (_, handle) = handle, await other.create(ROOT_INODE, b"copy", 0o644, 0, 0, os.O_RDWR)
            assert await other.copy_range(source, 0, handle, 0, STRIPE) == STRIPE
            await other.release(source)
        waiters = world.node.master.delegated_queues.unflushed.changed.statistics

        async def check_when_awaited():
            await until(lambda: waiters().tasks_waiting, "the master holds the reply back")
            await checks_of(world).look()

        world.node.nursery.start_soon(check_when_awaited)
        if how in ("write and fsync", "O_SYNC", "O_APPEND"):
            await other.write(handle, STRIPE, b"more")
            content += b"more"
        if how == "old mount":
            await other.session.query(METADATA_SYNC, metadata_pb2.SyncRequest())
        elif not how.startswith("O_"):
            await other.fsync(handle)
        assert chunk_count(world, handle.inode) == 3
        await other.release(handle)
        assert await world.read(handle.inode) == content


async def test_fsync_does_not_wait_for_the_server_that_died_with_the_mount(tmp_path):
    async with mounted(tmp_path, servers=(1, 1, 1, 1)) as world:
        inode = await left_by_a_dead_mount(world)
        dead = world.stripe(inode).disks[0]
        world.node.disks[dead - 1].fail("its server has lost its power")
        world.node.nursery.start_soon(checks_of(world).run)
        handle = await world.other.open(inode, os.O_RDONLY)
        await world.other.fsync(handle)
        await world.other.release(handle)
        assert (chunk_count(world, inode), dead in world.stripe(inode).disks) == (3, False)


async def test_only_the_fsync_of_a_file_that_has_lost_too_many_chunks_fails(tmp_path):
    async with mounted(tmp_path) as world:
        inode, other = await left_by_a_dead_mount(world), world.other
        lose_chunk(world, inode, 0)
        lose_chunk(world, inode, 1)
        checks = checks_of(world)
        await checks.look()
        lost, sound = [await other.open(each, os.O_RDONLY) for each in (inode, min(world.files))]
        with pytest.raises(DataLossError, match="is lost"):
            await other.fsync(lost)
        await other.fsync(sound)
        await other.sync()
        await other.release(lost)
        await other.release(sound)
        await world.remove(inode)
        await checks.look()
        assert not world.node.master.delegated_queues.unflushed.places()


async def test_each_next_master_knows_the_stripes_until_they_are_whole(tmp_path):
    async with mounted(tmp_path, servers=(1, 1, 1, 1), m=2) as world:
        node, inode = world.node, await left_by_a_dead_mount(world)
        lose_chunk(world, inode, 1)
        for _ in range(2):
            node.machine.keeper.rebuild_state("another node takes over")
            master, repair = (
                MasterService(node.machine, node.nodes, lease_s=6, random=Random(1)),
                node.repair(),
            )
            checks = checks_of(world, repair, master)
            await checks.look()
            assert repair.damaged == {world.stripe(inode).stripe_id: {1}}
        node.nursery.start_soon(repair.run)
        await until(lambda: repair.progress.rebuilt, "the stripe is repaired")
        await checks.look()
        assert (chunk_count(world, inode), master.delegated_queues.unflushed.places()) == (4, [])


async def test_the_tail_of_a_file_that_got_its_size_first_stays_out_of_the_metadata(tmp_path):
    async with mounted(tmp_path) as world:
        inline_bytes = world.node.machine.counts().inline_bytes
        _, handle = await world.one.create(world.folder, b"sized", 0o644, 0, 0, os.O_RDWR)
        world.files[handle.inode] = world.random.randbytes(PHOTO)
        await world.one.setattr(handle.inode, size_bytes=PHOTO)
        await world.one.write(handle, 0, world.files[handle.inode])
        await world.one.flush(handle)
        await world.one.release(handle)
        await world.one.sync()
        assert world.node.machine.counts().inline_bytes == inline_bytes
        await world.check()


async def test_a_process_that_writes_only_photos_frees_the_stripes_of_the_last_one(tmp_path, monkeypatch):
    monkeypatch.setattr(pack_files, "BURST_BYTES", 0)
    memory = Memory()
    async with mounted(tmp_path) as world:
        async with memory.process(world) as (world.one, _):
            session = world.one.session.session_id
            world.folder = (await world.one.make_node(ROOT_INODE, b"new", 0o40755, 0, 0)).attributes.inode
            await world.make_many(3, world.folder, 100)
            await photo(world, 2 * STRIPE)
            await until(lambda: waiting(world), "the master has the commands")
        async with memory.process(world) as (world.one, _):
            left = world.node.machine.read(lambda state: state.allocations.of_session(session))
            await world.make_many(4, world.folder, 100)
            await photo(world, STRIPE)
            await world.one.sync()
            assert len(left) == 3
            assert set(left).isdisjoint(
                world.node.machine.read(lambda state: state.allocations.of_session(session))
            )
            await world.check()


async def test_a_disk_that_hangs_delays_the_next_process_once(tmp_path, monkeypatch):
    asked = []

    async def hanging(_peer, disk, *_, **__):
        asked.append(disk)
        if disk == 1:
            raise DeadlineError("no answer")

    monkeypatch.setattr(closed_files, "flush_chunks", hanging)
    async with mounted(tmp_path) as world:
        inode = await photo(world, 3 * STRIPE)
        left = replace(world.one.session.delegated._long_files[0], deferrals=(), failed={})
        await world.one.session.delegated.stripes.flush([left])
        assert (asked.count(1), asked.count(2), len(left.failed), left.inode) == (1, 3, 3, inode)
