"""Recognises written-back pages that arrive after the end of their lease.

Kernels before Linux 6.16 may still hold copies of pages that they have dropped, and a busy mount cannot
always wait for them. But the kernel sends no READ and no write(2) for a page while it holds a copy of it. So
a written-back page is *late* exactly if the kernel has not got that page again since it dropped it.
"""

from mmap import PAGESIZE


def _pages(offset_bytes: int, length_bytes: int) -> range:
    return range(offset_bytes // PAGESIZE, -(-(offset_bytes + length_bytes) // PAGESIZE))


class LatePages:
    """Begins before the kernel drops a file's pages, and lasts until no copy of them can be left."""

    __slots__ = ("_refilled", "base_change", "stale")

    def __init__(self) -> None:
        self._refilled: set[int] = set()
        self.base_change = 0  # the file's `change` when this mount's last lease ended
        self.stale = False  # another mount has changed the file since

    def refill(self, offset_bytes: int, length_bytes: int) -> None:
        """The kernel gets these pages again."""
        self._refilled.update(_pages(offset_bytes, length_bytes))

    def refuses(self, offset_bytes: int, length_bytes: int) -> bool:
        """Whether a write-back of this range could overwrite newer bytes."""
        return self.stale and not self._refilled.issuperset(_pages(offset_bytes, length_bytes))
