"""The drain of inline data on real disks: what leaves, what stays, and that no writer notices."""

import os
from collections.abc import Awaitable, Callable
from itertools import product
from math import inf
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.support.run.sampling import rounds
from tests.support.waiting import until
from tests.unit.client.test_mount_packs import mounted, photos
from tests.unit.node.space_world import OPTIONS, STRIPE_BYTES, World, set_online, space_world
from wormfs.client.content.shared_packs import PackBuilder
from wormfs.client.filesystem import open_filesystem
from wormfs.core.content.packs import PACK_INDEX
from wormfs.core.errors import NoSpaceError
from wormfs.core.events import FileWritten, NewFormatUsed
from wormfs.core.layout import compaction
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.patches import overlay_index
from wormfs.core.model.records import InlineRange
from wormfs.core.model.snapshot_inodes import Shown, slot_of
from wormfs.core.namespace.snapshots import decide_purge
from wormfs.core.placement.policies import decide_set_policy
from wormfs.core.state import Decision
from wormfs.core.types import Policy
from wormfs.master import inline_buffer
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.metadata.log.etcd import ENTRY_MAX_BYTES
from wormfs.metadata.state.convert import fill_event
from wormfs.rpc.v1 import event_pb2
from wormfs.workers import space_work
from wormfs.workers.compactor import candidates, moves, planner

pytestmark = pytest.mark.timeout(120)
PAGE_BYTES = FILE_MAP_PAGE_DEFAULT * STRIPE_BYTES


@pytest.fixture(autouse=True)
def _inline_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """Mounts see no bursts, however fast the machine is, and the drain writes any pack."""
    monkeypatch.setattr("wormfs.client.master.pack_files.BURST_BYTES", inf)
    monkeypatch.setattr(compaction, "INLINE_WEIGHT", 1000)
    monkeypatch.setattr(space_work, "REST", 0.0)


def inline_bytes(world: World) -> int:
    return world.node.machine.counts().inline_bytes


def before_commit(monkeypatch: pytest.MonkeyPatch, action: Callable[[], Awaitable[None]]) -> None:
    """Do something once, when the next pack is written and not used yet."""
    write = PackBuilder.write

    async def then(*args: Any) -> Any:
        monkeypatch.setattr(PackBuilder, "write", write)
        written = await write(*args)
        await action()
        return written

    monkeypatch.setattr(PackBuilder, "write", then)


@pytest.mark.parametrize("encrypted", [False, True])
async def test_small_files_and_writes_over_long_ones_share_a_pack(tmp_path: Path, encrypted: bool) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=encrypted)
        world.compactor.watch()
        small = await world.make_many(10, folder, size_bytes=9000)
        await world.make(b"tiny", folder)
        long = await world.make(world.random.randbytes(2 * STRIPE_BYTES), folder)
        sparse = await world.make(b"x" * 700, folder)
        await world.write(long, 5, b"a" * 600)
        await world.write(long, STRIPE_BYTES + 5, b"b" * 5000)
        await world.write(sparse, 20_000, b"y" * 700)
        await world.closed()
        rows, recalls = list(map(world.row, world.files)), world.node.master.recalls.sent_count

        await world.drain(3600)
        assert world.packs == (0, 0)
        await world.drain()

        assert (inline_bytes(world), world.packs) == (4, (1, len(small) + 2))
        assert bool(world.stripe(small[0]).encryption) is encrypted
        assert list(map(world.row, world.files)) == rows
        assert (world.node.master.recalls.sent_count, world.node.master.inline.waiting_bytes) == (recalls, 0)
        await world.check()
        await world.remove(*world.files)
        await world.check()
        assert world.node.machine.counts().stripes == 0


async def test_a_file_that_is_written_all_the_time_is_drained_under_its_writer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        world.compactor.watch()
        inode = await world.make(world.random.randbytes(3 * STRIPE_BYTES))
        await world.closed()
        content, handle = bytearray(world.files[inode]), await world.one.open(inode, os.O_RDWR)

        async def write(offset_bytes: int, length_bytes: int = 8192) -> None:
            content[offset_bytes : offset_bytes + length_bytes] = data = world.random.randbytes(length_bytes)
            await world.one.write(handle, offset_bytes, data)
            await world.one.fsync(handle)

        for shift_bytes in (0, 4000):  # into a pack, and then into an overlay over it
            for at in range(6):
                await write(shift_bytes + at * 60_000)
            recalls = world.node.master.recalls.sent_count
            before_commit(monkeypatch, lambda at=shift_bytes: write(at + 60_000))
            await world.drain()
            assert inline_bytes(world) == 8192
            assert (world.node.master.recalls.sent_count, handle.state.leases.can_write) == (recalls, True)
        assert len(world.node.stripes(inode)) == 3 + 2
        await write(STRIPE_BYTES + 100, 100_000)  # the writer stores a stripe from its old map
        assert bytes(await world.one.read(handle, 0, 1 << 20)) == content
        await world.one.release(handle)
        world.files[inode] = bytes(content)
        await world.check()


