"""Recovery of the embedded log at the start: find the current copies, mend each from the others.

The newest generation of members.json names the current copies. Each record comes from any copy that holds it
whole; the longest run without a gap wins. The state supplies entries that all copies have lost. A gap that
remains before an entry that was durable stops the start, unless other nodes have the entries. Anything else
behind the end is a torn tail, and is cut off.

If a disk is full, the log goes on in the space that its last segment has allocated ahead. Once freed, that
space might not come back: ext4 first refills its reserve for root, and another program may be waiting for it.

A large checkpoint and the increments (increments.py) are not read if all copies are there: metadata/upkeep.py
looks for damage in them.

A copy whose disk hangs is dropped, as at run time (disk_guard.py). A call that was given up goes on when its
disk answers again, so each guarded call either only reads, or writes only to the disk that it is guarded for.
"""

import logging
import os
import shutil
import sqlite3
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from wormfs.core.errors import DataLossError, DiskError, UnavailableError
from wormfs.core.wording import human_bytes
from wormfs.metadata import page_checksums
from wormfs.metadata.database import connect, is_checked_at_start
from wormfs.metadata.log import disks as files
from wormfs.metadata.log import increments
from wormfs.metadata.log.checkpoints import (
    HEADER_BYTES,
    CheckpointInfo,
    copy_checkpoint,
    read_header,
    take,
    verify,
)
from wormfs.metadata.log.disk_guard import DiskGuard, DiskHangError, touch
from wormfs.metadata.log.disks import CopyList, checkpoint_path, checksums_mark, state_path
from wormfs.metadata.log.increments import Increment
from wormfs.metadata.log.segment import MergedSegment, merge, scan, whole_through
from wormfs.system import damage
from wormfs.system.durable import NO_SPACE, fsync_folder, write_file

_SPARE_BYTES = 1 << 20
_BLOCK_BYTES = 4096
_REPAIR = "the metadata log is damaged, and its repair"
logger = logging.getLogger(__name__)


class RepairNeedsSpaceError(DataLossError):
    """The disks are too full to repair or to open the log. Its files are kept."""

    exit_code = UnavailableError.exit_code


def require_space(disks: Sequence[Path], failures: Iterable[OSError], what: str = _REPAIR) -> None:
    """Raise RepairNeedsSpaceError if a lack of space is among the reasons why `what` has failed."""
    if any(each.errno in NO_SPACE for each in failures):
        wanted = ", ".join(f"{human_bytes(repair_bytes(disk))} on {disk}" for disk in disks)
        raise RepairNeedsSpaceError(f"{what} needs space: free {wanted}")


def repair_bytes(disk: Path) -> int:
    """The space for a second copy of a disk's log and checkpoint, and for a new segment."""
    with suppress(OSError):
        stored = [*disk.glob("metadata/log/*"), *disk.glob("metadata/snapshots/*")]
        return sum(path.stat().st_size for path in stored) + _SPARE_BYTES
    return 0


def has_space_for_repair(disks: Sequence[Path]) -> bool:
    """Whether each of these disks with a log has its `repair_bytes` free; if none has a log, any of them."""
    with suppress(OSError):
        fits = {disk: shutil.disk_usage(disk).free >= repair_bytes(disk) for disk in disks}
        with_log = [disk for disk in disks if files.segments(disk) or files.checkpoints(disk)]
        return all(fits[disk] for disk in with_log) if with_log else any(fits.values())
    return False


