"""`metadata/fast-disks.json` on each data disk of a node whose metadata lies on fast disks.

With it the node finds its metadata after its name or settings have changed, and notices that a fast disk was
emptied, or put back to an earlier time.

The pointer lags, and goes when the fast disk is no longer used. So `metadata/generation.json` beside it has
the generation of members.json that last dropped a copy. It is written before another entry becomes durable,
and it stays: the dropped copy may come back while all current ones are away.
"""

import json
import logging
import os
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from itertools import takewhile
from pathlib import Path
from typing import Any, NoReturn

from google.protobuf.message import DecodeError

from wormfs.core.errors import DataLossError, DiskError
from wormfs.metadata.log import disks as files
from wormfs.metadata.log.checkpoints import read_header
from wormfs.metadata.log.disk_guard import DiskGuard
from wormfs.metadata.log.recovery import recover
from wormfs.metadata.log.segment import scan
from wormfs.rpc.v1.event_pb2 import LogEntry
from wormfs.system import spares
from wormfs.system.durable import fsync_folder, write_file

NAME = "fast-disks.json"
GENERATION_NAME = "generation.json"
REPLICA_NAME = "replica-of-etcd"
"""This empty file says that the node's metadata is a replica: no master without etcd may lead it."""
ALONE_NAME = "led-alone.json"
"""Names the last epoch in which this node led the log without etcd. No other node has entries of it."""
logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Pointer:
    """What the file says."""

    log_id: str
    sequence: int  # this entry was durable
    copies: int  # that the node wants
    folders: tuple[str, ...]  # fast ones that may hold a copy


def is_own(name: str) -> bool:
    """Whether this module writes a file of this name, be it a temporary one."""
    return any(each in name for each in (NAME, GENERATION_NAME, REPLICA_NAME, ALONE_NAME))


def mark_replica(disk: Path) -> None:
    """Write REPLICA_NAME, if the disk has metadata or a pointer. Raises OSError."""
    if (disk / "metadata").is_dir() and not is_replica([disk]):
        write_file(disk / "metadata" / REPLICA_NAME, b"")


def unmark_replica(disks: Iterable[Path]) -> None:
    """After a restore. Raises OSError."""
    for disk in disks:
        (disk / "metadata" / REPLICA_NAME).unlink(missing_ok=True)


def is_replica(disks: Iterable[Path]) -> bool:
    """Whether one of these data disks has REPLICA_NAME."""
    return any(os.path.exists(disk / "metadata" / REPLICA_NAME) for disk in disks)


def mark_led_alone(disks: Iterable[Path], log_id: str, epoch: int) -> None:
    """Write ALONE_NAME to those of these data disks that have metadata or a pointer."""
    for disk in disks:
        with suppress(OSError):  # without it, a migration only skips numbers
            _store(disk / "metadata" / ALONE_NAME, {"log_id": log_id, "epoch": epoch})


def was_led_alone(disks: Iterable[Path], log_id: str, epoch: int) -> bool:
    """Whether this node led that epoch without etcd. False also if an older release did."""
    return any(_load(disk / "metadata" / ALONE_NAME) == {"log_id": log_id, "epoch": epoch} for disk in disks)


def _load(path: Path) -> dict[str, Any]:
    """Empty if the file is missing or damaged."""
    try:
        found: dict[str, Any] = json.loads(path.read_bytes())
        if found.pop("checksum") == files.json_checksum(found):
            return found
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        logger.debug("%s is not used: %s", path, error)
    return {}


def _store(path: Path, content: dict[str, Any]) -> None:
    write_file(path, json.dumps({**content, "checksum": files.json_checksum(content)}, indent=1).encode())


def read(disk: Path) -> Pointer | None:
    """None if the disk has none that can be read. A running node writes it anew."""
    found = _load(disk / "metadata" / NAME)
    with suppress(KeyError, TypeError):
        return Pointer(found["log_id"], found["sequence"], found["copies"], tuple(found["folders"]))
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
        _store(path, asdict(pointer))


def note_generation(disk: Path, log_id: str, generation: int) -> None:
    """Record that older lists of copies are out of date, if the disk has a pointer. Raises OSError."""
    path, content = disk / "metadata" / GENERATION_NAME, {"log_id": log_id, "generation": generation}
    if (disk / "metadata" / NAME).exists() and _load(path) != content:
        _store(path, content)


def promised(disks: Iterable[Path], log_id: str) -> int:
    """The last entry of this log that is known to have been durable; 0: none."""
    return max((each.sequence for each in read_all(disks) if each.log_id == log_id), default=0)


