"""Stores checkpoints of the live state on every metadata disk. A new copy of the log begins with one."""

import sqlite3
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Protocol, TypeVar

from wormfs.core.errors import (
    DataLossError,
    DiskError,
    NoSpaceError,
    WormError,
)
from wormfs.metadata.database import is_checked_at_start
from wormfs.metadata.log.checkpoints import Taken, take
from wormfs.metadata.log.disk_guard import DiskHangError
from wormfs.metadata.log.disks import checksums_mark
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.log.port import EventLog
from wormfs.metadata.log.spare_disks import SpareDisks
from wormfs.metadata.space import REMEDY, SpaceBudget
from wormfs.metadata.state import files as state_files
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.system import damage

CHECKPOINT_LOG_BYTES = 64 << 20
"""A checkpoint is taken when the log since the last one is longer than this and than the state.

So no more is copied than has changed. Until then the changes are stored as increments, which copy nothing.
"""
T = TypeVar("T")


class LiveState(Protocol):
    """What a Checkpointer needs of its StateKeeper, which describes these."""

    disk: Path
    is_copying: bool
    log: EmbeddedLog
    source: EventLog

    @property
    def is_lost(self) -> bool:
        """Whether there is no state now."""

    def read(self, question: Callable[[SqliteState], T]) -> T:
        """Call `question` with the state."""

    def commit(self) -> None:
        """Commit a settled state."""

    async def commit_when_settled(self) -> None:
        """Wait until the state is settled, and commit it."""


class Checkpointer:
    """The part of a StateKeeper that copies the state into checkpoints."""

    def __init__(self, keeper: LiveState, spares: SpareDisks, budget: SpaceBudget) -> None:
        self._keeper = keeper
        self._log = keeper.log
        self._spare_disks = spares
        self._budget = budget
        self.is_needed = False  # a copy of the last checkpoint, or of an increment, is damaged

    def replicate_now(self) -> None:
        """Make copies until there are as many as wanted, as far as there are disks. Blocks."""
        joining = self.begin_joins()
        if joining:
            self._keeper.commit()
            database = state_files.state_path(self._keeper.disk)
            disks = [self._keeper.disk, *self._log.used_disks()]
            try:
                taken = self._log.guard.call_on(disks, take, database, self._folders(), self._log_end)
            except (DiskError, DiskHangError) as error:  # the node starts anyway; a care round tries again
                self._log.drop(joining, str(error))
            else:
                self._stored(taken, joining)

    def begin_joins(self) -> list[Path]:
        """Disks that take every append from now on; their copies are current once they have a checkpoint."""
        if self._keeper.is_lost or self._keeper.is_copying:
            return []  # no state, no checkpoint; and a spare disk may hold metadata that is needed
        return self._spare_disks.begin_joins(self._keeper.read(SqliteState.size).used_bytes)

    async def store(self, joining: Sequence[Path] = ()) -> None:
        """Store a checkpoint on every metadata disk, make joining copies current, trim the log.

        Raises UnavailableError, DiskError, NoSpaceError, DataLossError (see `take`), sqlite3.Error.
        """
        if self._keeper.is_copying:
            self._log.drop(joining, "another checkpoint is being taken")  # it began before they joined
            return
        self._keeper.is_copying = True
        try:
            try:
                self._require_space()
                await self._keeper.commit_when_settled()  # so little is left for the commit in the event loop
                async with self._keeper.source.settled():
                    self._log.begin_segment()
                    self._keeper.commit()
                await self._log.close_finished()
                database = state_files.state_path(self._keeper.disk)
                disks = [self._keeper.disk, *self._log.used_disks()]
                taken = await self._log.guard.in_thread(disks, take, database, self._folders(), self._log_end)
            except sqlite3.Error, OSError, WormError:
                self._log.drop(joining, "no checkpoint could be stored")
                raise
            self._stored(taken, joining)
        finally:
            self._keeper.is_copying = False

    def _require_space(self) -> None:
        """A checkpoint that cannot succeed would fill the disks for a moment, and make deletes fail."""
        self._budget.size = self._keeper.read(SqliteState.size)
        disks = self._log.used_disks()
        if disks and not any(map(self._budget.fits, disks)):
            raise NoSpaceError(f"no metadata disk has space for a checkpoint: {REMEDY}")

    def _folders(self) -> list[Path]:
        return [disk / "metadata" / "snapshots" for disk in self._log.used_disks()]

    def _log_end(self) -> int:
        """The log's last entry. A thread calls this too, after it copied the state: the number only grows."""
        return self._log.last_sequence

    def _stored(self, taken: Taken, joining: Sequence[Path]) -> None:
        for folder, problem in taken.failed.items():
            self._log.drop([folder.parent.parent], problem)
        for disk in joining:
            self._log.copies.finish_join(disk)
        if self._keeper.disk in joining:  # the new copy of the log has no mark yet
            with suppress(OSError):
                self._log.guard.call(self._keeper.disk, checksums_mark(self._keeper.disk).touch)
        self._log.checkpoint_stored(taken.info)
        self.is_needed = False

    async def store_changes(self) -> None:
        """Store increments, or a checkpoint; see CHECKPOINT_LOG_BYTES."""
        log, size_bytes = self._log, self._keeper.read(SqliteState.size).total_bytes
        try:
            if not self.is_needed and not is_checked_at_start(log.log_bytes):
                await log.store_increments()
        except DataLossError as error:
            self.replace_damaged(error.message)
        if self.is_needed or log.log_bytes > max(CHECKPOINT_LOG_BYTES, size_bytes):
            await self.store()

    def replace_damaged(self, problem: str) -> None:
        """Have the next care round store a checkpoint, which makes all older files needless."""
        disks = self._log.copy_disks()
        damage.note(next((disk for disk in disks if f"{disk}/" in problem), self._keeper.disk), problem)
        self.is_needed = True