def checkpoint_from_state(
    disks: Sequence[Path], log_id: str, log_end: int, guard: DiskGuard | None = None, *, has_peers: bool
) -> bool:
    """Store the state as a checkpoint, if it has entries that the log has lost. True if it was stored.

    The copy reads each page against its checksum, so a damaged state is never stored.
    Raises UnavailableError if the only copy of the log is behind a sound state that cannot be stored now.
    """
    # A disk that joined again has lost the mark, and its old state may be of an abandoned history.
    marked = [disk for disk in disks if checksums_mark(disk).exists()]
    states = [path for path in map(state_path, marked) if page_checksums.sums_path(path).exists()]
    if len(states) != 1 or page_checksums.VFS is None:
        return False
    is_ahead = False
    try:
        head = (guard or DiskGuard()).call(disk := states[0].parents[2], _read_head, disk)
        is_ahead = head.get("log_id") == log_id and int(head.get("applied", 0)) > log_end
        if not is_ahead:
            return False
        taken = take(states[0], [disk / "metadata" / "snapshots" for disk in disks])
        stored = next(disk for disk in disks if disk / "metadata" / "snapshots" not in taken.failed)
        verify(checkpoint_path(stored, taken.info.sequence))
    except (OSError, sqlite3.Error, DataLossError, DiskError) as error:
        if is_ahead and len(disks) == 1 and not has_peers and not page_checksums.found_damage(states[0]):
            raise UnavailableError(
                f"only {states[0]} has the metadata behind entry {log_end} ({error}): free some space and "
                "start again, or move its folder away to give up those entries"
            ) from error
        logger.debug("%s gives no checkpoint: %s", states[0], error)
        return False
    logger.warning(
        "the metadata log ends at %d: entries up to %d are taken from the state", log_end, taken.info.sequence
    )
    return True


def _read_head(disk: Path) -> dict[str, int | str]:
    touch(disk)  # SQLite would wait for a frozen disk under a lock that all its connections need
    page_checksums.prepare(state := state_path(disk))
    query = "SELECT key, value FROM head"
    with suppress(sqlite3.OperationalError), closing(connect(state)) as connection:
        return dict(connection.execute(query).fetchall())
    with closing(connect(state, immutable=True)) as connection:  # a full disk has no space for the WAL index
        return dict(connection.execute(query).fetchall())


def set_aside(disks: Sequence[Path]) -> None:
    """Keep the files of a log that is about to be cut: they may be the last ones. Raises OSError."""
    for disk in disks:
        folder = disk / "metadata" / "damaged"
        folder.mkdir(exist_ok=True)
        for path in disk.glob("metadata/snapshots/*.snapshot"):
            with suppress(FileExistsError):
                os.link(path, folder / path.name)
        for path in disk.glob("metadata/log/*.log"):
            if not (folder / path.name).exists():
                copy_checkpoint(
                    path, folder / path.name
                )  # atomic; no link, as recovery cuts a segment in place


def remove_set_aside(disks: Sequence[Path]) -> None:
    """Call this when the replica is whole again."""
    for disk in disks:
        shutil.rmtree(disk / "metadata" / "damaged", ignore_errors=True)


class OpenSegment(NamedTuple):
    """The last segment, if it keeps the space that it has allocated ahead."""

    first_sequence: int
    data: bytes  # header and records


class RecoveredLog(NamedTuple):
    """The log as found and mended: equal on every disk of `copies`, and durable."""

    copy_list: CopyList
    copies: dict[str, Path]  # the sound copies; the others in the list are lost
    checkpoint: CheckpointInfo | None
    last_sequence: int
    increments: list[Increment]
    open_segment: OpenSegment | None = None  # None: the log goes on in a new one


class _Survey(NamedTuple):
    segments: list[int]  # first sequences of those that are needed
    last: int  # of the run without a gap
    promised: int  # this entry is known to have been durable
    beyond: int  # the highest entry behind a gap; 0: none


