"""After a restore, a rescue or a recovery: compares the metadata with the disks before any chunk is deleted.

Such metadata is older than the disks. Chunks may have moved since, so a place that it holds to be free or
garbage may have the only copy of a chunk. The master therefore lists the disks, and lets files adopt the
chunks that moved (moved_chunks.py). Until then repair and jobs wait, and the collector deletes nothing.

A disk that is offline does not hold up the others: it is compared when it comes back, and nothing on it is
deleted before. The comparison is done when every disk was compared or forgotten. Only that is stored, as a
job: a master that finds the job unfinished compares all disks again.
"""

import logging
from collections import Counter
from contextlib import suppress

import trio

from wormfs.core.errors import InvalidError, WormError
from wormfs.core.events import Event, JobRemoved, JobSet
from wormfs.core.model.jobs import Job, JobKind, JobState
from wormfs.core.state import Decision
from wormfs.core.wording import counted
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1.cluster_pb2 import FsckRequest
from wormfs.system.scratch import ScratchError
from wormfs.system.worker import Worker
from wormfs.workers.fsck import Fsck
from wormfs.workers.moved_chunks import MovedChunks

log = logging.getLogger(__name__)

RETRY_MIN_S = 2.0
RETRY_MAX_S = 600.0
TRIES = 3
"""Repair and jobs wait for so many passes over a disk that fails: its node may just be starting."""