async def test_a_packed_file_that_changes_is_packed_anew(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        inodes = await world.make_many(3)
        await world.closed()
        await world.drain()
        first = world.stripe_ids()
        await world.write(inodes[0], 100, b"z" * 1000)
        await world.closed()
        await world.drain()
        assert (inline_bytes(world), world.packs) == (0, (2, 3))
        assert world.stripe_ids(inodes[0]).isdisjoint(first)
        await world.check()


@pytest.mark.parametrize(
    ("edited_bytes", "is_shown", "is_repacked"),
    [(3000, False, False), (9000, False, True), (9000, True, False)],
)
async def test_an_edit_must_pay_for_packing_its_file_anew(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, edited_bytes: int, is_shown: bool, is_repacked: bool
) -> None:
    monkeypatch.setattr(compaction, "INLINE_WEIGHT", 2)
    async with space_world(tmp_path) as world:
        inodes, snapshots = (
            [await world.make(world.random.randbytes(60_000)) for _ in range(2)],
            Snapshots(world),
        )
        await world.pack()
        first = world.stripe_ids()
        if is_shown:
            await snapshots.take("s")
        for inode in inodes:
            await world.write(inode, 100, world.random.randbytes(edited_bytes))
        await world.closed()
        await world.drain()
        assert (len(first), inline_bytes(world), world.stripe_ids().isdisjoint(first)) == (1, 0, is_repacked)
        await snapshots.check()


async def test_a_pack_on_a_later_page_counts_in_usage(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        folders = [await world.directory(b"a"), await world.directory(b"b")]
        await world.make(b"a" * 2048, folders[0])
        _, handle = await world.one.create(folders[1], b"long", 0o644, 0, 0, os.O_RDWR)
        await world.one.write(handle, 300 * STRIPE_BYTES, b"b" * 6144)
        await world.one.release(handle)
        await world.closed()
        await world.drain()
        assert world.stripe(handle.inode).index == overlay_index(1)
        a, b = [await world.usage(folder) for folder in folders]
        assert (b.disk_bytes, b.copies_bytes, b.metadata_bytes) == (3 * a.disk_bytes, 0, 0)
        await world.repack()  # too little of it is dead
        assert world.stripe_ids(handle.inode) == world.stripe_ids()


async def test_a_snapshot_follows_the_drain_and_keeps_no_inline_data(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        changed, *_ = await world.make_many(5)
        await world.closed()
        slot = slot_of((await SnapshotKeeper(world.node.machine, world.node.master).take("s")).number)
        shown = {Shown(inode, slot).number: data for inode, data in world.files.items()}
        await world.write(changed, 10, b"after the snapshot")
        await world.closed()
        await world.drain()
        assert inline_bytes(world) == world.node.master.inline.waiting_bytes == 0
        kept = world.node.machine.keeper.state.connection.execute("SELECT DISTINCT inode FROM kept_extents")
        assert kept.fetchall() == [(changed,)]
        await world.check()
        assert {number: await world.read(number) for number in shown} == shown


def kept_bytes(world: World) -> int:
    query = "SELECT total(length_bytes) FROM kept_extents"
    return int(world.node.machine.keeper.state.connection.execute(query).fetchone()[0])


class Snapshots:
    """Takes snapshots, and knows what they must show."""

    def __init__(self, world: World) -> None:
        self.world, self.keeper = world, SnapshotKeeper(world.node.machine, world.node.master)
        self.shown: dict[str, dict[int, bytes]] = {}

    async def take(self, name: str) -> None:
        await self.world.closed()
        slot = slot_of((await self.keeper.take(name)).number)
        self.shown[name] = {Shown(inode, slot).number: data for inode, data in self.world.files.items()}

    async def delete(self, name: str) -> None:
        del self.shown[name]
        await self.keeper.delete(name)
        while self.world.node.machine.change(lambda state: decide_purge(state, 100)).events:
            pass

    async def check(self) -> None:
        await self.world.check()
        async with open_filesystem(self.world.addresses, label="check", options=OPTIONS) as fs:
            for files in self.shown.values():
                assert {number: await self.world.read(number, fs) for number in files} == files


@pytest.mark.parametrize(("encrypted", "is_watched"), [(False, True), (True, True), (False, False)])
async def test_what_only_snapshots_keep_counts_and_is_drained(
    tmp_path: Path, encrypted: bool, is_watched: bool
) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=encrypted)
        snapshots, buffer = Snapshots(world), world.node.master.inline
        if is_watched:  # else a scan must find it, as that of a new master
            await world.drain()
        for name in "abc":
            inodes = [await world.make(world.random.randbytes(4096), folder) for _ in range(4)]
            await snapshots.take(name)
            await world.remove(*inodes)
        assert (inline_bytes(world), kept_bytes(world)) == (0, 12 * 4096)
        assert buffer.waiting_bytes == is_watched * 12 * (4096 + inline_buffer.FILE_WEIGHT_BYTES)

        await world.drain()

        assert (kept_bytes(world), buffer.waiting_bytes, world.packs[0]) == (0, 0, 1)
        await snapshots.check()
        await snapshots.delete("b")
        await world.repack()
        (merged,) = world.node.machine.read(lambda state: state.content.shared_after(0, 100))
        assert (merged.stripe.length_bytes, bool(merged.stripe.encryption)) == (8 * 4096, encrypted)
        await snapshots.check()
        for name in "ac":
            await snapshots.delete(name)
        await world.check()
        assert world.node.machine.counts().stripes == 0


@pytest.mark.parametrize("seed", range(rounds(3, 40)))
async def test_snapshots_that_share_some_inline_data_keep_their_bytes(tmp_path: Path, seed: int) -> None:
    async with space_world(tmp_path) as world:
        random, snapshots = world.random, Snapshots(world)
        random.seed(seed)
        inodes = [await world.make(random.randbytes(size)) for size in (20_000, 2 * STRIPE_BYTES)]
        for step in range(40):
            inode, choice = random.choice(inodes), random.randrange(12)
            if choice < 6:
                await world.write(inode, 8192 * random.randrange(20), random.randbytes(8192))
            elif choice < 9:
                await snapshots.take(f"s{step}")
            elif choice == 9:
                await world.truncate(inode, 8192 * random.randrange(20))
            elif choice == 10 and snapshots.shown:
                await snapshots.delete(random.choice(list(snapshots.shown)))
            else:
                await world.closed()
                await world.drain()
                await world.repack()
                await world.compact()
        await world.remove(*inodes)
        await snapshots.check()
        for _ in range(2):  # a snapshot's second part may have lost the place of the pack to its first
            await world.drain()
        assert kept_bytes(world) < 4096
        while snapshots.shown:
            await snapshots.check()
            await snapshots.delete(random.choice(list(snapshots.shown)))
            await world.repack()
        await world.check()
        assert world.node.machine.counts().stripes == 0


@pytest.mark.parametrize(("file_count", "range_count"), [(1, 18), (9, 2)])
async def test_very_many_inline_ranges_move_in_entries_that_etcd_takes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file_count: int, range_count: int
) -> None:
    async with space_world(tmp_path) as world:
        machine, lengths_bytes = world.node.machine, []
        inodes = [await world.make(b"x") for _ in range(file_count)]
        await world.closed()
        for inode, index in product(inodes, range(range_count)):
            inline = tuple([InlineRange(index * STRIPE_BYTES + 2 * at, b"x") for at in range(1000)])
            event = FileWritten(inode, (), inline, index * STRIPE_BYTES + 2000, 1)
            machine.change(lambda _, event=event: Decision((event,)))
        world.files |= dict.fromkeys(inodes, ((b"x\0" * 1000).ljust(STRIPE_BYTES, b"\0") * range_count))
        world.files = {inode: data[: 2000 - STRIPE_BYTES] for inode, data in world.files.items()}
        decide = moves.decide_move_inline

        def measured(*args: Any, **options: Any) -> Decision:
            decision, message = decide(*args, **options), event_pb2.Event()
            fill_event(message, decision.events[-1])
            lengths_bytes.append(message.ByteSize())
            return decision

        monkeypatch.setattr(moves, "decide_move_inline", measured)
        await world.drain()
        assert inline_bytes(world) == 0
        assert max(lengths_bytes) < ENTRY_MAX_BYTES // 4
        assert await world.read(inodes[-1]) == world.files[inodes[-1]]


class Steps(trio.abc.Instrument):
    """Counts how often the event loop gives a task its turn."""

    count = 0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.count += 1


async def on_pages(world: World, count: int, data: bytes) -> int:
    """A sparse file that has these bytes at the start of so many pages of its map."""
    _, handle = await world.one.create(1, b"long", 0o644, 0, 0, os.O_RDWR)
    for page in range(count):
        await world.one.write(handle, page * PAGE_BYTES, data)
        await world.one.fsync(handle)
    await world.one.release(handle)
    await world.closed()
    return handle.inode


@pytest.mark.parametrize("is_kept", [False, True])
async def test_the_master_serves_others_between_the_pages_of_a_long_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_kept: bool
) -> None:
    async with space_world(tmp_path) as world:
        data, keeper = world.random.randbytes(2048), SnapshotKeeper(world.node.machine, world.node.master)
        inode = await on_pages(world, 4, data)
        shown = Shown(inode, slot_of((await keeper.take("s")).number)).number
        if is_kept:
            await world.one.setattr(inode, size_bytes=0)
        steps, seen, real = Steps(), set(), planner.takes_overlay
        trio.lowlevel.add_instrument(steps)
        monkeypatch.setattr(planner, "takes_overlay", lambda *args: seen.add(steps.count) or real(*args))
        await world.drain()
        assert len(seen) == 4
        assert (inline_bytes(world), kept_bytes(world)) == (0, 0)
        handle = await world.other.open(shown, os.O_RDONLY)
        for page in range(4):
            assert bytes(await world.other.read(handle, page * PAGE_BYTES, 2048)) == data
        await world.other.release(handle)


