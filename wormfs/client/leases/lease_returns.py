"""Tracks write leases that are being returned to the master, also those of closed files."""

import trio

from wormfs.core.lru import LruDict

REMEMBERED_MAX = 100_000


class LeaseReturns:
    """A write lease that is granted before a recall of the earlier lease is answered ends with that recall.

    So a task that opens a file notes `count` before it sends the request, and calls `is_doubtful` after the
    reply.
    """

    def __init__(self) -> None:
        self.count = 0
        """Recalls that have ended."""
        self._returning: dict[int, trio.Event] = {}  # of inodes that had no state at the recall
        self._ended = LruDict[int, int](REMEMBERED_MAX)  # inode -> `count` at the end of its last recall

    def __contains__(self, inode: int) -> bool:
        return inode in self._returning

    def recalled(self, inode: int) -> None:
        """The write lease of an inode without a state is recalled."""
        self._returning.setdefault(inode, trio.Event())

    def returning(self, inode: int) -> trio.Event | None:
        """Return an event that is set when the master has the lease back. None if there is no recall."""
        return self._returning.get(inode)

    def ended(self, inode: int) -> None:
        """The master knows that a write lease was returned."""
        self.count += 1
        self._ended.put(inode, self.count)
        event = self._returning.pop(inode, None)
        if event is not None:
            event.set()

    def is_doubtful(self, inode: int, count: int) -> bool:
        """Whether a recall of the inode has ended since `count` was noted."""
        return self._ended.get(inode, 0) > count
