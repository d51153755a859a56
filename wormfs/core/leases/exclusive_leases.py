"""Exclusive leases: the inodes whose changes a session may decide by itself.

While a session has the exclusive lease of an inode, the master's state of the inode may be behind. So the
master recalls the lease before anybody else may see or change the inode.
See docs/design/delegated-operations.md.
"""

from collections.abc import Collection, Iterable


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
