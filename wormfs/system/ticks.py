"""Periodic timers share their wakeups. An idle process pays more for waking up than for what it then does."""

import trio

from wormfs.system.alarms import Alarm

TICK_S = 0.5
_OFTEN_S = 5.0


def on_tick(pause_s: float) -> float:
    """The end of a pause between two polls, which may be half a tick early or late.

    Pauses of 0.25 to 5 s are rounded, and those below one tick to half ticks. Longer ones wake too rarely to
    matter.
    """
    until_s, tick_s = trio.current_time() + pause_s, TICK_S if pause_s >= TICK_S else TICK_S / 2
    return round(until_s / tick_s) * tick_s if TICK_S / 2 <= pause_s <= _OFTEN_S else until_s


async def sleep_to_tick(pause_s: float) -> None:
    """Pause between two polls."""
    await Alarm().wait(on_tick(pause_s))
