"""Connections of clients that have shown no identity yet: they get little memory, and little time.

Unauthenticated clients who keep connections open would otherwise use up the node's descriptors, and disks
need these, too.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

import trio

log = logging.getLogger(__name__)

MESSAGE_MAX_BYTES = 64 * 1024
"""The longest message that an unauthenticated client may send."""
_UNAUTHENTICATED_MAX = 256
_STAY_S = 30.0
_LOG_PAUSE_S = 1.0


class UnauthenticatedClients:
    """All of them at one server. When there are too many, the one that came first must leave."""

    def __init__(self) -> None:
        self._scopes: dict[trio.CancelScope, None] = {}  # the oldest first
        self._log_again_s = 0.0
        self._unlogged = 0

    @contextmanager
    def enter(self) -> Iterator[trio.CancelScope]:
        """Serve a new client inside this block, which is cancelled when the client must leave."""
        with trio.CancelScope(deadline=trio.current_time() + _STAY_S) as scope:
            self._scopes[scope] = None
            if len(self._scopes) > _UNAUTHENTICATED_MAX:
                oldest = next(iter(self._scopes))
                del self._scopes[oldest]
                oldest.cancel()
            try:
                yield scope
            finally:
                self._scopes.pop(scope, None)

    def welcome(self, scope: trio.CancelScope) -> None:
        """The client has shown who it is, and may stay."""
        if self._scopes.pop(scope, self) is None:
            scope.deadline = float("inf")

    def tell(self, message: str) -> None:
        """Log what an unauthenticated client did.

        Unauthenticated clients cannot fill the disk with log lines: one a second is written.
        """
        now_s = trio.current_time()
        if now_s < self._log_again_s:
            self._unlogged += 1
            return
        more = f" (and {self._unlogged} others that were not logged)" if self._unlogged else ""
        log.info("%s%s", message, more)
        self._log_again_s, self._unlogged = now_s + _LOG_PAUSE_S, 0
