"""Namespace rules: pure functions from a view of the state and a command to events.

Errors, and the order of the checks, are those of Linux (fs/namei.c). Times, link counts and set-gid
inheritance are those of ext4. These rules do not check the caller's permissions: the kernel does
(default_permissions).
"""

import stat
from typing import NamedTuple

from wormfs.core.auth.acls import inherited
from wormfs.core.errors import (
    CrossShareError,
    ExistsError,
    InvalidError,
    IsADirectoryWormError,
    NameTooLongError,
    NotDirectoryError,
    NotEmptyError,
    NotFoundError,
    NotPermittedError,
    NotSupportedError,
    NoXattrError,
    RangeError,
    StaleError,
    TooLargeError,
    TooManyLinksError,
)
from wormfs.core.events import (
    AttributesSet,
    EntryLinked,
    EntryRemoved,
    Event,
    FileTruncated,
    FlagsSet,
    InlineXattrsUsed,
    InodeMade,
    XattrRemoved,
    XattrSet,
)
from wormfs.core.layout.file_map import plan_truncate
from wormfs.core.limits import (
    FILE_SIZE_MAX_BYTES,
    LINK_MAX,
    NAME_MAX_BYTES,
    ROOT_INODE,
    TARGET_MAX_BYTES,
    XATTR_NAME_MAX_BYTES,
    XATTR_VALUE_MAX_BYTES,
)
from wormfs.core.model.inline_xattrs import INLINE_FIELDS, without_capability
from wormfs.core.model.inode_flags import check_changeable, check_flags, check_not_immutable, check_not_sealed
from wormfs.core.model.mirrors import SET_ASIDE_NAME, SET_ASIDE_PATH
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import check_not_reserved
from wormfs.core.namespace.xattrs import check_xattr_flags, check_xattr_space, set_inline
from wormfs.core.placement.policies import policy_below
from wormfs.core.shares.membership import check_no_share, share_below, share_of
from wormfs.core.state import At, Decision, StateView, Touch

_TYPES = frozenset(
    (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK, stat.S_IFIFO, stat.S_IFSOCK, stat.S_IFCHR, stat.S_IFBLK)
)
_PERMISSIONS = 0o7777
_SLASH = ord("/")  # bytes find a number much faster than other bytes


class Granted(NamedTuple):
    """The numbers of a new inode and of its policy, if a mount got them ahead."""

    inode: int
    policy: int


def check_name(name: bytes) -> None:
    """Check an entry's name: 1 to 255 bytes, no '/' or NUL, not '.' or '..'.

    Raises NameTooLongError, NotFoundError (empty), InvalidError.
    """
    if len(name) > NAME_MAX_BYTES:
        raise NameTooLongError(f"a name of {len(name)} bytes; at most {NAME_MAX_BYTES}")
    if not name:
        raise NotFoundError("an empty name names nothing")
    if _SLASH in name or 0 in name or name in {b".", b".."}:
        raise InvalidError(f"{name!r} cannot name an entry")


def existing_inode(view: StateView, inode: int) -> Inode:
    """The inode's row; StaleError when it is gone."""
    row = view.inodes.get(inode)
    if row is None:
        raise StaleError(f"inode {inode} does not exist any more")
    return row


def directory(view: StateView, inode: int) -> Inode:
    """The row of a directory in which entries may be looked up.

    Raises NotFoundError when it was removed (as Linux answers inside a removed directory),
    NotDirectoryError.
    """
    row = view.inodes.get(inode)
    if row is None:
        raise NotFoundError(f"directory {inode} was removed")
    if not row.is_dir:
        raise NotDirectoryError(f"inode {inode} is not a directory")
    return row


def existing_child(view: StateView, parent: int, name: bytes) -> Inode:
    """The inode with this name. Raises NotFoundError when there is none."""
    inode = view.names.get(parent, name)
    row = None if inode is None else view.inodes.get(inode)
    if row is None:
        raise NotFoundError(f"no entry {name!r} in directory {parent}")
    return row


