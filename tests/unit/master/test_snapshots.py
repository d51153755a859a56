"""Snapshots at the master: what identities with a share see of them, and copies that meet trouble."""

from pathlib import Path
from typing import Any

import pytest
import trio

from tests.unit.master.test_share_gate import ADMIN, FOLDER, World, name_inodes, shared
from wormfs.core.auth.access import Principal
from wormfs.core.auth.permissions import User
from wormfs.core.errors import NotFoundError, ReadOnlyError, RefusedError, StaleError, WormError
from wormfs.core.model.inode_flags import IMMUTABLE
from wormfs.core.model.snapshot_inodes import LIST_NAME, Shown, slot_of
from wormfs.core.namespace.renaming import RENAME_EXCHANGE
from wormfs.master.snapshots.comparing import pairs
from wormfs.metadata.operations.index import OPERATIONS
from wormfs.metadata.operations.record import Operation
from wormfs.node.admin.jobs import start_job
from wormfs.node.admin.shares import create_share
from wormfs.node.admin.snapshots import restore
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import cluster_pb2, job_pb2, shares_pb2, snapshots_pb2, types_pb2
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md


async def take(world: World, name: str) -> int:
    """The snapshot's slot."""
    return slot_of((await world.cluster.snapshots.take(name)).number)


async def test_a_share_sees_only_its_own_past(tmp_path: Path) -> None:
    async with shared(tmp_path) as world:
        late = world.make(1, b"late", FOLDER)
        private = world.make(late, b"private")
        before = await take(world, "before")
        world.served.machine.execute(fs.UnlinkRequest(parent=late, name=b"private"))
        await create_share(world.cluster, ADMIN, shares_pb2.CreateShareRequest(name="late", path=b"/late"))
        world.mark()
        public = world.make(late, b"public")
        after = await take(world, "after")
        await world.grant("late")
        async with world.client() as client:
            found = await client.call(m.METADATA_LOOKUP, fs.LookupRequest(parent=late, name=LIST_NAME))
            listed = found.attributes.inode
            tree = await client.call(m.METADATA_READ_TREE, md.ReadTreeRequest(inodes=[listed], limit=100))
            assert [[each.name for each in one.page.entries] for one in tree.listings] == [
                [b"after"],
                [b"public"],
            ]
            with pytest.raises(NotFoundError):
                await client.call(m.METADATA_LOOKUP, fs.LookupRequest(parent=listed, name=b"before"))
            for forged in (
                Shown(late, before),
                Shown(private, before),
                Shown(world.outside, after),
                Shown(1, after),
                Shown(1),
                Shown(public),  # the owner of its old stripes
            ):
                with pytest.raises(RefusedError):
                    await client.call(m.METADATA_GET_ATTR, fs.GetAttrRequest(inode=forged.number))
            with pytest.raises(RefusedError):
                await client.call(
                    m.METADATA_LOOKUP, fs.LookupRequest(parent=Shown(late, after, 1).number, name=b"..")
                )
            with pytest.raises(StaleError):  # the next snapshot could give this number a meaning
                await client.call(m.METADATA_GET_ATTR, fs.GetAttrRequest(inode=Shown(1, after + 1).number))


@pytest.mark.parametrize(
    "operation",
    [
        each
        for each in OPERATIONS
        if each.method in m.METHODS and each.inodes and each.changes(each.method.request())
        if each.method is not m.METADATA_TAKE_EXCLUSIVE
    ],
    ids=lambda each: each.method.name.rpartition("/")[2],
)
async def test_no_operation_changes_a_snapshot(tmp_path: Path, operation: Operation[Any, Any]) -> None:
    async with shared(tmp_path) as world, world.served.mount() as mount:
        slot = await take(world, "s")
        sequence = world.served.machine.sequence
        for inode in (Shown(world.inside, slot), Shown(world.photos, slot), Shown(world.inside), Shown(1)):
            request = operation.method.request()
            name_inodes(request, operation, inode.number)
            # Nobody gets the write lease, so requests that need it fail before the check.
            with pytest.raises(WormError if operation.needs_write_lease else ReadOnlyError):
                await mount.call(operation.method, request)
        assert world.served.machine.sequence == sequence


async def test_a_directory_of_a_snapshot_gets_no_exclusive_lease(tmp_path):
    async with shared(tmp_path) as world, world.served.mount() as mount:
        slot = await take(world, "s")
        for inode in (Shown(world.photos, slot).number, Shown(1).number, world.photos):
            request = m.METADATA_TAKE_EXCLUSIVE.request(session_id=mount.session, inode=inode, names_max=64)
            reply = await mount.call(m.METADATA_TAKE_EXCLUSIVE, request)
            assert reply.HasField("directory") == (inode == world.photos)


