"""Copies a replica's only log from a fast disk that takes no more writes to a data disk.

A copy cannot join a log that cannot begin a segment. Other servers could fill a new replica, but their fast
disks may have filled up at the same time.
"""

import logging
import shutil
import uuid
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from wormfs.metadata.log import disks as files
from wormfs.metadata.log.checkpoints import copy_checkpoint
from wormfs.metadata.log.disk_guard import DiskGuard
from wormfs.metadata.log.spare_disks import free_bytes
from wormfs.system.durable import fsync_folder

_PARTS = {"log": "*.log", "snapshots": "*.snapshot"}
logger = logging.getLogger(__name__)


def evacuate(source: Path, disks: Sequence[Path], guard: DiskGuard) -> None:
    """Make one of these disks hold the current copy, if `source` has the only one and can be read.

    Nothing may be appended meanwhile. Blocks. members.json comes last, so a crash leaves `source` current.
    """
    try:
        copy_list = guard.call(source, files.read_copy_list, source)
        if copy_list is None or len(copy_list.copies) > 1 or not disks:
            return
        for other in filter(None, map(files.read_copy_list, disks)):
            if other.log_id != copy_list.log_id or other.generation >= copy_list.generation:
                return
        *others, last = sorted(disks, key=free_bytes, reverse=True)
        for disk in others:
            with suppress(OSError):  # a thin volume, for example, may show space that it lacks
                return _copy_log(source, disk, copy_list, guard)
        _copy_log(source, last, copy_list, guard)
    except OSError as error:
        logger.warning("the metadata in %s cannot be copied, so other servers supply it: %s", source, error)


def _copy_log(source: Path, disk: Path, copy_list: files.CopyList, guard: DiskGuard) -> None:
    copy = files.LogCopy(uuid.uuid4().hex, disk, copy_list.log_id)
    copy.prepare(wipe=True)
    staged = files.staged_path(disk).parent  # a call that hangs may still write there later
    try:
        guard.call(source, _copy_parts, source / "metadata", staged)
        for name in _PARTS:
            shutil.rmtree(copy.folder / name, ignore_errors=True)
            (staged / name).rename(copy.folder / name)
    finally:
        shutil.rmtree(staged, ignore_errors=True)
    fsync_folder(copy.folder)
    copy.write_copy_list(copy_list.generation + 1, {copy.id: str(disk)})
    logger.warning("the metadata in %s was copied to %s", source, disk)


def _copy_parts(source: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir()
    for name, pattern in _PARTS.items():
        (target / name).mkdir()
        for path in (source / name).glob(pattern):
            copy_checkpoint(path, target / name / path.name)
        fsync_folder(target / name)
