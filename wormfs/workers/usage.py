"""Adds up what files take on the disks, and what compression, dedup, copies and packs save.

The count reads the metadata a page at a time, and rests in between. So it is not one moment's picture: what
changes meanwhile may be counted as before or as after, and what moves may be counted twice or not at all.
See docs/use/space.md.

The status shows the savings of the whole cluster. The state keeps the sums of compression up to date. Shared
stripes are counted in the background, but only when somebody asks and something has changed.
"""

import heapq
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, fields
from functools import partial
from math import inf
from typing import Any, NamedTuple, TypeVar

import trio

from wormfs.codec.chunk_format import header_bytes_for
from wormfs.core.limits import INLINE_MAX_BYTES
from wormfs.core.model.records import Inode
from wormfs.core.model.snapshot_inodes import MADE_UP
from wormfs.core.model.stripes import chunk_length_bytes, with_parity_bytes
from wormfs.core.namespace.own_names import unlisted_entries
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state import scans
from wormfs.metadata.state.scans import PAGE_ROWS, OwnedStripe, Owners
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.v1 import space_pb2
from wormfs.system.worker import Worker

TURN_S = 0.002
"""After working for so long, the count lets other tasks run."""
BUSY_REST, IDLE_REST = 3.0, 0.25
"""It rests this many times as long as it has worked: while the master has requests, and while it has none."""
OWNERS_CACHED = 50_000
T = TypeVar("T")
Row = TypeVar("Row", bound=tuple[Any, ...])
PATIENCE_S = 0.5
"""A status waits so long for a new count."""
QUICK_S = 0.05
PAUSE = 30.0
"""After a count that took longer than QUICK_S, the next one waits this many times as long."""
log = logging.getLogger(__name__)


@dataclass(slots=True)
class UsageTally:
    """Sums, named as in proto/wormfs/v1/space.proto. Shares of owners and hard links make them fractions."""

    file_count: float = 0
    data_bytes: float = 0
    disk_bytes: float = 0
    metadata_bytes: float = 0
    compression_bytes: float = 0
    dedup_bytes: float = 0
    copies_bytes: float = 0
    packing_bytes: float = 0
    compressed_from_bytes: float = 0
    compressed_to_bytes: float = 0
    snapshots_bytes: float = 0

    def add(self, other: UsageTally) -> None:
        """Add the sums of other files."""
        for name in _SUMS:
            setattr(self, name, getattr(self, name) + getattr(other, name))


_SUMS = [each.name for each in fields(UsageTally)]


class TreeUsage(NamedTuple):
    """What a directory takes: its largest subdirectories by name, and all else."""

    directories: list[tuple[bytes, UsageTally]]
    rest: UsageTally


def _names_after(directory: int, after: bytes, state: SqliteState) -> list[tuple[bytes, Inode]]:
    unlisted = unlisted_entries(state, directory, after) if directory < MADE_UP else []
    return unlisted + state.names.listing(directory, after, PAGE_ROWS - len(unlisted))


def _unpacked_bytes(length_bytes: int, k: int, m: int) -> int:
    """What a file takes on the disks outside of a pack: m+1 copies in the metadata, or its own stripe."""
    if length_bytes <= INLINE_MAX_BYTES:
        return (m + 1) * length_bytes
    chunk_bytes = chunk_length_bytes(length_bytes, k)
    return (k + m) * (header_bytes_for(chunk_bytes) + chunk_bytes)


