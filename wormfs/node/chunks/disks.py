"""Opens the disks of a node's configuration, at its start and when they are mounted later.

A node forms a new cluster only on disks that never belonged to one. Its records outside of the disks
(home.py) distinguish an empty disk from one that is not mounted, even when no disk is mounted.

A disk that hangs counts as missing until it answers: the node opens each disk in a thread of its own.
"""

import logging
import shutil
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import trio

from wormfs.core.errors import DiskError, InvalidError, WormError
from wormfs.metadata.log import pointers
from wormfs.metadata.log.disks import CopyList
from wormfs.node.chunks.disk_calls import ANSWER_S, NO_ANSWER, DiskCalls
from wormfs.node.chunks.home import RECORDS_NAME, Home, KnownDisk
from wormfs.node.chunks.inspection import FORGET, InspectedDisk, inspect, lacks_newest, one_cluster
from wormfs.node.chunks.moved_disks import from_other_nodes, set_aside
from wormfs.node.fast_disks import folders
from wormfs.node.fast_disks.planner import FastDisks
from wormfs.settings.node import NodeConfig
from wormfs.store.chunk_store import ChunkStore
from wormfs.store.disk import Disk, DiskIdentity, check_unused, forget_cluster, read_identity
from wormfs.store.late_mounts import HomeMounts, forget_home_mounts
from wormfs.system.retry import retry
from wormfs.system.service_manager import reported_wait
from wormfs.system.worker import NodeWorker, item

WAIT_S = 30.0
"""How long a node with recorded disks waits for them at its start. Then systemd starts it again.

While a disk hangs, the node goes on waiting: its process could not end.
"""
LOOK_S = 2.0
"""How often the node looks for disks that were mounted later."""
SOON_S = 0.2
"""The same at the start, and while a disk has no number yet."""
RELEASE_S = 60.0
"""A disk that hangs for so long is left behind with its thread."""
DETACHED = "it was detached"
log = logging.getLogger(__name__)


class DiskList:
    """The setting `disks` of one process. `wormfs disk add` and `detach` change it while the node runs."""

    def __init__(self, config: NodeConfig, reload: Callable[[], NodeConfig] | None = None) -> None:
        """`reload`: reads the configuration again. It blocks, and raises ConfigError."""
        self.paths = config.disks
        self.classes, self.drives = config.disk_classes, config.disk_drives
        self.reload = reload or (lambda: config)
        self.home_mounts = HomeMounts([config.home and config.home / RECORDS_NAME, config.security_folder])
        """As at the start of the process, which took its user and its role from `home` as it was then."""

    def applied(self, config: NodeConfig) -> NodeConfig:
        """The configuration with the disks as they are now, for a node that starts again in this process."""
        return replace(config, disks=self.paths, disk_classes=self.classes, disk_drives=self.drives)


