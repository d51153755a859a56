"""Access times by the rules of relatime: reported many at a time, without invalidating any cache."""

import os
from pathlib import Path

import pytest

from tests.unit.client.masters import Mount, masters
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.access_times import counts_as_read
from wormfs.rpc.v1 import types_pb2

pytestmark = pytest.mark.timeout(30)
S = 1_000_000_000


@pytest.mark.parametrize(
    ("atime_s", "mtime_s", "ctime_s", "now_s", "counts"),
    [
        (10, 10, 10, 11, True),  # never read since its creation
        (11, 10, 10, 12, False),
        (11, 12, 10, 13, True),
        (11, 10, 12, 13, True),
        (11, 10, 10, 11 + 86_399, False),
        (11, 10, 10, 11 + 86_400, True),
    ],
)
def test_which_reads_count(atime_s: int, mtime_s: int, ctime_s: int, now_s: int, counts: bool) -> None:
    assert counts_as_read(atime_s * S, mtime_s * S, ctime_s * S, now_s * S) is counts


async def make(mount: Mount, name: bytes) -> types_pb2.Attributes:
    _, handle = await mount.fs.create(ROOT_INODE, name, 0o644, 0, 0, os.O_RDWR)
    await mount.fs.write(handle, 0, b"content")
    await mount.fs.release(handle)
    return (await mount.fs.getattr(handle.inode)).attributes


async def test_reads_are_told_once_and_recall_nobody(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        has = [await make(one, b"%d" % number) for number in range(3)]
        seen = [(await two.fs.getattr(each.inode)).attributes for each in has]
        sequence = made.machine.sequence
        times = one.fs.access_times
        assert [times.read(each) for each in has] == [True, True, True]
        assert not times.read(has[0])
        assert times.of(has[0]) > has[0].atime_ns
        await times.tell()
        await times.tell()
        assert made.machine.sequence == sequence + 1  # one event for all inodes
        assert not made.service.leases.recalls
        for each, before in zip(has, seen, strict=True):
            told = (await two.fs.lookup(ROOT_INODE, b"%d" % has.index(each))).attributes
            assert told.atime_ns == times.of(each) > before.atime_ns
            assert (told.change, told.ctime_ns) == (before.change, before.ctime_ns)


async def test_a_later_change_takes_the_place_of_a_read(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        has = await make(one, b"f")
        assert one.fs.access_times.read(has)
        await two.fs.setattr(has.inode, atime_ns=5)
        one.fs.access_times._unreported[has.inode] = has.ctime_ns  # as if the Recall had not arrived
        await one.fs.access_times.tell()
        assert one.fs.access_times.of((await one.fs.getattr(has.inode)).attributes) == 5
