"""How long a source waits from one snapshot to the next.

The master's thread serves users and sends the rounds. If users need all of it, each round slows them down. A
longer interval lets a burst finish first, and sends a file once that is rewritten again and again.
"""

import math
from collections.abc import Mapping

from wormfs.core.model.mirrors import EVERY_S, LAG_LIMIT_S, Mirror

BUSY_EVERY_S = 60
BUSY_LOAD = 0.7
"""The part of the time in which a saturated master runs, or waits for a core."""
BUSY_ENTRIES_S = 500
"""A share with fewer log entries a second is not the cause of the load, and keeps its interval."""


class Pace:
    """Finds the shares whose users saturate the master."""

    def __init__(self) -> None:
        self._sampled_s, self._runnable_s = -math.inf, 0.0
        self._entries: Mapping[int, int] = {}
        self._busy: set[int] = set()

    def sample(self, now_s: float, runnable_s: float, entries: Mapping[int, int]) -> None:
        """Both are totals: of the master's thread, and by share the log entries that have changed it."""
        passed_s, self._busy = now_s - self._sampled_s, set()
        if runnable_s - self._runnable_s > BUSY_LOAD * passed_s:
            least = BUSY_ENTRIES_S * passed_s
            self._busy = {
                each for each, count in entries.items() if count - self._entries.get(each, 0) > least
            }
        self._sampled_s, self._runnable_s, self._entries = now_s, runnable_s, dict(entries)

    def interval_s(self, mirror: Mirror) -> float:
        """One that the admin has chosen always holds. A longer one leaves time to send before the alert."""
        if mirror.every_s or mirror.share not in self._busy:
            return mirror.every_s or EVERY_S
        return max(EVERY_S, min(BUSY_EVERY_S, (mirror.lag_limit_s or LAG_LIMIT_S) / 3))
