"""The passes of repair: each works at the stripes of one degree of urgency, and counts what it has done.

Lost chunks alone are rebuilt where that is possible (rebuilder.py). Else the stripe is written anew.
"""

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from wormfs.core.errors import NotMasterError, WormError
from wormfs.core.features import Feature
from wormfs.core.model.records import FileStripe, Stripe
from wormfs.core.pacing import REPAIR_SHARE, BatchLimit, batches, rest_s
from wormfs.core.placement.moving import Move
from wormfs.core.placement.repair import URGENCY, Need, Situation, need_of, spare_chunks
from wormfs.core.placement.spreading import Levels, plan_moves
from wormfs.core.placement.survival import NO_TOLERANCE
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.system.worker import item
from wormfs.workers.mover import ChunkMover
from wormfs.workers.rebuilder import ChunkReplacement, Rebuilder
from wormfs.workers.survey import Damage, Survey
from wormfs.workers.turns import RepairTurns, is_there
from wormfs.workers.walk import Page, StripeWalk, Task, side_by_side, work_through

log = logging.getLogger(__name__)

AT_ONCE = 3
REBUILT_TOGETHER = BatchLimit(items=32, length_bytes=32 << 20)
REWRITTEN_TOGETHER = BatchLimit(items=8, length_bytes=2 << 20)
"""Stripes of one task. The master holds the bytes of those that it writes anew."""
LOGGED_FAILURES = 5  # in each round


@dataclass(slots=True)
class RepairProgress:
    """Figures for GetStatus; bytes are file bytes, without parity."""

    waiting: int = 0
    waiting_bytes: int = 0
    rebuilt: int = 0
    rebuilt_bytes: int = 0
    widened: int = 0
    stuck: int = 0
    stuck_reason: str = ""


