"""Syncs that wait together, on three simulated servers: what they share, and what they do not."""

from collections import Counter
from contextlib import contextmanager
from random import Random

import pytest
import trio

from tests.sim.test_hard_mounts import dirty, read, simulate
from wormfs.client.master.kept_entries import KeptEntries
from wormfs.client.master.shared_syncs import AT_ONCE
from wormfs.core.limits import ROOT_INODE
from wormfs.metadata.log.etcd import CROWD
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.checks import digest
from wormfs.rpc.stream_server import ServerConnection
from wormfs.rpc.v1.event_pb2 import LogEntry
from wormfs.sim.etcd import NAME as ETCD
from wormfs.sim.seams import replaced

WRITERS, ROUNDS = 16, 5


def master_of(site):
    return next(node for node in site.nodes if node.epoch)


def log_of(site):
    return master_of(site).replica.keeper.source


def written_since(site, sequence):
    """The inode of each commit in the log."""
    events = [
        each for record in log_of(site).read(sequence) for each in LogEntry.FromString(record.payload).events
    ]
    return [each.file_written.inode for each in events if each.HasField("file_written")]


def block(writer, turn):
    return bytes([1 + writer, turn]) * 256


async def open_files(site, mounts):
    """One for each writer, past its first commit."""
    files = []
    for writer in range(WRITERS):
        with site.on(fs := mounts[writer % len(mounts)]):
            files.append((fs, await dirty(fs, b"%d" % writer, block(writer, 0))))
            await fs.fsync(files[-1][1])
    return files


def start_writers(site, nursery, files, synced, rounds=ROUNDS):
    async def append(writer, fs, handle):
        for turn in range(1, 1 + rounds):
            await fs.write(handle, turn * len(block(0, 0)), block(writer, turn))
            await fs.fsync(handle)
            synced[writer] += 1

    for writer, (fs, handle) in enumerate(files):
        with site.on(fs):
            nursery.start_soon(append, writer, fs, handle)


async def check_contents(site, rounds=ROUNDS):
    found = await site.contents(*[b"%d" % writer for writer in range(WRITERS)])
    assert found == [b"".join(block(each, turn) for turn in range(1 + rounds)) for each in range(WRITERS)]


@contextmanager
def counted():
    """Handlers that wait in a task, and log entries that mounts must keep."""
    counts, hand_over, keep = Counter(), ServerConnection._hand_over, KeptEntries.keep

    def waits(*arguments):
        counts["tasks"] += 1
        hand_over(*arguments)

    def keeps(kept, settled, first, entries):
        counts["kept"] += len(entries)
        return keep(kept, settled, first, entries)

    with replaced(ServerConnection, "_hand_over", waits), replaced(KeptEntries, "keep", keeps):
        yield counts


@pytest.mark.parametrize(("mount_count", "seed"), [(1, 1), (4, 1), (4, 2), (4, 3)])
def test_writers_share_transactions_and_need_no_tasks_and_no_kept_entries(mount_count, seed):
    async def story(site, fs):
        files = await open_files(site, [fs, *[await site.mount() for _ in range(mount_count - 1)]])
        log = log_of(site)
        transactions, entries = log.batch_count, log.last_sequence
        with counted() as counts:
            async with trio.open_nursery() as nursery:
                start_writers(site, nursery, files, Counter())
        assert len(written_since(site, entries)) == WRITERS * ROUNDS
        assert (log.last_sequence - entries) * (CROWD if mount_count == 1 else 1) <= WRITERS * ROUNDS
        assert (log.batch_count - transactions) * CROWD <= WRITERS * ROUNDS
        assert counts["tasks"] < WRITERS  # of the nodes' own requests
        assert counts["kept"] == 0
        await check_contents(site)
        await trio.sleep(3)
        states = [node.replica.keeper.state for node in site.nodes]
        assert len({(each.head.applied, digest(each)) for each in states}) == 1

    simulate(story, seed)


@pytest.mark.parametrize("fault", ["kill", "power", "deposed", "connection"])
@pytest.mark.parametrize("etcd_has_them", [False, True])
def test_waiting_syncs_are_done_once_after_a_fault(fault, etcd_has_them):
    async def story(site, fs):
        files, synced = await open_files(site, [fs, await site.mount()]), Counter()
        master, log = master_of(site), log_of(site)
        before = log.last_sequence
        link = (ETCD, master.name) if etcd_has_them else (master.name, ETCD)
        site.network.cut(*link)
        async with trio.open_nursery() as nursery:
            start_writers(site, nursery, files, synced, rounds=1)
            await trio.sleep(0.5)
            requests = 2 * (AT_ONCE + 1)
            assert (len(written_since(site, before)), len(log.waiters), synced) == (
                WRITERS,
                requests,
                Counter(),
            )
            if fault == "connection":
                fs.session.link.give_up_connection()
                await trio.sleep(0.1)
                assert len(log.waiters) == requests // 2
            elif fault == "deposed":
                await trio.sleep(10)
                assert len(log.waiters) == 0
            else:
                master.crash(power=fault == "power")
                await master.start()
            site.network.mend(*link)
        assert sorted(written_since(site, before)) == sorted(handle.inode for _, handle in files)
        site.crash()
        await site.start()
        await check_contents(site, rounds=1)

    simulate(story)


