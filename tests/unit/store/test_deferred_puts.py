"""Deferred puts and their tickets, and the order in which a disk's writes get their rounds."""

import errno
import os
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from tests.support.clusters.live_files import chunks_under
from tests.support.waiting import until
from tests.unit.store.samples import CLUSTER, content_of, get, header_of, open_disk, put, put_as
from wormfs.core.content.packs import PACK_INDEX
from wormfs.core.errors import DiskError, ExistsError, NoSpaceError, StaleError, UnavailableError
from wormfs.core.types import ChunkKey
from wormfs.sim.disk import SimDisk, faked_disks
from wormfs.store import chunk_writer, put_queue, unflushed, write_lane
from wormfs.store.chunk_store import ChunkStore, StoreOptions
from wormfs.store.turns import PATIENCE_S, Rank, Turns
from wormfs.system import linux

KEY, LONG = ChunkKey(12, 34, 5), 256 << 10
QUIET = StoreOptions(health_interval_s=3600)


class Syncs:
    """Records the store's calls, with the stripe id or the folder that each is for."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.calls: list[tuple[str, int]] = []
        self.error = 0
        self.began, self.allowed = threading.Event(), threading.Event()
        self.allowed.set()
        monkeypatch.setattr(os, "fdatasync", self._sync)
        monkeypatch.setattr(chunk_writer, "fsync_folder", lambda _: self.calls.append(("folder", 0)))
        monkeypatch.setattr(linux, "write_out", lambda file, wait: wait or self._note("data", file))

    def _note(self, what: str, descriptor: int) -> None:
        with open(f"/proc/self/fd/{descriptor}", "rb") as file:
            self.calls.append((what, int.from_bytes(file.read(73)[65:])))

    def _sync(self, descriptor: int) -> None:
        self.began.set()
        self.allowed.wait(30)
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        self._note("chunk", descriptor)

    def of(self, what: str) -> list[int]:
        return [stripe for kind, stripe in self.calls if kind == what]

    async def hold(self, store: ChunkStore, nursery: trio.Nursery) -> None:
        """Keep the disk in the round of stripe 0, until `allowed` is set."""
        self.began.clear()
        self.allowed.clear()
        nursery.start_soon(put, store, ChunkKey(KEY.file, 0, 0), 64)
        await until(self.began.is_set, "a round syncs")


@pytest.fixture
def syncs(monkeypatch: pytest.MonkeyPatch) -> Iterator[Syncs]:
    monkeypatch.setattr(unflushed, "AGE_MAX_S", 3600)
    made = Syncs(monkeypatch)
    yield made
    made.allowed.set()


async def defer(store: ChunkStore, stripe: int, length: int = 64, file: int = KEY.file) -> int:
    data = content_of(key := ChunkKey(file, stripe, KEY.index), length)
    return await put_as(store, replace(header_of(key, data), stripe_index=stripe), data, defer=True)


async def test_deferred_puts_can_be_read_and_share_one_flush(store: ChunkStore, syncs: Syncs) -> None:
    await put(store, ChunkKey(KEY.file, 0, 0), 64)
    syncs.calls.clear()
    tickets = [await defer(store, stripe, LONG) for stripe in (34, 35, 36)]
    assert await get(store, KEY) == content_of(KEY, LONG)
    assert syncs.calls == []
    async with trio.open_nursery() as nursery:
        for ticket in tickets[:2]:
            nursery.start_soon(store.flush, 1, [ticket])
    data, chunks = ([(what, stripe) for stripe in (34, 35, 36)] for what in ("data", "chunk"))
    assert syncs.calls == [*data, ("folder", 0), *chunks]
    syncs.calls.clear()
    await defer(store, 37)
    await store.flush(1, tickets)
    assert syncs.calls == []
    await store.flush(1)
    assert syncs.of("chunk") == [37]


async def test_a_deferred_put_does_not_wait_for_a_round(store: ChunkStore, syncs: Syncs) -> None:
    async with trio.open_nursery() as nursery:
        await syncs.hold(store, nursery)
        with trio.fail_after(20):
            assert await defer(store, 1)
        syncs.allowed.set()


async def test_the_node_flushes_by_itself(store: ChunkStore, monkeypatch: pytest.MonkeyPatch) -> None:
    syncs = Syncs(monkeypatch)
    await defer(store, 7)
    await until(lambda: syncs.of("chunk") == [7], "the chunk is synced")


async def test_unflushed_chunks_are_bounded(
    folder: Path, syncs: Syncs, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unflushed, "CHUNKS_MAX", 4)
    store = ChunkStore([open_disk(folder)], cluster_id=CLUSTER, options=QUIET)
    await nursery.start(store.run)
    for stripe in range(1, 21):
        await defer(store, stripe)
        assert len(syncs.of("chunk")) >= stripe - 4
    store.close()


async def test_a_stop_flushes_and_the_next_process_knows_no_ticket(folder: Path, syncs: Syncs) -> None:
    tickets: list[int] = []
    for stripe in (1, 2):
        store = ChunkStore([open_disk(folder)], cluster_id=CLUSTER, options=QUIET)
        async with trio.open_nursery() as nursery:
            await nursery.start(store.run)
            tickets.append(await defer(store, stripe))
            with pytest.raises(StaleError):
                await store.flush(1, [tickets[0] + 1] if stripe == 1 else tickets)
            nursery.cancel_scope.cancel()
        store.close()
    assert syncs.of("chunk") == [1, 2]


async def test_tickets_from_before_the_disk_was_offline_are_stale(
    store: ChunkStore, folder: Path, syncs: Syncs
) -> None:
    ticket = await defer(store, 1)
    os.rename(folder, away := folder.with_name("away"))
    await store.check_disks()
    with pytest.raises(StaleError, match="offline"):
        await store.flush(1, [ticket])
    os.rename(away, folder)
    await store.check_disks()
    with pytest.raises(StaleError):
        await store.flush(1, [ticket])
    await store.flush(1, [await defer(store, 2)])


async def test_the_event_loop_closes_no_chunk_of_an_offline_disk(
    store: ChunkStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a disk that hangs, close may hang, too."""
    closers: list[threading.Thread] = []
    close = chunk_writer.Put.close

    def noted(put: chunk_writer.Put) -> None:
        if put.descriptor >= 0:
            closers.append(threading.current_thread())
        close(put)

    monkeypatch.setattr(unflushed, "AGE_MAX_S", 0.2)
    monkeypatch.setattr(chunk_writer.Put, "close", noted)
    await defer(store, 1)
    store._lane(1).disk.fail("it hangs", may_return=True)
    await until(lambda: bool(closers), "the chunk is closed")
    assert threading.current_thread() not in closers


