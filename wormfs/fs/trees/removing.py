"""Removes trees of a cluster."""

from contextlib import suppress

from wormfs.core.errors import NotEmptyError, NotFoundError, StaleError
from wormfs.fs.trees.cluster import ClusterDirectory
from wormfs.fs.trees.directory import Entry
from wormfs.fs.trees.walk import Visit, walk

_REMOVED_MEANWHILE = (NotFoundError, StaleError)


def remove_tree(holder: ClusterDirectory, entry: Entry) -> None:
    """Remove a directory and all below it. Raises WormError; for a share, before anything is removed."""
    walk(_refuse_shares(holder, entry, 0))
    walk(_remove(holder, entry))


def _refuse_shares(holder: ClusterDirectory, entry: Entry, share_above: int) -> Visit:
    """A share begins where the number changes. Only the master knows whether that share still exists.

    It refuses to remove a share before it looks for entries. The top may be in the middle of a share.
    """
    with suppress(*_REMOVED_MEANWHILE):
        if entry.share not in (0, share_above):
            with suppress(NotEmptyError):
                holder.remove(entry)
        inside = holder.below(entry.name, entry.inode)
        for each in inside.entries():
            if each.is_directory:
                yield _refuse_shares(inside, each, entry.share)


def _remove(holder: ClusterDirectory, entry: Entry) -> Visit:
    with suppress(*_REMOVED_MEANWHILE):
        if entry.is_directory:
            inside = holder.below(entry.name, entry.inode)
            for each in inside.entries():
                yield _remove(inside, each)
        holder.remove(entry)
