"""Failure domains, and the rule for a stripe's width: surviving a server comes before the policy's k. Pure.

A stripe survives a server if no server has more than m of its chunks. It gets the most data chunks with which
that is possible. If no width makes it possible, it gets the most for which there are disks. m never changes.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

from wormfs.core.placement.hosts import widest_k


class Located(Protocol):
    """Where a disk is."""

    @property
    def node(self) -> int:
        """The number of its node."""

    @property
    def owner(self) -> str:
        """The owner of a hosted disk; empty for a trusted one."""


class FailureDomains(NamedTuple):
    """How many disks take chunks on each trusted server, and at each owner of hosted disks."""

    servers: Sequence[int] = ()
    owners: Sequence[int] = ()

    @classmethod
    def of(cls, disks: Iterable[Located]) -> "FailureDomains":
        """The domains of these disks."""
        counts = Counter([disk.owner or disk.node for disk in disks]).items()
        return cls(
            [count for domain, count in counts if isinstance(domain, int)],
            [count for domain, count in counts if isinstance(domain, str)],
        )

    def surviving_k(self, k: int, m: int) -> int:
        """The most data chunks, up to k, with which a stripe survives any one server; 0 if none does.

        Hosted disks make up for no second trusted server: they cannot keep the metadata.
        """
        if len(self.servers) <= 1:
            return 0
        return widest_k(k, m, sum([min(count, m) for count in self.servers]), self.owners)

    def fitting_k(self, k: int, m: int) -> int:
        """The most data chunks, up to k, for which there are disks; below 1 if there are too few."""
        return widest_k(k, m, sum(self.servers), self.owners)

    def best_k(self, k: int, m: int) -> int:
        """The data chunks of a new stripe of policy k+m; below 1 if none can be written."""
        return self.surviving_k(k, m) or self.fitting_k(k, m)

    def chunks_on_each(self, width: int) -> list[int]:
        """How many of a stripe's chunks each trusted server has, if they are spread evenly."""
        counts: list[int] = []
        for disks in sorted(self.servers):
            counts.append(min(disks, width // (len(self.servers) - len(counts))))
            width -= counts[-1]
        return counts
