"""The embedded log engine: copies of the log on several disks of one node.

`append` writes an entry (pwrite, into the page cache) to every copy before it returns: a killed process loses
nothing. `wait_durable` syncs all copies once for all callers that wait. Not thread safe: called from the trio
thread.
"""

import uuid
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from itertools import pairwise
from pathlib import Path

import trio

from wormfs.core.errors import DataLossError, InvalidError
from wormfs.metadata.log import disks as files
from wormfs.metadata.log import increments
from wormfs.metadata.log.checkpoints import CheckpointInfo
from wormfs.metadata.log.copies import LogCopies
from wormfs.metadata.log.disk_guard import DiskGuard
from wormfs.metadata.log.increments import Increment
from wormfs.metadata.log.port import LogRecord
from wormfs.metadata.log.recovery import recover
from wormfs.metadata.log.segment import RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, pack_record, scan

SEGMENT_BYTES = 16 << 20
INCREMENTS_AT_ONCE = 8


class EmbeddedLog:
    """Implements wormfs.metadata.log.port.EventLog."""

    def __init__(self, copies: LogCopies, copies_wanted: int) -> None:
        self.copies = copies
        self.guard = copies.guard
        self.copies_wanted = copies_wanted
        self.checkpoint: CheckpointInfo | None = None
        self.increments: list[Increment] = []  # behind the checkpoint
        self.last_sequence = 0
        self.durable_sequence = 0
        self.log_bytes = 0  # appended or found since the last checkpoint
        self.written_bytes = 0  # appended since the log was opened
        self._appended: trio.Event | None = None  # made by a watcher that waits
        self.holding = False  # `append` keeps entries in memory, until `release`
        self._held: list[bytes] = []  # packed records behind `last_sequence`; all fit the open segments
        self._held_bytes = 0
        self.tap: Callable[[bytes], None] | None = None  # gets the packed records of each write

    @classmethod
    def open(
        cls,
        disks: Sequence[Path],
        *,
        copies: int,
        create: bool = True,
        segment_bytes: int = SEGMENT_BYTES,
        has_peers: bool = False,
        standby: Sequence[Path] = (),
        guard: DiskGuard | None = None,
    ) -> EmbeddedLog:
        """Recover the log on these disk folders, or make a new one on the first `copies` of them.

        `has_peers`, `standby`: see `recover`. `guard`: one that has been used on these disks already.
        Raises DataLossError (none found and not `create`, or damaged), WrongClusterError,
        UnavailableError (no disk can be written).
        """
        usable = [disk for disk in disks if disk.is_dir()]
        guard = guard or DiskGuard()
        recovered = recover(usable, guard, has_peers=has_peers, standby=standby)
        if recovered is None:
            if not create:
                raise DataLossError(f"no metadata under {', '.join(map(str, disks))}: are disks missing?")
            log = cls(LogCopies(uuid.uuid4().hex, segment_bytes, guard), copies)
            log.copies.create(usable, copies)
            return log
        log = cls(LogCopies(recovered.copy_list.log_id, segment_bytes, guard), copies)
        log.copies.resume(recovered)
        log.copies.set_standby([disk for disk in standby if disk not in log.used_disks()])
        log.checkpoint, log.increments = recovered.checkpoint, recovered.increments
        log.last_sequence = log.durable_sequence = recovered.last_sequence
        disk = log.copy_disks()[0]
        log.log_bytes = sum(
            files.segment_path(disk, first).stat().st_size for first in files.segments(disk)[:-1]
        )
        log.log_bytes += len(recovered.open_segment.data) if recovered.open_segment else 0
        return log

    def close(self) -> None:
        """Sync and close every file."""
        self.copies.close()

    @property
    def log_id(self) -> str:
        """The id of this log; no other log has it."""
        return self.copies.log_id

    @property
    def segment_bytes(self) -> int:
        """The length of a segment, which is allocated ahead."""
        return self.copies.segment_bytes

    def copy_disks(self) -> list[Path]:
        """Disk folders that hold a whole copy, in order of joining."""
        return [copy.disk for copy in self.copies.all if copy.joined]

    def used_disks(self) -> list[Path]:
        """Disk folders of copies, joined or joining."""
        return [copy.disk for copy in self.copies.all]

    def drop(self, disks: Sequence[Path], reason: str) -> None:
        """Stop using the copies on these disks. Does nothing for disks without one."""
        self.copies.drop(disks, reason)

    def begin_join(self, disk: Path) -> bool:
        """Start a copy on one more disk: delete stale metadata there, and send it every append from now on.

        The caller then stores a checkpoint of at least `last_sequence` there and calls finish_join. Returns
        False when the disk cannot be used.
        """
        return self.copies.begin_join(disk, self.last_sequence + 1)

    def checkpoint_stored(self, info: CheckpointInfo) -> None:
        """Remove older checkpoints, and the log up to this one, which every metadata disk holds now."""
        self.checkpoint = info
        self.increments = [each for each in self.increments if each.last > info.sequence]
        self.durable_sequence = max(self.durable_sequence, info.sequence)
        self.log_bytes = 0
        self.copies.remove_checkpoints(before=info.sequence)
        self.trim(info.sequence)

    async def store_increments(self) -> None:
        """Make increments of the oldest closed segments that are none yet, INCREMENTS_AT_ONCE at most.

        Raises DataLossError when a copy of one is damaged, UnavailableError, OSError.
        """
        self.copies.need_any()
        checkpoint, known = self.checkpoint, {each.first for each in self.increments}
        disk = self.copy_disks()[0]
        closed = [
            pair for pair in pairwise(self.guard.call(disk, files.segments, disk)) if pair[0] not in known
        ]
        if not closed:
            return
        await self.close_finished()
        self.copies.need_any()
        disks = self.copy_disks()
        try:
            made = [
                await increments.of_segment(self.guard, disks, self.log_id, first, following - 1)
                for first, following in closed[:INCREMENTS_AT_ONCE]
            ]
        except DataLossError:
            if self.checkpoint is checkpoint and self.copy_disks() == disks:
                raise
            return  # the segment was trimmed meanwhile, or its disk dropped
        if self.checkpoint is checkpoint:
            self.increments = sorted(self.increments + made)
            await self.guard.in_thread(disks, increments.write_lists, disks, self.log_id, self.increments)

    # --- the port -----------------------------------------------------------------------------

    @property
    def settled_sequence(self) -> int:
        """The last entry: the kernel has every appended entry, so a crash of this process loses none."""
        return self.last_sequence

    @property
    def waiters(self) -> None:
        """None: the first task that waits makes the sync."""
        return None

    def append(self, sequence: int, payload: bytes, session: int = 0) -> None:
        """Append the next entry to every copy."""
        self._add(sequence, payload)
        if not self.holding:
            self.release()
            self.copies.write_early()

    def append_all(self, records: Sequence[LogRecord]) -> None:
        """Append the next entries, in one write to each copy unless a segment ends between them.

        Raises as append(); the entries that fitted the old segment may be appended then.
        """
        try:
            for sequence, payload in records:
                self._add(sequence, payload)
            self._write_held()
        finally:
            self._held, self._held_bytes = [], 0

    def hold(self) -> None:
        """Keep appended entries in memory. The caller must call `release` before any task switch."""
        self.holding = True

    def held(self) -> list[LogRecord]:
        """The entries behind `last_sequence` that wait for `release`."""
        numbered = enumerate(self._held, self.last_sequence + 1)
        return [LogRecord(sequence, data[RECORD_HEADER_BYTES:]) for sequence, data in numbered]

    def release(self) -> None:
        """Write the held entries. Raises NoSpaceError or UnavailableError; then they are dropped."""
        self.holding = False
        try:
            self._write_held()
        finally:
            self._held, self._held_bytes = [], 0

    def _add(self, sequence: int, payload: bytes) -> None:
        """Hold one more entry; begin a new segment if it needs one."""
        if sequence != self.last_sequence + len(self._held) + 1:
            raise InvalidError(f"entry {sequence} cannot follow {self.last_sequence + len(self._held)}")
        data = pack_record(sequence, self.durable_sequence, payload)
        if not self._held:
            self.copies.need_any()
        if self._held_bytes + len(data) > self.copies.available_bytes():
            self._write_held()
            # An entry longer than a segment has one to itself.
            # Without an inode or a descriptor for a new segment, the open one grows past its length.
            is_begun = self.copies.available_bytes() < self.segment_bytes - SEGMENT_HEADER_BYTES
            if is_begun and self.copies.can_open_segments():
                self.copies.rotate(sequence)
        self._held.append(data)
        self._held_bytes += len(data)

    def _write_held(self) -> None:
        """Write the held records at the end of every copy. After an error they are still held."""
        if not self._held:
            return
        records = b"".join(self._held)
        self.copies.append(records)
        self.last_sequence += len(self._held)
        if self.tap is not None:
            self.tap(records)
        self.log_bytes += self._held_bytes
        self.written_bytes += self._held_bytes
        self._held, self._held_bytes = [], 0
        if self._appended is not None:
            self._appended.set()
            self._appended = None

    def begin_segment(self) -> None:
        """Begin a new segment now (before a checkpoint), so that trimming frees the old ones whole."""
        self.copies.begin_segment(self.last_sequence + 1)

    async def close_finished(self) -> None:
        """Sync and close all but the open segments. Only then does the disk get their unused space back."""
        finished = [segment for copy in self.copies.all for segment in copy.unsynced]
        while any(segment in finished for copy in self.copies.all for segment in copy.unsynced):
            if self.copies.syncing is not None:
                await self.copies.syncing.wait()
            else:
                await self.copies.sync()

    def read(self, after: int) -> Iterator[LogRecord]:
        """Entries behind `after`, each from any copy that has it whole."""
        error: Exception | str = "no disk holds it; bring a metadata disk back"
        tried = None
        while tried != after:  # copies may be damaged in different places
            tried = after
            for disk in self.copy_disks():
                try:
                    for record in self._read_copy(disk, after):
                        after = record.sequence
                        yield record
                except (OSError, DataLossError) as caught:
                    error = caught
                    continue
                return
        cause = error if isinstance(error, Exception) else None
        raise DataLossError(f"the metadata log behind {after} cannot be read: {error}") from cause

    def _read_copy(self, disk: Path, after: int) -> Iterator[LogRecord]:
        firsts = self.guard.call(disk, files.segments, disk)
        for at, first in enumerate(firsts):
            if at + 1 < len(firsts) and firsts[at + 1] <= after + 1:
                continue
            if first > after + 1:
                break
            for record in scan(self.guard.call(disk, files.segment_path(disk, first).read_bytes)):
                if record.sequence <= after:
                    continue
                if record.sequence > self.last_sequence:
                    return
                if record.payload is None or record.sequence != after + 1:
                    break
                after += 1
                yield LogRecord(after, record.payload)
        if after < self.last_sequence:
            raise DataLossError(f"{disk}: entry {after + 1} is damaged or trimmed")

    async def watch(self, after: int) -> AsyncGenerator[LogRecord]:
        """Entries behind `after` for ever, as they come."""
        while True:
            for record in self.read(after):
                after = record.sequence
                yield record
            if self.last_sequence <= after:
                self._appended = self._appended or trio.Event()
                await self._appended.wait()

    def trim(self, through: int) -> None:
        """Remove segments whose every entry is at or before `through`."""
        self.copies.trim(through)

    async def wait_durable(self, sequence: int) -> None:
        """Return when entries up to `sequence` are on stable storage; one sync serves all who wait."""
        if sequence > self.last_sequence:
            raise InvalidError(f"entry {sequence} is not in the log: it ends at {self.last_sequence}")
        while self.durable_sequence < sequence:
            target = self.last_sequence
            if self.copies.syncing is not None:
                await self.copies.syncing.wait()
            elif await self.copies.sync():
                self.durable_sequence = max(self.durable_sequence, target)

    async def admit(self) -> None:
        """Nothing to wait for."""

    def hurry(self) -> None:
        """Nothing to do: every entry is settled."""

    async def confirm(self, *, hurry: bool = True) -> None:
        """Nothing to wait for: the kernel has every appended entry."""

    def replies_speculatively(self, session: int, *, with_maintenance: bool = True) -> bool:
        """True: a crash of this process takes back no entry."""
        del with_maintenance
        return True

    def answers_with_others(self, kept: int) -> bool:
        """As `replies_speculatively`."""
        del kept
        return True

    def unsettled(self, after: int) -> Sequence[LogRecord]:
        """Empty: no entry can be taken back."""
        return ()

    @asynccontextmanager
    async def settled(self) -> AsyncIterator[None]:
        """Return at once: no entry is ever pending."""
        yield
