"""A share becomes read-only in two steps, also for a client that does not follow the rules."""

import stat
from pathlib import Path

import pytest
import trio.testing

from tests.unit.node.serving import FILE, serving
from wormfs.core.errors import ReadOnlyError
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.shares.membership import decide_make_share
from wormfs.metadata.operations import content
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2


async def test_a_writer_saves_its_bytes_and_then_nobody_commits(tmp_path: Path) -> None:
    async with serving(tmp_path) as served, served.mount() as mount:
        request = filesystem_pb2.MakeNodeRequest(parent=1, name=b"share", mode=stat.S_IFDIR)
        top = (await mount.command(m.METADATA_MAKE_NODE, request)).attributes.inode
        served.machine.change(lambda state: decide_make_share(state, "share", existing_inode(state, top)))
        make = filesystem_pb2.MakeNodeRequest(parent=top, name=b"file", mode=FILE, open=True)
        inode = (await mount.command(m.METADATA_MAKE_NODE, make)).attributes.inode
        mount.holding = True
        mount.nursery.start_soon(served.master.watch_unpaid)
        served.master.set_unpaid({1: "not paid"})
        recall = await mount.recalled()
        await mount.take_lease(inode)  # as for mapped pages that its kernel writes back
        assert (await mount.commit(inode, b"taken before")).size_bytes == 12
        await mount.answer(recall)
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(ReadOnlyError, match="not paid"):
            await mount.take_lease(inode)
        without_lease = metadata_pb2.CommitWriteRequest(inode=inode, size_bytes=100)
        without_lease.extents.add(data=b"x" * 100)
        with pytest.raises(ReadOnlyError, match="not paid"):
            await served.master.perform(content.COMMIT_WRITE, without_lease)
        served.master.set_unpaid({})
        await mount.take_lease(inode)
        assert (await mount.commit(inode, b"after the payment")).size_bytes == 17
