"""Counters of operations and their latencies. They are plain numbers: hot paths add, and a scrape reads."""

import errno
from bisect import bisect_left
from collections.abc import Sequence

BOUNDS_S = (1e-5, 3e-5, 1e-4, 3e-4, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0)
"""Upper bounds of the latency buckets. Processes exchange buckets without them, so they must not change."""

FAILURES = frozenset((errno.EIO, errno.ENOSPC, errno.ETIMEDOUT))
"""Errors that mean trouble. Others, such as ENOENT, are ordinary answers."""


class Timing:
    """The counters of one kind of operation. Each operation is in one bucket; the last one has no bound."""

    __slots__ = ("buckets", "failures", "total_s")

    def __init__(self) -> None:
        self.buckets = [0] * (len(BOUNDS_S) + 1)
        self.total_s = 0.0
        self.failures = 0

    def add(self, took_s: float) -> None:
        """Count an operation that has ended."""
        self.buckets[bisect_left(BOUNDS_S, took_s)] += 1
        self.total_s += took_s

    def add_all(self, buckets: Sequence[int], total_s: float) -> None:
        """Count operations that were timed elsewhere."""
        self.buckets[:] = [ours + theirs for ours, theirs in zip(self.buckets, buckets, strict=True)]
        self.total_s += total_s

    def note_error(self, number: int) -> None:
        """Count an errno if it is a failure."""
        self.failures += number in FAILURES

    @property
    def count(self) -> int:
        """Operations that have ended."""
        return sum(self.buckets)


def quantile_s(buckets: Sequence[float], share: float) -> float:
    """Estimate the latency that this share of the operations stayed below, as Prometheus does. 0: none."""
    rank = share * sum(buckets)
    if not rank:
        return 0.0
    lower_s = 0.0
    for count, upper_s in zip(buckets, BOUNDS_S, strict=False):
        if rank <= count:
            return lower_s + (upper_s - lower_s) * rank / count
        rank, lower_s = rank - count, upper_s
    return lower_s
