"""A background task of a node that works in rounds. `wormfs workers` lists them all.

To add one, write an async function for one round, and start it:

    nursery.start_soon(Worker("trash", "empties the trash", log).run, empty_trash, 60.0)

A `Worker` ends with the mastership, and a `NodeWorker` runs on any node. An error fails only its round, or
only its item if the round marks its items:

    for inode in due(inodes):
        with item(inode):
            await remove(inode)
"""

import logging
import sqlite3
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from inspect import isawaitable
from math import inf
from typing import NamedTuple, TypeAlias

import trio

from wormfs.core.errors import FatalError, NoSpaceError, NotMasterError, UnavailableError, WormError, leaves
from wormfs.core.lru import LruDict
from wormfs.core.repeats import RepeatFilter
from wormfs.system.alarms import Alarm
from wormfs.system.ticks import on_tick

BACKOFF_MIN_S = 1.0
BACKOFF_MAX_S = 60.0
ALERT_AFTER_S = 600.0
"""Expected errors that are warnings raise the alert when they last this long. Bugs raise it at once."""
FORGET_ITEM_S = 600.0
"""A failed item that no round has tried for this long is taken to be gone."""
FAILED_ITEMS_MAX = 1000

ErrorTypes: TypeAlias = tuple[type[Exception], ...]
Seconds: TypeAlias = float | Callable[[], float]
"""A time, or a function for one that may change."""
_listed: ContextVar[tuple[dict[str, Worker], ...]] = ContextVar("workers", default=())
_current: ContextVar[Worker | None] = ContextVar("worker", default=None)


class _Failure(NamedTuple):
    """Failures in a row, of rounds or of one item."""

    times: int = 0
    first_s: float = inf
    last_s: float = 0.0
    message: str = ""
    is_bug: bool = False

    def backoff_s(self, least_s: float, most_s: float) -> float:
        return min(least_s * 2.0 ** min(self.times - 1, 30), most_s)


@contextmanager
def listing_workers(workers: dict[str, Worker]) -> Iterator[None]:
    """Put each worker that is made or run in this block, or in a task that it starts, into `workers`."""
    token = _listed.set((workers, *listings()))
    try:
        yield
    finally:
        _listed.reset(token)


def listings() -> tuple[dict[str, Worker], ...]:
    """The dictionaries of all `listing_workers` blocks around this task, the innermost first."""
    return _listed.get()


