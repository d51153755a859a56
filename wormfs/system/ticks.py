"""Periodic timers share their wakeups. An idle process pays more for waking up than for what it then does."""

from math import inf

import trio

TICK_S = 0.25


def on_tick(pause_s: float) -> float:
    """The deadline of a pause that may be half a tick shorter or longer. One of up to a tick stays exact."""
    until_s = trio.current_time() + pause_s
    return round(until_s / TICK_S) * TICK_S if TICK_S < pause_s < inf else until_s
