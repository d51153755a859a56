"""The retention clock counts the time for which the cluster has had a master.

The master measures this time with a clock that nobody can set, and logs it in ticks. The next master goes on
from the last tick. A lock ends only when both the wall clock and the retention clock have reached its date.
"""

from wormfs.core.model.retention import SECOND_NS, StoredLock, Tick

STEP_MAX_NS = 120 * SECOND_NS
"""One tick advances the clock by no more than this."""


def estimate_ns(tick: Tick, wall_ns: int) -> int:
    """The clock's reading between ticks. It trusts the wall clock, so it may begin periods, but end none."""
    return tick.clock_ns + min(max(wall_ns - tick.wall_ns, 0), STEP_MAX_NS) if tick.wall_ns else 0


def left_ns(stored: StoredLock, tick: Tick, wall_ns: int) -> int:
    """How long it is until a lock's date has come on both clocks; 0: it has."""
    return max(stored.lock.until_ns - wall_ns, stored.release_ns - tick.clock_ns, 0)