def recover(
    disks: list[Path],
    guard: DiskGuard | None = None,
    *,
    has_peers: bool = False,
    standby: Sequence[Path] = (),
) -> RecoveredLog | None:
    """Find and mend the log on these disk folders; None when there is none.

    `has_peers`: cut a log at damage that cannot be mended here: etcd and other replicas have the rest.
    `standby`: give up even the last copy if it hangs while one of these disks answers.
    Raises DataLossError (nothing is deleted then), UnavailableError, WrongClusterError.
    """
    here, copy_list = files.current_copies(disks)
    if copy_list is None:
        return None
    guard = guard or DiskGuard()
    while here:
        guard.set_candidates([*here.values(), *standby])
        with suppress(DiskHangError):
            recovered = _recover(here, copy_list, guard, has_peers=has_peers)
            guard.set_candidates([*recovered.copies.values(), *standby])
            return recovered
        here = {copy: disk for copy, disk in here.items() if not guard.hangs(disk)}
    raise UnavailableError("no disk with the metadata log answers")


def _recover(
    here: dict[str, Path], copy_list: CopyList, guard: DiskGuard, *, has_peers: bool
) -> RecoveredLog:
    """Raises as `recover`, and DiskHangError if a copy cannot be read."""
    disks = list(here.values())
    read = partial(guard.call_on, disks)
    guard.each(disks, [partial(files.recover_swap, disk) for disk in disks])
    # On a full disk the state may have to go. Before that, all that it is rebuilt from must have been read.
    may_skip = all(map(files.has_space_to_start, disks))
    large = read(_large_checkpoint, here) if may_skip else {}
    bases = large or read(_checkpoints, here)
    newest = max(bases.values(), key=lambda info: info.sequence, default=None)
    base = newest.sequence if newest is not None else 0
    log_id = bytes.fromhex(copy_list.log_id)
    listed = [each for each in read(increments.read_lists, disks, copy_list.log_id) if each.last > base]
    unread = {each.first: each for each in listed if may_skip and read(increments.is_present, each, disks)}
    stored = [sequence for disk in disks for sequence in files.checkpoints(disk)]
    promised = max([0, *stored, *(each.last for each in listed)])
    survey = _survey(here, log_id, base, unread, guard, promised=promised)
    segments, last = survey.segments, survey.last
    if last < survey.promised:
        damage.note(disks[0], f"no copy of the metadata log has entry {last + 1} whole")
    if checkpoint_from_state(disks, copy_list.log_id, last, guard, has_peers=has_peers):
        return _recover(here, copy_list, guard, has_peers=has_peers)
    _check_end(disks, survey, has_peers=has_peers)
    if last < survey.promised:
        unread = {first: each for first, each in unread.items() if first in segments}
        increments.write_lists(disks, copy_list.log_id, unread.values())

    kept_open = None if may_skip else read(_open_segment, here, log_id, survey, listed)
    open_firsts = [kept_open.first_sequence] if kept_open else []

    def mend(disk: Path) -> None:
        _mend_checkpoint(disk, newest, here, bases)
        _mend_segments(disk, sorted({*segments} - {*unread, *open_firsts}), here, log_id)
        if kept_open:
            _mend_open_segment(disk, kept_open)
        _remove_others(disk, segments + open_firsts, base)
        if not large and not unread:
            files.make_space_to_start(disk)

    failed = guard.each(disks, [partial(mend, disk) for disk in disks])
    for disk, error in failed.items():
        logger.warning("metadata copy on %s dropped: %s", disk, error)
    sound = {copy: disk for copy, disk in here.items() if disk not in failed}
    if not sound:
        require_space(disks, failed.values())
        raise DataLossError(f"no disk takes the mended metadata log: {', '.join(map(str, disks))}")
    return RecoveredLog(copy_list, sound, newest, last, list(unread.values()), kept_open)


def _check_end(disks: list[Path], survey: _Survey, *, has_peers: bool) -> None:
    """Raise DataLossError unless the log may be cut where its run ends."""
    _, last, promised, beyond = survey
    if last >= promised:
        if beyond:
            logger.warning("metadata log cut at %d: a torn tail (up to %d) was never durable", last, beyond)
        return
    if has_peers:
        try:
            set_aside(disks)
        except OSError as error:
            require_space(disks, [error])
            logger.warning("the damaged metadata log cannot be set aside: %s", error)
        else:
            logger.warning("metadata log cut at %d: the rest is fetched from other nodes", last)
            return
    raise DataLossError(
        f"the metadata log ends at {last}, but {promised} entries were durable: its copies on "
        f"{', '.join(map(str, disks))} are damaged; bring back another metadata disk"
    )


