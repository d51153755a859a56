"""What the library tells about files, in the forms of Python's `os` module."""

import os
import posixpath
import stat
from typing import NamedTuple

from wormfs.core.namespace.conditions import version_of, version_text
from wormfs.core.times import unpack_time
from wormfs.rpc.v1.types_pb2 import Attributes

BLOCK_BYTES = 1 << 20


def stat_of(has: Attributes) -> os.stat_result:
    """An inode's attributes as `os.stat` gives them."""
    times_ns = {"atime": has.atime_ns, "mtime": has.mtime_ns, "ctime": has.ctime_ns}
    more: dict[str, float] = {
        "st_blksize": BLOCK_BYTES,
        "st_blocks": -(-has.allocated_bytes // 512),
        "st_rdev": has.rdev,
    }
    seconds = []
    for name, packed in times_ns.items():
        time_ns = unpack_time(packed)
        more[f"st_{name}_ns"], more[f"st_{name}"] = time_ns, time_ns / 1e9
        seconds.append(time_ns // 10**9)
    return os.stat_result(
        (has.mode, has.inode, 0, has.nlink, has.uid, has.gid, has.size_bytes, *seconds), more
    )


class DiskUsage(NamedTuple):
    """In bytes, as `shutil.disk_usage`. `free` is what files can still take, after parity and quotas."""

    total: int
    used: int
    free: int


class DirEntry:
    """A name in a directory, as `os.DirEntry`. It needs no further request, and follows no symbolic link."""

    __slots__ = ("_attributes", "name", "path")

    def __init__(self, directory: str, name: bytes, attributes: Attributes) -> None:
        self.name = os.fsdecode(name)
        self.path = posixpath.join(directory, self.name)
        self._attributes = attributes

    def __repr__(self) -> str:
        return f"<DirEntry {self.path!r}>"

    def __fspath__(self) -> str:
        return self.path

    def inode(self) -> int:
        """The inode number."""
        return self._attributes.inode

    def is_dir(self) -> bool:
        """Whether the entry is a directory."""
        return stat.S_ISDIR(self._attributes.mode)

    def is_file(self) -> bool:
        """Whether the entry is a regular file."""
        return stat.S_ISREG(self._attributes.mode)

    def is_symlink(self) -> bool:
        """Whether the entry is a symbolic link."""
        return stat.S_ISLNK(self._attributes.mode)

    def stat(self) -> os.stat_result:
        """The attributes at the time of the listing."""
        return stat_of(self._attributes)

    def version(self) -> str:
        """The version at the time of the listing, for `if_match`."""
        return version_text(version_of(self._attributes))
