"""Splits the time of operations into their remote calls and the rest, for `wormfs profile`."""

from collections import defaultdict
from collections.abc import Iterable
from contextvars import ContextVar
from dataclasses import dataclass, field

from wormfs.rpc.hops import Hop

BACKGROUND = "background"
"""Stands for an operation where none waits for the call: write-back, readahead, renewal of leases."""


@dataclass(slots=True)
class Trace:
    """The remote calls of one operation. Tasks that the operation starts inherit its trace."""

    hops: list[Hop] = field(default_factory=list)
    has_ended: bool = False


_current: ContextVar[Trace | None] = ContextVar("trace", default=None)


def covered_s(hops: Iterable[Hop]) -> float:
    """The time in which at least one of these calls was under way."""
    total_s, until_s = 0.0, float("-inf")
    for hop in sorted(hops, key=lambda hop: hop.began_s):
        total_s += max(0.0, hop.ended_s - max(hop.began_s, until_s))
        until_s = max(until_s, hop.ended_s)
    return total_s


class Profile:
    """Sums that only grow: a reader takes the difference of two copies.

    `sums[operation, ""]` has `count`, `total_s`, and `remote_s`: the time with a call under way.
    `sums[operation, method]` has `count`, `total_s`, and `remote_s`: the time in the server's handler.
    """

    def __init__(self) -> None:
        self.sums: defaultdict[tuple[str, str], list[float]] = defaultdict(lambda: [0, 0.0, 0.0])

    def begin(self) -> Trace:
        """The current task begins an operation."""
        trace = Trace()
        _current.set(trace)
        return trace

    def note_hop(self, hop: Hop) -> None:
        """The current task has made a call."""
        trace = _current.get()
        if trace is None or trace.has_ended:
            self._add_hop(BACKGROUND, hop)
        else:
            trace.hops.append(hop)

    def end(self, trace: Trace, operation: str, took_s: float) -> None:
        """An operation has ended."""
        trace.has_ended = True
        self.add(operation, "", took_s, covered_s(trace.hops))
        while trace.hops:
            self._add_hop(operation, trace.hops.pop())

    def _add_hop(self, operation: str, hop: Hop) -> None:
        self.add(operation, hop.method, hop.ended_s - hop.began_s, hop.served_s)

    def add(self, operation: str, method: str, took_s: float, remote_s: float) -> None:
        """Count an operation (`method` is empty) or one of its calls."""
        sums = self.sums[operation, method]
        sums[0] += 1
        sums[1] += took_s
        sums[2] += remote_s
