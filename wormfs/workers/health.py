"""How near the stripes are to loss, counted in the background.

The state's counts say how the stripes are spread over disks and servers. Where that does not suffice, the
stripes on offline disks are read, one page at a time. This happens when a disk comes or goes. Stripes change,
too, so it is repeated: every `AGAIN_S` while a disk is missing, else every `CALM_S`.
While the stripes cannot be read, the counts stay as they were.
"""

import logging
from collections import defaultdict
from collections.abc import Mapping
from contextlib import nullcontext, suppress

import trio

from wormfs.core.errors import WormError
from wormfs.core.placement.danger import Danger, danger_from_counts, danger_while_online, total
from wormfs.core.placement.loss import is_lost
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1 import cluster_pb2
from wormfs.system.worker import Worker
from wormfs.workers.walk import LayoutWalk, count_stripes

log = logging.getLogger(__name__)

AGAIN_S = 5.0
CALM_S = 60.0
PAUSE_S = 0.5
"""Pause after a failed count, however many disks come and go."""


class Health:
    """The newest counts: of each policy by its number in `by_policy`, and of all stripes in `danger`."""

    def __init__(self, machine: Machine, nodes: Nodes) -> None:
        self._machine = machine
        self._nodes = nodes
        self._worker = Worker("health", "counts the stripes that are in danger", log, level=logging.WARNING)
        self._took_s, self._pause_s = 0.0, AGAIN_S
        self._counted = trio.Event()
        self._urgent_count = trio.CancelScope()  # of the last count that began while a disk was offline
        self.by_policy: Mapping[int, Danger] = {}
        nodes.listen(self.note_change)

    def note_change(self) -> None:
        """Count anew: a disk came or went, or stripes moved."""
        self._worker.wake()
        if not self._nodes.offline():
            self._urgent_count.cancel()  # as after each start, when the nodes come one by one
        if self._counted.is_set():
            self._counted = trio.Event()

    async def counted(self, patience_s: float) -> Danger:
        """The counts as of the last change, or older ones when counting takes longer than that.

        They are current if no stripe has to be read for them, as while all disks are online.
        """
        with trio.move_on_after(patience_s):
            await self._counted.wait()
        with suppress(WormError):
            if (found := danger_at_once(self._machine, self._online(self._offline()))) is not None:
                self.by_policy = found
        return self.danger

    @property
    def danger(self) -> Danger:
        """The counts of all stripes."""
        return total(self.by_policy.values())

    @property
    def is_counted(self) -> bool:
        """Whether `danger` includes the last change of disks."""
        return self._counted.is_set()

    async def run(self) -> None:
        """Count whenever something changed, until cancelled."""
        await self._worker.run(
            self._round,
            lambda: self._pause_s,
            PAUSE_S,
            at_once=True,
            rest_s=lambda: min(20 * self._took_s, AGAIN_S),  # disks that flap must not keep us counting
        )

    async def _round(self) -> None:
        offline, started_s = self._offline(), trio.current_time()
        self._urgent_count, self._pause_s = trio.CancelScope(), AGAIN_S
        with self._urgent_count if offline else nullcontext():
            self.by_policy = await count_danger(self._machine, self._online(offline), is_urgent=bool(offline))
        took_s = self._took_s = trio.current_time() - started_s
        if not self._worker.is_woken:
            self._counted.set()
        self._pause_s = max(AGAIN_S, 8 * took_s) if offline else max(CALM_S, 80 * took_s)

    def _offline(self) -> frozenset[int]:
        return frozenset(
            disk.number for disk in self._nodes.map().disks if disk.state != cluster_pb2.DISK_STATE_ONLINE
        )

    def _online(self, offline: frozenset[int]) -> dict[int, int]:
        # A stripe may be committed after its disk was forgotten: such a disk is in no map.
        servers = self._machine.cluster.topology().disk_servers
        return {disk: server for disk, server in servers.items() if disk not in offline}


def danger_at_once(machine: Machine, node_of: Mapping[int, int]) -> dict[int, Danger] | None:
    """As `count_danger`. None if that would have to read stripes."""
    counts = machine.content.stripe_counts()
    if counts is None:
        return None
    topology, missing = machine.cluster.topology(), counts.used_bytes().keys() - node_of.keys()
    return danger_from_counts(counts, topology.disk_servers, missing, has_zones=bool(topology.disk_zones))


async def count_danger(
    machine: Machine, node_of: Mapping[int, int], *, is_urgent: bool = True
) -> dict[int, Danger]:
    """Count all stripes, by policy. `node_of`: the server of each online disk. Raises UnavailableError."""
    counts = await count_stripes(machine, is_urgent=is_urgent)
    topology = machine.cluster.topology()
    registered, zones, drives = topology.disk_servers, topology.disk_zones, topology.disk_drives
    missing = counts.used_bytes().keys() - node_of.keys()
    if (found := danger_from_counts(counts, registered, missing, has_zones=bool(zones))) is not None:
        return found
    found = danger_while_online(counts, registered, has_zones=bool(zones))
    servers = {disk: topology.server_of_disk(disk) for disk in counts.used_bytes().keys() | registered.keys()}
    before: defaultdict[int, Danger] = defaultdict(Danger)
    now: defaultdict[int, Danger] = defaultdict(Danger)
    async for page in LayoutWalk(machine, lists=missing, is_urgent=is_urgent):
        for layout, count in page.items():
            if is_lost(layout, registered):
                before[layout.policy].stripes += count
                before[layout.policy].at_the_edge += 0 if layout.m else count
                now[layout.policy].accepted += count
            elif not missing.isdisjoint(layout.disks):
                before[layout.policy].add(layout, servers, count, drive_of=drives)
                now[layout.policy].add(layout, node_of, count, zone_of=zones, drive_of=drives)
    for policy, danger in now.items():
        others = found.get(policy, Danger())
        others.remove(before[policy])
        found[policy] = total([others, danger])
    return found
