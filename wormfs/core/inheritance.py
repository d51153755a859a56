"""Settings that files and directories inherit.

A setting of a directory holds for everything that is made below it, down to directories with a setting of
their own. Nothing is copied to the directories below, so a change takes effect at once in all of them.
"""

from collections.abc import Callable

from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.records import Inode
from wormfs.core.state import StateView


def setting_directory(view: StateView, directory: Inode, has_own: Callable[[Inode], bool]) -> Inode:
    """The nearest directory with a setting of its own: `directory` or one above it; else the root.

    Returns the root if no directory has one: the root has the cluster's default.
    """
    while directory.inode != ROOT_INODE and not has_own(directory):
        above = view.inodes.get(directory.parent)
        if above is None:  # a removed directory outlived the one above it
            break
        directory = above
    return directory
