"""Inodes that an earlier release let pass the limits on extended attributes."""

import errno
import os
import random

import pytest
import trio

from tests.cluster.test_snapshot_streams import piped
from wormfs.client.filesystem import open_filesystem

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(1200)]


def xattrs(path):
    return {name: os.getxattr(path, name) for name in os.listxattr(path) if name.startswith("user.")}


@pytest.mark.parametrize("count", [40, pytest.param(800, marks=pytest.mark.unsampled)])
def test_they_open_shrink_clone_and_go_through_a_stream(cluster, count):
    made = cluster(nodes=1, disks=3, policy="2+1", engine="etcd")  # its entries have 1 MiB at most
    mount = made.mount()
    values = {f"user.{number}": random.randbytes(65536) for number in range(count)}
    wanted = {"": dict(list(values.items())[:36]), "f": values}
    (mount / "tree").mkdir()
    (mount / "tree/f").write_bytes(b"content")

    async def overfill():
        async with open_filesystem([made.local(1)], label="test") as files:
            for path, some in wanted.items():
                inode = (await files.resolve(f"/tree/{path}".encode())).attributes.inode
                for name, value in some.items():
                    await files.setxattr(inode, name.encode(), value, beyond_limits=True)

    trio.run(overfill)
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        os.setxattr(mount / "tree/f", "user.more", b"")
    os.setxattr(mount / "tree/f", "user.0", b"short")
    os.removexattr(mount / "tree/f", "user.1")
    values["user.0"] = b"short"
    del values["user.1"]
    (mount / "tree/f").chmod(0o640)

    made.wormfs("clone", "/tree", "/clone")
    made.wormfs("snapshot create", "a")
    stream = piped(made, "send", "--path", "/tree", "a").stdout
    cut = piped(made, "receive", "/copy", "--name", "b", stream=stream[: len(stream) // 3])
    assert b"ends too early" in cut.stderr
    token = made.wormfs("snapshot receive", "/copy", "--token").strip()
    rest = piped(made, "send", "--path", "/tree", "a", "--resume", token).stdout
    done = piped(made, "receive", "/copy", "--name", "b", stream=rest)
    assert (done.returncode, done.stderr) == (0, b"")

    source = (mount / "tree/f").stat()
    for top in ("tree", "clone", "copy"):
        assert [path for path, some in wanted.items() if xattrs(mount / top / path) != some] == [], top
        file = mount / top / "f"
        assert (file.read_bytes(), file.stat().st_mode) == (b"content", source.st_mode)
        assert file.stat().st_mtime_ns == source.st_mtime_ns
