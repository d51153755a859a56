"""Inline data from before the feature `inline-checksums`. It gets its checksums through the log."""

import sqlite3
from collections.abc import Iterable

import xxhash

from wormfs.core.errors import DataLossError
from wormfs.core.model.records import InlineChecksum
from wormfs.metadata.inline_checks import ROW, TABLES, InlineDamageError, row_checksum
from wormfs.metadata.state.head import StateHead

Place = tuple[int, int]
"""An inode, and an offset in it."""
START: Place = (0, 0)
_UNCHECKED = "checksum IS NULL AND data IS NOT NULL"
_SNAPSHOT = {"extents": "0", "kept_extents": "snapshot"}


class OldInlineRows:
    """Implements wormfs.core.state.OldInlineTable."""

    def __init__(self, connection: sqlite3.Connection, head: StateHead) -> None:
        self._execute = connection.execute
        self._head = head

    @property
    def are_left(self) -> bool:
        """Whether the feature is enabled, and some rows may still lack a checksum."""
        return bool(self._head.numbers["old_inline_left"])

    def page(self, table: str, after: Place, limit: int) -> tuple[list[InlineChecksum], Place | None]:
        """The missing checksums of about `limit` rows, and the next call's `after`; None at the end."""
        behind = f"FROM {table} WHERE (inode, offset_bytes) > (?, ?)"
        query = f"SELECT inode, offset_bytes {behind} ORDER BY 1, 2 LIMIT ?"
        if not (places := self._execute(query, (*after, limit)).fetchall()):
            return [], None
        found = []
        for inode, snapshot, *row in self._execute(
            f"SELECT inode, {_SNAPSHOT[table]}, {ROW} {behind} "
            f"AND (inode, offset_bytes) <= (?, ?) AND {_UNCHECKED}",
            (*after, *places[-1]),
        ):
            if not (checksum := row_checksum(*row)):
                raise DataLossError(f"inline data of inode {inode} has a wrong length: run `wormfs fsck`")
            found.append(InlineChecksum(inode, row[0], snapshot, checksum))
        return found, places[-1]

    def add(self, checksums: Iterable[InlineChecksum]) -> None:
        """Raises InlineDamageError if this replica has other bytes than those that were agreed on."""
        for inode, offset_bytes, snapshot, checksum in checksums:
            table = "kept_extents" if snapshot else "extents"
            rows = self._execute(
                f"UPDATE {table} SET checksum = ? "
                f"WHERE inode = ? AND offset_bytes = ? AND {_SNAPSHOT[table]} = ? RETURNING {ROW}",
                (checksum, inode, offset_bytes, snapshot),
            )
            if [row_checksum(*row) for row in rows] != [checksum]:
                raise InlineDamageError(inode, offset_bytes)

    def finish(self) -> None:
        """Every row has a checksum."""
        self._head.set_number("old_inline_left", 0)


def inline_digest(connection: sqlite3.Connection) -> str:
    """A digest of all inline data, whether it has checksums or not. Blocks."""
    total = xxhash.xxh3_128()
    for table in TABLES:
        query = f"SELECT inode, {_SNAPSHOT[table]}, {ROW} FROM {table} ORDER BY 1, 3, 2"
        for inode, snapshot, *row in connection.execute(query):
            total.update(repr((inode, snapshot, row_checksum(*row))).encode())
    return total.hexdigest()