@pytest.mark.parametrize("is_own", [True, False], ids=["its flush", "another put"])
async def test_tickets_from_before_a_failed_sync_are_stale(
    store: ChunkStore, syncs: Syncs, is_own: bool
) -> None:
    """A second fsync would report no error, although the kernel has dropped the pages."""
    ticket = await defer(store, 1)
    syncs.error = errno.ENOSPC
    with pytest.raises(StaleError if is_own else NoSpaceError):
        await (store.flush(1, [ticket]) if is_own else put(store, KEY, 64))
    syncs.error = 0
    later = await defer(store, 2)
    with pytest.raises(StaleError):
        await store.flush(1, [later, ticket])
    await store.flush(1, [later])


async def test_a_chunk_is_synced_before_it_replaces_another(store: ChunkStore, syncs: Syncs) -> None:
    old = await put(store, KEY, 128)
    syncs.error = errno.ENOSPC
    with pytest.raises(NoSpaceError):
        await defer(store, KEY.stripe_id, 64)
    assert await get(store, KEY) == old


@pytest.mark.parametrize("kept", [0, 100, 4096, 4200])
async def test_a_torn_chunk_can_be_put_again_and_deleted(store: ChunkStore, folder: Path, kept: int) -> None:
    data, path = await put(store, KEY, 8192), store.chunk_path(1, KEY)
    torn = path.read_bytes()[:kept].ljust(4096 + 8192 if kept else 0, b"\0")
    path.write_bytes(torn)
    with pytest.raises(ExistsError):  # it may as well be a damaged chunk of a sealed file
        await put_as(store, header_of(KEY, data[::-1]), data[::-1], replace=False)
    await put_as(store, header_of(KEY, data), data, replace=kept < 4096, defer=True)
    assert await get(store, KEY) == data
    path.write_bytes(torn)
    assert await store.delete(1, [KEY]) == []
    assert chunks_under(folder) == []


async def test_a_simulated_power_cut_harms_only_unflushed_chunks(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unflushed, "AGE_MAX_S", 3600)
    disk = SimDisk(tmp_path / "disk", Random(1))
    with faked_disks([disk]):
        store = ChunkStore([open_disk(disk.folder)], cluster_id=CLUSTER, options=QUIET)
        await nursery.start(store.run)
        await store.flush(1, [await defer(store, stripe) for stripe in range(10)])
        await put(store, KEY, 64)
        durable = {path.relative_to(disk.folder): path.read_bytes() for path in chunks_under(disk.folder)}
        for stripe in range(10, 30):
            await defer(store, stripe)
        fates = disk.lose_power(image := disk.image()).split()
        await store.flush(1)
    assert {"chunk-gone", "chunk-cut", "chunk-torn", "chunk-kept"} <= set(fates)
    assert {path: (image / path).read_bytes() for path in durable} == durable
    store.close()


