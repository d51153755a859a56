"""Nobody makes a real entry named `.snapshots`, and one from an older release stays usable."""

import stat
from types import SimpleNamespace

import pytest

from tests.unit.master.test_share_gate import FOLDER, shared
from tests.unit.node.serving import FILE
from wormfs.client.content.entries import DirPage, Entry
from wormfs.core.errors import InvalidError
from wormfs.core.events import EntryRenamed, NumbersSkipped
from wormfs.core.model.snapshot_inodes import LIST_NAME, Shown, slot_of
from wormfs.core.namespace.renaming import RENAME_EXCHANGE
from wormfs.core.state import Decision
from wormfs.fs.namespace import Namespace
from wormfs.fs.replication import receiver
from wormfs.fs.tree import Tree
from wormfs.fs.versions import versions_of
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md
from wormfs.rpc.v1 import snapshots_pb2
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamHead


def tree_of(machine):
    """A Tree that asks the machine itself, so its coroutines never wait."""

    async def lookup(parent, name):
        return machine.execute(fs.LookupRequest(parent=parent, name=name)).reply

    async def getattr(inode):
        return machine.execute(fs.GetAttrRequest(inode=inode)).reply

    async def readdir(inode, after, _limit):
        reply = machine.execute(fs.ReadDirRequest(inode=inode, after=after, want_attributes=True)).reply
        return DirPage.of([(each.name, Entry(each.attributes, 0)) for each in reply.entries], reply.end)

    def run(function, *arguments):
        with pytest.raises(StopIteration) as ended:
            function(*arguments).send(None)
        return ended.value.value

    return Tree(Namespace(SimpleNamespace(lookup=lookup, getattr=getattr, readdir=readdir)), run)


def plant(machine, parent, name):
    """Rename an entry to `.snapshots`, as older releases allowed."""
    inode = machine.read(lambda state: state.names.get(parent, name))
    machine.change(lambda _: Decision((EntryRenamed(parent, name, parent, LIST_NAME, inode, 0, False),)))


def found(world, parent, name=LIST_NAME):
    return world.served.machine.execute(fs.LookupRequest(parent=parent, name=name)).reply.attributes.inode


async def test_no_request_makes_the_name(tmp_path):
    async with shared(tmp_path) as world:
        machine, top = world.served.machine, world.photos
        freed = world.make(top, b"freed")
        machine.execute(fs.UnlinkRequest(parent=top, name=b"freed"))
        new = {"parent": top, "name": LIST_NAME}
        requests = {
            "make_node": [
                *[fs.MakeNodeRequest(**new, mode=mode) for mode in (FILE, FOLDER, stat.S_IFIFO)],
                fs.MakeNodeRequest(**new, mode=stat.S_IFLNK, target=b"inside"),
            ],
            "link": [fs.LinkRequest(**new, inode=world.inside)],
            "rename": [fs.RenameRequest(parent=top, name=b"inside", new_parent=top, new_name=LIST_NAME)],
        }
        machine.change(lambda _: Decision((NumbersSkipped(freed + 10),)))
        for kind, each in requests.items():
            for request in each:
                delegated = md.OwnCommand(**{kind: request}, made=freed + 1 if kind == "make_node" else 0)
                delegated.policy = machine.read(lambda state: min(state.policies.all))
                for sent in (request, delegated):
                    with pytest.raises(InvalidError, match="reserved"):
                        machine.execute(sent)
        slot = slot_of((await world.cluster.snapshots.take("first")).number)
        with pytest.raises(InvalidError, match="reserved"):
            machine.execute(snapshots_pb2.CloneStepRequest(source=Shown(world.inside, slot).number, **new))
        assert found(world, top) == Shown(top).number


async def test_an_older_entry_can_be_used_replaced_and_moved_away(tmp_path):
    async with shared(tmp_path) as world:
        machine, top = world.served.machine, world.photos
        plant(machine, top, b"inside")
        opened = machine.execute(fs.MakeNodeRequest(parent=top, name=LIST_NAME, mode=FILE, exclusive=False))
        assert opened.reply.attributes.inode == found(world, top) == world.inside
        newer = world.make(top, b"newer")
        swap = fs.RenameRequest(parent=top, name=b"newer", new_parent=top, new_name=LIST_NAME)
        swap.flags = RENAME_EXCHANGE
        machine.execute(swap)
        machine.execute(fs.RenameRequest(parent=top, name=LIST_NAME, new_parent=top, new_name=b"free"))
        await world.cluster.snapshots.take("first")
        assert (found(world, top, b"free"), found(world, top)) == (newer, Shown(top).number)


async def test_undelete_does_not_take_an_older_entry_for_the_snapshots(tmp_path):
    async with shared(tmp_path) as world:
        machine = world.served.machine
        await world.cluster.snapshots.take("real")
        forged = world.make(world.make(world.photos, b"forged", FOLDER), b"newest", FOLDER)
        world.make(forged, b"inside")
        plant(machine, world.photos, b"forged")
        tree = tree_of(machine)
        versions = await versions_of(tree.namespace, b"/photos/inside")
        assert [each.path for each in versions] == [b"/.snapshots/real/photos/inside"]


async def test_receive_does_not_build_on_an_older_entry(tmp_path, monkeypatch):
    head = StreamHead(cluster_id="c", path=b"/", since={"taken_ns": 1}, snapshot={"taken_ns": 2})
    last = receiver.Receipt("c", "/", 0, 1, "", "first", is_taken=True)
    monkeypatch.setattr(receiver, "receipt_of", lambda *_: last)
    monkeypatch.setattr(receiver, "snapshot_names", lambda *_: {"first"})
    monkeypatch.setattr(receiver, "_check_unchanged", lambda *_: None)
    async with shared(tmp_path) as world:
        machine = world.served.machine
        await world.cluster.snapshots.take("first")
        tree = tree_of(machine)
        assert receiver.prepare(None, tree, head, b"/photos", "second", print).base_name == "first"
        world.make(world.make(1, b"forged", FOLDER), b"first", FOLDER)
        plant(machine, 1, b"forged")
        with pytest.raises(InvalidError, match="hides the snapshots"):
            receiver.prepare(None, tree, head, b"/photos", "second", print)
