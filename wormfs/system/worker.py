"""A background task of the master that works in rounds. `wormfs workers` lists them all.

To add one, write an async function for one round, and start it in node/master_role.py:

    nursery.start_soon(Worker("trash", "empties the trash", log).run, empty_trash, 60.0)
"""

import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar

import trio

from wormfs.core.errors import NotMasterError, WormError
from wormfs.core.repeats import RepeatFilter

_listed: ContextVar[dict[str, "Worker"]] = ContextVar("workers")


@contextmanager
def listing_workers(workers: dict[str, "Worker"]) -> Iterator[None]:
    """Put each worker that is made in this block, or in a task that it starts, into `workers` by its name."""
    token = _listed.set(workers)
    try:
        yield
    finally:
        _listed.reset(token)


class Worker:
    """The status of one background task. Times are seconds of trio's clock.

    Call `run` for rounds at intervals. A task that schedules itself does each round inside `round`.
    """

    def __init__(
        self,
        name: str,
        purpose: str,
        log: logging.Logger,
        *,
        progress: Callable[[], str] = str,
        level: int = logging.INFO,
        errors: tuple[type[Exception], ...] = (WormError,),
    ) -> None:
        """`progress` describes the work that is done or left.

        `errors` fail a round, and are logged at `level`.
        """
        self.name, self.purpose, self.progress = name, purpose, progress
        self._log, self._level, self._errors = log, level, errors
        self._causes = RepeatFilter()
        self.round_count = 0
        self.busy_s = 0.0
        self.began_s: float | None = None  # of the round under way
        self.ended_s: float | None = None  # of the last round
        self.failures_in_a_row = 0
        self.last_error = ""
        self.last_error_s = 0.0
        _listed.get({})[name] = self

    @contextmanager
    def round(self) -> Iterator[None]:
        """One round. An error ends it, and is logged once for each cause. Only NotMasterError is raised."""
        began_s = self.began_s = trio.current_time()
        try:
            yield
        except NotMasterError:
            raise
        except self._errors as error:
            self.failures_in_a_row += 1
            self.last_error, self.last_error_s = str(error) or type(error).__name__, trio.current_time()
            if self._causes.is_news(self.last_error):
                self._log.log(self._level, "%s pauses: %s", self.name, self.last_error)
        else:
            self.failures_in_a_row = 0
            self._causes.ends()
        finally:
            self.began_s, self.ended_s = None, trio.current_time()
            self.busy_s += self.ended_s - began_s
            self.round_count += 1

    async def run(
        self,
        work: Callable[[], Awaitable[object]],
        every_s: float,
        retry_s: float = 0.0,
        share: float = 1.0,
        *,
        at_once: bool = False,
    ) -> None:
        """Pause for `every_s`, and do a round, until cancelled or no longer master.

        `retry_s`: the pause after a failure is at least this long. `share`: work at most this part of the
        time. `at_once`: do not pause before the first round.
        """
        pause_s = 0.0 if at_once else every_s
        with suppress(NotMasterError):
            while True:
                await trio.sleep(pause_s)
                before_s = self.busy_s
                with self.round():
                    await work()
                rest_s = (self.busy_s - before_s) * (1 / share - 1)
                pause_s = max(every_s, rest_s, retry_s if self.failures_in_a_row else 0.0)
