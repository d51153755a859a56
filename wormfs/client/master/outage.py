"""Decides how long a call waits while there is no master.

An election or a restart of the master takes seconds: calls wait for that. But if too few servers are up to
elect a master, somebody must start a server, so programs soon get an error. In a long outage, a call waits
for one search only.
"""

from math import inf
from typing import Any

import trio

from wormfs.core.errors import DeadlineError, NoQuorumError, UnavailableError
from wormfs.metadata.operations.index import BY_METHOD
from wormfs.rpc.methods import Method

DISKS_PAUSE_S = 0.2


class Outage:
    """Notes how each search for the master ended."""

    def __init__(self, no_quorum_s: float, no_answer_s: float) -> None:
        """How long calls wait if too few servers are up, and in any other outage.

        So no call fails when all servers restart together, or when the network is cut for a moment.
        """
        self._no_quorum_s = no_quorum_s
        self._no_answer_s = no_answer_s
        self._since_s: float | None = None
        self._no_quorum_since_s: float | None = None
        self._last: UnavailableError | None = None
        self._disks_expected_until_s = -inf
        self.search_count = 0
        """The number of failed searches."""

    def ended(self, disks_expected_s: float = 0.0) -> None:
        """The master was reached. For `disks_expected_s` other servers may still be starting."""
        self._since_s = self._no_quorum_since_s = self._last = None
        self._disks_expected_until_s = trio.current_time() + disks_expected_s

    async def pause_for_disks(self) -> bool:
        """After too few chunks could be read: wait a moment, if disks are expected. False: none are."""
        if trio.current_time() >= self._disks_expected_until_s:
            return False
        await trio.sleep(DISKS_PAUSE_S)
        return True

    def goes_on(self, error: UnavailableError) -> None:
        """A search failed."""
        self.search_count += 1
        self._last = error
        if self._since_s is None:
            self._since_s = trio.current_time()
        if isinstance(error, NoQuorumError) and self._no_quorum_since_s is None:
            self._no_quorum_since_s = trio.current_time()

    def check(self, method: Method[Any, Any]) -> None:
        """Raise NoQuorumError or DeadlineError if this call should not wait any longer for a reply."""
        if self._since_s is None or not BY_METHOD[method].program_waits:
            return
        now_s = trio.current_time()
        if self._no_quorum_since_s is not None and now_s >= self._no_quorum_since_s + self._no_quorum_s:
            raise NoQuorumError(self.why)
        if now_s >= self._since_s + self._no_answer_s:
            raise DeadlineError(self.why)

    @property
    def why(self) -> str:
        """Why there is no master, according to the last search."""
        return self._last.message if self._last is not None else "No master answers."

    def raise_again(self) -> None:
        """Raise the error of the last search again, for a caller that waited while the search ran."""
        if self._last is not None:
            raise type(self._last)(self._last.message)
