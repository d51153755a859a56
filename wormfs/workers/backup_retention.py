"""Keeps the chunks that the newest metadata backup needs, and says when it cannot.

A backup names the chunks of its time. When a file is removed, overwritten, converted or packed, they become
garbage. The collector leaves the garbage of stripes that are older than the newest backup on the disks, until
`backup_keep` has passed or a disk runs short of space. Before it deletes any, the backup is marked as stale.

Two kinds of such garbage are not needed, and are *released*: what was garbage before the backup already, and
the old copy of a chunk that only moved, because a restore finds the new one (comparison.py). Only this master
knows which rows these are. The next one keeps them, which costs space and never a backup.
"""

import logging
import sqlite3
from collections.abc import Collection, Iterator, Sequence
from typing import Protocol

import trio

from wormfs.core.errors import InvalidError, WormError
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.records import FileStripe, GarbageChunk
from wormfs.core.placement.moving import Move
from wormfs.master.nodes import Nodes
from wormfs.metadata.machine.machine import Machine
from wormfs.rpc.v1.monitoring_pb2 import BackupRecord
from wormfs.security.clock_jump import deletions_held_until_s
from wormfs.workers.repair import Repair

log = logging.getLogger(__name__)

FREE_MIN_BYTES = 1 << 30
FREE_MIN_PART = 1 / 8
"""A disk with less free space than either of these keeps nothing for a backup or a failing catalog."""
WRITING_MAX_S = 3600.0
"""While a backup is being written all new garbage is kept, but at most so long: it may never be finished."""
STEP_S = 2.0
"""One call of `begin` takes about so long at most."""
_PAGE = 500


def why_no_space(machine: Machine, nodes: Nodes, disk: int) -> str:
    """Why a disk cannot keep garbage; empty if it can."""
    if disk in nodes.drained:
        return f"disk {disk} was drained"
    keeper = machine.keeper
    if keeper.space.shortage or keeper.replicas_full():  # deleting chunks frees nothing in etcd
        return "the metadata ran short of space"
    for info in nodes.map_with_figures().disks:
        if info.number == disk and info.free_bytes < max(FREE_MIN_BYTES, FREE_MIN_PART * info.total_bytes):
            return f"disk {disk} ran short of space"
    return ""


class BackupRecords(Protocol):
    """Where the record of the newest backup is stored: outside the metadata, on every node."""

    @property
    def backup(self) -> BackupRecord:
        """`taken_ns` is 0 if there is no backup."""

    def set_backup(self, record: BackupRecord) -> None:
        """Replace the record."""

    async def flush(self) -> None:
        """Store the record, and exchange it with the other nodes. Takes seconds at most."""


