"""Repair: rebuilds lost and damaged chunks, and widens narrow stripes, by itself.

A disk that is offline for `after_s` is marked out (marked_out.py): its chunks count as lost.
Work goes in rounds: a survey
(survey.py) counts what there is to do, and one pass for each degree of urgency (the stripes with the fewest
chunks left first) works at it (repair_passes.py). Passes do not wait for a long survey: they begin
with what it has found, and give way if it finds something more urgent. Memory holds only the counts and the
chunks reported damaged, so it is bounded for any number of stripes.
Rounds end when a survey finds no work that can be done; they begin again when a disk comes or goes, or damage
is reported.

Less urgent work waits for its turn (turns.py). When the mastership ends, so does repair.
"""

import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from random import Random

import trio

from wormfs.core.errors import NotMasterError, WormError
from wormfs.core.maintenance import left_s
from wormfs.core.model.records import FileStripe, Stripe
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.drives import drive_limit, within_limit
from wormfs.core.placement.new_stripes import disk_counts, of_class, writable
from wormfs.core.placement.repair import Need, Situation
from wormfs.core.types import ChunkKey
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import cluster_pb2
from wormfs.system.worker import Worker
from wormfs.workers.comparison import Comparison
from wormfs.workers.marked_out import MarkedOutDisks
from wormfs.workers.mover import ChunkMover
from wormfs.workers.repair_passes import RepairPasses
from wormfs.workers.spreader import Spreader
from wormfs.workers.survey import Damage, Survey
from wormfs.workers.turns import RepairTurns
from wormfs.workers.walk import count_stripes

log = logging.getLogger(__name__)

DAMAGED_MAX = 100_000
SETTLE_S = 10.0  # after a change of disks, before stripes are widened (or `after_s`, if that is less)
AGAIN_S = 600.0
HEAD_START_S = 1.0
"""Passes wait so long for the end of a survey."""
RETRY_MIN_S = 2.0
RETRY_MAX_S = 60.0


