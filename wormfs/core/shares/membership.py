"""Shares: directories to which identities are given access (core/auth/rights.py has the rights).

Every inode in a share carries the share's number, so one look at an inode tells which share it belongs to.
Nothing can carry an inode across the border: renames and hard links to another share are refused with EXDEV,
as between two file systems. Shares never lie in each other.

A directory that becomes a share may have millions of inodes below it. The master marks them page by page
(`decide_mark_page`). The state keeps a list of the directories whose entries are not all marked yet, so the
next master continues. Until the list is empty, nobody gets access to the share. Meanwhile an unmarked
directory belongs to the share of the nearest marked one above it.

Hard links from before a directory became a share may lead out of it. Such a file belongs to the share, and
stays marked when its last name there is removed: to find that out, the master would have to read all names.

A removed share leaves its number on its inodes. Numbers are never used again: this one means no share.
"""

from collections.abc import Iterable

from wormfs.core.auth.identities import check_name
from wormfs.core.errors import BusyError, CrossShareError, ExistsError, InvalidError, NotFoundError
from wormfs.core.events import Event, InodesMarked, ShareMade, ShareRemoved, ShareRenamed
from wormfs.core.inheritance import setting_directory
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.mirrors import SET_ASIDE_NAME, SET_ASIDE_PATH
from wormfs.core.model.records import Inode, Share
from wormfs.core.state import Decision, StateView

RETIRED_PREFIX = "removed-"


def share_of(view: StateView, row: Inode) -> int:
    """The number of the share that an inode is marked for; 0: it is in no share."""
    return row.share if row.share in view.shares.all else 0


def share_with(view: StateView, inode: int) -> int:
    """The number of the share that an inode is in; 0: it is in no share, or was freed."""
    row = view.inodes.get(inode)
    return share_of(view, row) if row is not None else 0


def shares_with(view: StateView, inodes: Iterable[int]) -> set[int]:
    """The `share_with` of each of these inodes."""
    return {share_with(view, each) for each in inodes}


def is_share_directory(view: StateView, row: Inode) -> bool:
    """Whether an inode is the top of a share."""
    share = view.shares.all.get(row.share)
    return share is not None and share.inode == row.inode


def share_below(view: StateView, directory: Inode) -> int:
    """The number of the share that everything made in a directory belongs to; 0: it is in no share."""
    if not view.shares.all:
        return 0
    if view.shares.unmarked:
        directory = setting_directory(view, directory, lambda row: share_of(view, row) != 0)
    return share_of(view, directory)


def share_named(view: StateView, name: str) -> Share:
    """The share with a name. Raises NotFoundError."""
    if (share := view.shares.by_name.get(name)) is None:
        raise NotFoundError(f"there is no share {name!r}: `wormfs share list` shows all")
    return share


def share_numbered(view: StateView, number: int) -> Share:
    """The share with a number. Raises NotFoundError."""
    if (share := view.shares.all.get(number)) is None:
        raise NotFoundError("the share was removed meanwhile")
    return share


def check_same_share(view: StateView, directory: Inode, new_directory: Inode) -> int:
    """Check that entries may move from one directory to the other; returns the number of their share.

    Raises CrossShareError.
    """
    share = share_below(view, directory)
    if new_directory.inode != directory.inode and share_below(view, new_directory) != share:
        raise CrossShareError(
            f"directories {directory.inode} and {new_directory.inode} are in different shares"
        )
    return share


def check_no_share(view: StateView, directory: Inode) -> None:
    """Check that a directory that is to be removed is no share. Raises BusyError."""
    share = view.shares.all.get(directory.share)
    if share is not None and share.inode == directory.inode:
        raise BusyError.about(
            directory.inode,
            f"is the share {share.name}: `wormfs share remove {share.name}` first",
            "directory",
        )


def marked_by_move(share: int, *moved: Inode) -> tuple[Event, ...]:
    """What else to log when entries move within a share, because the share is not marked completely yet.

    Without it, an unmarked inode could move to a directory whose entries were marked before.
    """
    unmarked = tuple([row.inode for row in moved if row.share != share]) if share else ()
    return (InodesMarked(share, unmarked),) if unmarked else ()


