"""Drops the entries of the trash whose time is over, and others when space runs low (docs/use/trash.md).

A dropped entry only makes its inode an orphan. The collector then frees it, once no program uses it.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from math import inf

import trio

from wormfs.core.limits import TRASH_ENTRIES_MAX, TRASH_FREE_PERCENT
from wormfs.core.model.trash import ShareTrash
from wormfs.core.placement.topology import Topology
from wormfs.core.state import Decision, StateView
from wormfs.core.trash.keeping import decide_expire, decide_give_way, totals
from wormfs.core.trash.shortage import DiskSpace, lowest_disk
from wormfs.core.wording import counted, human_bytes
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.master.space_waits import WAIT_S
from wormfs.metadata.machine.machine import Machine
from wormfs.system.worker import Worker

log = logging.getLogger(__name__)

LOOK_S = 1.0
EXPIRE_S = 10.0
"""So often entries expire. A busy trash then adds few log entries, and those are full."""
FREEING_S, URGENT_FREEING_S = 30.0, 3.0
"""Dropped bytes count as free for so long: chunks go seconds later. The second holds while a writer waits."""
METADATA_PART = 16
"""While the metadata is low, each round drops one part in so many of all entries."""


class TrashKeeper:
    """One for each mastership. The state knows what is left to do, so a change of master does not matter."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        master: MasterService,
        low_followers: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        """`low_followers`: the names of the other nodes whose metadata is low on space."""
        self._machine = machine
        self._nodes = nodes
        self._master = master
        self._low_followers = low_followers
        self._worker = Worker("trash", "drops deleted files after their time, or for space", log)
        self._freeing: deque[tuple[float, int]] = deque()  # when bytes were dropped, and how many
        self._gave_way_s = self._hurried_s = self._expire_s = -inf
        self._told = ""
        self.free_percent = TRASH_FREE_PERCENT
        self.hurry_repacker: Callable[[], None] = lambda: None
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
        return self._metadata_shortage() or self._disk_shortage()[0]

    def _metadata_shortage(self) -> str:
        if self._machine.keeper.space.warning:
            return "the master's metadata is low on space"
        return next((f"the metadata on {name} is low on space" for name in self._low_followers()), "")

    def _disk_shortage(self) -> tuple[str, int]:
        """With the bytes of files that must go. They lie on all disks, so the lowest one gains its part."""
        nodes, known = self._nodes, self._nodes.map_with_figures()
        servers = Topology.of(known)
        disks = [
            DiskSpace(
                each.number,
                None if each.number in nodes.hosted else (servers.server_of(each.node), each.disk_class),
                each.total_bytes,
                each.free_bytes,
                self.free_percent,
            )
            for each in known.disks
            if nodes.is_online(each.number) and each.number not in nodes.drained
        ]
        lowest = lowest_disk(disks, max([each.m for each in self._machine.cluster.policies.values()]))
        if lowest is None:
            return "", 0
        return f"disk {lowest.number} is low on space", lowest.lacking_bytes * len(disks)

    def hurry(self) -> bool:
        """A writer waits for space. True if the trash has some to give, or has just given it."""
        now_s, held = trio.current_time(), self._totals()
        has_given = now_s < self._gave_way_s + WAIT_S
        if not (held.entries or has_given):
            return False
        self._hurried_s = now_s
        self._worker.wake()
        if self._metadata_shortage():
            return True
        return bool(self._disk_shortage()[0]) and (has_given or held.size_bytes > 0)

    async def look(self) -> None:
        """One round."""
        if trio.current_time() < self._gave_way_s + FREEING_S:
            self.hurry_repacker()
        if not self._totals().entries:
            return
        await self._give_way()
        if trio.current_time() >= self._expire_s and not self._waits_for_hard_mount():
            await self._expire()
        if self._totals().entries > TRASH_ENTRIES_MAX:
            await self._drop_entries(self._totals().entries - TRASH_ENTRIES_MAX)

    async def _expire(self) -> None:
        """Millions of entries take many rounds: the disks may run low meanwhile."""
        until_s = trio.current_time() + LOOK_S
        for share in list(self._machine.keeper.identity.trash.shares):
            while await self._drop(partial(decide_expire, share=share, now_ns=self._machine.now_ns())):
                if trio.current_time() >= until_s:
                    self._worker.wake()
                    return
        self._expire_s = trio.current_time() + EXPIRE_S

    def _waits_for_hard_mount(self) -> bool:
        """One that has not told this master its open files may have a file of the trash open."""
        return any(each.keep_s and not each.resumed for each in self._master.leases.sessions.values())

    async def _give_way(self) -> None:
        before, (reason, wanted_bytes) = self._totals(), self._disk_shortage()
        now_s = trio.current_time()
        freeing_s = URGENT_FREEING_S if now_s < self._hurried_s + LOOK_S else FREEING_S
        while self._freeing and self._freeing[0][0] + freeing_s < now_s:
            self._freeing.popleft()
        wanted_bytes -= sum([size_bytes for _, size_bytes in self._freeing])
        while wanted_bytes > 0 and (
            gone := await self._drop(partial(decide_give_way, size_bytes=wanted_bytes))
        ):
            wanted_bytes -= gone.size_bytes
            self._gave_way_s = trio.current_time()
            self._freeing.append((self._gave_way_s, gone.size_bytes))
        if low := self._metadata_shortage():
            reason, self._gave_way_s = low, trio.current_time()
            await self._drop_entries(before.entries // METADATA_PART + 1)
        if reason and reason != self._told and self._gave_way_s >= now_s:
            held = f"{counted(before.entries, 'name')} with {human_bytes(before.size_bytes)}"
            log.warning("the trash, which had %s, drops its oldest entries early: %s", held, reason)
            self._told = reason
        self._told = reason and self._told

    async def _drop_entries(self, count: int) -> None:
        while count > 0 and (gone := await self._drop(decide_give_way)):
            count -= gone.entries

    async def _drop(self, decide: Callable[[StateView], Decision]) -> ShareTrash | None:
        """Log one decision, and let users have half of the time. Returns what went; None: nothing."""
        began_s, before = trio.current_time(), self._totals()
        if not self._machine.change(decide).events:
            return None
        after = self._totals()
        await trio.sleep(trio.current_time() - began_s)
        await self._machine.log.confirm()
        return ShareTrash(None, before.entries - after.entries, before.size_bytes - after.size_bytes)
