"""Read leases of one session, which lapse by themselves.

If a session does not have an inode open, only its kernel caches the inode. The kernel's timeouts end
`lease_s` after the grant at the latest, so no recall is needed afterwards. Of an open inode the session also
caches content, without a timeout. So this lease lasts until the inode is closed, and one more lease's length
because of the kernel.

Grants are kept in a few sets by age. So one set update grants all inodes of a listing, and another one drops
them. A set is dropped at the first `age` after its time. So a lease may last a `BUCKETS`-th of `lease_s` and
one call of `age` longer than `lease_s`, but never shorter.
"""

from collections import deque
from collections.abc import Collection, Iterable

BUCKETS = 4


class ReadLeases:
    """See the module. Times are in seconds of the caller's monotonic clock."""

    __slots__ = ("_fresh", "_held", "_sealed", "_sealed_s")

    def __init__(self) -> None:
        self._fresh: set[int] = set()
        self._sealed: deque[tuple[float, set[int]]] = deque()  # (all granted before, inodes), oldest first
        self._sealed_s = 0.0
        self._held: set[int] = set()  # open inodes: their leases do not lapse

    def __contains__(self, inode: int) -> bool:
        for _, inodes in self._sealed:
            if inode in inodes:
                return True
        return inode in self._fresh or inode in self._held

    def __len__(self) -> int:
        """An upper bound: an inode that was granted several times may count several times."""
        return len(self._fresh) + len(self._held) + sum(len(inodes) for _, inodes in self._sealed)

    def grant(self, inodes: Iterable[int], opens: Collection[int]) -> None:
        """Grant read leases now. Those of inodes in `opens` last until the inode is closed."""
        if opens:
            inodes = tuple(inodes)
            self._held.update(filter(opens.__contains__, inodes))
        self._fresh.update(inodes)

    def opened(self, inode: int) -> None:
        """If the inode has a read lease, the lease lasts until the inode is closed."""
        if inode in self:
            self._held.add(inode)

    def closed(self, inode: int) -> None:
        """The inode's read lease begins to age."""
        if inode in self._held:
            self._held.discard(inode)
            self._fresh.add(inode)

    def end(self, inode: int) -> None:
        """End the inode's read lease: nothing of the inode is cached any more."""
        self._fresh.discard(inode)
        self._held.discard(inode)
        for _, inodes in self._sealed:
            inodes.discard(inode)

    def age(self, now_s: float, lease_s: float) -> None:
        """Drop leases that have lapsed. Call this several times in `lease_s`."""
        if self._fresh and now_s - self._sealed_s >= lease_s / BUCKETS:
            self._sealed.append((now_s, self._fresh))
            self._sealed_s = now_s
            self._fresh = set()
        while self._sealed and self._sealed[0][0] + lease_s <= now_s:
            self._sealed.popleft()
