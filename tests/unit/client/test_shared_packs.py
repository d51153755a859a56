"""Concurrent PUTs share packs, and no failure of a pack or of another PUT loses an object."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

import pytest
import trio

from tests.unit.node.space_world import World, space_world
from tests.waiting import until
from wormfs.client.content import shared_packs
from wormfs.core.content.packs import FILES_MIN
from wormfs.core.errors import ConditionError, NoSpaceError, StaleError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.objects.buckets import decide_create_bucket
from wormfs.core.objects.records import ObjectRecord, pack_record
from wormfs.core.objects.tree import BucketTree
from wormfs.core.placement.policies import decide_set_policy
from wormfs.core.state import At
from wormfs.core.types import Policy
from wormfs.fs.objects import inline_extents, pack_kind, read_object
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import objects_pb2 as pb

pytestmark = pytest.mark.timeout(120)
INLINE = FILES_MIN - 1
"""So many PUTs begin before they count as many."""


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
            request.extents.extend(await inline_extents(fs, 0, data))
        else:
            request.pack.CopyFrom(place.stripe)
            request.pack_offset_bytes = place.offset_bytes
        await fs.session.command(m.METADATA_PUT_OBJECT, request)
        self.world.files[(await self.find(key)).attributes.inode] = data

    async def put(self, key, size_bytes=3000, **more):
        async def find_kind():
            return pack_kind(await self.find(key, to_write=True), self.world.row(self.root).share, size_bytes)

        fs, data = self.world.one, self.world.random.randbytes(size_bytes)
        await fs.shared_packs.store(data, self.root, find_kind, partial(self.commit, fs, key, data, more))

    async def put_many(self, count, size_bytes=3000):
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


@pytest.mark.parametrize("trouble", ["full disks", "another policy", "no parity"])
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
            return await write(*arguments)

        if trouble == "no parity":
            set_policy(Policy(2, 0, 1 << 20))
        monkeypatch.setattr(world.one.pack_builder, "write", troubled)
        await bucket.put_many(INLINE + FILES_MIN)
        assert (world.packs, len(world.files)) == ((0, 0), INLINE + FILES_MIN)


async def test_another_session_cannot_make_an_object_of_a_pack(tmp_path, monkeypatch):
    async with new_bucket(tmp_path, monkeypatch) as bucket:
        await bucket.put(b"secret", 70_000)
        place = shared_packs.PackPlace((await bucket.find(b"secret", with_content=True)).stripes[0], 0)
        with pytest.raises(StaleError):
            await bucket.commit(bucket.world.other, b"stolen", bytes(1000), {}, place)