async def test_files_that_arrive_together_are_written_one_after_the_other(
    store: ChunkStore, syncs: Syncs
) -> None:
    tickets = {stripe: await defer(store, stripe, LONG, stripe // 10) for stripe in (12, 21, 31, 11, 22, 32)}
    await store.flush(1, [tickets[12], tickets[21]])
    assert syncs.of("data") == [11, 12, 21, 22, 31, 32]


async def test_small_puts_go_first_and_background_work_last(
    folder: Path, syncs: Syncs, nursery: trio.Nursery, mock_clock: trio.testing.MockClock
) -> None:
    async def write(stripe: int, length: int, upkeep: bool) -> None:
        data = content_of(key := ChunkKey(1, stripe, 0), length)
        await put_as(store, header_of(key, data), data, upkeep=upkeep)

    store = ChunkStore([open_disk(folder)], cluster_id=CLUSTER, options=QUIET)
    await nursery.start(store.run)
    syncs.allowed.clear()
    async with trio.open_nursery() as writers:
        writers.start_soon(write, 0, 64, False)
        await trio.to_thread.run_sync(syncs.began.wait)
        for each in ((3, 64, True), (2, LONG, False), (1, 64, False)):
            writers.start_soon(write, *each)
            await trio.testing.wait_all_tasks_blocked()
        syncs.allowed.set()
    order = [call for call in syncs.calls if call[0] != "folder"]
    assert order == [(what, stripe) for stripe in range(4) for what in ("data", "chunk")]
    store.close()


@pytest.mark.parametrize("length", [64, 1 << 20], ids=["short chunks", "packs"])
async def test_a_round_for_streams_is_not_filled_by_small_puts(
    store: ChunkStore, syncs: Syncs, monkeypatch: pytest.MonkeyPatch, length: int
) -> None:
    async def write(stripe: int, length: int, index: int) -> None:
        data = content_of(key := ChunkKey(1, stripe, 0), length)
        await put_as(store, replace(header_of(key, data), stripe_index=index), data)

    store.served_disks()[0].spins = True
    monkeypatch.setitem(PATIENCE_S, Rank.STREAM, 0)
    monkeypatch.setattr(put_queue, "_BATCH_CHUNKS_MAX", 8)
    monkeypatch.setattr(write_lane, "_SHARED_ROUND_BYTES", 4 << 20)
    monkeypatch.setattr(write_lane, "_ROUND_MAX_BYTES", 4 << 20)
    async with trio.open_nursery() as nursery:
        await syncs.hold(store, nursery)
        nursery.start_soon(write, 99, LONG, 0)
        for stripe in range(1, 17):
            nursery.start_soon(write, stripe, length, PACK_INDEX)
        await trio.testing.wait_all_tasks_blocked()
        syncs.allowed.set()
    assert 1 < syncs.of("chunk").index(99) <= (8 if length == 64 else 4)


@pytest.mark.parametrize(("pack_bytes", "flushed"), [(LONG, [1, 2]), (4096, [2])])
async def test_a_long_pack_shares_its_flush_with_streams(spinning, syncs, pack_bytes, flushed):
    await defer(spinning, 1, LONG)
    data = content_of(key := ChunkKey(KEY.file + 1, 2, KEY.index), pack_bytes)
    await put_as(spinning, replace(header_of(key, data), stripe_index=PACK_INDEX), data)
    assert syncs.of("chunk") == flushed


async def test_records_of_the_catalog_share_the_flush_of_a_stream(spinning, syncs, monkeypatch):
    monkeypatch.setattr(write_lane, "AGE_MAX_S", 3600)
    ticket = await defer(spinning, 1, LONG)
    data = content_of(key := ChunkKey(KEY.file + 1, 2, KEY.index), 4096)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: put_as(spinning, header_of(key, data), data, catalog=True))
        await trio.testing.wait_all_tasks_blocked()
        await spinning.flush(1, [ticket])
    assert [call for call in syncs.calls if call[0] != "folder"] == [
        (what, stripe) for what in ("data", "chunk") for stripe in (1, 2)
    ]


async def test_records_of_the_catalog_wait_for_the_next_file_of_a_stream(spinning, syncs, monkeypatch):
    monkeypatch.setattr(write_lane, "AGE_MAX_S", 3600)
    monkeypatch.setattr(write_lane, "_NEXT_FILE_S", 3600)
    await spinning.flush(1, [await defer(spinning, 1, LONG)])
    data = content_of(key := ChunkKey(KEY.file + 1, 2, KEY.index), 4096)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: put_as(spinning, header_of(key, data), data, catalog=True))
        await trio.testing.wait_all_tasks_blocked()
        await spinning.flush(1, [await defer(spinning, 3, LONG)])
    assert syncs.of("chunk") == [1, 3, 2]