def decide_make_share(view: StateView, name: str, directory: Inode) -> Decision:
    """Make a directory a share. Raises InvalidError, ExistsError."""
    check_name(name, "share")
    if directory.inode == ROOT_INODE:
        raise InvalidError("the root cannot be a share: identities without a share may use all files")
    for other in view.shares.all.values():
        if other.name == name:
            raise ExistsError(f"there is a share {name} already")
        row = view.inodes.get(other.inode)
        while row is not None and row.inode not in (directory.inode, ROOT_INODE):
            row = view.inodes.get(row.parent)
        if row is not None and row.inode == directory.inode:
            raise InvalidError(f"the directory holds the share {other.name}: shares cannot lie in each other")
    around = share_below(view, directory)
    if around:
        raise InvalidError(
            f"the directory is in the share {view.shares.all[around].name}: shares cannot lie in each other"
        )
    number = view.shares.next_number
    return Decision((ShareMade(number, name, directory.inode), InodesMarked(number, (directory.inode,))))


def decide_remove_share(share: Share) -> Decision:
    """Make a share without snapshots an ordinary directory again. Its files stay."""
    return Decision((ShareRemoved(share.number),))


def decide_retire_share(view: StateView, share: Share) -> Decision:
    """Free the name of a share that must stay for its snapshots. Its schedule goes on, so those expire."""
    taken = {each.name for each in view.shares.all.values() if each != share}
    names = (f"{RETIRED_PREFIX}{share.number + more}" for more in range(len(taken) + 1))
    name = next(each for each in names if each not in taken)
    return Decision((ShareRenamed(share.number, name),))


def _misfit(view: StateView, row: Inode, share: int) -> str:
    """Why an inode cannot be marked for a new share, and what to do; empty if it can."""
    keys, other = view.share_keys, share_of(view, row)
    if other and row.nlink > 1:  # else this is its only name, and the one in the other share is gone
        name = view.shares.all[other].name
        return f"also has a name in the share {name}: copy the file, then remove one of its names"
    kept = view.snapshots.of(other)
    if other and any(each.last_inode >= row.inode for each in (*kept.in_order[-1:], *kept.deleted)):
        return f"may be in snapshots of the share {view.shares.all[other].name}: replace it by a copy"
    if not row.is_file or row.share in keys.inherited.get(share, ()):
        return ""
    if row.share in keys.newest:
        return "is encrypted with the key of another share: replace it by a copy"
    return "is not encrypted: replace it by a copy" if row.allocated_bytes and share in keys.newest else ""


def check_markable(view: StateView, share: int, *moved: Inode) -> None:
    """Check the inodes that `marked_by_move` will mark. Raises CrossShareError, so that `mv` copies them."""
    for row in moved:
        if share and row.share != share and (misfit := _misfit(view, row, share)):
            raise CrossShareError.about(row.inode, misfit)


def decide_mark_page(view: StateView, page_size: int) -> Decision:
    """Mark the next entries of one unmarked directory. No events: everything is marked.

    Raises InvalidError when a file also has a name in another share: it can belong to one only. Also when its
    encryption does not fit the share.
    """
    place = view.shares.next_unmarked()
    if place is None:
        return Decision(())
    page = view.names.page(place.directory, place.after, page_size)
    marked = []
    aside = None if place.after else view.names.get(place.directory, SET_ASIDE_NAME)
    for name, inode in [(SET_ASIDE_PATH, aside), *page] if aside else page:
        row = view.inodes.get(inode)
        if row is None or row.share == place.share:
            continue
        if misfit := _misfit(view, row, place.share):
            raise InvalidError(f"{name.decode(errors='replace')} (inode {inode}) {misfit}")
        marked.append(inode)
    after = page[-1][0] if len(page) == page_size else b""
    return Decision((InodesMarked(place.share, tuple(marked), place.directory, after),))
