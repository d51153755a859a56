"""Options of mount(8) that the kernel leaves to the file system."""

import os
from types import SimpleNamespace

import pytest


@pytest.mark.parametrize(("flags", "syncs"), [((), 0), (("dirsync",), 1), (("sync",), 1)])
async def test_dirsync_makes_each_change_of_a_name_durable(mounting, flags, syncs):
    async with mounting(flags=flags) as mounted:
        filesystem = mounted.filesystem
        filesystem.session = SimpleNamespace(sync=filesystem.sync)
        a, b, c, d, e, f = (mounted.point / name for name in "abcdef")
        changes = [
            (os.mkdir, a),
            (b.touch,),
            (os.link, b, c),
            (os.symlink, b, d),
            (os.mkfifo, e),
            (os.rename, b, f),
            (os.unlink, c),
            (os.rmdir, a),
        ]
        for change in changes:
            before = filesystem.synced
            await mounted.call(*change)
            assert filesystem.synced - before == syncs, change
