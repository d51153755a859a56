"""Packs that were not written for the share of some of their files: they may hold bytes from outside of it.

Identities of the share get no capability for such a pack. These lists tell workers/packing.py which files
to pack anew. They are in memory only: after a change of master, the next request fills them again.
"""

from collections.abc import Callable


class WorkQueue:
    """Numbers that wait for work; each at most once, the newest first."""

    def __init__(self) -> None:
        self._numbers: dict[int, None] = {}
        self.on_added: Callable[[], None] = lambda: None

    def __bool__(self) -> bool:
        return bool(self._numbers)

    def add(self, number: int) -> None:
        """Put a number in front of all others."""
        self._numbers.pop(number, None)
        self._numbers[number] = None
        self.on_added()

    def pop(self) -> int:
        """Take the newest number; there must be one."""
        return self._numbers.popitem()[0]


class ForeignPacks:
    """The files and directories that must leave a pack of another share."""

    def __init__(self) -> None:
        self.files = WorkQueue()
        """Inodes whose packs were kept from an identity."""
        self.directories = WorkQueue()
        """Inodes of new shares, and of clones that were made in shares."""
