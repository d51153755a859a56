"""Rules for copying inodes out of a snapshot. The copy shares all stripes, and has the source's attributes.

A file takes one step for each page of its map that holds data, so most files appear whole, in one entry. A
directory takes two steps: one before its entries are copied, and one for its attributes after that.
"""

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import groupby

from wormfs.core import events as ev
from wormfs.core.content.copying import plan_copy
from wormfs.core.errors import BusyError, CrossShareError, ExistsError, NotFoundError
from wormfs.core.layout.overlays import has_space
from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT
from wormfs.core.model.inline_xattrs import without_capability
from wormfs.core.model.inode_flags import SEALED, check_changeable, check_not_immutable, check_not_sealed
from wormfs.core.model.patches import OVERLAY_FIRST_INDEX
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import check_not_reserved, real_inode
from wormfs.core.namespace.changes import (
    check_linkable,
    check_name,
    check_removable,
    decide_unlink,
    directory,
    existing_inode,
    made_inode,
    relinked,
)
from wormfs.core.namespace.own_names import S3_BUCKET_XATTR, S3_XATTR_PREFIX
from wormfs.core.placement.policies import policy_on_return
from wormfs.core.shares.membership import is_share_directory, share_below, share_of
from wormfs.core.shares.share_keys import newest_key
from wormfs.core.state import At, Decision, StateView, Touch

_NAMES_PAGE = 16
_STEP_XATTRS_BYTES = 512 << 10
"""Half of the longest log entry.

Only inodes past the limits of core/namespace/xattrs.py need more than one step.
"""


def check_restorable(view: StateView, parent: int, old: Inode | None, new: Inode | None) -> None:
    """Check that a restore may put `new` in the place of `old`, in the real directory `parent`.

    A restore goes by paths. If a share was renamed, it would empty the share, and put the share's files where
    others can read them. Raises BusyError.
    """
    is_same = old is not None and new is not None and real_inode(old.inode) == real_inode(new.inode)
    if is_same:
        return
    here = view.shares.all.get(share_of(view, old or directory(view, parent)))
    wanted = view.shares.all.get(share_of(view, new)) if new is not None else None
    if here is not None and old is not None and here.inode == real_inode(old.inode):
        raise BusyError(
            f"the share {here.name} was not at this path in the snapshot: move it back first, "
            "or copy the files out of .snapshots"
        )
    if wanted is not None and wanted != here:
        raise BusyError(
            f"this path was in the share {wanted.name}, which is elsewhere now: move it back first"
        )


def check_clonable(view: StateView, source: Inode, holder: Inode, name: bytes, old: Inode | None) -> None:
    """Check ahead that a copy of `source` can take the place of `old`. Raises as decide_clone."""
    check_not_immutable(holder)
    _share_of_copy(view, source, holder)
    if old is None:
        check_not_reserved(name)
    else:
        check_removable(holder, old)


def changes_key(view: StateView, source: Inode, holder: Inode) -> bool:
    """Whether the directory `holder` has another key than `source`, or only one of them has one."""
    return newest_key(view, source.share) != newest_key(view, share_below(view, holder))


def _share_of_copy(view: StateView, source: Inode, holder: Inode) -> int:
    """A copy's share number selects its key, which must fit the stripes. Raises CrossShareError."""
    share, key = share_below(view, holder), newest_key(view, source.share)
    if key and source.is_file and not share and not share_of(view, source):
        return source.share  # the files of a removed share stay encrypted, and so do their copies
    is_inherited = source.share in view.share_keys.inherited.get(share, ())
    if source.allocated_bytes and key != newest_key(view, share) and not is_inherited:
        raise CrossShareError("a file cannot share its data across the border of an encrypted share: use cp")
    return share


def _free_name(view: StateView, at: At, holder: Inode, name: bytes, *, replace: bool) -> Decision:
    """The removal that frees a name, if any. It is logged together with what takes the name."""
    check_name(name)
    check_not_immutable(holder)
    if not holder.nlink:
        raise NotFoundError(f"directory {holder.inode} was removed")
    if view.names.get(holder.inode, name) is None:
        check_not_reserved(name)
        return Decision((), touched=(Touch(holder.inode, (name,)),))
    if not replace:
        raise ExistsError(f"{name!r} in directory {holder.inode} exists")
    return decide_unlink(view, at, parent=holder.inode, name=name)


def decide_clone(
    view: StateView, at: At, *, source: int, parent: int, name: bytes, replace: bool
) -> Decision:
    """The first step: make the copy. It has the policy of its source's stripes, which it shares.

    Raises as decide_make_node and decide_unlink; CrossShareError if only one side is encrypted, or each with
    its own key.
    """
    row, holder = existing_inode(view, source), directory(view, parent)
    removal = _free_name(view, at, holder, name, replace=replace)
    share = _share_of_copy(view, row, holder)
    kind = row.mode, row.uid, row.gid, row.rdev, row.link_target
    policy = policy_on_return(view, row, holder) if row.is_file else row.policy
    layout = row.stripe_size_bytes, policy, share, without_capability(row.inline_xattrs)
    made = ev.InodeMade(view.inodes.next_number, parent, name, *kind, *layout)
    copy = made_inode(made, at)
    rest = () if row.is_dir else _step(view, at, row, copy, 0)
    return Decision((*removal.events, made, *rest), copy, removal.touched, created=True)


def decide_clone_link(
    view: StateView, at: At, *, inode: int, parent: int, name: bytes, replace: bool
) -> Decision:
    """Give a copy one more of its source's names. Unlike link(2), also if it has become immutable by now.

    Raises as decide_link and decide_unlink.
    """
    row, holder = existing_inode(view, inode), directory(view, parent)
    if view.names.get(parent, name) == inode:
        return Decision((), row)
    removal = _free_name(view, at, holder, name, replace=replace)
    check_linkable(view, row, holder)
    check_not_sealed(inode, row.flags)
    events = (*removal.events, ev.EntryLinked(inode, parent, name))
    return Decision(events, relinked(row, 1, at), (*removal.touched, Touch(inode)))


