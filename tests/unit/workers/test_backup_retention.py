"""The newest backup restores whole, whatever happened since, or it is marked as stale."""

import datetime
import os
from random import Random

import pytest

from tests.support.waiting import until
from tests.unit.node.one_node import CHUNK_BYTES, ROOMY, one_node
from tests.unit.node.restoring import Maintenance, back_up, chunk_files, hurry_collector, report, restore
from tests.unit.node.space_world import STRIPE_BYTES, space_world
from wormfs.client.options import ClientOptions
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.errors import InvalidError, UnavailableError
from wormfs.core.model.jobs import JobKind
from wormfs.core.model.records import FileStripe
from wormfs.core.placement.moving import Move
from wormfs.core.types import Policy
from wormfs.node.monitoring.ledger import merged
from wormfs.rpc.v1 import filesystem_pb2
from wormfs.rpc.v1.monitoring_pb2 import BackupRecord, Ledger
from wormfs.security.ca import CertificateAuthority
from wormfs.security.credentials import use
from wormfs.security.offline import give_identity
from wormfs.workers import backup_retention

pytestmark = pytest.mark.timeout(120)
CONTENT = Random(5).randbytes(2 * 2 * CHUNK_BYTES)


@pytest.fixture(autouse=True)
def hurry(monkeypatch):
    hurry_collector(monkeypatch)


async def run_job(upkeep, kind, **options):
    async with upkeep.running():
        upkeep.jobs.start(kind, **options)
        await until(lambda: not any(job.runs for job in upkeep.world.machine.jobs()), "it ends", timeout_s=60)


async def convert(world, upkeep):
    world.node.machine.cluster.set_policy(Policy(3, 1, CHUNK_BYTES))
    await run_job(upkeep, JobKind.CONVERT)


async def scrub_and_repair(world, upkeep):
    world.chunk_path(min(world.files), 0).write_bytes(b"rot")
    await run_job(upkeep, JobKind.SCRUB, deep=True)


async def fold(world, _):
    await world.compact()


CHANGES = {
    "convert": convert,
    "repair": scrub_and_repair,
    "fold": fold,
    "pack": lambda world, _: world.repack(),
    "dedup": lambda world, _: world.merge(),
    "remove": lambda world, _: world.remove(*world.files),
}


@pytest.mark.parametrize("change", CHANGES)
async def test_the_backup_restores_whole_after_its_stripes_were_replaced(tmp_path, monkeypatch, change):
    monkeypatch.setattr("tests.unit.node.space_world.OPTIONS", ClientOptions(overlay_min_bytes=8192))
    async with space_world(tmp_path) as world:
        for _ in range(2):
            await world.make(CONTENT[:STRIPE_BYTES])
        if change == "pack":  # a pack that is mostly dead is written anew
            small = await world.make_many(30)
            await world.pack()
            await world.remove(*small[4:])
        if change == "fold":
            inode = await world.make(Random(6).randbytes(3 * STRIPE_BYTES))
            for _ in range(3):
                await scatter(world, inode)
        await world.closed()
        upkeep, files, stripe_ids = Maintenance(world.node), dict(world.files), world.stripe_ids()
        await upkeep.back_up(tmp_path)
        await CHANGES[change](world, upkeep)
        await upkeep.collect()
        assert stripe_ids - world.stripe_ids()
        assert not upkeep.records.backup.stale
    restore(tmp_path)
    async with space_world(tmp_path) as world, Maintenance(world.node).running() as upkeep:
        await upkeep.idle()
        assert {inode: await world.read(inode) for inode in files} == files


async def scatter(world, inode):
    """Small writes that go into an overlay."""
    handle, content = await world.one.open(inode, os.O_RDWR), bytearray(world.files[inode])
    for at in range(0, len(content), 1 << 16):
        content[at : at + 8000] = data = world.random.randbytes(8000)
        await world.one.write(handle, at, data)
    await world.one.release(handle)
    world.files[inode] = bytes(content)


async def written(world, name=b"file"):
    return await world.write_file(CONTENT, [1, 2, 3], name)


def remove(world, inode, name=b"file"):
    world.machine.execute(filesystem_pb2.UnlinkRequest(parent=1, name=name))
    assert world.machine.garbage.free_orphan(inode)


async def kept(world, folder):
    """Upkeep that keeps the six chunks of a removed file for a backup."""
    upkeep, inode = Maintenance(world), await written(world)
    await upkeep.back_up(folder)
    remove(world, inode)
    await upkeep.collect()
    assert len(chunk_files(folder)) == 6
    assert not upkeep.records.backup.stale
    return upkeep


async def test_only_what_the_newest_backup_needs_is_kept(tmp_path):
    async with one_node(tmp_path) as world:
        upkeep = await kept(world, tmp_path)
        before = chunk_files(tmp_path)
        remove(world, await written(world))
        await upkeep.collect()
        assert chunk_files(tmp_path) == before
        assert await upkeep.retention.begin()  # a backup that is never finished releases nothing
        await upkeep.collect()
        assert chunk_files(tmp_path) == before
        await upkeep.back_up(tmp_path)
        await upkeep.collect()
        assert not chunk_files(tmp_path)
        assert not upkeep.records.backup.stale


