"""Checks large metadata files after the start, which would else take as long as reading all of them.

Until then, damage in these files is like damage that happens while the node runs: an error of SQLite has the
state rebuilt, and a checkpoint is checked whenever it is used.
"""

import sqlite3
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import trio

from wormfs.core.errors import DataLossError
from wormfs.metadata.database import connect, corruption, is_checked_at_start
from wormfs.metadata.log.checkpoints import CheckpointInfo, verify
from wormfs.metadata.log.disks import checkpoint_path


def _is_small(path: Path) -> bool:
    return is_checked_at_start(path.stat().st_size)


async def state_problem(path: Path) -> str:
    """What is wrong with a large state's file; empty if nothing is. The writer goes on meanwhile."""
    if _is_small(path):
        return ""

    def check() -> str:
        try:
            with closing(connect(path)) as connection:
                return corruption(connection)
        except sqlite3.Error as error:
            return str(error)

    return await trio.to_thread.run_sync(check, abandon_on_cancel=True)


async def checkpoint_problem(checkpoint: CheckpointInfo | None, disks: Sequence[Path]) -> str:
    """What is wrong with a copy of a large checkpoint; empty if all are sound."""
    if checkpoint is None or is_checked_at_start(checkpoint.length_bytes):
        return ""
    for disk in disks:
        try:
            path = checkpoint_path(disk, checkpoint.sequence)
            await trio.to_thread.run_sync(verify, path, abandon_on_cancel=True)
        except (OSError, DataLossError) as error:
            return str(error)
    return ""