def _large_checkpoint(here: dict[str, Path]) -> dict[Path, CheckpointInfo]:
    """As `_checkpoints`, by the headers alone: if all disks have the same large checkpoint, and no other."""
    found: dict[Path, CheckpointInfo] = {}
    for disk in here.values():
        try:
            (sequence,) = files.checkpoints(disk)
            path = files.checkpoint_path(disk, sequence)
            info = found[disk] = read_header(path)
            if path.stat().st_size != HEADER_BYTES + info.length_bytes:
                return {}
        except ValueError, OSError, DataLossError:
            return {}
    kinds = set(found.values())
    return found if len(kinds) == 1 and not is_checked_at_start(kinds.pop().length_bytes) else {}


def _checkpoints(here: dict[str, Path]) -> dict[Path, CheckpointInfo]:
    """The newest sound checkpoint of each disk that has one."""
    found: dict[Path, CheckpointInfo] = {}
    for disk in here.values():
        for sequence in reversed(files.checkpoints(disk)):
            path = files.checkpoint_path(disk, sequence)
            try:
                found[disk] = verify(path)
                break
            except DataLossError as error:
                damage.note(path, error.message)
            except OSError as error:
                logger.warning("metadata checkpoint not used: %s", error)
    return found


def _copies(here: dict[str, Path], first: int) -> list[bytes]:
    """The copies of a segment that can be read."""
    copies = []
    for disk in here.values():
        try:
            copies.append(files.segment_path(disk, first).read_bytes())
        except FileNotFoundError:
            continue
        except OSError as error:
            logger.warning("metadata log on %s: %s", disk, error)
    return copies


def _survey(
    here: dict[str, Path],
    log_id: bytes,
    base: int,
    unread: dict[int, Increment],
    guard: DiskGuard,
    *,
    promised: int,
) -> _Survey:
    """Find the segments needed behind `base`, and the end of the log.

    Reads one segment at a time, and deletes nothing. `promised`: this entry is known to have been durable.
    """
    disks = list(here.values())
    firsts = sorted({first for disk in disks for first in guard.call(disk, files.segments, disk)})
    needed = [first for at, first in enumerate(firsts) if at + 1 == len(firsts) or firsts[at + 1] > base + 1]
    last = base
    beyond = 0
    kept: list[int] = []
    for first in needed:
        if first in unread:
            merged = MergedSegment(b"", unread[first].last, durable_sequence=unread[first].last, beyond=0)
        else:
            merged = merge(guard.call_on(disks, _copies, here, first), first, log_id)
        if merged.last_sequence < base and first <= base:  # the checkpoint bridges the gap
            first, merged = base + 1, _split(here, first, base + 1, log_id)  # noqa: PLW2901
        promised = max(promised, merged.durable_sequence)
        if first > last + 1 or beyond:
            beyond = max(beyond, merged.beyond, merged.last_sequence if merged.last_sequence >= first else 0)
            continue
        beyond = merged.beyond
        if merged.last_sequence >= first:
            last = max(last, merged.last_sequence)
            kept.append(first)
    return _Survey(kept, last, promised, beyond)


def _split(here: dict[str, Path], first: int, start: int, log_id: bytes) -> MergedSegment:
    """Store the entries of a segment from `start` on as a segment of their own. Raises as `recover`."""
    rest = merge(_copies(here, first), first, log_id, start)
    if rest.last_sequence < start or rest.last_sequence < rest.durable_sequence:
        return rest._replace(last_sequence=start - 1)  # a part would hide the loss from the next start
    failures = []
    for disk in here.values():
        try:
            write_file(files.segment_path(disk, start), rest.data)
        except OSError as error:
            failures.append(error)
        else:
            return rest
    require_space(list(here.values()), failures)
    raise UnavailableError(f"no disk takes the mended metadata log: {', '.join(map(str, here.values()))}")


