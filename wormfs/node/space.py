"""A node's own resources: it keeps chunks out of the metadata's space, and reports shortages."""

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from urllib.parse import quote

from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.space import NodeFolders
from wormfs.node.fast_disks.planner import FastDisks
from wormfs.rpc.v1.cluster_pb2 import Shortage
from wormfs.settings.node import NodeConfig
from wormfs.store.disk import Disk
from wormfs.system import descriptors
from wormfs.system.worker import NodeWorker

log = logging.getLogger(__name__)

LOOK_S = 1.0


def places_of(config: NodeConfig, fast: FastDisks) -> NodeFolders:
    """The folders that matter for the metadata's space, apart from the disks."""
    private = config.home or config.security_folder
    spill = private and private / f"spill-{quote(config.name, safe='')}"  # nodes may share a home
    etcd = config.metadata.folder if config.metadata.managed else None
    return NodeFolders(spill, etcd, fast.with_copies(), fast.reserves)


async def reserve_for_metadata(keeper: Callable[[], StateKeeper], disks: Sequence[Disk]) -> None:
    """Tell each disk how much space the metadata need there, and the keeper which disks to avoid."""

    def reserve() -> None:
        spaces = keeper().space.budget.spaces
        keeper().spare_disks.set_disks([disk.path for disk in disks])
        keeper().spare_disks.offline = [disk.path for disk in disks if not disk.online]
        for disk in disks:
            disk.holds_up_metadata = partial(hangs, disk)
            space = spaces.get(disk.status().device)
            disk.metadata_bytes = space.needed_bytes if space is not None else 0
            if disk.is_dead and set(keeper().log.copy_disks()) - {disk.path}:  # else see watch_lone_copy
                keeper().disk_failed(disk.path)
        keeper().avoid([disk.path for disk in disks if disk.is_slow])
        drives = keeper().identity.cluster.topology().disk_drives
        keeper().mover.drives = {disk.path: drives[disk.number] for disk in disks if disk.number in drives}

    def hangs(disk: Disk) -> bool:
        return keeper().log.guard.hangs(disk.path)

    worker = NodeWorker(
        "metadata-reserve", "reserves space for the metadata, on disks that are not slow", log
    )
    await worker.run(reserve, LOOK_S, at_once=True)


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