class RepairPasses:
    """All passes of one mastership."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        links: NodeLinks,
        mover: ChunkMover,
        turns: RepairTurns,
        damage: Damage,
        situation: Callable[[], Situation],
    ) -> None:
        self._machine = machine
        self._nodes = nodes
        self._mover = mover
        self._rebuilder = Rebuilder(machine, nodes, links, mover)
        self._turns = turns
        self._damage = damage
        self._situation = situation
        self.progress = RepairProgress()
        self._failed = 0  # stripes of this round
        self._failure = ""  # why, the last of them
        self._counted = self._counted_bytes = 0  # stripes that were finished since the survey began

    def begin_round(self) -> None:
        """Forget the failures of the round before."""
        self._failed, self._failure = 0, ""

    def begin_survey(self) -> None:
        """A new survey does not count the stripes that were finished before it."""
        self._counted = self._counted_bytes = 0

    def report(self, survey: Survey) -> None:
        """Take the survey's figures, less what was done since it began."""
        now = self.progress
        now.waiting = max(0, sum(survey.needs[need] for need in URGENCY) - self._counted)
        now.waiting_bytes = max(0, survey.work_bytes - self._counted_bytes)
        failed = min(self._failed, now.waiting)  # the others have been repaired or deleted since
        now.stuck = survey.needs[Need.CHUNKS] + survey.needs[Need.DISKS] + failed
        now.stuck_reason = ""
        if survey.needs[Need.CHUNKS]:
            now.stuck_reason = "fewer than k of their chunks are on disks that are online"
        elif survey.needs[Need.DISKS]:
            now.stuck_reason = "too few disks are online to write to"
        elif failed:
            now.stuck_reason = self._failure

    async def make_pass(
        self, walk: StripeWalk, need: Need, spare: int, used_bytes: Mapping[int, int]
    ) -> None:
        """Work at every stripe of the walk that has this need, and may lose at most `spare` more chunks.

        What fails waits for the next round. Raises NotMasterError, UnavailableError.
        """

        def tasks_of(page: Page) -> Iterator[Task]:
            situation = self._situation()
            levels = Levels(
                self._nodes.views(hosted=True),
                used_bytes,
                drained=situation.gone,
                policies=situation.policies,
            )
            anew: list[FileStripe] = []

            def replacements() -> Iterator[ChunkReplacement]:
                for each in page:
                    damaged = self._damage.chunks.get(each.stripe.stripe_id, ())
                    if (
                        need_of(each.stripe, situation, damaged) == need
                        and spare_chunks(each.stripe, situation, damaged) <= spare
                    ):
                        moves: Sequence[Move] = ()
                        with item(f"the plan for stripe {each.stripe.stripe_id}"):
                            moves = () if damaged else self._replacements(each.stripe, levels, situation)
                        if moves:
                            yield ChunkReplacement(each, moves)
                        else:
                            anew.append(each)

            for batch in batches(replacements(), lambda one: one.each.stripe.length_bytes, REBUILT_TOGETHER):
                yield partial(self._replace, batch, need)
            for stripes in batches(anew, _length_bytes, REWRITTEN_TOGETHER):
                yield partial(self._rewrite_all, stripes, need)

        await work_through(walk, tasks_of, at_once=AT_ONCE)

    def _replacements(self, stripe: Stripe, levels: Levels, situation: Situation) -> Sequence[Move]:
        """Moves of the lost chunks alone to other disks; none when the stripe must be written anew.

        It must when it is narrower than it has to be, or no disk is free for a chunk; and during an
        upgrade, for the replicas of older nodes stop at the events of moves.
        If the moves crowd a server, the spreader narrows the stripe later: lost chunks get the space first.
        """
        lost = len(levels.drained.intersection(stripe.disks))
        if not lost or stripe.k < situation.full_k(stripe) or self._nodes.blocking(Feature.JOBS):
            return ()
        moves = plan_moves(stripe, levels)
        return moves if len(moves) == lost else ()

    async def _replace(self, batch: Sequence[ChunkReplacement], need: Need) -> None:
        """Rebuild the lost chunks alone. A stripe where this fails is written anew."""
        await self._turns.keep_rate(sum(each.stripe.length_bytes for each, _ in batch))
        began_s = trio.current_time()
        problems = {each.stripe.stripe_id: "an unexpected error" for each, _ in batch}
        try:
            with item(f"the batch of stripe {min(problems)}", passes=(WormError,)):
                problems = await self._rebuilder.rebuild(batch)
        except NotMasterError:
            raise
        except WormError as error:
            problems = {each.stripe.stripe_id: error.message for each, _ in batch}
        worked_s = trio.current_time() - began_s
        anew = []
        for each, _ in batch:
            if problem := problems.get(each.stripe.stripe_id):  # such as a disk that had this chunk before
                log.info("stripe %d is written anew instead: %s", each.stripe.stripe_id, problem)
                anew.append(each)
            else:
                self._count(each, need, done=True)
        for stripes in batches(anew, _length_bytes, REWRITTEN_TOGETHER):
            await self._rewrite_all(stripes, need)
        if need is not Need.REBUILD_NOW and not problems:
            await trio.sleep(rest_s(worked_s, self._rebuilder.users_bytes_s, REPAIR_SHARE))

    async def _rewrite_all(self, stripes: Sequence[FileStripe], need: Need) -> None:
        """Write stripes anew, side by side: short ones then share the syncs of log and disks."""

        async def rewrite(each: FileStripe) -> None:
            with item(f"stripe {each.stripe.stripe_id}"):
                return await self._rewrite(each, need)
            self._failed += 1
            self._failure = "an unexpected error, which `wormfs workers` shows"

        await side_by_side([partial(rewrite, each) for each in stripes])

    async def _rewrite(self, each: FileStripe, need: Need) -> None:
        stripe = each.stripe
        try:
            await self._turns.keep_rate(stripe.length_bytes)
            damaged = frozenset(self._damage.chunks.get(stripe.stripe_id, ()))
            wider = need is Need.WIDEN
            least = self._situation().must_survive(stripe) if wider else NO_TOLERANCE
            done = await self._mover.rewrite(each, damaged=damaged, wider=wider, least=least)
        except NotMasterError:
            raise
        except WormError as error:
            if is_there(self._machine, each):
                self._failed += 1
                self._failure = error.message
                level = logging.WARNING if self._failed <= LOGGED_FAILURES else logging.DEBUG
                log.log(level, "not repaired: %s", error.message)
                return
            done = False
        self._count(each, need, done=done)

    def _count(self, each: FileStripe, need: Need, *, done: bool) -> None:
        now, stripe = self.progress, each.stripe
        self._counted += 1
        self._counted_bytes += stripe.length_bytes
        now.waiting = max(0, now.waiting - 1)
        now.waiting_bytes = max(0, now.waiting_bytes - stripe.length_bytes)
        if stripe.stripe_id in self._damage.chunks and not is_there(self._machine, each):
            # Else the damage was found while single chunks were moved, or other files share the stripe.
            self._damage.forget(stripe.stripe_id)
        if not done:
            return  # the file was changed or removed meanwhile: new stripes are whole
        if need is Need.WIDEN:
            now.widened += 1
        else:
            now.rebuilt += 1
            now.rebuilt_bytes += stripe.length_bytes


def _length_bytes(each: FileStripe) -> int:
    return each.stripe.length_bytes