def _mend_checkpoint(
    disk: Path, newest: CheckpointInfo | None, here: dict[str, Path], bases: dict[Path, CheckpointInfo]
) -> None:
    (disk / "metadata" / "snapshots").mkdir(exist_ok=True)
    for path in list((disk / "metadata" / "snapshots").iterdir()):
        if path.suffix != ".snapshot":  # unfinished, and the copy below may need its space
            path.unlink()
    if newest is not None and bases.get(disk) != newest:
        source = next(other for other in here.values() if bases.get(other) == newest)
        copy_checkpoint(
            files.checkpoint_path(source, newest.sequence), files.checkpoint_path(disk, newest.sequence)
        )
    for name in os.listdir(disk / "metadata" / "snapshots"):
        if newest is None or name != files.checkpoint_path(disk, newest.sequence).name:
            (disk / "metadata" / "snapshots" / name).unlink()


def _mend_segments(disk: Path, segments: list[int], here: dict[str, Path], log_id: bytes) -> None:
    """Write the merged segments to one disk. Copies mended before are read again."""
    (disk / "metadata" / "log").mkdir(exist_ok=True)
    for first in segments:
        path = files.segment_path(disk, first)
        data, _, durable, _ = merge(_copies(here, first), first, log_id)
        found = path.read_bytes() if path.exists() else b""
        if found[: len(data)] != data:
            logger.warning("metadata log copy mended: %s", path)
            if (whole := whole_through(found, first)) < durable:  # else a crash may have torn it
                damage.note(path, f"entry {whole + 1} is damaged")
            write_file(path, data)
            continue
        with path.open("rb+") as file:
            file.truncate(len(data))
            os.fsync(file.fileno())


def _open_segment(
    here: dict[str, Path], log_id: bytes, survey: _Survey, listed: list[Increment]
) -> OpenSegment | None:
    """The segment that was open when the node stopped. None if it must not be appended to."""
    first = survey.last + 1
    if not all(files.segment_path(disk, first).exists() for disk in here.values()):
        if not survey.segments or survey.segments[-1] in {each.first for each in listed}:
            return None
        first = survey.segments[-1]
    merged = merge(_copies(here, first), first, log_id)
    return OpenSegment(first, merged.data) if merged.last_sequence == survey.last else None


def _mend_open_segment(disk: Path, segment: OpenSegment) -> None:
    """Write what this copy lacks, and zeros over a torn tail. It is done in place, which needs no space."""
    path = files.segment_path(disk, segment.first_sequence)
    found = path.read_bytes() if path.exists() else b""
    wanted = segment.data.ljust(len(found), b"\0")
    durable = max((record.durable_sequence for record in scan(segment.data)), default=0)
    if (whole := whole_through(found, segment.first_sequence)) < durable:  # else a crash may have torn it
        damage.note(path, f"entry {whole + 1} is damaged")
    if not found:
        write_file(path, segment.data)
        return
    with path.open("rb+") as file:
        for offset in range(0, len(wanted), _BLOCK_BYTES):
            if (block := wanted[offset : offset + _BLOCK_BYTES]) != found[offset : offset + _BLOCK_BYTES]:
                file.seek(offset)
                file.write(block)
        file.flush()
        os.fsync(file.fileno())


def _remove_others(disk: Path, segments: list[int], base: int) -> None:
    """Leave only these segments in a disk's log. `base`: the checkpoint has the entries up to this one."""
    folder = disk / "metadata" / "log"
    wanted = {files.segment_path(disk, first).name for first in segments}
    wanted |= {increments.NAME, files.checksums_mark(disk).name}
    for first in files.segments(disk):
        if first <= base and first not in segments:
            files.retire_segment(disk, first)
    for name in os.listdir(folder):
        if name not in wanted:
            (folder / name).unlink()
    fsync_folder(folder)
