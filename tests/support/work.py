"""Counts the work of an operation, to show that it does not grow with things that it does not concern.

A test does the operation beside few of these things and beside GROWTH times as many, and compares the two.
Work is lines of Python in the calling task, and instructions of SQLite. Loops in C are not seen.
"""

import sqlite3
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import trio

GROWTH = 30


def sizes(few: int) -> tuple[int, int]:
    return few, GROWTH * few


def running_task() -> object:
    """None outside trio. Other tasks must not count: timers, such as the state's commit, come at any time."""
    try:
        return trio.lowlevel.current_task()
    except RuntimeError:
        return None


class Work:
    def __init__(self) -> None:
        self._runs: list[Counter[str]] = []

    @contextmanager
    def counting(self, *databases: sqlite3.Connection) -> Iterator[None]:
        """Count one run."""
        steps: Counter[str] = Counter()
        task = running_task()

        def trace(frame, _event, _argument):
            steps[frame.f_code.co_qualname] += 1
            return trace

        def begin(frame, *rest):
            is_counted = running_task() is task and frame.f_code not in own
            return trace(frame, *rest) if is_counted else None

        def instruction() -> None:
            steps["SQLite"] += running_task() is task

        own = instruction.__code__, running_task.__code__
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