class BackupRetention:
    """Decides which garbage the collector of one mastership may delete."""

    def __init__(
        self,
        machine: Machine,
        nodes: Nodes,
        repair: Repair,
        records: BackupRecords,
        *,
        keep_s: float,
    ) -> None:
        self._machine = machine
        self._nodes = nodes
        self._records = records
        self.keep_s = keep_s
        self._repair = repair
        self._generation = machine.generation
        self._older = _OlderGarbage()
        self._noting: Iterator[None] | None = None
        self._released_through = 0  # the last entry of the newest backup, if this master saw it made
        self._deleted_through = machine.sequence  # no garbage of a later entry was deleted
        self._writing_until_s = float("-inf")
        self._last_disk_at_begin = 0
        self._is_flushed = False
        repair.mover.on_moves = self._note_moves

    def _may_be_used(self, disk: int, stripe_id: int) -> bool:
        """Whether this garbage may still become a chunk of a file."""
        return (disk, stripe_id) in self._repair.mover.copies or self._repair.comparison.holds(disk)

    # Backups

    async def begin(self) -> bool:
        """A backup is about to be taken. False: not ready yet, call again."""
        self._writing_until_s = trio.current_time() + WRITING_MAX_S
        self._last_disk_at_begin = max((disk.number for disk in self._machine.cluster.disks()), default=0)
        with trio.move_on_after(STEP_S):
            self._noting = noting = self._noting or self._note_garbage()
            for _ in noting:
                await trio.lowlevel.checkpoint()
            self._noting = None
            return True
        return False

    def _note_garbage(self) -> Iterator[None]:
        for disk in self._machine.garbage.disks():
            after = 0
            while page := self._machine.garbage.page(disk, after, _PAGE):
                after = page[-1].stripe_id
                unused = [each.stripe_id for each in page if not self._may_be_used(disk, each.stripe_id)]
                self._older.add(disk, unused, self._machine.sequence)
                yield

    def record_for(self, sequence: int, taken_ns: int) -> BackupRecord:
        """The backup of this log entry is complete. Returns its record, which the caller stores.

        Raises InvalidError for an entry that the log does not have.
        """
        if sequence > self._machine.sequence:
            raise InvalidError(f"no backup is of entry {sequence}: the log ends at {self._machine.sequence}")
        self._writing_until_s = float("-inf")
        self._released_through = sequence
        is_whole = self._last_disk_at_begin and sequence >= self._deleted_through
        return BackupRecord(
            taken_ns=taken_ns,
            next_stripe_id=self._machine.content.next_stripe_id,
            last_disk=self._last_disk_at_begin,
            generation=self._generation,
            stale="" if is_whole else "chunks that it may need were deleted while it was written",
        )

    def _is_tracked(self, record: BackupRecord) -> bool:
        """False for the backup of an older program, and for one from before a restore."""
        return bool(record.next_stripe_id) and record.generation == self._generation

    @property
    def kept_until_ns(self) -> int:
        """Until when the chunks of the newest backup are kept; 0 if they are not."""
        record, now_ns = self._records.backup, self._machine.now_ns()
        until_ns = record.taken_ns + round(self.keep_s * 1e9)
        if not record.stale:
            until_ns = max(until_ns, round(deletions_held_until_s(now_ns / 1e9) * 1e9))
        is_kept = self.keep_s and self._is_tracked(record) and now_ns < until_ns
        return until_ns if is_kept else 0

    # For the collector

    async def load(self) -> None:
        """Learn of a backup that was taken while this node was away. Call this before any deletion."""
        await self._flush()

    def deletable(self, disk: int, after: int, limit: int) -> list[GarbageChunk]:
        """The next garbage of a disk that may be deleted, with stripe ids above `after`; empty at the end."""
        kept_through, garbage = self._kept_through(disk), self._machine.garbage
        while released := self._older.page(disk, after, kept_through, self._released_through, limit):
            rows = ((wanted, row) for wanted in released for row in garbage.page(disk, wanted - 1, 1))
            if found := [row for wanted, row in rows if row.stripe_id == wanted]:
                return found
            after = released[-1]
        return garbage.page(disk, max(after, kept_through), limit)

    def _kept_through(self, disk: int) -> int:
        """The highest stripe id whose garbage stays on this disk."""
        is_writing = self.keep_s and trio.current_time() < self._writing_until_s
        if not (is_writing or self.kept_until_ns) or why_no_space(self._machine, self._nodes, disk):
            return 0
        return NUMBER_MAX if is_writing else self._records.backup.next_stripe_id - 1

    async def before_deleting(self, disk: int, page: Sequence[GarbageChunk]) -> None:
        """Mark the backup as stale if it may need one of these chunks."""
        if self._gives_up(disk, page):
            record = self._records.backup
            if not self._is_tracked(record):
                why = "it is from before an upgrade or a restore, or an older program made it"
            elif self.kept_until_ns:
                why = why_no_space(self._machine, self._nodes, disk) or f"disk {disk} ran short of space"
            else:
                why = "they are kept only for the time in `backup_keep`"
            self._set_stale(f"chunks that it may need were deleted: {why}")
        await self._flush()

    def deleted(self, disk: int, stripe_ids: Collection[int]) -> None:
        """These rows of garbage are gone: a later row of the same name is another one."""
        self._older.remove(disk, stripe_ids)

    def _gives_up(self, disk: int, page: Sequence[GarbageChunk]) -> bool:
        """Note the loss of these chunks; True if the newest backup may need one of them."""
        record, now = self._records.backup, self._machine.sequence
        since = self._older.sequences(disk, page[0].stripe_id, page[-1].stripe_id)
        self._deleted_through = max(self._deleted_through, *(since.get(each.stripe_id, now) for each in page))
        newer = record.next_stripe_id if self._is_tracked(record) else NUMBER_MAX
        return any(
            each.stripe_id < newer and since.get(each.stripe_id, NUMBER_MAX) > self._released_through
            for each in page
        )

    async def before_forgetting(self, disk: int) -> None:
        """Mark the backup as stale if chunks were kept for it on this lost disk."""
        after = 0
        while page := self._machine.garbage.page(disk, after, _PAGE):
            after = page[-1].stripe_id
            if self._gives_up(disk, page):
                self._set_stale(f"chunks that it may need were on disk {disk}, which is lost")
                break
            await trio.lowlevel.checkpoint()
        await self._flush()

    # For the mover

    def _note_moves(self, each: FileStripe, moves: Sequence[Move]) -> None:
        """These moves were made, or have failed."""
        stripe_id, record = each.stripe.stripe_id, self._records.backup
        try:
            stripe = self._machine.content.stripe_by_id(
                each.stripe.file or each.inode, stripe_id, each.stripe.index
            )
            if stripe is None:
                return  # its garbage is all that is left of it
            for disk in {disk for move in moves for disk in (move.old_disk, move.new_disk)}:
                if self._machine.garbage.has(disk, stripe_id) and not self._may_be_used(disk, stripe_id):
                    self._older.add(disk, [stripe_id], 0)
        except WormError:
            return  # there is no state: the garbage is kept
        newest = max(stripe.disks)
        if self._is_tracked(record) and stripe_id < record.next_stripe_id and newest > record.last_disk:
            self._set_stale(f"chunks have moved to disk {newest}, which it does not know")

    def _set_stale(self, why: str) -> None:
        record = BackupRecord()
        record.CopyFrom(self._records.backup)
        if record.taken_ns and not record.stale:
            record.stale = why
            self._records.set_backup(record)
            self._is_flushed = False
            log.warning("the last backup of the metadata is stale: %s", why)

    async def _flush(self) -> None:
        if not self._is_flushed:
            record = self._records.backup.SerializeToString()
            await self._records.flush()
            self._is_flushed = record == self._records.backup.SerializeToString()


