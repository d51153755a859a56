"""Restore the metadata of a backup to a node's disks, so that the cluster can go on from there.

A backup is a checkpoint file (log/checkpoints.py). Changes made after the backup are lost, but chunks on
disks and numbers in people's programs are left of them. So the restored state differs from the backup's:
- inode, stripe and session ids go on far higher: no id is given out twice;
- disk numbers skip, too: a newer disk must not pass for one that gets its number later, and is lost;
- the epoch goes on EPOCH_STEP higher, which distinguishes new entries from the lost ones;
- people are logged out, because they may have logged out themselves since;
- sessions are ended, and their allocated stripes are *forgotten*, not made garbage: garbage is deleted, and
  such a stripe may have become part of a file after the backup;
- the state records the backup's last entry, and the highest stripe id of chunks older than the restore.
The restore counts as one more entry, so that no replica of the backup's last entry is taken for this state.
"""

import os
import shutil
import sqlite3
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from wormfs.core.errors import DataLossError, DiskError, ExistsError
from wormfs.core.leases.ordering import EntryOrigin
from wormfs.core.model.records import Counts, Restored
from wormfs.core.model.snapshot_inodes import REAL_END
from wormfs.metadata.log import pointers
from wormfs.metadata.log.checkpoints import HEADER_BYTES, CheckpointInfo, extract, read_header, take
from wormfs.metadata.log.embedded import SEGMENT_BYTES, EmbeddedLog
from wormfs.metadata.state import checks
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.system.durable import fsync_folder

NUMBERS_STEP = 1 << 40
"""More than any cluster gives out between a backup and its loss: 5,000 a second for seven years."""
_INODE_STEP_MIN = 1 << 27
EPOCH_STEP = 1 << 32
STAGE_NAME = ".restoring"
"""The folder on a disk in which the metadata is prepared, before one rename puts it in place."""


class Backup(NamedTuple):
    """What a backup holds."""

    sequence: int
    epoch: int
    cluster_id: str
    cluster_name: str
    file_bytes: int
    checksum: str
    counts: Counts
    disk_uuids: frozenset[str]  # of the disks it knows


def read_backup_header(path: Path) -> CheckpointInfo:
    """The header of a backup file, after a check of the file's length. Raises DataLossError, DiskError."""
    try:
        info = read_header(path)
        file_bytes = path.stat().st_size
    except OSError as error:
        raise DiskError(f"{path}: the backup cannot be read: {error.strerror}") from error
    wanted = HEADER_BYTES + info.length_bytes
    if file_bytes < wanted:
        raise DataLossError(f"{path}: the backup is cut short: {file_bytes} of {wanted} bytes")
    return info


def check_backup(path: Path) -> Backup:
    """Read a backup whole: its checksum, its version, its state's structure. Needs its size in $TMPDIR.

    Raises DataLossError (damaged, cut short, of a newer program, of no cluster), DiskError.
    """
    read_backup_header(path)
    with tempfile.TemporaryDirectory(prefix="wormfs-backup-") as folder:
        state = _open_copy(path, Path(folder) / "state.db")
        try:
            state.begin()
            state.stripe_index.distrust()  # a restore builds it anew, so it is no reason to refuse a backup
            problems = list(checks.check_namespace(state))
            found = _backup_of(path, state)
        except sqlite3.Error as error:
            raise DataLossError(f"{path}: the backup's database is damaged: {error}") from error
        finally:
            state.close()
    if problems:
        raise DataLossError(f"{path}: the metadata in it has {len(problems)} problems, first: {problems[0]}")
    return found


def _backup_of(path: Path, state: SqliteState) -> Backup:
    info = read_backup_header(path)
    return Backup(
        info.sequence,
        info.epoch,
        state.cluster.id,
        state.cluster.name,
        HEADER_BYTES + info.length_bytes,
        info.checksum.hex(),
        state.head.counts(),
        frozenset(disk.uuid for disk in state.cluster.disks()),
    )


def _open_copy(path: Path, database: Path) -> SqliteState:
    """The backup's state, in a file of its own. Raises DataLossError, DiskError."""
    try:
        info = extract(path, database)
        state = SqliteState.at(database)
    except OSError as error:
        raise DiskError(f"{path}: the backup cannot be unpacked: {error}") from error
    except sqlite3.Error as error:
        raise DataLossError(f"{path}: the backup's database is damaged: {error}") from error
    if not state.cluster.id or state.head.applied != info.sequence:
        state.close()
        raise DataLossError(f"{path}: not the metadata of a cluster at event {info.sequence}")
    return state


