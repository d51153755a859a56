"""Checks large metadata files while the node serves. A start would else take as long as reading all of them.

The checks are due once after each boot of the machine, and then once a week: the end of a process damages no
file, but a loss of power may, and so may time. A scrub runs them for files of any size. Pages,
checkpoints and records are also checked whenever they are used.
"""

import os
import sqlite3
import time
from contextlib import closing, suppress
from itertools import pairwise
from pathlib import Path

import trio

from wormfs.core.errors import DataLossError, UnavailableError
from wormfs.metadata.database import connect, corruption, is_checked_at_start
from wormfs.metadata.log import checkpoints, increments
from wormfs.metadata.log.disk_guard import DiskHangError
from wormfs.metadata.log.disks import checkpoint_path, segments
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.state.files import state_path
from wormfs.metadata.warming import open_descriptors
from wormfs.system.descriptors import is_shortage
from wormfs.system.machine import kernel_id

AGAIN_S = 7 * 86400.0


def note_path(disk: Path) -> Path:
    """Has the boot id and the time of the last checks that found nothing. It goes with the state."""
    return state_path(disk).with_name("checked")


def are_due(log: EmbeddedLog, disk: Path) -> bool:
    """Whether there are large files, and it is time to read them. `disk`: of the state. Raises OSError."""
    lengths = (state_path(disk).stat().st_size, log.checkpoint.length_bytes if log.checkpoint else 0)
    if is_checked_at_start(max(lengths)) and not log.increments:
        return False
    with suppress(OSError):
        path = note_path(disk)
        if kernel_id() and path.read_bytes() == kernel_id().encode():
            return abs(time.time() - path.stat().st_mtime) > AGAIN_S
    return True


def note_passed(disk: Path) -> None:
    """Remember that all files are sound. If the note is lost, they are read again."""
    with suppress(OSError):
        note_path(disk).write_bytes(kernel_id().encode())


async def state_problem(path: Path) -> sqlite3.Error | str:
    """What is wrong with a state's file; empty if nothing is. The writer goes on meanwhile."""

    def check() -> sqlite3.Error | str:
        try:
            with closing(connect(path)) as connection:
                _drop_cached_state(path)
                return corruption(connection)
        except sqlite3.Error as error:
            return error

    return await trio.to_thread.run_sync(check, abandon_on_cancel=True)


async def log_problem(log: EmbeddedLog) -> str:
    """What is wrong with a copy of the checkpoint or of a segment; empty if all are sound."""
    disks, checkpoint, last = log.copy_disks(), log.checkpoint, log.last_sequence
    listed = {each.first: each for each in log.increments}
    try:
        firsts = sorted({first for disk in disks for first in log.guard.call(disk, segments, disk)})
        await trio.to_thread.run_sync(_drop_cached, disks, abandon_on_cancel=True)
        for first, following in pairwise([*firsts, last + 1]):
            if first in listed:
                await trio.to_thread.run_sync(increments.verify, listed[first], disks, abandon_on_cancel=True)
            else:
                for disk in disks:
                    await increments.read_segment(log.guard, disk, log.log_id, first, following - 1)
        for path in [checkpoint_path(disk, checkpoint.sequence) for disk in disks] if checkpoint else ():
            await trio.to_thread.run_sync(checkpoints.verify, path, abandon_on_cancel=True)
    except (OSError, DataLossError) as error:
        if isinstance(error, DiskHangError) or is_shortage(error):  # that is no damage
            raise UnavailableError(str(error)) from error
        if log.checkpoint is checkpoint and log.copy_disks() == disks:  # else the file is no longer needed
            return str(error)
    return ""


def _drop_cached_state(path: Path) -> None:
    """As `_drop_cached`."""
    for descriptor in open_descriptors(path):
        with suppress(OSError):
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


def _drop_cached(disks: list[Path]) -> None:
    """The page cache would hide damage until the next boot, which is when these files are needed."""
    for disk in disks:
        for path in (*disk.glob("metadata/log/*.log"), *disk.glob("metadata/snapshots/*.snapshot")):
            with suppress(OSError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
