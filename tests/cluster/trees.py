"""Trees with every kind of inode, and everything that a copy of one must keep."""

import os
import stat
from pathlib import Path
from random import Random

from tests.cluster.files import LONG_BYTES, SHORT_BYTES, SMALL_BYTES, digest, scatter

Described = dict[str, tuple[object, ...]]


def make_tree(top: Path, seed: int = 1) -> None:
    """Files of all sizes, with overlays and with holes; links, a fifo, owners, extended attributes."""
    random = Random(seed)
    (top / "sub" / "deep").mkdir(parents=True)
    (top / "empty").touch()
    (top / "small").write_bytes(random.randbytes(SMALL_BYTES))
    (top / "sub" / "short").write_bytes(random.randbytes(SHORT_BYTES))
    long = bytearray(random.randbytes(LONG_BYTES))
    (top / "long").write_bytes(long)
    scatter(top / "long", long, random, 100)
    with (top / "sub" / "deep" / "sparse").open("wb") as file:
        file.seek(3 * LONG_BYTES)
        file.write(b"behind a hole")
        file.truncate(4 * LONG_BYTES)
    os.link(top / "small", top / "sub" / "second name")
    os.link(top / "sub" / "deep" / "sparse", top / "z-sparse")  # its other name moves with a directory
    (top / "link").symlink_to("sub/short")
    os.mkfifo(top / os.fsdecode(b"fifo\xff"))
    os.chown(top / "sub" / "short", 1000, 1001)
    (top / "sub" / "short").chmod(0o4750)
    os.setxattr(top / "small", "user.colour", b"red")
    os.setxattr(top / "sub", "user.colour", b"green")


def change_tree(top: Path) -> None:
    """Change a tree of `make_tree` in every way."""
    with (top / "long").open("r+b") as file:
        file.seek(5_000_000)
        file.write(b"new" * 1000)
        file.truncate(LONG_BYTES - 77)
    (top / "sub" / "deep").rename(top / "moved")
    (top / "sub" / "short").unlink()
    (top / "sub" / "short" / "now a directory").mkdir(parents=True)
    (top / "empty").write_bytes(b"not any more")
    (top / "link").unlink()
    os.link(top / "long", top / "another name")
    os.removexattr(top / "small", "user.colour")
    os.setxattr(top / "sub", "user.size", b"large")
    (top / "sub").chmod(0o700)


def describe(top: Path) -> Described:
    """By path: type, mode, owner, time, extended attributes, content, and the first name of its inode."""
    found: Described = {}
    first_names: dict[int, str] = {}
    for path in [top, *sorted(top.rglob("*"))]:
        name, has = str(path.relative_to(top)), path.lstat()
        content = (
            digest(path) if stat.S_ISREG(has.st_mode) else os.readlink(path) if path.is_symlink() else ""
        )
        names = [each for each in os.listxattr(path, follow_symlinks=False) if each.startswith("user.")]
        xattrs = {each: os.getxattr(path, each) for each in names}
        first_name = first_names.setdefault(has.st_ino, name)
        found[name] = (has.st_mode, has.st_uid, has.st_gid, has.st_mtime_ns, xattrs, content, first_name)
    return found
