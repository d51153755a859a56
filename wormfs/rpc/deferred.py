"""Replies that wait for an event without a task of their own.

A handler that waits keeps its task, and another task must take over the connection. That costs more than many
a request. A handler whose reply is complete returns a DeferredReply instead, and the connection reads on.
"""

from collections.abc import Callable
from typing import Protocol

from google.protobuf.message import Message

from wormfs.core.errors import WormError

Release = Callable[[WormError | None], None]
"""Lets a reply leave, or replaces it by an error. It raises nothing."""


class Waiters(Protocol):
    """Those who wait for one kind of event."""

    def add(self, release: Release) -> None:
        """Call `release` once, perhaps before this returns."""

    def remove(self, release: Release) -> None:
        """Never call it. Does nothing if it was called."""


class DeferredReply[Reply: Message]:
    """A handler's reply that leaves when `waiters` release it. Only for requests that have a connection.

    Until then it counts among the connection's requests under way. The client's cancellation drops it, and so
    does the end of the connection.
    """

    __slots__ = ("_end", "message", "waiters")

    def __init__(self, message: Reply, waiters: Waiters) -> None:
        self.message = message
        self.waiters = waiters
        self._end: Callable[[Reply | WormError | None], None]

    def begin(self, end: Callable[[Reply | WormError | None], None]) -> None:
        """Have `end` called once: with the reply, with an error, or with None after `cancel`."""
        self._end = end
        self.waiters.add(self)

    def __call__(self, error: WormError | None) -> None:
        """As Release."""
        self._end(error or self.message)

    def cancel(self) -> None:
        """Drop the reply, between `begin` and its end."""
        self.waiters.remove(self)
        self._end(None)