def made_inode(event: InodeMade, at: At) -> Inode:
    """The row that an InodeMade creates."""
    is_dir = event.mode & 0o170000 == stat.S_IFDIR
    return Inode(
        event.inode,
        event.parent if is_dir else 0,
        event.mode,
        2 if is_dir else 1,
        event.uid,
        event.gid,
        event.rdev,
        len(event.target),
        0,
        at.time_ns,
        at.time_ns,
        at.time_ns,
        at.sequence,
        event.stripe_size_bytes,
        event.target or event.inline_xattrs,
        at.time_ns,
        0,
        event.policy_number,
        event.share,
    )


def root_inode(stripe_size_bytes: int, at: At) -> Inode:
    """The root directory of a new cluster."""
    event = InodeMade(ROOT_INODE, ROOT_INODE, b"", stat.S_IFDIR | 0o755, 0, 0, 0, b"", stripe_size_bytes)
    return made_inode(event, at)


def relinked(row: Inode, link_delta: int, at: At) -> Inode:
    """An inode that gained or lost names; a directory has one name, so losing it leaves no link."""
    if row.is_dir:
        nlink = 0 if link_delta < 0 else row.nlink + link_delta
        return row.changed(row.parent, nlink, row.mtime_ns, at.time_ns, at.sequence)
    return row.changed(0, row.nlink + link_delta, row.mtime_ns, at.time_ns, at.sequence)


def moved_to(row: Inode, parent: int, at: At) -> Inode:
    """An inode that was renamed into directory `parent`."""
    return row.changed(parent if row.is_dir else 0, row.nlink, row.mtime_ns, at.time_ns, at.sequence)


def entries_changed(row: Inode, subdirectory_delta: int, at: At) -> Inode:
    """A directory whose entries changed."""
    return row.changed(row.parent, row.nlink + subdirectory_delta, at.time_ns, at.time_ns, at.sequence)


def attributes_set(row: Inode, event: AttributesSet, at: At) -> Inode:
    """An inode after AttributesSet."""
    return row._replace(
        mode=row.mode if event.mode is None else event.mode,
        uid=row.uid if event.uid is None else event.uid,
        gid=row.gid if event.gid is None else event.gid,
        atime_ns=row.atime_ns if event.atime_ns is None else event.atime_ns,
        mtime_ns=row.mtime_ns if event.mtime_ns is None else event.mtime_ns,
        target=row.target if event.inline_xattrs is None else event.inline_xattrs,
        ctime_ns=event.ctime_ns,
        change=at.sequence,
    )


def mtime_kept(row: Inode, at: At) -> AttributesSet:
    """Follows a change of a directory's entries that its users are not to notice."""
    return AttributesSet(row.inode, None, None, None, None, row.mtime_ns, at.time_ns, None)


def flags_set(row: Inode, flags: int, at: At) -> Inode:
    """An inode after FlagsSet."""
    return row._replace(flags=flags, ctime_ns=at.time_ns, change=at.sequence)


def _existing_node(view: StateView, parent: int, name: bytes, found: int, *, may_open: bool) -> Decision:
    row = existing_inode(view, found)
    if may_open and row.is_file:
        return Decision((), row)
    if may_open and row.is_dir:
        raise IsADirectoryWormError(f"{name!r} in directory {parent} is a directory")
    raise ExistsError(f"{name!r} in directory {parent} exists")


