"""The disks of one node that hold copies of the log: every change goes to all of them.

A copy whose disk fails is dropped: the other disks first get a new members.json without it (fsynced), so that
no restart takes the dropped copy for a current one. Not thread safe: called from the trio thread; most syncs
run in threads. Each use of a disk goes through the guard, for which a disk that hangs has failed.
"""

import errno
import logging
import os
import uuid
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise
from pathlib import Path

import trio

from wormfs.core.backoff import Backoff
from wormfs.core.errors import NoSpaceError, UnavailableError
from wormfs.core.wording import plain_reason
from wormfs.metadata.log import disks as files
from wormfs.metadata.log import pointers
from wormfs.metadata.log.disk_guard import DiskGuard, DiskHangError
from wormfs.metadata.log.disks import LogCopy, SegmentFile
from wormfs.metadata.log.recovery import RecoveredLog, require_space
from wormfs.metadata.log.segment import SEGMENT_HEADER_BYTES
from wormfs.metadata.log.sync_threads import SyncThreads
from wormfs.system import descriptors
from wormfs.system.durable import NO_SPACE

_Failed = dict[Path, OSError]
"""Errors by disk."""
logger = logging.getLogger(__name__)


class LogCopies:
    """The metadata disks, joined and joining, with their open segments."""

    def __init__(self, log_id: str, segment_bytes: int, guard: DiskGuard | None = None) -> None:
        self.log_id = log_id
        self.segment_bytes = segment_bytes
        self.all: list[LogCopy] = []
        self.syncing: trio.Event | None = None  # set when the running sync ends
        self.guard = guard or DiskGuard()
        self._threads = SyncThreads()
        self._generation = 0
        self._witnesses: Sequence[Path] = ()
        self._listed: set[str] = set()  # ids of the copies in the last list that was written
        self._doomed: list[SegmentFile] = []  # of dropped copies, closed when no sync uses them
        self._last_copies: dict[Path, str] = {}  # disks and ids of the last copies, while no copy is left
        self.failures: dict[
            Path, str
        ] = {}  # why disks lost their copy, or took none; the node takes them out
        self.retries: dict[Path, Backoff] = {}
        """When to try those disks again. The one that has failed last comes last."""
        self.standby: dict[Path, int] = {}  # see `set_standby`; with their devices

    def create(self, disks: Sequence[Path], count: int) -> None:
        """Begin a log on the first `count` of these disks that take it. Raises as `resume`."""
        self.guard.set_candidates(disks)
        failed: _Failed = {}
        for disk in disks:
            if len(self.all) == count:
                break
            try:
                self.all.append(self.guard.call(disk, self._new_copy, disk, 1))
            except OSError as error:
                logger.warning("disk %s takes no metadata: %s", disk, error)
                failed[disk] = error
        for copy in self.all:
            copy.joined = True
        self._need_any_to_start(failed | self._write_copy_lists())

    def resume(self, recovered: RecoveredLog) -> None:
        """Go on with the copies that recovery found and mended.

        Raises RepairNeedsSpaceError, UnavailableError.
        """
        self._generation = recovered.copy_list.generation
        failed: _Failed = {}
        for copy_id, disk in recovered.copies.items():
            copy = LogCopy(copy_id, disk, self.log_id)
            try:
                self.guard.call(disk, partial(copy.prepare, wipe=False))
                if kept := recovered.open_segment:
                    self.guard.call(disk, copy.continue_segment, kept.first_sequence, len(kept.data))
                else:
                    self.guard.call(disk, copy.open_segment, recovered.last_sequence + 1, self.segment_bytes)
            except OSError as error:
                logger.warning("metadata copy on %s dropped: %s", disk, error)
                failed[disk] = error
                continue
            self.all.append(copy)
        self._need_any_to_start(failed)
        self._tell_guard()
        if {copy.id for copy in self.all} != recovered.copy_list.copies.keys():
            self._need_any_to_start(self._write_copy_lists())

    def _need_any_to_start(self, failed: _Failed) -> None:
        if not self.all:
            require_space(list(failed), failed.values(), "the metadata log")
        self.need_any()

    def _new_copy(self, disk: Path, first_sequence: int) -> LogCopy:
        copy = LogCopy(uuid.uuid4().hex, disk, self.log_id, joined=False)
        copy.prepare(wipe=not self._is_last_copy(disk))
        copy.open_segment(first_sequence, self.segment_bytes)
        return copy

    def _is_last_copy(self, disk: Path) -> bool:
        """True if the disk holds one of the last copies: it stays until a new checkpoint is durable."""
        if disk not in self._last_copies:
            return False
        found = files.read_copy_list(disk)
        return found is not None and found.copy == self._last_copies[disk]

    def close(self) -> None:
        """Sync and close every file."""
        self._on_each(self.all, _sync_copy)
        for copy in self.all:
            self._doomed += copy.open_files()
        self.all = []
        if self.syncing is None:
            self._threads.close()
        self._close_doomed()
        self.guard.close()

    def _tell_guard(self) -> None:
        joined = {copy.disk: copy.open_files()[-1].device for copy in self.all if copy.joined}
        self.guard.set_copies(self.standby | joined)

    def set_standby(self, disks: Sequence[Path]) -> None:
        """Give up even the last copy if it hangs while these disks answer: other servers have the log."""
        if list(disks) != list(self.standby):
            with suppress(OSError):
                self.standby = {disk: disk.stat().st_dev for disk in disks}
                self._tell_guard()

    def set_witnesses(self, disks: Sequence[Path]) -> None:
        """Have these data disks record each drop of a copy, also one at this start (pointers.py)."""
        self._witnesses, self._listed = disks, {copy.id for copy in self.all if copy.joined}
        self._tell_witnesses()

    def _tell_witnesses(self) -> None:
        current = [copy.disk for copy in self.all if copy.joined]
        disks = [disk for disk in self._witnesses if disk not in current]
        calls = [partial(pointers.note_generation, disk, self.log_id, self._generation) for disk in disks]
        for disk, error in self.guard.each(disks, calls).items():
            logger.info("%s does not record which metadata copies are current: %s", disk, error)

    def _on_each(self, copies: Sequence[LogCopy], call: Callable[..., object], *arguments: object) -> _Failed:
        """Call `call(copy, *arguments)` for each of these copies."""
        disks = [copy.disk for copy in copies]
        return self.guard.each(disks, [partial(call, copy, *arguments) for copy in copies])

    def _have_all_failed(self, failed: _Failed) -> bool:
        return not any(copy.joined for copy in self.all if copy.disk not in failed)

    def _drop_hung(self, failed: _Failed) -> None:
        """Their calls take effect later, whatever the other copies have done by then."""
        self._drop_failed({disk: each for disk, each in failed.items() if isinstance(each, DiskHangError)})

    def _drop_failed(self, failed: _Failed) -> None:
        if failed:
            self.drop(list(failed), plain_reason(_first(failed)))

    # --- current copies -----------------------------------------------------------------------

    def need_any(self) -> None:
        """Raise UnavailableError when no disk holds a whole copy."""
        for copy in self.all:
            if copy.joined:
                return
        raise UnavailableError("no disk holds the metadata log: bring a metadata disk back")

    def _write_copy_lists(self) -> _Failed:
        """Write the list of current copies to every metadata disk; drop and return the disks that fail."""
        dropped: _Failed = {}
        while True:
            joined = [copy for copy in self.all if copy.joined]
            self._generation += 1
            listed = {copy.id: str(copy.disk) for copy in joined}
            self._tell_guard()
            failed = self._on_each(joined, LogCopy.write_copy_list, self._generation, listed)
            if not failed:
                break
            dropped |= failed
            self._forget([copy for copy in joined if copy.disk in failed], plain_reason(_first(failed)))
        if listed:  # else the last copies are still the newest
            if not self._listed <= listed.keys():
                self._tell_witnesses()
            self._listed = set(listed)
        return dropped

    def _forget(self, dropped: Sequence[LogCopy], reason: str) -> None:
        joined = [copy for copy in self.all if copy.joined]
        if joined and all(copy in dropped for copy in joined):
            self._last_copies = {copy.disk: copy.id for copy in joined}
        for copy in dropped:
            logger.warning("metadata copy on %s dropped: %s", copy.disk, reason)
            self._note_failure(copy.disk, reason)
            self.all.remove(copy)
            self._doomed += copy.open_files()
        self._tell_guard()
        if self.syncing is None:
            self._close_doomed()

    def _note_failure(self, disk: Path, reason: str) -> None:
        self.failures[disk] = reason
        if (before := self.retries.pop(disk, None)) is not None:
            before.failed()
        self.retries[disk] = before or Backoff()

    def excuse(self, disk: Path) -> None:
        """Forget the failures of a disk: its copy was dropped on purpose, or it works again."""
        self.failures.pop(disk, None)
        self.retries.pop(disk, None)

    def _close_doomed(self) -> None:
        doomed, self._doomed = self._doomed, []
        for segment in doomed:
            disk = segment.path.parents[2]
            if self.guard.hangs(disk):  # a call that hangs may still use the descriptor's number
                self.guard.later(disk, partial(os.close, segment.fd))
            else:
                with suppress(OSError):
                    self.guard.call(disk, os.close, segment.fd)

    def drop(self, disks: Sequence[Path], reason: str) -> None:
        """Stop using the copies on these disks. Does nothing for disks without one."""
        dropped = [copy for copy in self.all if copy.disk in disks]
        if dropped:
            self._forget(dropped, reason)
            if any(copy.joined for copy in dropped):  # the others were never listed
                self._write_copy_lists()

    def check(self) -> bool:
        """Drop copies whose files vanished (deleted or replaced while running); True if any was."""
        broken = [(copy, problem) for copy in self.all if (problem := self._problem(copy))]
        for copy, problem in broken:
            self.drop([copy.disk], problem)
        return bool(broken)

    def _problem(self, copy: LogCopy) -> str:
        try:
            if self.standby:  # a replica whose state is lost appends nothing, and would never notice
                self.guard.call(copy.disk, _require_writable, copy)
            return self.guard.call(copy.disk, copy.problem)
        except OSError as error:
            return plain_reason(error)

    def begin_join(self, disk: Path, first_sequence: int) -> bool:
        """Start a copy on one more disk: delete stale metadata there, and send it every append from now on.

        Returns False when the disk cannot be used.
        """
        try:
            self.begin_segment(first_sequence)
            self.all.append(self.guard.call(disk, self._new_copy, disk, first_sequence))
        except (OSError, NoSpaceError) as error:
            logger.warning("disk %s takes no metadata: %s", disk, error)
            self._note_failure(disk, plain_reason(error))
            return False
        return True

    def finish_join(self, disk: Path) -> None:
        """Make the copy on this disk a current one: its checkpoint is stored."""
        for copy in [copy for copy in self.all if copy.disk == disk and not copy.joined]:
            try:
                self.guard.call(disk, _sync_copy, copy)
            except OSError as error:
                self._forget([copy], plain_reason(error))
                continue
            copy.joined = True
            if disk in self.retries:
                self.retries[disk].worked()
            self._last_copies = {}
            self._write_copy_lists()

    # --- files --------------------------------------------------------------------------------

    def available_bytes(self) -> int:
        """Space left in the open segments; negative after an entry that was longer than a segment."""
        segment = self.all[0].segment if self.all else None
        return self.segment_bytes - segment.used_bytes if segment is not None else 0

    def append(self, data: bytes) -> None:
        """Write at the end of every copy, in the open segments.

        Raises NoSpaceError or UnavailableError with nothing appended.
        """
        self.need_any()
        if failed := self._on_each(self.all, _append, data):
            self._append_failed(failed, len(data))
        for copy in self.all:
            copy.advance(len(data))

    def write_early(self) -> None:
        """If a lone writer syncs each entry, let the disks write the last one while the master applies it."""
        if self._threads.expects_sync():
            self._on_each(self.all, lambda copy: copy.open_files()[-1].begin_writing())

    def _append_failed(self, failed: _Failed, length_bytes: int) -> None:
        if self._have_all_failed(failed):
            reason = _first(failed)
            # No current copy took the bytes, and no copy's end moved. A short write may have left whole
            # records: recovery must not find them behind the entries that are appended in their place.
            self._drop_hung(self._on_each(self.all, _append, bytes(length_bytes)))
            if reason.errno in NO_SPACE:
                raise NoSpaceError(f"the metadata log: {reason}") from reason
            if self.standby:
                self._drop_failed(failed)
            raise UnavailableError(f"the metadata log: {reason}") from reason
        self._drop_failed(failed)
        self.need_any()

    def can_open_segments(self) -> bool:
        """Whether there are inodes and descriptors for a new segment on every copy."""
        with suppress(OSError):  # `rotate` drops a disk that fails
            if not all(files.free_inodes(copy.disk) for copy in self.all):
                return False
        return descriptors.can_open(len(self.all) + 1)

    def rotate(self, first_sequence: int) -> None:
        """Begin a new segment on every metadata disk. Disks that cannot are dropped, unless no disk can."""
        if not descriptors.can_open(len(self.all)):
            raise NoSpaceError("the node has no file descriptor left for a new log segment")
        failed = self._on_each(self.all, LogCopy.open_segment, first_sequence, self.segment_bytes)
        if failed and self._have_all_failed(failed):
            self._drop_hung(failed)
            raise NoSpaceError(f"no metadata disk takes a new log segment: {_first(failed)}") from _first(
                failed
            )
        self._drop_failed(failed)

    def begin_segment(self, first_sequence: int) -> None:
        """Begin a new segment on every copy, unless the open ones have no records yet."""
        if any(copy.segment and copy.segment.used_bytes > SEGMENT_HEADER_BYTES for copy in self.all):
            self.rotate(first_sequence)

    def remove_checkpoints(self, before: int) -> None:
        """Remove checkpoints of earlier entries than `before`."""
        self._drop_failed(self._on_each(self.all, _remove_checkpoints, before))

    def trim(self, through: int) -> None:
        """Remove segments whose every entry is at or before `through`."""
        self._drop_failed(self._on_each(self.all, _trim, through))

    async def sync(self) -> bool:
        """Sync all that was appended so far. Returns False when no current copy could be synced.

        No other sync may be running. Raises UnavailableError when there is no copy.
        """
        self.need_any()
        self.syncing = trio.Event()
        try:
            work = [(copy, copy.open_files()) for copy in self.all]
            # These segments are finished already: this sync completes them. Segments finished during it wait
            # for the next sync.
            finished = [(copy, list(copy.unsynced)) for copy in self.all]
            failed: dict[str, OSError] = {}
            by_device: dict[int, list[tuple[LogCopy, list[SegmentFile]]]] = {}
            is_small = True
            for copy, open_files in work:
                is_small &= self._prepare_sync(copy.disk, open_files[-1]) and not copy.unsynced
                by_device.setdefault(open_files[-1].device, []).append((copy, open_files))
            # One thread for each device: on one device syncs queue up anyway.
            jobs = [partial(self._sync_device, group, failed) for group in by_device.values()]
            await self._threads.run(jobs, is_small=is_small)
            for copy, whole in finished:
                if whole and copy in self.all and copy.id not in failed:
                    copy.unsynced = [segment for segment in copy.unsynced if segment not in whole]
                    self._doomed += whole
            broken = [copy for copy in self.all if copy.id in failed]
            if broken:
                self._forget(broken, plain_reason(next(iter(failed.values()))))
                self._write_copy_lists()
            return any(copy.joined for copy, _ in work if copy.id not in failed)
        finally:
            self.syncing.set()
            self.syncing = None
            self._close_doomed()

    def _prepare_sync(self, disk: Path, segment: SegmentFile) -> bool:
        if segment.zeroed_bytes > segment.used_bytes:  # it writes nothing
            return segment.prepare_sync(self.segment_bytes)
        with suppress(DiskHangError):  # the sync fails, too
            return self.guard.call(disk, segment.prepare_sync, self.segment_bytes)
        return False

    def _sync_device(
        self, group: list[tuple[LogCopy, list[SegmentFile]]], failed: dict[str, OSError]
    ) -> None:
        try:
            self.guard.call(group[0][0].disk, _sync_group, group, failed)
        except DiskHangError as error:
            failed.update({copy.id: error for copy, _ in group})


