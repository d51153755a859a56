"""A node that starts may need other servers. It waits for them without end, but systemd must not."""

import logging

import trio

from wormfs.core.repeats import RepeatFilter
from wormfs.system.service_manager import READY_S, tell_ready

log = logging.getLogger(__name__)


def tell_waiting() -> None:
    """Report to systemd that the node has started, although it does not serve yet."""
    tell_ready("waits for the other servers of its cluster: the log says for what")


class WaitForServers:
    """One wait, which begins now."""

    def __init__(self, purpose: str) -> None:
        """`purpose`: the words after "waiting" in the log."""
        self._purpose = purpose
        self._causes = RepeatFilter()
        self._ready_s = trio.current_time() + READY_S

    def note_failure(self, cause: str) -> None:
        """Call this after each attempt that failed. It logs each cause once."""
        if self._causes.is_news(cause):
            log.warning("waiting %s: %s", self._purpose, cause)
        if trio.current_time() >= self._ready_s:
            tell_waiting()
