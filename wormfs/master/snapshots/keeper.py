"""Takes and deletes snapshots: on request, and by the schedules. Purges deleted ones in the background."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import cache, partial

import trio

from wormfs.core.errors import NoSpaceError, NotFoundError
from wormfs.core.features import Feature
from wormfs.core.model.mirrors import MirrorRole
from wormfs.core.model.records import Snapshot
from wormfs.core.model.retention import NO_LOCK, Lock
from wormfs.core.model.snapshot_inodes import parts_of, slot_of, time_name
from wormfs.core.model.snapshot_sets import CLUSTER, SnapshotSet
from wormfs.core.namespace.retained import snapshot_lock
from wormfs.core.namespace.snapshots import (
    HIDDEN,
    PLAIN,
    TEMPORARY,
    Due,
    Wanted,
    decide_delete,
    decide_purge,
    decide_take,
    due,
    parse_schedule,
    snapshot_named,
    turns,
)
from wormfs.core.shares.membership import share_with
from wormfs.core.state import Touch
from wormfs.master.service import MasterService
from wormfs.master.snapshots.space import SnapshotSpace
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.system.worker import Worker, is_due, item

log = logging.getLogger(__name__)

PURGED_ROWS = 200
"""Rows of one log entry. Other requests wait for some milliseconds then."""
LOOK_S = 1.0
SHARES_AT_ONCE = 16
"""So many shares follow their schedules at a time: one may have to wait for a dead mount."""


class SnapshotKeeper:
    """One for each mastership. The state knows what is left to do, so a change of master does not matter."""

    def __init__(self, machine: Machine, master: MasterService) -> None:
        self._machine = machine
        self._master = master
        self._in_use: set[str] = set()  # temporary snapshots
        self._temporary_count = 0
        self._idle: dict[int, tuple[SnapshotSet, object]] = {}  # by share: nothing is due while these stay
        self._purging = Worker(
            "snapshot-purge", "frees what deleted snapshots held", log, level=logging.DEBUG
        )
        self.space = SnapshotSpace(machine)

    async def take(
        self,
        name: str,
        period: str = "",
        lock: Lock = NO_LOCK,
        wanted: Wanted = PLAIN,
        *,
        flushes: bool = True,
    ) -> Snapshot:
        """Take a durable snapshot. It has every change that any mount answered before this call.

        If a mount cannot flush, the snapshot is taken all the same, and `is_incomplete`.
        Without `flushes` it has only what mounts have committed, and none of their dirty data.
        Raises as decide_take; NotSupportedError during an upgrade.
        """
        machine = self._machine
        await self._master.admit()
        self._master.formats.require(
            Feature.SHARE_SNAPSHOTS if wanted.share or wanted.note else Feature.SNAPSHOTS
        )
        if period not in HIDDEN and (shortage := machine.keeper.short_of_space):  # `send` only reads
            raise NoSpaceError(shortage)
        decide = partial(
            decide_take, name=name, period=period, lock=lock, now_ns=machine.now_ns(), wanted=wanted
        )
        machine.read(decide)  # a bad name disturbs no mount
        unflushed: set[int] = set()
        if flushes and (wanted.of_working_tree or not machine.keeper.identity.mirrors.shown(wanted.share)):
            unflushed = await self._flush_clients(wanted.share)
        machine.change(partial(decide, is_incomplete=bool(unflushed)))
        taken = machine.read(lambda state: snapshot_named(state, name, wanted.share))
        if unflushed:
            log.warning(
                "the snapshot %s of %s may lack data that was not synced: these clients could not flush: %s",
                name,
                self._describe(wanted.share),
                ", ".join(map(str, sorted(unflushed))),
            )
        await self._settle(taken)
        return taken._replace(is_incomplete=bool(unflushed))  # during an upgrade the state has no mark

    async def _flush_clients(self, share: int) -> set[int]:
        """Have all dirty data of a share, or of the cluster, committed. Returns the sessions that cannot."""
        began_s = trio.current_time()
        await self._master.admit_to_content(share)
        dirty = self._master.recalls.still_dirty(began_s)
        return self._machine.read(
            lambda state: {
                session for session, inode in dirty if share in (CLUSTER, share_with(state, inode))
            }
        )

    async def delete(self, name: str, share: int = CLUSTER) -> None:
        """Delete a snapshot, durably. Raises NotFoundError, RetainedError."""
        await self._master.admit()
        gone = self._machine.read(lambda state: snapshot_named(state, name, share))
        self._machine.change(lambda state: decide_delete(state, name, share))
        self.space.forget(gone)
        self._purging.wake()
        await self._settle(gone)

    async def _settle(self, snapshot: Snapshot) -> None:
        """Recall each `.snapshots` and the snapshot's open files; wait until the change is durable.

        Other leases of the snapshot's inodes expire within seconds, and no path leads to these inodes.
        """
        sequence = self._machine.sequence
        await self._master.recall(self._machine.read(partial(self._touched_by, snapshot=snapshot)))
        await self._machine.log.wait_durable(sequence)

    def _touched_by(self, state: SqliteState, snapshot: Snapshot) -> list[Touch]:
        leases, touched = self._master.leases, []
        for inode in leases.shown:
            shown = parts_of(inode)
            if not shown.slot and snapshot.period in HIDDEN:
                continue
            if shown.slot and not (shown.slot == slot_of(snapshot.number) and leases.is_open(inode)):
                continue
            if snapshot.share and state.kept.share_of(shown.inode) != snapshot.share:
                continue
            name = time_name(snapshot.taken_ns) if shown.depth else snapshot.name.encode()
            touched.append(Touch(inode, data=True) if shown.slot else Touch(inode, (name,)))
        return touched

    @asynccontextmanager
    async def temporary(
        self, share: int = CLUSTER, *, of_working_tree: bool = False
    ) -> AsyncIterator[Snapshot]:
        """A snapshot that `.snapshots` does not list. `run` deletes it after the block. Raises as `take`."""
        self._temporary_count += 1
        name = f"{TEMPORARY}-{self._machine.epoch}-{self._temporary_count}"
        self._in_use.add(name)
        try:
            yield await self.take(name, TEMPORARY, wanted=Wanted(share, of_working_tree=of_working_tree))
        finally:
            self._in_use.discard(name)
            self._idle.pop(share, None)

    async def run(self) -> None:
        """Follow the schedules, purge, and count space, until cancelled."""
        await self._master.wait_kept_entries()
        schedule = Worker(
            "snapshot-schedule", "takes and deletes snapshots by the schedules", log, level=logging.WARNING
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._purging.run, self._purge, LOOK_S)
            nursery.start_soon(self.space.run)
            await schedule.run(self._follow_schedules, LOOK_S)

    async def _follow_schedules(self) -> None:
        sets, now_ns = self._machine.keeper.identity.snapshots.sets, self._machine.now_ns()
        turns_of = cache(lambda schedule: turns(parse_schedule(schedule), now_ns))
        self._idle = {share: each for share, each in self._idle.items() if each[0] is sets.get(share)}
        due = [
            share for share, own in sets.items() if self._idle.get(share, (0, 0))[1] != turns_of(own.schedule)
        ]
        if not due:
            return
        shares = iter(due)

        async def follow_some() -> None:
            for share in shares:
                own = self._machine.keeper.identity.snapshots.of(share)
                if not any(wanted := self._due(share, own, now_ns)):
                    self._idle[share] = own, turns_of(own.schedule)
                elif is_due(what := self._describe(share)):
                    with item(what, passes=()):
                        await self._follow(share, wanted)
                await trio.lowlevel.checkpoint()

        async with trio.open_nursery() as nursery:
            for _ in range(SHARES_AT_ONCE):
                nursery.start_soon(follow_some)

    def _describe(self, share: int) -> str:
        found = self._machine.keeper.identity.shares.all.get(share)
        return "the whole cluster" if found is None else f"the share {found.name}"

    def _due(self, share: int, own: SnapshotSet, now_ns: int) -> Due:
        mirror = self._machine.keeper.identity.mirrors.all.get(share)
        has_no_copy = mirror is not None and mirror.role == MirrorRole.TARGET and not mirror.synced_ns
        wanted = due(parse_schedule("" if has_no_copy else own.schedule), own.in_order, now_ns)
        left = [each.name for each in own.in_order if each.period == TEMPORARY]
        wanted.delete.extend(name for name in left if name not in self._in_use)
        return wanted

    async def _follow(self, share: int, wanted: Due) -> None:
        for name in wanted.delete:
            with suppress(NotFoundError):  # somebody was faster
                if self._machine.read(partial(_lock_of, name=name, share=share)) == NO_LOCK:
                    await self.delete(name, share)
        for name, period in wanted.take:
            await self.take(name, period, wanted=Wanted(share))

    async def _purge(self) -> None:
        while self._machine.keeper.identity.snapshots.deleted:
            began_s = trio.current_time()
            self._machine.change(lambda state: decide_purge(state, PURGED_ROWS))
            await trio.sleep(2 * (trio.current_time() - began_s))  # users get two thirds of the time
            await self._machine.log.confirm()


def _lock_of(state: SqliteState, name: str, share: int) -> Lock:
    return snapshot_lock(state, snapshot_named(state, name, share))
