"""When a stripe is lost, and when its loss counts as accepted. Pure.

Nothing records an accepted loss but the removal of disks: the stripe still names them, and has too few chunks
on the disks that the cluster has left. So no file, snapshot or lock changes, readers get EIO as for any
missing chunks, and the stripe is whole again when such a disk returns (master/registration_rules.py).
"""

from collections.abc import Container, Sequence
from typing import Protocol


class Spread(Protocol):
    """A stripe, or its layout."""

    @property
    def m(self) -> int:
        """How many chunks it may lose."""

    @property
    def disks(self) -> Sequence[int]:
        """The disk of each chunk."""


def is_lost(stripe: Spread, disks: Container[int]) -> bool:
    """Whether too few of its chunks lie on these disks. With all registered disks: its loss is accepted."""
    return sum([disk not in disks for disk in stripe.disks]) > stripe.m
