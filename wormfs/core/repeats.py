"""Keeps the log short: a lasting problem is logged when it begins, changes its cause, or ends."""

import re

_MEASURES = re.compile(r"\d+(\.\d+)?(e-?\d+)? ?(s|ms|bytes|KiB|MiB|GiB)\b")
"""Durations and sizes in a message. They differ each time, so they are ignored when causes are compared."""
_CAUSES_MAX = 16


class RepeatFilter:
    """One lasting problem, such as a server that does not answer."""

    def __init__(self) -> None:
        self._causes: set[str] = set()

    def is_news(self, cause: str) -> bool:
        """Note that the problem exists, with this cause. True when the cause was not logged yet."""
        cause = _MEASURES.sub("", cause)
        if cause in self._causes:
            return False
        if len(self._causes) >= _CAUSES_MAX:
            self._causes.clear()
        self._causes.add(cause)
        return True

    def ends(self) -> bool:
        """Note that the problem does not exist (any more). True when its beginning was logged."""
        was_told = bool(self._causes)
        self._causes.clear()
        return was_told
