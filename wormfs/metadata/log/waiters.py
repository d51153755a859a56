"""Callbacks that wait until the log's entries are committed. One commit releases all who wait for it."""

from collections.abc import Callable

from wormfs.core.errors import WormError
from wormfs.rpc.deferred import Release


class CommitWaiters:
    """Implements wormfs.rpc.deferred.Waiters: each waits for all entries that came before it."""

    def __init__(self, hurry: Callable[[], int], confirmed: Callable[[], int]) -> None:
        """`hurry` has all entries sent, and returns the last one's number.

        `confirmed` returns the last entry that a reply may show now, or raises why none ever may.
        """
        self._hurry = hurry
        self._confirmed = confirmed
        self._waiting: dict[Release, int] = {}  # in the order of their entries

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, release: Release) -> None:
        """As Waiters."""
        self._waiting[release] = self._hurry()
        if len(self._waiting) == 1:  # else it waits no less than the first
            self.look()

    def remove(self, release: Release) -> None:
        """As Waiters."""
        self._waiting.pop(release, None)

    def look(self) -> None:
        """Release those whose wait is over. Call this whenever `confirmed` may have changed."""
        waiting, failure = self._waiting, None
        try:
            confirmed = self._confirmed()
            due = [release for release, sequence in waiting.items() if sequence <= confirmed]
        except WormError as error:
            due, failure = list(waiting), error
        for release in due:
            if waiting.pop(release, None) is not None:
                release(failure)
