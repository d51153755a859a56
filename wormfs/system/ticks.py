"""Periodic timers share their wakeups. An idle process pays more for waking up than for what it then does."""

import trio

TICK_S = 0.5
_OFTEN_S = 1.0


def on_tick(pause_s: float) -> float:
    """The end of a pause between two polls, which may be half a tick early or late.

    Pauses shorter than a tick are not rounded. Nor are long ones, whose few wakeups cost nothing.
    """
    until_s = trio.current_time() + pause_s
    return round(until_s / TICK_S) * TICK_S if TICK_S <= pause_s <= _OFTEN_S else until_s
