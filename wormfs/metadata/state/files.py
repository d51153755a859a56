"""The live SQLite file: where it is, whether it can be used, and how to rebuild it.

It lies in metadata/state/state.db of one metadata disk, and is a cache: a file that is lost, corrupt, of
another history or ahead of the log is deleted, and rebuilt from the newest checkpoint and the log behind it.
But if these are damaged, the file may be the only copy of the metadata. So they are read before it is
deleted.
"""

import logging
import os
import shutil
import sqlite3
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from itertools import chain, filterfalse, islice
from pathlib import Path
from typing import NamedTuple

from wormfs.core.errors import DataLossError, UnavailableError
from wormfs.metadata.database import connect, copy_compact, corruption, is_checked_at_start, is_damage
from wormfs.metadata.inline_checks import InlineDamageError
from wormfs.metadata.log import disks as files
from wormfs.metadata.log.checkpoints import extract, verify
from wormfs.metadata.log.disk_guard import DiskHangError, touch
from wormfs.metadata.log.disks import staged_path as staged_path  # noqa: PLC0414
from wormfs.metadata.log.disks import state_path as state_path  # noqa: PLC0414
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.log.port import EventLog, LogRecord
from wormfs.metadata.page_checksums import found_damage, prepare, sums_path
from wormfs.metadata.state.entries import apply_entry, read_entry
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import event_pb2
from wormfs.system import damage

REPLAY_BATCH = 10_000
REPLAY_BATCH_BYTES = 4 << 20
STAGING_PASSES = 3
"""Each pass applies what came during the one before, so little is left for the event loop."""
STAGED_LAG_MAX = 500
"""So many entries that a copy lacks are left to the event loop."""
logger = logging.getLogger(__name__)


class OldStates(NamedTuple):
    """The state files that a rebuild replaces."""

    disks: Sequence[Path] = ()  # where there may be one
    may_serve: bool = False  # whether to go on with one if checkpoint or log are damaged
    on_damage: Callable[[str], object] = str  # is then called with that damage


NO_OLD_STATES = OldStates()


def discard(disks: Iterable[Path]) -> None:
    """Remove the states on these disks."""
    for disk in disks:
        for path in (state_path(disk), staged_path(disk)):
            shutil.rmtree(path.parent, ignore_errors=True)


def stored_bytes(disk: Path) -> int:
    """The space that deleting the state on this disk would free."""
    with suppress(OSError):
        return sum(path.stat().st_size for path in state_path(disk).parent.iterdir())
    return 0


def apply_record(state: SqliteState, record: LogRecord) -> None:
    """Apply a log record. DataLossError when it cannot follow the state, or a newer program wrote it."""
    apply_entry(state, read_entry(record.payload))


def apply_all(state: SqliteState, log: EventLog) -> None:
    """Apply the log's entries behind the state, without committing them."""
    for record in log.read(state.head.applied):
        apply_record(state, record)


def replay(state: SqliteState, log: EmbeddedLog, count: int | None = None) -> None:
    """Apply the log's entries behind the state, or `count` of them, and commit."""
    batch_bytes = 0
    for record in islice(log.read(state.head.applied), count):
        apply_record(state, record)
        batch_bytes += len(record.payload)
        if record.sequence % REPLAY_BATCH == 0 or batch_bytes > REPLAY_BATCH_BYTES:
            state.commit()
            state.restart_write_ahead_log()  # or the replay needs the space of the state twice
            batch_bytes = 0
    state.commit()
    read_once(state)


def read_once(state: SqliteState) -> None:
    """The first read after a commit writes to a mapped file. Do it in the thread that may wait for that."""
    state.connection.execute("PRAGMA schema_version").fetchall()


def open_state(
    log: EmbeddedLog, disks: Sequence[Path], spill: Iterable[Path] = (), old: OldStates = NO_OLD_STATES
) -> tuple[SqliteState, Path]:
    """The state at the log's end, on a metadata disk: the file found there, or a rebuilt one.

    `spill`: folders for it if no metadata disk takes it. State files on other disks are removed. Raises
    as `rebuild`.
    """
    log.guard.each(disks, [partial(shutil.rmtree, staged_path(d).parent, ignore_errors=True) for d in disks])
    opened: tuple[SqliteState, Path] | None = None
    for disk in log.copy_disks():
        with suppress(DiskHangError):
            if not opened and (state := _guarded(log, disk, partial(_reopen, log, disk))):
                opened = (state, disk)
    if opened is None:
        opened = rebuild(log, chain(log.copy_disks(), spill), old=old)
    others = [disk for disk in disks if disk != opened[1]]
    log.guard.each(others, [partial(discard, [disk]) for disk in others])
    return opened


def _guarded[Opened: SqliteState | None](
    log: EmbeddedLog, disk: Path, open_one: Callable[[], Opened]
) -> Opened:
    """Open a state on a disk that may hang. Then the disk loses its copy, and DiskHangError is raised."""
    made: list[Opened] = []

    def in_helper() -> None:
        touch(disk)  # SQLite would wait for a frozen disk under a lock that all its connections need
        made.append(open_one())

    try:
        log.guard.call(disk, in_helper)
    except DiskHangError:
        log.guard.later(disk, lambda: [state.close() for state in made if state is not None])
        log.drop([disk], "it does not answer")
        raise
    return made[0]


