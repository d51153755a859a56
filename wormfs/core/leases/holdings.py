"""The parts of the lease table: read leases, those of inodes in snapshots, and exclusive leases.

*Read leases* expire by themselves. If a session does not have an inode open, only its kernel caches the
inode. The kernel's timeouts end `lease_s` after the grant at the latest, so no recall is needed afterwards.
Of an open inode the session also caches content, without a timeout. So this lease lasts until the inode is
closed, and one more lease's length because of the kernel.

Grants are kept in a few sets by age. So one set update grants all inodes of a listing, and another one drops
them. A set is dropped at the first `age` after its time. So a lease may last a `BUCKETS`-th of `lease_s` and
one call of `age` longer than `lease_s`, but never shorter.

An index lists the sessions by inode, so a change costs what its readers do, however many sessions there are.

Read leases in snapshots are also listed by their real inodes. If a stripe moves, the master must recall the
maps of its file in every snapshot. There may be a thousand snapshots, and a mount reads one or two of them.

*Exclusive leases* let a session decide changes by itself. While a session has the exclusive lease of an
inode, the master's state of the inode may be behind. So the master recalls the lease before anybody else may
see or change the inode. See docs/design/delegated-operations.md.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from wormfs.core.model.snapshot_inodes import MADE_UP, real_inode
from wormfs.core.state import Touch

BUCKETS = 4


class SessionsByInode:
    """The sessions that have something of each inode. Most inodes have one, and need no set."""

    def __init__(self) -> None:
        self._first: dict[int, int] = {}
        self._others: dict[int, set[int]] = {}  # only of inodes in `_first`; no set is empty

    def __contains__(self, inode: int) -> bool:
        return inode in self._first

    def of(self, inode: int) -> tuple[int, ...]:
        """The sessions of an inode."""
        return (self._first[inode], *self._others.get(inode, ())) if inode in self._first else ()

    def among(self, inodes: set[int], *, without: int) -> dict[int, set[int]]:
        """For all sessions but one: those of the inodes that each has, if there are any."""
        found: dict[int, set[int]] = {}
        for inode in self._first.keys() & inodes:
            if self._first[inode] != without or inode in self._others:
                for session in self.of(inode):
                    found.setdefault(session, set()).add(inode)
        return {session: found[session] for session in sorted(found) if session != without}

    def add(self, session: int, inodes: Iterable[int]) -> None:
        """List a session for these inodes."""
        first = self._first.setdefault
        for inode in inodes:
            if first(inode, session) != session:
                self._others.setdefault(inode, set()).add(session)

    def discard(self, session: int, inodes: Iterable[int]) -> None:
        """Do not list a session for these inodes any more."""
        for inode in inodes:
            if others := self._others.get(inode):
                if self._first[inode] == session:
                    self._first[inode] = others.pop()
                others.discard(session)
                if not others:
                    del self._others[inode]
            elif self._first.get(inode) == session:
                del self._first[inode]


class ReadLeases:
    """The read leases of one session, with their expiry.

    Times are in seconds of the caller's monotonic clock.
    """

    __slots__ = ("_closed", "_closed_s", "_fresh", "_held", "_index", "_leaving", "_session")

    def __init__(self, session: int, index: SessionsByInode) -> None:
        """`index` lists the session for exactly the inodes that have a lease here."""
        self._session = session
        self._index = index
        self._fresh: set[int] = set()
        self._closed: deque[tuple[float, set[int]]] = deque()  # (all granted before, inodes), oldest first
        self._closed_s = 0.0
        self._held: set[int] = set()  # open inodes: their leases do not expire
        self._leaving: set[int] = set()  # the session was asked to give them up

    def __contains__(self, inode: int) -> bool:
        for _, inodes in self._closed:
            if inode in inodes:
                return True
        return inode in self._fresh or inode in self._held or inode in self._leaving

    def __len__(self) -> int:
        """An upper bound: an inode that was granted several times may count several times."""
        return sum(map(len, self._sets()))

    def _sets(self) -> list[set[int]]:
        return [self._fresh, self._held, self._leaving, *[inodes for _, inodes in self._closed]]

    def among(self, inodes: set[int]) -> set[int]:
        """Those of the inodes that have a read lease."""
        return set().union(*[inodes & each for each in self._sets()])

    def begin_leaving(self, inodes: set[int]) -> None:
        """The leases that these inodes have now last until `end_leaving`. Those of open inodes stay."""
        before, self._leaving = self._leaving, self.among(inodes)
        self._unlist(before)
        self._fresh -= inodes
        for _, closed in self._closed:
            closed.difference_update(inodes)

    def end_leaving(self, kept: Iterable[int] | None) -> None:
        """End these leases, except `kept` (None: all are kept) and those that were granted again since."""
        self._fresh |= self._leaving if kept is None else self._leaving.intersection(kept)
        left, self._leaving = self._leaving, set()
        self._unlist(left)

    def _unlist(self, inodes: set[int]) -> None:
        """These inodes have left one of the sets: take those that are in no other one out of the index."""
        self._index.discard(self._session, inodes - self.among(inodes))

    def clear(self) -> None:
        """End all leases."""
        for inodes in self._sets():
            self._index.discard(self._session, inodes)
            inodes.clear()

    def grant(self, inodes: Collection[int], opens: Collection[int]) -> None:
        """Grant read leases now. Those of inodes in `opens` last until the inode is closed."""
        if opens:
            self._held.update(filter(opens.__contains__, inodes))
        if not self._fresh.issuperset(inodes):
            self._fresh.update(inodes)
            self._index.add(self._session, inodes)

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
        self._leaving.discard(inode)
        for _, inodes in self._closed:
            inodes.discard(inode)
        self._index.discard(self._session, (inode,))

    def age(self, now_s: float, lease_s: float) -> None:
        """Drop leases that have expired. Call this several times in `lease_s`."""
        if self._fresh and now_s - self._closed_s >= lease_s / BUCKETS:
            self._closed.append((now_s, self._fresh))
            self._closed_s = now_s
            self._fresh = set()
        while self._closed and self._closed[0][0] + lease_s <= now_s:
            self._unlist(self._closed.popleft()[1])


class ShownLeases:
    """A part of the LeaseTable. It may have numbers whose leases have ended."""

    def __init__(self) -> None:
        self._numbers: dict[int, set[int]] = {}
        self._pruned_s = 0.0

    def __iter__(self) -> Iterator[int]:
        return (number for numbers in self._numbers.values() for number in numbers)

    def of(self, inode: int) -> Collection[int]:
        """The made-up numbers of a real inode."""
        return self._numbers.get(inode, ())

    def add(self, inodes: Iterable[int]) -> None:
        """Note those of these inodes that are made up."""
        for inode in inodes:
            if inode >= MADE_UP:
                self._numbers.setdefault(real_inode(inode), set()).add(inode)

    def with_snapshots(self, touched: Sequence[Touch]) -> Sequence[Touch]:
        """Add the same files in snapshots, where only chunks have moved. Other changes reach no snapshot."""
        if not self._numbers:
            return touched
        moved = {real_inode(touch.inode) for touch in touched if touch.data and not touch.attributes}
        numbers = [number for inode in moved for number in self._numbers.get(inode, ())]
        return (*touched, *[Touch(number, attributes=False, data=True) for number in numbers])

    def age(self, now_s: float, lease_s: float, is_leased: Callable[[int], bool]) -> None:
        """Forget the numbers without a lease, once in `lease_s`."""
        if self._numbers and now_s - self._pruned_s >= lease_s:
            leased, self._numbers, self._pruned_s = list(filter(is_leased, self)), {}, now_s
            self.add(leased)


class ExclusiveLeases:
    """A part of the LeaseTable. The caller may read `holders`; only methods change it."""

    def __init__(self) -> None:
        self.holders: dict[int, int] = {}  # inode -> session
        self._held: dict[int, set[int]] = {}  # by session; no set is empty

    def of(self, session: int) -> Collection[int]:
        """The inodes that a session holds."""
        return self._held.get(session, ())

    @property
    def sessions(self) -> Collection[int]:
        """The sessions that hold any inode."""
        return self._held.keys()

    def has_foreign(self, session: int) -> bool:
        """Whether any other session holds any inode. A quick check that often saves the slow ones."""
        return len(self._held) > (session in self._held)

    def foreign_holder(self, session: int, inode: int) -> int:
        """Another session that holds the inode; 0 for none."""
        holder = self.holders.get(inode, 0)
        return 0 if holder == session else holder

    def grant(self, session: int, inodes: Iterable[int]) -> None:
        """Give a session those of the inodes that no other session holds."""
        for inode in inodes:
            if self.holders.setdefault(inode, session) == session:
                self._held.setdefault(session, set()).add(inode)

    def end(self, session: int, inodes: Iterable[int] | None = None) -> set[int]:
        """End a session's leases of these inodes; None: of all. Returns the inodes that it held of them."""
        held = self._held.pop(session, set())
        ended = set(held) if inodes is None else held.intersection(inodes)
        for inode in ended:
            del self.holders[inode]
        held -= ended
        if held:
            self._held[session] = held
        return ended
