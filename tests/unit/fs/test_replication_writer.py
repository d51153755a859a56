"""`snapshot receive` runs as root in directories that users may change meanwhile."""

import os
import stat

from tests.unit.client.masters import masters
from wormfs.core.limits import ROOT_INODE
from wormfs.fs.replication.writer import TreeWriter
from wormfs.rpc.v1.snapshot_stream_pb2 import StreamRecord


async def test_a_file_that_a_user_swapped_in_does_not_get_the_owner_and_mode(tmp_path):
    change = {"path": b"su", "new": {"mode": stat.S_IFREG | 0o4755, "uid": 0, "gid": 0}}
    async with masters(tmp_path) as made, made.mount("one") as one:
        fs = one.fs
        writer = TreeWriter(fs, ROOT_INODE, 0)
        await writer.follow(StreamRecord(begin={"change": change}))
        await fs.rename(ROOT_INODE, b"su", ROOT_INODE, b"aside", 0)
        _, handle = await fs.create(ROOT_INODE, b"su", 0o644, 1000, 1000, os.O_WRONLY)
        await fs.release(handle)
        await writer.follow(StreamRecord(finish=change))
        found = [(await fs.lookup(ROOT_INODE, name)).attributes for name in (b"su", b"aside")]
        assert [(each.uid, stat.S_IMODE(each.mode)) for each in found] == [(1000, 0o644), (0, 0o4755)]