class Repair:
    """The worker that rebuilds lost and damaged chunks."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        master: MasterService,
        links: NodeLinks,
        *,
        after_s: float,
        random: Random,
        round_ended: Callable[[], None],
    ) -> None:
        self.comparison = Comparison(machine, nodes, master, links)
        """Repair and jobs wait for it."""
        self._machine = machine
        self._nodes = nodes
        self._master = master
        self.mover = ChunkMover(machine, nodes, master, links, random)
        self._marked_out = MarkedOutDisks(
            nodes, after_s, planned=self._planned, empty=lambda: self.empty_disks
        )
        self._worker = Worker(
            "repair",
            "rebuilds lost and damaged chunks",
            log,
            progress=self._progress_text,
            level=logging.WARNING,
        )
        self._retry_s = self._pause_s = RETRY_MIN_S
        self._changed_s = trio.current_time()
        self._rounds = 0  # that began
        self._rounds_ended = 0
        self._round_over = trio.lowlevel.ParkingLot()
        self._damage = Damage()
        self.damaged = self._damage.chunks
        """Chunks that are known to be missing or damaged: their indexes, by stripe id."""
        self.doubted: set[int] = set()
        """Ids of stripes that may have a wrong chunk with right checksums: a rebuild could spread it."""
        self.bad_chunks = Counter[int]()
        """By disk, how many chunks this master has found missing or damaged."""
        self.on_damaged: Callable[[int, bool], None] = lambda _disk, _is_forged: None
        """Called once for each such chunk."""
        self.mover.copier.on_forged = partial(self.note_damaged, is_forged=True)
        self.empty_disks: tuple[int, ...] = ()
        self.surveyed_ns = 0
        """When the last survey began."""
        self.used_bytes: Mapping[int, int] = {}
        """Bytes of chunks on each disk, as of the last survey."""
        self.used_policies: Collection[int] = ()
        """Numbers of the policies that stripes were written for."""
        self.round_ended = round_ended
        self.turns = RepairTurns(machine, self.comparison, self.mover, self.doubted)
        self._passes = RepairPasses(
            machine, nodes, links, self.mover, self.turns, self._damage, self._situation
        )
        self.progress = self._passes.progress
        self.spreader = Spreader(
            machine,
            nodes,
            self.mover,
            self.turns,
            marked_out=self._marked_out.disks,
            round_ended=round_ended,
        )
        nodes.listen(self._note_change, by_host=self._note_hosted_change)

    def configure(self, *, after_s: float, rate_bytes: int) -> None:
        """Use other settings from now on."""
        self.turns.set_rate(rate_bytes)
        if after_s != self._marked_out.after_s:
            self._marked_out.after_s = after_s
            self.wake()

    def _note_change(self) -> None:
        self._changed_s = trio.current_time()
        self.wake()

    def _note_hosted_change(self) -> None:
        """A host that flaps delays the widening of stripes half of the time at most."""
        if trio.current_time() >= self._changed_s + 2 * self._settle_s():
            self._changed_s = trio.current_time()
        self.wake()

    def note_damaged(self, disk: int, key: ChunkKey, index: int = -1, *, is_forged: bool = False) -> None:
        """A chunk was found missing or damaged; ignored unless a file needs it.

        `index`: the place of its stripe in the file, if that is known. `is_forged`: by a hosted node.
        """
        if key.stripe_id in self.doubted and disk not in self._nodes.topology.untrusted_disks:
            return  # decryption checks the rebuild of a hosted chunk
        if self.comparison.awaits(disk):  # else the disk, or its host, would be blamed for the restore
            return
        known = self.damaged.get(key.stripe_id, set())
        if key.index in known or (not known and len(self.damaged) >= DAMAGED_MAX):
            return
        stripe = self._machine.content.stripe_by_id(key.file, key.stripe_id, index)
        if stripe is None or stripe.disks[key.index : key.index + 1] != (disk,):
            return
        self._damage.add(FileStripe(key.file, stripe), key.index)
        self.bad_chunks[disk] += 1
        self.on_damaged(disk, is_forged)
        log.warning("chunk %d of stripe %d on disk %d is to be rebuilt", key.index, key.stripe_id, disk)
        self.wake()

    def status(self) -> cluster_pb2.RepairStatus:
        """For GetStatus."""
        now = self.progress
        pending = self._marked_out.pending()
        return cluster_pb2.RepairStatus(
            waiting_stripes=now.waiting,
            waiting_bytes=now.waiting_bytes,
            rebuilt_stripes=now.rebuilt,
            rebuilt_bytes=now.rebuilt_bytes,
            widened_stripes=now.widened,
            stuck_stripes=now.stuck,
            stuck_reason=now.stuck_reason,
            pending_disks=len(pending),
            pending=[
                cluster_pb2.PendingRepair(disk=each.disk, starts_in_s=round(each.starts_in_s))
                for each in pending
            ],
            empty_disks=self.empty_disks,
            spread=self.spreader.status(),
        )

    @property
    def is_held(self) -> bool:
        """Whether repair waits for offline disks because their nodes are in maintenance."""
        return bool(self._marked_out.held())

    def _planned(self) -> dict[int, float]:
        now_ns = self._machine.now_ns()
        return {
            disk: left_s(each, now_ns) for each in self._machine.cluster.maintenance for disk in each.disks
        }

    def damaged_stripes(self) -> list[tuple[Stripe, Collection[int]]]:
        """The stripes with chunks that wait for their rebuild, each with the indexes of these."""
        found = self._damage.stripes(self._machine, list(self.damaged))
        return [(each.stripe, self.damaged[each.stripe.stripe_id]) for each in found]

    def start_now(self, only: Sequence[int] = ()) -> list[int]:
        """Rebuild the chunks of all offline disks now, or `only` these; returns those still waited for."""
        disks = self._marked_out.give_up_now(only)
        if disks:
            log.warning("marked out now, as asked: disk %s", ", ".join(map(str, disks)))
            self.wake()
        return disks

    async def mend(self, chunks: Iterable[tuple[int, ChunkKey, int]]) -> None:
        """Rebuild missing or damaged chunks; return when that was tried.

        Each is named with its disk, and the place of its stripe in the file.
        """
        stripes = set()
        for disk, key, index in chunks:
            self.note_damaged(disk, key, index)
            stripes.add(key.stripe_id)
        begun = self._rounds
        while not stripes.isdisjoint(self.damaged) and self._rounds_ended <= begun:
            await self._round_over.park()

    def awaited_disks(self) -> set[int]:
        """The disks that are offline, and not marked out yet."""
        return set(self._nodes.offline()).difference(self._marked_out.disks())

    async def run(self) -> None:
        """Repair until cancelled, or until this node is no longer master."""
        with suppress(NotMasterError):
            self.mover.begin()
            await self._master.wait_kept_entries()
            self.turns.repair_rests()
            await self._worker.run(self._look, lambda: self._pause_s, at_once=True)

    def _progress_text(self) -> str:
        now = self.progress
        return f"{now.rebuilt:,} stripes rebuilt, {now.waiting:,} left" if now.rebuilt or now.waiting else ""

    async def _look(self) -> None:
        await self.comparison.settled()
        self._rounds += 1
        self._passes.begin_round()
        began_s, left = trio.current_time(), True
        try:
            left = await self._round()
        finally:
            self._rounds_ended = self._rounds
            self._round_over.unpark_all()
            self._retry_s = min(2 * self._retry_s, RETRY_MAX_S) if left else RETRY_MIN_S
            # Look again even when nothing is left: a late write may use a disk that was forgotten meanwhile.
            self._pause_s = min(self._next_look_s(began_s), self._retry_s if left else AGAIN_S)
            self.round_ended()

    def wake(self) -> None:
        """Look at the stripes again."""
        self._retry_s = RETRY_MIN_S
        self._worker.wake()

    def _settle_s(self) -> float:
        return min(SETTLE_S, self._marked_out.after_s)

    def _next_look_s(self, began_s: float) -> float:
        """Seconds until time alone makes new work: a disk is marked out, or the disks have settled.

        Almost 0 if that happened after `began_s`: the round may have looked before.
        """
        now_s = trio.current_time()
        times = [*self._marked_out.deadlines_s(), self._changed_s + self._settle_s()]
        return min((max(0.0, each - now_s) + 0.05 for each in times if each > began_s), default=float("inf"))

    def _situation(self) -> Situation:
        offline = frozenset(self._nodes.offline())
        disks = self._nodes.views(hosted=True)
        usable = [
            disk for disk in disks if disk.online and disk.weight and disk.number not in self._nodes.drained
        ]
        trusted_count, owner_counts = disk_counts(usable)
        leaving = self._marked_out.disks() | self._nodes.drained
        staying = [disk for disk in disks if not disk.owner and disk.number not in leaving]
        sound = [disk for disk in usable if not disk.suspect and not disk.owner]
        with_space = Counter(disk.domain for disk in writable(sound, self._machine.cluster.policy))
        has_zones = len({disk.zone for disk in staying}) > 1
        domains = {}
        for number, policy in self._machine.cluster.policies.items():
            # The limit of the disks that stay: a drive that is full or away must not raise it.
            limit = drive_limit(
                [disk for disk in staying if policy.disk_class in ("", disk.disk_class)], policy.m
            )
            if policy.disk_class or has_zones or limit:
                ample = writable(sound, policy)
                own = of_class(ample, policy) if policy.disk_class else ample
                domains[number] = FailureDomains.of(within_limit(own, limit), policy.m)
        return Situation(
            self._machine.cluster.policies,
            offline,
            self._marked_out.disks(),
            trusted_count,
            owner_counts=owner_counts,
            server_counts=[with_space[server] for server in {disk.domain for disk in staying}],
            has_zones=has_zones,
            domains=domains,
            suspect_count=trusted_count - len(sound),
            widen=trio.current_time() >= self._changed_s + self._settle_s(),
            registered=frozenset(info.number for info in self._machine.cluster.disks()),
        )

    # Rounds

    async def _round(self) -> bool:
        """Survey the stripes, and work at them; True if work is left that could be done."""
        survey = await self._new_survey()
        while not await self._work(survey):
            survey = await self._new_survey()
        if survey.degrees:
            survey = await self._new_survey()
            await survey.run()
            self._report(survey)
            log.info(
                "repair: %d stripes rebuilt and %d widened so far, %d left, %d cannot be repaired now",
                self.progress.rebuilt,
                self.progress.widened,
                self.progress.waiting,
                self.progress.stuck,
            )
        return bool(survey.degrees)

    async def _new_survey(self) -> Survey:
        began_ns = self._machine.now_ns()
        counts = await count_stripes(self._machine, is_urgent=bool(self.damaged or self._nodes.offline()))
        survey = Survey(self._machine, self._situation(), counts, self._damage)
        self.used_bytes, self.used_policies, self.surveyed_ns = survey.used_bytes, survey.policies, began_ns
        self._passes.begin_survey()
        return survey

    async def _work(self, survey: Survey) -> bool:
        """Run the survey, and beside it the passes.

        False: another disk was marked out, so both ended early.
        """
        surveyed, report_s = trio.Event(), trio.current_time() + HEAD_START_S
        failures: list[WormError] = []  # raised behind the nursery, which would wrap them in a group

        def report_if_long() -> None:
            if trio.current_time() >= report_s:
                self._report(survey)

        async def look() -> None:
            try:
                await survey.run(report_if_long)
                self._report(survey)
            except WormError as error:
                failures.append(error)
            surveyed.set()

        is_done = False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(look)
            try:
                is_done = await self._make_passes(survey, surveyed)
            except WormError as error:
                failures.insert(0, error)
            finally:
                self.turns.repair_rests()
            nursery.cancel_scope.cancel()
        if failures:
            raise failures[0]
        return is_done

    async def _make_passes(self, survey: Survey, surveyed: trio.Event) -> bool:
        """Make a pass for each degree of urgency that the survey finds.

        False: another disk was marked out.
        """
        done: set[tuple[Need, int]] = set()

        def is_current() -> bool:
            return self._marked_out.disks() <= survey.gone

        def is_next(degree: tuple[Need, int]) -> bool:
            return is_current() and degree == min(survey.degrees - done)

        while is_current():
            with trio.move_on_after(HEAD_START_S):
                await surveyed.wait()
            if degree := min(survey.degrees - done, default=None):
                self.turns.repair_works(degree[0])
                walk = survey.walk(degree[0], partial(is_next, degree))
                await self._passes.make_pass(walk, *degree, survey.used_bytes)
                if walk.is_finished:
                    done.add(degree)
            elif surveyed.is_set():
                return True
        return False

    def _report(self, survey: Survey) -> None:
        self._passes.report(survey)
        leaving = survey.gone | self._nodes.drained
        empty = (disk for disk in leaving if disk not in survey.used_bytes or disk in survey.needless)
        self.empty_disks = tuple(sorted(disk for disk in empty if not self.comparison.may_need(disk)))