def begin_again(state: SqliteState) -> None:
    """Prepare a backup's state for new entries, as the module's description says. Does not commit."""
    state.begin()
    state.stripe_index.distrust()
    for session in state.sessions.all():
        for allocation in state.allocations.of_session(session.session_id):
            state.allocations.delete(allocation.stripe_id)
        state.sessions.delete(session.session_id)
    state.accounts.delete_logins([each.number for each in state.accounts.logins() + state.accounts.links()])
    # Memberships (core/auth/oidc.py) end too: a backup must not bring a group back.
    state.accounts.delete_logins([each.password_hash for each in state.accounts.all() if each.is_oidc])
    # No session can replay entries that it kept before the restore: none may follow this tail.
    skip_numbers(state, EntryOrigin(state.cluster.epoch + EPOCH_STEP, state.head.applied + 1))


def skip_numbers(state: SqliteState, tail: EntryOrigin) -> None:
    """Go on above all numbers that lost entries may have used, as one more entry. Does not commit."""
    before = state.head.applied
    stripe_id = state.allocations.next_id + NUMBERS_STEP
    state.allocations.use_id(stripe_id)
    state.inodes.use_number(state.inodes.next_number + inode_step(state.inodes.next_number))
    state.sessions.use_id(state.sessions.next_id + NUMBERS_STEP)
    state.cluster.skip_disk_numbers()
    state.head.set_restored(Restored(before, stripe_id))
    state.cluster.set_epoch(state.cluster.epoch + EPOCH_STEP, 0)
    state.head.set_applied(before + 1, state.cluster.epoch, tail)


def inode_step(next_inode: int) -> int:
    """How many inode numbers a restore skips.

    Snapshots need numbers below REAL_END, which only 16 steps of NUMBERS_STEP would reach. So from the fifth
    restore on, a step is 1/256 of what is left: still 100 million inodes at the 1,500th.
    """
    if not REAL_END // 4 <= next_inode < REAL_END:
        return NUMBERS_STEP
    return max((REAL_END - next_inode) >> 8, _INODE_STEP_MIN)


def refuse_metadata(disks: Sequence[Path]) -> None:
    """Raise ExistsError when one of these disk folders holds anything of a metadata engine."""
    used = [
        str(folder)
        for folder in dict.fromkeys(disk / "metadata" for disk in disks)
        if not all(path.is_dir() or pointers.is_own(path.name) for path in folder.rglob("*"))
    ]
    if used:
        others = f", together with {', '.join(used[1:])}" if used[1:] else ""
        raise ExistsError(
            f"{used[0]} holds metadata already, and a restore would lose it: start the node with it. If it "
            "is of no use, like the empty log that a node begins when it starts without its metadata, move "
            f"that folder away{others}"
        )


def install(
    path: Path, disks: Sequence[Path], *, copies: int, segment_bytes: int = SEGMENT_BYTES
) -> tuple[Backup, list[Path]]:
    """Put the backup's metadata on `copies` of these disk folders; returns the backup, and the folders used.

    Nothing is put in place before all of it is durable: a crash leaves a folder that the next try removes.
    Raises ExistsError (see refuse_metadata), DataLossError, DiskError.
    """
    refuse_metadata(disks)
    read_backup_header(path)
    stages = [disk / STAGE_NAME for disk in disks]
    try:
        for stage in stages:
            shutil.rmtree(stage, ignore_errors=True)
            stage.mkdir(mode=0o700)
        backup, members = _stage(path, stages, copies, segment_bytes)
        for stage in members:
            _put_in_place(stage)
    except OSError as error:
        raise DiskError(f"the metadata cannot be put on the disks: {error}") from error
    finally:
        for stage in stages:
            shutil.rmtree(stage, ignore_errors=True)
    return backup, [stage.parent for stage in members]


def _stage(path: Path, stages: list[Path], copies: int, segment_bytes: int) -> tuple[Backup, list[Path]]:
    # The restored log has an id of its own: disks with the lost metadata are recognised and refused.
    log = EmbeddedLog.open(stages, copies=copies, segment_bytes=segment_bytes)
    log_id, members = log.log_id, log.copy_disks()
    log.close()
    database = members[0] / "restored.db"
    state = _open_copy(path, database)
    try:
        backup = _backup_of(path, state)
        begin_again(state)
        state.head.set_log_id(log_id)
        state.commit()
        sequence = state.head.applied
        taken = take(database, [stage / "metadata" / "snapshots" for stage in members])
    except sqlite3.Error as error:
        raise DataLossError(f"{path}: the backup's database is damaged: {error}") from error
    finally:
        state.close()
    for problem in taken.failed.values():
        raise DiskError(f"the metadata cannot be put on the disks: {problem}")
    log = EmbeddedLog.open(stages, copies=copies, create=False, segment_bytes=segment_bytes)
    found = log.last_sequence
    log.close()
    if found != sequence:
        raise DataLossError(f"{path}: restored up to event {found}, not {sequence}")
    return backup, members


def _put_in_place(stage: Path) -> None:
    """Replace the disk's metadata folder, which has no metadata, by the prepared one."""
    folder = stage.parent / "metadata"
    with suppress(FileNotFoundError):
        shutil.rmtree(folder)
    fsync_folder(stage)
    os.rename(stage / "metadata", folder)
    fsync_folder(stage.parent)