@pytest.mark.parametrize("seed", range(1, 4))
def test_faults_at_random_times_lose_and_repeat_no_sync(seed):
    async def story(site, fs):
        files, synced, random = await open_files(site, [fs, await site.mount()]), Counter(), Random(seed)
        async with trio.open_nursery() as nursery:
            start_writers(site, nursery, files, synced, rounds=12)
            for count in sorted(random.sample(range(10 * WRITERS), 3)):
                while synced.total() < count or not any(node.epoch for node in site.nodes):  # noqa: ASYNC110
                    await trio.sleep(random.uniform(0, 0.002))
                if random.random() < 0.3:
                    fs.session.link.give_up_connection()
                else:
                    (master := master_of(site)).crash(power=random.random() < 0.5)
                    await master.start()
        written = written_since(site, 0)
        assert [written.count(handle.inode) for _, handle in files] == [13] * WRITERS
        await check_contents(site, rounds=12)

    simulate(story, seed)


def test_syncs_that_the_master_leaves_out_come_again_without_waiting_for_the_log():
    async def story(site, fs):
        files, link = await open_files(site, [fs]), (master_of(site).name, ETCD)
        before = log_of(site).last_sequence
        site.network.cut(*link)
        with replaced(Machine, "execute_commits", lambda *_: {}):
            async with trio.open_nursery() as nursery:
                start_writers(site, nursery, files, Counter(), rounds=1)
                await trio.sleep(0.5)
                assert len(written_since(site, before)) == WRITERS
                site.network.mend(*link)
        await check_contents(site, rounds=1)

    simulate(story)


@pytest.mark.parametrize("place", [0, 1], ids=["the sender's", "another one"])
@pytest.mark.parametrize("after_s", [0.005, 0.2], ids=["before the request", "after it"])
def test_an_interrupted_sync_is_not_done_later_and_the_others_are_done_once(place, after_s):
    async def story(site, fs):
        files = await open_files(site, [fs])
        before, (_, interrupted) = log_of(site).last_sequence, files.pop(AT_ONCE + place)

        async def sync(handle, limit_s):
            with trio.move_on_after(limit_s):
                await fs.fsync(handle)

        async with trio.open_nursery() as nursery, log_of(site).settled():  # the master decides nothing
            for number, (_, handle) in enumerate(files):
                if number == AT_ONCE + place:
                    await fs.write(interrupted, 0, b"old")
                    nursery.start_soon(sync, interrupted, after_s)
                    await trio.sleep(0.0001)
                await fs.write(handle, 0, b"new")
                nursery.start_soon(sync, handle, 60)
                await trio.sleep(0.0001)
            await trio.sleep(0.4)
        assert sorted(written_since(site, before)) == sorted(handle.inode for _, handle in files)
        await fs.write(interrupted, 0, b"new")
        await fs.fsync(interrupted)
        found = await site.contents(*[b"%d" % writer for writer in range(WRITERS)])
        assert found == [b"new" + block(writer, 0)[3:] for writer in range(WRITERS)]

    simulate(story)


def test_a_sync_of_a_directory_waits_for_the_commit_of_its_names():
    async def story(site, fs):
        link, done = (master_of(site).name, ETCD), trio.Event()
        await fs.fsync(handle := await dirty(fs, b"old", b"bytes"))

        async def sync():
            await fs.fsync_directory(ROOT_INODE)
            done.set()

        site.network.cut(*link)
        await fs.rename(ROOT_INODE, b"old", ROOT_INODE, b"new", 0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sync)
            await trio.sleep(0.5)
            assert not done.is_set()
            site.network.mend(*link)
        assert log_of(site).durable_sequence == log_of(site).last_sequence
        await fs.release(handle)
        assert await read(fs, b"new") == b"bytes"

    simulate(story)


def test_a_sync_that_waits_for_a_recall_holds_up_no_other():
    async def story(site, fs):
        files, synced, reader = await open_files(site, [fs]), Counter(), await site.mount()
        await fs.write(files[0][1], 0, block(0, 0))
        await fs.fsync(files[0][1])
        with site.on(reader):
            await reader.lookup(ROOT_INODE, b"0")
        async with trio.open_nursery() as nursery, site.cut_off(reader):
            start_writers(site, nursery, files, synced)
            await trio.sleep(1)
            assert [synced[writer] for writer in range(WRITERS)] == [0] + [ROUNDS] * (WRITERS - 1)
        await check_contents(site)

    simulate(story)
