"""What a node finds at the paths of its disks before it opens them, and whether it may start with that.

The functions block, and change nothing.
"""

from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from wormfs.core.errors import DiskError, WrongClusterError
from wormfs.metadata.log import pointers
from wormfs.metadata.log.disks import CopyList, read_copy_list
from wormfs.node.chunks.home import KnownDisk
from wormfs.store.disk import DiskIdentity, read_identity
from wormfs.store.late_mounts import read_home_mounts
from wormfs.store.mounting import is_mount_point, refuse_unmounted

FORGET = "run `wormfs-node --config FILE --forget-missing-disks`"


class InspectedDisk(NamedTuple):
    """A folder that can be used as a disk."""

    identity: DiskIdentity | None  # None: it is a new disk
    copy: CopyList | None
    pointer: pointers.Pointer | None
    home_mounts: list[Path]

    @property
    def uuid(self) -> str:
        """Empty for a new disk."""
        return self.identity["uuid"] if self.identity else ""

    @property
    def cluster_id(self) -> str:
        """Empty for a disk that belongs to no cluster yet."""
        return self.identity["cluster_id"] if self.identity else ""


def inspect(path: Path, known: KnownDisk | None, *, only_mounted: bool) -> InspectedDisk:
    """`known`: the disk that was last served at this path. Raises DiskError, NewerProgramError."""
    try:
        identity = read_identity(path)
        was_mounted = known is not None and known.mounted
        refuse_unmounted(
            path, has_identity=bool(identity), was_mounted=was_mounted, only_mounted=only_mounted
        )
    except OSError as error:
        raise DiskError(f"{path}: cannot be used as a disk: {error.strerror}") from error
    if identity is None and known is not None and not is_mount_point(path):
        raise DiskError(
            f"{path}: a disk of cluster {known.cluster_id} was here, and there is none now: "
            f"bring it back, or, if it is lost or was emptied on purpose, {FORGET}"
        )
    return InspectedDisk(identity, read_copy_list(path), pointers.read(path), read_home_mounts(path))


def one_cluster(found: Mapping[Path, InspectedDisk], recorded: Collection[KnownDisk]) -> str:
    """The cluster that the node belongs to; empty when it may form one. Raises WrongClusterError."""
    clusters = {each.cluster_id: path for path, each in found.items() if each.cluster_id}
    if len(clusters) > 1:
        (one, path), (other, elsewhere) = list(clusters.items())[:2]
        raise WrongClusterError(
            f"{elsewhere} is a disk of cluster {other}, but {path} is one of cluster {one}"
        )
    for cluster_id, path in clusters.items():
        for known in recorded:
            if known.cluster_id != cluster_id:
                raise WrongClusterError(_changed(path, cluster_id, known))
    return next(iter(clusters), "") or next((known.cluster_id for known in recorded), "")


def _changed(path: Path, cluster_id: str, known: KnownDisk) -> str:
    """Why a disk is refused that belongs to another cluster than the recorded one."""
    text = f"{path} is a disk of cluster {cluster_id}, and this node belongs to cluster {known.cluster_id}"
    if not known.mounted and is_mount_point(path):
        text += (
            f", begun in the folder beneath while this disk was not mounted: what was written there since is "
            f"still in that folder. To go on with {cluster_id}, {FORGET}"
        )
    else:
        text += f": mount its own disks, or, if it is to change over, {FORGET}"
    return text


def lacks_newest(here: Iterable[CopyList | None], away: Collection[tuple[str, int]], newest: int) -> bool:
    """Whether only older copies of the metadata log are here than those on the disks that are away.

    `away`: the log ids and generations of those. `newest`: the highest generation in the node's records.
    """
    newest = max([newest, *(generation for _, generation in away)])
    logs = {log_id for log_id, generation in away if log_id and generation == newest}
    return bool(logs) and not any(copy and copy.log_id in logs and copy.generation >= newest for copy in here)
