"""Where mounts must not decide changes by themselves: they know neither rules nor pins.

The master would refuse such a change later, and the mount would lose what it had answered since.
"""

from collections.abc import Iterable, Iterator

from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.records import Inode
from wormfs.core.retention.rules import is_sealed, rule_below
from wormfs.core.state import StateView


def may_delegate(view: StateView, row: Inode) -> bool:
    """Whether a mount may hold a directory, or a file in a directory that it may hold."""
    if row.is_dir:
        may_move = row.inode == ROOT_INODE or not view.retention.is_pinned(row.inode)
        return may_move and rule_below(view, row.inode) is None
    others = view.totals.homes(row.inode) if row.nlink > 1 else ()
    return not is_sealed(row) and not any(rule_below(view, home) for home in others)


def newly_pinned(view: StateView, homes: Iterable[int]) -> Iterator[int]:
    """The directories that can no longer move when a file in these is sealed."""
    for home in homes:
        row = view.inodes.get(home)
        while row is not None and row.inode != ROOT_INODE and not view.retention.is_pinned(row.inode):
            yield row.inode
            row = view.inodes.get(row.parent)