async def test_bytes_that_come_while_a_long_file_is_planned_are_not_forgotten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        await world.drain()
        inode, rest = await on_pages(world, 2, b"x"), space_work.Shift.rest

        async def write_first(work: space_work.Shift) -> None:
            monkeypatch.setattr(space_work.Shift, "rest", rest)
            event = FileWritten(inode, (), (InlineRange(100, b"y" * 5000),), PAGE_BYTES + 1, 1)
            world.node.machine.change(lambda _: Decision((event,)))
            await rest(work)

        monkeypatch.setattr(space_work, "WORK_S", inf)
        monkeypatch.setattr(space_work.Shift, "rest", write_first)
        for _ in range(2):
            await world.drain()
        assert inline_bytes(world) == 1


@pytest.mark.usefixtures("formed_by_older_release")
async def test_an_upgraded_cluster_drains_its_backlog_and_holds_nobody_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(candidates, "SCANNED_AT_ONCE", 7)
    async with space_world(tmp_path) as world:
        machine, buffer = world.node.machine, world.node.master.inline
        buffer.bound_bytes, seen = 100_000, []
        buffer.on_pressure = lambda: seen.append(buffer.waiting_bytes)
        await world.make_many(40, size_bytes=10_000)
        long = await world.make(world.random.randbytes(2 * STRIPE_BYTES))
        await world.write(long, 0, b"x" * 1000)
        await world.closed()
        await world.drain()  # release 0.3.0 could still take over
        assert (world.packs, buffer.waiting_bytes) == ((0, 0), 0)
        machine.change(lambda _: Decision((NewFormatUsed(),)))
        await world.drain()
        assert (inline_bytes(world), world.packs[1], buffer.waiting_bytes) == (1000, 40, 0)
        assert not seen
        assert {each.index for inode in world.files for each in world.node.stripes(inode)} == {
            0,
            1,
            PACK_INDEX,
        }
        await world.check()


