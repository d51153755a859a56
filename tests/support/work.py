"""Counts the work of an operation, to show that it does not grow with things that it does not concern.

A test does the operation beside few of these things and beside GROWTH times as many, and compares the two.
Work is lines of Python in the calling task, and instructions of SQLite. Loops in C are not seen.
"""

import sqlite3
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import trio

from wormfs.system import worker

GROWTH = 30


def sizes(few: int) -> tuple[int, int]:
    return few, GROWTH * few


def _task() -> object:
    try:
        return trio.lowlevel.current_task()
    except RuntimeError:
        return None


def without_timers() -> Callable[[], bool]:
    """Makes a function that tells whether the running code may be working for the calling task.

    Background workers and their threads do not. They come at any time, as the state's commit does.
    """
    task = _task()
    return lambda: _task() is task or (_task() is not None and worker._current.get() is None)


class Work:
    def __init__(self) -> None:
        self._runs: list[Counter[str]] = []

    @contextmanager
    def counting(self, *databases: sqlite3.Connection) -> Iterator[None]:
        """Count one run."""
        steps: Counter[str] = Counter()
        task, is_counted = _task(), without_timers()

        def trace(frame, _event, _argument):
            steps[frame.f_code.co_qualname] += 1
            return trace

        def begin(frame, *rest):
            return trace(frame, *rest) if _task() is task and frame.f_code not in own else None

        def instruction() -> None:
            steps["SQLite"] += is_counted()

        own = instruction.__code__, is_counted.__code__, _task.__code__
        for each in databases:
            each.set_progress_handler(instruction, 1)
        before = sys.gettrace()
        sys.settrace(begin)
        try:
            yield
        finally:
            sys.settrace(before)
            for each in databases:
                each.set_progress_handler(None, 0)
        self._runs.append(steps)

    def assert_flat(self) -> None:
        """The second run was at most twice the work of the first."""
        few, many = self._runs
        print(f"work: {few.total()} beside few, {many.total()} beside many")
        assert 0 < many.total() <= 2 * few.total(), f"these have grown: {(many - few).most_common(5)}"
