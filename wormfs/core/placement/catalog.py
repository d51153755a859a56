"""Where the stripes of the catalog go (docs/operate/rescue.md).

The metadata is lost when its m+1 disks are. The catalog is needed just then, so it has m+1 parity chunks.
"""

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from wormfs.core.errors import NoSpaceError
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.drives import new_stripe_outlives
from wormfs.core.placement.new_stripes import FREE_RESERVE_BYTES, DiskView, Placement, place_stripes
from wormfs.core.placement.survival import Tolerance
from wormfs.core.types import Policy

STRIPE_BYTES = 4 << 20
"""Content of a stripe of the catalog, at most; a longer record of the log has a stripe to itself."""
DATA_CHUNKS_MAX = 4


class Strength(NamedTuple):
    """How many of its disks, of its servers, and of its zones a stripe may lose."""

    disks: int
    servers: int
    zones: int = 0

    def reaches(self, other: Strength) -> bool:
        """Whether it is as strong as `other` in all respects."""
        return self.disks >= other.disks and self.servers >= other.servers and self.zones >= other.zones


def usable(disks: Sequence[DiskView]) -> list[DiskView]:
    """The disks that can take a chunk of the catalog now."""
    needed = FREE_RESERVE_BYTES + STRIPE_BYTES
    return [disk for disk in disks if disk.online and not disk.suspect and disk.free_bytes >= needed]


def place_catalog(disks: Sequence[DiskView], m: int, random: Random) -> tuple[Placement, Strength]:
    """Choose among usable disks, for files that survive the loss of `m`. Raises NoSpaceError."""
    if not disks:
        raise NoSpaceError("no disk that is online has space for the catalog")
    parity = min(m + 1, len(disks) - 1)
    (placement,) = place_stripes(disks, Policy(DATA_CHUNKS_MAX, parity, STRIPE_BYTES), 1, random)
    # What every draw reaches, so that a lucky one does not make the stripes before it look weak.
    sure = Tolerance.of_new(FailureDomains.of(disks, parity), placement.k, parity)
    return placement, Strength(new_stripe_outlives(disks, parity), sure.servers, sure.zones)