class UsageCount:
    """One count. Its methods raise UnavailableError while there is no state."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._owners: dict[int, Owners] = {}  # by stripe id
        self._turn_began_s = trio.current_time()
        self._requests = machine.request_count

    async def of_directory(self, directory: int, limit: int) -> TreeUsage:
        """Count a tree, and list the `limit` subdirectories with the most data."""
        rest = UsageTally()
        largest: list[tuple[float, bytes, UsageTally]] = []
        after: bytes | None = b""
        while after is not None:
            below, after = await self._add_page(rest, directory, after)
            for name, inode in below:
                tally = await self._of_tree(inode)
                heapq.heappush(largest, (tally.data_bytes, name, tally))
                if len(largest) > limit:
                    rest.add(heapq.heappop(largest)[2])
        largest.sort(key=lambda each: (-each[0], each[1]))
        return TreeUsage([(name, tally) for _, name, tally in largest], rest)

    async def _of_tree(self, top: int) -> UsageTally:
        tally = UsageTally()
        left = [(top, b"")]  # directory, after this name
        while left:
            directory, after = left.pop()
            below, last = await self._add_page(tally, directory, after)
            if last is not None:
                left.append((directory, last))
            left += [(inode, b"") for _, inode in below]
        return tally

    async def _add_page(
        self, tally: UsageTally, directory: int, after: bytes
    ) -> tuple[list[tuple[bytes, int]], bytes | None]:
        """Add the files of a page of names. Returns its directories, and its last name if more may follow."""
        page = await self._read(partial(_names_after, directory, after))
        await self.add_files(tally, [row for _, row in page if row.is_file])
        below = [(name, row.inode) for name, row in page if row.is_dir]
        return below, page[-1][0] if len(page) == PAGE_ROWS else None

    async def add_files(self, tally: UsageTally, files: Sequence[Inode]) -> None:
        """Add files, each once for each of its names. At most PAGE_ROWS."""
        parts: dict[int, float] = {}
        for row in files:
            part = 1 / max(1, row.nlink)
            tally.file_count += part
            if row.allocated_bytes:
                tally.data_bytes += part * row.allocated_bytes
                parts[row.inode] = parts.get(row.inode, 0) + part

        async def add_stripes(page: list[OwnedStripe]) -> None:
            for owned in page:
                await self._add_stripe(tally, owned, parts[owned.inode])

        async def add_inline(page: list[tuple[int, int, int]]) -> None:
            tally.metadata_bytes += sum([parts[inode] * length_bytes for inode, _, length_bytes in page])

        if parts:
            await self._each_page(scans.stripes_of, list(parts), add_stripes)
            await self._each_page(scans.inline_ranges_of, list(parts), add_inline)

    async def _each_page(
        self,
        query: Callable[..., list[Row]],
        inodes: list[int],
        add: Callable[[list[Row]], Awaitable[None]],
    ) -> None:
        """Go through the rows of some files. Each row begins with its inode and its place in the file."""
        inode, place = 0, -1
        while True:
            page = await self._read(partial(query, inodes=inodes, after=(inode, place)))
            await add(page)
            if len(page) == PAGE_ROWS:
                inode, place = page[-1][:2]
            elif place >= 0:
                place = -1
            else:
                return

    async def of_shared_stripes(self) -> UsageTally:
        """Count all stripes that have, or had, several owners."""
        tally, last = UsageTally(), None
        while page := await self._read(partial(scans.shared_after, last=last)):
            for last in page:
                await self._add_stripe(tally, last, 1)
        return tally

    async def _add_stripe(self, tally: UsageTally, owned: OwnedStripe, part: float) -> None:
        """Add one owner's share of a stripe. `part`: how much of the owner counts."""
        chunk_bytes = owned.chunk_length_bytes
        disk_bytes = (owned.k + owned.m) * (header_bytes_for(chunk_bytes) + chunk_bytes)
        owners = await self._owners_of(owned.stripe_id) if owned.file else None
        if owners is not None and owned.inode >= MADE_UP:
            if not owners.in_files:
                tally.snapshots_bytes += disk_bytes / max(1, owners.in_snapshots)
            return
        share = part / max(1, owners.in_files) if owners is not None else part
        packed_bytes = owned.packed_bytes
        if owners is not None and owners.packed_bytes:
            share = part * packed_bytes / owners.packed_bytes
        tally.disk_bytes += share * disk_bytes
        saved_bytes = 0
        if owned.compressed_bytes:
            saved_bytes = with_parity_bytes(owned.length_bytes - owned.compressed_bytes, owned.k, owned.m)
            tally.compression_bytes += share * saved_bytes
            tally.compressed_from_bytes += share * owned.length_bytes
            tally.compressed_to_bytes += share * owned.compressed_bytes
        if packed_bytes:
            unpacked_bytes = _unpacked_bytes(packed_bytes, owned.k, owned.m)
            tally.packing_bytes += part * unpacked_bytes - share * (disk_bytes + saved_bytes)
        elif owners is not None:
            alone_bytes = (disk_bytes + saved_bytes) * owned.valid_bytes / owned.length_bytes
            if owned.is_hashed:
                tally.dedup_bytes += (part - share) * alone_bytes
            else:
                tally.copies_bytes += (part - share) * alone_bytes

    async def _owners_of(self, stripe_id: int) -> Owners:
        owners = self._owners.get(stripe_id)
        if owners is None:
            if len(self._owners) >= OWNERS_CACHED:
                self._owners.clear()
            owners = await self._read(partial(scans.owners_of, stripe_id=stripe_id))
            self._owners[stripe_id] = owners
        return owners

    async def _read(self, question: Callable[[SqliteState], T]) -> T:
        """Ask the state, after a rest if one is due."""
        worked_s = trio.current_time() - self._turn_began_s
        if worked_s >= TURN_S:
            is_busy = self._machine.request_count != self._requests
            self._requests = self._machine.request_count
            await trio.sleep(worked_s * (BUSY_REST if is_busy else IDLE_REST))
            self._turn_began_s = trio.current_time()
        return self._machine.read(question)