class Worker:
    """Paces one background task of the master, and contains its errors. Times are seconds of trio's clock."""

    contains_bugs = True
    """The simulator and the tests turn this off, so that a bug fails them."""
    _ends_on: ErrorTypes = (NotMasterError,)

    def __init__(
        self,
        name: str,
        purpose: str,
        log: logging.Logger,
        *,
        progress: Callable[[], str] = str,
        level: int = logging.INFO,
        errors: ErrorTypes = (WormError,),
        fatal: ErrorTypes = (),
        failing: str = "",
        recovered: str = "",
        on_sqlite_error: Callable[[sqlite3.Error], None] | None = None,
    ) -> None:
        """`progress` describes the work that is done or left.

        `errors` are expected, and are logged at `level` after the words `failing`; `recovered` is logged when
        they end. `fatal` errors are raised, to end the role or the process. So is FatalError. Any other
        error counts as a bug.

        `on_sqlite_error` is for the owner of the metadata state. It gets each unexpected error of SQLite in
        any worker of the same `listing_workers` block, or of a nested one.
        """
        self.name, self.purpose, self.progress = name, purpose, progress
        self._log, self._level, self._errors = log, level, errors
        self._fatal: ErrorTypes = (FatalError, *fatal)
        self._failing, self._recovered = failing or f"{name} pauses", recovered
        self.on_sqlite_error = on_sqlite_error
        self._causes = RepeatFilter()
        self._failure = _Failure()
        self._failed_items: LruDict[Hashable, _Failure] = LruDict(FAILED_ITEMS_MAX)
        self._alarm = Alarm()
        self._is_woken = False
        self._is_stopped = False
        self.round_count = 0
        self.busy_s = 0.0
        self.began_s: float | None = None  # of the round under way
        self.ended_s: float | None = None  # of the last round
        self.last_error = ""
        self.last_error_s = 0.0
        self._listing = next(iter(listings()), {})
        self._listing[name] = self

    @property
    def failures_in_a_row(self) -> int:
        """How many of the last rounds have failed."""
        return self._failure.times

    @property
    def problem(self) -> str:
        """Why the last round failed; empty if it did not."""
        return self._failure.message

    @property
    def skipped_count(self) -> int:
        """How many items failed when they were last tried."""
        return len(self._failed_items)

    @property
    def alert(self) -> str:
        """The error that an admin should hear of; empty if there is none."""
        for each in (self._failure, *self._failed_items.values()):
            if each.is_bug or (self._level > logging.INFO and each.last_s - each.first_s >= ALERT_AFTER_S):
                return each.message
        return ""

    @property
    def has_bug(self) -> bool:
        """Whether the last round, or a skipped item, has failed with an unexpected error."""
        return any(each.is_bug for each in (self._failure, *self._failed_items.values()))

    @property
    def is_woken(self) -> bool:
        """Whether `wake` was called since the last round began."""
        return self._is_woken

    def wake(self) -> None:
        """Have a new round begin as soon as the pacing allows, also if one is under way."""
        self._is_woken = True
        self._alarm.wake()

    def stop(self) -> None:
        """Let `run` return instead of beginning another round."""
        self._is_stopped = True
        self.wake()

    async def run(
        self,
        work: Callable[[], object],
        every_s: Seconds = inf,
        retry_s: float = 0.0,
        share: float = 1.0,
        *,
        at_once: bool = False,
        rest_s: Seconds = 0.0,
        backoff_max_s: float = BACKOFF_MAX_S,
    ) -> None:
        """Pause for `every_s` or until `wake`, and do a round; until cancelled, stopped or no longer master.

        A constant `every_s` is rounded as in ticks.py. A function's is exact, because it may be a deadline.
        `work` may be async. `at_once`: no pause before the first round. These hold in spite of `wake`:
        `rest_s` is the least pause after any round, and `retry_s` after a failed one. `share`: work at most
        this part of the time. After bugs the pause doubles, up to `backoff_max_s`.
        """
        self._unlist()
        self._listing = next(iter(listings()), self._listing)
        self._listing[self.name] = self
        least_s, most_s = 0.0, 0.0 if at_once else seconds_of(every_s)
        try:
            while await self._pause(least_s, most_s, is_exact=callable(every_s)):
                before_s = self.busy_s
                with self.round():
                    if isawaitable(working := work()):
                        await working
                least_s = max(seconds_of(rest_s), (self.busy_s - before_s) * (1 / share - 1))
                most_s = seconds_of(every_s)
                if self._failure.times:
                    least_s = max(least_s, retry_s)
                    if self._failure.is_bug or (most_s in (0, inf) and not least_s):
                        least_s = max(least_s, self._failure.backoff_s(BACKOFF_MIN_S, backoff_max_s))
                if most_s == inf and (self._failure.times or self._failed_items):  # nobody may wake it
                    most_s = least_s if self._failure.times else BACKOFF_MAX_S
        except self._ends_on as error:
            if isinstance(error, self._fatal):
                raise
            self._log.info("%s ends: %s", self.name, error)
        except BaseException:
            self._unlist()  # its role has ended, and so must its alert
            raise

    async def _pause(self, least_s: float, most_s: float, *, is_exact: bool) -> bool:
        """False if the worker was stopped."""
        until_s = trio.current_time() + most_s if is_exact else on_tick(most_s)
        if least_s and not self._is_stopped:
            await Alarm().wait(trio.current_time() + least_s)
        if most_s > least_s and not self._is_woken:
            await self._alarm.wait(until_s)
        else:
            await trio.lowlevel.checkpoint()
        self._is_woken = False
        return not self._is_stopped

    def _unlist(self) -> None:
        if self._listing.get(self.name) is self:
            del self._listing[self.name]

    @contextmanager
    def round(self) -> Iterator[None]:
        """One round. An error ends it, and is logged once. Raises only fatal errors and NotMasterError."""
        began_s = self.began_s = trio.current_time()
        token = _current.set(self)
        try:
            yield
        except Exception as error:
            self._report_sqlite_errors(error)
            self._raise_if_final(error)
            self._failure = self._note(error, self._failure, self._failing)
        else:
            if self._failure.times and self._recovered:
                self._log.info("%s", self._recovered)
            self._failure = _Failure()
            for key, failure in list(self._failed_items.items()):
                if failure.last_s + FORGET_ITEM_S < began_s:
                    del self._failed_items[key]
            if not self._failed_items:
                self._causes.ends()
        finally:
            _current.reset(token)
            self.began_s, self.ended_s = None, trio.current_time()
            self.busy_s += self.ended_s - began_s
            self.round_count += 1

    @contextmanager
    def item(self, key: Hashable, passes: ErrorTypes = ()) -> Iterator[None]:
        """See the function `item`."""
        try:
            yield
        except Exception as error:
            self._report_sqlite_errors(error)
            self._raise_if_final(error)
            if all(isinstance(each, passes) for each in leaves(error)):
                raise
            before = self._failed_items.get(key, _Failure())
            self._failed_items.put(key, self._note(error, before, f"{self.name} skips {key}"))
        else:
            self._failed_items.pop(key, None)

    def skips(self, key: Hashable) -> bool:
        """Whether this item has failed, and its backoff is not over."""
        failure = self._failed_items.get(key)
        if failure is None:
            return False
        return trio.current_time() < failure.last_s + failure.backoff_s(BACKOFF_MIN_S, BACKOFF_MAX_S)

    def _report_sqlite_errors(self, error: Exception) -> None:
        harmless: ErrorTypes = (sqlite3.ProgrammingError, *self._errors)
        for each in leaves(error):
            if isinstance(each, sqlite3.DatabaseError) and not isinstance(each, harmless):
                for worker in [worker for listing in listings() for worker in listing.values()]:
                    if worker.on_sqlite_error is not None:
                        worker.on_sqlite_error(each)

    def _raise_if_final(self, error: Exception) -> None:
        if any(isinstance(each, self._fatal) for each in leaves(error)):
            raise error
        for each in leaves(error):
            if isinstance(each, self._ends_on):
                raise each

    def _note(self, error: Exception, before: _Failure, what: str) -> _Failure:
        bugs = [each for each in leaves(error) if not isinstance(each, self._errors)]
        if bugs and not self.contains_bugs:
            raise error
        cause, now_s = (bugs or leaves(error))[0], trio.current_time()
        kind = type(cause).__name__
        self.last_error, self.last_error_s = f"{kind}: {cause}" if bugs else str(cause) or kind, now_s
        # The message of a bug often names the item, and a traceback for each item would flood the log.
        if bugs and self._causes.is_news(kind):
            self._log.error("%s after an unexpected error: %s", what, self.last_error, exc_info=error)
        elif not bugs and self._causes.is_news(self.last_error):
            self._log.log(self._level, "%s: %s", what, self.last_error)
        return _Failure(before.times + 1, min(before.first_s, now_s), now_s, self.last_error, bool(bugs))


class NodeWorker(Worker):
    """A worker that does not end with a mastership: NotMasterError only fails its round."""

    _ends_on = ()


@contextmanager
def item(key: Hashable, passes: ErrorTypes = (UnavailableError, NoSpaceError)) -> Iterator[None]:
    """The work on one item of a round. After an error the round goes on, and `due` omits the item for a time.

    `passes`: errors that are not the item's fault, and so end the round. Outside a round all are raised.
    """
    if (worker := _current.get()) is None:
        yield
    else:
        with worker.item(key, passes):
            yield


def is_due(key: Hashable) -> bool:
    """False while the worker of this round backs off from the item."""
    worker = _current.get()
    return worker is None or not worker.skips(key)


def due[T](items: Iterable[T], key: Callable[[T], Hashable] = lambda each: each) -> Iterator[T]:
    """The items from which the worker of this round does not back off."""
    return (each for each in items if is_due(key(each)))


def seconds_of(given: Seconds) -> float:
    """The time as it is now."""
    return given() if callable(given) else given
