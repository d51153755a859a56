"""The directory that a rescue writes into.

Only its owner may enter it, so nobody else can change it meanwhile, or run a setuid program in it.
Everything is made by one name relative to an open directory, and never over something that exists. So no
name and no symlink can lead outside.
"""

import errno
import os
import stat
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from wormfs.core.auth.acls import mode_without_acl
from wormfs.core.errors import InvalidError
from wormfs.core.model.inline_xattrs import ACCESS_ACL, DEFAULT_ACL
from wormfs.core.model.records import Inode
from wormfs.core.times import unpack_time

FILES = b"files"
PARTIAL = b"partial"
FOUND = b"lost+found"
WORK = b".work"
RESCUED_BACKUP = "metadata.backup"
REPORT = "report.json"
NAME_MAX_BYTES = 255
FATAL = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO})
"""With these errors of the target the next file would fail, too."""


def prepare(target: Path, disks: Iterable[Path]) -> None:
    """Make the target, or take an empty directory. Raises InvalidError, OSError."""
    for disk in disks:
        if target.is_relative_to(disk):
            raise InvalidError(
                f"{target} is on the disk {disk}, which a rescue only reads: choose another target"
            )
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    _require_empty(target)
    os.chown(target, os.geteuid(), -1)
    target.chmod(0o700)
    with suppress(OSError):  # rescued files must inherit nothing
        os.removexattr(target, DEFAULT_ACL)
    _require_empty(target)  # others could write to it until now
    for name in (FILES, PARTIAL, FOUND, WORK):
        os.mkdir(os.fsencode(target) + b"/" + name, 0o700)


def _require_empty(target: Path) -> None:
    if any(target.iterdir()):
        raise InvalidError(f"{target} is not empty: name a new directory")


def is_safe(name: bytes) -> bool:
    """Whether a name is one entry of a directory."""
    return (
        name not in (b"", b".", b"..")
        and b"/" not in name
        and b"\0" not in name
        and len(name) <= NAME_MAX_BYTES
    )


def open_directory(name: bytes, parent: int | None = None) -> int:
    """A descriptor of a directory, never of a symlink's target."""
    return os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)


def create_file(name: bytes, parent: int) -> int:
    """A descriptor of a new, empty file."""
    return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600, dir_fd=parent)


def set_attributes(name: bytes, parent: int, row: Inode, xattrs: Mapping[bytes, bytes]) -> dict[str, str]:
    """Give an entry its owner, xattrs, mode and times; returns what failed, and why."""
    path = b"/proc/self/fd/%d/%s" % (parent, name)
    failed: dict[str, str] = {}

    def attempt(what: str, step: Callable[[], None]) -> None:
        try:
            step()
        except (OSError, ValueError, OverflowError) as error:
            failed[what] = getattr(error, "strerror", None) or str(error)

    attempt("owner", partial(os.chown, path, row.uid, row.gid, follow_symlinks=False))
    for key, value in xattrs.items():  # after the owner: chown removes file capabilities
        attempt(f"xattr {os.fsdecode(key)!r}", partial(os.setxattr, path, key, value, follow_symlinks=False))
    if not stat.S_ISLNK(row.mode):
        unsafe = stat.S_ISUID | stat.S_ISGID if "owner" in failed else 0
        mode = mode_without_acl(row) if f"xattr {ACCESS_ACL.decode()!r}" in failed else row.mode
        attempt("mode", partial(os.chmod, path, stat.S_IMODE(mode) & ~unsafe))
    times_ns = unpack_time(row.atime_ns), unpack_time(row.mtime_ns)
    attempt("times", partial(os.utime, path, ns=times_ns, follow_symlinks=False))
    return failed
