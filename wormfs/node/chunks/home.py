"""A node's record of its disks and their cluster, kept outside of the disks.

Without the record, a node whose disks are not mounted would not know its cluster, and would form a new one.
Each folder in `disks` has a small file, written when the disk in this folder has got its number.
"""

import hashlib
import json
import logging
import os
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path

from wormfs.core.errors import DiskError
from wormfs.metadata.log.disks import read_copy_list
from wormfs.store.disk import Disk, read_identity
from wormfs.store.mounting import is_mount_point
from wormfs.system import spares
from wormfs.system.durable import write_file

RECORDS_NAME = "disks"
"""The folder in `home` with the records."""
log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class KnownDisk:
    """The last disk that was served at a path. `mounted`: it had a file system of its own.

    `log_id` and `generation` are those of its copy of the metadata log (metadata/log/disks.py), if any.
    """

    path: str
    uuid: str
    cluster_id: str
    mounted: bool
    log_id: str = ""
    generation: int = 0


class Home:
    """The records: files in `folder`, the `home` of the node's configuration. None: nothing is recorded."""

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder
        self._noted: dict[Path, KnownDisk] = {}

    def known(self, paths: Iterable[Path]) -> dict[Path, KnownDisk]:
        """The recorded disks of these paths."""
        found = {}
        for path in paths:
            file = self._file(path)
            if file is None:
                continue
            try:
                found[path] = KnownDisk(**json.loads(file.read_text(encoding="utf-8")))
            except FileNotFoundError:
                continue
            except (OSError, ValueError, TypeError) as error:
                log.warning("%s cannot be read, and is not counted on: %s", file, error)
        return found

    def note(self, disk: Disk) -> None:
        """Record a disk that is online and has a number. Writes only changes."""
        file = self._file(disk.path)
        if file is None:
            return
        copy = read_copy_list(disk.path)
        made = KnownDisk(
            str(disk.path),
            disk.uuid,
            disk.cluster_id,
            is_mount_point(disk.path),
            copy.log_id if copy is not None else "",
            copy.generation if copy is not None else 0,
        )
        if self._noted.get(disk.path) == made or not _is_in_place(disk):
            return
        self._noted[disk.path] = made
        try:
            if self.known([disk.path]).get(disk.path) != made:
                file.parent.mkdir(parents=True, exist_ok=True)
                write_file(file, json.dumps(asdict(made), indent=1).encode())
        except OSError as error:
            log.warning(
                "%s cannot be written (%s): without its disks this node will not know its cluster",
                file,
                error.strerror,
            )

    def forget(self, path: Path) -> None:
        """Delete the record of `path`."""
        self._noted.pop(path, None)
        file = self._file(path)
        if file is not None:
            spares.remove(file)

    def _file(self, path: Path) -> Path | None:
        if self._folder is None:
            return None
        digest = hashlib.sha256(os.fsencode(path.absolute())).hexdigest()[:16]
        return self._folder / RECORDS_NAME / f"{digest}.json"


def _is_in_place(disk: Disk) -> bool:
    """Whether the disk is still at its path. After an unmount it counts as online for some seconds."""
    try:
        identity = read_identity(disk.path)
    except DiskError, OSError:
        return False
    return identity is not None and identity["uuid"] == disk.uuid
