"""Decides which fast disks hold a node's metadata now. metadata/mover.py then moves it.

A fast disk keeps its copy until it fails or fills up, or the setting changes: no measurement takes it away.
"""

import logging
import shutil
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import filterfalse
from pathlib import Path
from typing import NamedTuple

import trio

from wormfs.client.stopping import nodes_by_host
from wormfs.core.features import Feature
from wormfs.core.placement.fast_disks import is_one_copy_enough, needed_free_bytes
from wormfs.core.placement.hardware import DiskHardware
from wormfs.core.wording import human_bytes, plain_reason
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log import pointers
from wormfs.metadata.log.disks import free_inodes, read_copy_list
from wormfs.metadata.log.pointers import Pointer
from wormfs.metadata.mover import Plan
from wormfs.metadata.replica import REPLICA_COPIES
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.node.fast_disks import folders
from wormfs.node.fast_disks.survey import Calls, SpeedSurvey
from wormfs.rpc.hardware_messages import hardware_message
from wormfs.rpc.v1.cluster_pb2 import MetadataPlace
from wormfs.settings.node import NodeConfig, host_of
from wormfs.store.disk import Disk
from wormfs.system.hardware import hardware_of
from wormfs.system.mount_table import read_mounts
from wormfs.system.worker import NodeWorker

LOOK_S = 1.0
RETRY_MIN_S = 60.0
RETRY_MAX_S = 3600.0
"""The pause before a fast disk that has failed is tried again doubles between these."""
POINTER_S = 30.0
"""Data disks without a copy learn so often how far the log is."""
STOP_S = 2.0
INODES_NEEDED = 256
_NOT_ENCRYPTED = MetadataPlace(
    problem="is not encrypted, unlike a data disk", remedy="encrypt it, or name it in `metadata.fast_disks`"
)
log = logging.getLogger(__name__)
Replicas = Callable[[], Awaitable[Collection[int]]]
"""Gives the nodes with an online replica; none while this node does not belong to a master."""


class _Failure(NamedTuple):
    reason: str
    pause_s: float
    until_s: float


