"""The master's three duties for hosted disks. Each has a task:

- It looks at random times which disks are online, counts their bytes, and saves the history.
- It goes through all stripes on hosted disks at an even pace, and asks for proofs.
- It moves chunks away from disks whose reputation is too low.
"""

import logging
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from random import Random

import trio

from wormfs.core.auth.identities import owner_of
from wormfs.core.errors import NotMasterError, WormError
from wormfs.core.model.records import FileStripe
from wormfs.core.pacing import BatchLimit, batches
from wormfs.core.placement.spreading import Levels, plan_moves
from wormfs.hosting.ledger import Kept
from wormfs.hosting.reputation import HostHistory
from wormfs.hosting.workers.prover import Prover
from wormfs.master.links import NodeLinks
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.settings.hosting import HostingConfig
from wormfs.system.nurseries import plain_nursery
from wormfs.system.worker import Worker
from wormfs.workers.repair import Repair
from wormfs.workers.walk import Page, StripeWalk, Task, work_through

LOOKS_AN_HOUR = 12
LOOK_MIN_S = 0.5
PROVED_TOGETHER = BatchLimit(items=32, length_bytes=1 << 40)
"""So many reads take a spinning disk about 0.3 s of the 2 s that an answer may take."""
REQUESTS_AT_ONCE = 4
PACE = 0.9
"""A round of proofs is planned to take this part of `prove_every`; the rest is for delays."""
log = logging.getLogger(__name__)


