"""A node's copy of the metadata: its own log and checkpoints, and the state they make.

This log takes only entries that etcd has, so it never has to be cut back. The state of a master may be ahead
of the log, and is reset when the mastership ends.
"""

import os
import shutil
import sqlite3
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import trio

from wormfs.core.errors import (
    DataLossError,
    DiskError,
    NewerProgramError,
    NoSpaceError,
    UnavailableError,
)
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import prefix_end
from wormfs.metadata import upkeep
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log import disks as files
from wormfs.metadata.log import pointers
from wormfs.metadata.log.checkpoints import read_header
from wormfs.metadata.log.disk_guard import DiskGuard
from wormfs.metadata.log.embedded import SEGMENT_BYTES, EmbeddedLog
from wormfs.metadata.log.etcd import PAGE_BATCHES, EtcdLog
from wormfs.metadata.log.etcd_keys import DamagedBatchError, EtcdKeys, read_batch
from wormfs.metadata.log.evacuation import evacuate
from wormfs.metadata.log.port import LogRecord
from wormfs.metadata.log.recovery import remove_set_aside
from wormfs.metadata.log.spare_disks import free_bytes
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.space import NO_PLACES, NodeFolders
from wormfs.metadata.state.files import apply_record, state_path
from wormfs.metadata.warming import is_cold
from wormfs.system import damage
from wormfs.system.clocks import wall_time_ns
from wormfs.system.durable import fsync_folder

REPLICA_COPIES = 2
"""How many disks of a node hold its replica; other nodes hold replicas, too. One fast disk may be enough."""
TURN_ENTRIES, COLD_TURN_ENTRIES = 64, 4
"""So many entries are applied without a pause: the node also serves chunks, and sends heartbeats."""


class TrimmedError(DataLossError):
    """etcd has trimmed entries that are missing here: install a checkpoint of `floor` or later."""

    def __init__(self, message: str, floor: int) -> None:
        super().__init__(message)
        self.floor = floor


class GapError(DataLossError):
    """Entries are missing between this replica's end and the new ones: read them from etcd."""


