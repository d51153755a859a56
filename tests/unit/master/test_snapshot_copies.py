"""Clones and restores keep hard links and encrypted files, and remove nothing that they cannot replace."""

import pytest

from tests.unit.master.test_share_gate import ADMIN, FOLDER, shared
from tests.unit.master.test_share_keys import encrypt
from wormfs.core.errors import CrossShareError
from wormfs.core.events import FileWritten
from wormfs.core.model.encryption import INLINE_OVERHEAD_BYTES, EncryptedBytes
from wormfs.core.model.inode_flags import APPEND_ONLY, IMMUTABLE
from wormfs.core.model.records import InlineRange
from wormfs.core.shares.share_keys import is_encrypted
from wormfs.core.state import Decision
from wormfs.node.admin.shares import create_share, remove_share
from wormfs.node.admin.snapshots import clone, restore
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import shares_pb2
from wormfs.rpc.v1 import snapshots_pb2 as pb
from wormfs.security.cluster_keys import ClusterKeys


def rows(world, directory):
    return dict(world.served.machine.read(lambda state: state.names.listing(directory, b"", 99)))


async def problems_of_restore(world, path):
    request = pb.RestoreRequest(name="s", path=path)
    return [line async for each in restore(world.cluster, ADMIN, request) for line in each.problems]


@pytest.mark.parametrize("flags", [0, IMMUTABLE, APPEND_ONLY])
async def test_a_clone_keeps_hard_links(tmp_path, flags):
    async with shared(tmp_path) as world:
        top = world.make(1, b"top", FOLDER)
        file = world.make(top, b"a")
        for name in (b"b", b"c"):
            world.served.machine.execute(fs.LinkRequest(inode=file, parent=top, name=name))
        world.served.machine.execute(fs.SetAttrRequest(inode=file, flags=flags))
        request = pb.CloneRequest(source=b"/top", target=b"/copy")
        assert not [line async for each in clone(world.cluster, ADMIN, request) for line in each.problems]
        copies = rows(world, rows(world, 1)[b"copy"].inode)
        ((inode, nlink, kept),) = {(row.inode, row.nlink, row.flags) for row in copies.values()}
        assert (len(copies), inode != file, nlink, kept) == (3, True, 3, flags)


async def problems_of_clone(world, source, target):
    request = pb.CloneRequest(source=source, target=target)
    return [line async for each in clone(world.cluster, ADMIN, request) for line in each.problems]


async def test_a_clone_across_the_border_of_an_encrypted_share_is_refused_before_it_begins(tmp_path):
    async with shared(tmp_path, ClusterKeys(tmp_path / "security")) as world:
        await encrypt(world, "private")
        world.mark()
        private, plain = rows(world, 1)[b"private"].inode, world.make(1, b"plain", FOLDER)
        secret, public = world.make(world.make(private, b"d", FOLDER), b"f"), world.make(plain, b"f")
        assert await problems_of_clone(world, b"/private", b"/without-data") == []
        encrypted = InlineRange(0, EncryptedBytes(bytes(INLINE_OVERHEAD_BYTES + 5)))
        writes = (
            FileWritten(secret, (), (encrypted,), 5, 0),
            FileWritten(public, (), (InlineRange(0, b"plain"),), 5, 0),
        )
        world.served.machine.change(lambda _: Decision(writes))
        for source, target in (b"/private", b"/c"), (b"/private/d", b"/c"), (b"/plain", b"/private/c"):
            with pytest.raises(CrossShareError, match="border of an encrypted share: use cp"):
                await problems_of_clone(world, source, target)
        assert (b"c" in rows(world, 1), b"c" in rows(world, private)) == (False, False)
        assert await problems_of_clone(world, b"/private/d", b"/private/c") == []


async def removed_share(world):
    """The former encrypted share /private: the snapshot has `old`, and now it has `new` instead."""
    machine = world.served.machine
    await encrypt(world, "private")
    world.mark()
    top = rows(world, 1)[b"private"].inode
    file = world.make(top, b"old")
    inline_range = InlineRange(0, EncryptedBytes(bytes(INLINE_OVERHEAD_BYTES + 5)))
    machine.change(lambda _: Decision((FileWritten(file, (), (inline_range,), 5, 0),)))
    await world.cluster.snapshots.take("s")
    await remove_share(world.cluster, ADMIN, shares_pb2.RemoveShareRequest(name="private"))
    machine.execute(fs.UnlinkRequest(parent=top, name=b"old"))
    world.make(top, b"new")
    return top


async def test_files_of_a_removed_encrypted_share_come_back_encrypted(tmp_path):
    async with shared(tmp_path, ClusterKeys(tmp_path / "security")) as world:
        top = await removed_share(world)
        assert await problems_of_restore(world, b"/private") == []
        ((name, row),) = rows(world, top).items()
        assert (name, row.size_bytes) == (b"old", 5)
        assert world.served.machine.read(lambda state: is_encrypted(state, row.inode))


async def test_a_restore_that_cannot_bring_back_an_encrypted_file_removes_nothing(tmp_path):
    async with shared(tmp_path, ClusterKeys(tmp_path / "security")) as world:
        top = await removed_share(world)
        await create_share(
            world.cluster, ADMIN, shares_pb2.CreateShareRequest(name="plain", path=b"/private")
        )
        world.mark()
        problems = await problems_of_restore(world, b"/private")
        assert list(rows(world, top)) == [b"new"]
        assert "nothing newer is removed, because /private/old cannot be brought back" in problems[0]


@pytest.mark.parametrize(("flags", "word"), [(IMMUTABLE, "immutable"), (APPEND_ONLY, "append-only")])
async def test_a_restore_names_a_file_with_a_flag_and_the_remedy(tmp_path, flags, word):
    async with shared(tmp_path) as world:
        machine, top = world.served.machine, world.make(1, b"top", FOLDER)
        file = world.make(top, b"photo")
        await world.cluster.snapshots.take("s")
        machine.execute(fs.SetAttrRequest(inode=file, size_bytes=1))
        machine.execute(fs.SetAttrRequest(inode=file, flags=flags))
        problems = await problems_of_restore(world, b"/top")
        assert problems == [f"/top/photo: it is {word}: `chattr -{word[0]}` removes that flag"]


async def test_a_file_that_cannot_go_back_into_an_immutable_directory_keeps_its_new_name(tmp_path):
    async with shared(tmp_path) as world:
        machine, top = world.served.machine, world.make(1, b"top", FOLDER)
        locked = world.make(top, b"locked", FOLDER)
        file = world.make(locked, b"photo")
        world.make(top, b"removed")
        await world.cluster.snapshots.take("s")
        machine.execute(fs.RenameRequest(parent=locked, name=b"photo", new_parent=top, new_name=b"a"))
        machine.execute(fs.SetAttrRequest(inode=locked, flags=IMMUTABLE))
        machine.execute(fs.UnlinkRequest(parent=top, name=b"removed"))
        problems = await problems_of_restore(world, b"/top")
        why = "directory /top/locked is immutable: `chattr -i` removes that flag"
        assert f"/top/locked/photo: {why}" in problems
        assert (
            f"nothing newer is removed, because /top/locked/photo cannot be brought back: {why}" in problems
        )
        assert list(rows(world, top)) == [b"a", b"locked", b"removed"]
        assert rows(world, top)[b"a"].inode == file
