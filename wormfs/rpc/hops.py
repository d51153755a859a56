"""Notes the remote calls of operations while `wormfs profile` runs. At other times it costs one test."""

from collections.abc import Callable
from typing import NamedTuple


class Hop(NamedTuple):
    """One remote call. Times are those of time.perf_counter."""

    method: str
    began_s: float
    ended_s: float
    served_s: float
    """The time in the server's handler. 0: the server did not say, or did not answer."""


listener: Callable[[Hop], None] | None = None
"""Called in the caller's task when a call has ended."""
