"""Who may see an entry of the trash, and how it gets a name again.

A file comes back as the same inode, so its attributes and hard links need no copy. A directory comes back as
a new inode: a kernel that still uses the old one, as a working directory, treats it as removed for ever.
"""

import stat
from collections.abc import Iterable
from typing import NamedTuple

from wormfs.core import events as ev
from wormfs.core.auth import permissions as rules
from wormfs.core.errors import (
    AccessDeniedError,
    CrossShareError,
    ExistsError,
    NotFoundError,
    NotPermittedError,
    TooManyLinksError,
)
from wormfs.core.limits import LINK_MAX
from wormfs.core.model.inline_xattrs import without_capability
from wormfs.core.model.inode_flags import check_changeable, check_not_immutable
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import check_not_reserved
from wormfs.core.model.trash import Restore, TrashRow
from wormfs.core.namespace.changes import check_name, directory, existing_inode, made_inode, relinked
from wormfs.core.placement.policies import policy_on_return
from wormfs.core.shares.membership import check_markable, marked_by_move, share_below, share_of
from wormfs.core.shares.share_access import is_device
from wormfs.core.state import At, Decision, StateView, Touch
from wormfs.core.times import unpack_time
from wormfs.core.trash.keeping import present

PAUSE_S = 60
"""Deletions belong together unless there is a pause of about this length between them."""
_TICK_NS = 10 * 10**9


class Asker(NamedTuple):
    """Whose rights count."""

    user: rules.User | None = None  # None: root, or a machine that checks its own users
    share: int = 0  # the only one that it may use here; 0: all files
    owner: int | None = None  # the uid that its grant names

    def may(self, row: rules.Owned, wanted: int) -> bool:
        """Whether the mode and the ACL give these permissions."""
        return self.user is None or rules.may_access(self.user, row, wanted)


def may_see(asker: Asker, entry: TrashRow, row: Inode) -> bool:
    """Whether the asker could have deleted the name, and could have seen it.

    The directory counts as it was then: opening it up later must not give away what it had before.
    """
    if asker.share and entry.share != asker.share:
        return False
    if asker.user is None:
        return True
    then = row._replace(
        mode=entry.parent_mode, uid=entry.parent_uid, gid=entry.parent_gid, target=entry.parent_acls
    )
    try:
        rules.check_remove(asker.user, then, row)
    except AccessDeniedError, NotPermittedError:
        return False
    return row.uid == asker.user.uid or asker.may(then, rules.READ)


