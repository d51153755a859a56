"""Counts the kernel's requests and their latencies. A mount is one process, so the counters are global."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

from wormfs.core.timings import Timing
from wormfs.metrics.profile import Profile
from wormfs.rpc import hops


@dataclass(slots=True)
class KernelTraffic:
    """Bytes of files that the kernel got and gave. Reads from its page cache do not reach the mount."""

    read_bytes: int = 0
    written_bytes: int = 0


timings: defaultdict[str, Timing] = defaultdict(Timing)
traffic = KernelTraffic()
profile = Profile()
"""Is fed while `hops.listener` is set."""


def counter(name: str) -> Callable[[float], None]:
    """Return a function that counts a request which was answered at once, given its seconds."""
    add = timings[name].add

    def count(took_s: float) -> None:
        add(took_s)
        if hops.listener is not None:
            profile.add(name, "", took_s, 0.0)

    return count
