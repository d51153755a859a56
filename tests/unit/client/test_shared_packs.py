"""Concurrent PUTs and uploads share packs, and no failure of a pack or of another PUT loses bytes."""

import threading
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from tests.support.waiting import until
from tests.unit.node.space_world import OPTIONS, World, space_world
from wormfs.client.content import shared_packs
from wormfs.client.content.shared_packs import PackBatcher, WrittenPack
from wormfs.client.filesystem import open_filesystem
from wormfs.client.master import pack_files
from wormfs.client.user_filesystem import UserFileSystem
from wormfs.core.auth.permissions import User
from wormfs.core.content.packs import FILES_MIN
from wormfs.core.errors import ConditionError, NoSpaceError, StaleError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.patches import PACK_NUMBER, pack
from wormfs.core.namespace.replacement import Destination
from wormfs.core.objects.buckets import decide_create_bucket
from wormfs.core.objects.records import ObjectRecord, pack_record
from wormfs.core.objects.tree import BucketTree
from wormfs.core.placement.policies import decide_set_policy
from wormfs.core.state import At
from wormfs.core.types import Policy
from wormfs.fs.async_filesystem import AsyncFileSystem
from wormfs.fs.directory_cache import DirectoryCache
from wormfs.fs.namespace import Namespace
from wormfs.fs.objects import inline_content, pack_kind, read_object
from wormfs.fs.replacing import NewFile
from wormfs.fs.tree import Tree
from wormfs.fs.trees.transfers import upload
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import objects_pb2 as pb
from wormfs.rpc.v1.types_pb2 import RangePatches

pytestmark = pytest.mark.timeout(120)
INLINE = FILES_MIN - 1
"""So many PUTs begin before they count as many."""
OBJECT_BYTES = shared_packs.CROWD_BYTES // FILES_MIN


@dataclass
class Bucket:
    world: World
    root: int

    def fields(self, key):
        revision = self.world.node.machine.read(
            lambda state: BucketTree(state, self.root, None).bucket.revision
        )
        return {"bucket": self.root, "key": key, "scope": {"revision": revision}}

    async def find(self, key, **how):
        request = pb.FindObjectRequest(**self.fields(key), **how)
        return (await self.world.one.session.query(m.METADATA_FIND_OBJECT, request)).message

    async def commit(self, fs, key, data, more, place):
        request = pb.PutObjectRequest(**self.fields(key), **more, size_bytes=len(data))
        request.record = pack_record(ObjectRecord())
        if place is None:
            request.extents.extend(await inline_content(fs, 0, data))
        else:
            request.pack.CopyFrom(place.stripe)
            request.pack_offset_bytes = place.offset_bytes
        await fs.session.command(m.METADATA_PUT_OBJECT, request)
        self.world.files[(await self.find(key)).attributes.inode] = data

    async def put(self, key, size_bytes=OBJECT_BYTES, **more):
        async def find_kind():
            return pack_kind(await self.find(key, to_write=True), self.world.row(self.root).share, size_bytes)

        fs, data = self.world.one, self.world.random.randbytes(size_bytes)
        await fs.shared_packs.store(data, self.root, find_kind, partial(self.commit, fs, key, data, more))

    async def put_many(self, count, size_bytes=OBJECT_BYTES):
        async with trio.open_nursery() as nursery:
            for number in range(count):
                nursery.start_soon(self.put, b"%d" % number, size_bytes)


@asynccontextmanager
async def new_bucket(tmp_path, monkeypatch):
    monkeypatch.setattr(shared_packs, "PACK_WAIT_S", 3600)
    async with space_world(tmp_path) as world:
        machine = world.node.machine
        machine.change(lambda state: decide_set_policy(state, world.row(ROOT_INODE), Policy(2, 1, 1 << 20)))
        at = At(machine.sequence + 1, machine.now_ns())
        machine.change(lambda state: decide_create_bucket(state, at, "bucket", "", None, object_lock=False))
        yield Bucket(world, machine.read(lambda state: state.names.get(ROOT_INODE, b"bucket")))
        await world.check()


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr(shared_packs, "GATHER_S", 3600)
    monkeypatch.setattr(shared_packs, "CROWDED_S", 3600)
    monkeypatch.setattr(shared_packs, "EXPECTED_S", 3600)