def forget_sequences(disks: Iterable[Path]) -> None:
    """Let the node go on with the newest metadata that it has now."""
    for disk in disks:
        with suppress(OSError):
            spares.remove(disk / "metadata" / GENERATION_NAME)
        if (pointer := read(disk)) is not None:
            with suppress(OSError):
                write(disk, replace(pointer, sequence=0))


def refuse_outdated(
    fast: Sequence[Path], disks: Sequence[Path], remedy: str, guard: DiskGuard | None = None
) -> None:
    """Raise DiskError if the copies that are here were dropped, or end before a durable entry.

    Call it before the log is opened: that would give the old copies a newer generation. Raises as `recover`.
    """
    folders = [*fast, *disks]
    noted = [found for disk in disks if (found := _load(disk / "metadata" / GENERATION_NAME))]
    here, copy_list = files.current_copies(folders) if noted or read_all(disks) else ({}, None)
    if copy_list is None:
        return

    def refuse(why: str) -> NoReturn:
        raise DiskError(
            f"the metadata in {', '.join(map(str, here.values()))} is out of date: {why}; "
            f"bring the other metadata disks back, or, if they are lost for good, {remedy}"
        )

    if any(
        each["log_id"] == copy_list.log_id and each["generation"] > copy_list.generation for each in noted
    ):
        refuse("the node has gone on without it")
    if len(here) == len(copy_list.copies) and {*here.values()} & {*disks}:
        return  # spares most starts a second reading of the log
    durable = promised(disks, copy_list.log_id)
    recovered = recover(folders, guard) if durable else None
    if recovered is not None and recovered.last_sequence < durable:
        refuse(f"it ends at entry {recovered.last_sequence}, and there were {durable}")


def replica_folders(fast: Sequence[Path], disks: Sequence[Path]) -> list[Path]:
    """The folders on which to open a replica. Raises as `current_copies` for another node's fast folder.

    While the disks with its replica were away, a node may have begun another one, or gone on with an old
    copy. All have only committed entries, so the newest is used, without the copies that contradict it. That
    does not hold for a log that the node has led without etcd: it may have given up a longer copy.
    """
    folders = [*fast, *disks]
    if not {folder for each in read_all(disks) for folder in each.folders}.issuperset(map(str, fast)):
        files.current_copies(folders)
    lists = {folder: found for folder in folders if (found := files.read_copy_list(folder))}
    if len({(each.log_id, each.generation, *sorted(each.copies)) for each in lists.values()}) < 2:
        return folders
    ends = {folder: last_entry(folder) for folder in lists}
    current = max(lists, key=lambda folder: lists[folder].generation)
    if was_led_alone(disks, lists[current].log_id, ends[current][0]) and not is_replica(disks):
        return folders
    newest = lists[max(lists, key=lambda folder: (ends[folder], lists[folder].generation))]

    def contradicts(other: files.CopyList) -> bool:
        has_dropped_it = other.generation >= newest.generation and newest.copy not in other.copies
        return other.log_id != newest.log_id or has_dropped_it

    return [folder for folder in folders if folder not in lists or not contradicts(lists[folder])]


def last_entry(folder: Path) -> tuple[int, int]:
    """Epoch and sequence of the last entry of the copy in a folder; zeros if it cannot be read.

    Of two copies, the one with the greater pair is newer. The length alone would not tell: a restore shortens
    the log, and raises the epoch.
    """
    ends = [(0, 0)]
    with suppress(OSError, DataLossError):
        for sequence in files.checkpoints(folder)[-1:]:
            ends.append((read_header(files.checkpoint_path(folder, sequence)).epoch, sequence))
    with suppress(OSError):
        for first in reversed(files.segments(folder)):  # each start begins one, which may be empty
            data = files.segment_path(folder, first).read_bytes()
            for record in deque(takewhile(lambda each: each.payload, scan(data)), maxlen=1):
                return max(*ends, (_epoch_in(record.payload or b""), record.sequence))
    return max(ends)


def _epoch_in(entry: bytes) -> int:
    with suppress(DecodeError):
        return LogEntry.FromString(entry).epoch
    return 0


def reach(folders: Sequence[Path]) -> int:
    """About how far the log in these folders goes: the start of its last segment, or its checkpoint."""
    with suppress(OSError):
        found = [number for each in folders for number in (*files.segments(each), *files.checkpoints(each))]
        return max(found, default=0)
    return 0
