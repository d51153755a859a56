"""Keeps the metadata within their free space (space.py): warns, frees space, and then stops the writers.

After a drain or a mass deletion it gives back the space of the state, and that of checkpoint and log, on any
disk. Both steps copy the state in a thread. Each frees at least half as much as it copies, so their cost
follows what was removed. They wait for a calm moment: while the removal goes on, they would have to be
repeated.
"""

import logging
import os
import shutil
import sqlite3
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from math import inf
from pathlib import Path
from typing import Protocol

import trio

from wormfs.core.errors import NoSpaceError, UnavailableError
from wormfs.core.wording import human_bytes
from wormfs.metadata.checkpointer import Checkpointer
from wormfs.metadata.log import disks as files
from wormfs.metadata.log import spare_disks
from wormfs.metadata.log.disk_guard import DiskHangError
from wormfs.metadata.log.embedded import EmbeddedLog
from wormfs.metadata.log.spare_disks import SpareDisks
from wormfs.metadata.space import (
    ETCD_LOG_BYTES,
    REMEDY,
    FileSystemSpace,
    NodeFolders,
    RetryPause,
    SpaceBudget,
)
from wormfs.metadata.state.sqlite_state import SqliteState, StateSize

GAIN_MIN_BYTES = 16 << 20
CALM_S = 30.0
CALM_BYTES = 1 << 20
"""The metadata is calm when the log has grown by less than this in CALM_S."""
PATIENCE_S = 600.0
"""The longest wait for that."""
MEASURES_PER_SEGMENT = 16
"""Fast writers would use up the reserve between two care rounds, so the log's growth sets the pace, too."""
logger = logging.getLogger(__name__)