def _reopen(log: EmbeddedLog, disk: Path) -> SqliteState | None:
    """The existing database, brought up to the log's end; None when it cannot be used."""
    path = state_path(disk)
    if not path.exists():
        return None
    if _has_stale_sums(disk):
        logger.info("metadata state %s is rebuilt: an earlier release has used it", path)
        return None
    try:
        return _open_existing(log, path)
    except (sqlite3.Error, OSError, DataLossError, ValueError, KeyError) as error:
        note_damage(disk, error)
        logger.warning("metadata state %s is rebuilt: %s", path, error)
    return None


def _has_stale_sums(disk: Path) -> bool:
    mark = files.checksums_mark(disk)  # the spill folder has no place for one
    return sums_path(state_path(disk)).exists() and mark.parent.exists() and not mark.exists()


def _open_existing(log: EmbeddedLog, path: Path) -> SqliteState:
    """Raises DataLossError if the state cannot follow the log, sqlite3.Error, OSError."""
    with ExitStack() as failed:
        # A rebuild would need even more space than the checksums.
        state = failed.enter_context(closing(SqliteState.at(path, needs_sums=False)))
        problem = corruption(state.connection) if is_checked_at_start(path.stat().st_size) else ""
        if problem := problem or _problem(log, state):
            raise DataLossError(problem)
        replay(state, log)
        failed.pop_all()
    return state


def note_damage(disk: Path, reason: Exception | str) -> bool:
    """Whether the state on this disk fails because it is damaged. If so, that is reported."""
    problem = found_damage(state_path(disk)) or (str(reason) if is_damage(reason) else "")
    if problem:
        damage.note(state_path(disk), problem)
    return bool(problem)


def _problem(log: EmbeddedLog, state: SqliteState) -> str:
    if state.head.log_id != log.log_id:
        return "it belongs to another log"
    if state.head.applied > log.last_sequence:
        return f"it is ahead of the log: {state.head.applied} of {log.last_sequence}"
    if state.head.applied and epoch_at(log, state.head.applied) != state.head.applied_epoch:
        return f"its entry {state.head.applied} is not the log's"
    return ""


def epoch_at(log: EmbeddedLog, sequence: int) -> int:
    """The epoch of a logged entry; 0 when it is no longer in the log."""
    if log.checkpoint is not None and log.checkpoint.sequence == sequence:
        return log.checkpoint.epoch
    with suppress(DataLossError, StopIteration):
        record = next(log.read(sequence - 1))
        return event_pb2.LogEntry.FromString(record.payload).epoch
    return 0


def _fresh_folder(disk: Path) -> Path:
    """An empty state folder; answers the database's path in it."""
    path = state_path(disk)
    shutil.rmtree(path.parent, ignore_errors=True)
    path.parent.mkdir()
    return path


def rebuild(
    log: EmbeddedLog, disks: Iterable[Path], source: EventLog | None = None, old: OldStates = NO_OLD_STATES
) -> tuple[SqliteState, Path]:
    """Build the state from checkpoint and log, on the first of these disks that takes it.

    `source`: the log that the state follows, if it may be ahead of the node's own. Entries that only `source`
    has are applied, but not committed. Raises UnavailableError when no disk takes the state, DataLossError.
    """
    found = [disk for disk in old.disks if os.path.exists(state_path(disk))]
    if found and (loss := log_loss(log)):
        kept = _keep_serving(log, found if old.may_serve else [], source, loss)
        old.on_damage(loss.message)
        return kept
    problem = "no disk"
    for disk in disks:
        try:
            state = _guarded(log, disk, partial(_rebuild_on, log, disk, source))
        except InlineDamageError as error:  # another disk would not help
            raise DataLossError(f"the metadata checkpoint is damaged: {error}") from error
        except (OSError, sqlite3.Error) as error:
            logger.debug("disk %s takes no metadata state: %s", disk, error)
            problem = f"{disk}: {error}"
            continue
        return state, disk
    raise UnavailableError(
        f"no disk takes the metadata state ({problem}): free some space, or bring a metadata disk back"
    )


def log_loss(log: EmbeddedLog) -> DataLossError | None:
    """Read all that a rebuild needs. Returns the error that it would meet in checkpoint or log, if any."""
    try:
        if log.checkpoint is not None:
            _read_checkpoint(log, verify)
        for _ in log.read(log.checkpoint.sequence if log.checkpoint else 0):
            pass
    except DataLossError as error:
        return error
    except OSError as error:
        loss = DataLossError(f"the metadata checkpoint cannot be read: {error}")
        loss.__cause__ = error
        return loss
    return None


