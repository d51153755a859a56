"""Drops the entries of the trash whose time is over, and others when space runs low (docs/use/trash.md).

A dropped entry only makes its inode an orphan. The collector then frees it, once no program uses it.
"""

import logging
from collections import Counter, deque
from collections.abc import Callable, Mapping
from contextlib import aclosing
from functools import partial
from math import inf

import trio

from wormfs.core.limits import TRASH_ENTRIES_MAX, TRASH_FREE_PERCENT
from wormfs.core.model.trash import ShareTrash
from wormfs.core.state import Decision, StateView
from wormfs.core.trash.keeping import (
    INLINE,
    decide_drop,
    decide_drop_oldest,
    decide_expire,
    lacking_bytes,
    totals,
    with_freed,
)
from wormfs.core.wording import counted, human_bytes
from wormfs.master.admission import WAIT_S
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.master.trash.space_search import SpaceSearch
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1.replication_pb2 import ReplicaSpace
from wormfs.security.clock_jump import deletion_time_ns
from wormfs.system.worker import Worker

log = logging.getLogger(__name__)

LOOK_S = 1.0
EXPIRE_S = 10.0
"""So often entries expire. A busy trash then adds few log entries, and those are full."""
FREEING_S, URGENT_FREEING_S = 30.0, 3.0
"""Dropped bytes count as free for so long: chunks go seconds later. The second holds while a writer waits."""
METADATA_PART, METADATA_ROUND_MAX = 16, 4096
"""While the metadata is low, each round drops one part in so many of the entries, but no more than that."""
SLIGHT_ENTRIES, SLIGHT_INLINE_BYTES = 16_384, 4 << 20
"""Either is too little of the metadata to be dropped before writers are stopped. The metadata is low on
every server whose disks are full of chunks."""


class _Relief:
    """What the trash has just dropped for space, and whether a writer waits for more. Time is an input."""

    def __init__(self) -> None:
        self._freeing: deque[tuple[float, Counter[int]]] = deque()  # when bytes were dropped, and where
        self._given_s = self._asked_s = -inf
        self._in_vain = -inf, 0  # when the last search for a writer ended, and the first entry after it

    def note_asked(self, now_s: float) -> None:
        self._asked_s = now_s

    def is_asked(self, now_s: float) -> bool:
        return now_s < self._asked_s + LOOK_S

    def note_given(self, now_s: float, freed: Counter[int] | None = None) -> None:
        """`freed`: bytes by disk, or INLINE, if files were chosen for them."""
        self._given_s = now_s
        if freed is not None:
            self._freeing.append((now_s, freed))

    def has_given(self, now_s: float, within_s: float) -> bool:
        return now_s < self._given_s + within_s

    def note_searched(self, now_s: float, next_number: int) -> None:
        self._in_vain = now_s, next_number

    def is_searched(self, now_s: float, next_number: int) -> bool:
        """Whether a search has just ended, and no entry has come since."""
        return now_s < self._in_vain[0] + LOOK_S and next_number == self._in_vain[1]

    def forget_freed(self, now_s: float, *, is_urgent: bool) -> None:
        """The disks' own figures show these bytes by now."""
        while self._freeing and self._freeing[0][0] + (URGENT_FREEING_S if is_urgent else FREEING_S) < now_s:
            self._freeing.popleft()

    @property
    def is_freeing(self) -> bool:
        return bool(self._freeing)

    def freeing(self) -> Counter[int]:
        """The bytes that count as free already."""
        found = Counter[int]()
        for _, freed in self._freeing:
            found.update(freed)
        return found