class _OlderGarbage:
    """Rows of garbage, each with a log entry from which on no backup needs it. In a temporary file.

    If that file fails, all rows are forgotten: they then count as needed.
    """

    def __init__(self) -> None:
        self._connection = self._connect()

    def __del__(self) -> None:
        self._connection.close()

    @staticmethod
    def _connect() -> sqlite3.Connection:
        connection = sqlite3.connect("", isolation_level=None, check_same_thread=False)
        connection.executescript(
            "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; CREATE TABLE older (disk INTEGER, "
            "stripe_id INTEGER, sequence INTEGER, PRIMARY KEY (disk, stripe_id)) WITHOUT ROWID;"
        )
        return connection

    def _run(self, query: str, rows: Sequence[tuple[int, ...]]) -> list[tuple[int, ...]]:
        try:
            return [found for row in rows for found in self._connection.execute(query, row).fetchall()]
        except sqlite3.Error as error:
            log.warning("more garbage is kept than backups need, because $TMPDIR fails: %s", error)
            self._connection.close()
            self._connection = self._connect()
            return []

    def add(self, disk: int, stripe_ids: Collection[int], sequence: int) -> None:
        self._run(
            "INSERT INTO older VALUES (?, ?, ?) "
            "ON CONFLICT DO UPDATE SET sequence = min(sequence, excluded.sequence)",
            [(disk, stripe_id, sequence) for stripe_id in stripe_ids],
        )

    def remove(self, disk: int, stripe_ids: Collection[int]) -> None:
        self._run("DELETE FROM older WHERE disk = ? AND stripe_id = ?", [(disk, each) for each in stripe_ids])

    def page(self, disk: int, after: int, through: int, sequence: int, limit: int) -> list[int]:
        """Stripe ids above `after` and up to `through` that a backup of this entry does not need."""
        query = (
            "SELECT stripe_id FROM older WHERE disk = ? AND stripe_id > ? AND stripe_id <= ? "
            "AND sequence <= ? ORDER BY stripe_id LIMIT ?"
        )
        return [row[0] for row in self._run(query, [(disk, after, through, sequence, limit)])]

    def sequences(self, disk: int, first: int, last: int) -> dict[int, int]:
        """By stripe id."""
        query = "SELECT stripe_id, sequence FROM older WHERE disk = ? AND stripe_id BETWEEN ? AND ?"
        return {row[0]: row[1] for row in self._run(query, [(disk, first, last)])}