def decide_clone_more(view: StateView, at: At, *, source: int, inode: int, first_index: int) -> Decision:
    """A later step: a page of a file's map, or a directory's attributes. No events: it has them already.

    Raises StaleError, NotPermittedError; BusyError if somebody wrote to the copy meanwhile.
    """
    row, copy = existing_inode(view, source), existing_inode(view, inode)
    events = _step(view, at, row, copy, first_index)
    if events:
        check_changeable(copy)
    for event in events:
        if isinstance(event, ev.RangeCopied):
            stripes = plan_copy(view, copy, event, at).stripes
            overlays = [each for each in stripes if each.index >= OVERLAY_FIRST_INDEX]
            if copy.size_bytes > event.offset_bytes or not has_space(view, inode, overlays):
                raise BusyError.about(inode, "was written while it was being copied")
    return Decision(events, copy, (Touch(inode, (), True, row.is_file),) if events else ())


def next_index(view: StateView, source: Inode, first_index: int) -> int:
    """The stripe with which the step after the one at `first_index` begins; 0: there is none."""
    if (
        not source.is_file
        or source.size_bytes <= (first_index + FILE_MAP_PAGE_DEFAULT) * source.stripe_size_bytes
    ):
        return 0
    held = view.content.next_held_stripe(source, first_index + FILE_MAP_PAGE_DEFAULT)
    return 0 if held is None else held - held % FILE_MAP_PAGE_DEFAULT


def _step(view: StateView, at: At, row: Inode, copy: Inode, first_index: int) -> tuple[ev.Event, ...]:
    if not row.is_file or not row.size_bytes:
        return _attributes(view, at, row, copy)
    offset = first_index * row.stripe_size_bytes
    length = min(FILE_MAP_PAGE_DEFAULT * row.stripe_size_bytes, row.size_bytes - offset)
    is_last = not next_index(view, row, first_index)
    size = row.size_bytes if is_last else offset + length  # an unfinished copy must not look whole
    copied = ev.RangeCopied(copy.inode, offset, row.inode, offset, length, size, at.time_ns)
    written = copy._replace(mtime_ns=at.time_ns, target=without_capability(copy.inline_xattrs))
    return (copied, *_attributes(view, at, row, written)) if is_last else (copied,)


def decide_clone_attributes(view: StateView, at: At, *, source: int, inode: int, after: bytes) -> Decision:
    """A step for extended attributes that did not fit into the one before. Raises as decide_clone_more."""
    row, copy = existing_inode(view, source), existing_inode(view, inode)
    check_changeable(copy)
    events = _attributes(view, at, row, copy, after)
    return Decision(events, copy, (Touch(inode),) if events else ())


def xattrs_after(events: Iterable[ev.Event]) -> bytes:
    """The last extended attribute of a step that is full of them; empty if the step had space for all."""
    changes = [each for each in events if isinstance(each, ev.XattrSet | ev.XattrRemoved)]
    return changes[-1].name if sum(map(_logged_bytes, changes)) >= _STEP_XATTRS_BYTES else b""


def _logged_bytes(event: ev.Event) -> int:
    """About what the change of an extended attribute adds to a log entry."""
    return 32 + len(getattr(event, "name", b"")) + len(getattr(event, "value", b""))


def _xattr_names(view: StateView, row: Inode, after: bytes) -> Iterator[bytes]:
    """Read in pages: listing all names costs as much as reading all values."""
    while page := view.inodes.xattr_names(row.inode, after, _NAMES_PAGE):
        yield from page
        after = page[-1]


def _attributes(view: StateView, at: At, row: Inode, copy: Inode, after: bytes = b"") -> tuple[ev.Event, ...]:
    """Events that give the copy the source's extended attributes, mode, owner, times and flags.

    A bucket keeps its configuration, as a share keeps its grants; also while its share is removed.
    """
    is_bucket = is_share_directory(view, copy)
    if copy.is_dir and (not after or copy.inode == real_inode(row.inode)):  # else an earlier step copied it
        is_bucket |= view.inodes.xattr(copy.inode, S3_BUCKET_XATTR) is not None
    events: list[ev.Event] = []
    logged_bytes = 0
    for name, _ in groupby(merge(_xattr_names(view, row, after), _xattr_names(view, copy, after))):
        if is_bucket and name.startswith(S3_XATTR_PREFIX):
            continue
        value = view.inodes.xattr(row.inode, name)
        if value is None:
            events.append(ev.XattrRemoved(copy.inode, name))
        elif value != view.inodes.xattr(copy.inode, name):
            events.append(ev.XattrSet(copy.inode, name, value))
        else:
            continue
        logged_bytes += _logged_bytes(events[-1])
        if logged_bytes >= _STEP_XATTRS_BYTES:
            return tuple(events)
    inline = None if row.inline_xattrs == copy.inline_xattrs else row.inline_xattrs
    differs = (row.mode, row.uid, row.gid, row.mtime_ns) != (copy.mode, copy.uid, copy.gid, copy.mtime_ns)
    if differs or inline is not None:
        times = row.atime_ns, row.mtime_ns, at.time_ns
        events.append(ev.AttributesSet(copy.inode, row.mode, row.uid, row.gid, *times, inline))
    if (row.flags ^ copy.flags) & ~SEALED:  # a copy has no lock
        events.append(ev.FlagsSet(copy.inode, row.flags & ~SEALED))
    return tuple(events)
