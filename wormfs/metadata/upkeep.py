"""The background duties for the log and the state: commits, syncs, care rounds, scrubs, derived tables.

Large files are checked while the node serves, or a start would take as long as reading all of them. The
checks are due once after each boot of the machine, and then once a week: the end of a process damages no
file, but a loss of power may, and so may time. A scrub runs them for files of any size. Pages, checkpoints
and records are also checked whenever they are used.
"""

import logging
import os
import sqlite3
import time
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from itertools import pairwise
from pathlib import Path

import trio

from wormfs.core.errors import (
    DataLossError,
    UnavailableError,
    WormError,
)
from wormfs.metadata.database import connect, corruption, is_checked_at_start
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log import checkpoints, increments
from wormfs.metadata.log.disk_guard import DiskHangError
from wormfs.metadata.log.disks import checkpoint_path, segments
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.state import files as state_files
from wormfs.metadata.state import guarded
from wormfs.metadata.state.files import state_path
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.metadata.warming import Warmer, open_descriptors
from wormfs.system import descriptors
from wormfs.system.descriptors import is_shortage
from wormfs.system.machine import kernel_id
from wormfs.system.worker import NodeWorker

COMMIT_INTERVAL_S = 1.0
"""With etcd, a master holds commands back during each commit, until etcd has all pending entries."""
SYNC_INTERVAL_S = 0.5
CARE_INTERVAL_S = 1.0
WARM_INTERVAL_S = 2.0
CHECK_INTERVAL_S = 3600.0
"""How often to ask whether the checks of large files are due."""
CARE_DESCRIPTORS = 16
"""A care round begins only with so many free: without them, sound disks would seem to fail."""
COUNTED_PAGE = 500
"""Names that are added to the totals at once, if they must be counted anew. Requests wait some ms then."""
INDEXED_PAGE = 500
"""The same for stripes that are added to their index."""
COUNTING_S = 2.0
"""How long a care round counts."""
logger = logging.getLogger(__name__)
AGAIN_S = 7 * 86400.0


async def run(keeper: StateKeeper, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
    """Run every duty until cancelled; a duty that fails is logged and tried again."""
    warmer = Warmer()

    async def sync() -> None:
        await keeper.log.wait_durable(keeper.log.last_sequence)

    async def warm() -> None:
        if not keeper.is_lost and not keeper.log.guard.hangs(keeper.disk):
            await warmer.warm(state_files.state_path(keeper.disk))

    async def every(interval_s: float, duty: Callable[[], Awaitable[None]], name: str, purpose: str) -> None:
        worker = NodeWorker(
            name,
            purpose,
            logger,
            level=logging.WARNING,
            errors=(OSError, sqlite3.Error, WormError),
            failing="the metadata cannot be looked after now",
            on_sqlite_error=keeper.distrust,
        )
        await worker.run(duty, interval_s, at_once=True, backoff_max_s=8 * interval_s)

    check = partial(check_large_files, keeper)
    async with trio.open_nursery() as nursery:
        start = nursery.start_soon
        start(every, COMMIT_INTERVAL_S, keeper.commit_when_settled, "state-commit", "commits the state")
        start(every, SYNC_INTERVAL_S, sync, "log-sync", "makes the log durable")
        start(every, CARE_INTERVAL_S, partial(care, keeper), "checkpoints", "stores checkpoints and copies")
        start(every, CHECK_INTERVAL_S, check, "metadata-scrub", "verifies the metadata's files")
        start(every, WARM_INTERVAL_S, warm, "state-cache", "reads the state into memory")
        task_status.started()


async def care(keeper: StateKeeper) -> None:
    """One round: lost files, missing copies, checkpoints, the length of the write-ahead log."""
    _require_descriptors()
    keeper.mover.watch_lone_copy()
    guarded.guard_reads(keeper.log.guard, keeper.disk)
    keeper.log.copies.check()
    if not await keeper.mend():
        return
    joining = keeper.checkpointer.begin_joins()
    if not keeper.log.used_disks():
        return  # the open connection keeps the state until a disk is back
    try:
        keeper.check_state()
    except WormError, OSError, sqlite3.Error:
        keeper.log.drop(joining, "the metadata state is in trouble")  # they join in a later round
        raise
    try:
        if joining:
            await keeper.checkpointer.store(joining)
        await keeper.mover.mind()
        await keeper.move_wal()
        await keeper.checkpointer.store_changes()
    except WormError, OSError, sqlite3.Error:  # the disk may be full
        await keeper.space.mind()
        raise
    await keeper.space.mind()
    if await count_totals(keeper, COUNTING_S) and not keeper.space.shortage:  # the index takes space
        await index_stripes(keeper, COUNTING_S)
        await _derive(
            keeper,
            lambda state: state.totals.are_xattrs_counted,
            lambda state: state.totals.count_page(COUNTED_PAGE),
            COUNTING_S,
        )


async def check_large_files(keeper: StateKeeper) -> None:
    """Read the files that a start does not read, if that is due."""
    if not keeper.is_lost and are_due(keeper.log, keeper.disk):
        await scrub(keeper)


async def scrub(keeper: StateKeeper) -> None:
    """Read the state and all copies of log and checkpoint; report damage, and have it repaired.

    Raises UnavailableError.
    """
    _require_descriptors()
    state, disk = keeper.state, keeper.disk
    if in_log := await log_problem(keeper.log):
        keeper.checkpointer.replace_damaged(in_log)
    problem = await state_problem(state_files.state_path(disk))
    if problem and keeper.is_live(state):
        keeper.scrub_failed(problem)
    elif not in_log and keeper.is_live(state):
        keeper.log.guard.call(disk, note_passed, disk)


async def count_totals(keeper: StateKeeper, limit_s: float) -> bool:
    """Go on counting the totals, if an older program has used the state. True: they are complete."""
    return await _derive(
        keeper,
        lambda state: state.totals.are_counted,
        lambda state: state.totals.count_page(COUNTED_PAGE),
        limit_s,
    )


async def index_stripes(keeper: StateKeeper, limit_s: float) -> bool:
    """Go on building the index of stripes, if it is stale. True: it is complete."""
    return await _derive(
        keeper,
        lambda state: state.stripe_index.is_complete,
        lambda state: state.stripe_index.build_page(INDEXED_PAGE),
        limit_s,
    )


async def _derive(
    keeper: StateKeeper,
    is_done: Callable[[SqliteState], bool],
    do_page: Callable[[SqliteState], None],
    limit_s: float,
) -> bool:
    until_s = trio.current_time() + limit_s
    while not is_done(keeper.state):
        began_s = trio.current_time()
        if began_s > until_s:
            return False
        keeper.derive(do_page)
        await trio.sleep(trio.current_time() - began_s)  # requests get half of the time
    return True


def _require_descriptors() -> None:
    if not descriptors.can_open(CARE_DESCRIPTORS):
        raise UnavailableError("the node is out of file descriptors")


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