async def test_what_cannot_leave_stops_counting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with space_world(tmp_path) as world:
        buffer, bare = world.node.master.inline, await world.directory(b"bare")
        world.node.machine.change(
            lambda state: decide_set_policy(state, world.row(bare), Policy(2, 0, 65536))
        )
        world.compactor.watch()
        await world.make(b"x" * 500)
        await world.make(b"y" * 5000, bare)
        await world.make(b"z" * 5000)
        await world.closed()
        assert buffer.waiting_bytes == 10_500 + 3 * inline_buffer.FILE_WEIGHT_BYTES
        set_online(world, 1)
        await world.drain()
        assert (buffer.waiting_bytes, inline_bytes(world)) == (0, 10_500)
        set_online(world, 4)
        await world.drain()
        assert (buffer.waiting_bytes, inline_bytes(world)) == (0, 5500)


async def test_a_long_list_of_files_that_cannot_leave_is_tried_only_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        inodes = await world.make_many(12, size_bytes=10_000)
        await world.closed()
        world.node.master.inline.bound_bytes, tried = 100_000, []
        plan = planner.MovePlanner.plan

        async def plan_once(self: Any, candidate: candidates.MoveCandidate, cold_s: float) -> Any:
            assert candidate.number not in tried
            tried.append(candidate.number)
            return await plan(self, candidate, cold_s)

        monkeypatch.setattr(planner.MovePlanner, "plan", plan_once)
        set_online(world, 1)
        for _ in range(2):
            await world.drain()
            assert sorted(tried) == inodes
            tried.clear()