class Comparison:
    """The comparison of one mastership. It holds nothing up if the metadata was compared before."""

    def __init__(self, machine: Machine, nodes: Nodes, master: MasterService, links: NodeLinks) -> None:
        self._machine = machine
        self._nodes = nodes
        self._master = master
        self._links = links
        self._generation = machine.generation
        job = self._job()
        self.is_done = not self._generation or (job is not None and job.state == JobState.DONE)
        self._compared: set[int] = set()
        self._tried: set[int] = set()  # disks that repair and jobs no longer wait for
        self._passes = Counter[int]()  # by disk
        self._unreadable: int | None = None  # stripes, as of the last pass
        self._must_count = True
        self._has_passed = False
        self._adopted = 0
        self._changed = trio.lowlevel.ParkingLot()
        nodes.listen(self._wake)

    def _wake(self) -> None:
        self._changed.unpark_all()

    def holds(self, disk: int) -> bool:
        """Whether no chunk may be deleted on this disk yet."""
        return not self.is_done and disk not in self._compared

    def awaits(self, disk: int) -> bool:
        """Whether this disk has not had its turn: a chunk that it lacks may only have moved."""
        return not self.is_done and disk not in self._tried

    def may_need(self, disk: int) -> bool:
        """Whether files may need chunks on this disk although the metadata names none there."""
        return self.holds(disk) and self._unreadable != 0

    def check_forget(self, disk: int) -> None:
        """Raise InvalidError if the disk may have the chunks that unreadable files lack."""
        if self.may_need(disk):
            self._must_count = True  # the files may have been removed since the last pass
            self._wake()
            raise InvalidError(
                f"disk {disk} was not compared with the restored metadata, and may hold chunks of files that "
                "cannot be read: bring it back, or remove the files that `wormfs fsck` names, and try again"
            )

    def check_done(self) -> None:
        """Raise InvalidError while nobody can tell which chunks belong to no file."""
        if any(map(self.holds, self._disks())):
            raise InvalidError(
                f"no chunk is deleted before all disks are compared with the metadata: {self._waits_for()}"
            )

    def is_settled(self, *, with_hosts: bool = False) -> bool:
        """Whether the disks that are online have had their turn; without hosted ones that came later."""
        if self.is_done:
            return True
        waiting = self._online() - self._tried
        return self._has_passed and not (
            waiting if with_hosts else waiting - self._nodes.topology.untrusted_disks
        )

    async def settled(self, *, with_hosts: bool = False) -> None:
        """Return when `is_settled`."""
        while not self.is_settled(with_hosts=with_hosts):
            await self._changed.park()

    def _disks(self) -> set[int]:
        return {disk.number for disk in self._machine.cluster.disks()}

    def _online(self) -> set[int]:
        return set(filter(self._nodes.is_online, self._disks()))

    async def run(self) -> None:
        """Compare until all disks are done, or until this node is no longer master."""
        if self.is_done:
            return
        await self._master.wait_kept_entries()
        retry_s, retry_at_s = RETRY_MIN_S, 0.0
        worker = Worker("comparison", "compares restored metadata with the disks", log, level=logging.WARNING)
        self._nodes.listen(worker.wake)

        async def compare() -> None:
            nonlocal retry_s, retry_at_s
            is_due = trio.current_time() >= retry_at_s
            if self._online() - (self._compared if is_due else self._tried) or self._must_count:
                await self._pass()
                retry_s = min(2 * retry_s, RETRY_MAX_S) if self._online() - self._compared else RETRY_MIN_S
                retry_at_s = trio.current_time() + retry_s
            await self._record()
            if self.is_done:
                worker.stop()

        await worker.run(compare, RETRY_MIN_S, at_once=True)

    async def _pass(self) -> None:
        """List all online disks, also those compared before: a stripe's chunks may have changed places."""
        self._must_count = False
        with suppress(WormError):  # a full log must not keep files unreadable
            self._log(JobState.RUNNING, "")
        online = self._online()
        moved = MovedChunks(self._machine, self._master, self._links, is_held=self.holds)
        try:
            check = Fsck(self._machine, self._nodes, self._links, FsckRequest(), found_damaged=_ignore)
            found = await check.adopt(moved)
        except ScratchError as error:
            log.warning("the disks are not compared now: %s", error.message)
        else:
            self._compared |= found.listed - moved.unchecked
            self._unreadable = found.unreadable
            self._adopted += found.adopted
        finally:
            self._passes.update(online)
            self._tried = self._compared | {disk for disk, count in self._passes.items() if count >= TRIES}
            self._has_passed = True
            self._wake()

    async def _record(self) -> None:
        """Store in the job what is waited for, or that it is done."""
        if self._disks() - self._compared:
            self._log(JobState.RUNNING, self._waits_for())
            return
        self._log(JobState.DONE, "")
        await self._machine.log.wait_durable(self._machine.sequence)
        self.is_done = True
        self._wake()
        log.info("all disks are compared with the metadata: %s had moved", counted(self._adopted, "chunk"))

    def _waits_for(self) -> str:
        left, online = self._disks() - self._compared, self._online()
        if offline := left - online:
            return (
                f"disks that are offline ({_listed(offline)}): bring them back, or `wormfs disk remove` them"
            )
        return f"disks that are not read yet ({_listed(left)}): the master's log says if one fails"

    def _job(self) -> Job | None:
        jobs = (job for job in self._machine.jobs() if job.kind == JobKind.COMPARE)
        return next((job for job in jobs if job.cursor == self._generation), None)

    def _log(self, state: JobState, problem: str) -> None:
        jobs, now_ns = self._machine.jobs(), self._machine.now_ns()
        number = max((job.number for job in jobs), default=0) + 1
        old = self._job()
        new = (old or Job(number, JobKind.COMPARE, cursor=self._generation, began_ns=now_ns))._replace(
            state=state, problem=problem, ended_ns=now_ns if state == JobState.DONE else 0
        )
        if new != old:
            earlier = {job.number for job in jobs if job.kind == JobKind.COMPARE} - {new.number}
            events: list[Event] = [JobSet(new), *map(JobRemoved, sorted(earlier))]
            self._machine.change(lambda _: Decision(tuple(events)))


def _listed(disks: set[int]) -> str:
    return ", ".join(map(str, sorted(disks)))


def _ignore(*_: object) -> None:
    """A chunk that seems damaged may have a sound copy on a disk that is not back yet."""
