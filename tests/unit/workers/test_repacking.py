"""Partly dead packs are found by what changed, and merged under their files and snapshots."""

from pathlib import Path

import pytest
import trio.testing

from tests.unit.node.space_world import STRIPE_BYTES, World, host_disks, set_online, space_world
from tests.unit.workers.test_inline_drain import _inline_only, before_commit  # noqa: F401 - a fixture
from wormfs.core.errors import NoSpaceError
from wormfs.core.model.records import FileStripe
from wormfs.core.model.snapshot_inodes import Shown, slot_of
from wormfs.core.namespace.snapshots import decide_purge
from wormfs.master.snapshots.keeper import SnapshotKeeper
from wormfs.rpc.v1 import cluster_pb2
from wormfs.store.disk import Disk

pytestmark = pytest.mark.timeout(120)


async def pack_of(world: World, count: int, folder: int = 1) -> list[int]:
    inodes = [await world.make(world.random.randbytes(2048), folder) for _ in range(count)]
    await world.closed()
    await world.drain()
    return inodes


async def settle(world: World) -> int:
    """A round. Returns the length of all packs."""
    await world.repack()
    shared = world.node.machine.read(lambda state: state.content.shared_after(0, 100))
    return sum([each.stripe.length_bytes for each in shared])


@pytest.mark.parametrize("encrypted", [False, True])
async def test_partly_dead_packs_become_one_and_tails_stay_in_it(tmp_path: Path, encrypted: bool) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=encrypted)
        long = await world.make(world.random.randbytes(STRIPE_BYTES), folder)
        await world.write(long, STRIPE_BYTES, world.random.randbytes(2048))
        one, two, sound = [await pack_of(world, count, folder) for count in (9, 10, 40)]
        assert await settle(world) == 60 * 2048  # the scan of a new master is over
        kept, rows = world.stripe_ids(*sound), [world.row(inode) for inode in (long, *one[5:])]
        assert await world.read(one[-1]) == world.files[one[-1]]
        await world.remove(*one[:5], *two[:3], *sound[:2])

        await world.repack(3600)
        assert world.packs[0] == 3  # more of their files may be about to go
        assert await settle(world) == (5 + 7 + 40) * 2048

        assert (world.packs[0], world.stripe_ids(*sound[2:])) == (2, kept)
        assert [world.row(row.inode) for row in rows] == rows
        await world.check()
        assert await world.read(one[-1]) == world.files[one[-1]]


