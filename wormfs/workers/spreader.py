"""Mends the stripes that survive the loss of fewer zones, servers or drives than they could (crowding.py).

The counts of stripes show whether there are any, so a round reads no stripe while all is well. Stripes that
survive no server come first. Only the rebuilding of lost chunks is more urgent.
"""

import logging
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

import trio

from wormfs.core.errors import NotMasterError, UnavailableError, WormError
from wormfs.core.features import Feature
from wormfs.core.model.records import FileStripe
from wormfs.core.pacing import REPAIR_SHARE, BatchLimit, batches, rest_s
from wormfs.core.placement.crowding import Crowded, Crowding
from wormfs.core.placement.moving import Move
from wormfs.core.placement.spreading import Levels, plan_moves
from wormfs.core.placement.stripe_counts import StripeCounts
from wormfs.core.placement.survival import Tolerance
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import cluster_pb2
from wormfs.system.worker import Worker, is_due, item
from wormfs.workers.mover import ChunkMover
from wormfs.workers.turns import RepairTurns
from wormfs.workers.walk import Page, StripeWalk, Task, count_stripes, side_by_side, work_through

log = logging.getLogger(__name__)

LOOK_S = 5.0
"""A writer that cannot reach a server crowds its stripes, although no disk has come or gone."""
IDLE_FACTOR = 15
"""After a round that mended nothing, the next one waits this many times as long, or until disks change."""
STUCK_AFTER_S = 60.0
"""Readiness probes wait so long for a stripe that fails. Failures right after a restart pass sooner."""
AT_ONCE = 3
TOGETHER = BatchLimit(items=8, length_bytes=2 << 20)


@dataclass(slots=True)
class _Left:
    """The crowded stripes that a pass did not mend."""

    unsettled: frozenset[int] = frozenset()  # the disks that were offline or draining when it began
    waiting: int = 0  # for those disks
    failing_since_s: dict[int, float] = field(default_factory=dict)  # by stripe
    stuck: int = 0  # have been failing for STUCK_AFTER_S


