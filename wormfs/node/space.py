"""A node's own resources: it keeps chunks out of the metadata's space, and reports shortages."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NoReturn
from urllib.parse import quote

import trio

from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.space import NodeFolders
from wormfs.rpc.v1.cluster_pb2 import Shortage
from wormfs.settings.node import NodeConfig
from wormfs.store.disk import Disk
from wormfs.system import descriptors

LOOK_S = 0.5


def places_of(config: NodeConfig) -> NodeFolders:
    """The folders that matter for the metadata's space, apart from the disks."""
    private = config.home or config.security_folder
    spill = private and private / f"spill-{quote(config.name, safe='')}"  # nodes may share a home
    return NodeFolders(spill, config.metadata.folder if config.metadata.managed else None)


async def reserve_for_metadata(keeper: Callable[[], StateKeeper], disks: Sequence[Disk]) -> NoReturn:
    """Tell each disk how much of its file system the metadata need, until cancelled."""
    while True:
        spaces = keeper().space.budget.spaces
        for disk in disks:
            space = spaces.get(disk.status().device)
            disk.metadata_bytes = space.needed_bytes if space is not None else 0
        await trio.sleep(LOOK_S)


def shortages(disks: Iterable[Disk]) -> Iterator[Shortage]:
    """The resources other than bytes that are running out on this node."""
    for disk in disks:
        if disk.online and disk.is_low_on_inodes:
            yield Shortage(
                subject=f"inodes of disk {disk.number}",
                text=f"disk {disk.number} has only {disk.free_inodes:,} of {disk.total_inodes:,} inodes free",
                remedy="delete files, or add disks; XFS has inodes as long as it has space",
            )
    used, limit = descriptors.in_use(), descriptors.limit()
    if 4 * used >= 3 * limit:
        yield Shortage(
            subject="file descriptors",
            text=f"wormfs-node uses {used:,} of its {limit:,} file descriptors",
            remedy="raise its limit (LimitNOFILE), or it will refuse new connections",
        )