@pytest.mark.parametrize("free_bytes", [ROOMY // 9, 0])
async def test_a_disk_that_runs_short_gives_the_chunks_up_and_says_so_first(
    tmp_path, monkeypatch, free_bytes
):
    async with one_node(tmp_path) as world:
        upkeep = await kept(world, tmp_path)
        delete, said = world.store.delete, []

        async def watched(*arguments):
            said.append(upkeep.records.flushed.stale)
            return await delete(*arguments)

        monkeypatch.setattr(world.store, "delete", watched)
        report(world, 2, free_bytes=free_bytes)
        await upkeep.collect()
        assert world.machine.garbage.disks() == [1, 3]
        assert said == ["chunks that it may need were deleted: disk 2 ran short of space"]


async def test_a_full_etcd_costs_no_backup_because_deleting_chunks_does_not_help_it(tmp_path):
    async with one_node(tmp_path) as world:
        upkeep = await kept(world, tmp_path)
        world.machine.keeper.log_full = "etcd is full"
        await upkeep.collect()
        assert (len(chunk_files(tmp_path)), upkeep.records.backup.stale) == (6, "")
        world.machine.keeper.replicas_full = lambda: "the disk of a follower is full"
        await upkeep.collect()
        assert not chunk_files(tmp_path)


async def test_the_next_master_keeps_the_chunks_until_the_time_is_over(tmp_path):
    async with one_node(tmp_path) as world:
        records = (await kept(world, tmp_path)).records
        upkeep = Maintenance(world, records)
        await upkeep.collect()
        assert len(chunk_files(tmp_path)) == 6
        assert upkeep.retention.kept_until_ns == records.backup.taken_ns + 86400 * 10**9
        records.backup.taken_ns -= 86400 * 10**9
        await upkeep.collect()
        assert not chunk_files(tmp_path)
        assert "backup_keep" in records.flushed.stale


async def test_the_chunks_stay_while_the_date_is_in_doubt(tmp_path):
    then = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=7300)
    ca, identity = CertificateAuthority.form("c", then), Identity("c", Kind.NODE, "one")
    async with one_node(tmp_path) as world:
        upkeep = await kept(world, tmp_path)
        upkeep.records.backup.taken_ns = int(then.timestamp()) * 10**9
        use(give_identity(tmp_path / "security", ca, identity, then))
        try:
            await upkeep.collect()
        finally:
            use(None)
        assert (len(chunk_files(tmp_path)), upkeep.records.backup.stale) == (6, "")


@pytest.mark.parametrize("keep_s", [86400, 0])
async def test_a_file_is_removed_while_the_backup_is_written(tmp_path, keep_s):
    async with one_node(tmp_path) as world:
        upkeep, inode = Maintenance(world, keep_s=keep_s), await written(world)
        assert await upkeep.retention.begin()
        sequence = await back_up(world, tmp_path)
        remove(world, inode)
        await upkeep.collect()
        with pytest.raises(InvalidError, match="the log ends at"):
            upkeep.note(1 << 62)
        upkeep.note(sequence)
        await upkeep.collect()
        assert (len(chunk_files(tmp_path)), bool(upkeep.records.backup.stale)) == (
            (6, False) if keep_s else (0, True)
        )


async def test_much_garbage_is_looked_through_in_several_calls(tmp_path, monkeypatch):
    async with one_node(tmp_path) as world:
        upkeep = await kept(world, tmp_path)
        monkeypatch.setattr(backup_retention, "STEP_S", 0)
        assert [await upkeep.retention.begin() for _ in range(4)] == [False, False, False, True]
        upkeep.note(await back_up(world, tmp_path))
        await upkeep.collect()
        assert not chunk_files(tmp_path)


async def test_chunks_that_only_moved_are_not_kept_and_a_newer_disk_makes_the_backup_stale(tmp_path):
    async with one_node(tmp_path, (ROOMY,) * 5) as world:
        upkeep, inode = Maintenance(world), await written(world)
        await upkeep.back_up(tmp_path)
        upkeep.records.backup.last_disk = 4
        for old, new in [(1, 4), (4, 5)]:
            assert not upkeep.records.backup.stale
            await upkeep.repair.mover.move(FileStripe(inode, world.stripes(inode)[0]), [Move(0, old, new)])
            await upkeep.collect()
            assert not world.machine.garbage.disks()
        assert upkeep.records.backup.stale == "chunks have moved to disk 5, which it does not know"


async def test_an_old_copy_that_the_next_master_keeps_does_not_block_a_move_for_long(tmp_path):
    async with one_node(tmp_path) as world:
        upkeep, inode = Maintenance(world), await written(world)
        await upkeep.back_up(tmp_path)
        await upkeep.repair.mover.move(FileStripe(inode, world.stripes(inode)[0]), [Move(0, 1, 4)])
        upkeep, each = Maintenance(world, upkeep.records), FileStripe(inode, world.stripes(inode)[0])
        with pytest.raises(UnavailableError, match="still has an old chunk"):
            await upkeep.repair.mover.move(each, [Move(0, 4, 1)])
        await upkeep.collect()
        assert not world.machine.garbage.disks()
        assert not upkeep.records.backup.stale


@pytest.mark.parametrize("how", ["drained", "lost"])
async def test_kept_chunks_that_leave_with_their_disk_make_the_backup_stale(tmp_path, how):
    async with one_node(tmp_path) as world:
        upkeep = await kept(world, tmp_path)
        if how == "drained":
            upkeep.jobs.start(JobKind.DRAIN, disks=[1])
            await upkeep.collect()
        else:
            await upkeep.retention.before_forgetting(1)
        assert "disk 1" in upkeep.records.flushed.stale
        assert how in upkeep.records.flushed.stale


def test_nodes_agree_on_the_newest_backup_and_never_forget_that_it_is_stale():
    def ledger(taken_ns, stale=""):
        return Ledger(backup_ns=taken_ns, backup=BackupRecord(taken_ns=taken_ns, stale=stale))

    for worse, better in [
        (ledger(1), ledger(1, "why")),
        (ledger(1, "why"), ledger(2)),
        (Ledger(), ledger(1)),
    ]:
        assert merged(worse, better, 3).backup == merged(better, worse, 3).backup == better.backup
