"""How many cores this process may use."""

import math
import os
from contextlib import suppress
from pathlib import Path


def usable_cores(root: Path = Path("/")) -> int:
    """The cores of its affinity mask; fewer under a CPU quota of cgroup v2, as containers often have."""
    count = len(os.sched_getaffinity(0))
    with suppress(OSError):
        own = Path(os.fsdecode((root / "proc/self/cgroup").read_bytes().partition(b"0::/")[2].strip()))
        for group in (own, *own.parents):
            with suppress(OSError, ValueError):  # without a quota the file is missing, or says "max"
                quota, period = map(int, (root / "sys/fs/cgroup" / group / "cpu.max").read_bytes().split())
                count = min(count, math.ceil(quota / period))
    return count
