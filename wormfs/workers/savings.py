"""The savings of the whole cluster, for the status.

The state keeps the sums of compression up to date. Shared stripes are counted in the background, but only
when somebody asks and something has changed.
"""

import logging
from math import inf

import trio

from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import space_pb2
from wormfs.system.worker import Worker
from wormfs.workers.usage import UsageCount, UsageTally

log = logging.getLogger(__name__)

PATIENCE_S = 0.5
"""A status waits so long for a new count."""
QUICK_S = 0.05
PAUSE = 30.0
"""After a count that took longer than QUICK_S, the next one waits this many times as long."""


def savings_message(tally: UsageTally) -> space_pb2.Savings:
    """The savings among some sums."""
    names = [field.name for field in space_pb2.Savings.DESCRIPTOR.fields]
    return space_pb2.Savings(**{name: max(0, round(getattr(tally, name))) for name in names})


class ClusterSavings:
    """Counts the space that sharing stripes saves in the whole cluster."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self.usage_turn = trio.Lock()
        """Held while `wormfs usage` counts: many counts at once would leave the master no rest."""
        self._shared = UsageTally()
        self._counted_ns = 0
        self._counted_sequence = -1
        self._worker = Worker(
            "savings", "counts the space that shared stripes save", log, level=logging.DEBUG
        )
        self._next_count_s = -inf
        self._ended = trio.Event()  # set by the next count

    async def recent(self) -> space_pb2.ClusterSavings:
        """The newest figures. Those of large clusters may be minutes old."""
        machine = self._machine
        if machine.sequence == self._counted_sequence:
            self._counted_ns = machine.now_ns()
        elif not machine.read(lambda state: state.content.shared_after(0, 1)):
            self._shared, self._counted_ns = UsageTally(), machine.now_ns()
        elif trio.current_time() >= self._next_count_s:  # else a count runs, or the pause after it
            self._next_count_s = inf
            self._worker.wake()
            with trio.move_on_after(PATIENCE_S):
                await self._ended.wait()
        saved, numbers = savings_message(self._shared), machine.keeper.identity.head.numbers
        saved.compression_bytes = numbers["compression_saved_bytes"]
        saved.compressed_from_bytes = numbers["compressed_from_bytes"]
        saved.compressed_to_bytes = numbers["compressed_to_bytes"]
        return space_pb2.ClusterSavings(
            saved=saved, snapshots_bytes=round(self._shared.snapshots_bytes), counted_ns=self._counted_ns
        )

    async def run(self) -> None:
        """Count when somebody asks, until cancelled."""
        await self._worker.run(self._count)

    async def _count(self) -> None:
        began_s, sequence = trio.current_time(), self._machine.sequence
        try:
            self._shared = await UsageCount(self._machine).of_shared_stripes()
            self._counted_ns, self._counted_sequence = self._machine.now_ns(), sequence
        finally:
            took_s = trio.current_time() - began_s
            self._next_count_s = trio.current_time() + (PAUSE * took_s if took_s > QUICK_S else 0.0)
            self._ended.set()
            self._ended = trio.Event()