def _keep_serving(
    log: EmbeddedLog, disks: Sequence[Path], source: EventLog | None, loss: DataLossError
) -> tuple[SqliteState, Path]:
    """Open the state of one of these disks again. Raises `loss` if none is sound, UnavailableError."""
    for disk in filterfalse(_has_stale_sums, disks):
        try:
            return _catch_up(_open_existing(log, state_path(disk)), log, source), disk
        except (DataLossError, ValueError, KeyError) as error:
            logger.warning("metadata state %s cannot be used: %s", state_path(disk), error)
        except (sqlite3.Error, OSError) as error:
            if not note_damage(disk, error):
                raise UnavailableError(
                    f"only {state_path(disk)} has the metadata ({loss.message}), and it fails now ({error}): "
                    "free some space, or check its disk"
                ) from error
    raise loss


def _rebuild_on(log: EmbeddedLog, disk: Path, source: EventLog | None) -> SqliteState:
    path = _fresh_folder(disk)
    try:
        if log.checkpoint is not None:
            extract_checkpoint(log, path)
        return _catch_up(SqliteState.at(path), log, source)
    except BaseException:
        shutil.rmtree(path.parent, ignore_errors=True)  # a part of a state is of no use, and takes space
        raise


def stage(source: Path, disk: Path, log: EmbeddedLog) -> None:
    """Copy the committed state of the disk `source` to `disk`, for `take_staged`. Runs in a thread.

    The copy has no free pages. The log must not be trimmed meanwhile. Raises OSError, sqlite3.Error.
    """
    path = staged_path(disk)
    try:
        path.parent.mkdir(exist_ok=True)
        copy_compact(state_path(source), path)
        with path.open("rb") as file:
            os.fsync(file.fileno())
        prepare(path)  # without checksums it could not stand in for a damaged log
        with closing(connect(path, immutable=True)) as copy:
            (applied,) = copy.execute("SELECT value FROM head WHERE key = 'applied'").fetchone() or (0,)
        if log.last_sequence - applied > STAGED_LAG_MAX:
            with suppress(DataLossError):  # `take_staged` meets the damage, too, and deals with it
                _follow_log(path, log)
    except BaseException:
        shutil.rmtree(path.parent, ignore_errors=True)
        raise


def stage_from_log(log: EmbeddedLog, disk: Path) -> None:
    """As `stage`, from checkpoint and log. They must not be trimmed meanwhile. Also raises DataLossError."""
    path = staged_path(disk)
    shutil.rmtree(path.parent, ignore_errors=True)
    try:
        path.parent.mkdir()
        if log.checkpoint is not None:
            extract_checkpoint(log, path)
        _follow_log(path, log)
    except BaseException:
        shutil.rmtree(path.parent, ignore_errors=True)
        raise


def _follow_log(path: Path, log: EmbeddedLog) -> None:
    with closing(SqliteState.at(path)) as state:
        for _ in range(STAGING_PASSES):
            replay(state, log, log.last_sequence - state.head.applied)


def take_staged(log: EmbeddedLog, disk: Path, source: EventLog) -> SqliteState:
    """Make the staged copy the live state, at the log's end. Raises OSError, sqlite3.Error, DataLossError."""
    files.swap_state(disk)
    return _catch_up(SqliteState.at(state_path(disk)), log, source)


def _catch_up(state: SqliteState, log: EmbeddedLog, source: EventLog | None) -> SqliteState:
    try:
        state.begin()
        state.head.set_log_id(log.log_id)
        replay(state, log)
        if source is not None and source is not log:
            apply_all(state, source)
        for record in log.held():
            apply_record(state, record)
    except BaseException:
        state.close()
        raise
    return state


def extract_checkpoint(log: EmbeddedLog, path: Path) -> None:
    """Write the database in any sound copy of the checkpoint to a file. Raises OSError, DataLossError."""
    _read_checkpoint(log, lambda checkpoint: extract(checkpoint, path))


def _read_checkpoint(log: EmbeddedLog, read: Callable[[Path], object]) -> None:
    error: Exception | None = None
    for source in log.copy_disks():
        if log.checkpoint is not None:
            try:
                read(files.checkpoint_path(source, log.checkpoint.sequence))
            except (OSError, DataLossError) as caught:
                error = caught
                continue
            return
    if isinstance(error, OSError):
        raise error  # it may be the target's: a full disk damages no checkpoint
    raise DataLossError(f"no sound checkpoint is left: {error}")


def move_live(state: SqliteState, disks: Sequence[Path]) -> tuple[SqliteState, Path] | None:
    """Copy a committed state, whose file may be deleted, from its connection; None when no disk takes it."""
    for disk in disks:
        try:
            path = _fresh_folder(disk)
            with closing(sqlite3.connect(path)) as target:
                target.execute("PRAGMA synchronous=OFF")
                state.connection.backup(target)
            moved = SqliteState.at(path)
        except (OSError, sqlite3.Error) as error:
            logger.warning("metadata state not moved to %s: %s", disk, error)
            discard([disk])
            continue
        if moved.head.applied == state.head.applied:
            return moved, disk
        moved.close()
    return None
