"""The rights of an inode while it is made equal to another one.

A copy gets its content first and its attributes last, and meanwhile it holds old and new content. So until
then it must allow nobody more than both its old rights and its new ones do. Snapshots keep each such moment.
"""

import stat
from typing import NamedTuple, Protocol

from wormfs.core.auth.acls import WithAcls, mode_without_acl
from wormfs.core.model.inline_xattrs import unpack_inline


class WithRights(WithAcls, Protocol):
    """An inode's row, its attributes, or an entry of a local directory."""

    @property
    def uid(self) -> int:
        """As in Inode."""


class Narrowed(NamedTuple):
    """The permission bits and the owner to set. The group's bits also limit the entries of an ACL."""

    mode: int
    uid: int


def rights_of(found: WithRights) -> tuple[int, int, int, bytes]:
    """The mode, the owner, the group and the stored access ACL."""
    return found.mode, found.uid, found.gid, unpack_inline(found.inline_xattrs).access_acl


def narrowed(present: WithRights, wanted: WithRights, *, has_moved: bool = False) -> Narrowed | None:
    """What to set before the content of an inode changes; None if its rights can stay.

    `has_moved`: its old content was below other directories, which may have kept users out.
    """
    (mode, uid, gid, acl), (_, new_uid, new_gid, new_acl) = rights_of(present), rights_of(wanted)
    if not has_moved and rights_of(present) == rights_of(wanted):
        return None
    common = stat.S_IMODE(mode_without_acl(present) & mode_without_acl(wanted))
    if has_moved:
        common &= stat.S_IRWXU
    elif (uid, gid) != (new_uid, new_gid) or acl or new_acl:  # users may change from one class to another
        common = common & stat.S_IRWXU | (common >> 6 & common >> 3 & common & stat.S_IRWXO) * 0o11
    kept = stat.S_ISVTX | stat.S_ISGID * stat.S_ISDIR(mode)  # they give no rights, and protect new entries
    found = Narrowed(common | mode & kept, 0 if has_moved or uid != new_uid else uid)
    return None if found == (stat.S_IMODE(mode), uid) else found


def first_mode(directory: WithAcls, mode: int, gid: int) -> int:
    """The mode with which to make a copy in a directory, which may give it another group or an ACL."""
    gets_group = directory.mode & stat.S_ISGID and directory.gid != gid
    inherits = gets_group or unpack_inline(directory.inline_xattrs).default_acl
    return mode & ~(stat.S_IRWXG | stat.S_IRWXO) if inherits and not stat.S_ISLNK(mode) else mode