async def test_a_restore_reports_what_it_cannot_change_and_does_the_rest(tmp_path: Path) -> None:
    async with shared(tmp_path) as world:
        machine = world.served.machine
        await take(world, "s")
        machine.execute(fs.SetAttrRequest(inode=world.make(1, b"locked"), flags=IMMUTABLE))
        machine.execute(fs.UnlinkRequest(parent=1, name=b"secret"))
        request = snapshots_pb2.RestoreRequest(name="s", path=b"/")
        with pytest.raises(RefusedError):
            await anext(
                restore(world.cluster, Principal("anna", user=User(1000, 1000, frozenset())), request)
            )
        reports = [each async for each in restore(world.cluster, ADMIN, request)]
        assert [line.partition(":")[0] for each in reports for line in each.problems] == ["/locked"]
        names = machine.read(lambda state: [name for name, _ in state.names.page(1, b"", 9)])
        assert (names, reports[-1].end) == ([b"locked", b"music", b"photos", b"secret"], True)


async def test_a_snapshot_that_is_deleted_during_a_walk_does_not_look_empty(tmp_path: Path) -> None:
    """Else a restore would remove every file that it has not reached yet."""
    async with shared(tmp_path) as world:
        machine = world.served.machine
        tops = [Shown(1, await take(world, name)).number for name in ("old", "new")]
        walk = pairs(machine, *machine.read(lambda state: list(map(state.inodes.get, tops))))
        assert [next(walk).path for _ in range(2)] == [b"", b"music"]
        await world.cluster.snapshots.delete("new")
        with pytest.raises(StaleError):
            next(walk)


@pytest.mark.parametrize(("new_name", "flags"), [(b"moved", 0), (b"music", RENAME_EXCHANGE)])
@pytest.mark.parametrize("path", [b"/", b"/photos"])
async def test_a_restore_leaves_a_renamed_share_alone(
    tmp_path: Path, new_name: bytes, flags: int, path: bytes
) -> None:
    async with shared(tmp_path) as world:
        machine = world.served.machine
        await take(world, "s")
        machine.execute(
            fs.RenameRequest(parent=1, name=b"photos", new_parent=1, new_name=new_name, flags=flags)
        )
        inode_count = machine.counts().inodes
        request = snapshots_pb2.RestoreRequest(name="s", path=path)
        problems = [line async for each in restore(world.cluster, ADMIN, request) for line in each.problems]
        assert problems
        assert all("move it back first" in line for line in problems)
        assert machine.read(lambda state: state.names.get(world.photos, b"inside")) == world.inside
        assert machine.counts().inodes == inode_count


async def test_moved_chunks_recall_the_maps_in_snapshots_that_are_read(tmp_path: Path) -> None:
    async with shared(tmp_path) as world, world.served.mount() as mount:
        machine, inode = world.served.machine, world.outside
        asked = md.AllocateStripesRequest(inode=inode, count=1, caller={"session_id": mount.session})
        given: Any = machine.allocate(
            asked, [types_pb2.Stripe(codec="CODEC_ZFEC", k=1, m=1, disks=[1, 2])]
        ).reply
        stripe = types_pb2.Stripe(stripe_id=given.stripes[0].stripe_id, length_bytes=9, valid_bytes=9)
        machine.execute(
            md.CommitWriteRequest(inode=inode, stripes=[stripe], size_bytes=9, caller=asked.caller)
        )
        read = Shown(inode, await take(world, "read")).number
        await take(world, "not-read")
        machine.execute(fs.SetAttrRequest(inode=inode, size_bytes=0))
        await mount.call(m.METADATA_OPEN_FILE, md.OpenFileRequest(inode=read))
        move = md.MoveChunksRequest(inode=Shown(inode).number, stripe_id=stripe.stripe_id, found=True)
        move.moves.add(index=0, old_disk=1, new_disk=3)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(world.served.master.move_chunks, move)
            await mount.answer(await mount.recalled())
        assert [(each.inode, each.data) for each in mount.recalls] == [(read, True)]
        shown = await mount.call(m.METADATA_GET_FILE_MAP, md.GetFileMapRequest(inode=read))
        assert (list(shown.stripes[0].disks), shown.stripes[0].file) == ([3, 2], inode)


async def test_no_job_starts_in_a_snapshot(tmp_path: Path) -> None:
    """A conversion would log an event that no state can apply."""
    async with shared(tmp_path) as world:
        await take(world, "s")
        request = cluster_pb2.StartJobRequest(kind=job_pb2.JOB_KIND_CONVERT, path=b"/.snapshots/s")
        with pytest.raises(ReadOnlyError):
            await start_job(world.cluster, ADMIN, request)
