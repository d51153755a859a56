"""The machine's clocks. Other modules call these functions, or get them as arguments.

Each call looks the clock up in `time`, so that the simulator can give each machine clocks of its own.
"""

import time


def boot_time_ns() -> int:
    """Nanoseconds since boot, those asleep included. Nobody can set this clock."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def boot_time_s() -> float:
    """As boot_time_ns(), in seconds."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def wall_time_ns() -> int:
    """Nanoseconds since 1970 UTC, as far as this machine knows."""
    return time.time_ns()
