"""Dedup on real disks: only equal stripes of one share become one, and the one that stays is sound."""

import os
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.unit.client.test_deferred_flushes import STRIPE, mounted
from tests.unit.node.space_world import STRIPE_BYTES, host_disks, set_online, space_world
from wormfs.core.content import dedup
from wormfs.core.errors import NoSpaceError
from wormfs.core.model.patches import is_pack
from wormfs.core.model.records import FileStripe
from wormfs.core.namespace.snapshots import decide_take
from wormfs.core.placement.policies import decide_set_policy
from wormfs.core.types import Policy
from wormfs.metadata.state.convert import stripe_message
from wormfs.rpc.v1 import metadata_pb2
from wormfs.workers import dedup as dedup_work

pytestmark = pytest.mark.timeout(120)


@pytest.mark.long
@pytest.mark.parametrize("encrypted", [False, True])
async def test_equal_stripes_are_stored_once_and_files_stay_apart(tmp_path: Path, encrypted: bool) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=encrypted)
        a, b, tail = (world.random.randbytes(size) for size in (STRIPE_BYTES, STRIPE_BYTES, 70_000))
        inodes = [await world.make(data, folder) for data in (a + b + tail, b + a + a + tail, a, a)]
        await world.truncate(inodes[2], 1000)
        await world.write(inodes[3], 7, b"an extent over it")
        await world.closed()
        before = [world.row(inode) for inode in inodes]
        handle = await world.other.open(inodes[1], os.O_RDONLY)

        tally = await world.merge()

        assert not handle.state.has_map(0)
        assert len(world.stripe_ids()) == 3
        assert (tally.done_bytes, tally.left_bytes) == (7 * STRIPE_BYTES + 2 * len(tail), 0)
        assert [world.row(inode) for inode in inodes] == before
        await world.check()
        assert bytes(await world.other.read(handle, 0, 1 << 20)) == world.files[inodes[1]]
        assert (await world.merge()).done_bytes == 0
        await world.write(inodes[0], 0, world.random.randbytes(100_000))
        await world.truncate(inodes[2], 5000)
        await world.remove(inodes[1])
        await world.check()
        await world.remove(*world.files)
        await world.check()
        assert not world.node.machine.read(lambda state: state.head.numbers["fingerprints"])


@pytest.mark.parametrize("encrypted", [False, True])
async def test_equal_files_whose_tails_are_in_packs_are_stored_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encrypted: bool
) -> None:
    monkeypatch.setattr("wormfs.client.master.pack_files.BURST_BYTES", 0)
    async with mounted(tmp_path, encrypted=encrypted) as world:
        data, other = (world.random.randbytes(STRIPE + 100_000) for _ in range(2))
        *equal, lone = [
            await world.make(each, world.folder, flushes=True) for each in (data, data, data, other)
        ]
        await world.closed()
        assert all(is_pack(world.node.stripes(inode)[-1].index) for inode in (*equal, lone))
        rows, alone = list(map(world.row, equal)), world.stripe_ids(lone)

        tallies = [await world.merge(inode) for inode in (lone, *equal)]

        assert [[each.index for each in world.node.stripes(inode)] for inode in equal] == [[0, 1]] * 3
        assert (len(world.stripe_ids(*equal)), world.stripe_ids(lone)) == (2, alone)
        assert [(each.done_bytes, each.left_bytes) for each in tallies] == [(len(data), 0)] * 4
        assert list(map(world.row, equal)) == rows
        await world.merge()
        assert world.stripe_ids(lone) == alone
        await world.check()


async def test_a_full_cluster_merges_stripes_although_no_tail_can_leave_its_pack(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wormfs.client.master.pack_files.BURST_BYTES", 0)
    async with mounted(tmp_path) as world:
        data = world.random.randbytes(STRIPE + 100_000)
        equal = [await world.make(data, world.folder, flushes=True) for _ in range(3)]
        await world.closed()
        monkeypatch.setattr("wormfs.master.placing.place", AsyncMock(side_effect=NoSpaceError("all is full")))

        tally = await world.merge()

        assert len({world.node.stripes(inode)[0].stripe_id for inode in equal}) == 1
        assert all(is_pack(world.node.stripes(inode)[-1].index) for inode in equal)
        assert (len(tally.found), tally.left_bytes) == (2, 0)
        await world.check()


async def test_never_across_shares_or_policies(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        safer = await world.directory(b"safer")
        world.node.machine.change(
            lambda state: decide_set_policy(state, world.row(safer), Policy(2, 2, 65536))
        )
        folders = [await world.directory(b"outside"), safer]
        for number in range(4):
            folders.append(await world.share(await world.directory(b"%d" % number), encrypted=number > 1))
        data = world.random.randbytes(STRIPE_BYTES)
        pairs = [[await world.make(data, folder) for _ in range(2)] for folder in folders]
        await world.merge()
        assert [len(world.stripe_ids(*pair)) for pair in pairs] == [1] * 6
        assert len(world.stripe_ids()) == 6
        query = "SELECT count(DISTINCT digest) FROM fingerprints"
        assert world.node.machine.read(lambda state: state.connection.execute(query).fetchone()) == (3,)
        await world.check()


async def test_an_equal_hash_merges_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dedup_work.xxhash, "xxh3_128_digest", lambda _: bytes(16))  # type: ignore[attr-defined]
    async with space_world(tmp_path) as world:
        data = world.random.randbytes(STRIPE_BYTES - 1)
        for end in (b"a", b"b", b"a"):
            await world.make(data + end)
        await world.merge()
        assert len(world.stripe_ids()) == 2
        await world.check()


@pytest.mark.parametrize("fault", ["missing", "false parity"])
async def test_the_sound_stripe_stays(tmp_path: Path, fault: str) -> None:
    async with space_world(tmp_path) as world:
        data = world.random.randbytes(STRIPE_BYTES)
        bad, good = await world.make(data), await world.make(data)
        stripe, sound = world.stripe(bad), world.stripe(good).stripe_id
        world.chunk_path(bad, 2).unlink()
        if fault == "false parity":  # with right checksums, as a hostile client writes it
            chunk = memoryview(bytes(stripe.chunk_length_bytes))
            await world.node.copier._put_all(bad, stripe_message(stripe), {2: chunk}, STRIPE_BYTES)
        await world.merge()
        assert world.stripe_ids() == {sound}
        await world.check()


@pytest.mark.parametrize("changed", [0, 1])
async def test_a_write_after_the_comparison_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, changed: int
) -> None:
    async with space_world(tmp_path) as world:
        data = world.random.randbytes(STRIPE_BYTES)
        inodes = [await world.make(data), await world.make(data)]
        commit = world.node.master.merge_stripes

        async def late(request: metadata_pb2.MergeStripesRequest) -> None:
            await world.write(inodes[changed], 0, world.random.randbytes(STRIPE_BYTES))
            await commit(request)

        monkeypatch.setattr(world.node.master, "merge_stripes", late)
        await world.merge()
        assert len(world.stripe_ids()) == 2
        await world.check()