class Spreader:
    """The worker that spreads stripes over servers. It is a part of repair."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        mover: ChunkMover,
        turns: RepairTurns,
        *,
        marked_out: Callable[[], Collection[int]],
        round_ended: Callable[[], None],
    ) -> None:
        self._machine = machine
        self._nodes = nodes
        self._mover = mover
        self._turns = turns
        self._marked_out = marked_out
        self._round_ended = round_ended
        self._counts: StripeCounts | None = None  # of the last round
        self._left: dict[bool, _Left] = {}  # by `is_exposed` of the pass
        self._mended = 0
        self._failure = ""
        self._pause_s = LOOK_S
        self.is_busy = False
        self._worker = Worker("spread", "spreads crowded stripes over servers", log, level=logging.WARNING)
        nodes.listen(self._worker.wake, by_host=lambda: None)

    def status(self) -> cluster_pb2.SpreadStatus:
        """For GetStatus. It includes the stripes that were committed since the last round."""
        counts = self._machine.content.stripe_counts() or self._counts
        found = self._crowding().count(counts) if counts else Crowded()
        unsettled = self._unsettled()
        # When a disk returns, its stripes count again at once, not only after the next pass.
        waiting = {key: left.waiting for key, left in self._left.items() if left.unsettled == unsettled}
        left_exposed = waiting.get(True, 0) + self._left.get(True, _Left()).stuck
        return cluster_pb2.SpreadStatus(
            counting=counts is None,
            crowded_stripes=found.stripes,
            exposed_stripes=max(0, found.exposed - left_exposed),
            waiting_stripes=min(found.stripes, sum(waiting.values())),
            stripes_without_space=found.without_space,
            mended_stripes=self._mended,
            failure=self._failure if found.stripes else "",
        )

    async def run(self) -> None:
        """Work until cancelled, or until this node is no longer master."""
        await self._turns.wait(0)
        await self._worker.run(self._round, lambda: self._pause_s, at_once=True)

    def _unsettled(self) -> frozenset[int]:
        return self._nodes.drained.union(self._nodes.offline())

    def _crowding(self) -> Crowding:
        return Crowding(self._nodes.views(hosted=True), self._machine.cluster.policies)

    async def _round(self) -> None:
        self._pause_s = LOOK_S
        self._counts = await count_stripes(self._machine, is_urgent=False)
        found = self._crowding().count(self._counts)
        if not found.stripes:
            self._failure = ""
            self._left.clear()
            return
        mended, began_s = self._mended, trio.current_time()
        self.is_busy = True
        try:
            for is_exposed, count in ((True, found.exposed), (False, found.stripes - found.exposed)):
                if count:
                    await self._pass(found.disks, self._counts.used_bytes(), is_exposed=is_exposed)
                else:
                    self._left.pop(is_exposed, None)
        finally:
            self.is_busy = False
        if self._mended == mended:
            self._pause_s = min(max(LOOK_S, IDLE_FACTOR * (trio.current_time() - began_s)), 600.0)
        else:
            self._round_ended()

    async def _pass(self, disks: Collection[int], used_bytes: Mapping[int, int], *, is_exposed: bool) -> None:
        """Mend the crowded stripes on these disks that survive no server, or else the others."""
        left = _Left(self._unsettled())
        failed = self._left.get(is_exposed, _Left()).failing_since_s

        def note_failure(stripe_id: int) -> None:
            now_s = trio.current_time()
            since_s = left.failing_since_s[stripe_id] = failed.get(stripe_id, now_s)
            left.stuck += now_s - since_s >= STUCK_AFTER_S

        async def mend(each: FileStripe, moves: Sequence[Move], least: Tolerance) -> None:
            full: Collection[int] = ()
            if not moves and (counts := self._machine.content.stripe_counts()):  # a pass fills disks itself
                crowding, now_bytes = self._crowding(), counts.used_bytes()
                if not crowding.has_space(each.stripe, now_bytes):
                    return
                full = crowding.too_full(each.stripe, now_bytes)
            if not await self._mend(each, moves, least, full):
                note_failure(each.stripe.stripe_id)

        def needed(page: Page) -> Iterator[tuple[int, Task]]:
            nonlocal used_bytes
            crowding = self._crowding()
            chunk_bytes = self._machine.cluster.policy.chunk_size_bytes
            levels = Levels(
                self._nodes.views(hosted=True),
                used_bytes,
                chunk_size_bytes=chunk_bytes,
                policies=self._machine.cluster.policies,
            )
            used_bytes = levels.used_bytes
            settled = levels.online - self._nodes.drained  # the other disks return, or their chunks move
            absent = set(self._nodes.offline()).difference(self._marked_out())
            for each in page:
                stripe = each.stripe
                if not crowding.is_crowded(stripe) or is_exposed != crowding.is_exposed(stripe):
                    continue
                if not crowding.has_space(stripe, used_bytes):
                    continue
                if not settled.issuperset(stripe.disks):
                    left.waiting += 1
                elif not is_due(stripe.stripe_id):
                    note_failure(stripe.stripe_id)
                else:
                    moves = plan_moves(stripe, levels, spread=True)
                    if crowding.is_crowded(stripe, moves) or self._nodes.blocking(Feature.JOBS):
                        moves = []
                    if absent and not moves and crowding.is_wider_with(stripe, absent):
                        left.waiting += 1
                    else:
                        yield stripe.length_bytes, partial(mend, each, moves, crowding.wanted(stripe))

        def tasks_of(page: Page) -> Iterator[Task]:
            for batch in batches(needed(page), lambda each: each[0], TOGETHER):
                yield partial(side_by_side, [task for _, task in batch])

        # A change of disks may have made more urgent work.
        walk = StripeWalk(self._machine, lists=disks, goes_on=lambda: is_exposed or not self._worker.is_woken)
        await work_through(walk, tasks_of, at_once=AT_ONCE)
        self._left[is_exposed] = left

    async def _mend(
        self, each: FileStripe, moves: Sequence[Move], least: Tolerance, full: Collection[int]
    ) -> bool:
        """Make the stripe survive `least`. True if it worked.

        Without `moves` it is written anew, to other disks than the `full` ones.
        """
        await self._turns.wait(each.stripe.length_bytes)
        began_s, is_mended = trio.current_time(), False
        with item(each.stripe.stripe_id, passes=()):
            try:
                if each.stripe.stripe_id in self._turns.doubted:
                    raise UnavailableError(f"the chunks of stripe {each.stripe.stripe_id} do not agree")
                if moves:
                    await self._mover.move_or_rewrite(each, moves, least=least)
                else:
                    await self._mover.rewrite(each, least=least, full=full)
                self._mended += 1
                is_mended = True
            except WormError as error:
                if isinstance(error, NotMasterError) or self._machine.content.is_owned(each):
                    self._failure = error.message
                    raise
        await trio.sleep(rest_s(trio.current_time() - began_s, self._mover.users_bytes_s, REPAIR_SHARE))
        return is_mended
