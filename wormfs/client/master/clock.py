"""Estimates the master's clock, which dates all files. The client's own clock may be wrong.

When a message with the master's time arrives, the master's clock shows at least this time. So each message
gives a lower bound. The highest bound of the recent messages is the estimate. Its error is at most the travel
time of the fastest message.
"""

from collections import deque
from collections.abc import Callable

from wormfs.core.times import written_at
from wormfs.system.clocks import boot_time_ns, wall_time_ns

_KEPT = 8
"""The number of renewals whose times count. If somebody sets the master's clock, the estimate follows
within a minute."""


class MasterClock:
    """An estimate of the master's clock. Before the first message it shows this machine's time."""

    def __init__(
        self, ticks: Callable[[], int] = boot_time_ns, own: Callable[[], int] = wall_time_ns
    ) -> None:
        self._ticks = ticks
        self._own = own
        self._ahead: deque[int] = deque(maxlen=_KEPT)  # lower bounds of the master's clock minus `ticks`
        self._shown_ns = 0

    def now_ns(self) -> int:
        """Nanoseconds since 1970 UTC. Does not go back, unless the master's clock was set."""
        now_ns = self._ticks() + max(self._ahead) if self._ahead else self._own()
        self._shown_ns = written_at(self._shown_ns, now_ns)
        return self._shown_ns

    def synchronize(self, time_ns: int) -> None:
        """Take the time from a message of the master; 0: an older master, which does not send its time."""
        if time_ns:
            self._ahead.append(time_ns - self._ticks())

    def changed(self, time_ns: int) -> None:
        """Take the time that the master gave to a change of this mount: later writes must not look older."""
        if self._ahead:
            self._ahead[-1] = max(self._ahead[-1], time_ns - self._ticks())

    def reset(self) -> None:
        """Another master may have another clock."""
        self._ahead.clear()