class FastDisks:
    """Of one node. `disks`: its data disks; the list may grow."""

    def __init__(self, config: NodeConfig, disks: Sequence[Disk]) -> None:
        self._config = config
        self.repair_after_s = config.repair_after_s
        self._disks = disks
        self._data_paths = {path.absolute() for path in config.disks}
        self._changed = trio.Event()
        self._survey = SpeedSurvey(config.home and config.home.absolute())
        self._calls = Calls()
        self._locks = folders.FolderLocks()
        self._keeper: Callable[[], StateKeeper] | None = None
        self._outside: list[Path] = []  # locked folders that may have metadata
        self._fast: tuple[Path, ...] = ()  # in the last plan, or at the last run
        self._failures: dict[Path, _Failure] = {}
        self._hardware: dict[Path, DiskHardware] = {}  # of the folders outside of the data disks
        self._notes: dict[Path, MetadataPlace] = {}  # why a fast disk is not used
        self._written: dict[Path, tuple[Pointer | None, float]] = {}  # by data disk; and when
        self._many_replicas_s: float | None = None  # when there were last enough for one copy
        self.pointers: list[Pointer] = []  # as at the start
        self.reserves: dict[Path, int] = {}
        """By fast folder, the bytes that the metadata must leave free there."""

    # --- the start and the end ------------------------------------------------------------------

    async def open(self) -> None:
        """Find and lock the folders that have metadata. One that does not answer is left out."""
        self.pointers = pointers.read_all(disk.path for disk in self._disks)
        self._fast = tuple({Path(folder): None for each in self.pointers for folder in each.folders})
        self._written = {disk.path: (pointers.read(disk.path), -POINTER_S) for disk in self._disks}
        for folder in filterfalse(self.has_failed, folders.remembered(self._config, self.pointers)):
            try:
                await self._calls.on(folder, self._claim, folder)
            except FileNotFoundError, NotADirectoryError:
                continue
            except OSError as error:
                if folder in self._fast:  # else it was never used
                    self.fail(folder, plain_reason(error))

    async def open_late(self) -> None:
        """As `open`, for the folders that were not there, or had failed."""
        for folder in folders.remembered(self._config, self.pointers):
            if folder not in self._outside or self.has_failed(folder):
                with suppress(OSError):
                    await self._calls.on(folder, folders.probe, folder)
                    await self._calls.on(folder, self._claim, folder)
                    self._failures.pop(folder, None)

    def _claim(self, folder: Path) -> None:
        self._locks.take(folder)
        if read_copy_list(folder) and not folders.has_own_copy(folder, self._config, self.pointers):
            self._locks.release(folder)
        elif folder not in self._outside:
            self._outside.append(folder)

    def with_copies(self) -> tuple[Path, ...]:
        """The folders outside of the data disks on which to open the log."""
        return tuple(each for each in self._outside if not self.has_failed(each) and read_copy_list(each))

    def close(self) -> None:
        """Unlock the folders."""
        self._locks.close()

    def reconfigure(self, config: NodeConfig) -> None:
        """Go on with another list of data disks."""
        self._config = config
        self._data_paths.update(path.absolute() for path in config.disks)
        self._changed.set()
        self._changed = trio.Event()

    async def vacate(self, disk: Disk) -> bool:
        """Take the metadata off a data disk that is to leave. Raises as Mover.vacate.

        True: the disk's folder `metadata` is not needed any more.
        """
        if self._keeper is None:
            return False
        while disk.online and self._keeper().is_copying:  # noqa: ASYNC110 - rare, and the caller has a deadline
            await trio.sleep(LOOK_S)
        keeper, is_online = self._keeper(), disk.online
        if is_online:
            await keeper.mover.vacate(disk.path)
        else:
            keeper.disk_failed(disk.path)
        keeper.spare_disks.set_disks([each.path for each in self._disks if each is not disk])
        self._written.pop(disk.path, None)
        self._failures.pop(disk.path, None)
        return is_online

    def fail(self, folder: Path, reason: str) -> None:
        """Do without a fast disk for a while."""
        self._hardware.pop(folder, None)  # it may return on another drive
        before = self._failures.get(folder)
        pause_s = min(2 * before.pause_s, RETRY_MAX_S) if before else RETRY_MIN_S
        self._failures[folder] = _Failure(reason, pause_s, time.monotonic() + pause_s)
        log.warning("%s takes no metadata now: %s", folder, reason)

    def has_failed(self, folder: Path) -> bool:
        """Whether it is too early to try this folder again."""
        return folder in self._failures and time.monotonic() < self._failures[folder].until_s

    def note_failures(self, keeper: StateKeeper) -> None:
        """Do without the fast disks whose copies the log has dropped."""
        failures = keeper.log.copies.failures
        while failures:
            folder, reason = failures.popitem()
            if folder in self._fast or folder in self._outside:
                self.fail(folder, reason)
                if keeper.mover.plan is not None:
                    others = tuple(each for each in keeper.mover.plan.fast if each != folder)
                    keeper.mover.plan = replace(keeper.mover.plan, fast=others)

    # --- planning ---------------------------------------------------------------------------------

    async def run(self, keeper: Callable[[], StateKeeper], replicas: Replicas | None = None) -> None:
        """Plan until cancelled. `replicas`: None with the embedded engine."""
        self._keeper = keeper
        while len(self._config.disks) + len(folders.remembered(self._config, self.pointers)) < 2:
            await self._changed.wait()
        worker = NodeWorker("fast-disks", "keeps the metadata on the fast disks", log, level=logging.WARNING)
        try:
            await worker.run(lambda: self.look(keeper, replicas), LOOK_S, at_once=True)
        finally:
            if replicas is None or keeper().mover.plan is not None:  # else the replica may be an old one
                with trio.move_on_after(STOP_S, shield=True):
                    await self._point(keeper(), every_s=0)

    async def look(self, keeper_now: Callable[[], StateKeeper], replicas: Replicas | None = None) -> None:
        """One round."""
        if not self._config.metadata.fast_folders:
            await self._survey.look([disk.path for disk in self._disks])
        keeper = keeper_now()
        self.note_failures(keeper)
        if keeper.is_lost or not keeper.log.copy_disks() or not keeper.state.cluster.id:
            return
        candidates = self._candidates(keeper)
        if refusal := self._refusal(keeper):
            self._notes, candidates = dict.fromkeys(candidates[:1], refusal), []
        elif not (safe := [each for each in candidates if not self._would_expose(each)]):
            self._notes, candidates = dict.fromkeys(candidates, _NOT_ENCRYPTED), []
        else:
            candidates = safe
        if not candidates and not self._outside and not self._fast:
            if replicas is not None:  # it may have started with fewer disks
                keeper.log.copies_wanted = self._copies((), has_others=False)
            return
        online = await replicas() if replicas is not None else ()
        if replicas is not None and not online:
            return  # the copy that a move would delete may be the newest one
        has_others = self._has_other_servers(keeper.state, online)
        usable = await self._usable(candidates, keeper) if candidates else []
        copies = self._copies(usable, has_others=has_others)
        fast = [each for each in usable[:copies] if await self._is_made(each)]
        self._fast = tuple(fast)
        await self._forget_emptied(keeper)
        plan = Plan(copies, self._fast, tuple(self._unwanted(keeper)))
        if await self._point(keeper, POINTER_S, copies) or not fast:
            keeper.mover.plan = plan

    def _candidates(self, keeper: StateKeeper) -> list[Path]:
        """The fast folders, whatever their health and space; the best first."""
        config = self._config
        found = [folders.folder_on(each, config) for each in config.metadata.fast_folders]
        if not found:
            roots = [disk.path for disk in self._disks] + ([config.home.absolute()] if config.home else [])
            kept = {*self._failures, *{*self._fast, *self._outside}.intersection(keeper.log.used_disks())}
            places = {root: folders.folder_on(root, config) for root in roots}
            found = [place for root, place in places.items() if place in kept or self._survey.is_fast(root)]
        return sorted(found, key=lambda each: (each != keeper.disk, each not in keeper.log.used_disks()))

    def _would_expose(self, folder: Path) -> bool:
        """Only `auto` has a survey: a folder that the setting names may be plain."""
        return folder not in self._data_paths and self._survey.would_expose(folder.parent)

    def _refusal(self, keeper: StateKeeper) -> MetadataPlace | None:
        """Why no fast disk may be used."""
        if not self._config.metadata.uses_fast_disks:
            return MetadataPlace(problem="is not used", remedy="remove `metadata.fast_disks: none`")
        if not keeper.state.features.has(Feature.FAST_DISKS):
            return MetadataPlace(problem="is not used yet", remedy="run `wormfs upgrade finalize`")
        return None

    async def _usable(self, candidates: Sequence[Path], keeper: StateKeeper) -> list[Path]:
        """Those that work and have space, one of each drive, or of each device outside of the data disks."""
        usable: dict[object, Path] = {}
        notes = {}
        size_bytes, segment_bytes = keeper.read(SqliteState.size).used_bytes, keeper.log.segment_bytes
        disks = {disk.path: disk for disk in self._disks}
        for folder in candidates:
            disk, has_copy = disks.get(folder), folder in keeper.log.used_disks()
            if disk is None and folder in self._data_paths:  # not mounted, which `status` says already
                continue
            if disk is not None and (not disk.online or disk.is_slow):
                continue
            if not self.has_failed(folder):
                needed_bytes = needed_free_bytes(size_bytes, segment_bytes, has_copy=has_copy)
                try:
                    device, lacking = await self._calls.on(folder, self._space, folder, needed_bytes, disk)
                except OSError as error:
                    self.fail(folder, plain_reason(error))
                else:
                    if lacking:
                        notes[folder] = MetadataPlace(problem="is too full", remedy=lacking, is_full=True)
                    else:
                        drive = keeper.mover.drives.get(folder)
                        usable.setdefault(("drive", drive) if drive else disk or device, folder)
                    continue
            notes[folder] = MetadataPlace(
                problem=f"has failed ({self._failures[folder].reason})",
                remedy="check it; the node tries it again by itself",
                has_failed=True,
            )
        self._notes = notes
        return list(usable.values())

    def _space(self, folder: Path, needed_bytes: int, disk: Disk | None) -> tuple[int, str]:
        """The folder's device, and what to do if it lacks space."""
        root = folder if disk is not None else folder.parent
        if disk is None:
            if folder not in self._hardware:
                with suppress(OSError):  # it is tried again in the next round
                    self._hardware[folder] = hardware_of(root, read_mounts())
            reserve_bytes = folders.reserve_bytes(folder, self._config)
            self.reserves[folder] = reserve_bytes // 2  # writers stop there, if no data disk takes the copy
            needed_bytes += reserve_bytes
        lacking_bytes = needed_bytes - shutil.disk_usage(root).free
        remedy = f"free {human_bytes(lacking_bytes)} there" if lacking_bytes > 0 else ""
        return root.stat().st_dev, remedy or (
            "free inodes there" if free_inodes(root) < INODES_NEEDED else ""
        )

    def _has_other_servers(self, state: SqliteState, online: Collection[int]) -> bool:
        """Whether one copy is enough. An etcd member whose server is unknown counts as one of its own."""
        server_of, on_host = state.cluster.topology().server_of, nodes_by_host(state.cluster.nodes())
        members: set[int | str] = set()
        for endpoint in self._config.metadata.endpoints:
            servers = set(map(server_of, on_host.get(host_of(endpoint), ())))
            members.add(servers.pop() if len(servers) == 1 else endpoint)
        replicas = set(map(server_of, online))
        return is_one_copy_enough(replicas=len(replicas), members=len(members), m=state.policies.root.m)

    def _copies(self, usable: Sequence[Path], *, has_others: bool) -> int:
        """How many copies the node wants with these fast disks."""
        config, now_s = self._config, trio.current_time()
        if config.metadata.engine == "embedded":
            wanted = config.policy.m + 1
            has_outside = any(each not in self._data_paths for each in usable[:wanted])
            return max(wanted, 2) if has_outside else wanted  # a new system disk must not cost the only copy
        if has_others:
            self._many_replicas_s = now_s
        elif self._many_replicas_s is None and any(each.copies == 1 for each in self.pointers):
            self._many_replicas_s = now_s  # the others may be starting, too
        if not usable:
            return min(REPLICA_COPIES, len(self._disks))
        if not config.catalog_every_s:  # the data disks would have no metadata at all
            return REPLICA_COPIES
        if self._many_replicas_s is None or now_s > self._many_replicas_s + self.repair_after_s:
            return REPLICA_COPIES
        are_chosen = bool(config.metadata.fast_folders)
        return min(REPLICA_COPIES, max(1, sum(are_chosen or each in self._data_paths for each in usable)))

    async def _is_made(self, folder: Path) -> bool:
        if folder in self._data_paths or (folder in self._fast and folder in self._locks):
            return True
        try:
            await self._calls.on(folder, self._locks.make, folder)
        except OSError as error:
            self.fail(folder, plain_reason(error))
            return False
        if folder not in self._outside:
            self._outside.append(folder)
        return True

    def _unwanted(self, keeper: StateKeeper) -> list[Path]:
        """The folders to empty. One that has just failed may hang, and is left alone."""
        left = [each for each in self._outside if each not in self._fast]
        return [each for each in left if each in keeper.log.used_disks() or not self.has_failed(each)]

    async def _forget_emptied(self, keeper: StateKeeper) -> None:
        for folder in self._unwanted(keeper):
            if folder not in keeper.log.used_disks():
                with suppress(OSError):  # it is not empty yet
                    await self._calls.on(folder, folders.remove_if_emptied, folder)
                    self._outside.remove(folder)
                    self._locks.release(folder)

    async def _point(self, keeper: StateKeeper, every_s: float, copies: int = 0) -> bool:
        """Bring the data disks' pointers up to date. True if one of them is."""
        named = tuple(sorted(map(str, {*self._fast, *self._outside, *self._failures})))
        sequence = keeper.log.durable_sequence
        pointer = (
            Pointer(keeper.log.log_id, sequence, copies or keeper.log.copies_wanted, named) if named else None
        )
        now_s, current = trio.current_time(), []

        async def write(disk: Path) -> None:
            before, at_s = self._written.get(disk, (None, -POINTER_S))
            may_lag = now_s < at_s + every_s or disk in keeper.log.used_disks()
            with suppress(OSError):  # full and failed disks are reported elsewhere
                if pointer != (replace(before, sequence=sequence) if before and may_lag else before):
                    await self._calls.on(disk, pointers.write, disk, pointer)
                    self._written[disk] = pointer, now_s
                current.append(disk)

        async with trio.open_nursery() as nursery:
            for disk in self._disks:
                if disk.online:
                    nursery.start_soon(write, disk.path)
        return bool(current)

    # --- reporting --------------------------------------------------------------------------------

    def report(self) -> MetadataPlace | None:
        """For the heartbeat; None if the node keeps no metadata."""
        if self._keeper is None:
            return None
        place = self.place(self._keeper())
        for folder in place.folders:
            if found := self._hardware.get(Path(folder)):
                place.hardware.add(path=folder, hardware=hardware_message(found))
        return place

    def place(self, keeper: StateKeeper) -> MetadataPlace:
        """Where the metadata lies, and why not on a fast disk."""
        place = MetadataPlace()
        place.folders.extend(map(str, keeper.copy_disks()))
        place.state_folder, place.is_fast = str(keeper.disk), keeper.disk in self._fast
        for folder, note in self._notes.items():
            if note.has_failed or not place.is_fast:
                place.MergeFrom(note)
                place.problem = f"the fast disk of {folder} {note.problem}"
                break
        return place
