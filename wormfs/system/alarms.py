"""Waits with a deadline, for paths on which a cancel scope would cost more than the work.

A scope costs several times as much as parking a task, and one that expires raises an exception through it.
Here all waits of an event loop share one scope, which is moved only for a deadline before all others.
"""

from heapq import heapify, heappop, heappush
from itertools import count
from math import inf
from typing import NoReturn

import trio
from outcome import Value

_clock = trio.lowlevel.RunVar["_AlarmClock | None"]("alarm clock", default=None)


class Alarm:
    """Lets one task at a time sleep until another one wakes it, or until a deadline."""

    __slots__ = ("_task", "number")

    def __init__(self) -> None:
        self._task: trio.lowlevel.Task | None = None
        self.number = 0
        """Of the deadline that it waits for; 0: none."""

    async def wait(self, until_s: float = inf) -> bool:
        """True: `wake` was called meanwhile. False: trio's clock has reached `until_s`."""
        if self._task is not None:
            raise trio.BusyResourceError("another task waits for this alarm")
        if until_s < inf:
            if (clock := _clock.get()) is None:
                _clock.set(clock := _AlarmClock())
            clock.add(until_s, self)
        self._task = trio.lowlevel.current_task()
        is_woken: bool = await trio.lowlevel.wait_task_rescheduled(self._abort)
        return is_woken

    def wake(self, result: bool = True) -> None:
        """End the wait, if a task waits now."""
        if (task := self._task) is not None:
            self._task, self.number = None, 0
            trio.lowlevel.reschedule(task, Value(result))

    def _abort(self, _: object) -> trio.lowlevel.Abort:
        self._task, self.number = None, 0
        return trio.lowlevel.Abort.SUCCEEDED


class _AlarmClock:
    """The deadlines of one event loop. Those of waits that have ended stay in the heap for a while."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Alarm]] = []
        self._numbers = count(1)
        self._swept_count = 0  # the length of the heap after the last sweep
        self._scope = trio.CancelScope()
        trio.lowlevel.spawn_system_task(self._run)

    def add(self, until_s: float, alarm: Alarm) -> None:
        heap = self._heap
        if len(heap) > 2 * self._swept_count + 64:
            heap[:] = [each for each in heap if each[1] == each[2].number]
            heapify(heap)
            self._swept_count = len(heap)
        alarm.number = next(self._numbers)
        heappush(heap, (until_s, alarm.number, alarm))
        if until_s < self._scope.deadline:  # noqa: PLR1730 - to set it is the costly part
            self._scope.deadline = until_s

    async def _run(self) -> NoReturn:
        heap, task = self._heap, trio.lowlevel.current_task()

        def resume(_: object) -> trio.lowlevel.Abort:
            trio.lowlevel.reschedule(task)  # without the cost of an exception
            return trio.lowlevel.Abort.FAILED

        while True:
            with self._scope:
                await trio.lowlevel.wait_task_rescheduled(resume)
            await trio.lowlevel.checkpoint_if_cancelled()
            # The tasks run in the next pass of the loop: after those whose replies came during a stall.
            now_s = trio.current_time()
            while heap and (heap[0][0] <= now_s or heap[0][1] != heap[0][2].number):
                _, number, alarm = heappop(heap)
                if number == alarm.number:
                    alarm.wake(False)
            self._scope = trio.CancelScope(deadline=heap[0][0] if heap else inf)
