"""Counts the changes that the master had to decide, and says when to ask for an exclusive lease. No I/O."""

from collections import OrderedDict
from dataclasses import dataclass
from math import inf

from wormfs.core.limits import EXCLUSIVE_NAMES_MAX
from wormfs.rpc.v1 import metadata_pb2

ASK_AT = (2, 8, 32, 128, 256, 512, 1024)
ASK_EVERY = 2048
"""The mount asks for a directory at these counts of changes that the master had to decide there.

The pauses grow: each refusal of a huge directory costs the master as much as 30 changes."""
NAMES_PER_CHANGE = 64
"""Granting so many names costs about as much as one such change: a lease costs no more than went before."""
TAKE_OVER_AT = 2
INSIST_AT = 32
"""After so many changes in a row without one of another mount, readers are asked to give way, and a lease
that was recalled lately is asked for again."""
INSIST_AFTER_LISTING_AT = 8
"""The same for a program that has listed the directory and now removes names, as `rm -r` does."""
LISTED_S = 10.0
REMOVING_S = 1.0
"""For so long after an rmdir, a change below its directory counts as a part of `rm -r`."""
TREE_NAMES_FIRST = 256
TREE_NAMES_MAX = 4096
COUNTED_MAX = 1024


@dataclass(slots=True)
class _Count:
    changes: int = 0
    alone: int = 0  # since another mount changed the directory
    listed: int = 0  # names, since a change that made one
    listed_s: float = -inf


class Misses:
    """See the module. Times are in seconds of the caller's clock."""

    def __init__(self) -> None:
        self._counts: OrderedDict[int, _Count] = OrderedDict()  # by directory
        self._tree = 0  # the directory of the last rmdir
        self._removed_s = -inf
        self._tree_names = TREE_NAMES_FIRST

    def is_due(self, directory: int, now_s: float, *, makes: bool) -> bool:
        """Count a change in a directory that is not held. True: ask for the directory now."""
        count = self._count_of(directory)
        count.changes += 1
        count.alone += 1
        if makes or now_s > count.listed_s + LISTED_S:
            count.listed = 0
        if count.changes == 1 and not makes and self._tree_for(directory, now_s):
            return True
        return count.changes in ASK_AT or count.changes % ASK_EVERY == 0

    def _count_of(self, directory: int) -> _Count:
        count = self._counts[directory] = self._counts.pop(directory, _Count())
        if len(self._counts) > COUNTED_MAX:
            self._counts.popitem(last=False)
        return count

    def listed(self, directory: int, names: int, now_s: float) -> None:
        """A program has listed so many names of a directory. A lease of as many costs about the same."""
        if names > NAMES_PER_CHANGE:
            count = self._count_of(directory)
            count.listed = names + (count.listed if now_s <= count.listed_s + LISTED_S else 0)
            count.listed_s = now_s

    def changed_by_other(self, directory: int) -> None:
        """Another mount has changed names in a directory."""
        if directory in self._counts:
            self._counts[directory].alone = 0

    def removes_directory(self, parent: int, now_s: float) -> None:
        """A program removes a directory."""
        if now_s > self._removed_s + REMOVING_S:
            self._tree_names = TREE_NAMES_FIRST
        self._tree, self._removed_s = parent, now_s

    def _tree_for(self, directory: int, now_s: float) -> int:
        return self._tree if self._tree != directory and now_s <= self._removed_s + REMOVING_S else 0

    def request(self, directory: int, now_s: float) -> metadata_pb2.TakeExclusiveRequest:
        """What to ask for."""
        count = self._counts.get(directory) or _Count()
        tree = self._tree_for(directory, now_s) if count.changes == 1 else 0
        names = self._tree_names if tree else count.changes * NAMES_PER_CHANGE + count.listed
        return metadata_pb2.TakeExclusiveRequest(
            inode=directory,
            names_max=min(names, EXCLUSIVE_NAMES_MAX),
            takes_over=bool(tree) or count.alone >= TAKE_OVER_AT,
            insists=bool(tree) or count.alone >= (INSIST_AFTER_LISTING_AT if count.listed else INSIST_AT),
            tree=tree,
            tree_names_max=self._tree_names,
        )

    def granted(self, directory: int) -> None:
        """The mount holds a directory now."""
        self._counts.pop(directory, None)

    def tree_granted(self) -> None:
        """The next tree may be larger."""
        self._tree_names = min(4 * self._tree_names, TREE_NAMES_MAX)