class HostWatch:
    """Of one mastership with hosting on."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        links: NodeLinks,
        repair: Repair,
        config: HostingConfig,
        random: Random,
    ) -> None:
        """`random`: hosts must not be able to predict it."""
        self._machine = machine
        self._nodes = nodes
        self._repair = repair
        self._config = config
        self._random = random
        self.history = HostHistory(machine, nodes)
        self._prover = Prover(machine, nodes, links, repair, self.history, random)
        self._stripe_count = 0
        self._turn_s = trio.current_time()  # when the next proofs are due
        self._saved = trio.Event()
        self.chunk_bytes: Mapping[int, int] = {}
        """By hosted disk, as counted in the last hour."""
        repair.on_damaged = self._note_damaged

    def _note_damaged(self, disk: int, is_forged: bool) -> None:
        self.history.count(disk, **{"wrong" if is_forged else "lost": 1})

    def kept(self) -> list[Kept]:
        """What each hosted disk is to be paid for."""
        found = []
        for disk, node in self._nodes.hosted.items():
            score, uptime, _ = self.history.reputation(disk)
            found.append(Kept(owner_of(node), self.chunk_bytes.get(disk, 0), score, uptime, disk, node))
        return found

    async def run(self) -> None:
        """Work until cancelled, or until this node is no longer master."""
        await self._repair.turns.rested()
        duties = (
            ("host-history", "records the uptime of hosted disks", self._watch_an_hour),
            ("host-proofs", "asks hosted nodes to prove that they keep their chunks", self._prove_all),
            ("host-evacuation", "moves chunks off hosted disks with a bad reputation", self._leave_shunned),
        )
        workers = [Worker(name, purpose, log, level=logging.WARNING) for name, purpose, _ in duties]
        with suppress(NotMasterError), workers[0].round():
            await self._count_chunks()
        async with trio.open_nursery() as nursery:
            for worker, (*_, duty) in zip(workers, duties, strict=True):
                nursery.start_soon(worker.run, duty, 0.0, self._config.hour_s / LOOKS_AN_HOUR)

    async def _logged(self, task: Task) -> bool:
        """Whether the task has succeeded. Raises NotMasterError."""
        try:
            await task()
        except NotMasterError:
            raise
        except WormError as error:
            log.warning("the care of hosted disks is delayed: %s", error.message)
            return False
        return True

    def _hosted(self, page: Page) -> list[FileStripe]:
        return [each for each in page if not self._nodes.hosted.keys().isdisjoint(each.stripe.disks)]

    # Uptime and history

    async def _watch_an_hour(self) -> None:
        began_s, hour_s = trio.current_time(), self._config.hour_s
        looks = max(1, min(LOOKS_AN_HOUR, int(hour_s / LOOK_MIN_S)))
        await self._count_chunks()
        for number in range(looks):
            await trio.sleep_until(began_s + (number + self._random.random()) * hour_s / looks)
            for disk in self._nodes.hosted:
                self.history.count(disk, looks=1, online_looks=self._nodes.is_online(disk))
            if self.history.has_dirty_failures:
                self._save(ends_hour=False)
        await trio.sleep_until(began_s + hour_s)
        if self._nodes.hosted:  # until then older programs may read the log
            self._save(ends_hour=True)

    def _save(self, *, ends_hour: bool) -> None:
        before = self._shunned()
        self.history.save(ends_hour=ends_hour)
        for disk in self._shunned() - before:
            reasons = "; ".join(self.history.reputation(disk).reasons)
            log.warning("disk %d of %s gets no more chunks: %s", disk, self._nodes.hosted[disk], reasons)
        self._saved.set()

    async def _count_chunks(self) -> None:
        chunk_bytes, count = Counter[int](), 0
        if self._nodes.hosted:
            async for page in StripeWalk(self._machine, is_urgent=False):
                for _, stripe in self._hosted(page):
                    count += 1
                    for disk in self._nodes.hosted.keys() & stripe.disks:
                        chunk_bytes[disk] += stripe.chunk_length_bytes
        self.chunk_bytes, self._stripe_count = chunk_bytes, count

    # Proofs

    async def _prove_all(self) -> None:
        """One round, from the place where the last master has left it."""
        history, slots = self.history, trio.Semaphore(REQUESTS_AT_ONCE)
        after = history.progress[1:] if history.progress.inode else None
        seen = 0
        async with plain_nursery() as nursery:
            async for page in StripeWalk(self._machine, after, is_urgent=False):
                stripes = self._hosted(page)
                seen += len(stripes)
                for batch in batches(stripes, lambda _: 0, PROVED_TOGETHER):
                    await slots.acquire()
                    nursery.start_soon(self._prove, batch, slots)
                    last = batch[-1]
                    history.progress = history.progress._replace(
                        inode=last.inode, stripe_index=last.stripe.index
                    )
                    await self._pause(len(batch) / max(self._stripe_count, seen))
        history.progress = history.progress._replace(inode=0, stripe_index=0)
        if not seen and after is None:
            await self._pause(1)

    async def _pause(self, share: float) -> None:
        """Let this share of a round pass. Delays are made up for, but by one round at most.

        The time is random, or a cheat would be offline for each proof.
        """
        round_s = self._config.prove_every_s * PACE
        self._turn_s = max(self._turn_s, trio.current_time() - round_s)
        self._turn_s += round_s * share * 2 * self._random.random()
        await trio.sleep_until(self._turn_s)

    async def _prove(self, batch: list[FileStripe], slots: trio.Semaphore) -> None:
        opened_share = self._config.read_per_round_bytes / max(1, sum(self.chunk_bytes.values()))
        opened = [each for each in batch if self._random.random() < opened_share]
        try:
            await self._logged(partial(self._prover.prove, [each for each in batch if each not in opened]))
            for each in opened:  # one by one: the time limit is for one chunk
                await self._logged(partial(self._prover.prove, [each], self._config.proof_links))
        finally:
            slots.release()

    # Disks with a bad reputation

    def _shunned(self) -> set[int]:
        return {disk for disk in self._nodes.hosted if self.history.reputation(disk).is_shunned}

    async def _leave_shunned(self) -> None:
        """Move their chunks to other disks. Without another disk for it, a chunk stays.

        Also while the disk is offline: repair never gives up a disk that shows itself every few minutes.
        """
        await self._saved.wait()
        self._saved = trio.Event()
        shunned = {disk for disk in self._shunned() if self.chunk_bytes.get(disk)}

        def tasks_of(page: Page) -> Iterator[Task]:
            leaving = shunned | self._nodes.drained
            levels = Levels(
                self._nodes.views(hosted=True),
                self._repair.used_bytes,
                drained=leaving,
                policies=self._machine.cluster.policies,
            )
            for each in page:
                if not shunned.isdisjoint(each.stripe.disks) and (moves := plan_moves(each.stripe, levels)):
                    yield partial(self._logged, partial(self._repair.mover.move_or_rewrite, each, moves))

        if shunned:
            await self._repair.turns.rested()
            await work_through(StripeWalk(self._machine, lists=shunned), tasks_of, at_once=2)
