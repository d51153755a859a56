"""Decides which disks are marked out: those offline for too long, and those that an admin names sooner."""

from collections.abc import Callable
from typing import NamedTuple

import trio

from wormfs.master.nodes import Nodes


class PendingDisk(NamedTuple):
    """An offline disk, and the seconds until it is marked out."""

    disk: int
    starts_in_s: float


class MarkedOutDisks:
    """The disks that the master gave up. A disk that comes back is not marked out any more."""

    def __init__(
        self, nodes: Nodes, after_s: float, clock_s: Callable[[], float] = trio.current_time
    ) -> None:
        self._nodes = nodes
        self._after_s = after_s
        self._clock_s = clock_s
        self._speculative: dict[int, float] = {}  # marked out by an admin: disk -> when it went offline

    def disks(self) -> frozenset[int]:
        """Numbers of the disks whose chunks are to be rebuilt on others."""
        early = (
            self._speculative.items() & self._nodes.offline().items()
        )  # without disks that came back since
        return frozenset(self._nodes.offline(self._after_s)) | {disk for disk, _ in early}

    def pending(self) -> list[PendingDisk]:
        """Offline disks that are not marked out yet."""
        now_s = self._clock_s()
        gone = self.disks()
        return [
            PendingDisk(disk, max(0.0, since_s + self._after_s - now_s))
            for disk, since_s in sorted(self._nodes.offline().items())
            if disk not in gone
        ]

    def give_up_now(self) -> list[int]:
        """Give up all offline disks now; returns the numbers of those that were not marked out before."""
        waited_for = [each.disk for each in self.pending()]
        self._speculative = self._nodes.offline()
        return waited_for