def has_free_pages(size: StateSize) -> bool:
    """Whether a compact copy of the state is worth making."""
    return size.total_bytes - size.used_bytes >= max(GAIN_MIN_BYTES, size.used_bytes // 2)


def has_long_log(size: StateSize, stored_bytes: int) -> bool:
    """Whether a checkpoint is worth taking for its space. `stored_bytes`: of the last one, and the log."""
    return stored_bytes - size.used_bytes >= max(2 * GAIN_MIN_BYTES, size.used_bytes)


class Calm:
    """Decides when to shrink. Times are in seconds of the caller's clock."""

    def __init__(self) -> None:
        self._written_bytes = 0  # at `_busy_s`
        self._busy_s = inf
        self._wanted_s = inf

    def is_time(self, now_s: float, written_bytes: int, *, is_wanted: bool) -> bool:
        """Call it in each round, with all bytes that the log has taken. After True the wait begins anew."""
        if now_s < self._busy_s or written_bytes - self._written_bytes >= CALM_BYTES:
            self._written_bytes, self._busy_s = written_bytes, now_s
        self._wanted_s = min(self._wanted_s, now_s) if is_wanted else inf
        if now_s < min(max(self._busy_s, self._wanted_s) + CALM_S, self._wanted_s + PATIENCE_S):
            return False
        self._wanted_s = inf
        return True


@asynccontextmanager
async def freed_in_thread(path: Path) -> AsyncIterator[None]:
    """If the body removes this file, a thread frees its blocks: that takes long for gigabytes."""
    descriptor = await trio.to_thread.run_sync(os.open, path, os.O_PATH)  # its close drops no lock of SQLite
    try:
        yield
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(os.close, descriptor)


class Keeper(Protocol):
    """What a SpaceKeeper needs of its StateKeeper, which describes these."""

    checkpointer: Checkpointer
    disk: Path
    has_space: bool
    is_copying: bool
    log: EmbeddedLog
    on_loss: Callable[[str], None] | None

    @property
    def state(self) -> SqliteState:
        """The live state."""

    async def relocate_state(self, disk: Path) -> None:
        """Replace the state by a compact copy on a disk."""


class SpaceKeeper:
    """The part of a StateKeeper that looks after free space."""

    def __init__(self, keeper: Keeper, spares: SpareDisks, places: NodeFolders) -> None:
        self._keeper = keeper
        self._log = keeper.log
        self._spares = spares
        self.places = places
        self.budget = SpaceBudget(self._log, places)
        self._measure_at_bytes = 0
        self._pause = RetryPause(
            self._free_bytes, lambda: self.budget.size.used_bytes + self._log.segment_bytes
        )
        self._stuck = ""  # the state has no space, and the last care round could not change that
        self._told = ""
        self._calm = Calm()

    # --- what others ask ----------------------------------------------------------------------

    @property
    def outgrown(self) -> str:
        """Which file system the metadata have filled, so that writers must stop; empty: none."""
        if self._log.written_bytes >= self._measure_at_bytes:
            with suppress(OSError, sqlite3.Error, UnavailableError):  # the care round deals with it
                self._measure()
        for space in self.budget.spaces.values():
            if space.filled_gradually:
                return self._full(space)
        return ""

    @property
    def shortage(self) -> str:
        """Why the metadata must not grow on this node, for whatever cause; empty: they may."""
        return self.outgrown or self._stuck

    @property
    def warning(self) -> str:
        """What an admin should know before writers are stopped; empty: there is plenty of space."""
        space = self.budget.tightest()
        if space is None or not self.budget.is_low(space):
            return self._stuck
        if space.is_short:
            return self._full(space)
        return f"{self._called(space)} has only {human_bytes(space.headroom_bytes)} left for more metadata"

    def require_space_for_copy(self) -> None:
        """Raise NoSpaceError unless a further copy of the state fits beside it, outside of the reserve."""
        self._measure()
        disk, space = self._keeper.disk, self.budget.space_of(self._keeper.disk)
        if self.is_spilled:
            raise NoSpaceError(f"this node's disks have no space for a copy of the metadata state: {REMEDY}")
        if space is not None and space.headroom_bytes < self.budget.size.total_bytes:
            raise NoSpaceError(f"{disk} has no space for a copy of the metadata state: {REMEDY}")

    def with_headroom(self, disks: Sequence[Path], *, for_state: bool) -> list[Path]:
        """Those of these disks on which the log can grow, even with the state beside it if `for_state`."""
        with suppress(OSError, sqlite3.Error, UnavailableError):  # then the last measure counts
            self._measure()
        wanted_bytes = self._log.segment_bytes + (self.budget.size.used_bytes if for_state else 0)
        return [
            disk
            for disk in disks
            if (space := self.budget.space_of(disk)) is None
            or (space.has_inodes and space.headroom_bytes >= wanted_bytes)
        ]

    def _called(self, space: FileSystemSpace) -> str:
        return (
            f"the disk of {'etcd' if space.folder == self.places.etcd else 'the metadata'}, {space.folder},"
        )

    def _full(self, space: FileSystemSpace) -> str:
        return f"{self._called(space)} is {'nearly full' if space.has_inodes else 'out of inodes'}"

    # --- the spill folder ---------------------------------------------------------------------

    def spill_folder(self) -> Iterator[Path]:
        """The spill folder, made ready, if it has space for a state."""
        folder, state_bytes = self.places.spill, self._stored_bytes
        if folder is None:
            return
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            (folder / "metadata").mkdir(exist_ok=True)
            free_bytes = spare_disks.free_bytes(folder)
        except OSError as error:
            logger.debug("%s takes no metadata state: %s", folder, error)
            return
        if free_bytes >= state_bytes + self.budget.reserve_bytes + ETCD_LOG_BYTES:
            yield folder

    def remove_spill(self) -> None:
        """Remove the spill folder, which does not hold the live state."""
        if self.places.spill is not None:
            shutil.rmtree(self.places.spill, ignore_errors=True)

    @property
    def is_spilled(self) -> bool:
        """Whether the live state is in the spill folder."""
        return self._keeper.disk == self.places.spill

    # --- a care round -------------------------------------------------------------------------

    async def mind(self) -> None:
        """Free space where it is low, and decide whether writers must stop. Raises as `checkpoint`."""
        self._measure()
        try:
            if self._pause.is_over():
                with self._pause.attempt():
                    await self._free_space()
                self._pause.end()  # only a failure is followed by a pause
        finally:
            self._judge()

    async def _free_space(self) -> None:
        urgent = self._drop_past, self._shorten_log, self._place_state, self._replace_copy
        try:
            for step in (*urgent, self._shrink):
                if await step():
                    self._measure()
        except Exception:
            with suppress(OSError, sqlite3.Error, UnavailableError):
                self._measure()  # the disk may have filled during the step
            raise

    def _free_bytes(self) -> dict[Path, int]:
        return {each.folder: each.free_bytes for each in self.budget.spaces.values()}

    def _measure(self) -> None:
        self._measure_at_bytes = self._log.written_bytes + self._log.segment_bytes // MEASURES_PER_SEGMENT
        size, disk = self._keeper.state.size(), self._keeper.disk
        with suppress(DiskHangError):  # the keeper is leaving that disk
            self._log.guard.call_on([*self._log.used_disks(), disk], self.budget.measure, size, disk)

    def _judge(self) -> None:
        """A master with etcd whose disk was filled by others gives way once; if elected again, it refuses."""
        keeper, space = self._keeper, self.budget.space_of(self._keeper.disk)
        stuck = ""
        if self.is_spilled:
            stuck = f"no metadata disk has space for the state, which is in {keeper.disk} for now"
        elif space is not None and space.is_short and not space.filled_gradually:
            stuck = self._full(space)
        had_space, keeper.has_space = keeper.has_space, not stuck
        if stuck and had_space and keeper.on_loss is not None:  # another replica may have space
            keeper.on_loss(stuck)
            return
        self._stuck = stuck
        if self.shortage and not self._told:
            logger.error("%s: no new metadata", self.shortage)
        elif self._told and not self.shortage:
            logger.info("the metadata have space again")
        self._told = self.shortage

    def _is_tight(self, disk: Path) -> bool:
        space = self.budget.space_of(disk)
        return space is not None and (space.is_short or space.headroom_bytes < self._log.segment_bytes)

    async def _drop_past(self) -> bool:
        """Give up segments that wait for the audit history."""
        tight = filter(self._is_tight, self._log.copy_disks())
        paths = [files.past_path(disk, first) for disk in tight for first in files.past_segments(disk)]
        for path in paths:
            self._log.guard.call(path.parents[2], path.unlink, True)
        return bool(paths)

    @property
    def _stored_bytes(self) -> int:
        """Of the checkpoint, and the log behind it."""
        log = self._log
        return log.log_bytes + (log.checkpoint.length_bytes if log.checkpoint is not None else 0)

    async def _shrink(self) -> bool:
        """Give space back although no disk is short of it."""
        keeper, budget = self._keeper, self.budget
        disk, has_space = keeper.disk, not any(map(budget.is_low, budget.spaces.values()))
        compacts = has_space and has_free_pages(budget.size)
        shortens = has_space and has_long_log(budget.size, self._stored_bytes)
        if not self._calm.is_time(
            trio.current_time(), self._log.written_bytes, is_wanted=compacts or shortens
        ):
            return False
        if compacts:
            async with freed_in_thread(files.state_path(disk)):
                await keeper.relocate_state(disk)
        if shortens:
            await keeper.checkpointer.store()
        return True

    async def _shorten_log(self) -> bool:
        """Take a checkpoint early if that frees space, as it does after deletes."""
        budget, log, stored_bytes = self.budget, self._log, self._stored_bytes
        spaces = {disk: budget.space_of(disk) for disk in log.copy_disks()}
        fitting = [disk for disk in spaces if budget.fits(disk)]
        # A disk that cannot take the checkpoint loses its copy. Wait for more deletes while it has any space.
        if any(space and not space.is_exhausted for disk, space in spaces.items() if disk not in fitting):
            return False
        if not any(budget.is_worth(stored_bytes - budget.size.used_bytes, spaces[disk]) for disk in fitting):
            return False
        await self._keeper.checkpointer.store()
        return True

    async def _place_state(self) -> bool:
        """Move the state to a disk with more space, shrink its file, or as a last resort spill it."""
        budget, disk = self.budget, self._keeper.disk
        space, size = budget.space_of(disk), budget.size
        if space is None:
            return False
        targets = []
        if self.is_spilled or self._is_tight(disk):
            wanted_bytes = size.used_bytes + self._log.segment_bytes // 2
            wanted_bytes += 0 if self.is_spilled or not space.has_inodes else max(0, space.headroom_bytes)
            for other in self._log.copy_disks():
                there = budget.space_of(other)
                if there is not None and there.has_inodes and there.headroom_bytes >= wanted_bytes:
                    targets.append(other)
        free_bytes = size.total_bytes - size.used_bytes
        if 4 * free_bytes > size.total_bytes and budget.is_worth(free_bytes, space) and budget.fits(disk):
            targets.append(disk)
        if not targets and space.is_exhausted and not self.is_spilled:
            device = spare_disks.device(disk)
            targets.extend(each for each in self.spill_folder() if spare_disks.device(each) != device)
        if targets:
            await self._keeper.relocate_state(targets[0])
        return bool(targets)

    async def _replace_copy(self) -> bool:
        """Move a copy of the log from a disk that is nearly full to a spare disk with more space."""
        log, budget = self._log, self.budget
        disks = log.copy_disks()
        leaving = next(filter(self._is_tight, disks), None)
        if leaving is None or self._keeper.is_copying:
            return False
        # A checkpoint, the next one, the state, and as much log: with less, the new disk is soon full, too.
        wanted_bytes = 4 * budget.size.used_bytes + budget.reserve_bytes + 3 * log.segment_bytes
        spares = [each for each in self._spares.with_space(wanted_bytes) if not budget.shares_space(each)]
        if not spares or not log.begin_join(spares[0]):
            return False
        await self._keeper.checkpointer.store(spares[:1])
        if spares[0] in log.copy_disks():
            if self._keeper.disk == leaving:
                await self._keeper.relocate_state(spares[0])
            log.drop([leaving], f"it is nearly full, and {spares[0]} has taken its place")
            if len(log.copy_disks()) >= len(disks) and self._keeper.disk != leaving:
                log.guard.call(leaving, files.remove_copy, leaving)
        return True
