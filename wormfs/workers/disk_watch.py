"""The master's watch over disks: it gathers their histories, judges them, and drains those that fail.

Such a drain is an ordinary job, with the reasons in `found`. So it survives a change of master, and an
administrator can cancel it. The disk is then left alone for KEPT_DAYS.
"""

import logging
from collections import Counter

import trio

from wormfs.core.errors import DeadlineError, InvalidError, NoSpaceError, WormError
from wormfs.core.features import Feature
from wormfs.core.model.jobs import Job, JobKind, JobState
from wormfs.core.placement.disk_health import (
    DAY_NS,
    Day,
    DiskGrade,
    DiskVerdict,
    Evidence,
    judge_disks,
    why_left_in,
)
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.methods import DISKHEALTH_EXCHANGE_DISK_RECORDS
from wormfs.rpc.v1 import disk_care_pb2 as pb
from wormfs.settings.node import DiskHealthConfig
from wormfs.system.worker import Worker
from wormfs.workers.jobs import Jobs
from wormfs.workers.repair import Repair

log = logging.getLogger(__name__)

TIMEOUT_S = 5.0
KEPT_DAYS = 30
UNKNOWN = "unknown"
"""The grade of an offline disk without known faults."""


class DiskWatch:
    """The worker that judges disks and drains failing ones."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        links: NodeLinks,
        repair: Repair,
        jobs: Jobs,
        config: DiskHealthConfig,
    ) -> None:
        self._machine = machine
        self._nodes = nodes
        self._links = links
        self._repair = repair
        self._jobs = jobs
        self.config = config
        self._histories: dict[int, pb.DiskHistory] = {}
        self._verdicts: dict[int, DiskVerdict] = {}
        self._left_in: dict[int, str] = {}
        self._told = Counter(repair.bad_chunks)  # by disk: so many of these are in its history
        self._taken_out: set[int] = set()  # at the last look
        self._kept_ns: dict[int, int] = {}

    def start(self, nursery: trio.Nursery) -> None:
        """Watch in the background, if that is turned on."""
        if self.config.every_s:
            worker = Worker("disk-health", "judges disks, and drains those that fail", log)
            nursery.start_soon(worker.run, self.look, self.config.every_s)

    def verdicts(self) -> list[pb.DiskVerdict]:
        """For GetStatus; by disk. Known faults of an offline disk still count, but it is never `good`."""
        taken_out = {job.disks[0] for job in self._own_drains() if job.holds}
        watched = {node.number for node in self._nodes.trusted()} if self.config.every_s else set()
        disks = (disk.number for disk in self._nodes.map().disks if disk.node in watched)
        offline = {disk for disk in disks if not self._nodes.is_online(disk)}
        found = []
        for disk in sorted({*self._verdicts, *offline}):
            grade, reasons = self._verdicts.get(disk, (DiskGrade.GOOD, ()))
            verdict = pb.DiskVerdict(
                history=self._histories.get(disk, pb.DiskHistory(disk=disk)),
                grade=UNKNOWN if disk in offline and grade is DiskGrade.GOOD else grade.name.lower(),
                reasons=reasons,
                taken_out=disk in taken_out,
                left_in=self._left_in.get(disk, ""),
            )
            if disk in offline:
                verdict.history.smart_problem = "the disk is offline"
            found.append(verdict)
        return found

    async def look(self) -> None:
        """One round. Raises UnavailableError, NotMasterError."""
        self._note_cancelled()
        seen = self._nodes.map()
        async with trio.open_nursery() as nursery:
            for node in self._nodes.trusted():
                if node.online:
                    disks = [disk.number for disk in seen.disks if disk.node == node.number]
                    nursery.start_soon(self._exchange, node.number, disks)
        self._note_cancelled()
        nodes = {disk.number: disk.node for disk in self._nodes.map().disks}
        evidence = [_evidence(each, nodes[disk]) for disk, each in self._histories.items() if disk in nodes]
        before, self._verdicts = self._verdicts, judge_disks(evidence, self._machine.now_ns() // DAY_NS)
        self._left_in = {}
        for disk, (grade, reasons) in sorted(self._verdicts.items()):
            if grade and (disk not in before or before[disk].grade < grade):
                log.warning("disk %d is %s: %s", disk, grade.name.lower(), "; ".join(reasons))
            if grade is DiskGrade.FAILING and disk not in self._nodes.drained:
                self._left_in[disk] = self._why_not_now(disk) or self._take_out(disk, reasons)

    def _own_drains(self) -> list[Job]:
        return [job for job in self._machine.jobs() if job.kind == JobKind.DRAIN and job.found]

    def _note_cancelled(self) -> None:
        """The row of a cancelled job goes when the next job starts, so this master's memory counts, too."""
        drains = self._own_drains()
        taken_out = {job.disks[0] for job in drains if job.holds}
        self._kept_ns |= dict.fromkeys(self._taken_out - taken_out, self._machine.now_ns())
        self._kept_ns |= {job.disks[0]: job.ended_ns for job in drains if job.state == JobState.CANCELLED}
        self._taken_out = taken_out

    async def _exchange(self, node: int, disks: list[int]) -> None:
        counts = {disk: self._repair.bad_chunks[disk] for disk in disks}
        request = pb.DiskRecordsRequest()
        for disk, count in counts.items():
            request.news.add(
                disk=disk, bad_chunks=count - self._told[disk], kept_ns=self._kept_ns.get(disk, 0)
            )
        try:
            peer = self._links.of_node(node)
            reply = (await peer.call(DISKHEALTH_EXCHANGE_DISK_RECORDS, request, timeout_s=TIMEOUT_S)).message
        except WormError as error:  # it may run an older program
            log.debug("node %d does not report on its disks: %s", node, error.message)
            if isinstance(error, DeadlineError):  # the node may still add them: better too few than twice
                self._told |= Counter(counts)
            return
        for history in reply.disks:
            if history.disk in counts:
                self._histories[history.disk] = history
                self._told[history.disk] = counts[history.disk]

    def _why_not_now(self, disk: int) -> str:
        kept_ns = max(self._kept_ns.get(disk, 0), self._histories[disk].kept_ns)
        drains = [job for job in self._own_drains() if job.holds]
        known = self._machine.cluster.policies
        policies = [self._machine.cluster.policy, *(known[number] for number in self._repair.used_policies)]
        hindrances = {
            "`disk_health.take_out` is false": not self.config.take_out,
            "an administrator has cancelled its drain": self._machine.now_ns() < kept_ns + KEPT_DAYS * DAY_NS,
            "it is offline, so repair rebuilds its chunks": not self._nodes.is_online(disk),
            "a node runs a release without drains": self._nodes.blocking(Feature.JOBS),
            "the master has not counted the stripes yet": not self._repair.surveyed_ns,
            "another failing disk is being drained": any(job.runs for job in drains),
        }
        why = next((text for text, holds in hindrances.items() if holds), "")
        return why or why_left_in(disk, self._nodes.views(), self._nodes.drained, len(drains), policies)

    def _take_out(self, disk: int, reasons: tuple[str, ...]) -> str:
        """Returns why the other disks cannot take its chunks; empty if the drain has begun."""
        try:
            self._jobs.start(JobKind.DRAIN, disks=[disk], found=reasons)
        except (InvalidError, NoSpaceError) as error:
            return error.message
        self._taken_out.add(disk)
        log.warning("disk %d is taken out: it gets no new chunks, and is drained", disk)
        return ""


def _evidence(history: pb.DiskHistory, node: int) -> Evidence:
    return Evidence(
        history.disk,
        node,
        tuple(Day(each.day, each.bad_chunks, each.io_errors, each.bad_sectors) for each in history.days),
        history.kind,
        history.probe_count,
        history.fast_probe_us / 1e6,
        history.usual_probe_us / 1e6,
        history.smart_failure,
        history.pending_sectors,
    )