async def test_records_of_the_catalog_are_written_if_no_file_follows(spinning, syncs):
    await spinning.flush(1, [await defer(spinning, 1, LONG)])
    data = content_of(key := ChunkKey(KEY.file + 1, 2, KEY.index), 4096)
    await put_as(spinning, header_of(key, data), data, catalog=True)
    assert syncs.of("chunk") == [1, 2]


def test_no_rank_starves() -> None:
    turns, chosen = Turns(), []
    for step in range(1000):
        chosen.append(turns.choose(dict.fromkeys(Rank, 0.0), step / 100))
        turns.ended(chosen[-1], (step + 1) / 100)
    assert chosen.count(Rank.SMALL) > 4 * chosen.count(Rank.STREAM) > 12 * chosen.count(Rank.BACKGROUND) > 400


async def test_a_delete_shares_the_next_flush(
    folder: Path, syncs: Syncs, nursery: trio.Nursery, mock_clock: trio.testing.MockClock
) -> None:
    store = ChunkStore([open_disk(folder)], cluster_id=CLUSTER, options=QUIET)
    await nursery.start(store.run)
    await put(store, KEY, 64)
    ticket = await defer(store, 35, LONG)
    syncs.calls.clear()
    async with trio.open_nursery() as deleting:
        deleting.start_soon(store.delete, 1, [KEY])
        await trio.testing.wait_all_tasks_blocked()
        while store.chunk_path(1, KEY).exists():
            await trio.lowlevel.checkpoint()
        assert syncs.calls == []
        await store.flush(1, [ticket])
    assert syncs.calls[:3] == [("data", 35), ("folder", 0), ("chunk", 35)]
    store.close()


@pytest.fixture
def held_stream(monkeypatch):
    """The sync of a long chunk waits for `allowed`."""
    held, sync = SimpleNamespace(began=threading.Event(), allowed=threading.Event()), os.fdatasync

    def wait(descriptor):
        if os.fstat(descriptor).st_size > LONG:
            held.began.set()
            held.allowed.wait(30)
        sync(descriptor)

    monkeypatch.setattr(os, "fdatasync", wait)
    yield held
    held.allowed.set()


async def test_on_a_fast_disk_small_requests_pass_the_round_of_a_stream(store, held_stream):
    store.served_disks()[0].spins = False
    early = await defer(store, 3)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.flush, 1, [await defer(store, 1, LONG)])
        await until(held_stream.began.is_set, "the stream's round syncs")
        with trio.fail_after(20):
            await put(store, KEY, 64)
            await store.flush(1, [early, await defer(store, 2)])
        assert len(nursery.child_tasks) == 1
        held_stream.allowed.set()


async def test_a_failed_sync_of_a_folder_fails_the_round_beside_it(store, held_stream, monkeypatch):
    def refuse(_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))  # this leaves the disk online

    async def put_long():
        with pytest.raises(UnavailableError, match="a sync has failed beside"):
            await put(store, ChunkKey(KEY.file, 1, 0), LONG)

    store.served_disks()[0].spins = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(put_long)
        await until(held_stream.began.is_set, "the stream's round syncs")
        monkeypatch.setattr(chunk_writer, "fsync_folder", refuse)
        with pytest.raises(NoSpaceError):
            await put(store, KEY, 64)
        held_stream.allowed.set()


async def test_a_disk_that_fails_during_a_round_ends_each_flush_once(store, held_stream):
    async def flush(ticket):
        with pytest.raises(StaleError):
            await store.flush(1, [ticket])

    (disk := store.served_disks()[0]).spins = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(flush, await defer(store, 1, LONG))
        await until(held_stream.began.is_set, "the stream's round syncs")
        nursery.start_soon(flush, await defer(store, 2, LONG))
        await trio.testing.wait_all_tasks_blocked()
        disk.fail("a test")
        with pytest.raises(DiskError):
            await put(store, KEY, 64)
        held_stream.allowed.set()


async def test_a_round_that_raises_ends_the_store_after_a_last_flush(tmp_path, syncs, monkeypatch):
    rounds, write = [], chunk_writer.ChunkWriter.write_round

    def fail_once(*arguments):
        rounds.append(arguments)
        assert len(rounds) < 9
        if len(rounds) == 1:
            raise MemoryError
        write(*arguments)

    async def flush():
        async with trio.open_nursery() as nursery:
            await nursery.start(store.run)
            await store.flush(1, [await defer(store, 1, LONG)])

    monkeypatch.setattr(chunk_writer.ChunkWriter, "write_round", fail_once)
    store = ChunkStore([open_disk(tmp_path / "d")], cluster_id=CLUSTER, options=QUIET)
    with pytest.RaisesGroup(MemoryError, flatten_subgroups=True):
        await flush()
    store.close()
    assert syncs.of("chunk") == [1]
