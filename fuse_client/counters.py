"""Counts the kernel's requests and their latencies. A mount is one process, so the counters are global."""

import functools
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from time import perf_counter

from wormfs.core.timings import Timing
from wormfs.metrics.profile import Profile
from wormfs.rpc import hops

Quick = Callable[[int, bytes], bytes | memoryview | int | None]


@dataclass(slots=True)
class Traffic:
    """Bytes of files that the kernel got and gave. Reads from its page cache do not reach the mount."""

    read_bytes: int = 0
    written_bytes: int = 0


timings: defaultdict[str, Timing] = defaultdict(Timing)
traffic = Traffic()
profile = Profile()
"""Is fed while `hops.listener` is set."""


def timed(name: str, answer: Quick) -> Quick:
    """Count the requests that a quick answer takes. The others are counted by pyfuse3's handler."""
    add = timings[name].add

    @functools.wraps(answer)
    def counted(inode: int, body: bytes) -> bytes | memoryview | int | None:
        began_s = perf_counter()
        reply = answer(inode, body)
        if reply is not None:
            took_s = perf_counter() - began_s
            add(took_s)
            if hops.listener is not None:
                profile.add(name, "", took_s, 0.0)
        return reply

    return counted
