"""`metadata/fast-disks.json` on each data disk of a node whose metadata lies on fast disks.

With it the node finds its metadata after its name or settings have changed, and notices that a fast disk was
emptied, or put back to an earlier time.
"""

import json
import logging
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from wormfs.core.errors import DataLossError, DiskError, NewerProgramError, WrongClusterError
from wormfs.metadata.log import disks as files
from wormfs.metadata.log.recovery import recover
from wormfs.system.durable import fsync_folder, write_file

NAME = "fast-disks.json"
logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Pointer:
    """What the file says."""

    log_id: str
    sequence: int  # this entry was durable
    copies: int  # that the node wants
    folders: tuple[str, ...]  # fast ones that may hold a copy


def read(disk: Path) -> Pointer | None:
    """None if the disk has none that can be read. A running node writes it anew."""
    try:
        found = json.loads((disk / "metadata" / NAME).read_bytes())
        if found.pop("checksum") == files.json_checksum(found):
            return Pointer(found["log_id"], found["sequence"], found["copies"], tuple(found["folders"]))
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        logger.debug("%s names no fast disks: %s", disk, error)
    return None


def read_all(disks: Iterable[Path]) -> list[Pointer]:
    """Those that these disks have."""
    return [pointer for disk in disks if (pointer := read(disk)) is not None]


def write(disk: Path, pointer: Pointer | None) -> None:
    """Replace the file durably, or remove it. Raises OSError."""
    path = disk / "metadata" / NAME
    if pointer is None:
        path.unlink(missing_ok=True)
    elif read(disk) != pointer:
        if not path.parent.exists():
            path.parent.mkdir(mode=0o700, exist_ok=True)
            fsync_folder(disk)
        content = asdict(pointer)
        write_file(path, json.dumps({**content, "checksum": files.json_checksum(content)}, indent=1).encode())


def promised(disks: Iterable[Path], log_id: str) -> int:
    """The last entry of this log that is known to have been durable; 0: none."""
    return max((each.sequence for each in read_all(disks) if each.log_id == log_id), default=0)


def forget_sequences(disks: Iterable[Path]) -> None:
    """Let the node go on with the newest metadata that it has now."""
    for disk in disks:
        if (pointer := read(disk)) is not None:
            with suppress(OSError):
                write(disk, replace(pointer, sequence=0))


def refuse_outdated(fast: Sequence[Path], disks: Sequence[Path], remedy: str) -> None:
    """Raise DiskError if the copies that are here end before a durable entry.

    Call it before the log is opened: that would give the old copies a newer generation. Raises as `recover`.
    """
    folders = [*fast, *disks]
    here, copy_list = files.current_copies(folders) if read_all(disks) else ({}, None)
    if copy_list is None or (len(here) == len(copy_list.copies) and {*here.values()} & {*disks}):
        return  # spares most starts a second reading of the log
    durable = promised(disks, copy_list.log_id)
    recovered = recover(folders) if durable else None
    if recovered is not None and recovered.last_sequence < durable:
        raise DiskError(
            f"the metadata in {', '.join(map(str, here.values()))} is out of date: it ends at entry "
            f"{recovered.last_sequence}, and there were {durable}; bring the other metadata disks back, or, "
            f"if they are lost for good, {remedy}"
        )


def replica_folders(fast: Sequence[Path], disks: Sequence[Path]) -> list[Path]:
    """The folders on which to open a replica.

    While its fast disk was away, a node may have begun another replica. Both have only committed entries, so
    the one with the later segments and checkpoints is used.
    """
    try:
        files.current_copies([*fast, *disks] if fast else [])
    except NewerProgramError:
        raise
    except (WrongClusterError, DataLossError):
        if not {folder for each in read_all(disks) for folder in each.folders}.issuperset(map(str, fast)):
            raise
        return max([*([each] for each in fast), list(disks)], key=_reach)
    return [*fast, *disks]


def _reach(folders: Sequence[Path]) -> int:
    with suppress(OSError):
        found = [number for each in folders for number in (*files.segments(each), *files.checkpoints(each))]
        return max(found, default=0)
    return 0