def decide_make_node(
    view: StateView,
    at: At,
    *,
    parent: int,
    name: bytes,
    mode: int,
    uid: int,
    gid: int,
    rdev: int = 0,
    target: bytes = b"",
    exclusive: bool = True,
    granted: Granted | None = None,
    masked_bits: int = 0,
) -> Decision:
    """Make a file, directory, symlink or special file. Without `exclusive`, return an existing file."""
    holder = directory(view, parent)
    check_name(name)
    kind = stat.S_IFMT(mode) or stat.S_IFREG
    if kind not in _TYPES:
        raise InvalidError(f"mode {mode:o} has no known file type")
    if kind == stat.S_IFLNK:
        _check_target(target)
    elif target:
        raise InvalidError("only a symlink has a target")
    found = view.names.get(parent, name)
    if found is not None:
        may_open = not exclusive and kind == stat.S_IFREG
        return _existing_node(view, parent, name, found, may_open=may_open)
    check_not_reserved(name)
    if not holder.nlink:
        raise NotFoundError(f"directory {parent} was removed")
    check_not_immutable(holder)
    bits = mode & _PERMISSIONS
    if holder.mode & stat.S_ISGID:
        gid = holder.gid
        if kind == stat.S_IFDIR:
            bits |= stat.S_ISGID
    if kind not in (stat.S_IFCHR, stat.S_IFBLK):
        rdev = 0
    mode, acls = inherited(holder.inline_xattrs, kind | bits, masked_bits)
    number, policy = granted or (view.inodes.next_number, policy_below(view, holder))
    event = InodeMade(
        number,
        parent,
        name,
        mode,
        uid,
        gid,
        rdev,
        target,
        view.policies.all[policy].stripe_size_bytes,
        policy if kind == stat.S_IFREG else 0,
        share_below(view, holder),
        acls,
    )
    return Decision((event,), made_inode(event, at), (Touch(parent, (name,)),), True)


def _check_target(target: bytes) -> None:
    if not target:
        raise NotFoundError("a symlink's target cannot be empty")
    if len(target) > TARGET_MAX_BYTES:
        raise NameTooLongError(f"a target of {len(target)} bytes; at most {TARGET_MAX_BYTES}")
    if b"\0" in target:
        raise InvalidError("a symlink's target cannot hold a NUL")


def decide_link(view: StateView, at: At, *, inode: int, parent: int, name: bytes) -> Decision:
    """Give an inode one more name."""
    row = existing_inode(view, inode)
    holder = directory(view, parent)
    check_name(name)
    if view.names.get(parent, name) is not None:
        raise ExistsError(f"{name!r} in directory {parent} exists")
    check_not_reserved(name)
    if not holder.nlink:
        raise NotFoundError(f"directory {parent} was removed")
    check_linkable(view, row, holder)
    check_changeable(row)
    event = EntryLinked(inode, parent, name)
    return Decision((event,), relinked(row, 1, at), (Touch(parent, (name,)), Touch(inode)))


def check_linkable(view: StateView, row: Inode, holder: Inode) -> None:
    """Check that an inode can have one more name in a directory, whatever its own flags are."""
    if row.is_dir:
        raise NotPermittedError.about(row.inode, "is a directory: it has one name")
    if not row.nlink and not row.parent:
        raise NotFoundError(f"inode {row.inode} has no name left to link from")
    check_not_immutable(holder)
    if share_of(view, row) != share_below(view, holder):
        raise CrossShareError(f"inode {row.inode} and directory {holder.inode} are in different shares")
    if row.nlink >= LINK_MAX:
        raise TooManyLinksError.about(row.inode, f"has {LINK_MAX} links already")


def decide_unlink(view: StateView, at: At, *, parent: int, name: bytes) -> Decision:
    """Remove a name of anything but a directory."""
    holder = directory(view, parent)
    check_name(name)
    row = existing_child(view, parent, name)
    check_removable(holder, row)
    if row.is_dir:
        raise IsADirectoryWormError(f"{name!r} in directory {parent} is a directory")
    event = EntryRemoved(parent, name, row.inode, 0 if row.is_file else row.mode)
    return Decision((event,), relinked(row, -1, at), (Touch(parent, (name,)), Touch(row.inode)))


