"""Programs that look up different names in one directory do not wait for each other."""

import os

import pytest
import trio

from fuse_client import native
from tests.unit.fuse_client.memory_filesystem import MemoryFileSystem

pytestmark = [pytest.mark.fuse, pytest.mark.timeout(60)]
NAMES = ("a", "b", "c")


class Meeting(MemoryFileSystem):
    """Answers no lookup until all have come."""

    def __init__(self):
        super().__init__()
        self.asked, self.all_came = set(), trio.Event()

    async def lookup(self, parent, name):
        self.asked.add(name)
        if len(self.asked) == len(NAMES):
            self.all_came.set()
        await self.all_came.wait()
        return await super().lookup(parent, name)


@pytest.mark.skipif(native.requests is None, reason="libfuse 3.14 alone does not tell the kernel")
async def test_lookups_in_one_directory_run_side_by_side(mounting):
    filesystem = Meeting()
    async with mounting(filesystem) as mounted, trio.open_nursery() as nursery:
        for name in NAMES:
            nursery.start_soon(mounted.call, os.path.exists, mounted.point / name)
        with trio.move_on_after(15):
            await filesystem.all_came.wait()
        asked = len(filesystem.asked)
        filesystem.all_came.set()
    assert asked == len(NAMES)