class TrashKeeper:
    """One for each mastership. The state knows what is left to do, so a change of master does not matter."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        master: MasterService,
        low_followers: Callable[[], Mapping[str, ReplicaSpace]] = dict,
    ) -> None:
        """`low_followers`: by name, the other nodes whose metadata is low on space."""
        self._machine = machine
        self._nodes = nodes
        self._master = master
        self._low_followers = low_followers
        self._worker = Worker("trash", "drops deleted files after their time, or for space", log)
        self._search = SpaceSearch(machine)
        self._relief = _Relief()
        self._expire_s = -inf
        self._told = ""
        self.free_percent = TRASH_FREE_PERCENT
        self.hurry_compactor: Callable[[], None] = lambda: None
        """Small files give their space back only when their packs are merged, which is rare otherwise."""
        master.space_waits.hurry = self.hurry

    async def run(self) -> None:
        """Work until cancelled or no longer master."""
        await self._master.wait_kept_entries()
        await self._worker.run(self.look, LOOK_S, rest_s=LOOK_S / 10)

    def _totals(self) -> ShareTrash:
        return totals(self._machine.keeper.identity)

    @property
    def shortage(self) -> str:
        """Why the trash gives way now; empty: it need not."""
        disks = sorted(self._lacking(Counter()).keys() - {INLINE})
        if self._is_refusing() or self._surplus_entries() > 0 or self._surplus_inline_bytes() > 0:
            return self._low_metadata()
        return f"disk {disks[0]} is low on space" if disks else ""

    def _low_metadata(self) -> str:
        """A follower that something else has filled stops no writer, as long as the others have space."""
        keeper = self._machine.keeper
        if keeper.space.warning:
            return "the master's metadata is low on space"
        low = [
            name for name, each in self._low_followers().items() if not each.is_short or self._is_refusing()
        ]
        return f"the metadata on {low[0]} is low on space" if low else ""

    def _is_refusing(self) -> bool:
        """Whether writers are stopped for the metadata's disks. Dropping entries frees nothing in etcd."""
        return bool(self._machine.keeper.space.shortage or self._machine.keeper.replicas_full())

    def _surplus_entries(self) -> int:
        return self._totals().entries - SLIGHT_ENTRIES if self._low_metadata() else 0

    def _surplus_inline_bytes(self) -> int:
        if not self._low_metadata():
            return 0
        return self._machine.counts().inline_bytes - (0 if self._is_refusing() else SLIGHT_INLINE_BYTES)

    def _refusing_nodes(self) -> set[int]:
        if not self._is_refusing():
            return set()
        short = {name for name, each in self._low_followers().items() if each.is_short}
        own = {self._nodes.own_node} if self._machine.keeper.space.shortage else set()
        return own | {node.number for node in self._nodes.map().nodes if node.name in short}

    def _lacking(self, freeing: Counter[int]) -> dict[int, int]:
        """By disk, or INLINE, the bytes that writers lack there, beyond those that are being freed."""
        nodes = self._nodes
        total_bytes = {each.number: each.total_bytes for each in nodes.map_with_figures().disks}
        usable = [each for each in nodes.views(hosted=True) if each.online and each.weight]
        disks = with_freed([each for each in usable if each.number not in nodes.drained], freeing)
        policies = self._machine.cluster.policies.values()
        found = lacking_bytes(disks, total_bytes, policies, self.free_percent, self._refusing_nodes())
        if (inline_bytes := self._surplus_inline_bytes() - freeing[INLINE]) > 0:
            found[INLINE] = max(inline_bytes, found.get(INLINE, 0))
        return found

    def hurry(self) -> bool:
        """A writer waits for space. True if the trash may have some to give, or has just given it."""
        now_s, entries = trio.current_time(), self._totals().entries
        has_given = self._relief.has_given(now_s, WAIT_S)
        if not (entries or has_given):
            return False
        self._relief.note_asked(now_s)
        self._worker.wake()
        is_searched = self._relief.is_searched(now_s, self._next_number())
        return (has_given or not is_searched) and (self._is_refusing() or bool(self._lacking(Counter())))

    def _next_number(self) -> int:
        return self._machine.keeper.identity.trash.next_number

    async def look(self) -> None:
        """One round."""
        if self._relief.has_given(trio.current_time(), FREEING_S):
            self.hurry_compactor()
        if not self._totals().entries:
            return
        await self._give_way()
        if trio.current_time() >= self._expire_s and not self._waits_for_hard_mount():
            await self._expire()
        if self._totals().entries > TRASH_ENTRIES_MAX:
            await self._drop_entries(self._totals().entries - TRASH_ENTRIES_MAX)

    async def _expire(self) -> None:
        """Millions of entries take many rounds: the disks may run low meanwhile."""
        now_ns, until_s = deletion_time_ns(self._machine.now_ns()), trio.current_time() + LOOK_S
        for share in list(self._machine.keeper.identity.trash.shares):
            while await self._drop(partial(decide_expire, share=share, now_ns=now_ns)):
                if trio.current_time() >= until_s:
                    self._worker.wake()
                    return
        self._expire_s = trio.current_time() + EXPIRE_S

    def _waits_for_hard_mount(self) -> bool:
        """One that has not told this master its open files may have a file of the trash open."""
        return any(each.keep_s and not each.resumed for each in self._master.leases.sessions.values())

    async def _give_way(self) -> None:
        before, now_s, next_number = self._totals(), trio.current_time(), self._next_number()
        is_urgent = self._relief.is_asked(now_s) or self._is_refusing()
        self._relief.forget_freed(now_s, is_urgent=is_urgent)
        if not (reason := self.shortage):
            self._told = ""
            return
        is_through = await self._drop_files(is_urgent=is_urgent)
        if is_through and is_urgent:
            self._relief.note_searched(trio.current_time(), next_number)
        is_stuck = is_through and self._is_refusing() and not self._relief.is_freeing
        if (count := self._totals().entries if is_stuck else self._surplus_entries()) > 0:
            self._relief.note_given(trio.current_time())
            await self._drop_entries(min(count // METADATA_PART + 1, METADATA_ROUND_MAX))
        if reason != self._told and self._totals().entries < before.entries:
            held = f"{counted(before.entries, 'name')} with {human_bytes(before.size_bytes)}"
            log.warning("the trash, which had %s, drops its oldest entries early: %s", held, reason)
            self._told = reason

    async def _drop_files(self, *, is_urgent: bool) -> bool:
        """Drop files that have bytes where space lacks. False: the next round must go on with that."""
        until_s, freeing = trio.current_time() + LOOK_S, self._relief.freeing()
        choices = self._search.choices(partial(self._lacking, freeing), is_urgent=is_urgent)
        async with aclosing(choices):
            async for numbers, freed in choices:
                if await self._drop(partial(decide_drop, numbers=numbers)):
                    self._relief.note_given(trio.current_time(), freed)
                    freeing.update(freed)
                if trio.current_time() >= until_s:
                    self._worker.wake()
                    return False
        return True

    async def _drop_entries(self, count: int) -> None:
        while count > 0 and (gone := await self._drop(partial(decide_drop_oldest, count=count))):
            count -= gone

    async def _drop(self, decide: Callable[[StateView], Decision]) -> int:
        """Log one decision, and let users have half of the time. Returns how many entries went."""
        began_s, before = trio.current_time(), self._totals()
        if not self._machine.change(decide).events:
            return 0
        after = self._totals()
        await trio.sleep(trio.current_time() - began_s)
        await self._machine.log.confirm()
        return before.entries - after.entries
