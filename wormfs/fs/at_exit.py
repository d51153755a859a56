"""Closes the connections that a program leaves open, after all its own exit handlers.

An ordinary `atexit` handler would run before the handlers that were registered earlier, and not at all if one
of them registers it. But Python releases all handlers when the last has run, and before it stops the threads
of the connections. So the connections are closed by the finalizer of an object that only `atexit` holds.
"""

import atexit
import os
import sys
from collections.abc import Callable
from contextlib import ExitStack

Close = Callable[[], None]
_closers: dict[int, dict[Close, None]] = {}  # by process id: a child never touches its parent's connections


def add(close: Close) -> None:
    """Call `close` at the end of this process."""
    first: dict[Close, None] = {}
    closers = _closers.setdefault(os.getpid(), first)
    closers[close] = None
    if closers is first:
        atexit.register(_LastHandler())
        if _skips_exit_handlers():
            sys.modules["multiprocessing.util"].Finalize(None, _close_all, exitpriority=0)


def discard(close: Close) -> None:
    """Undo `add`, if it was called."""
    _closers.get(os.getpid(), {}).pop(close, None)


def _skips_exit_handlers() -> bool:
    """Whether this is a forked child of multiprocessing, which ends by os._exit."""
    module = sys.modules.get("multiprocessing")
    return module is not None and module.parent_process() is not None and module.get_start_method() != "spawn"


def _close_all() -> None:
    with ExitStack() as steps:  # the newest first; each step runs, also after an error
        for close in list(_closers.get(os.getpid(), ())):
            steps.callback(close)


class _LastHandler:
    """Does nothing as a handler, and closes all connections when `atexit` releases it."""

    def __call__(self) -> None:
        pass

    def __del__(self) -> None:
        _close_all()