async def test_the_setting_covers_cold_files_and_a_fingerprint_follows_the_mover(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.directory(b"d", dedup="on")
        data = world.random.randbytes(STRIPE_BYTES)
        first, outside = await world.make(data, folder), await world.make(data)
        await world.closed()
        await world.dedup.look(0)
        mover = world.node.repair().mover
        mover.begin()
        assert await mover.rewrite(FileStripe(first, world.stripe(first)))
        second = await world.make(data, folder)
        await world.closed()
        await world.dedup.look(3600)
        assert len(world.stripe_ids()) == 3
        assert (await world.merge(first)).done_bytes == 0  # it is not read again
        await world.dedup.look(0)
        assert world.stripe_ids(first) == world.stripe_ids(second) != world.stripe_ids(outside)
        await world.check()


async def test_the_compressed_stripe_stays(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        data = b"text " * 20_000
        plain = await world.make(data)
        await world.make(data, await world.directory(b"d", compression="zstd"))
        await world.merge()
        assert len(world.stripe_ids()) == 1
        assert world.stripe(plain).compressed_bytes
        await world.check()


async def test_a_stripe_gets_a_limited_number_of_owners(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dedup, "OWNERS_MAX", 4)
    async with space_world(tmp_path) as world:
        await world.make(b"\1" * 10 * STRIPE_BYTES)
        await world.merge()
        assert len(world.stripe_ids()) == 3
        await world.check()


async def test_usage_shows_what_dedup_saves(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        folder, data = await world.directory(b"d"), world.random.randbytes(STRIPE_BYTES)
        for _ in range(4):
            await world.make(data, folder)
        await world.closed()
        before = await world.usage(folder)
        await world.merge()
        after = await world.usage(folder)
        assert (after.disk_bytes, after.copies_bytes) == (before.disk_bytes / 4, 0)
        assert after.dedup_bytes == before.disk_bytes - after.disk_bytes


async def test_a_stripe_that_only_a_snapshot_has_is_no_twin(tmp_path: Path) -> None:
    async with space_world(tmp_path) as world:
        data = world.random.randbytes(STRIPE_BYTES)
        gone = await world.make(data)
        await world.merge()
        stripe = world.stripe(gone)
        world.node.machine.change(lambda state: decide_take(state, "before"))
        await world.remove(gone)
        (kept,) = world.node.machine.read(lambda state: state.content.owners(stripe.stripe_id))
        mover = world.node.repair().mover
        mover.begin()
        assert await mover.rewrite(kept)
        inode = await world.make(data, await world.share(await world.directory(b"d")))
        own = world.stripe(inode)
        await world.merge()
        assert world.stripe(inode) == own
        await world.check()


@pytest.mark.parametrize("on_hosted_disks", [False, True])
async def test_a_job_finds_equal_files_that_were_written_in_synced_pieces(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, on_hosted_disks: bool
) -> None:
    async with space_world(tmp_path) as world:
        folder = await world.share(await world.directory(b"d"), encrypted=on_hosted_disks)
        if on_hosted_disks:
            host_disks(world, monkeypatch, range(2, 5))
        data = world.random.randbytes(STRIPE_BYTES - 1000)
        whole, pieced = await world.make(data, folder, flushes=True), await world.make(b"", folder)
        for fs, start, end in ((world.other, 60_000, len(data)), (world.one, 0, 60_000)):
            handle = await fs.open(pieced, os.O_WRONLY)
            await fs.write(handle, start, data[start:end])
            await fs.fsync(handle)
            await fs.release(handle)
        world.files[pieced] = data
        set_online(world, 2)  # a new stripe would be narrow
        await world.merge()
        set_online(world, 4)
        assert world.node.machine.read(lambda state: state.content.patches(pieced, 0, 1))
        await world.merge()
        assert world.stripe_ids(pieced) == world.stripe_ids(whole)
        await world.check()
