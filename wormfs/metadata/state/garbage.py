"""Chunks that may exist on disks and that no file needs."""

import sqlite3
from collections.abc import Iterable

from wormfs.core.model.records import GarbageChunk
from wormfs.metadata.state.head import StateHead


class SqliteGarbage:
    """Implements wormfs.core.state.Garbage."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._executemany = connection.executemany
        self._head = head

    def add(self, file: int, stripe_id: int, disks: tuple[int, ...]) -> None:
        """Every chunk of a stripe is garbage now."""
        self.add_chunks([(disk, GarbageChunk(file, stripe_id, index)) for index, disk in enumerate(disks)])

    def add_chunks(self, chunks: Iterable[tuple[int, GarbageChunk]]) -> None:
        """Single chunks are garbage now; each with its disk."""
        rows = [(disk, chunk.stripe_id, chunk.file, chunk.index) for disk, chunk in chunks]
        self._executemany("INSERT INTO garbage VALUES (?, ?, ?, ?)", rows)
        self._head.count("garbage_chunks", len(rows))

    def delete(self, disk: int, stripe_ids: Iterable[int]) -> None:
        """Chunks were deleted from a disk."""
        cursor = self._executemany(
            "DELETE FROM garbage WHERE disk = ? AND stripe_id = ?", [(disk, number) for number in stripe_ids]
        )
        self._head.count("garbage_chunks", -cursor.rowcount)

    def delete_disk(self, disk: int) -> None:
        """Forget all chunks of a disk that left the cluster."""
        gone = self._execute("DELETE FROM garbage WHERE disk = ?", (disk,)).rowcount
        self._head.count("garbage_chunks", -gone)

    def has(self, disk: int, stripe_id: int) -> bool:
        """Whether a chunk of the stripe on that disk is garbage."""
        query = "SELECT 1 FROM garbage WHERE disk = ? AND stripe_id = ?"
        return self._execute(query, (disk, stripe_id)).fetchone() is not None

    def page(self, disk: int, after: int, limit: int) -> list[GarbageChunk]:
        """A disk's garbage with stripe ids above `after`, in order."""
        rows = self._execute(
            "SELECT file, stripe_id, chunk_index FROM garbage "
            "WHERE disk = ? AND stripe_id > ? ORDER BY stripe_id LIMIT ?",
            (disk, after, limit),
        )
        return [GarbageChunk._make(row) for row in rows]

    def disks(self) -> list[int]:
        """Disks that have garbage, by number: one index seek for each."""
        found: list[int] = []
        while True:
            row = self._execute(
                "SELECT min(disk) FROM garbage WHERE disk > ?", (found[-1] if found else -1,)
            ).fetchone()
            if row[0] is None:
                return found
            found.append(row[0])
