"""The limits on one inode's extended attributes."""

import errno

import pytest

from tests.unit.client.masters import masters
from tests.unit.master.test_share_gate import shared
from wormfs.core.errors import NoSpaceError
from wormfs.core.limits import ROOT_INODE
from wormfs.core.namespace.xattrs import check_xattr_space
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import filesystem_pb2 as fs

VALUE = bytes(65536)


async def test_an_inode_takes_256_kib_and_freed_room_is_used_again(tmp_path):
    async with masters(tmp_path) as made, made.mount("one") as one:
        for name in (b"user.1", b"user.2", b"user.3"):
            await one.fs.setxattr(ROOT_INODE, name, VALUE)
        await one.fs.setxattr(ROOT_INODE, b"user.4", VALUE[24:])
        for name, value in ((b"user.4", VALUE[23:]), (b"user.5", b"")):
            with pytest.raises(NoSpaceError, match="256 KiB") as refused:
                await one.fs.setxattr(ROOT_INODE, name, value)
            assert refused.value.errno == errno.ENOSPC
        assert await one.fs.getxattr(ROOT_INODE, b"user.4") == VALUE[24:]
        await one.fs.removexattr(ROOT_INODE, b"user.1")
        await one.fs.setxattr(ROOT_INODE, b"user.5", VALUE)


@pytest.mark.parametrize(("name_bytes", "count"), [(9, 1024), (255, 256)])
def test_the_count_is_limited_and_listxattr_always_fits(name_bytes, count):
    *sizes, last, extra = (b"%0*d" % (name_bytes, number) for number in range(count + 1))
    check_xattr_space(dict.fromkeys(sizes, 0), last, b"")
    with pytest.raises(NoSpaceError):
        check_xattr_space(dict.fromkeys([*sizes, last], 0), extra, b"")


def test_an_inode_past_the_limits_can_rewrite_and_shrink_its_values():
    sizes = {b"%d" % number: 65536 for number in range(2000)}
    check_xattr_space(sizes, b"7", VALUE)
    check_xattr_space(sizes, b"7", b"")
    with pytest.raises(NoSpaceError):
        check_xattr_space(sizes | {b"7": 0}, b"7", b"x")


async def test_a_machine_with_a_share_cannot_ask_to_pass_the_limits(tmp_path):
    async with shared(tmp_path) as world:
        await world.grant("photos")
        async with world.client() as client:
            request = fs.SetXattrRequest(inode=world.inside, value=VALUE, beyond_limits=True)
            for request.name in (b"user.1", b"user.2", b"user.3"):
                await client.call(m.METADATA_SET_XATTR, request)
            request.name = b"user.4"
            with pytest.raises(NoSpaceError):
                await client.call(m.METADATA_SET_XATTR, request)