async def test_sequential_puts_never_wait_and_concurrent_ones_share_a_pack(tmp_path, monkeypatch, patient):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        for number in range(FILES_MIN + 1):
            await bucket.put(b"lone%d" % number)
        assert bucket.world.packs == (0, 0)
        await bucket.put(b"long", 70_000)
        assert bucket.world.packs == (1, 1)
        await bucket.put_many(INLINE + 12)
        assert bucket.world.packs == (2, 13)
        for number in range(INLINE + 12):
            found, parts = await bucket.find(b"%d" % number, with_content=True), []

            async def send(data, parts=parts):
                parts.append(bytes(data))

            await read_object(bucket.world.other, found, range(5, 2000), send)
            assert parts == [bucket.world.files[found.attributes.inode][5:2000]]


@pytest.mark.parametrize(("count", "packs"), [(31, (0, 0)), (31 + 16, (1, 16))])
async def test_short_objects_wait_for_a_pack_only_if_they_can_fill_one(
    tmp_path, monkeypatch, patient, count, packs
):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        await bucket.put_many(count, 4096)
        assert (bucket.world.packs, len(bucket.world.files)) == (packs, count)


async def test_writers_of_many_kinds_that_fill_no_pack_seldom_wait_for_one(nursery, autojump_clock):
    packs, counts = shared_packs.SharedPacks(PackBatcher(None, nursery)), Counter()

    async def commit(place):
        await trio.sleep(0.005)
        counts[place] += 1

    async def write(share):
        find_kind = AsyncMock(return_value=pack_files.PackKind(1, share, 2, 1 << 21, False, True))
        while True:
            await packs.store(bytes(4096), 1, find_kind, commit)

    with trio.move_on_after(5):
        async with trio.open_nursery() as writers:
            for number in range(48):
                writers.start_soon(write, number % 8)
    assert counts.keys() == {None}
    assert counts[None] > 0.9 * 48 * 5 / 0.005


async def test_a_short_pack_behind_a_slow_one_keeps_no_later_object_out(nursery, autojump_clock):
    stored = await stored_in_waves(nursery, [(0, 31, 4096), (0, 16, 4096), (0.01, 4, 4096), (0.1, 16, 4096)])
    assert stored == [0, 16, 0, 16]


async def test_long_uploads_share_packs_although_short_ones_have_filled_none(nursery, autojump_clock):
    stored = await stored_in_waves(nursery, [(0, 31, 4096), (0, 4, 4096), (0.1, 4, 4096), (0, 4, 70_000)])
    assert stored == [0, 0, 0, 4]


@pytest.mark.parametrize(("wanted", "counts"), [(1, [1, 1, 1, 1, 1]), (3, [3, 2])])
async def test_a_pack_waits_briefly_for_the_files_that_are_wanted(nursery, autojump_clock, wanted, counts):
    write = AsyncMock(side_effect=lambda _kind, _inode, contents, _: WrittenPack(Mock(), [0] * len(contents)))
    packs = shared_packs.SharedPacks(PackBatcher(Mock(write=write), nursery))
    packs.batcher.files_wanted = wanted
    find_kind = AsyncMock(return_value=pack_files.PackKind(1, 0, 2, 1 << 21, False, True))
    async with trio.open_nursery() as uploads:
        for _ in range(5):
            uploads.start_soon(packs.store, bytes(100_000), 1, find_kind, AsyncMock())
            await trio.sleep(0.01)
    assert [len(call.args[2]) for call in write.await_args_list] == counts
    assert trio.current_time() < 0.05 + shared_packs.GATHER_S


async def stored_in_waves(nursery, waves):
    """How many uploads of each wave (pause before it, count, size) get into packs, on slow disks."""

    async def write(kind, inode, contents, holds):
        await trio.sleep(0.2)
        return WrittenPack(Mock(), [0] * len(contents))

    packs, packed = shared_packs.SharedPacks(PackBatcher(Mock(write=write), nursery)), [0] * len(waves)
    find_kind = AsyncMock(return_value=pack_files.PackKind(1, 0, 2, 1 << 21, False, True))

    async def commit(wave, place):
        packed[wave] += place is not None
        await trio.sleep(1)

    async with trio.open_nursery() as uploads:
        for wave, (pause_s, count, size_bytes) in enumerate(waves):
            await trio.sleep(pause_s + 0.001)
            for _ in range(count):
                store = partial(packs.store, only_shared=True)
                uploads.start_soon(store, bytes(size_bytes), 1, find_kind, partial(commit, wave))
    return packed