def decide_remove_dir(view: StateView, at: At, *, parent: int, name: bytes) -> Decision:
    """Remove an empty directory."""
    holder = directory(view, parent)
    check_name(name)
    row = existing_child(view, parent, name)
    check_removable(holder, row)
    if not row.is_dir:
        raise NotDirectoryError(f"{name!r} in directory {parent} is not a directory")
    check_no_share(view, row)  # first, so that `rm -r` can learn it before it empties the share
    events: tuple[EntryRemoved, ...] = (directory_removed(parent, name, row),)
    if view.names.has_any(row.inode):
        if view.names.get(row.inode, SET_ASIDE_NAME) is None or view.names.page(row.inode, b"", 1):
            raise NotEmptyError(f"directory {name!r} in directory {parent} has entries")
        events = *set_aside_removed(view, row.inode), *events
    return Decision(events, relinked(row, -1, at), (Touch(parent, (name,)), Touch(row.inode)))


def set_aside_removed(view: StateView, top: int) -> tuple[EntryRemoved, ...]:
    """What else to log when the top of a former mirror's target is removed. Raises NotEmptyError."""
    if (aside := view.names.get(top, SET_ASIDE_NAME)) is None:
        return ()
    if view.names.has_any(aside):
        raise NotEmptyError(f"a mirror has set files aside in its {SET_ASIDE_PATH.decode()}: remove them")
    return (directory_removed(top, SET_ASIDE_NAME, existing_inode(view, aside)),)


def directory_removed(parent: int, name: bytes, row: Inode) -> EntryRemoved:
    """The event for the removal of an empty directory."""
    return EntryRemoved(parent, name, row.inode, row.mode, row.uid, row.gid, row.inline_xattrs)


def check_removable(holder: Inode, row: Inode) -> None:
    """Check that the flags of the directory and the inode allow removing a name. Raises NotPermittedError."""
    check_changeable(holder)
    check_changeable(row)


def decide_set_attr(
    view: StateView,
    at: At,
    *,
    inode: int,
    mode: int | None = None,
    uid: int | None = None,
    gid: int | None = None,
    size_bytes: int | None = None,
    atime_ns: int | None = None,
    mtime_ns: int | None = None,
    ctime_ns: int | None = None,
    flags: int | None = None,
    touch: bool = False,
    **inline: bytes,
) -> Decision:
    """Set the given attributes. A new size cuts or extends the file, and sets mtime unless one is given.

    `touch`: the given times are the current time, which append-only files allow.
    `inline`: ACLs and file capabilities, as for `set_inline`.
    """
    row = existing_inode(view, inode)
    events: list[Event] = []
    sets_access = mode is not None or uid is not None or gid is not None or bool(inline)
    dates = not touch and (atime_ns is not None or mtime_ns is not None)
    if dates or sets_access or size_bytes is not None:
        check_changeable(row)
    elif flags is None or any(value is not None for value in (atime_ns, mtime_ns, ctime_ns)):
        check_not_immutable(row)
    change = None
    if size_bytes is not None:
        check_size(row, size_bytes)
        cut = FileTruncated(inode, size_bytes, at.time_ns if mtime_ns is None else mtime_ns)
        events.append(cut)
        change = plan_truncate(view, row, cut, at)
        row = change.inode
    if (
        sets_access
        or atime_ns is not None
        or ctime_ns is not None
        or (mtime_ns is not None and size_bytes is None)
    ):
        mode, packed = _new_access(row, mode, inline, sets_owner=uid is not None or gid is not None)
        if packed and not row.inline_xattrs and not view.inodes.inline_xattrs_used:
            events.append(InlineXattrsUsed())
        changed = at.time_ns if ctime_ns is None else ctime_ns
        event = AttributesSet(inode, mode, uid, gid, atime_ns, mtime_ns, changed, packed)
        events.append(event)
        row = attributes_set(row, event, at)
    if flags is not None and flags != row.flags:
        check_not_sealed(inode, row.flags)
        check_flags(flags)
        events.append(FlagsSet(inode, flags))
        row = flags_set(row, flags, at)
    if not events:
        return Decision((), row)
    touched = (Touch(inode, (), True, size_bytes is not None),)
    return Decision(tuple(events), row, touched, change=change)


