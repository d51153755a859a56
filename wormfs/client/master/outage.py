"""Decides how long a call waits while there is no master.

An election or a restart of the master takes seconds: calls wait for that. But if too few servers are up to
elect a master, somebody must start a server, so programs soon get an error. In a long outage, a call waits
for one search only.

The calls of a hard mount wait without limit, for the master and for disks.
"""

import logging
from collections.abc import Awaitable, Callable
from math import inf
from typing import Any, TypeVar

import trio

from wormfs.core.errors import (
    ChunksNotReadyError,
    ChunksOfflineError,
    DeadlineError,
    NoQuorumError,
    StaleError,
    TooFewDisksError,
    UnavailableError,
    WormError,
)
from wormfs.metadata.operations.index import BY_METHOD
from wormfs.rpc.methods import Method
from wormfs.system.retry import retry

log = logging.getLogger(__name__)
T = TypeVar("T")

DISKS_PAUSE_S = 0.2
HARD_PAUSE_S = 1.0
LONG_PAUSE_S = 10.0
"""Between a hard mount's attempts while there is no master: thousands of calls may wait."""
MAP_LAG_S = 8.0
"""A disk may fail so long before the cluster map shows it offline."""
LATELY_S = 15.0
STALLED_S = 5.0
"""A store that lasts so long has stalled. It may fail only after the time limit of a recall."""


class Outage:
    """Notes how each search for the master ended."""

    def __init__(self, no_quorum_s: float, no_answer_s: float, *, is_hard: bool = False) -> None:
        """How long calls wait if too few servers are up, and in any other outage.

        So no call fails when all servers restart together, or when the network is cut for a moment.
        """
        self._is_hard = is_hard
        self._no_quorum_s = inf if is_hard else no_quorum_s
        self._no_answer_s = inf if is_hard else no_answer_s
        self._waiting = trio.lowlevel.ParkingLot()
        self._stores: list[float] = []  # when each that is under way began, oldest first
        self._logged_s = -inf  # when a wait for disks was last noted for the log
        self._paused_s = -inf  # when a store or read last failed for lack of disks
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
        self._waiting.unpark_all()

    async def pause(self, pause_s: float) -> None:
        """Wait before the next attempt to ask the master. The session's renewals search for it meanwhile."""
        if self._is_hard and self._since_s is not None:
            with trio.move_on_after(LONG_PAUSE_S):
                await self._waiting.park()
        else:
            await trio.sleep(pause_s)

    def hides(self, error: WormError) -> bool:
        """Whether writers are not told of this failure to store dirty data, which is stored again later."""
        return self._is_hard and isinstance(error, UnavailableError | StaleError)

    @property
    def has_begun(self) -> bool:
        """Whether the last search for the master has failed."""
        return self._since_s is not None

    @property
    def needs_disks(self) -> bool:
        """Whether a hard mount's store has stalled, or a store or read has failed lately."""
        now_s = trio.current_time()
        return now_s < self._paused_s + LATELY_S or now_s >= next(iter(self._stores), inf) + STALLED_S

    @property
    def is_waited_out(self) -> bool:
        """Whether calls of a hard mount are waiting for the master or for disks."""
        return self._is_hard and (self._since_s is not None or self.needs_disks)

    def log_waiting(self, why: str) -> None:
        """Log that calls wait for disks, once for each outage."""
        if trio.current_time() >= self._logged_s + 4 * LATELY_S:
            log.warning("calls wait for the cluster: %s", why)
        self._logged_s = trio.current_time()

    def _failed(self, error: WormError) -> None:
        self.log_waiting(error.message)
        self._paused_s = trio.current_time()

    async def store(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Store a stripe. A hard mount tries until enough disks are back."""
        if not self._is_hard:
            return await attempt()
        self._stores.append(began_s := trio.current_time())
        try:
            return await retry(
                attempt,
                on=(UnavailableError, TooFewDisksError),
                pause_s=HARD_PAUSE_S,
                failed=self._failed,
            )
        finally:
            self._stores.remove(began_s)

    async def pause_for_disks(
        self, error: BaseException | None = None, failures: list[float] | None = None
    ) -> bool:
        """After too few chunks could be read: wait a moment, if disks are expected. False: none are.

        A node that is starting is waited for until the read's deadline.
        `failures`: a list for one read, in which this notes when the chunks seemed to be lost.
        """
        if self._is_hard and failures is not None:
            if isinstance(error, ChunksOfflineError):
                self._failed(error)
                failures.clear()
            failures.append(trio.current_time())
            if failures[-1] < failures[0] + MAP_LAG_S:
                await trio.sleep(HARD_PAUSE_S)
                return True
        until_s = self._disks_expected_until_s
        if failures is not None and not self._is_hard and isinstance(error, ChunksNotReadyError):
            failures.append(trio.current_time())
            until_s = max(until_s, failures[0] + self._no_answer_s)
        if trio.current_time() >= until_s:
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
            raise self._last.copy()
