"""Pages of undo records: they tell what has changed between two snapshots (undo_records.py)."""

import json
from collections.abc import Collection
from typing import Any

from wormfs.core.limits import NUMBER_MAX
from wormfs.core.model.records import Snapshot
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.metadata.state.undo_records import UndoTable

Key = tuple[Any, ...]


def numbers_from(state: SqliteState, share: int, first: int, end: int = NUMBER_MAX) -> list[range]:
    """The numbers in [first, end) that undo records of a share's inodes can have, the highest first.

    A purge hands records to older snapshots only. So a scan in this order misses none that move meanwhile.
    """
    if not share:
        return [range(first, end)]
    found: list[Snapshot] = list(state.snapshots.showing(share))
    found += [*state.snapshots.of(0).deleted, *state.snapshots.of(share).deleted]
    numbers = sorted([each.number for each in found if first <= each.number < end], reverse=True)
    return [range(number, number + 1) for number in numbers]


def records_before(state: SqliteState, table: UndoTable, numbers: range, last: Key, limit: int) -> list[Key]:
    """Undo records of these snapshots, backwards from the record `last`, or from the end if that is empty.

    Each has its snapshot, its key, and its first value.
    """
    columns = ("snapshot", *table.keys)
    before = f"({', '.join(columns)}) < ({', '.join('?' * len(columns))})" if last else "snapshot < ?"
    query = (
        f"SELECT {', '.join(columns)}, {table.values[0]} FROM kept_{table.name} "
        f"WHERE snapshot >= ? AND {before} ORDER BY {' DESC, '.join(columns)} DESC LIMIT ?"
    )
    return state.connection.execute(query, (numbers.start, *(last[:-1] or (numbers.stop,)), limit)).fetchall()


def names_among(
    state: SqliteState, table: str, directory: int, inodes: Collection[int] | None, after: bytes, limit: int
) -> tuple[list[tuple[bytes, int]], bytes]:
    """Those of about `limit` names behind `after` that these inodes have, and the next `after` or nothing.

    `table`: `entries` or `kept_entries`. `inodes` None: all. No index leads from an inode to its names,
    because each creation would pay for it.
    """
    execute, behind = state.connection.execute, f"FROM {table} WHERE parent = ? AND name > ?"
    last = execute(
        f"SELECT name {behind} ORDER BY name LIMIT 1 OFFSET ?", (directory, after, limit)
    ).fetchone()
    query = f"SELECT name, inode {behind} {'AND name <= ?' if last else ''} AND inode "
    query += "IS NOT NULL" if inodes is None else "IN (SELECT value FROM json_each(?))"
    wanted = () if inodes is None else (json.dumps(list(inodes)),)
    return execute(query, (directory, after, *(last or ()), *wanted)).fetchall(), last[0] if last else b""