@pytest.mark.usefixtures("formed_by_older_release")
async def test_a_few_inline_bytes_do_not_copy_a_stripe_that_a_snapshot_keeps(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        inode, snapshots = await world.make(world.random.randbytes(100_000)), Snapshots(world)
        await world.truncate(inode, 60_000)  # now it fits into a pack
        await snapshots.take("s")
        await world.write(inode, 100, b"z" * 600)
        await world.closed()
        before = world.stripe_ids(inode)
        await world.drain()
        assert (len(before), inline_bytes(world), world.stripe_ids(inode)) == (1, 600, before)
        await snapshots.check()


async def test_a_backlog_gets_no_narrow_pack_from_the_pressure_of_others(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        old = await world.make_many(5, size_bytes=10_000)
        await world.closed()
        await world.compact()  # its scan finds them
        world.node.master.inline.bound_bytes = 100_000
        new = await world.make_many(5, size_bytes=10_000)
        await world.closed()
        set_online(world, 2)
        await world.drain(3600)
        assert (bool(world.stripe_ids(*new)), world.stripe_ids(*old)) == (True, set())
        set_online(world, 4)
        await world.drain()
        assert inline_bytes(world) == 0
        await world.check()


async def test_a_trickle_waits_for_more_unless_the_buffer_is_pressed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "INLINE_WEIGHT", 2)
    async with space_world(tmp_path) as world:
        world.compactor.watch()
        inodes = [await world.make(bytes([number]) * 1000) for number in range(10)]
        await world.closed()
        await world.drain()
        assert world.packs == (0, 0)
        world.node.master.inline.bound_bytes = 4 * 12_000
        await world.drain(3600)
        assert [bool(world.stripe_ids(inode)) for inode in inodes] == [True] * 6 + [False] * 4


@pytest.mark.parametrize("end", ["drain", "recall", "failure"])
async def test_a_writer_waits_at_the_bound(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str) -> None:
    monkeypatch.setattr(inline_buffer, "HOLD_MAX_S", 100.0)
    monkeypatch.setattr(inline_buffer, "STALLED_S", 100.0)
    async with space_world(tmp_path) as world:
        buffer, inodes = world.node.master.inline, [await world.make(b"x") for _ in range(2)]
        await world.closed()
        await world.drain()
        buffer.bound_bytes, synced = 20_000, trio.Event()
        handle = await world.one.open(inodes[0], os.O_WRONLY)
        world.files[inodes[0]] = world.random.randbytes(30_000)

        async def write() -> None:
            await world.one.write(handle, 0, world.files[inodes[0]])
            await world.one.fsync(handle)
            synced.set()

        async def fail() -> None:
            raise NoSpaceError("the disks are full")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            await until(lambda: buffer.held_s, "the reply is held back")
            assert inline_bytes(world) > 30_000
            await world.write(inodes[1], 0, b"a few bytes pass")
            assert not synced.is_set()
            if end == "drain":
                await world.drain(3600)
            elif end == "recall":
                assert await world.read(inodes[0]) == world.files[inodes[0]]
            else:
                before_commit(monkeypatch, fail)
                with pytest.raises(NoSpaceError):
                    await world.drain(3600)
        await world.one.release(handle)
        await world.check()


async def test_delegated_commands_are_performed_at_the_bound_and_confirmed_late(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inline_buffer, "HOLD_MAX_S", 0.02)
    monkeypatch.setattr(inline_buffer, "STALLED_S", 100.0)
    async with mounted(tmp_path) as world:
        buffer, before_bytes = world.node.master.inline, inline_bytes(world)
        await world.drain()
        buffer.bound_bytes = 1000
        await photos(world, 20, 300)  # too short for the delay of ordinary commits
        await world.one.sync()
        assert inline_bytes(world) == before_bytes + 6000
        await until(lambda: buffer.held_s, "a confirmation was held back")
        await world.check()


async def test_a_helper_thread_may_apply_entries_again(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        world.compactor.watch()
        report = world.node.machine.keeper.state.content.on_inline
        await trio.to_thread.run_sync(report, 99, 1 << 30)
        assert world.node.master.inline.waiting_bytes == 0