class NodeDisks:
    """`disks`: the disks in use. The list changes when disks are mounted, added or detached."""

    def __init__(self, config: NodeConfig, listed: DiskList | None = None) -> None:
        self.listed = listed or DiskList(config)
        self._config = config
        self._is_sole_holder = config.is_master  # of the cluster's metadata
        self._home = Home(config.home)
        self._paths = [path.absolute() for path in config.disks]
        self._known = self._home.known(self._paths)
        self.missing: dict[Path, str] = {}  # path -> why no disk is in use there
        self._noted: set[str] = set()
        self._arrived: dict[str, int] = {}  # uuid -> the node that a disk has come from
        self._opening = threading.Lock()  # for the list of disks; a thread may outlive its task
        self._looks = DiskCalls[InspectedDisk]()
        self._fast_looks = DiskCalls[CopyList | None]()
        self._opens = DiskCalls(Disk.close)
        self._checks = DiskCalls[None]()
        self._store: Callable[[], ChunkStore | None] = lambda: None
        self.disks: list[Disk] = []
        self.fast = FastDisks(config, self.disks)

    async def open(self, *, is_seeding: bool = False) -> None:
        """Open the disks that are mounted. A node with recorded disks waits for them.

        `is_seeding`: its metadata is moving to etcd, and no other server has it yet.
        Raises DiskError when too few can be used, WrongClusterError when they belong to several clusters.
        """
        for problem in self._config.class_problems():
            log.warning("%s", problem)
        self._is_sole_holder = self._config.is_master or is_seeding
        began_s = time.monotonic()

        def failed(error: DiskError) -> None:
            if not self._hanging() and (not self._known or time.monotonic() >= began_s + WAIT_S):
                raise error
            report(error.message)

        attempt = partial(trio.to_thread.run_sync, self._open, began_s)
        with reported_wait("for disks", log) as report:
            await retry(attempt, on=DiskError, pause_s=SOON_S, failed=failed)
        for folder in self._fast_looks.late:
            self.fast.fail(folder, NO_ANSWER)

    def _hanging(self) -> list[Path]:
        return [*self._looks.late, *self._opens.late]

    def _open(self, began_s: float) -> None:
        """One attempt of the wait that began at this monotonic time. After an error no disk is open."""
        found, problems = self._look(self._paths)
        cluster_id = one_cluster(found, self._known.values())
        if not found:
            raise DiskError(_summary(problems))
        if point := self.listed.home_mounts.missing(
            one for each in found.values() for one in each.home_mounts
        ):
            raise DiskError(
                f"{point} is not mounted, and it had this node's identity or records: mount it, or, if it is "
                f"lost for good, {FORGET}"
            )
        named = folders.remembered(self._config, [each.pointer for each in found.values() if each.pointer])
        fast = [call.result() for call in self._fast_looks.each(named, folders.probe).values()]
        identities = {path: each.identity for path, each in found.items()}
        recorded = {known.uuid for known in self._known.values()}
        moved = from_other_nodes(self._config, identities, recorded, silent=self._fast_looks.late)
        own = {path: each._replace(copy=None) if path in moved else each for path, each in found.items()}
        self._require_metadata(cluster_id, own, found, fast, began_s)
        # The node registers under the number on its first disk.
        self._use(sorted(found, key=lambda path: path in moved), cluster_id, problems, moved)
        try:
            if not self.disks:
                raise DiskError(_summary(problems))  # noqa: TRY301
            self._require_metadata(cluster_id, own, [disk.path for disk in self.disks], fast, began_s)
        except DiskError:
            while self.disks:
                self.disks.pop().close()
            raise

    def _require_metadata(
        self,
        cluster_id: str,
        found: Mapping[Path, InspectedDisk],
        usable: Collection[Path],
        fast: Sequence[CopyList | None],
        began_s: float,
    ) -> None:
        """Raise DiskError when the newest metadata may be on disks that are not usable: older would be used.

        A replica waits only for ANSWER_S, because other servers have the metadata, too.
        """
        if not cluster_id and (hanging := [path for path in self._hanging() if path not in usable]):
            raise DiskError(f"{hanging[0]}: {NO_ANSWER}, and the node's cluster may be on it")
        config, uuids = self._config, {each.uuid for each in found.values()}
        unread = [known for known in self._known.values() if known.uuid not in uuids]
        sick = {path: each.copy for path, each in found.items() if path not in usable}
        is_behind = lacks_newest(
            [*(found[path].copy for path in usable), *fast],
            [(known.log_id, known.generation) for known in unread]
            + [(copy.log_id, copy.generation) for copy in sick.values() if copy],
            max((known.generation for known in self._known.values()), default=0),
        )
        # The records lag, so any m+1 disks that cannot be read may have all copies.
        unknown = {*(Path(known.path) for known in unread), *self._looks.late}
        count = len({*self._known, *unknown, *(() if self._known else found)})
        if self._is_sole_holder:
            must_wait = is_behind or len(unknown) >= min(config.policy.m + 1, count)
        else:
            must_wait = (
                is_behind and config.metadata.engine == "etcd" and time.monotonic() < began_s + ANSWER_S
            )
        if must_wait:
            away = sorted(map(str, {*unknown, *sick}))
            raise DiskError(
                f"{len(away)} of {count} disks of cluster {cluster_id} are not here ({', '.join(away)}), and "
                "its newest metadata may be on them: bring them back, or, if they are lost for good, "
                f"{FORGET}"
            )

    def check(self) -> list[str]:
        """Why some disks could not be used now; changes nothing. Raises WrongClusterError."""
        found, problems = self._look(self._paths)
        one_cluster(found, self._known.values())
        for path in [path for path, each in found.items() if each.identity is None]:
            try:
                check_unused(path)
            except FileNotFoundError:  # the node makes it
                continue
            except (DiskError, OSError) as error:
                problems[path] = (
                    error.message if isinstance(error, DiskError) else f"{path}: {error.strerror}"
                )
        return [*problems.values(), *self._config.class_problems()]

    def _use(
        self, paths: Iterable[Path], cluster_id: str, problems: dict[Path, str], moved: Collection[Path]
    ) -> None:
        def open_one(path: Path) -> Disk:
            disk = Disk.open(path, cluster_id=cluster_id)
            named = replace(self._config, disk_classes=self.listed.classes, disk_drives=self.listed.drives)
            disk.named_class, disk.named_drive = named.class_of(path), named.drive_of(path)
            self._settle(disk, is_moved=path in moved)
            self.listed.home_mounts.record(path)
            return disk

        for path, call in self._opens.each(paths, open_one).items():
            try:
                self.disks.append(call.result())
            except WormError as error:
                problems[path] = error.message
        problems |= {path: f"{path}: {NO_ANSWER}" for path in self._opens.late}
        for path, problem in problems.items():
            if self.missing.get(path) != problem:
                log.error("a disk cannot be used: %s", problem)
        self.missing = problems

    def _settle(self, disk: Disk, *, is_moved: bool) -> None:
        """Keep another node's metadata on an open disk out of this node's. Raises DiskError."""
        if is_moved:
            self._arrived[disk.uuid] = disk.node
        put_aside = partial(set_aside, disk.path, disk.node)
        try:
            if self._config.metadata.engine == "embedded" and not self._config.is_master:
                # It may be the master's only copy, until a master has answered.
                if (disk.path / "metadata").exists():
                    disk.before_move = put_aside
            elif is_moved:
                put_aside()
        except OSError as error:
            disk.close()
            raise DiskError(
                f"{disk.path}: its folder `metadata` cannot be renamed: {error.strerror}"
            ) from error

    def _look(self, paths: Sequence[Path]) -> tuple[dict[Path, InspectedDisk], dict[Path, str]]:
        """What is at the usable paths, and why other paths are not usable. Changes nothing."""

        def look(path: Path) -> InspectedDisk:
            return inspect(path, self._known.get(path), only_mounted=self._config.mounted_disks)

        found: dict[Path, InspectedDisk] = {}
        problems: dict[Path, str] = {}
        for path, call in self._looks.each(paths, look).items():
            try:
                found[path] = call.result()
            except DiskError as error:
                problems[path] = error.message
        return found, {path: f"{path}: {NO_ANSWER}" for path in self._looks.late} | problems

    async def watch(self, store: Callable[[], ChunkStore | None]) -> None:
        """Record the disks, open those that are mounted later, and close dead ones, until cancelled.

        The node's role registers a new disk, which gives the disk its number. Then `store` serves it.
        """

        self._store = store

        async def look() -> None:
            if worker.round_count:
                with item("late disks"):
                    await trio.to_thread.run_sync(self.open_late, abandon_on_cancel=True)
            for disk in list(self.disks):
                with item(disk.path):
                    if disk.number and disk.online:
                        await trio.to_thread.run_sync(self._home.note, disk, abandon_on_cancel=True)
                        self._noted.add(disk.uuid)
                    # So that it can be unmounted. The lock on another disk still shows that the node runs.
                    if disk.is_dead and any(each.online for each in self.disks):
                        await trio.to_thread.run_sync(disk.close, abandon_on_cancel=True)
                    self.serve(disk)

        def pause_s() -> float:
            return SOON_S if any(disk.uuid not in self._noted for disk in self.disks) else LOOK_S

        worker = NodeWorker("new-disks", "opens disks that are mounted late", log, level=logging.WARNING)
        await worker.run(look, pause_s, at_once=True)

    def _check_unserved(self) -> None:
        """The store checks only its own disks. A new one may have hung, or been full, before it got there."""
        if (store := self._store()) is not None:
            away = {
                disk.path: disk for disk in self.disks if not (disk.online or disk.is_dead or store.has(disk))
            }
            self._checks.each(away, lambda path: away[path].check(probe=False))

    def serve(self, disk: Disk) -> bool:
        """Give a disk to the store once the master has accepted it. True if both have happened."""
        store = self._store()
        if store is None:
            return False
        store.expects = self._is_accepted_soon
        if disk.number and disk.online and disk.refusal == "" and not store.has(disk):
            store.add_disk(disk)
            log.info("disk %d (%s) is served", disk.number, disk.path)
        return disk.refusal == "" and store.has(disk)

    def _is_accepted_soon(self, number: int) -> bool:
        return any(disk.number == number and disk.online and not disk.refusal for disk in self.disks)

    def at(self, path: Path) -> Disk | None:
        """The disk that was opened at a path, be it online or not."""
        return next((disk for disk in self.disks if disk.path == path), None)

    async def add(self, path: Path) -> None:
        """Use the disk that is at a path now, also in place of one that has gone or failed there.

        `missing` says why it cannot be opened. Raises as `detach`.
        """
        if (disk := self.at(path)) is not None:
            await trio.to_thread.run_sync(partial(disk.check, probe=False), abandon_on_cancel=True)
            if disk.online:
                return
        identity = await trio.to_thread.run_sync(identity_at, path, abandon_on_cancel=True)
        uuid = identity and identity["uuid"]  # it may have had another mount point
        for gone in [each for each in self.disks if not each.online and (each is disk or each.uuid == uuid)]:
            if self.disks == [gone]:
                raise InvalidError(f"{gone.path} was the node's only disk: restart the node to use {path}")
            await self._release(gone)
        if path not in self._paths:
            self._list([*self._paths, path])
        if path in self._known and not self._known[path].mounted:  # the admin has named it on purpose
            await self._forget(path)
        await trio.to_thread.run_sync(self.open_late, path, abandon_on_cancel=True)

    def _leaving(self, path: Path) -> Disk | None:
        disk = self.at(path)
        if disk is not None and not any(each.online for each in self.disks if each is not disk):
            raise InvalidError("no other disk of this node is online: add one first, or stop the node")
        return disk

    async def vacate(self, path: Path) -> None:
        """Move the node's metadata off a disk that is about to be detached. Raises as `detach`."""
        if (disk := self._leaving(path)) is not None:
            await self.fast.vacate(disk)

    async def detach(self, path: Path) -> None:
        """Stop using a path for good. Raises InvalidError for the last disk, and as FastDisks.vacate."""
        disk, paths = self._leaving(path), self._paths
        self._list([each for each in paths if each != path])
        try:
            if disk is not None:
                await self._release(disk)
        finally:
            if self.at(path) is not None:
                self._list(paths)
        self.missing = {each: why for each, why in self.missing.items() if each != path}
        await self._forget(path)

    async def _forget(self, path: Path) -> None:
        self._known.pop(path, None)
        await trio.to_thread.run_sync(self._home.forget, path)

    def _list(self, paths: list[Path]) -> None:
        self._config = replace(self._config, disks=tuple(paths))
        self._paths, self.listed.paths = paths, self._config.disks
        self.fast.reconfigure(self._config)

    async def _release(self, disk: Disk) -> None:
        is_vacated = await self.fast.vacate(disk)
        self.disks.remove(disk)

        def release() -> None:
            if is_vacated:
                shutil.rmtree(disk.path / "metadata", ignore_errors=True)
            disk.release(DETACHED)

        with trio.move_on_after(RELEASE_S, shield=True):
            if (store := self._store()) is not None:
                await store.release(disk, DETACHED)
            await trio.to_thread.run_sync(release, abandon_on_cancel=True)

    def open_late(self, *replaced: Path) -> None:
        """Open the disks that were mounted since the last look; `missing` says why others are not in use.

        `replaced`: paths where a new disk may have taken the place of one that hangs.
        """
        with self._opening:
            self._looks.abandon(replaced)
            self._opens.abandon(replaced)
            self._open_late()
            self._check_unserved()

    def _open_late(self) -> None:
        used = {disk.path for disk in self.disks}
        missing = [path for path in self._paths if path not in used]
        cluster_id = self.disks[0].cluster_id
        found, problems = self._look(missing)
        served = {disk.uuid: disk.path for disk in self.disks}
        own = {disk.node for disk in self.disks if self._arrived.get(disk.uuid) != disk.node}
        for path, each in list(found.items()):
            if each.uuid in served:
                del found[path]
                problems[path] = f"{path}: a copy of the disk at {served[each.uuid]}: take one of them away"
        moved = [path for path, each in found.items() if each.identity and each.identity["node"] not in own]
        self._use(found, cluster_id, problems, moved)

    def forget_missing(self) -> list[KnownDisk]:
        """Delete the records of disks that are not at their paths now; returns these records.

        A new disk that was begun at such a path may then join any cluster.
        """
        pointers.forget_sequences(self._paths)
        for path in self._paths:
            forget_home_mounts(path)
        missing = []
        for path, known in self._known.items():
            try:
                identity = read_identity(path)
                if identity is not None and identity["uuid"] == known.uuid:
                    continue
                forget_cluster(path)
            except (DiskError, OSError) as error:
                log.warning("%s cannot be read, and counts as missing: %s", path, error)
            self._home.forget(path)
            missing.append(known)
        return missing

    def close(self) -> None:
        """Close the disks."""
        self.fast.close()
        self._opens.abandon(self._opens.late)
        for disk in self.disks:
            disk.close()


def identity_at(path: Path) -> DiskIdentity | None:
    """The identity of the disk at a path; None also if it cannot be read."""
    with suppress(DiskError, OSError):
        return read_identity(path)
    return None


def _summary(problems: dict[Path, str]) -> str:
    """One line for any number of problems."""
    first, *others = problems.values()
    return first + (f"; and {len(others)} other disks cannot be used" if others else "")
