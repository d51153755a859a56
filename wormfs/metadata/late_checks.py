"""Checks large metadata files while the node serves. A start would else take as long as reading all of them.

The checks are due once after each boot of the machine, and then once a week: the end of a process damages no
file, but a loss of power may, and so may time. Until then an error of SQLite has the state rebuilt, and
checkpoints and records are checked whenever they are used.
"""

import sqlite3
import time
from contextlib import closing, suppress
from pathlib import Path

import trio

from wormfs.core.errors import DataLossError
from wormfs.metadata.database import connect, corruption, is_checked_at_start
from wormfs.metadata.log import checkpoints, increments
from wormfs.metadata.log.disks import checkpoint_path
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.state.files import state_path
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


async def state_problem(path: Path) -> str:
    """What is wrong with a state's file; empty if nothing is. The writer goes on meanwhile."""

    def check() -> str:
        try:
            with closing(connect(path)) as connection:
                return corruption(connection)
        except sqlite3.Error as error:
            return str(error)

    return await trio.to_thread.run_sync(check, abandon_on_cancel=True)


async def log_problem(log: EmbeddedLog) -> str:
    """What is wrong with a copy of the checkpoint or of an increment; empty if all are sound."""
    disks, checkpoint = log.copy_disks(), log.checkpoint
    try:
        for increment in log.increments:
            await trio.to_thread.run_sync(increments.verify, increment, disks, abandon_on_cancel=True)
        for path in [checkpoint_path(disk, checkpoint.sequence) for disk in disks] if checkpoint else ():
            await trio.to_thread.run_sync(checkpoints.verify, path, abandon_on_cancel=True)
    except (OSError, DataLossError) as error:
        return str(error)
    return ""