class Deletions:
    """Finds when the last run of deletions began. Its memory does not grow with their number."""

    def __init__(self) -> None:
        self._ticks: set[int] = set()

    def add(self, deleted_ns: int) -> None:
        """Note a deletion."""
        self._ticks.add(deleted_ns // _TICK_NS)

    def began_ns(self) -> int | None:
        """Shortly before the first deletion of that run; None if there was no deletion."""
        first = None
        for tick in sorted(self._ticks, reverse=True):
            if first is not None and (first - tick) * _TICK_NS > PAUSE_S * 10**9:
                break
            first = tick
        return None if first is None else first * _TICK_NS


def unfinished(view: StateView, entry: TrashRow) -> Restore | None:
    """The restore of a directory that was interrupted, unless its new directory was removed since."""
    restore = view.trash.restore(entry.number)
    row = None if restore is None else view.inodes.get(restore.inode)
    return restore if row is not None and row.nlink else None


def decide_restore(
    view: StateView,
    at: At,
    asker: Asker,
    number: int,
    *,
    parent: int,
    name: bytes,
    since_ns: int = 0,
    mtime_ns: int = 0,
) -> Decision:
    """Give an entry a name. A directory comes back empty, and its entry stays until `decide_finish`.

    `since_ns`, `mtime_ns`: as in TrashRestoreBegun. No events: that directory has this name already.
    Raises NotFoundError, ExistsError, AccessDeniedError, NotPermittedError, CrossShareError.
    """
    entry = view.trash.get(number)
    if entry is None or not may_see(asker, entry, row := existing_inode(view, entry.inode)):
        raise NotFoundError("it is not in the trash any more")
    holder = directory(view, parent)
    check_name(name)
    if not asker.may(holder, rules.WRITE | rules.SEARCH):
        raise AccessDeniedError("you may not write its directory")
    found = view.names.get(parent, name)
    if row.is_dir and (begun := unfinished(view, entry)) is not None:
        if found != begun.inode:
            raise ExistsError("an interrupted undelete has put a part of it elsewhere: name that with --to")
        return Decision((), existing_inode(view, found))
    if found is not None:
        inside = ", and a short --since what was deleted in the new one" * row.is_dir
        raise ExistsError(f"the name is in use: --to brings the old one back under another name{inside}")
    check_not_reserved(name)
    if not holder.nlink:
        raise NotFoundError("its directory was removed")
    check_not_immutable(holder)
    share = share_below(view, holder)
    _check_share(view, entry, row, share)
    touched = Touch(parent, (name,))
    if row.is_dir:
        made, *settings = _directory_like(view, row, parent, name, share)
        assert isinstance(made, ev.InodeMade)
        begin = ev.TrashRestoreBegun(number, made.inode, since_ns, mtime_ns)
        return Decision((made, *settings, begin), made_inode(made, at), (touched,), created=True)
    _check_file(asker, entry, row)
    policy = policy_on_return(view, row, holder) if row.is_file and not row.nlink else row.policy
    given = [ev.PolicyGiven(row.inode, policy)] if policy != row.policy else []
    linked = ev.EntryLinked(row.inode, parent, name)
    events = (*marked_by_move(share, row), linked, *given, ev.TrashRestored(number))
    return Decision(events, relinked(row._replace(policy=policy), 1, at), (touched, Touch(row.inode)))


def _check_share(view: StateView, entry: TrashRow, row: Inode, share: int) -> None:
    """Nothing leaves a share. What was deleted outside of shares may enter one, as its files once did."""
    for own in (entry.share, share_of(view, row)):
        if own in view.shares.all and own != share:
            raise CrossShareError(f"it belongs to the share {view.shares.all[own].name}: bring it back there")
    if share and row.nlink and row.share != share and share not in view.shares.unmarked:
        raise CrossShareError("it also has a name outside of the share: bring it back there")
    check_markable(view, share, row)


def _check_file(asker: Asker, entry: TrashRow, row: Inode) -> None:
    """Nobody gets back a way to other users' rights, which an administrator may have deleted on purpose."""
    check_changeable(row)
    if row.nlink >= LINK_MAX:
        raise TooManyLinksError.about(row.inode, f"has {LINK_MAX} links already")
    uid = asker.owner if asker.user is None else asker.user.uid or None
    if is_device(row.mode, row.rdev) and (asker.share or uid is not None):
        raise NotPermittedError("only root of all files brings back a device")
    sets_id = row.is_file and row.mode & (stat.S_ISUID | stat.S_ISGID) and row.uid != uid
    if uid is not None and (sets_id or without_capability(row.inline_xattrs) != row.inline_xattrs):
        raise NotPermittedError("only root brings back a program that runs with the rights of others")
    if asker.user is not None and unpack_time(row.mtime_ns) > entry.deleted_ns:
        rules.check_link(asker.user, row)  # it may have been written under another name since


def _directory_like(view: StateView, row: Inode, parent: int, name: bytes, share: int) -> list[ev.Event]:
    """A new directory with all that was set for a deleted one, apart from its times."""
    inode, access = view.inodes.next_number, (row.mode, row.uid, row.gid)
    layout = row.stripe_size_bytes, row.policy, share
    events: list[ev.Event] = [ev.InodeMade(inode, parent, name, *access, 0, b"", *layout, row.inline_xattrs)]
    for each in view.inodes.xattr_names(row.inode):
        events.append(ev.XattrSet(inode, each, view.inodes.xattr(row.inode, each) or b""))
    if row.flags:
        events.append(ev.FlagsSet(inode, row.flags))
    if (settings := view.space_settings.of_directories.get(row.inode)) is not None:
        events.append(ev.SettingsGiven(inode, *settings))
    if (quota := view.quotas.all.get(row.inode)) is not None:
        events.append(ev.QuotaSet(inode, *quota))
    return events


def decide_leave(view: StateView, numbers: Iterable[int], parent: int, since_ns: int) -> Decision:
    """Leave entries in the trash, as those of `parent`; see the event TrashMoved."""
    found = present(view, numbers)
    return Decision((ev.TrashMoved(found, parent, since_ns),) if found else ())


def decide_finish(view: StateView, at: At, number: int) -> Decision:
    """End a directory's restore: it gets its times, and its entry goes. No events: it has ended already."""
    entry = view.trash.get(number)
    if entry is None or (restore := unfinished(view, entry)) is None:
        return Decision(())
    times = existing_inode(view, entry.inode).atime_ns, restore.mtime_ns, at.time_ns
    events = ev.AttributesSet(restore.inode, None, None, None, *times, None), ev.TrashRestored(number)
    return Decision(events, touched=(Touch(restore.inode),))
