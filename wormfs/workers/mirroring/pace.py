"""How fast a source sends, and when it is behind. Pure arithmetic.

The master's thread serves users and sends the rounds. While users need all of it, or all cores of its server,
the senders rest for most of the time. That ends before the lag reaches its limit: then the second copy
matters more than speed.
"""

import math
from typing import NamedTuple

from wormfs.core.model.mirrors import Mirror, MirrorRole

BUSY_LOAD = 0.75
"""The part of the time in which a saturated master runs, or waits for a core."""
BUSY_ENTRIES_S = 300
"""With fewer log entries a second, the senders themselves may be the load. Users saturate a slow processor
with 350 a second."""
BUSY_WAIT = 0.2
"""The part of the time in which the master waits for a core, on a server that has none to spare."""
BUSY_BYTES_S = 32 << 20
"""Large writes need few log entries, but the servers' cores. Below this rate, something else is the load."""
BUSY_SHARE = 1 / 50
"""The part of the time that senders may take from busy users."""
SAMPLE_MIN_S = 1.0
"""In a shorter time, a single commit would look like a high rate."""
STEP_MAX_S = 0.2
"""A step that takes longer has waited for a disk or a node, which costs the master nothing."""
BEHIND_S = 60.0
URGENT_S = 600.0
"""A mirror does not rest for so long after a switch was refused for its lag, or it kept much old data."""
RECOVERED_S = 30.0
"""When a transfer has sent for so long, earlier failures no longer make its target count as absent."""


def has_recovered(mirror: Mirror, transferred_s: float) -> bool:
    """Whether a transfer ends the alert for earlier failures. Else a first copy could alert for days."""
    return transferred_s > max(RECOVERED_S, mirror.max_lag_s)


def is_behind(mirror: Mirror, lag_s: float | None) -> bool:
    """Whether the target lacks much more than the changes of one interval. None: it has no copy yet."""
    return lag_s is None or lag_s > BEHIND_S + mirror.interval_s


def may_rest(mirror: Mirror, lag_s: float) -> bool:
    """Until the lag is halfway from the interval to its limit. Never during a switch, which users await."""
    most_s = (mirror.interval_s + mirror.max_lag_s) / 2
    return mirror.role == MirrorRole.SOURCE and lag_s < most_s


class LoadTotals(NamedTuple):
    """Of a master, since any time in the past."""

    ran_s: float = 0.0  # its thread
    waited_s: float = 0.0  # its thread, for a core
    entries: float = 0  # of its log
    written_bytes: float = 0


class Pace:
    """One for all senders of a master."""

    def __init__(self) -> None:
        self._sampled_s, self._totals = -math.inf, LoadTotals()
        self._is_saturated = False
        self._free_s = -math.inf

    def sample(self, now_s: float, totals: LoadTotals) -> None:
        """Decide by the time since the last sample whether senders rest."""
        if (passed_s := now_s - self._sampled_s) < SAMPLE_MIN_S:
            return
        rates = LoadTotals(*((new - old) / passed_s for new, old in zip(totals, self._totals, strict=True)))
        needs_master = rates.ran_s + rates.waited_s > BUSY_LOAD and rates.entries > BUSY_ENTRIES_S
        needs_cores = rates.waited_s > BUSY_WAIT and rates.written_bytes > BUSY_BYTES_S
        self._is_saturated = needs_master or needs_cores
        self._sampled_s, self._totals = now_s, totals

    def rest_s(self, now_s: float, worked_s: float) -> float:
        """For how long a sender rests after a step of its work."""
        if not self._is_saturated:
            return 0.0
        self._free_s = max(self._free_s, now_s) + min(worked_s, STEP_MAX_S) * (1 / BUSY_SHARE - 1)
        return self._free_s - now_s
