"""Removes set-id bits when a file's content or owner changes. core/auth/permissions.py has the rules.

The kernel's FUSE code removes some of these bits by itself, but not at an open with O_TRUNC, and never the
set-gid bit of a file that its group may not execute. For that bit it sends a SETATTR that sets nothing.

FUSE_HANDLE_KILLPRIV_V2 would save a request before each write. But with it, a user's truncation through
overlayfs would look like one of root, and keep the bits.
"""

import stat
from contextlib import suppress
from typing import TYPE_CHECKING

from pyfuse3 import RequestContext

from fuse_client import threads
from fuse_client.raw_requests import RawRequest
from wormfs.core.auth import permissions
from wormfs.core.auth.permissions import Owned, User
from wormfs.core.errors import AccessDeniedError

if TYPE_CHECKING:
    from wormfs.client.filesystem import FileSystem

SET_ID = stat.S_ISUID | stat.S_ISGID
Caller = RequestContext | RawRequest
"""Who sent a request. Its `pid` is the id of the thread."""


def _user(caller: Caller, found: Owned) -> User:
    """The caller who changes `found`. Requests have only the main group, and /proc may hide the others.

    A file then loses set-gid, which is a privilege. On a directory it is none, and so it stays.
    """
    groups = [] if caller.uid == 0 else threads.groups(caller.pid)
    if groups is None:
        groups = [found.gid] if stat.S_ISDIR(found.mode) else []
        if caller.gid != found.gid:
            threads.note_hidden("its groups are unknown: changed files lose set-gid, and directories keep it")
    return User(caller.uid, caller.gid, frozenset((caller.gid, *groups)))


def _changed(found: Owned, mode: int) -> int | None:
    return None if mode == found.mode else stat.S_IMODE(mode)


def mode_after_write(found: Owned, caller: Caller | None = None) -> int | None:
    """The permission bits after a change of the content; None if they stay.

    Without `caller`: the writer is not root, and the kernel has reported it if it is outside the group.
    """
    if not found.mode & SET_ID:
        return None
    user = User(-1, found.gid, frozenset((found.gid,))) if caller is None else _user(caller, found)
    return _changed(found, permissions.mode_after_write(user, found))


def mode_after_setattr(
    found: Owned, caller: Caller, mode: int | None, *, sets_owner: bool, sets_size: bool
) -> int | None:
    """The permission bits that a SETATTR sets; `mode`: those that the kernel sent. None if they stay."""
    if not found.mode & SET_ID:
        return mode
    without_set_uid = stat.S_IMODE(found.mode) & ~stat.S_ISUID if found.mode & stat.S_ISUID else None
    if mode not in (None, without_set_uid):
        return mode  # a chmod, or the kernel has removed set-gid itself
    user = _user(caller, found)
    if sets_owner:
        return _changed(found, permissions.mode_after_chown(user, found))
    if mode is not None:
        return permissions.mode_after_chmod(user, mode, found.gid)
    if sets_size or _may_change(user, found):
        return _changed(found, permissions.mode_after_write(user, found))
    return None


def mode_with_acl(found: Owned, caller: Caller, access_acl: bytes) -> int | None:
    """The permission bits to set together with an access ACL; None if set-gid stays as it is."""
    return (
        permissions.mode_with_acl(_user(caller, found), found, access_acl)
        if found.mode & stat.S_ISGID
        else None
    )


def _may_change(user: User, found: Owned) -> bool:
    """Anybody can cause an empty SETATTR with chown(-1, -1), so it counts only for owners and writers."""
    with suppress(AccessDeniedError):
        if user.uid != found.uid:
            permissions.check_access(user, found, permissions.WRITE)
        return True
    return False


async def take_set_id(filesystem: FileSystem, inode: int, caller: Caller | None = None) -> None:
    """Remove the set-id bits that a change of a file's content removes. `caller`: as `mode_after_write`."""
    if caller is None or caller.uid != 0:
        mode = mode_after_write((await filesystem.getattr(inode)).attributes, caller)
        if mode is not None:
            await filesystem.setattr(inode, mode=mode)
