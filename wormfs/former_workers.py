"""The workers of release 0.6.0 that the compactor has replaced, for programs that construct them.

aliases.py gives this module their import paths. Each class has the compactor look at its kind of candidates.
"""

from collections.abc import Callable, Sequence
from math import inf
from weakref import WeakValueDictionary

import trio

from wormfs.core.model.jobs import Job
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.system.worker import Seconds, seconds_of
from wormfs.workers.compactor import worker
from wormfs.workers.compactor.candidates import CandidateKind
from wormfs.workers.space_work import Connect, SpaceWork, connector
from wormfs.workers.tally import JobTally


class _SharedCompactor(worker.Compactor):
    """That of all such workers of a master, because the state reports its changes to only one."""

    def __init__(self, space: SpaceWork) -> None:
        super().__init__(space)
        self._ages: dict[CandidateKind, Seconds] = {}
        self._running = trio.Lock()

    async def run_for(self, kind: CandidateKind, after_s: Seconds) -> None:
        """As `run`. The first caller does the work of all, and the next one takes over when it ends."""
        self._ages[kind] = after_s
        try:
            async with self._running:
                await self.run(lambda: {each: seconds_of(self._ages.get(each, 0)) for each in CandidateKind})
        finally:
            self._ages.pop(kind, None)


_compactors = WeakValueDictionary[MasterService, _SharedCompactor]()


class _FormerWorker:
    _kind: CandidateKind

    def __init__(self, machine: Machine, nodes: Nodes, master: MasterService, connect: Connect) -> None:
        space = SpaceWork(machine, nodes, master, connect)
        self._compactor = _compactors[master] = _compactors.get(master) or _SharedCompactor(space)

    async def run(self, after_s: Seconds) -> None:
        """Move what has not changed for `after_s`, until cancelled or no longer master."""
        await self._compactor.run_for(self._kind, after_s)


class Packer(_FormerWorker):
    """Moves small files into packs."""

    _kind = CandidateKind.FILE

    async def work(self, job: Job, tally: JobTally, goes_on: Callable[[], bool]) -> None:
        """Do a job."""
        await self._compactor.work(job, tally, goes_on)

    async def look(self, after_s: float) -> None:
        """Pack cold files, unless `after_s` is 0, and merge packs."""
        await self._compactor.look({CandidateKind.PACK: 0.0} | ({self._kind: after_s} if after_s else {}))


class Repacker(_FormerWorker):
    """Gives back the space of removed and overwritten files in packs."""

    def hurry(self) -> None:
        """Space is short: begin a round now."""
        self._compactor.hurry()

    async def run(self, cold_s: Seconds) -> None:
        """Work until cancelled or no longer master."""
        await self._compactor.run_for(CandidateKind.PACK, cold_s)

    async def look(self) -> None:
        """One round."""
        await self._compactor.look({CandidateKind.PACK: 0.0})


class InlineDrain(_FormerWorker):
    """Keeps inline data within its bound."""

    _kind = CandidateKind.INLINE

    def watch(self) -> None:
        """Have the state report changes."""
        self._compactor.watch()

    async def look(self, after_s: float) -> None:
        """Drain what has waited for `after_s`, and under pressure the oldest of the rest."""
        await self._compactor.look({self._kind: after_s})


class PatchCompactor(_FormerWorker):
    """Merges patches into their stripes."""

    _kind = CandidateKind.PAGE

    def __init__(self, machine: Machine, master: MasterService, addresses: Sequence[str]) -> None:
        super().__init__(machine, master.nodes, master, connector(addresses))
        self._looked_s = -inf

    async def look(self) -> None:
        """Compact the ranges that have not changed since the last look."""
        await self._compactor.look({self._kind: trio.current_time() - self._looked_s})
        self._looked_s = trio.current_time()
