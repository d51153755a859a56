"""Where the stripes of the catalog go (docs/operate/rescue.md).

The metadata is lost when its m+1 disks are. The catalog is needed just then, so it has m+1 parity chunks.
"""

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from wormfs.core.errors import NoSpaceError
from wormfs.core.placement.crowding import servers_survived
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView, Placement, place_stripes
from wormfs.core.types import Policy

STRIPE_BYTES = 4 << 20
"""Content of a stripe of the catalog, at most; a longer record of the log has a stripe to itself."""
DATA_CHUNKS_MAX = 4


class Strength(NamedTuple):
    """How many of its disks, and how many of its servers, a stripe may lose."""

    disks: int
    servers: int

    def reaches(self, other: "Strength") -> bool:
        """Whether it is as strong as `other` in both respects."""
        return self.disks >= other.disks and self.servers >= other.servers


def usable(disks: Sequence[DiskView]) -> list[DiskView]:
    """The disks that can take a chunk of the catalog now."""
    needed = FREE_RESERVE_BYTES + STRIPE_BYTES
    return [disk for disk in disks if disk.online and not disk.suspect and disk.free_bytes >= needed]


def place_catalog(disks: Sequence[DiskView], m: int, random: Random) -> tuple[Placement, Strength]:
    """Choose among usable disks, for files that survive the loss of `m`. Raises NoSpaceError."""
    if not disks:
        raise NoSpaceError("no disk that is online has space for the catalog")
    parity = min(m + 1, len(disks) - 1)
    nodes = {disk.number: disk.node for disk in disks}
    (placement,) = place_stripes(disks, Policy(DATA_CHUNKS_MAX, parity, STRIPE_BYTES), 1, random)
    return placement, Strength(parity, servers_survived(placement.disks, parity, nodes))