async def test_snapshots_follow_and_keep_only_what_they_show(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        machine = world.node.machine
        snapshots, inodes = SnapshotKeeper(machine, world.node.master), await pack_of(world, 13)
        await settle(world)
        await world.remove(inodes.pop(), *inodes[:3])
        slot = slot_of((await snapshots.take("s")).number)
        shown = {Shown(inode, slot).number: data for inode, data in world.files.items()}
        await world.remove(*inodes[3:6])
        await world.truncate(inodes[6], 1024)
        await world.write(inodes[7], 0, b"n" * 1024)
        await world.closed()
        await world.drain()  # the file gets another pack than its snapshot has

        assert await settle(world) == (9 + 1 + 1) * 2048  # one of padding
        await world.check()
        assert {number: await world.read(number) for number in shown} == shown

        await snapshots.delete("s")
        machine.change(lambda state: decide_purge(state, 1))
        assert await settle(world) == (9 + 1 + 1) * 2048
        while machine.change(lambda state: decide_purge(state, 100)).events:
            pass
        assert await settle(world) <= 6 * 2048
        await world.check()


async def test_a_pack_of_truncated_files_shrinks_when_their_snapshot_goes(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        machine = world.node.machine
        snapshots, inodes = SnapshotKeeper(machine, world.node.master), await pack_of(world, 40)
        await snapshots.take("s")
        for inode in inodes:
            await world.truncate(inode, 512)
        await world.closed()
        assert [await settle(world) for _ in range(2)] == [40 * 2048] * 2

        await snapshots.delete("s")
        while machine.change(lambda state: decide_purge(state, 100)).events:
            pass
        assert await settle(world) == 40 * 512
        await world.check()


async def test_files_may_change_while_their_pack_is_merged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        inodes = await pack_of(world, 10)
        await world.remove(*inodes[:4])

        async def change() -> None:
            await world.remove(inodes[4])
            await world.truncate(inodes[5], 100)
            await world.write(inodes[6], 7, b"over the patch")

        before_commit(monkeypatch, change)
        await world.repack()
        assert world.stripe(inodes[6]).length_bytes == 6 * 2048
        await world.check()


async def test_the_master_serves_others_while_partly_dead_packs_wait_for_disks(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        await world.remove(*(await pack_of(world, 4))[:2])
        set_online(world, 2)
        with trio.testing.assert_checkpoints():
            await world.repack()
        assert await settle(world) == 4 * 2048
        set_online(world, 4)
        assert await settle(world) == 2 * 2048


def fill_disks(world: World, monkeypatch: pytest.MonkeyPatch, short_bytes: dict[int, int]) -> None:
    """Each of these disks lacks so much of what the metadata needs. The others have space."""
    beat = cluster_pb2.HeartbeatRequest(cluster_id=world.node.machine.cluster.id, node=1)
    monkeypatch.setattr(Disk, "_measure_space", lambda _: None)
    for number in range(1, 5):
        disk = world.node.disks[number - 1]
        disk.free_bytes = 1 << 30
        disk.metadata_bytes = disk.free_bytes + short_bytes[number] if number in short_bytes else 0
        state = cluster_pb2.DISK_STATE_ONLINE
        beat.disks.add(number=number, state=state, total_bytes=1 << 40, free_bytes=disk.usable_bytes)
    world.node.nodes.heartbeat(beat)


@pytest.mark.parametrize("full", [(1, 2), (1, 2, 3, 4)])
async def test_full_disks_take_a_pack_only_in_the_place_of_longer_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, full: tuple[int, ...]
) -> None:
    async with space_world(tmp_path) as world:
        groups = [await pack_of(world, 4) for _ in range(6)]
        disks = {each[0]: set(world.stripe(each[0]).disks) for each in groups}
        await world.remove(*[inode for each in groups for inode in each[2:]])
        fill_disks(world, monkeypatch, dict.fromkeys(full, 0))
        with pytest.raises(NoSpaceError):
            world.node.disks[0].take_space(4096)

        assert await settle(world) == 6 * 2 * 2048

        assert {inode: set(world.stripe(inode).disks) for inode in disks} == disks
        assert world.packs[0] == len(set(map(frozenset, disks.values())))
        await world.check()


async def test_a_disk_without_its_reserve_holds_up_only_its_own_packs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        groups = []
        for absent in (4, 1):
            fill_disks(world, monkeypatch, {absent: 0})
            groups.append(await pack_of(world, 4))
        await world.remove(*groups[0][2:], *groups[1][2:])
        fill_disks(world, monkeypatch, {1: 40 << 20, 2: 0, 3: 0, 4: 0})
        with pytest.raises(NoSpaceError):
            await world.repack()
        assert [world.stripe(each[0]).length_bytes for each in groups] == [4 * 2048, 2 * 2048]
        fill_disks(world, monkeypatch, dict.fromkeys(range(1, 5), 0))
        assert await settle(world) == 4 * 2048
        await world.check()


async def test_the_drain_and_the_mover_leave_the_reserve_to_merges(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path) as world:
        packed, mover = await pack_of(world, 2), world.node.repair().mover
        each = FileStripe(packed[0], world.stripe(packed[0]))
        mover.begin()
        fill_disks(world, monkeypatch, dict.fromkeys(range(1, 5), 0))
        await pack_of(world, 2)
        with pytest.raises(NoSpaceError):
            await mover.rewrite(each)
        assert (world.stripe_ids(), world.node.master.inline.waiting_bytes) == ({each.stripe.stripe_id}, 0)

        fill_disks(world, monkeypatch, {})
        await world.drain()
        await mover.rewrite(each)
        assert (world.packs, each.stripe.stripe_id in world.stripe_ids()) == ((2, 4), False)
        await world.check()


async def test_packs_of_an_encrypted_share_are_merged_onto_hosted_disks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with space_world(tmp_path, (5,)) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=True)
        host_disks(world, monkeypatch, range(2, 6))
        groups = [await pack_of(world, 4, folder) for _ in range(6)]
        assert len({frozenset(world.stripe(each[0]).disks) for each in groups}) > 1
        await world.remove(*[inode for each in groups for inode in each[2:]])
        set_online(world, 2)
        assert await settle(world) == 6 * 4 * 2048  # a new pack would be narrower
        set_online(world, 4)
        assert (await settle(world), world.packs[0]) == (6 * 2 * 2048, 1)
        set_online(world, 5)
        await world.check()
