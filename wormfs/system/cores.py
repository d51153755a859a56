"""How many cores and how much memory this process may use, and how busy it is."""

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def _groups(root: Path) -> Iterator[Path]:
    """The folders of its cgroup (v2), and of those above it."""
    with suppress(OSError):
        own = Path(os.fsdecode((root / "proc/self/cgroup").read_bytes().partition(b"0::/")[2].strip()))
        yield from (root / "sys/fs/cgroup" / group for group in (own, *own.parents))


def usable_cores(root: Path = Path("/")) -> int:
    """The cores of its affinity mask; fewer under a CPU quota of cgroup v2, as containers often have."""
    count = len(os.sched_getaffinity(0))
    for group in _groups(root):
        with suppress(OSError, ValueError):  # without a quota the file is missing, or says "max"
            quota, period = map(int, (group / "cpu.max").read_bytes().split())
            count = min(count, math.ceil(quota / period))
    return count


def usable_memory_bytes(root: Path = Path("/")) -> int:
    """The machine's memory; less under a limit of cgroup v2."""
    most_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    for group in _groups(root):
        for name in ("memory.max", "memory.high"):
            with suppress(OSError, ValueError):
                most_bytes = min(most_bytes, int((group / name).read_bytes()))
    return most_bytes


def core_wait_s(root: Path = Path("/")) -> float:
    """For how long this thread has waited for a core. 0 on kernels that do not count that."""
    try:
        _, waited_ns, _ = (root / "proc/thread-self/schedstat").read_bytes().split()
    except OSError, ValueError:
        return 0.0
    return int(waited_ns) / 1e9
