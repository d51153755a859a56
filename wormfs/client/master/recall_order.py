"""Finds inodes that were recalled after a reply was sent: the reply's data about them must not be cached.

Pushes of the master are numbered, and a reply says how many of them came before it.
"""

from wormfs.core.lru import LruDict
from wormfs.rpc.v1 import metadata_pb2

REMEMBERED_MAX = 100_000
"""The last recalls of so many inodes are remembered. Replies from before older recalls are not cached."""


def recalled_inodes(recall: metadata_pb2.Recall) -> list[int]:
    """The inodes whose read leases a recall is about."""
    return [inode for each in recall.directories for inode in (each.inode, *each.inodes)] or [recall.inode]


class RecallOrder:
    """Remembers which push has last recalled each inode."""

    def __init__(self) -> None:
        self.last = 0
        """The number of the last push."""
        self._recalled = LruDict[int, int](REMEMBERED_MAX)  # inode -> number of its last recall
        self._complete_from = 0  # of older pushes some are not in `_recalled`

    def recalled(self, inode: int, push: int) -> None:
        """This push has recalled an inode."""
        self.last = push
        if (forgotten := self._recalled.put(inode, push)) is not None:
            self._complete_from = forgotten

    def connection_lost(self) -> None:
        """Pushes after the last one may be lost."""
        self._complete_from = self.last + 1

    def connected(self) -> int:
        """A new connection begins. Returns the number that its pushes count from."""
        self.last += 1
        self._complete_from = self.last
        self._recalled.clear()
        return self.last

    def is_recalled(self, pushes_seen: int, inodes: tuple[int, ...]) -> bool:
        """True if an inode may have been recalled after the reply that followed `pushes_seen` pushes."""
        if pushes_seen < self._complete_from:
            return True
        for inode in inodes:  # noqa: SIM110 - quicker than any() with a generator
            if self._recalled.get(inode, 0) > pushes_seen:
                return True
        return False