async def test_a_pack_that_no_object_takes_is_given_up(tmp_path, monkeypatch):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        await bucket.put(b"key")
        with pytest.raises(ConditionError):
            await bucket.put(b"key", 70_000, condition={"none_match": ["*"]})
        machine = bucket.world.node.machine
        assert not machine.garbage.disks()
        await bucket.put(b"next", 70_000)  # its allocation reports the pack
        await until(machine.garbage.disks, "the pack is garbage")
        assert bucket.world.packs == (1, 1)


@pytest.mark.parametrize("trouble", ["full disks", "another policy", "no parity", "a forgotten disk"])
async def test_small_objects_go_inline_if_their_pack_cannot_be_used(tmp_path, monkeypatch, patient, trouble):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        world, write = bucket.world, bucket.world.one.pack_builder.write

        def set_policy(policy):
            world.node.machine.change(lambda state: decide_set_policy(state, world.row(bucket.root), policy))

        async def troubled(*arguments):
            if trouble == "full disks":
                raise NoSpaceError("the disks are full")
            if trouble == "another policy":
                set_policy(Policy(1, 1, 1 << 20))
            written = await write(*arguments)
            if trouble == "a forgotten disk":
                written.stripe.disks[0] = 99
            return written

        if trouble == "no parity":
            set_policy(Policy(2, 0, 1 << 20))
        monkeypatch.setattr(world.one.pack_builder, "write", troubled)
        await bucket.put_many(INLINE + FILES_MIN)
        assert (world.packs, len(world.files)) == ((0, 0), INLINE + FILES_MIN)


@pytest.mark.parametrize("is_freed", [False, True])
async def test_an_object_replaces_the_only_other_one_of_its_pack(tmp_path, monkeypatch, is_freed):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        world, fs, data = bucket.world, bucket.world.one, [b"1" * 3000, b"2" * 3000]
        kind = pack_kind(await bucket.find(b"key", to_write=True), world.row(bucket.root).share, 3000)
        stripe, offsets = await fs.pack_builder.write(kind, bucket.root, data)
        first, second = [shared_packs.PackPlace(stripe, offset) for offset in offsets]
        await bucket.commit(fs, b"key", data[0], {}, first)
        old, _ = world.files.popitem()
        if is_freed:
            await fs.unlink(bucket.root, b"key")
            await fs.sync()
            world.node.machine.garbage.free_small_orphans([old])
            with pytest.raises(StaleError):
                await bucket.commit(fs, b"key", data[1], {}, second)
        else:
            await bucket.commit(fs, b"key", data[1], {}, second)
            world.node.machine.garbage.free_small_orphans([old])
            assert world.packs == (1, 1)


async def test_another_session_cannot_make_an_object_of_a_pack(tmp_path, monkeypatch):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        await bucket.put(b"secret", 70_000)
        place = shared_packs.PackPlace((await bucket.find(b"secret", with_content=True)).stripes[0], 0)
        with pytest.raises(StaleError):
            await bucket.commit(bucket.world.other, b"stolen", bytes(1000), {}, place)


async def written_upload(world, fs, directory, size_bytes):
    name, data = b"%d" % len(world.files), world.random.randbytes(size_bytes)
    new = await NewFile.begin(fs, Destination(directory, name), 0o644, (0, 0))
    await fs.write(new.handle, 0, data)
    world.files[new.made.inode] = data
    return new