def then_set_times(decision: Decision, at: At, atime_ns: int, mtime_ns: int) -> Decision:
    """Add to a decision that changes a file what `decide_set_attr` would do after it with these times."""
    row = decision.inode
    assert row is not None
    check_changeable(row)
    event = AttributesSet(row.inode, None, None, None, atime_ns, mtime_ns, at.time_ns, None)
    return decision._replace(events=(*decision.events, event), inode=attributes_set(row, event, at))


def _new_access(
    row: Inode, mode: int | None, inline: dict[str, bytes], *, sets_owner: bool
) -> tuple[int | None, bytes | None]:
    """The mode and the inline attributes for an AttributesSet."""
    if mode is not None:
        mode = stat.S_IFMT(row.mode) | mode & _PERMISSIONS
    packed = before = row.inline_xattrs
    if sets_owner and not row.is_dir:
        packed = without_capability(packed)
    if inline:
        mode, packed = set_inline(mode or row.mode, packed, **inline)
    return mode, None if packed == before else packed


def check_size(row: Inode, size_bytes: int) -> None:
    """Check that an inode may be cut or extended to a size."""
    check_content(row)
    if size_bytes > FILE_SIZE_MAX_BYTES:
        raise TooLargeError.at(row.inode, f"no file may reach past {FILE_SIZE_MAX_BYTES} bytes")


def check_content(row: Inode) -> None:
    """Check that an inode has content: IsADirectoryWormError, InvalidError for symlinks and specials."""
    if row.is_dir:
        raise IsADirectoryWormError(f"inode {row.inode} is a directory")
    if not row.is_file:
        raise InvalidError.about(row.inode, "is not a regular file")


def _check_xattr_name(name: bytes) -> None:
    if not name or len(name) > XATTR_NAME_MAX_BYTES or b"\0" in name:
        raise RangeError(f"an attribute name of {len(name)} bytes; 1 to {XATTR_NAME_MAX_BYTES}, no NUL")
    if name in INLINE_FIELDS:  # clients that know them send a SetAttr
        raise NotSupportedError(f"this client is too old to change {name.decode()}: upgrade WormFS there")


def decide_set_xattr(
    view: StateView,
    at: At,
    *,
    inode: int,
    name: bytes,
    value: bytes,
    flags: int = 0,
    beyond_limits: bool = False,
) -> Decision:
    """Set an extended attribute.

    `beyond_limits`: to copy an inode that is past those of core/namespace/xattrs.py.
    """
    row = existing_inode(view, inode)
    _check_xattr_name(name)
    check_changeable(row)
    if len(value) > XATTR_VALUE_MAX_BYTES:
        raise RangeError(f"an attribute value of {len(value)} bytes; at most {XATTR_VALUE_MAX_BYTES}")
    check_xattr_flags(inode, name, flags, view.inodes.xattr(inode, name) is not None)
    if not beyond_limits:
        check_xattr_space(view.inodes.xattr_sizes(inode), name, value)
    after = row._replace(ctime_ns=at.time_ns, change=at.sequence)
    return Decision((XattrSet(inode, name, value),), after, (Touch(inode),))


def decide_remove_xattr(view: StateView, at: At, *, inode: int, name: bytes) -> Decision:
    """Remove an extended attribute."""
    row = existing_inode(view, inode)
    _check_xattr_name(name)
    check_changeable(row)
    if view.inodes.xattr(inode, name) is None:
        raise NoXattrError.about(inode, f"has no attribute {name!r}")
    after = row._replace(ctime_ns=at.time_ns, change=at.sequence)
    return Decision((XattrRemoved(inode, name),), after, (Touch(inode),))
