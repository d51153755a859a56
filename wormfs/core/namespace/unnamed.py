"""Files that are made without a name (O_TMPFILE), and may get one later.

Such a file is an orphan from the start: it exists only while it is open. Until it gets a name, its `parent`
is the directory it was made in. A file that lost its last name has no `parent`, and cannot get a name again.
"""

import stat

from wormfs.core.auth.acls import inherited
from wormfs.core.errors import NotFoundError
from wormfs.core.events import UnnamedMade
from wormfs.core.model.inode_flags import check_not_immutable
from wormfs.core.model.records import Inode
from wormfs.core.namespace.changes import directory
from wormfs.core.placement.policies import cold_number, policy_below
from wormfs.core.shares.membership import share_below
from wormfs.core.state import At, Decision, StateView


def unnamed_inode(event: UnnamedMade, at: At) -> Inode:
    """The inode that an UnnamedMade creates."""
    return Inode(
        inode=event.inode,
        parent=event.parent,
        mode=event.mode,
        nlink=0,
        uid=event.uid,
        gid=event.gid,
        rdev=0,
        size_bytes=0,
        allocated_bytes=0,
        atime_ns=at.time_ns,
        mtime_ns=at.time_ns,
        ctime_ns=at.time_ns,
        change=at.sequence,
        stripe_size_bytes=event.stripe_size_bytes,
        target=event.inline_xattrs,
        birth_ns=at.time_ns,
        flags=0,
        policy=event.policy_number,
        share=event.share,
    )


def decide_make_unnamed(
    view: StateView,
    at: At,
    *,
    parent: int,
    mode: int,
    uid: int,
    gid: int,
    masked_bits: int = 0,
    cold: bool = False,
) -> Decision:
    """Make a regular file without a name. Its directory does not change. `cold`: see core/cold_files.py."""
    holder = directory(view, parent)
    if not holder.nlink:
        raise NotFoundError(f"directory {parent} was removed")
    check_not_immutable(holder)
    if holder.mode & stat.S_ISGID:
        gid = holder.gid
    mode, acls = inherited(holder.inline_xattrs, stat.S_IFREG | stat.S_IMODE(mode), masked_bits)
    policy = policy_below(view, holder)
    policy = cold_number(view, policy) if cold else policy
    stripe_size = view.policies.all[policy].stripe_size_bytes
    share = share_below(view, holder)
    event = UnnamedMade(view.inodes.next_number, parent, mode, uid, gid, stripe_size, policy, share, acls)
    return Decision((event,), unnamed_inode(event, at), created=True)
