"""A disk that comes from another server may carry a copy of that server's metadata. All functions block.

Such a copy must never be opened together with the node's own. It is renamed, and not deleted: after a
disaster it may be the newest metadata that is left.
"""

import logging
import shutil
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from wormfs.metadata.log import pointers
from wormfs.metadata.log.disks import read_copy_list
from wormfs.node.fast_disks import folders
from wormfs.settings.node import NodeConfig
from wormfs.store.disk import DiskIdentity
from wormfs.system.durable import fsync_folder

log = logging.getLogger(__name__)


def from_other_nodes(
    config: NodeConfig,
    found: Mapping[Path, DiskIdentity | None],
    recorded: Collection[str],
    silent: Collection[Path] = (),
) -> list[Path]:
    """Those disks of a starting node whose metadata, if they have any, is not the node's own.

    `recorded`: the uuids in the node's home. Disks are grouped by the number of the node that served them
    last, and one group is the node's own. A reinstalled server has no records, but only one group.
    `silent`: fast folders that hang, and are not read.
    """
    groups: defaultdict[int, list[Path]] = defaultdict(list)
    for path, identity in found.items():
        if identity is not None and identity["node"]:
            groups[identity["node"]].append(path)
    known = {path for path, identity in found.items() if identity and identity["uuid"] in recorded}
    fast = folders.configured(config)

    def evidence(paths: list[Path]) -> tuple[int, bool]:
        named = {Path(folder) for pointer in pointers.read_all(paths) for folder in pointer.folders}
        return len(known.intersection(paths)), not named.isdisjoint(fast)

    def rank(paths: list[Path]) -> tuple[object, ...]:
        return *evidence(paths), bool(_logs(paths)), len(paths), pointers.reach(paths)

    own = max(groups.values(), key=rank, default=[])
    is_certain, fast_logs = any(evidence(own)), _logs([each for each in fast if each not in silent])
    if not is_certain and fast_logs and fast_logs.isdisjoint(_logs(own)) and not config.is_master:
        own = []
    others = [path for paths in groups.values() if paths is not own for path in paths]
    if not config.is_master:
        return others
    # The embedded engine has no other server to get its metadata from, so a guess is not enough.
    own_logs = _logs(own) | fast_logs
    return [path for path in others if is_certain and own_logs and own_logs.isdisjoint(_logs([path]))]


def _logs(paths: Sequence[Path]) -> set[str]:
    return {copy.log_id for copy in map(read_copy_list, paths) if copy is not None}


def set_aside(disk: Path, node: int) -> None:
    """Rename the disk's folder `metadata`, which is that of the node with this number. Raises OSError."""
    folder, target = disk / "metadata", disk / f"metadata-of-node-{node}"
    if read_copy_list(disk) is not None:
        shutil.rmtree(target, ignore_errors=True)  # an older copy, from an earlier move
        folder.rename(target)
        log.warning(
            "%s has come from another node: that node's metadata is in %s now, which you may delete while "
            "the cluster is healthy",
            disk,
            target,
        )
    elif folder.exists():  # pointers to that node's fast disks, and leftovers of a dropped copy
        shutil.rmtree(folder)
    else:
        return
    fsync_folder(disk)
