"""Inode flags, as chattr(1) sets them, and the changes that they forbid, as on ext4.

The numbers are Linux's (FS_*_FL). The kernel checks who may set flags, as it checks all permissions.
"""

from wormfs.core.errors import InvalidError, NotPermittedError, RetainedError
from wormfs.core.model.records import Inode

IMMUTABLE = 0x10
APPEND_ONLY = 0x20
NO_DUMP = 0x40  # only for backup programs: WormFS ignores it
NO_ATIME = 0x80  # reading the file does not change its access time
SEALED = 0x0100_0000  # it has a lock (core/retention). Linux does not use this bit, and chattr cannot set it

KEPT = IMMUTABLE | APPEND_ONLY | NO_DUMP | NO_ATIME
_FROZEN = IMMUTABLE | SEALED
_GUARDED = _FROZEN | APPEND_ONLY


def shown_flags(flags: int) -> int:
    """The flags that clients get. To lsattr, and to mounts of release 0.4.0, a sealed file is immutable."""
    return flags | IMMUTABLE if flags & SEALED else flags


def check_not_sealed(inode: int, flags: int) -> None:
    """Check that retention does not keep a file with these flags. Raises RetainedError."""
    if flags & SEALED:
        raise RetainedError.about(inode, "is sealed: `wormfs retention show` says until when")


def check_flags(flags: int) -> None:
    """Check flags to set. Raises InvalidError for flags that WormFS does not store."""
    if flags & ~KEPT:
        raise InvalidError(f"inode flags {flags & ~KEPT:#x} are not supported; a, d, i and A are (chattr)")


def check_changeable(row: Inode) -> None:
    """Check that permissions, names, size and extended attributes may change. Raises NotPermittedError."""
    if row.flags & _GUARDED:
        _refuse(row.inode, row.flags, is_dir=row.is_dir)


def check_not_immutable(row: Inode) -> None:
    """Check that times may be set, or entries added to a directory. Raises NotPermittedError."""
    if row.flags & _FROZEN:
        _refuse(row.inode, row.flags, is_dir=row.is_dir)


def check_writable(inode: int, flags: int, *, appends: bool) -> None:
    """Check that a file with these flags may be written or opened for writing. Raises NotPermittedError."""
    if flags & _FROZEN or (flags & APPEND_ONLY and not appends):
        _refuse(inode, flags)


def _refuse(inode: int, flags: int, *, is_dir: bool = False) -> None:
    check_not_sealed(inode, flags)
    flag, letter = ("immutable", "i") if flags & IMMUTABLE else ("append-only", "a")
    predicate = f"is {flag}: `chattr -{letter}` removes that flag"
    raise NotPermittedError.about(inode, predicate, "directory" if is_dir else "inode")
