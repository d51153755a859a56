"""Advances the retention clock, seals quiet files, and removes expired locks.

The state has indexes of what is due, so a round costs only that, and the next master goes on at once.
"""

import logging
from functools import partial

import trio

from wormfs.core.events import RetentionClockSet
from wormfs.core.model.retention import SECOND_NS, STEP_MAX_NS, Tick
from wormfs.core.retention.actions import decide_scan, decide_snapshot_expiry
from wormfs.core.state import Decision
from wormfs.master.pacer import Pacer
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.operations.internal import LOCK_STEP
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1.retention_pb2 import LockStepRequest
from wormfs.system.worker import Worker, is_due, item

log = logging.getLogger(__name__)

LOOK_S = 0.5
TICK_NS = 60 * SECOND_NS
"""The clock is logged this often, and in every round while something is due within this time."""
PAGE = 200


def _due(state: SqliteState, now: Tick, limit: int) -> list[int]:
    return state.retention.expired(now, limit) + state.retention.quiet(now.clock_ns, limit)


class RetentionKeeper:
    """One for each mastership. It logs nothing until retention is used."""

    def __init__(self, machine: Machine, master: MasterService) -> None:
        self._machine = machine
        self._master = master
        self._ticked_s: float | None = None  # trio's clock, which is monotonic

    async def run(self) -> None:
        """Work until cancelled. The clock has its own task, because sealing may wait for a dead mount."""
        await self._master.wait_kept_entries()
        clock = Worker("retention-clock", "advances the clock by which locks expire", log)
        locks = Worker("retention", "seals quiet files, and removes expired locks", log)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(locks.run, self._work, LOOK_S)
            await clock.run(self._tick, LOOK_S, at_once=True)

    async def _tick(self) -> None:
        machine, now_s = self._machine, trio.current_time()
        table = machine.keeper.identity.retention
        if not table.is_used:
            return
        step_ns = 0 if self._ticked_s is None else min(int((now_s - self._ticked_s) * SECOND_NS), STEP_MAX_NS)
        clock_ns = table.tick.clock_ns + step_ns
        soon = Tick(clock_ns + TICK_NS, machine.now_ns() + TICK_NS)
        if self._ticked_s is None or step_ns >= TICK_NS or machine.read(partial(_due, now=soon, limit=1)):
            self._ticked_s = now_s  # first: a tick that fails may be in the log, and must not count twice
            machine.change(lambda _: Decision((RetentionClockSet(clock_ns),)))

    async def _work(self) -> None:
        machine = self._machine
        if not machine.keeper.identity.retention.is_used:
            return
        await self._master.admit()
        pacer = Pacer(machine)
        skipped: set[int] = set()
        while True:
            scanned = machine.change(decide_scan).events
            now = Tick(machine.keeper.identity.retention.tick.clock_ns, machine.now_ns())
            found = machine.read(partial(_due, now=now, limit=PAGE + len(skipped)))
            subjects = [each for each in found if each not in skipped]
            if not (scanned or subjects):
                return
            for subject in subjects:
                skipped.add(subject)
                if not is_due(key := f"inode {subject}" if subject > 0 else f"snapshot {-subject}"):
                    continue
                with item(key):
                    if subject > 0:
                        await self._master.perform(LOCK_STEP, LockStepRequest(inode=subject))
                    else:
                        machine.change(partial(decide_snapshot_expiry, now_ns=now.wall_ns, number=-subject))
                    skipped.remove(subject)
                await pacer.rest_if_due()
            await pacer.rest_if_due()
            await trio.lowlevel.checkpoint()