def _first(failed: _Failed) -> OSError:
    return next(iter(failed.values()))


def _require_writable(copy: LogCopy) -> None:
    """Raise OSError if the file system was shut down, or has become read-only."""
    try:
        os.utime(copy.folder)
    except OSError as error:
        if error.errno in (errno.EIO, errno.EROFS):
            raise


def _append(copy: LogCopy, data: bytes) -> None:
    if not copy.append(data):
        raise OSError(errno.ENOSPC, f"{copy.disk}: no space for the metadata log")


def _remove_checkpoints(copy: LogCopy, before: int) -> None:
    try:
        for sequence in files.checkpoints(copy.disk):
            if sequence < before:
                files.checkpoint_path(copy.disk, sequence).unlink()
    except OSError as error:
        if not descriptors.is_shortage(error):  # then the next checkpoint removes them
            raise


def _trim(copy: LogCopy, through: int) -> None:
    try:
        for first, following in pairwise(files.segments(copy.disk)):
            if following <= through + 1:
                files.retire_segment(copy.disk, first)
    except OSError as error:
        if not descriptors.is_shortage(error):
            raise


def _sync_copy(copy: LogCopy) -> None:
    for segment in copy.open_files():
        segment.sync()


def _sync_group(group: list[tuple[LogCopy, list[SegmentFile]]], failed: dict[str, OSError]) -> None:
    """Sync the files of copies on one device. Their writes go to the device together."""
    for _, open_files in group[1:]:
        open_files[-1].begin_writing()
    for copy, open_files in group:
        try:
            for segment in open_files:
                segment.sync()
        except OSError as error:
            failed[copy.id] = error