class Replica:
    """Made by `open`; `run` must be running while the node serves."""

    def __init__(self, log: EmbeddedLog, keeper: StateKeeper, disks: Sequence[Path]) -> None:
        self.log = log
        self.keeper = keeper
        self._disks = list(disks)
        self.promised_sequence = pointers.promised(disks, log.log_id)
        """etcd had this entry before the start. The replica may lack it, if it comes from an old image."""
        self._care: trio.CancelScope | None = None  # of upkeep.run
        self._resting = trio.Event()  # upkeep.run has ended for an install
        self._installed = trio.Event()

    @classmethod
    def open(
        cls,
        disks: Sequence[Path],
        *,
        segment_bytes: int = SEGMENT_BYTES,
        places: NodeFolders = NO_PLACES,
        has_peers: bool = False,
        standby: Sequence[Path] = (),
        guard: DiskGuard | None = None,
    ) -> Replica:
        """Recover the replica on these disk folders and on `places.fast`, or begin an empty one.

        `has_peers`: give up what is damaged beyond repair here; `catch_up` then gets it from others.
        `standby`, `guard`: see EmbeddedLog.open. Only a replica that wants one copy gives up its last.
        Raises DataLossError, WrongClusterError, UnavailableError (no disk can be written).
        """
        folders = pointers.replica_folders(places.fast, disks)
        for disk in folders:
            shutil.rmtree(disk / "metadata" / "copy", ignore_errors=True)  # of a verification cut short
        wanted = [each.copies for each in pointers.read_all(disks)]
        copies = min(REPLICA_COPIES, max(wanted, default=len(disks)))
        log = EmbeddedLog.open(
            folders,
            copies=copies,
            segment_bytes=segment_bytes,
            has_peers=has_peers,
            standby=standby if copies == 1 else (),
            guard=guard,
        )
        try:
            keeper = StateKeeper(log, disks, places, has_peers=has_peers)
        except BaseException:
            log.close()
            raise
        keeper.spare_disks.keeps_other_copies = True
        with suppress(UnavailableError):  # the state's disk hangs: a care round rebuilds it on another
            keeper.checkpointer.replicate_now()
        return cls(log, keeper, disks)

    @property
    def sequence(self) -> int:
        """The last entry held."""
        return self.log.last_sequence

    @property
    def durable_sequence(self) -> int:
        """The last entry that survives a power cut."""
        return min(self.log.durable_sequence, self.sequence)

    @property
    def cluster_id(self) -> str:
        """The cluster's id; empty before the entry that formed the cluster is here.

        Raises UnavailableError while there is no state. A node reads the id before it stands for election,
        because it cannot lead without a state.
        """
        return self.keeper.state.cluster.id

    def close(self) -> None:
        """Commit, sync and close."""
        self.keeper.close()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Care for log and state until cancelled."""
        task_status.started()
        while True:
            self._resting = trio.Event()
            try:
                with trio.CancelScope() as self._care:
                    await upkeep.run(self.keeper, task_status=trio.TASK_STATUS_IGNORED)
            finally:
                self._resting.set()
            await self._installed.wait()  # only install() ends upkeep.run without a cancellation here

    async def apply_batch(self, value: bytes) -> None:
        """Apply the new entries of a batch in etcd's format. Raises as apply()."""
        batch = read_batch(value)
        await self.apply_in_turns(batch.first_sequence, batch.entries)

    async def apply_in_turns(self, first_sequence: int, entries: Sequence[bytes]) -> None:
        """As `apply_entries`, while other tasks go on."""
        at = max(0, self.sequence + 1 - first_sequence)
        while at < len(entries):
            if not self.keeper.is_lost:
                await self.keeper.state.background.wait()
            end = at + (COLD_TURN_ENTRIES if is_cold() else TURN_ENTRIES)
            self.apply_entries(first_sequence + at, entries[at:end])
            at = end
            if at < len(entries):
                await trio.lowlevel.checkpoint()

    def apply_entries(self, first_sequence: int, entries: Sequence[bytes]) -> None:
        """Apply those committed entries that are new. Raises as apply()."""
        numbered = enumerate(entries, first_sequence)
        self.apply([LogRecord(*entry) for entry in numbered if entry[0] > self.sequence])

    def apply(self, records: Sequence[LogRecord]) -> None:
        """Append the next committed entries to the log, and apply them if there is a state.

        Raises GapError when entries before them are missing, DataLossError for an entry of a newer program,
        UnavailableError when no disk takes an entry.
        """
        if records and records[0].sequence != self.sequence + 1:
            raise GapError(f"entry {records[0].sequence} of the metadata log cannot follow {self.sequence}")
        try:
            self.log.append_all(records)
        except NoSpaceError as error:
            raise UnavailableError(f"{error.message}; this replica goes on when there is space") from error
        finally:  # what the log took is applied, also when it has no space for the rest
            for record in records:
                if record.sequence <= self.sequence and not self.keeper.is_lost:
                    self._apply(record)

    def _apply(self, record: LogRecord) -> None:
        """Apply an entry that is in the log, unless a rebuilt state has it already."""
        state = self.keeper.state
        if record.sequence <= state.head.applied:
            return
        try:
            apply_record(state, record)
        except DataLossError as error:
            # A part of the entry may be applied: it must never be committed.
            state.rollback()
            kind = NewerProgramError if isinstance(error, NewerProgramError) else DataLossError
            raise kind(f"entry {record.sequence} of the metadata log: {error.message}") from error
        except sqlite3.Error as error:
            # The log has the entry, so the rebuilt state has it, too; without space now, a care round
            # rebuilds the state.
            with suppress(UnavailableError):
                self.keeper.rebuild_state(error)

    async def catch_up(self, client: EtcdClient, keys: EtcdKeys) -> int:
        """Apply all entries that etcd has behind this replica's end; returns the etcd revision that was read.

        Raises TrimmedError when etcd has trimmed entries that are missing here, DataLossError,
        UnavailableError.
        """
        while True:
            if self.keeper.needs_peer:
                raise TrimmedError(
                    "this replica is damaged: it needs another one's checkpoint", self.sequence
                )
            page = await client.range(keys.batch(self.sequence + 1), prefix_end(keys.log), limit=PAGE_BATCHES)
            try:
                for found in page.kvs:
                    try:
                        await self.apply_batch(found.value)
                    except DamagedBatchError as error:
                        damage.note(self._disks[0], error.message)
                        await self._apply_sound_copy(client, found.key)
            except GapError as error:
                floor = await read_floor(client, keys)
                if floor > self.sequence:
                    raise TrimmedError(
                        f"etcd holds the metadata log behind entry {floor}, this replica ends at "
                        f"{self.sequence}: it needs the checkpoint of another one",
                        floor,
                    ) from error
                raise
            if not page.more:
                if page.kvs:
                    remove_set_aside(self.log.copy_disks())
                return page.revision

    async def _apply_sound_copy(self, client: EtcdClient, key: bytes) -> None:
        """Apply a batch as another member of etcd has it. Raises TrimmedError if none has it whole."""
        for endpoint in client.addresses:
            with suppress(UnavailableError, DamagedBatchError):
                for found in (await client.range_at(endpoint, key)).kvs:
                    await self.apply_batch(found.value)
                    return
        raise TrimmedError(
            f"entry {self.sequence + 1} is damaged in etcd: this replica needs another one's checkpoint",
            self.sequence + 1,
        )

    # --- a checkpoint of another replica ----------------------------------------------------------

    def incoming(self) -> Path:
        """Where to write a peer's checkpoint for `install`. `open` removes what a crash leaves there.

        Raises UnavailableError when no disk holds the replica.
        """
        for disk in self.log.copy_disks():
            return disk / "metadata" / "snapshots" / "incoming"
        raise UnavailableError("no disk holds the metadata replica: bring a metadata disk back")

    async def install(self, file: Path) -> None:
        """Replace this replica by the checkpoint in `file`, a path from `incoming`, already verified.

        One rename switches over: after a crash the replica is the old one or the new one.
        Raises DataLossError when the checkpoint is not ahead of this replica; after any other error the
        replica is closed.
        """
        info = read_header(file)
        if info.sequence < self.sequence + (not self.keeper.has_asked_peer):
            raise DataLossError(
                f"{file}: the checkpoint is of entry {info.sequence}, this replica has {self.sequence}"
            )
        reopen = partial(self._reopen, file, info.sequence)
        await self._replace(reopen, f"{file}: the checkpoint cannot be installed")

    @property
    def has_lost_its_disk(self) -> bool:
        """Whether the disk of its only copy is gone or full, and there is a data disk for `begin_again`."""
        standby, keeper = self.log.copies.standby, self.keeper
        if not standby or len(copies := self.log.copy_disks()) > 1:
            return False
        if not copies:
            return keeper.is_lost or not self.log.used_disks()  # else the open state makes a new copy
        is_full = not files.has_space_to_start(copies[0]) or (
            keeper.is_lost and not keeper.space.budget.fits(copies[0])
        )
        needed_bytes = 4 * keeper.space.budget.size.used_bytes + keeper.space.budget.reserve_bytes
        with suppress(OSError):
            return is_full and any(free_bytes(disk) > needed_bytes for disk in standby)
        return False

    async def begin_again(self, disks: Sequence[Path]) -> None:
        """Replace this replica by one on these data disks: a copy, or an empty one that other servers fill.

        After an error the replica is closed.
        """
        left = next(iter(self.log.copy_disks()), self.keeper.disk)
        disks = [disk for disk in disks if disk != left]

        def reopen() -> tuple[EmbeddedLog, StateKeeper]:
            evacuate(left, disks, self.log.guard)
            self.keeper.close()
            # The spill folder may lie on the disk that hangs.
            places = replace(self.keeper.space.places, fast=(), spill=None)
            made = Replica.open(disks, segment_bytes=self.log.segment_bytes, places=places, has_peers=True)
            return made.log, made.keeper

        await self._replace(reopen, "no data disk takes the metadata replica")

    async def reopen(self, disks: Sequence[Path], places: NodeFolders) -> None:
        """Replace this replica by the newest one that these folders have. After an error it is closed."""

        def reopen() -> tuple[EmbeddedLog, StateKeeper]:
            self.keeper.close()
            made = Replica.open(disks, segment_bytes=self.log.segment_bytes, places=places, has_peers=True)
            return made.log, made.keeper

        await self._replace(reopen, "the metadata replica cannot be opened again")

    async def _replace(self, reopen: Callable[[], tuple[EmbeddedLog, StateKeeper]], failing: str) -> None:
        self._installed = trio.Event()
        with trio.CancelScope(shield=True):  # a cancelled caller must not leave a closed replica
            if self._care is not None:
                self._care.cancel()
                await self._resting.wait()
            offline = self.keeper.spare_disks.offline
            try:
                self.log, self.keeper = await trio.to_thread.run_sync(reopen)
                self.keeper.spare_disks.offline = offline
            except OSError as error:
                raise DiskError(f"{failing}: {error.strerror}") from error
            except UnavailableError as error:  # waiting does not help: this replica is closed
                raise DiskError(f"{failing}: {error.message}") from error
        self._installed.set()

    def _reopen(self, file: Path, sequence: int) -> tuple[EmbeddedLog, StateKeeper]:
        """Close the replica, and open the one of the checkpoint. Blocks."""
        disks = self.keeper.spare_disks.all
        copies, segment_bytes = self.log.copies_wanted, self.log.segment_bytes
        folders = self.log.copy_disks() or disks
        self.keeper.close()
        descriptor = os.open(file, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
        # Recovery takes the newest sound checkpoint, copies it to the other disks, and drops older entries.
        file.replace(file.with_name(files.checkpoint_path(file.parent, sequence).name))
        fsync_folder(file.parent)
        for disk in folders:
            shutil.rmtree(state_path(disk).parent, ignore_errors=True)
        log = EmbeddedLog.open(folders, copies=copies, create=False, segment_bytes=segment_bytes)
        log.trim(sequence)
        remove_set_aside(folders)
        return log, StateKeeper(log, disks, self.keeper.space.places, has_peers=self.keeper.has_peers)

    # --- roles ------------------------------------------------------------------------------------

    def lead(
        self, log: EtcdLog, epoch: int, node: int, *, clock: Callable[[], int] = wall_time_ns
    ) -> Machine:
        """Begin a mastership; `log` is at this replica's end. The mastership ends when the state is lost.

        `clock`: nanoseconds since 1970 UTC. Raises UnavailableError when there is no state.
        """
        self.keeper.on_loss = log.give_up  # another node, with a good disk, takes over
        return Machine.lead(self.keeper, log, epoch, node=node, clock=clock)

    def follow(self) -> None:
        """Become a follower: take back the entries that this node applied as master and did not commit."""
        self.keeper.on_loss = None
        self.keeper.replicas_full = str
        self.keeper.source = self.log
        self.keeper.reset_state()


async def read_floor(client: EtcdClient, keys: EtcdKeys) -> int:
    """Entries up to this one are no longer in etcd."""
    found = (await client.range(keys.floor)).kvs
    floor = int(found[0].value) if found else 0
    # While etcd is full, entries are deleted, and the key cannot be written.
    for kv in (await client.range(keys.log, prefix_end(keys.log), limit=1)).kvs:
        with suppress(DamagedBatchError):
            floor = max(floor, read_batch(kv.value).first_sequence - 1)
    return floor
