"""Counts the changes that the master had to decide, and says when to ask for which lease. No I/O.

A *miss* is such a change, and a *hit* is a delegated operation. Hits earn their directory an *allowance*,
counted in names, which pays for its pages. So pages grow while they are used, and are small and rare while
they are not.

A program that changes a whole tree, as `chmod -R` does, would miss in every directory. So changes also earn
the mount an allowance, which pays for the directories that follow the one of a miss.
"""

from collections.abc import Callable
from dataclasses import dataclass
from math import inf

from wormfs.core.limits import EXCLUSIVE_PAGE_MAX, SMALL_DIRECTORY_MAX
from wormfs.core.lru import LruDict
from wormfs.rpc.v1 import metadata_pb2

ASK_AT = (2, 8, 32, 128, 256, 512, 1024)
ASK_EVERY = 2048
"""The mount asks at these counts of misses in a directory, whatever its allowance is."""
NAMES_PER_CHANGE = 64
"""Granting so many names costs about as much as one miss, or as the request for a page."""
PAGE_MIN = 64
NAMES_PER_HIT = 16
NAMES_PER_LISTED_MISS = 8
"""The allowance for each. A program that has listed a directory will probably go on to change all of it."""
ALLOWANCE_MAX = 2 * SMALL_DIRECTORY_MAX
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
WALK_NAMES_PER_CHANGE = 4
"""The mount's allowance for each change. So the trees that it asks for grow fourfold while it uses them."""
COUNTED_MAX = 1024


@dataclass(slots=True)
class _Count:
    changes: int = 0  # misses
    hits: int = 0
    alone: int = 0  # misses and hits since another mount changed the directory
    listed: int = 0  # names, since a change that made one
    listed_s: float = -inf
    allowance: int = 0
    was_held: bool = False
    is_large: bool = False  # as the master said last
    has_gained: bool = False  # the last request was worth its cost
    is_walked: bool = False  # the last miss seems to be a part of a walk through a tree


class Misses:
    """Decides when a directory is worth an exclusive lease. Times are in seconds of the caller's clock."""

    def __init__(self, was_listed: Callable[[int], bool] = lambda _: False) -> None:
        """`was_listed`: whether the walk that is under way has listed a directory."""
        self._was_listed = was_listed
        self._walk_allowance = 0
        self._walked_s = -inf  # the last miss that made nothing
        self._counts = LruDict[int, _Count](COUNTED_MAX)  # by directory
        self._tree = 0  # the directory of the last rmdir
        self._removed_s = -inf
        self._tree_names = TREE_NAMES_FIRST

    def is_due(self, directory: int, now_s: float, *, makes: bool, is_held: bool) -> bool:
        """Count a miss. True: ask for the page of its name now."""
        count = self._count_of(directory)
        if count.was_held and not is_held and (not count.is_large or count.hits >= INSIST_AT):
            count.changes = count.hits = count.alone = 0  # the lease that ended was worth having
        count.was_held = is_held
        count.changes += 1
        count.alone += 1
        if makes or now_s > count.listed_s + LISTED_S:
            count.listed = 0
        if count.listed:
            count.allowance += NAMES_PER_LISTED_MISS
        count.is_walked = not makes and self._walks_through(directory, now_s)
        if is_held:
            if count.has_gained and count.allowance >= 2 * (PAGE_MIN + NAMES_PER_CHANGE):
                return True
        elif count.changes == 1 and not makes and (count.is_walked or self._tree_for(directory, now_s)):
            return True
        return count.changes in ASK_AT or count.changes % ASK_EVERY == 0

    def _walks_through(self, directory: int, now_s: float) -> bool:
        """Count a miss that makes nothing. True: enough is earned to ask for the directories that follow."""
        if now_s > self._walked_s + LISTED_S:
            self._walk_allowance = 0
        self._walked_s = now_s
        self._walk_allowance += WALK_NAMES_PER_CHANGE
        return self._walk_allowance >= NAMES_PER_CHANGE and self._was_listed(directory)

    def hit(self, directory: int) -> None:
        """The mount has answered a change in a directory by itself."""
        self._walk_allowance += WALK_NAMES_PER_CHANGE
        count = self._counts.get(directory)
        if count is not None:
            count.hits += 1
            count.alone += 1
            count.allowance += NAMES_PER_HIT

    def _count_of(self, directory: int) -> _Count:
        count = self._counts.pop(directory, _Count())
        self._counts.put(directory, count)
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

    def fill(self, request: metadata_pb2.TakeExclusiveRequest, directory: int, now_s: float) -> None:
        """Say in a request how much to ask for."""
        count = self._count_of(directory)
        count.has_gained, count.allowance = False, min(count.allowance, ALLOWANCE_MAX)
        tree = self._tree_for(directory, now_s) if count.changes == 1 else 0
        names = self._tree_names if tree else count.changes * NAMES_PER_CHANGE + count.listed
        request.inode, request.names_max = directory, min(names, SMALL_DIRECTORY_MAX)
        request.page.names_max = max(PAGE_MIN, count.allowance // 2)  # a rename may need two pages
        request.takes_over = bool(tree) or count.alone >= TAKE_OVER_AT
        request.insists = bool(tree) or count.alone >= (
            INSIST_AFTER_LISTING_AT if count.listed else INSIST_AT
        )
        request.tree, request.tree_names_max = tree, self._tree_names
        if count.is_walked and not tree and not count.was_held:
            request.tree, request.tree_names_max = directory, min(self._walk_allowance, EXCLUSIVE_PAGE_MAX)
            request.takes_over, self._walk_allowance = True, 0

    def granted(self, directory: int) -> None:
        """The mount holds a directory now."""
        if directory in self._counts:
            self._counts[directory].was_held = True

    def paid(
        self, request: metadata_pb2.TakeExclusiveRequest, reply: metadata_pb2.TakeExclusiveReply, gained: int
    ) -> None:
        """Pay for the page of a request. `gained`: how many more inodes the mount holds with it."""
        count, names = self._count_of(request.inode), len(reply.entries)
        count.is_large = reply.is_large
        count.has_gained = gained * NAMES_PER_HIT >= names
        if request.insists:  # also for the next pages
            count.alone = max(count.alone, INSIST_AT)
        if not reply.is_large:
            count.listed = 0
            if reply.after or reply.last:  # the work so far has paid for the other pages, too
                count.allowance = ALLOWANCE_MAX
        count.allowance = max(0, count.allowance - names - NAMES_PER_CHANGE)
        if reply.more and request.tree != request.inode:
            self._tree_names = min(4 * self._tree_names, EXCLUSIVE_PAGE_MAX)
