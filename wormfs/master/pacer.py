"""Paces the master's long walks."""

from collections.abc import Awaitable, Callable

import trio

from wormfs.metadata.machine.machine import Machine

WORK_S = 0.005
"""After so much work the master serves others."""
_STEP_MAX_S = 10 * WORK_S
"""A longer step has waited for something, and counts only so much."""
_SLEEPS_MAX = 8
"""Other walks may use up a sleep, so it is repeated. Not for ever: their waits count as work, too."""


class Pacer:
    """Lets the master serve users during a long walk. Busy users get as much time as each walk."""

    def __init__(
        self, machine: Machine, extra_rest: Callable[[float], Awaitable[None]] | None = None
    ) -> None:
        """`extra_rest` gets the time of a step of work, for a walk that leaves users more than half.

        Such a walk does not confirm the log, which would make the log's batches small. What it reads outside
        of snapshots may not be durable yet.
        """
        self._extra_rest = extra_rest
        self._machine = machine
        self._rested_s = trio.current_time()
        self._surplus_s = 0.0  # of the last rest, which shortens the next: a busy master wakes a task late

    async def rest_if_due(self) -> bool:
        """Call this after each step. True if it rested."""
        machine, worked_s = self._machine, trio.current_time() - self._rested_s
        if worked_s < WORK_S:
            return False
        machine.walked_s += min(worked_s, _STEP_MAX_S)
        requests, began_s = machine.request_count, self._users_time_s()
        await trio.sleep(WORK_S / 5)
        if self._extra_rest is not None:
            await self._extra_rest(worked_s)
        if machine.request_count != requests:
            rest_s = min(worked_s, _STEP_MAX_S) - self._surplus_s
            for _ in range(_SLEEPS_MAX):
                if (left_s := rest_s - max(self._users_time_s() - began_s, 0)) <= 0:
                    break
                await trio.sleep(left_s)
            self._surplus_s = min(max(self._users_time_s() - began_s - rest_s, 0), WORK_S)
        if self._extra_rest is None:
            await machine.log.confirm()
        self._rested_s = trio.current_time()
        return True

    def _users_time_s(self) -> float:
        """A clock that stands still while any walk works."""
        return trio.current_time() - self._machine.walked_s
