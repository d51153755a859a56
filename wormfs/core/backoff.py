"""Decides when to try a shortcut that costs time if it fails."""

from typing import Final

_SKIPS_MAX: Final = 1024


class Backoff:
    """After each failure in a row, twice as many attempts are skipped."""

    __slots__ = ("_next_skips", "_skips")

    def __init__(self) -> None:
        self._skips = 0
        self._next_skips = 1

    def allows(self) -> bool:
        """Whether to try now. False counts as one skipped attempt."""
        if self._skips:
            self._skips -= 1
            return False
        return True

    def worked(self) -> None:
        """The attempt saved time."""
        self._next_skips = 1

    def failed(self) -> None:
        """The attempt was in vain."""
        self._skips = self._next_skips
        self._next_skips = min(2 * self._next_skips, _SKIPS_MAX)
