"""Inode flags, as chattr(1) sets them, and the changes that they forbid, as on ext4.

The numbers are Linux's (FS_*_FL). The kernel checks who may set flags, as it checks all permissions.
"""

from wormfs.core.errors import InvalidError, NotPermittedError
from wormfs.core.model.records import Inode

IMMUTABLE = 0x10
APPEND_ONLY = 0x20
NO_DUMP = 0x40  # only for backup programs: WormFS ignores it
NO_ATIME = 0x80  # reading the file does not change its access time

KEPT = IMMUTABLE | APPEND_ONLY | NO_DUMP | NO_ATIME
_GUARDED = IMMUTABLE | APPEND_ONLY


def check_flags(flags: int) -> None:
    """Check flags to set. Raises InvalidError for flags that WormFS does not store."""
    if flags & ~KEPT:
        raise InvalidError(f"inode flags {flags & ~KEPT:#x} are not supported; a, d, i and A are (chattr)")


def check_changeable(row: Inode) -> None:
    """Check that permissions, names, size and extended attributes may change. Raises NotPermittedError."""
    if row.flags & _GUARDED:
        raise _refusal(row)


def check_not_immutable(row: Inode) -> None:
    """Check that times may be set, or entries added to a directory. Raises NotPermittedError."""
    if row.flags & IMMUTABLE:
        raise _refusal(row)


def check_writable(inode: int, flags: int, *, appends: bool) -> None:
    """Check that a file with these flags may be written or opened for writing. Raises NotPermittedError."""
    if flags & IMMUTABLE or (flags & APPEND_ONLY and not appends):
        raise NotPermittedError(f"inode {inode} is {'immutable' if flags & IMMUTABLE else 'append-only'}")


def _refusal(row: Inode) -> NotPermittedError:
    kind = "immutable" if row.flags & IMMUTABLE else "append-only"
    return NotPermittedError(f"inode {row.inode} is {kind}")
