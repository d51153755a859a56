"""The puts that the data threads write on one disk (native/writes.h).

The threads place chunks within an allowance. Python lists these chunks as unflushed, so the same rounds flush
them as all others, and the same rules decide whether a ticket is still good.
"""

import os
from collections.abc import Callable, Sequence
from typing import Final

import trio

from wormfs.codec.chunk_format import HEADER_BYTES, ChunkHeader
from wormfs.core.types import ChunkKey
from wormfs.native import library
from wormfs.store.buffer_pool import ChunkBuffer, round_up
from wormfs.store.chunk_writer import Put
from wormfs.store.disk import Disk
from wormfs.store.layout import FolderLayout
from wormfs.store.unflushed import CHUNKS_MAX, MAX_BYTES, Deferred, Unflushed

_NO_DATA: Final = ChunkBuffer(None, memoryview(b""), 0)


class NativePuts:
    """One library.DiskWriter. Its owner calls `collect` before it looks at the unflushed chunks."""

    def __init__(
        self,
        server: library.ChunkServer,
        disk: Disk,
        unflushed: Unflushed,
        placed: Callable[[ChunkKey], None],
        *,
        defers: bool,
    ) -> None:
        """`placed` learns of each new chunk. `defers`: clients may get tickets. Raises OSError."""
        self._disk = disk
        self._unflushed = unflushed
        self._placed = placed
        self._defers = defers
        chunks, temporary = os.fsencode(disk.chunks_path), os.fsencode(disk.temporary_path)
        self._writer = library.DiskWriter(server, disk.number, chunks, temporary, disk.cluster_id)
        self._awaited: set[int] = set()  # tickets of puts that are answered after their flush
        self._is_ending = False
        disk.writes.take_others = self._writer.take_usage

    def collect(self) -> bool:
        """List the chunks that were placed, and renew the allowance. Returns whether there were any."""
        placed, now_s = self._writer.take(), trio.current_time()
        for fields, compressed, descriptor, path, is_direct, series, ticket, is_awaited, age_s in placed:
            header = ChunkHeader(*fields, compressed=compressed)
            put = Put(
                header, _NO_DATA, is_deferred=True, descriptor=descriptor, path=path, is_direct=is_direct
            )
            self._placed(header.key)
            self._disk.count_stored(round_up(HEADER_BYTES + header.chunk_length_bytes))
            self._unflushed.add_with_ticket(put, series, ticket, now_s - age_s)
            if is_awaited:
                self._awaited.add(ticket)
                self._unflushed.ask((ticket,), now_s)
        if is_suited := self._suits_threads():
            self._writer.allow(
                self._unflushed.free_bytes,
                self._unflushed.chunk_min_bytes,
                self._unflushed.series_for_threads(),
                self._disk.direct,
                self._defers,
            )
        if not (is_suited and self._disk.online):  # another thread may have failed the disk just now
            self._writer.stop()
        return bool(placed)

    def _suits_threads(self) -> bool:
        """Python keeps the reserve of a nearly full disk, and lays out the chunks on a spinning one."""
        disk = self._disk
        return (
            disk.online
            and not self._is_ending
            and not disk.spins
            and disk.layout is FolderLayout.BY_STRIPE
            and disk.has_space(2 * MAX_BYTES, 2 * CHUNKS_MAX)  # Python's own puts use it meanwhile, too
        )

    def answer(self, chunks: Sequence[Deferred]) -> None:
        """The round of these chunks has ended. If it has failed, the handlers get the awaited puts."""
        for each in chunks if self._awaited else ():
            if each.ticket in self._awaited:
                self._awaited.remove(each.ticket)
                self._writer.answer(
                    each.ticket, each.put.error is None and self._unflushed.knows(each.ticket)
                )

    def unfinished(self) -> set[ChunkKey]:
        """The chunks that threads are writing."""
        return {ChunkKey(*key) for key in self._writer.running()[0]}

    @property
    def held_bytes(self) -> int:
        """What the threads have taken and `collect` has not listed, counted as in Unflushed.free_bytes."""
        return self._writer.held_bytes()

    @property
    def longest_write_s(self) -> float:
        """The time that the oldest write under way has taken so far."""
        return self._writer.running()[1]

    async def wait(self) -> None:
        """Return when a client waits for a flush, or half of the allowance is used."""
        await trio.lowlevel.wait_readable(self._writer)

    def end(self) -> list[int]:
        """Take no more puts, and list the last chunks. Returns the tickets of those that are awaited."""
        self._is_ending = True
        self._writer.stop()
        self.collect()
        return list(self._awaited)

    def close(self) -> None:
        """Call it after `end`, when all listed chunks have had their round."""
        self._writer.close()