def savings_message(tally: UsageTally) -> space_pb2.Savings:
    """The savings among some sums."""
    names = [field.name for field in space_pb2.Savings.DESCRIPTOR.fields]
    return space_pb2.Savings(**{name: max(0, round(getattr(tally, name))) for name in names})


class ClusterSavings:
    """Counts the space that sharing stripes saves in the whole cluster."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self.usage_turn = trio.Lock()
        """Held while `wormfs usage` counts: many counts at once would leave the master no rest."""
        self._shared = UsageTally()
        self._counted_ns = 0
        self._counted_sequence = -1
        self._worker = Worker(
            "savings", "counts the space that shared stripes save", log, level=logging.DEBUG
        )
        self._next_count_s = -inf
        self._ended = trio.lowlevel.ParkingLot()  # tasks that wait for the next count

    async def recent(self) -> space_pb2.ClusterSavings:
        """The newest figures. Those of large clusters may be minutes old."""
        machine = self._machine
        if machine.sequence == self._counted_sequence:
            self._counted_ns = machine.now_ns()
        elif not machine.read(lambda state: state.content.shared_after(0, 1)):
            self._shared, self._counted_ns = UsageTally(), machine.now_ns()
        elif trio.current_time() >= self._next_count_s:  # else a count runs, or the pause after it
            self._next_count_s = inf
            self._worker.wake()
            with trio.move_on_after(PATIENCE_S):
                await self._ended.park()
        saved, numbers = savings_message(self._shared), machine.keeper.identity.head.numbers
        saved.compression_bytes = numbers["compression_saved_bytes"]
        saved.compressed_from_bytes = numbers["compressed_from_bytes"]
        saved.compressed_to_bytes = numbers["compressed_to_bytes"]
        return space_pb2.ClusterSavings(
            saved=saved, snapshots_bytes=round(self._shared.snapshots_bytes), counted_ns=self._counted_ns
        )

    async def run(self) -> None:
        """Count when somebody asks, until cancelled."""
        await self._worker.run(self._count)

    async def _count(self) -> None:
        began_s, sequence = trio.current_time(), self._machine.sequence
        try:
            self._shared = await UsageCount(self._machine).of_shared_stripes()
            self._counted_ns, self._counted_sequence = self._machine.now_ns(), sequence
        finally:
            took_s = trio.current_time() - began_s
            self._next_count_s = trio.current_time() + (PAUSE * took_s if took_s > QUICK_S else 0.0)
            self._ended.unpark_all()
