"""Which inodes of snapshots are under read leases, by their real inodes.

If a stripe moves, the master must recall the maps of its file in every snapshot. There may be a thousand
snapshots, and a mount reads one or two of them.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

from wormfs.core.model.snapshot_inodes import MADE_UP, real_inode
from wormfs.core.state import Touch


class ShownLeases:
    """A part of the LeaseTable. It may have numbers whose leases have ended."""

    def __init__(self) -> None:
        self._numbers: dict[int, set[int]] = {}
        self._pruned_s = 0.0

    def __iter__(self) -> Iterator[int]:
        return (number for numbers in self._numbers.values() for number in numbers)

    def add(self, inodes: Iterable[int]) -> None:
        """Note those of these inodes that are made up."""
        for inode in inodes:
            if inode >= MADE_UP:
                self._numbers.setdefault(real_inode(inode), set()).add(inode)

    def with_snapshots(self, touched: Sequence[Touch]) -> Sequence[Touch]:
        """Add the same files in snapshots, where only chunks have moved. Other changes reach no snapshot."""
        if not self._numbers:
            return touched
        moved = {real_inode(touch.inode) for touch in touched if touch.data and not touch.attributes}
        numbers = [number for inode in moved for number in self._numbers.get(inode, ())]
        return (*touched, *[Touch(number, attributes=False, data=True) for number in numbers])

    def age(self, now_s: float, lease_s: float, is_leased: Callable[[int], bool]) -> None:
        """Forget the numbers without a lease, once in `lease_s`."""
        if self._numbers and now_s - self._pruned_s >= lease_s:
            leased, self._numbers, self._pruned_s = list(filter(is_leased, self)), {}, now_s
            self.add(leased)
