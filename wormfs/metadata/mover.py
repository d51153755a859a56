"""Moves log and state to the node's fast disks, and back to its data disks, while the node serves.

A copy also leaves a drive that has another copy, if a data disk on a drive without one takes it.

A move has the steps by which a failed disk is replaced: a new copy joins, the state is copied, the old copy
is dropped from members.json, and only then deleted. So a crash at any point leaves enough current copies, and
the next care round goes on from there.
"""

import logging
import shutil
import sqlite3
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from wormfs.core.errors import UnavailableError, WormError
from wormfs.metadata.log import disks as files
from wormfs.metadata.log import spare_disks
from wormfs.metadata.log.checkpoints import copy_checkpoint
from wormfs.metadata.log.spare_disks import SpareDisks
from wormfs.metadata.space_keeper import Keeper, SpaceKeeper

RETRY_S = 10.0
_PARTS = ("state", "staged", "past", "copy", "second")
logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Plan:
    """Where the metadata should lie. The copies that `fast` does not take lie on data disks."""

    copies: int
    fast: tuple[Path, ...] = ()
    """At most `copies` folders; one of them gets the state."""
    unwanted: tuple[Path, ...] = ()
    """Folders outside of the data disks that are to be emptied."""


class MetadataMover:
    """The part of a StateKeeper that follows a plan. Without one, no fast disk is used."""

    def __init__(self, keeper: Keeper, space: SpaceKeeper, spares: SpareDisks, *, has_peers: bool) -> None:
        self.plan: Plan | None = None
        self.drives: Mapping[Path, int] = {}
        """The drive of each data disk that shares one. The node sets it."""
        self._keeper = keeper
        self._log = keeper.log
        self._space = space
        self._spares = spares
        self._has_peers = has_peers
        self._emptied: set[Path] = set()
        self._rest_until_s = 0.0

    def watch_lone_copy(self) -> None:
        """Name a data disk that takes over if a replica's only copy hangs or is full."""
        if self._log.copy_disks():
            is_lone = self._has_peers and self._log.copies_wanted == 1
            is_lone |= bool(self._log.copies.standby) and len(self._log.copy_disks()) == 1
            self._log.copies.set_standby(self._spares.unused()[:1] if is_lone else [])

    async def mind(self) -> None:
        """Take the steps that are possible now. Raises as `checkpoint` and `relocate_state`."""
        log, plan = self._log, self.plan
        if not log.copy_disks() or self._keeper.is_copying:
            return
        if plan is not None:
            log.copies_wanted = plan.copies
        self._emptied -= {*log.used_disks()}
        if time.monotonic() < self._rest_until_s:
            return
        began_s = time.monotonic()
        try:
            await self._separate_copies()
            if plan is None:
                return
            await self._add_copies(plan)
            await self._move_state(plan)
            await self._drop_copies(plan)
            self.watch_lone_copy()
            await self._empty_others(plan)
        except OSError, sqlite3.Error, WormError:  # each try copies the state
            self._rest_until_s = time.monotonic() + max(RETRY_S, 4 * (time.monotonic() - began_s))
            raise

    async def vacate(self, disk: Path) -> None:
        """Take log and state off a data disk that is to leave. No copy of the state may be under way.

        Raises UnavailableError if no other disk takes them, and as `mind`.
        """
        log, keeper = self._log, self._keeper
        if self.plan is not None:
            self.plan = replace(self.plan, fast=tuple(each for each in self.plan.fast if each != disk))
        if log.copy_disks() == [disk]:
            budget = self._space.budget
            spares = self._spares.with_space(3 * budget.size.used_bytes + budget.reserve_bytes)
            if joining := next(([each] for each in spares if log.begin_join(each)), None):
                await keeper.checkpointer.store(joining)
        others = [each for each in log.copy_disks() if each != disk]
        if keeper.disk == disk and (targets := self._space.with_headroom(others, for_state=True)):
            await keeper.relocate_state(targets[0])
        if disk in log.copy_disks() and keeper.disk != disk:
            await log.guard.in_thread([disk, keeper.disk], _hand_over_past, disk, keeper.disk)
        if keeper.disk == disk or log.copy_disks() == [disk]:
            raise UnavailableError("it holds the node's metadata, and no other disk takes it now")
        self._spares.note_failed(disk)
        log.drop([disk], "its disk is detached")
        log.copies.excuse(disk)

    def _sharing_copy(self) -> Path | None:
        """A copy that may leave, and whose drive has another one."""
        copies, fixed = self._log.copy_disks(), (self._keeper.disk, *(self.plan.fast if self.plan else ()))
        counts = Counter(self.drives[disk] for disk in copies if disk in self.drives)
        return next(
            (disk for disk in copies[::-1] if disk not in fixed and counts[self.drives.get(disk, 0)] > 1),
            None,
        )

    async def _separate_copies(self) -> None:
        log, budget = self._log, self._space.budget
        if self._sharing_copy() and len(log.used_disks()) == log.copies_wanted:
            taken = {self.drives[disk] for disk in log.used_disks() if disk in self.drives}
            spares = self._spares.with_space(3 * budget.size.used_bytes + budget.reserve_bytes)
            apart = (
                disk for disk in spares if self.drives.get(disk) not in taken and self._spares.may_try(disk)
            )
            if joining := next(([disk] for disk in apart if log.begin_join(disk)), None):
                await self._keeper.checkpointer.store(joining)
        if (disk := self._sharing_copy()) and len(log.copy_disks()) > log.copies_wanted:
            await log.guard.in_thread([disk, self._keeper.disk], _hand_over_past, disk, self._keeper.disk)
            if disk == self._sharing_copy() and len(log.copy_disks()) > log.copies_wanted:  # none has failed
                log.drop([disk], "its drive has another copy")
                log.copies.excuse(disk)
                await log.guard.in_thread([disk], _empty, disk, False)

    def _staying(self, plan: Plan) -> list[Path]:
        return [disk for disk in self._log.copy_disks() if disk not in plan.unwanted]

    async def _add_copies(self, plan: Plan) -> None:
        log, budget = self._log, self._space.budget
        joining = [disk for disk in plan.fast if disk not in log.used_disks()]
        if len(staying := self._staying(plan)) < len(log.copy_disks()):
            spares = self._spares.with_space(3 * budget.size.used_bytes + budget.reserve_bytes)
            lacking = max(0, plan.copies - len(staying) - len(joining))
            joining += [disk for disk in spares if disk not in joining][:lacking]
        self._emptied -= {*joining}
        if joining := [disk for disk in joining if log.begin_join(disk)]:
            await self._keeper.checkpointer.store(joining)

    async def _move_state(self, plan: Plan) -> None:
        disk, staying = self._keeper.disk, self._staying(plan)
        targets = [each for each in plan.fast if each in staying]
        if disk in plan.unwanted:
            targets = targets or staying
        if (
            targets
            and disk not in targets
            and (targets := self._space.with_headroom(targets, for_state=True))
        ):
            await self._keeper.relocate_state(targets[0])

    async def _drop_copies(self, plan: Plan) -> None:
        log = self._log
        for disk in [
            *(each for each in plan.unwanted if each in log.copy_disks()),
            *self._staying(plan)[::-1],
        ]:
            if self._is_needless(disk, plan):
                heir = self._keeper.disk
                await log.guard.in_thread([disk, heir], _hand_over_past, disk, heir)
            if self._is_needless(disk, plan):  # a disk may have failed meanwhile
                log.drop([disk], "the metadata has moved")
                log.copies.failures.pop(disk, None)

    def _is_needless(self, disk: Path, plan: Plan) -> bool:
        staying = self._staying(plan)
        if disk in plan.fast or disk == self._keeper.disk or self._keeper.disk not in staying:
            return False
        if disk in plan.unwanted:
            return len(staying) >= min(plan.copies, self._spares.count)
        return self._keeper.disk in plan.fast and len(staying) > plan.copies

    async def _empty_others(self, plan: Plan) -> None:
        """Give back the space of dropped copies, also of those that a crash has left."""
        log = self._log
        for disk in [*plan.unwanted, *(self._spares.unused() if plan.fast else ())]:
            if len(log.copy_disks()) < min(plan.copies, self._spares.count) or self._keeper.is_copying:
                return
            if disk in self._emptied or disk in log.used_disks() or disk == self._keeper.disk:
                continue
            with suppress(OSError):  # it is tried again in the next round
                await log.guard.in_thread([disk], _empty, disk, disk in plan.unwanted)
                self._emptied.add(disk)


def _hand_over_past(disk: Path, heir: Path) -> None:
    """Copy the segments that wait for the history, if the node keeps one and there is space."""
    if not files.past_path(disk, 0).parent.exists():
        return
    files.past_path(heir, 0).parent.mkdir(exist_ok=True)
    for first in set(files.past_segments(disk)).difference(files.past_segments(heir)):
        source = files.past_path(disk, first)
        with suppress(OSError):  # it was condensed meanwhile, or a search names the entries as missing
            if spare_disks.free_bytes(heir) > 8 * source.stat().st_size:
                copy_checkpoint(source, files.past_path(heir, first))


def _empty(disk: Path, with_folder: bool) -> None:
    files.remove_copy(disk)
    parts: Sequence[str] = ("",) if with_folder else _PARTS
    for name in parts:
        with suppress(FileNotFoundError):
            shutil.rmtree(disk / "metadata" / name)
