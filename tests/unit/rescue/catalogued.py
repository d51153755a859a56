"""A node with a running catalog, and rescues from its disks."""

import itertools
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import trio

from tests.support.waiting import until
from tests.unit.node.one_node import ROOMY, OneNode, one_node
from wormfs.rescue.disks import Disks
from wormfs.rescue.report import RescueReport
from wormfs.rescue.rescue import rescue
from wormfs.security.cluster_keys import ClusterKeys
from wormfs.workers.catalog import Catalog


@dataclass
class Catalogued:
    """The policy is 2+1, so the catalog has two parity chunks."""

    node: OneNode
    folder: Path
    catalog: Catalog = field(init=False)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    _numbers: itertools.count[int] = field(default_factory=itertools.count)

    def start(self) -> None:
        """Begin a catalog, as a new master does; the one before ends."""
        self.scope.cancel()
        node = self.node
        (node.machine.keeper.disk / "tmp").mkdir(exist_ok=True)
        catalog = self.catalog = Catalog(node.machine, node.nodes, node.links, every_s=0.01)
        scope = self.scope = trio.CancelScope()

        async def run() -> None:
            with scope:
                async with trio.open_nursery() as nursery:
                    catalog.start(nursery)

        node.nursery.start_soon(run)

    async def current(self) -> None:
        """Return when the catalog has every change."""
        await until(lambda: self.catalog.status().sequence >= self.node.machine.sequence, "it is current")

    def chunks(self) -> list[Path]:
        """The catalog's files, by name."""
        return sorted(self.folder.glob("chunks-*/catalog/*"), key=lambda path: path.name)

    async def rescue(self, without: Sequence[int] = ()) -> tuple[Path, RescueReport]:
        """Stop the catalog, and rescue from all disks but those with these numbers."""
        self.scope.cancel()
        for disk in self.node.disks:
            disk.close()
        disks = Disks([disk.path for disk in self.node.disks if disk.number not in without])
        target, report = self.folder / f"out-{next(self._numbers)}", RescueReport()
        await trio.to_thread.run_sync(partial(rescue, disks, target, ClusterKeys(None), report))
        return target, report


@asynccontextmanager
async def catalogued(folder: Path, disks: int = 5) -> AsyncIterator[Catalogued]:
    """Such a node, with its first copy of the state stored."""
    async with one_node(folder, (ROOMY,) * disks) as node:
        made = Catalogued(node, folder)
        made.start()
        await made.current()
        yield made
