"""Makes one blocking call on each of several disks, of which some may hang."""

import threading
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextvars import copy_context
from pathlib import Path

ANSWER_S = 5.0
"""How long a node waits for a disk before it goes on with the others."""
NO_ANSWER = f"no answer within {ANSWER_S:g} s"


class DiskCalls[T]:
    """Each call has its own thread. A disk gets no further call while one is running there."""

    def __init__(self, discard: Callable[[T], object] = bool) -> None:
        """`discard`: gets the results that nobody waits for any more."""
        self._discard = discard
        self._running: dict[Path, Future[T]] = {}

    @property
    def late(self) -> Collection[Path]:
        """The disks whose calls had not ended when `each` returned."""
        return list(self._running)

    def each(self, disks: Iterable[Path], function: Callable[[Path], T]) -> dict[Path, Future[T]]:
        """Call the function for these disks; returns the calls that have ended, in the disks' order. Blocks.

        A call that is late is returned by a later `each` for its disk. The time counts again from the first
        answer, so that a loaded machine, which delays all disks, leaves none out.
        """
        disks = list(disks)
        self.abandon(self._running.keys() - disks)
        new = {disk: _start(function, disk) for disk in disks if disk not in self._running}
        self._running |= new
        calls = {disk: call for disk in disks if (call := self._running.get(disk)) is not None}
        if wait(calls.values(), ANSWER_S if new else 0, FIRST_COMPLETED).done:
            wait(calls.values(), ANSWER_S)
        ended = {disk: call for disk, call in calls.items() if call.done()}
        self._running = {disk: call for disk, call in self._running.items() if disk not in ended}
        return ended

    def abandon(self, disks: Iterable[Path]) -> None:
        """Stop waiting for the calls on these disks."""
        for disk in list(disks):
            if (call := self._running.pop(disk, None)) is not None:
                call.add_done_callback(lambda ended: ended.exception() or self._discard(ended.result()))


def _start[T](function: Callable[[Path], T], disk: Path) -> Future[T]:
    call: Future[T] = Future()

    def run() -> None:
        try:
            call.set_result(function(disk))
        except Exception as error:
            call.set_exception(error)

    # No executor: the interpreter would wait for its threads at the end.
    threading.Thread(target=copy_context().run, args=(run,), name="disk call", daemon=True).start()
    return call
