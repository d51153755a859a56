"""Paces the master's long walks."""

from collections.abc import Awaitable, Callable

import trio

from wormfs.metadata.machine.machine import Machine

WORK_S = 0.005
"""After so much work the master serves others."""


class Pacer:
    """Lets the master serve users during a long walk: they get half of the time while they need it."""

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
        self._overslept_s = 0.0  # a busy master wakes a task late, which shortens the next rest

    async def rest_if_due(self) -> bool:
        """Call this after each step. True if it rested."""
        began_s = trio.current_time()
        worked_s = began_s - self._rested_s
        if worked_s < WORK_S:
            return False
        requests = self._machine.request_count
        await trio.sleep(WORK_S / 5)
        if self._extra_rest is not None:
            await self._extra_rest(worked_s)
        if self._machine.request_count != requests:
            end_s = began_s + min(worked_s, 10 * WORK_S) - self._overslept_s
            if end_s > trio.current_time():
                await trio.sleep_until(end_s)
            self._overslept_s = min(trio.current_time() - end_s, WORK_S)
        if self._extra_rest is None:
            await self._machine.log.confirm()
        self._rested_s = trio.current_time()
        return True
