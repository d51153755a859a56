"""Lets a task wait for one descriptor without ending its step, for as long as no other task has work.

A pass of trio's scheduler costs about as much as a short request. trio has no public way to ask whether it
has work, so this module looks into its runner. If a release of trio lacks these parts, nobody waits in place.
Nor does anybody in a loop with a simulated clock, or in one that is the guest of another loop.
"""

import inspect
import select
from collections.abc import Mapping, Sized
from math import inf
from typing import Any

import trio

_LONGEST_S = 3600.0


class WaitInPlace:
    """For the tasks of the event loop in which it is made."""

    def __init__(self, descriptor: int) -> None:
        self._poll = select.poll()
        self._poll.register(descriptor, select.POLLIN)
        self._only_it = [(descriptor, select.POLLIN)]
        self._scheduler = _scheduler_variables()
        self._runnable: Sized = ()
        self._awaiting_idle: Sized = ()
        try:
            runner = self._scheduler["runner"]
            self._now_s, self._next_deadline_s = runner.clock.current_time, runner.deadlines.next_deadline
            self._poll.register(runner.io_manager._epoll, select.POLLIN)
            self._runnable, self._awaiting_idle = runner.runq, runner.waiting_for_idle
            _ = self._scheduler["task"]._cancel_status.effectively_cancelled
            if runner.is_guest or type(runner.clock).__name__ != "SystemClock":
                self._scheduler = {}
        except AttributeError, KeyError:
            self._scheduler = {}

    @trio.lowlevel.enable_ki_protection  # Ctrl-C is for the main task, as when the loop itself waits
    def wait(self, until_s: float = inf) -> bool:
        """Block until the descriptor is readable (True), or until the loop has work or `until_s` (False)."""
        # Tasks of the next pass, those that wait until all others do, and tasks of this pass
        if self._runnable or self._awaiting_idle or self._scheduler.get("batch", True):
            return False
        if self._scheduler["task"]._cancel_status.effectively_cancelled:
            return False
        left_s = min(min(self._next_deadline_s(), until_s) - self._now_s(), _LONGEST_S)
        return left_s > 0 and self._poll.poll(1000 * left_s) == self._only_it


def _scheduler_variables() -> Mapping[str, Any]:
    """A live view of the local variables of the function that runs the current task."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "unrolled_run":
        frame = frame.f_back
    return {} if frame is None else frame.f_locals
