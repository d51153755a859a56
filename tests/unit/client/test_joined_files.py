"""Files that are joined from slices of others: right bytes, no data moved, and no stripe freed early."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.waiting import until
from tests.unit.client.chunk_stand_in import STRIPE_BYTES
from tests.unit.client.test_overlays import BASE_BYTES, File, World, world_in
from wormfs.client.filesystem import FileSystem, Handle
from wormfs.core.content import copying
from wormfs.core.errors import BusyError, InvalidError, QuotaError, StaleError
from wormfs.core.events import EntryLinked, EntryRemoved
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.shares.membership import decide_make_share
from wormfs.core.state import Decision
from wormfs.fs.joining import Slice, append_copy, append_slices
from wormfs.rpc.v1.cluster_pb2 import NodeInfo

pytestmark = pytest.mark.timeout(120)
PART_BYTES = STRIPE_BYTES + 70_001


async def part(world: World, name: bytes, size_bytes: int = PART_BYTES) -> tuple[Slice, bytes]:
    """A closed file of the other session."""
    fs, data = world.other, world.random.randbytes(size_bytes)
    handle = (await fs.create(world.folder, name, 0o100644, 0, 0, os.O_RDWR))[1]
    await fs.write(handle, 0, data)
    await fs.release(handle)
    await fs.inodes.reports.wait_closes_told()
    return Slice(handle.inode, 0, size_bytes), data


async def parts(world: World, count: int, size_bytes: int = PART_BYTES) -> tuple[list[Slice], bytes]:
    made = [await part(world, b"%d" % number, size_bytes) for number in range(count)]
    return [each for each, _ in made], b"".join([data for _, data in made])


async def joined(world: World, slices: list[Slice], folder: int = 0) -> Handle:
    handle = (await world.one.make_unnamed(folder or world.folder, 0o644, 0, 0, os.O_RDWR))[1]
    await append_slices(world.one, handle, slices)
    return handle


async def content(fs: FileSystem, handle: Handle) -> bytes:
    return bytes(await fs.read(handle, 0, 1 << 30))


async def in_steps(fs: FileSystem, handle: Handle, start_bytes: int = 0) -> bytearray:
    """Read to the end as a mount does: without a task where that is possible."""
    found = bytearray()
    while True:
        place = handle, start_bytes + len(found), 20_000
        data = fs.read_now(*place, bool) or await fs.read(*place)
        if not data:
            return found
        found += data


async def remove(world: World, name: bytes) -> None:
    inode = (await world.one.lookup(world.folder, name)).attributes.inode
    await world.one.unlink(world.folder, name)
    await world.one.sync()
    while not world.made.machine.garbage.free_orphan(inode):
        pass
    world.collect()


@pytest.mark.parametrize("encrypted", [False, True])
async def test_joining_moves_no_data_and_outlives_the_parts(tmp_path: Path, encrypted: bool) -> None:
    async with world_in(tmp_path, encrypted=encrypted) as world:
        slices, data = await parts(world, 6)
        puts, sequence = world.stripes.puts, world.made.machine.sequence
        handle = await joined(world, slices)
        assert (world.stripes.puts, world.stripes.reads) == (puts, 0)
        assert world.made.machine.sequence - sequence < len(slices)
        for number in range(6):
            await remove(world, b"%d" % number)
        assert await content(world.one, handle) == data
        assert (await world.one.getattr(handle.inode)).attributes.allocated_bytes == len(data)


@pytest.mark.parametrize("encrypted", [False, True])
async def test_inline_ends_of_parts_rewrite_no_stripe(tmp_path: Path, encrypted: bool) -> None:
    async with world_in(tmp_path, encrypted=encrypted) as world:
        slices, data = await parts(world, 20, STRIPE_BYTES + 3001)
        before = sum(map(len, world.stripes.kept.values()))
        handle = await joined(world, slices)
        assert world.stripes.reads == 0
        assert sum(map(len, world.stripes.kept.values())) - before < 21 * 3001
        assert await content(world.one, handle) == data


@pytest.mark.parametrize("encrypted", [False, True])
async def test_joins_between_other_changes_match_a_model(
    tmp_path: Path, encrypted: bool, rounds: Callable[[int, int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world_in(tmp_path, int(encrypted), encrypted=encrypted) as world:
        random = world.random
        files = {name: await world.file(name) for name in (b"a", b"b", b"c")}
        for step in range(15 * rounds(1, 30)):
            for limit in ("SEGMENTS_MAX", "PAGE_OVERLAYS_MAX", "RANGE_PATCHES_MAX"):
                monkeypatch.setattr(copying, limit, random.choice([3, 256, 256, 256]))
            target: File = await world.file(b"%d" % step, random.choice([0, 0, 100, 70_000]))
            await world.one.setattr(target.handle.inode, size_bytes=BASE_BYTES + len(target.content))
            slices = []
            for source in random.choices(list(files.values()), k=4):
                start = random.choice([0, STRIPE_BYTES, random.randrange(len(source.content) + 1)])
                length = random.choice([1, STRIPE_BYTES, random.randrange(4 * STRIPE_BYTES)])
                data = source.content[start : start + length]
                slices.append(Slice(source.handle.inode, BASE_BYTES + start, len(data)))
                target.content += data
            await append_slices(world.one, target.handle, slices)
            name = random.choice(list(files))
            await world.one.release(files.pop(name).handle)
            await remove(world, name)
            files[b"%d" % step] = target
            await world.check(target, world.other)
            assert await in_steps(world.one, target.handle, BASE_BYTES) == target.content
            assert list(world.made.machine.check_namespace()) == []
            await world.change(*random.choices(list(files.values()), k=2))
            for file in files.values():
                await world.check(file, world.one)
            await world.write(target, len(target.content), random.choice([1, 2 * STRIPE_BYTES]))
        for name, file in files.items():
            await world.one.release(file.handle)
            await remove(world, name)
        assert not world.stripes.kept


@pytest.mark.parametrize("size_bytes", [100, PART_BYTES])
async def test_bad_sources_are_refused(tmp_path: Path, size_bytes: int) -> None:
    async with world_in(tmp_path) as world:
        source, _ = await part(world, b"p", size_bytes)
        with pytest.raises(BusyError):
            await joined(world, [source._replace(offset_bytes=1)])
        with pytest.raises(InvalidError):
            await joined(world, [source._replace(offset_bytes=-1)])
        await remove(world, b"p")
        with pytest.raises(StaleError):
            await joined(world, [source])


@pytest.mark.usefixtures("formed_by_older_release")
async def test_bytes_are_copied_until_all_nodes_were_seen_upgraded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world_in(tmp_path) as world:
        slices, data = await parts(world, 3)
        await world.scatter(await world.file())  # overlays, as release 0.4.0 writes them
        for are_known, shares in ((False, False), (True, True), (False, True)):
            unheard = [] if are_known else [NodeInfo(name="offline")]
            monkeypatch.setattr(world.made.nodes, "without", lambda _, unheard=unheard: unheard)
            handle = await joined(world, slices)
            assert bool(world.overlays(File(handle))) == shares
            assert await content(world.one, handle) == data


@pytest.mark.parametrize("encrypted", [False, True])
async def test_only_whole_plain_stripes_enter_another_share(tmp_path: Path, encrypted: bool) -> None:
    async with world_in(tmp_path, encrypted=encrypted) as world:
        folder = (await world.one.make_node(ROOT_INODE, b"e", 0o40755, 0, 0)).attributes.inode
        await world.made.service.admit_to_names()
        world.made.machine.change(lambda state: decide_make_share(state, "e", existing_inode(state, folder)))
        source, data = await part(world, b"p", 4 * STRIPE_BYTES)
        handle = await joined(world, [], folder)
        await append_copy(world.other, Slice(source.inode, 0, len(data) - 1), world.one, handle)
        stripes = world.made.machine.content.file_stripes(handle.inode, 0, -1)
        assert [bool(each.file) for each in stripes] == [not encrypted] * 3 + [False]
        assert await content(world.one, handle) == data[:-1]


async def test_parts_and_their_unnamed_sum_weigh_once_on_a_quota(tmp_path: Path) -> None:
    async with world_in(tmp_path) as world:

        async def check_free(count: int) -> None:
            with pytest.raises(QuotaError):
                await world.one.setattr(probe.inode, size_bytes=count * PART_BYTES + 1)
            await world.one.setattr(probe.inode, size_bytes=count * PART_BYTES)
            await world.one.setattr(probe.inode, size_bytes=0)

        await world.made.service.quotas.set_quota(world.folder, 10 * PART_BYTES, None)
        probe, _ = await part(world, b"probe", 0)
        slices, data = await parts(world, 6)
        with pytest.raises(QuotaError):
            await joined(world, slices * 2)
        handle = await joined(world, slices)
        await check_free(4)
        for again in (slices, [Slice(handle.inode, 0, len(data))]):
            with pytest.raises(QuotaError):
                await joined(world, again)
        with pytest.raises(QuotaError):
            await world.one.link(handle.inode, world.folder, b"sum")
        removals = [
            EntryRemoved(parent=world.folder, name=b"%d" % n, inode=slices[n].inode) for n in range(6)
        ]
        completion = Decision((EntryLinked(handle.inode, world.folder, b"sum"), *removals))
        world.made.machine.read(lambda state: world.made.service.quotas.check(state, completion))
        await world.one.setattr(handle.inode, size_bytes=0)
        await check_free(4)
        await world.one.release(handle)
        await world.one.inodes.reports.wait_closes_told()
        handle = await joined(world, slices)
        for number in range(5):
            await remove(world, b"%d" % number)
        await check_free(4)
        await world.one.link(handle.inode, world.folder, b"sum")
        await check_free(3)


async def test_a_scan_reads_ahead_and_each_byte_once(tmp_path: Path) -> None:
    async with world_in(tmp_path) as world:
        slices, data = await parts(world, 30)
        handle = await joined(world, slices)
        start = len(data) - 100_000
        assert bytes(await world.one.read(handle, start, 100)) == data[start : start + 100]
        assert world.stripes.read_bytes == 16384
        world.stripes.read_bytes = 0
        handle = await world.one.open(handle.inode, os.O_RDONLY)
        assert await world.one.read(handle, 0, 2 << 20) == data[: 2 << 20]
        await until(lambda: world.stripes.read_bytes > 9 << 18, "the next stripes are fetched")
        assert await in_steps(world.one, handle, 2 << 20) == data[2 << 20 :]
        assert world.stripes.read_bytes <= 1.03 * len(data)  # a stripe that is nearly all missing comes whole


async def test_a_copy_by_parts_has_the_stripes_of_its_source(tmp_path: Path) -> None:
    async with world_in(tmp_path) as world:
        source, data = await part(world, b"p", 4 * PART_BYTES)
        copies = [await joined(world, [Slice(source.inode, n * PART_BYTES, PART_BYTES)]) for n in range(4)]
        handle = await joined(world, [Slice(each.inode, 0, PART_BYTES) for each in copies])
        assert (world.overlays(File(handle)), world.stripes.reads) == ([], 0)
        assert await content(world.one, handle) == data