@pytest.mark.parametrize("how", [{}, {"encrypted": True}, {"dedup": "on"}], ids=str)
async def test_uploads_that_are_published_together_share_a_pack(tmp_path, monkeypatch, patient, how):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        world, fs = bucket.world, bucket.world.one
        directory = await world.directory(b"d", dedup=how.get("dedup", "off"))
        if "encrypted" in how:
            await world.share(directory, encrypted=True)
        lone = await written_upload(world, fs, directory, 70_000)
        await lone.publish()
        assert world.packs == (0, 0)
        uploads = [await written_upload(world, fs, directory, OBJECT_BYTES) for _ in range(FILES_MIN)]
        async with trio.open_nursery() as nursery:
            for new in uploads:
                nursery.start_soon(new.publish)
        assert world.packs == ((0, 0) if "dedup" in how else (1, FILES_MIN))
        for new in (lone, *uploads):
            await fs.write(new.handle, 5, b"new")
            data = world.files[new.made.inode]
            world.files[new.made.inode] = data = data[:5] + b"new" + data[8:]
            assert await fs.read(new.handle, 0, 1 << 20) == data
            await new.aclose()


@pytest.mark.parametrize("others", ["are closed", "are old"])
async def test_a_lone_upload_waits_for_no_pack(tmp_path, monkeypatch, patient, others):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        world, fs = bucket.world, bucket.world.one
        for _ in range(FILES_MIN):
            other = await NewFile.begin(fs, Destination(ROOT_INODE, b"other"), 0o644, (0, 0))
            if others == "are closed":
                await other.aclose()
        lone = await written_upload(world, fs, ROOT_INODE, OBJECT_BYTES)
        if others == "are old":
            monkeypatch.setattr(shared_packs, "EXPECTED_S", 0)
        await lone.publish()
        assert world.packs == (0, 0)


async def test_a_commit_gives_a_pack_only_to_an_empty_file_of_its_writer(tmp_path, monkeypatch):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        world = bucket.world
        await bucket.put(b"secret", 70_000)
        (stripe,) = (await bucket.find(b"secret", with_content=True)).stripes
        patch = RangePatches(packed=pack([(0, 1000, PACK_NUMBER, 0)]))
        for fs, size_bytes in ((world.other, 0), (world.one, 1000)):
            new = await written_upload(world, fs, bucket.root, size_bytes)
            await new.publish()
            with pytest.raises(StaleError):
                await fs.commits.send(new.handle.state, [stripe], [], [patch])
            await new.aclose()


async def test_the_library_packs_the_files_that_an_ordinary_user_writes_and_renames(tmp_path, monkeypatch):
    monkeypatch.setattr(pack_files, "BURST_BYTES", 0)
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        world, cache = bucket.world, DirectoryCache()
        await world.one.make_node(ROOT_INODE, b"home", 0o40755, 1000, 1000)
        async with open_filesystem(world.addresses, label="python", options=OPTIONS, kernel=cache) as client:
            backend = UserFileSystem(client, User(1000, 1000, frozenset({1000})), None)
            library = AsyncFileSystem(Namespace(backend, 1000, 1000, cache=cache), 0o022)
            written = {f"/home/{number}": world.random.randbytes(3000) for number in range(30)}
            for path, data in written.items():
                await library.write_bytes(path + ".new", data)
                await library.rename(path + ".new", path)
            await library.sync()
            world.files |= {(await library.stat(path)).st_ino: data for path, data in written.items()}
        pack_count, file_count = world.packs
        assert file_count >= 20
        assert pack_count <= file_count // 3


async def test_a_tree_is_uploaded_side_by_side_with_its_times(tmp_path, monkeypatch):
    local = tmp_path / "local"
    (local / "20.d").mkdir(parents=True)
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        world, token, threads = bucket.world, trio.lowlevel.current_trio_token(), set()
        written = {f"{number:02}": world.random.randbytes(3000) for number in range(24)} | {"20.d/x": b"x"}
        for name, data in written.items():
            (local / name).write_bytes(data)

        def run(function, *arguments):
            threads.add(threading.get_ident())
            return trio.from_thread.run(function, *arguments, trio_token=token)

        files = Namespace(world.one)
        await trio.to_thread.run_sync(upload, Tree(files, run), str(local), "/tree")
        assert len(threads) > 1
        for name, data in written.items():
            found = await files.resolve(f"/tree/{name}".encode())
            assert found.mtime_ns == (local / name).stat().st_mtime_ns
            world.files[found.inode] = data
