"""The steps of a rescue."""

import json
import os
import shutil
import sqlite3
from contextlib import ExitStack
from pathlib import Path

import outcome
import trio

from wormfs.core.errors import DataLossError, DiskError
from wormfs.metadata.inline_checks import inline_damage
from wormfs.metadata.log import checkpoints
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rescue import target
from wormfs.rescue.catalog import load_state
from wormfs.rescue.content import RescuedContent
from wormfs.rescue.disks import Disks
from wormfs.rescue.report import RescueReport
from wormfs.rescue.strays import Strays
from wormfs.rescue.tree import RescueWalk
from wormfs.security.cluster_keys import ClusterKeys
from wormfs.system.durable import sync_file_system


def rescue(
    disks: Disks, folder: Path, keys: ClusterKeys, report: RescueReport, *, files: bool = True
) -> None:
    """Write a backup of the metadata and, with `files`, all files into the new or empty `folder`; durably.

    Raises BusyError if a node runs, InvalidError for an unfit folder, DiskError when the folder fails, and
    DataLossError if only the metadata is wanted and there is no catalog.
    """
    folder = folder.resolve()
    work = folder / os.fsdecode(target.WORK)
    report.cluster_id, report.disks = disks.cluster_id, [str(disk.path) for disk in disks.own]
    for disk in disks.foreign:
        report.note(f"{disk.path} is left out: it is a disk of cluster {disk.cluster_id!r}")
    with ExitStack() as stack:
        stack.enter_context(disks.locked())
        target.prepare(folder, [disk.path for disk in (*disks.own, *disks.foreign)])
        stack.callback(shutil.rmtree, work, ignore_errors=True)
        top = target.open_directory(os.fsencode(folder))
        stack.callback(os.close, top)
        try:
            state = load_state(disks, work / "state.db", report)
            if state is not None:
                stack.callback(state.close)
                if (damage := next(inline_damage(state.connection), None)) is None:
                    _write_backup(work / "state.db", folder / target.RESCUED_BACKUP)
                elif files:
                    report.note(f"no backup of the metadata is written: in the catalog, {damage}")
                else:
                    raise DataLossError(f"in the catalog, {damage}: rescue the files instead")
                _note_absent_disks(state, disks, report)
                if files:
                    trio.run(_write_tree, state, disks, keys, top, report)
            elif not files:
                raise DataLossError("these disks have no complete catalog: are disks missing?")
            if files:
                Strays(disks, state, top, report).write()
        except (OSError, sqlite3.Error) as error:
            cause = getattr(error, "strerror", None) or error
            raise DiskError(f"{folder}: {cause}; the rescue is not complete: repeat it elsewhere") from error
    (folder / target.REPORT).write_text(json.dumps(report.plain(), indent=1) + "\n", encoding="ascii")
    sync_file_system(folder)


def _write_backup(database: Path, backup: Path) -> None:
    checkpoints.take(database, [database.parent])
    (made,) = database.parent.glob("*.snapshot")
    made.chmod(0o600)
    made.rename(backup)


def _note_absent_disks(state: SqliteState, disks: Disks, report: RescueReport) -> None:
    numbers = {disk.number for disk in disks.own}
    if 0 not in numbers:
        for number, path in state.connection.execute("SELECT number, path FROM disks ORDER BY number"):
            if number not in numbers:
                report.note(f"disk {number} ({path!r}) is not among the disks given")


async def _write_tree(
    state: SqliteState, disks: Disks, keys: ClusterKeys, top: int, report: RescueReport
) -> None:
    async with trio.open_nursery() as nursery:
        result = await outcome.acapture(
            RescueWalk(state, RescuedContent(state, disks, keys, nursery), top, report).write
        )
    result.unwrap()  # outside the nursery, which would wrap an error in a group
